"""Runs unequal processes at one recipe, and the same arrivals at an ideal lock.

The ideal lock serves in the order of asking. Joining it takes one write, and so does a release.
"""

import random
from collections.abc import Callable, Sequence
from contextlib import asynccontextmanager, suppress
from math import inf
from statistics import fmean

import attrs
import trio

from coord import client
from tests.client.fake import Fake
from tests.client.recipes.crowds import distant_clients

READ_SECONDS = 0.001
JUDGED_MIN = 8
"""A kind of process that the ideal lock serves less often is not judged: chance would decide."""


@attrs.frozen
class Processes:
    """Equal processes, which are judged together. Times are in seconds."""

    count: int
    hold: float
    timeout: float | None = None
    rate: float = 0
    """The calls a second of each, at random moments."""
    loops: int = 0
    """The tasks of each that ask again at once."""
    cancelled: float = 0
    """The share of calls that are cancelled from outside after `patience`."""
    patience: float = inf


@attrs.frozen
class Demand:
    """Who asks for the lock, and for how many seconds."""

    kinds: Sequence[Processes]
    settling: float
    counted: float
    write: float = 0.002
    first_hold: float = 0
    """A slow first holder leaves a backlog of callers with little time left."""


@attrs.define
class Service:
    """What one lock has done for a demand."""

    demand: Demand
    block: Callable
    """Returns the block for a client and a timeout."""
    waits: dict[Processes, list[float]] = attrs.Factory(dict)
    """How long each counted call has waited before it entered."""
    _holds: int = 0
    _is_held: bool = False

    @property
    def busy_seconds(self) -> float:
        return sum(len(got) * (kind.hold + self.demand.write) for kind, got in self.waits.items())

    async def run(self, clients: Sequence[object], seed: float, count_requests: Callable) -> int:
        """Serve the demand; return the number of requests in the counted seconds."""
        kinds = [kind for kind in self.demand.kinds for _ in range(kind.count)]
        self.waits = {kind: [] for kind in kinds}
        async with trio.open_nursery() as calls:
            for number, (kind, zk) in enumerate(zip(kinds, clients, strict=True)):
                calls.start_soon(self._ask, kind, zk, random.Random(f"{seed} {number}"), calls)
                for _ in range(kind.loops):
                    calls.start_soon(self._keep_calling, kind, zk)
            await trio.sleep(self.demand.settling)
            self.waits = {kind: [] for kind in kinds}
            before = count_requests()
            await trio.sleep(self.demand.counted)
            calls.cancel_scope.cancel()
            return count_requests() - before

    async def _ask(self, kind: Processes, zk, chance: random.Random, calls: trio.Nursery) -> None:
        while kind.rate:
            await trio.sleep(chance.expovariate(kind.rate))
            patience = kind.patience if chance.random() < kind.cancelled else inf
            calls.start_soon(self._call, kind, zk, patience)

    async def _keep_calling(self, kind: Processes, zk) -> None:
        while True:
            await self._call(kind, zk, inf)

    async def _call(self, kind: Processes, zk, patience: float) -> None:
        asked = trio.current_time()
        with suppress(client.TimedOut, trio.TooSlowError), trio.move_on_after(patience) as outside:
            async with self.block(zk, kind.timeout):
                outside.deadline = inf
                assert not self._is_held, "two holders"
                self.waits[kind].append(trio.current_time() - asked)
                self._holds += 1
                self._is_held = True
                try:
                    await trio.sleep(kind.hold + self.demand.first_hold * (self._holds == 1))
                finally:
                    self._is_held = False


@attrs.frozen
class Fairness:
    """A recipe's service. The first three are ratios to the ideal lock's."""

    goodput: float
    worst_share: float
    """The calls served, for the kind of process that fares worst."""
    worst_wait: float
    """The mean wait, likewise."""
    requests_per_hold: float


async def fairness_of(fake: Fake, block: Callable, demand: Demand) -> Fairness:
    """Compare a recipe with the ideal lock. The tests' seed decides the arrivals."""
    lock = trio.StrictFIFOLock()

    @asynccontextmanager
    async def ideal_block(_zk, timeout):
        with trio.fail_after(timeout or inf):
            await trio.sleep(demand.write)
            await lock.acquire()
        yield
        await trio.sleep(demand.write)
        lock.release()

    seed = random.random()
    count = sum(kind.count for kind in demand.kinds)
    ideal = Service(demand, ideal_block)
    await ideal.run([None] * count, seed, fake.requests.total)
    real = Service(demand, block)
    links = []
    async with distant_clients(fake, count, demand.write, links) as clients:
        for link in links:
            link.read_seconds = READ_SECONDS
        requests = await real.run(clients, seed, fake.requests.total)
    judged = [(real.waits[it], due) for it, due in ideal.waits.items() if len(due) >= JUDGED_MIN]
    return Fairness(
        real.busy_seconds / ideal.busy_seconds,
        min(len(got) / len(due) for got, due in judged),
        max(fmean(got or [inf]) / fmean(due) for got, due in judged),
        requests / max(1, sum(map(len, real.waits.values()))),
    )
