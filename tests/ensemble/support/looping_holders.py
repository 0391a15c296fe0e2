"""A process whose clients take one lock repeatedly, and log each interval in which they held it.

    python -m tests.ensemble.support.looping_holders HOSTS 2.0 ping

The clients use Trio, asyncio or the blocking API, each in a thread of its own. A body (the code
under the lock) that was paused tries to write when it resumes, and logs whether the guard and the
fence refused that. Creating a file named trio, asyncio or threads makes one client of that kind run
a body for three session timeouts.

The guard is a check in a transaction that the lock's znode still exists. The fence is a znode that
refuses fencing tokens older than the newest that it has seen.
"""

import argparse
import asyncio
import json
import os
import random
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from pathlib import Path
from typing import Any, get_args

import attrs
import trio

from coord import client
from coord.client._base.runtime.proofs import MARGIN
from coord.client._flavours.threads import THREADS
from tests.client.flavours.trio_adapter import TrioAdapter, Way

PATH = "/locks/shared"
FENCE = "/fence"
CLIENTS = 7
STEP_S = 0.005
BODY_S = (0.005, 0.02)


@attrs.frozen
class BodyRun:
    """One execution of the code under the lock. Times are seconds on the monotonic clock."""

    kind: str
    znode: str
    token: int
    start: float
    end: float
    """When the code under the lock finished, was cancelled, or last ran before a pause."""
    woke: float | None = None
    """When the code under the lock resumed after a pause, or None.

    Only a pause counts that is longer than the client's safety margin, 5% of the session timeout.
    """
    refused_by: tuple[str, ...] = ()
    """Which checks refused the writes that the code under the lock tried after its pause.

    "guard" checks that the lock's znode exists, and "fence" that no newer token was seen.
    """


def write_down(what: str, value: object) -> None:
    os.write(1, f"{what} {json.dumps(value)}\n".encode())


class TrioHolder:
    """A Trio client that takes the lock in a loop. The other kinds of client inherit its code."""

    kind = "trio"

    def __init__(self, given: argparse.Namespace) -> None:
        self.given = given

    def run(self) -> None:
        trio.run(self.contend)

    def connect(self, *given: Any, **settings: Any) -> Any:
        return client.connect(*given, **settings)

    async def step(self, held: client.Held) -> None:
        await trio.sleep(STEP_S)

    async def regardless(self, work: Callable[[], Awaitable[bool]]) -> bool:
        """Run `work` shielded from the cancellation that follows the loss of the lock."""
        with trio.CancelScope(shield=True):
            return await work()

    async def contend(self) -> None:
        settings = {"session_timeout": self.given.timeout, "prove": self.given.prove}
        async with self.connect(self.given.hosts, **settings) as zk:
            while True:
                with suppress(client.LockLost, client.ZooKeeperError):
                    async with zk.lock(PATH) as held:
                        await self._hold(zk, held)

    def _seconds(self) -> float:
        try:
            Path(self.kind).unlink()
        except FileNotFoundError:
            return random.uniform(*BODY_S)
        return 3 * self.given.timeout

    async def _hold(self, zk: client.Client, held: client.Held) -> None:
        start = last = time.monotonic()
        margin = MARGIN * self.given.timeout
        body = BodyRun(self.kind, held.guard().path, held.token, start, end=start)
        try:
            with suppress(client.ConnectionLoss):
                await zk.fence(FENCE).admit(held.token)
            end = time.monotonic() + self._seconds()
            while last < end:
                if (now := time.monotonic()) - last >= margin and held.seconds_left() <= 0:
                    break  # the process was paused, in a step or while it waited for the fence
                last = now
                await self.step(held)
        finally:
            now = time.monotonic()
            if now - last < margin:
                body = attrs.evolve(body, end=now)
            else:
                refused_by = await self._write_late(zk, held)
                body = attrs.evolve(body, end=last, woke=now, refused_by=refused_by)
            write_down("body", attrs.asdict(body))

    async def _write_late(self, zk: client.Client, held: client.Held) -> tuple[str, ...]:
        """Write as a holder would that has not noticed its pause, and return what refused that.

        One write checks that the lock's znode exists ("guard"), and the other that the fencing
        token is not stale ("fence").
        """

        async def write() -> None:
            async with zk.transaction() as late:
                late.add(held.guard())
                late.set_data(PATH, b"%d" % held.token)

        writes = {"guard": write, "fence": partial(zk.fence(FENCE).admit, held.token)}
        refused = [by for by in writes if await self.regardless(partial(is_refused, writes[by]))]
        return tuple(refused)


async def is_refused(write: Callable[[], Awaitable[None]]) -> bool:
    """Return whether `write` fails because the lock's znode is gone or its token is stale.

    Retry after a lost connection.
    """
    while True:
        try:
            await write()
        except client.NoNode, client.StaleToken:
            return True
        except client.ConnectionLoss:
            continue
        return False


class AsyncioHolder(TrioHolder):
    kind = "asyncio"

    def run(self) -> None:
        asyncio.run(self.contend())

    def connect(self, *given: Any, **settings: Any) -> Any:
        return client.asyncio.connect(*given, **settings)

    async def step(self, held: client.Held) -> None:
        await asyncio.sleep(STEP_S)

    async def regardless(self, work: Callable[[], Awaitable[bool]]) -> bool:
        # In a fresh context, the library does not treat the task as part of the lock's body.
        task = asyncio.create_task(work(), context=Context())
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.shield(task)
        return task.result()


class ThreadHolder(AsyncioHolder):
    """A holder that uses the blocking client. It may block its event loop, which runs only it."""

    kind = "threads"

    def connect(self, *given: Any, **settings: Any) -> Any:
        return TrioAdapter(client.blocking.connect(*given, **settings), Way(THREADS))

    async def step(self, held: client.Held) -> None:
        held.check()
        time.sleep(STEP_S)  # noqa: ASYNC251  (as a thread does)


HOLDERS = (TrioHolder, AsyncioHolder, ThreadHolder)


async def observe(hosts: str) -> None:
    """Log the time at which the deletion of each lock znode is seen."""
    async with client.connect(hosts) as zk, zk.events(PATH, recursive=True) as events:
        async for event in events:
            if getattr(event, "kind", None) == client.EventType.NODE_DELETED:
                write_down("deleted", [event.path, time.monotonic()])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("hosts")
    parser.add_argument("timeout", type=float)
    parser.add_argument("prove", choices=get_args(client.Prove))
    given = parser.parse_args()
    for number in range(CLIENTS):
        threading.Thread(target=HOLDERS[number % len(HOLDERS)](given).run).start()
    trio.run(observe, given.hosts)


if __name__ == "__main__":
    main()
