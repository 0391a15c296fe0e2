"""Keeps a take of a lock from taking effect after the DELETE with which its caller gave up.

A *take* is a PUT without a token. The caller sends the DELETE on another connection, so the gateway
may work on both at once, and even begin with the DELETE. For each holder ID and path:

1. A DELETE without a token interrupts the running takes, whatever their login. It writes only when
   their writes have been answered, or can no longer take effect.
2. A take that arrived before such a DELETE was finished does not start.
3. No other request waits for another, and nothing is remembered after the last one.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

from coord.base.host.clock import boottime
from coord.client import ClientClosed, ZooKeeperError


def interrupt(limit: asyncio.Timeout) -> None:
    """Cancel a request by making its timeout expire now."""
    if not limit.expired():
        limit.reschedule(0)


class Takes:
    """This gateway's takes of one holder ID and path. Their requests keep this object alive."""

    def __init__(self) -> None:
        self._running: set[asyncio.Timeout] = set()
        self._unsettled: set[asyncio.Event] = set()
        """An event for each take that may still write. It is set when the take no longer can."""
        self._settling: set[asyncio.Task[None]] = set()
        self._deletes = 0
        """How many DELETEs without a token are running."""
        self._deleted_at = -math.inf

    async def run[Result](
        self,
        take: Callable[[], Awaitable[Result]],
        settle: Callable[[], Awaitable[None]],
        arrived: float,
    ) -> Result | None:
        """Return the result of `take`; None if a DELETE has ended it.

        settle: waits for the writes that `take` has left unanswered, if it does not return.
        """
        if self._deletes or arrived < self._deleted_at:
            return None
        settled = asyncio.Event()
        self._unsettled.add(settled)
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._running.add(limit)
                result = await take()
        except BaseException as error:
            self._settling.add(task := asyncio.create_task(self._settle(settle, settled)))
            task.add_done_callback(self._settling.remove)
            if isinstance(error, TimeoutError) and limit.expired():
                return None
            raise
        finally:
            self._running.discard(limit)
        self._note_settled(settled)
        return result

    async def _settle(self, settle: Callable[[], Awaitable[None]], settled: asyncio.Event) -> None:
        try:
            with suppress(ZooKeeperError, ClientClosed):  # a client that has failed writes no more
                await settle()
        finally:
            self._note_settled(settled)

    def _note_settled(self, settled: asyncio.Event) -> None:
        self._unsettled.remove(settled)
        settled.set()

    @asynccontextmanager
    async def ended(self) -> AsyncIterator[None]:
        """End the takes, wait for their writes, and start no take during the block."""
        self._deletes += 1
        try:
            for limit in self._running:
                interrupt(limit)
            for settled in [*self._unsettled]:
                await settled.wait()
            yield
        finally:
            self._deletes -= 1
            self._deleted_at = boottime()
