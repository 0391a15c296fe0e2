"""Check mutual exclusion among HTTP, zk.lock, zk.reserve, kazoo and Curator clients of one lock.

    python -m tests.ensemble.mixed_exclusion --rounds 40

In each round a holder, a gateway, the leader or all replicas are killed or paused during a long
hold, and each replica's clock jumps to times that are up to a month wrong. 40 rounds try each fault
on each kind of holder. Each client logs the intervals in which it surely held the lock. No two of
them may overlap, and tokens must rise. Sessions and reservations last --timeout seconds.
"""

import itertools
import json
import random
import re
import signal
import struct
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import attrs

from coord import client
from tests.ensemble.exclusion import verify
from tests.ensemble.support.looping_holders import PATH, BodyRun
from tests.support.gateways import COORD, GatewayProcess
from tests.support.machine import preloaded
from tests.support.other_clients import CLASSPATH, JVM
from tests.support.processes import PATIENCE_S, ServerProcess, wait_for
from tests.support.runs import options
from tests.support.servers import CoordEnsemble
from tests.support.systems.stubs import python_path

KINDS = ("http", "lock", "reserve", "kazoo", "curator")
VICTIMS = ("the holder", "a gateway", "the leader", "all replicas")
MONTH_S = 30 * 86_400


@attrs.frozen
class MixedContest:
    ensemble: CoordEnsemble
    gateways: Sequence[GatewayProcess]
    workers: Sequence[tuple[str, ServerProcess]]
    """Pairs of a client kind, such as "kazoo", and the process that runs it."""
    timeout_s: float
    chance: random.Random

    @property
    def claims(self) -> list[BodyRun]:
        """Return the last reported interval of each lock acquisition, sorted by start time."""
        last = {}
        for _, worker in self.workers:
            for line in re.findall(r"^claim (.*)\n", worker.output, re.MULTILINE):
                kind, token, start, end = json.loads(line)
                last[start, token] = BodyRun(kind, "", token, start, end)
        return [last[key] for key in sorted(last)]

    def verify(self) -> Counter[str]:
        """Raise Overlap if two clients held the lock at once. Count acquisitions by client kind."""
        # Ignore acquisitions that start while we read the logs: the previous holder may have
        # shortened its interval after we read its log.
        began = time.monotonic()
        claims = [each for each in self.claims if each.start < began]
        verify(claims, {})
        for gateway in self.gateways:
            assert "Traceback" not in gateway.output, gateway.output[-3000:]
        return Counter(each.kind for each in claims)

    def progress(self, but: Sequence[ServerProcess] = ()) -> None:
        """Wait until each worker, except those in `but`, has acquired the lock again."""
        began = time.monotonic()
        for kind, worker in self.workers:

            def has_held(worker: ServerProcess = worker) -> bool:
                assert worker.running, worker.output[-3000:]
                lines = re.findall(r"^claim (.*)\n", worker.output[-3000:], re.MULTILINE)
                return bool(lines) and json.loads(lines[-1])[2] > began

            if worker not in but:
                wait_for(has_held, f"a new hold by {kind}")

    def jump(self) -> None:
        """Move each replica's wall clock backwards, then forwards, then to a random offset."""
        for least, most in ((-MONTH_S, -3600), (3600, MONTH_S), (-MONTH_S, MONTH_S)):
            for replica in self.ensemble.processes.values():
                with (replica.folder / "clock").open("r+b") as clock:
                    clock.write(struct.pack("q", self.chance.randint(least, most)))
            time.sleep(self.timeout_s / 6)  # how long the fault lasts

    def inject_fault(self, verb: str, victim: str, kind: str) -> None:
        """Kill or pause `victim` while a client of this kind holds the lock.

        Check that all workers acquire the lock after the fault. Unless all replicas are the victim,
        the workers that are not hit must also acquire it during the fault.
        """
        holder = dict(self.workers)[kind]
        victims = {
            "the holder": [holder],
            "a gateway": [self.chance.choice(self.gateways)],
            "the leader": [self.ensemble.processes[self.ensemble.leader()]],
            "all replicas": [*self.ensemble.processes.values()],
        }[victim]
        (wanted := holder.folder / kind).touch()
        wait_for(lambda: not wanted.exists(), f"a long hold by {kind}")
        with ExitStack() as mending:
            for each in victims:
                if verb == "kill":
                    each.kill()
                    mending.callback(each.start)
                else:
                    each.signal(signal.SIGSTOP)
                    mending.callback(each.signal, signal.SIGCONT)
            self.jump()
            if victim != "all replicas":
                self.progress(but=victims)
        self.ensemble.wait_until_serving(self.ensemble.ids)
        self.progress()


def clock_error_s(ensemble: CoordEnsemble) -> float:
    """Write the lock's znode, and return how far its mtime is from the real time."""
    with client.blocking.fail_after(PATIENCE_S), client.blocking.connect(ensemble.hosts) as zk:
        while True:
            with suppress(client.ConnectionLoss):
                return abs(zk.put(PATH, b"").mtime_ms / 1000 - time.time())


def worker_command(kind: str, hosts: str, timeout_s: float, ports: Sequence[int]) -> list[str]:
    if kind == "curator":
        source = Path(__file__).parent / "support/CuratorHolder.java"
        return ["java", *JVM, "-cp", CLASSPATH, str(source), hosts, str(timeout_s), PATH]
    module = "tests.ensemble.support.mixed_holders"
    return [sys.executable, "-m", module, kind, hosts, *map(str, (timeout_s, *ports))]


@contextmanager
def mixed_contest(
    folder: Path,
    timeout_s: float,
    seed: int = 1,
    kinds: Sequence[str] = ("http", *KINDS),
    coord: Sequence[str] = COORD,
) -> Iterator[MixedContest]:
    """Start three replicas, two gateways, and one worker for each entry of `kinds`."""
    ensemble = CoordEnsemble(folder, tick_ms=round(500 * timeout_s))
    jumping = preloaded("jumping_clock", folder)
    for replica in ensemble.processes.values():
        (clock := replica.folder / "clock").write_bytes(bytes(8))
        replica.environment = {**replica.environment, **jumping, "JUMPING_CLOCK": str(clock)}
    with ensemble, ExitStack() as stack:
        assert clock_error_s(ensemble) < PATIENCE_S
        gateways = [GatewayProcess(folder, ensemble.hosts, coord) for _ in range(2)]
        ports = [stack.enter_context(each).port for each in gateways]
        workers = []
        for number, kind in enumerate(kinds):
            command = worker_command(kind, ensemble.hosts, timeout_s, ports)
            environment = {"PYTHONPATH": python_path()}
            worker = ServerProcess(command, folder / f"worker.{number}", environment)
            stack.callback(worker.kill)
            worker.start()
            workers.append((kind, worker))
        contest = MixedContest(ensemble, gateways, workers, timeout_s, random.Random(seed))
        contest.progress()
        yield contest


def main() -> None:
    given = options(__doc__, rounds=40, seed=1, timeout=3.0)
    faults = [*itertools.product(("kill", "pause"), VICTIMS, KINDS)]
    random.Random(given.seed).shuffle(faults)
    with (
        TemporaryDirectory() as folder,
        mixed_contest(Path(folder), given.timeout, given.seed) as contest,
    ):
        for number in range(1, given.rounds + 1):
            verb, victim, kind = faults[number % len(faults)]
            contest.inject_fault(verb, victim, kind)
            holds = ", ".join(f"{count} {by}" for by, count in contest.verify().items())
            print(f"{number}: {verb} {victim} while {kind} holds: {holds}", flush=True)
    print("no two holds at once, and tokens rose")


if __name__ == "__main__":
    main()
