"""Very many clients at once: what they cost, and whether they hold each other up.

    python -m benchmarks crowd --connections 95000 --observers 2 --watches 1000000

Each replica's clients live in a process of their own, which does one step after the other for all
of them; a witness at the leader writes meanwhile, and its longest wait is printed beside each step.
At last all clients vanish in the same moment, each with an ephemeral node.
"""

import argparse
import os
import resource
import socket
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

from benchmarks import workloads
from benchmarks.load import LoadSession
from tests.support.processes import wait_for
from tests.support.servers import CoordEnsemble

TICK_MS = 3000
TIMEOUT_MS = 60_000
AT_ONCE = 256
"""Clients with a request under way, at each replica: as a crowd that pings, not as one herd."""
PORTS_OF_AN_ADDRESS = 5000
IP_BIND_ADDRESS_NO_PORT = 24
GET_DATA, EXISTS, PING = 4, 3, 11
EPHEMERAL = struct.pack(">i", 1)
NODE = b"/crowd"
SPARE_FILES = 200
"""Descriptors that a replica needs for itself."""


class ObservedEnsemble(CoordEnsemble):
    """The first replicas vote, the others observe."""

    def __init__(self, folder: Path, voters: int, observers: int) -> None:
        self._voters = voters
        super().__init__(folder, voters + observers, tick_ms=TICK_MS)

    def role(self, replica: int) -> str:
        """Return the role of a replica."""
        return "voter" if replica <= self._voters else "observer"


class Crowd:
    """The clients of one replica."""

    def __init__(self, address: tuple[str, int], count: int, number: int) -> None:
        self._address = address
        self._count = count
        self._number = number
        self._clients: list[socket.socket] = []
        self._stayed = time.monotonic()

    def connect(self) -> None:
        """Open a session for each."""
        greeting = struct.pack(">iqiqi16s?", 0, 0, TIMEOUT_MS, 0, 16, b"", 0)
        frame = workloads.text(greeting)
        for first in range(0, self._count, AT_ONCE):
            new = [socket.socket() for _ in range(min(AT_ONCE, self._count - first))]
            # With most ports of an address in use the kernel takes long to find a free one.
            here = f"127.0.{self._number}.{1 + first // PORTS_OF_AN_ADDRESS}"
            for client in new:
                client.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
                client.bind((here, 0))
                client.connect(self._address)
                client.sendall(frame)
            for client in new:
                _receive(client)
            self._clients += new
            if time.monotonic() > self._stayed + TIMEOUT_MS / 4000:
                self.stay()

    def ask(self, request: Callable[[int], bytes]) -> None:
        """Let each send a request, made from its number, and await the reply."""
        for first in range(0, len(self._clients), AT_ONCE):
            some = self._clients[first : first + AT_ONCE]
            for place, client in enumerate(some, first):
                client.sendall(request(place))
            for client in some:
                _receive(client)

    def read(self) -> None:
        """Let each read the same node."""
        self.ask(lambda _: workloads.read(1, NODE))

    def watch(self, each: int) -> None:
        """Let each watch so many nodes, which do not exist."""
        for turn in range(each):
            ending = b".%d" % turn

            def request(place: int, ending: bytes = ending) -> bytes:
                path = b"%s/%d%s" % (NODE, place, ending)
                return workloads.frame(1, EXISTS, workloads.text(path) + b"\1")

            self.ask(request)

    def watch_one(self) -> None:
        """Let each watch the same node."""
        self.ask(lambda _: workloads.frame(1, GET_DATA, workloads.text(NODE) + b"\1"))

    def await_event(self) -> None:
        """Wait until each was told that the node has changed."""
        for client in self._clients:
            _receive(client)

    def own_nodes(self) -> None:
        """Let each create an ephemeral node."""
        self.ask(
            lambda place: workloads.frame(
                1,
                workloads.CREATE,
                workloads.text(b"%s/e%d.%d" % (NODE, self._number, place))
                + workloads.text(b"")
                + workloads.OPEN_ACL
                + EPHEMERAL,
            )
        )

    def stay(self) -> None:
        """Let each ping."""
        self._stayed = time.monotonic()
        self.ask(lambda _: workloads.frame(-2, PING, b""))


def _receive(client: socket.socket) -> None:
    """Take one frame, which must be whole."""
    data = client.recv(4096)
    while len(data) < 4 or len(data) < 4 + struct.unpack_from(">i", data)[0]:
        piece = client.recv(4096)
        if not piece:
            raise ConnectionError("the server closed a connection")
        data += piece


def live(crowd: Crowd, orders: Connection) -> None:
    """Do what is ordered, and keep the sessions alive meanwhile."""
    while True:
        if not orders.poll(TIMEOUT_MS / 4000):
            crowd.stay()
            continue
        name, *arguments = orders.recv()
        getattr(crowd, name)(*arguments)
        orders.send(name)


class Crowds:
    """The clients of all replicas, each replica's in a process."""

    def __init__(self, ensemble: CoordEnsemble, connections: int) -> None:
        self._orders: list[Connection] = []
        self._pids: list[int] = []
        each = connections // len(ensemble.ids)
        for replica in ensemble.ids:
            here, there = Pipe()
            pid = os.fork()  # type: ignore[attr-defined,unused-ignore]
            if not pid:
                try:
                    live(Crowd(ensemble.address(replica), each, replica), there)  # type: ignore[arg-type,unused-ignore]
                finally:
                    os._exit(1)
            there.close()
            self._orders.append(here)  # type: ignore[arg-type,unused-ignore]
            self._pids.append(pid)

    def do(self, name: str, *arguments: int) -> None:
        """Let all do something, and wait for them."""
        self.begin(name, *arguments)
        self.finish()

    def begin(self, name: str, *arguments: int) -> None:
        """Let all do something."""
        for orders in self._orders:
            orders.send((name, *arguments))

    def finish(self) -> None:
        """Wait until all have done it."""
        for orders in self._orders:
            orders.recv()

    def vanish(self) -> None:
        """End without a word."""
        for pid in self._pids:
            os.kill(pid, 9)
        for pid in self._pids:
            os.waitpid(pid, 0)
        self._pids = []


class Witness:
    """A client that writes all the time."""

    def __init__(self, address: tuple[str, int]) -> None:
        self._session = LoadSession(address)
        self._longest_s = 0.0
        self._is_over = False
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def longest_ms(self) -> float:
        """Return its longest wait since the last call."""
        longest_s, self._longest_s = self._longest_s, 0.0
        return longest_s * 1000

    def _write(self) -> None:
        body = workloads.text(b"/witness") + workloads.text(b"x") + b"\xff" * 4
        while not self._is_over:
            begun = time.perf_counter()
            self._session.call(workloads.SET_DATA, body)
            self._longest_s = max(self._longest_s, time.perf_counter() - begun)
            time.sleep(0.005)

    def end(self) -> None:
        """Stop."""
        self._is_over = True
        self._thread.join()


class CrowdReport:
    """Says after each step what it took."""

    def __init__(self, ensemble: CoordEnsemble, witness: Witness) -> None:
        self._ensemble = ensemble
        self._witness = witness

    @contextmanager
    def step(self, what: str, count: int) -> Iterator[None]:
        """A scope in which so many of something are done."""
        self._witness.longest_ms()
        begun = time.perf_counter()
        yield
        took_s = time.perf_counter() - begun
        held_up_ms = self._witness.longest_ms()
        print(
            f"{what}: {count:,} in {took_s:.1f} s, {count / took_s:,.0f}/s; longest write of"
            f" another client {held_up_ms:.0f} ms; replicas hold {self._memory()} MB",
            flush=True,
        )

    def _memory(self) -> str:
        return " ".join(str(resident_bytes(pid) >> 20) for pid in self._ensemble.pids)


def resident_bytes(pid: int) -> int:
    """Memory of a process that is not a copy of a file."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    line = next(line for line in lines if line.startswith("RssAnon:"))
    return int(line.split()[1]) << 10


def create(address: tuple[str, int], paths: Sequence[bytes]) -> None:
    """Create nodes."""
    session = LoadSession(address)
    for path in paths:
        body = workloads.text(path) + workloads.text(b"") + workloads.OPEN_ACL + bytes(4)
        session.call(workloads.CREATE, body)


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks crowd",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--connections", type=int, default=3000, help="of all replicas together")
    parser.add_argument("--voters", type=int, default=3)
    parser.add_argument("--observers", type=int, default=0)
    parser.add_argument("--watches", type=int, default=30_000)
    options = parser.parse_args(arguments)
    _soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)  # type: ignore[attr-defined,unused-ignore]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))  # type: ignore[attr-defined,unused-ignore]
    most = (hard - SPARE_FILES) * (options.voters + options.observers)
    if options.connections > most:
        parser.error(f"a process may have {hard} files open here: {most} connections at the most")
    return options


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    options = parse(arguments)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ensemble = stack.enter_context(ObservedEnsemble(folder, options.voters, options.observers))
        count = options.connections // len(ensemble.ids) * len(ensemble.ids)
        leader = ensemble.address(ensemble.leader())
        create(leader, [NODE, b"/witness"])
        crowds = Crowds(ensemble, count)
        stack.callback(crowds.vanish)
        witness = Witness(leader)
        stack.callback(witness.end)
        report = CrowdReport(ensemble, witness)
        with report.step("sessions opened", count):
            crowds.do("connect")
        with report.step("reads", 3 * count):
            for _ in range(3):
                crowds.do("read")
        each = max(1, options.watches // count)
        with report.step("watches set", each * count):
            crowds.do("watch", each)
        crowds.do("watch_one")
        with report.step("clients told of one change", count):
            crowds.begin("await_event")
            session = LoadSession(leader)
            session.call(
                workloads.SET_DATA, workloads.text(NODE) + workloads.text(b"new") + b"\xff" * 4
            )
            crowds.finish()
        with report.step("ephemeral nodes created", count):
            crowds.do("own_nodes")
        crowds.vanish()
        with report.step("ephemeral nodes gone", count):
            wait_for(
                lambda: ensemble.metrics(ensemble.leader()).get("zk_ephemerals_count") == "0",
                "all sessions have expired",
                seconds=3 * TIMEOUT_MS / 1000,
            )
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
