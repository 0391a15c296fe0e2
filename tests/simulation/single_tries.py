"""Two workers that give up on a lock if it is taken. They start after the random faults.

Their calls begin before the first session, during reconnects, while a release is still unsent, and
at random times. Some calls wait briefly. A *single try* is a call that does not wait for a holder.
It may raise `Taken` only if another contender was there (invariant 60 of taken_checker.py). In
addition:

61. Without faults, exactly one of several simultaneous single tries at a free lock or lease
    succeeds. While that caller holds it, all others get `Taken`.
"""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

from coord import client
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.taken_checker import NAME_LETTERS, NESTED

PATH = "/job"
SESSION_SECONDS = 10
WORKERS = 2
POLL_SECONDS = 0.02


@asynccontextmanager
async def _reserved(zk: client.Client, data: bytes, timeout: float):
    ticket = await zk.reserve(PATH, 60, data, timeout=timeout)
    async with zk.reservation(PATH, ticket.id):
        yield


@asynccontextmanager
async def _upgraded(zk: client.Client, data: bytes, **limit):
    async with zk.read_lock(PATH, data, **limit) as reading, reading.upgrade(**limit):
        yield


RECIPES = {
    "lock": lambda zk, data, **limit: zk.lock(PATH, data, **limit),
    "kazoo's lock": lambda zk, data, **limit: zk.lock(PATH, data, layout="kazoo", **limit),
    "write_lock": lambda zk, data, **limit: zk.write_lock(PATH, data, **limit),
    "lock_all": lambda zk, data, **limit: zk.lock_all([PATH, f"{PATH}-2"], data, **limit),
    "lead": lambda zk, data, **limit: zk.lead(PATH, data, **limit),
    "semaphore": lambda zk, data, **limit: zk.semaphore(PATH, 1, data=data, **limit),
    "lease": lambda zk, data, **limit: zk.lease(PATH, 60, data, **limit),
    "reserve": _reserved,
    "member": lambda zk, data, **limit: zk.member(PATH, data, name="m" * NAME_LETTERS, **limit),
    "read_lock": lambda zk, data, **limit: zk.read_lock(PATH, data, **limit),
    "upgrade": _upgraded,
}
GROUPS = (
    ("lock", "kazoo's lock", "write_lock", "lock_all", "lead"),
    ("lock", "read_lock", "upgrade"),
    ("lock", "reserve"),
    ("reserve",),
    ("semaphore",),
    ("lease",),
    ("member",),
)
"""The recipes that contend with each other. A seed uses one group."""


class SingleTries:
    def __init__(self, world) -> None:
        self._world = world
        self._rng = random.Random(f"skipping {world.plan.seed}")
        self._group = GROUPS[world.plan.seed % len(GROUPS)]
        self._exclusive = [each for each in self._group if each not in ("read_lock", "upgrade")]
        self._callers = 1 if "member" in self._group else self._rng.choice((1, 2, 3))
        """The number of each worker's tasks that contend at once.

        It is 1 for `zk.member`, because a client can join a group only once under one name.
        """
        self._arrivals: Counter[str] = Counter()

    async def work(self, user) -> None:
        user.line.bar(self._rng.uniform(0, 0.3))
        async with user.connect(wait=False, session_timeout=SESSION_SECONDS) as zk:
            await self._race(user, zk, "before the first session")
            await self._disconnect(user, self._rng.uniform(0, 0.9))
            await self._race(user, zk, "during a reconnect")
            if user.number == 1:
                for timeout in (0, self._rng.uniform(0.1, 0.6)):
                    await self._follow_own_release(user, zk, timeout)
            await self._meet(user, "the lone worker has ended")
            await user.flavour.together(self._callers, partial(self._call_at_random, user, zk))

    async def _race(self, user, zk: client.Client, when: str) -> None:
        answered = partial(self._meet, user, f"answered {when}", WORKERS * self._callers)

        async def hold() -> None:
            self._arrivals[f"entered {when}"] += 1
            await answered()

        async def try_once() -> None:
            try:
                await self._call(zk, self._rng.choice(self._exclusive), 0, hold)
            except client.TimedOut as refusal:
                require(isinstance(refusal, client.Taken), f"61: {when}, a try got {refusal!r}")
                await answered()

        await user.flavour.together(self._callers, try_once)
        entered = self._arrivals[f"entered {when}"]
        require(entered == 1, f"61: {when}, {entered} callers have entered")
        self._world.counts[exercised(61)] += 1
        await self._meet(user, f"released {when}")

    async def _follow_own_release(self, user, zk: client.Client, timeout: float) -> None:
        """Release a lock during a disconnect, then try it again while the release is still unsent.

        The disconnect outlasts the 1 s for which the block of a `zk.lock` waits for its release.
        """
        await self._call(zk, self._rng.choice(self._exclusive), 5, partial(self._disconnect, user))
        user.line.lag(self._rng.choice((0, 1)))
        with suppress(client.TimedOut):
            await self._call(zk, self._rng.choice(self._group), timeout, zk.sync)

    async def _call_at_random(self, user, zk: client.Client) -> None:
        rng = self._rng
        for _ in range(3):
            pause = partial(user.flavour.sleep, 10 ** rng.uniform(-3, -0.7))
            await pause()
            if rng.random() < 0.15:
                user.line.lag(0.2)
            body = partial(self._disconnect, user, 0.05) if rng.random() < 0.3 else pause
            with suppress(client.TimedOut, client.WouldDeadlock):
                await self._call(zk, rng.choice(self._group), rng.choice((0, 0, 0.001, 0.1)), body)

    async def _call(
        self, zk: client.Client, recipe: str, timeout: float, body: Callable[[], Awaitable[None]]
    ) -> None:
        with self._world.refusals.checking(zk, PATH) as call:
            async with RECIPES[recipe](zk, call.label, timeout=timeout):
                await body()
                if recipe not in NESTED:
                    self._world.refusals.note_release(call)
            self._world.refusals.note_release(call)

    async def _disconnect(self, user, seconds: float = 1.1) -> None:
        user.line.bar(seconds)
        user.line.disconnect()
        await user.flavour.sleep(self._rng.choice((0, 0.001)))  # the client may not know yet

    async def _meet(self, user, event: str, count: int = WORKERS) -> None:
        self._arrivals[event] += 1
        while self._arrivals[event] < count:
            await user.flavour.sleep(POLL_SECONDS)
