"""The drill's sample application, for one flavour of the client: Trio, asyncio or threads.

Each of its clients runs up to seven jobs on one session, such as leading, locking and writing.
"""

import itertools
import logging
import random
import sys
import time
from dataclasses import dataclass
from functools import partial
from typing import Any

from benchmarks.drill.notes import Event, Notebook
from benchmarks.drill.plan import (
    FLAVOURS,
    LOCKS,
    PERMIT_COUNT,
    PERMITS,
    ROOT,
    SETTING,
    Plan,
    Role,
)
from benchmarks.drill.programs import begin, config_from, flavours
from benchmarks.drill.programs.flavours import Flavour, Job, entered, result
from coord import client

REST_S = 0.5, 1.0
"""The range of the random pause between two calls of a job, so that clients are not in step."""
BUSY_REST_S = 0.1
CHECK_EVERY_S = 0.5
SHORT_HOLD_S = 0.05
ORDERS = 200
"""The number of paths for short-lived locks. Clients sometimes pick the same one, and wait."""
FOREVER_S = 86_400


@dataclass
class Setting:
    published: float


class Worker:
    """Runs one client's jobs, such as leading, locking and writing, and records the results."""

    def __init__(self, zk: Any, flavour: Flavour, role: Role, plan: Plan) -> None:
        self._zk = zk
        self._flavour = flavour
        self._role = role
        self._plan = plan
        self._note = Notebook(plan.folder, role.name).note
        self._numbers = itertools.count()

    def start(self) -> None:
        locks = self._start_locks if self._role.is_busy else self._lock
        share = self._own_shards if self._role.has_shards else self._hold_permit
        calls = () if self._role.is_idle else (locks, self._try, self._write)
        for job in self._lead, self._reserve, share, self._follow, *calls:
            self._flavour.spawn(partial(self._repeat, job))

    async def _repeat(self, job: Job) -> None:
        while True:
            await self._run(job)
            await self._flavour.sleep(random.uniform(*REST_S))

    async def _run(self, job: Job) -> None:
        try:
            await job()
        except client.LockLost as error:
            self._note(Event.LOST_HOLD, str(error))
        except client.TimedOut as error:
            self._note(Event.TIMEOUT, repr(error))
        except Exception as error:
            logging.exception("a job of %s has failed", self._role.name)
            self._note(Event.ERROR, repr(error))

    def _confirm(self, held: Any, event: Event, since: float) -> None:
        now = time.monotonic()  # read before the check: the process may pause after it
        held.check()
        self._note(event, held.path, since=since, at=now)

    async def _keep(self, held: Any, event: Event) -> None:
        since = time.monotonic()
        while not (event is Event.SHARD and held.stopping):
            self._confirm(held, event, since)
            await self._flavour.sleep(CHECK_EVERY_S)

    async def _hold_briefly(self, path: str, timeout: float) -> None:
        async with entered(self._zk.lock(path, timeout=timeout)) as held:
            since = time.monotonic()
            await self._flavour.sleep(SHORT_HOLD_S)
            self._confirm(held, Event.SHORT_HOLD, since)

    async def _lead(self) -> None:
        async with entered(self._zk.lead(f"{LOCKS}/leaders/{self._role.name}")) as term:
            await self._keep(term, Event.TERM)

    async def _reserve(self) -> None:
        path = f"{LOCKS}/reserved/{self._role.name}"
        try:
            ticket = await result(self._zk.reserve(path, self._plan.reservation_s))
            async with entered(self._zk.reservation(path, ticket.id)) as held:
                await self._keep(held, Event.RESERVATION)
        except client.LockLost as error:
            self._note(Event.LOST_RESERVATION, str(error))

    async def _hold_permit(self) -> None:
        async with entered(self._zk.semaphore(PERMITS, PERMIT_COUNT)) as held:
            await self._keep(held, Event.PERMIT)

    async def _own_shards(self) -> None:
        work = self._flavour.callback(self._own_shard)
        await result(self._zk.run_shards(f"{LOCKS}/shards", 2 * len(FLAVOURS), work, restart=None))

    async def _own_shard(self, shard: Any) -> None:
        try:
            await self._keep(shard, Event.SHARD)
        finally:
            if shard.lost:  # `run_shards` raises no error for a lost shard
                self._note(Event.LOST_HOLD, f"{shard.path}: {shard.lost}")

    async def _start_locks(self) -> None:
        """Request locks at a steady rate, without waiting for the earlier requests to finish."""
        for due in itertools.count(time.monotonic(), BUSY_REST_S):
            await self._flavour.sleep(max(0, due - time.monotonic()))
            self._flavour.spawn(partial(self._run, self._lock))

    async def _lock(self) -> None:
        began = time.monotonic()
        path = f"{LOCKS}/orders/{random.randrange(ORDERS)}"
        await self._hold_briefly(path, self._plan.lock_timeout_s)
        self._note(Event.LOCK, since=began)

    async def _try(self) -> None:
        began = time.monotonic()
        try:
            await self._hold_briefly(f"{LOCKS}/contended", timeout=0)
        except client.Taken:
            self._note(Event.TRY, "skipped", since=began)
        else:
            self._note(Event.TRY, "held", since=began)

    async def _write(self) -> None:
        """Write a new znode each time, so that no later write can hide a lost one."""
        began = time.monotonic()
        path = f"{ROOT}/written/{self._role.name}-{next(self._numbers)}"
        await result(self._zk.put(path, path.encode(), idempotent=True))
        self._note(Event.WRITE, path, since=began)

    async def _follow(self) -> None:
        def note(setting: Setting) -> None:
            self._note(Event.CONFIG, since=setting.published)

        async with entered(self._zk.config(SETTING, Setting, on_change=note)):
            await self._flavour.sleep(FOREVER_S)


async def serve(plan: Plan, role: Role, flavour: Flavour) -> None:
    async with entered(flavour.connect(config_from(role.replica))) as zk:
        Worker(zk, flavour, role, plan).start()
        await flavour.sleep(FOREVER_S)


async def main(plan: Plan, name: str, flavour: Flavour) -> None:
    for role in plan.roles(name):
        flavour.spawn(partial(serve, plan, role, flavour))
    await flavour.sleep(FOREVER_S)


if __name__ == "__main__":
    flavours.run(sys.argv[2], partial(main, begin(), sys.argv[2]))
