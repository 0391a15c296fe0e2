"""Measures a lock recipe's fairness, by giving the same arrivals to it and to an ideal lock.

Each client stands for a process, and their demands may differ. The ideal lock serves in the order
of the calls. Joining its queue takes as long as one write, and so does a release.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from math import inf
from statistics import fmean

import attrs
import trio

from coord import client
from tests.client.locks.crowds import DelayedLink, distant_clients
from tests.client.support.fake import Fake

READ_SECONDS = 0.001
JUDGED_MIN = 8
"""A kind of process is judged only if the ideal lock has served it at least this often.

With fewer calls, chance would decide the result.
"""


@attrs.frozen
class Processes:
    """A group of processes with the same demand for a lock, judged together. Times are seconds."""

    count: int
    hold: float
    timeout: float | None = None
    rate: float = 0
    """The calls per second that each process starts, at random moments."""
    loops: int = 0
    """The number of tasks in each process that call again as soon as a call ends."""
    cancelled: float = 0
    """The share of randomly arriving calls that are cancelled after waiting `patience` seconds."""
    patience: float = inf
    deadline: float = inf
    """The seconds after which each call is cancelled from outside, while it waits or holds."""
    aborted: float = 0
    """The share of randomly arriving calls that are cancelled as soon as they have the lock."""
    paths: int = 1
    """The number of locks over which the calls and the loops are spread."""


@attrs.frozen
class Demand:
    """The load on a lock: groups of processes, and the seconds of warm-up and of measurement."""

    kinds: Sequence[Processes]
    settling: float
    counted: float
    write: float = 0.002
    first_hold: float = 0
    """Extra seconds for the first holder. They leave a backlog of callers near their timeouts."""
    bytes_a_second: float = inf
    """The bandwidth towards each process."""
    options: dict[str, object] = attrs.Factory(dict)
    """Options for each client's `connect`."""


def _path(number: int) -> str:
    return f"/x{number or ''}"


@attrs.define
class Service:
    """Runs a `Demand` against a real lock recipe or an ideal lock; records waits and work done."""

    demand: Demand
    block: Callable
    """A function of a client, a path and a timeout, which returns the lock's block."""
    waits: dict[Processes, list[float]] = attrs.Factory(dict)
    """For each group of processes, the seconds that its calls waited for the lock."""
    finished_seconds: float = 0
    """The seconds for which uncancelled calls held and released the lock, after the warm-up."""
    lost_holds: int = 0
    _holds: int = 0
    _held: set[str] = attrs.Factory(set)

    @property
    def busy_seconds(self) -> float:
        return sum(len(got) * (kind.hold + self.demand.write) for kind, got in self.waits.items())

    async def run(self, clients: Sequence[object], seed: float, traffic: Callable) -> Counter:
        """Run the load on the lock; return how much the `traffic()` counters grew after warm-up."""
        kinds = [kind for kind in self.demand.kinds for _ in range(kind.count)]
        self.waits = {kind: [] for kind in kinds}
        async with trio.open_nursery() as calls:
            for number, (kind, zk) in enumerate(zip(kinds, clients, strict=True)):
                calls.start_soon(self._ask, kind, zk, random.Random(f"{seed} {number}"), calls)
                for loop in range(kind.loops):
                    calls.start_soon(self._keep_calling, kind, zk, _path(loop % kind.paths))
            await trio.sleep(self.demand.settling)
            self.waits = {kind: [] for kind in kinds}
            self.finished_seconds = 0
            before = traffic()
            await trio.sleep(self.demand.counted)
            calls.cancel_scope.cancel()
            return traffic() - before

    async def lead(self, zk, path: str, task_status) -> None:
        """Stay the leader of an unrelated election; add to `lost_holds` if leadership is lost."""
        try:
            async with zk.lead(path):
                task_status.started()
                await trio.sleep_forever()
        except client.LockLost:
            self.lost_holds += 1

    async def _ask(self, kind: Processes, zk, chance: random.Random, calls: trio.Nursery) -> None:
        for path in cycle(map(_path, range(kind.paths))) if kind.rate else ():
            await trio.sleep(chance.expovariate(kind.rate))
            fate = chance.random()
            patience = kind.patience if fate < kind.cancelled else inf
            calls.start_soon(self._call, kind, zk, path, patience, 1 - fate < kind.aborted)

    async def _keep_calling(self, kind: Processes, zk, path: str) -> None:
        while True:
            await self._call(kind, zk, path, inf, is_aborted=False)

    async def _call(self, kind: Processes, zk, path: str, patience: float, is_aborted) -> None:
        asked = trio.current_time()
        outside = trio.move_on_at(asked + min(patience, kind.deadline))
        try:
            with suppress(client.TimedOut, trio.TooSlowError), outside:
                async with self.block(zk, path, kind.timeout):
                    outside.deadline = asked if is_aborted else asked + kind.deadline
                    self.waits[kind].append(trio.current_time() - asked)
                    await self._work(kind, path)
        except client.LockLost:
            self.lost_holds += 1

    async def _work(self, kind: Processes, path: str) -> None:
        assert path not in self._held, "two holders"
        self._holds += 1
        self._held.add(path)
        try:
            await trio.sleep(kind.hold + self.demand.first_hold * (self._holds == 1))
            self.finished_seconds += kind.hold + self.demand.write
        finally:
            self._held.remove(path)


@attrs.frozen
class Fairness:
    """How well a recipe has served a load. The first three fields are ratios to an ideal lock."""

    goodput: float
    worst_share: float
    """The calls served, relative to the ideal lock, for the kind of process that fares worst."""
    worst_wait: float
    """The mean wait, relative to the ideal lock, for the kind of process that fares worst."""
    requests_per_hold: float
    bytes_per_hold: float
    """The bytes that the clients have received, divided by the number of lock acquisitions."""
    finished: float
    """The share of the locks' time that was spent in holds whose work ran to completion."""
    lost_holds: int
    """How often a lock or a leadership was lost while it was held.

    With limited bandwidth, each process holds a leadership beside the measured lock.
    """


async def fairness_of(fake: Fake, block: Callable, demand: Demand) -> Fairness:
    """Run the same random load on a lock recipe and on an ideal FIFO lock, and compare them."""
    locks = defaultdict(trio.StrictFIFOLock)
    links: list[DelayedLink] = []

    @asynccontextmanager
    async def ideal_block(_zk, path, timeout):
        with trio.fail_after(timeout or inf):
            await trio.sleep(demand.write)
            await locks[path].acquire()
        try:
            yield
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(demand.write)
            locks[path].release()

    def traffic() -> Counter:
        return Counter(requests=fake.requests.total(), bytes=sum(it.received for it in links))

    seed = random.random()
    count = sum(kind.count for kind in demand.kinds)
    ideal = Service(demand, ideal_block)
    await ideal.run([None] * count, seed, traffic)
    real = Service(demand, block)
    async with (
        distant_clients(fake, count, demand.write, links, **demand.options) as clients,
        trio.open_nursery() as leaders,
    ):
        for link in links:
            link.read_seconds = READ_SECONDS
            link.bytes_a_second = demand.bytes_a_second
        for number, zk in enumerate(clients if demand.bytes_a_second < inf else ()):
            await leaders.start(real.lead, zk, f"/leaders/{number}")
        used = await real.run(clients, seed, traffic)
        leaders.cancel_scope.cancel()
    return _compared(real, ideal, used)


def _compared(real: Service, ideal: Service, traffic: Counter) -> Fairness:
    judged = [(real.waits[it], due) for it, due in ideal.waits.items() if len(due) >= JUDGED_MIN]
    holds = max(1, sum(map(len, real.waits.values())))
    paths = max(kind.paths for kind in real.demand.kinds)
    return Fairness(
        real.busy_seconds / ideal.busy_seconds,
        min(len(got) / len(due) for got, due in judged),
        max(fmean(got or [inf]) / fmean(due) for got, due in judged),
        traffic["requests"] / holds,
        traffic["bytes"] / holds,
        real.finished_seconds / (paths * real.demand.counted),
        real.lost_holds,
    )
