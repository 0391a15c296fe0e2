"""Count the CPU instructions of a write, which hardly depend on the machine's load.

    python -m benchmarks instructions --loads create --clients 64

The count shows gains of a few percent, which timings lose in their noise. It includes neither the
kernel's work nor the cost of waiting for memory.

The replicas run under Valgrind's callgrind, fifty times slower. Their clocks are slowed too, or
their periodic work would inflate the cost of each write. With `--clients 1`, the client connects to
the first follower. --keep saves the profiles, which `callgrind_annotate` and KCachegrind break down
by function. --users N creates N users and sets `access=closed`; the clients log in as one of them.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from benchmarks import workloads
from benchmarks.ensemble import TICK_MS, connect, prepare, run_out
from benchmarks.load import LoadSession, close
from benchmarks.workloads import EncodedRequests
from coord import client
from coord.base import jute
from coord.base.wire.numbers import OpCode, UserAction, Xid
from coord.base.wire.requests import AuthRequest, ChangeUserRequest, ReconfigRequest, SetDataRequest
from coord.core.replica.clients.revocation import RECORDED_MS
from coord.core.state.passwords import SALT_BYTES, digest_id, proof_of, salted
from coord.server.storage.write_ahead import AHEAD, FRAME_BYTES_MAX
from tests.support.commands import run_python
from tests.support.machine import NotCompiled, slow_clock
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

SLOWER = 60
"""The factor by which the replicas' clocks are slowed: a little more than callgrind slows them."""
WARM_UP = 200
"""The least number of writes (or locks) before the counting starts."""
GRANTS_OF_A_USER = 10
SUPER = b"super:benchmark"
LOADS = ("set", "create", "lock")

Repeat = Callable[[int], None]
"""A function that makes each client write, or take its lock, the given number of times."""


class Profiled:
    """An ensemble whose replicas run under callgrind."""

    def __init__(self, ensemble: CoordEnsemble) -> None:
        self._ensemble = ensemble
        clock = slow_clock(ensemble.folder, SLOWER)
        for process in ensemble.processes.values():
            process.environment = {**process.environment, **clock, "PYTHONHASHSEED": "0"}
            file = process.folder / "callgrind.out"
            options = ["--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={file}"]
            process.command = ["valgrind", *options, *process.command]

    def wait_until_started(self) -> None:
        """Wait until each replica has its write-ahead file, the last step of its start.

        The slowed clock delays that step, and its instructions must not be counted.
        """
        folders = [process.folder for process in self._ensemble.processes.values()]
        wait_for(lambda: all(any(each.rglob(AHEAD)) for each in folders), "write-ahead files")

    def tell(self, *order: str) -> None:
        """Run `callgrind_control` with these arguments for each replica."""
        for process in self._ensemble.processes.values():
            command = ["callgrind_control", *order, str(process.pid)]
            subprocess.run(command, check=True, capture_output=True)

    def files(self, replica: int) -> list[Path]:
        """Return the profiles that callgrind has dumped for a replica."""
        return sorted(self._ensemble.processes[replica].folder.glob("callgrind.out.*"))

    def counted(self, replica: int) -> int:
        """Return the number of instructions in a replica's latest callgrind profile."""
        totals = re.findall(r"^totals: (\d+)", self.files(replica)[-1].read_text(), re.MULTILINE)
        return sum(map(int, totals))


def requests(batches: Iterator[EncodedRequests]) -> Iterator[bytes]:
    """Split batches of encoded requests into single requests."""
    for batch in batches:
        for number in range(len(batch.wants)):
            yield batch.frames[batch.offsets[number] : batch.offsets[number + 1]]


def write(sessions: Sequence[LoadSession], loads: Sequence[Iterator[bytes]], times: int) -> None:
    """Repeat `times` times: send one write on each session, then wait for all the replies."""
    for _ in range(times):
        for session, load in zip(sessions, loads, strict=True):
            session.socket.sendall(next(load))
        for session in sessions:
            session.receive_frame()


def log_in(session: LoadSession, credential: bytes) -> None:
    """Log in with "user:password"."""
    session.call(OpCode.AUTH, jute.encode(AuthRequest(0, "digest", credential)), xid=Xid.AUTH)


def add_user(session: LoadSession, number: int, *paths: str) -> bytes:
    """Add a user with grants for `paths`, and return its credential.

    Grants for unused paths are added until the user has ten.
    """
    paths += tuple(f"/teams/{number}/{n}" for n in range(len(paths), GRANTS_OF_A_USER))
    credential = f"team{number}:password".encode()
    hashed = salted(proof_of(credential), bytes(SALT_BYTES))
    change = ChangeUserRequest(UserAction.ADD, f"team{number}", hashed, "", "\n".join(paths))
    session.call(OpCode.CHANGE_USER, jute.encode(change))
    return credential


def set_up(ensemble: CoordEnsemble, users: int) -> bytes:
    """Create the znodes and users. Return the clients' credential, which is empty without users."""
    if not users:
        prepare(ensemble)
        return b""
    [session] = connect(ensemble, 1)
    log_in(session, SUPER)
    for number in range(1, users):
        add_user(session, number)
    # A backup forces a checkpoint now, so that none happens during a measurement.
    for replica in ensemble.ids:
        words = f"--hosts={ensemble.hosts_of([replica])}", f"{ensemble.folder}/{replica}.backup"
        run_python("-m", "coord", "backup", *words, COORD_AUTH=f"digest:{SUPER.decode()}")
    prepare(ensemble)
    credential = add_user(session, 0, "/benchmark")
    session.call(OpCode.RECONFIG, jute.encode(ReconfigRequest("access=closed", None, None, -1)))
    close([session])
    # Wait until the leader has verified all sessions against the new grants.
    time.sleep(1.5 * SLOWER * RECORDED_MS / 1000)
    return credential


def empty_write_ahead_files(ensemble: CoordEnsemble, login: bytes) -> None:
    """Force earlier log entries into LMDB, so that no measurement includes that work.

    A write that is too large for a frame of the write-ahead file has this effect.
    """
    [session] = connect(ensemble, 1)
    if login:
        log_in(session, login)
    for data in (bytes(FRAME_BYTES_MAX), b""):
        session.call(OpCode.SET_DATA, jute.encode(SetDataRequest("/benchmark", data, -1)))
    close([session])


@contextmanager
def writers(ensemble: CoordEnsemble, load: str, clients: int, login: bytes) -> Iterator[Repeat]:
    """Connect clients that set or create znodes, and yield a function that makes them write.

    The znodes that they create are deleted after the block.
    """
    sessions = connect(ensemble, clients)
    for session in sessions if login else ():
        log_in(session, login)
    parents = [b"/benchmark/c%03d" % number for number in range(clients)]
    if load == "create":
        run_out(sessions, [workloads.parent(path) for path in parents])
        batches = [workloads.creates(path) for path in parents]
    else:
        batches = [workloads.mixed(seed, 0) for seed in range(clients)]
    loads = [requests(each) for each in batches]
    done = []

    def repeat(times: int) -> None:
        write(sessions, loads, times)
        done.append(times)

    yield repeat
    if load == "create":
        run_out(sessions, [workloads.deletes(path, sum(done)) for path in parents])
    close(sessions)


@contextmanager
def lockers(ensemble: CoordEnsemble, _load: str, clients: int, login: bytes) -> Iterator[Repeat]:
    """Yield a function that makes threads of one coord client each take and release a lock."""
    hosts = ensemble.hosts_of(ensemble.followers()[:1])
    auth = [("digest", login)] if login else []
    with (
        client.blocking.connect(hosts, session_timeout=20 * TICK_MS / 1000, auth=auth) as zk,
        ThreadPoolExecutor(clients) as threads,
    ):

        def take(number: int) -> None:
            with zk.lock(f"/benchmark/lock{number}"):
                pass

        def repeat(times: int) -> None:
            for _ in range(times):
                list(threads.map(take, range(clients)))

        yield repeat


def measure(
    ensemble: CoordEnsemble, profiled: Profiled, load: str, clients: int, writes: int, login: bytes
) -> None:
    """Count the instructions per write or lock of one load, and print them as a table row."""
    before = -(-WARM_UP // clients)
    times = -(-writes // clients)
    with (lockers if load == "lock" else writers)(ensemble, load, clients, login) as repeat:
        repeat(before)
        empty_write_ahead_files(ensemble, login)
        profiled.tell("--instr=on")
        repeat(times)
        profiled.tell("--instr=off")
        profiled.tell("--dump")
    order = [*ensemble.followers(), ensemble.leader()]
    counts = [profiled.counted(replica) / times / clients / 1000 for replica in order]
    print(f"{load:<8}{clients:>8}" + "".join([f"{each:>12.1f}" for each in [*counts, sum(counts)]]))


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks instructions",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 64], metavar="N")
    parser.add_argument("--writes", type=int, default=400, metavar="N", help="that count in a line")
    parser.add_argument("--users", type=int, default=0, metavar="N", help="with ten grants each")
    parser.add_argument("--history", action="store_true", help="let the replicas keep theirs")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="leave callgrind's files there")
    options = parser.parse_args(arguments)
    if shutil.which("valgrind") is None:
        sys.exit("valgrind is not installed")
    with tempfile.TemporaryDirectory() as folder:
        settings = {"super_digest": digest_id(SUPER), "history": options.history}
        ensemble = CoordEnsemble(Path(folder), 3, tick_ms=TICK_MS, **settings)
        try:
            profiled = Profiled(ensemble)
        except NotCompiled as reason:
            sys.exit(str(reason))
        with ensemble:
            login = set_up(ensemble, options.users)
            profiled.wait_until_started()
            print("Thousands of instructions for a write, or for taking and releasing a lock")
            heads = ("follower", "follower", "leader", "all")
            print(f"{'load':<8}{'clients':>8}" + "".join([f"{head:>12}" for head in heads]))
            for load in options.loads:
                for clients in options.clients:
                    measure(ensemble, profiled, load, clients, options.writes, login)
        if options.keep:
            options.keep.mkdir(parents=True, exist_ok=True)
            for replica in ensemble.ids:
                for file in profiled.files(replica):
                    shutil.copy(file, options.keep / f"replica-{replica}.{file.name}")
    return 0
