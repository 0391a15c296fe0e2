"""Withdraws waiters that HTTP callers have abandoned, when they block a lock that is free.

An HTTP caller *departs* when its request is refused or its connection closes. Its waiter stays in
the queue for some seconds, because the caller may ask again. Nobody may overtake that waiter, since
another gateway could be granting it. So the client that saw the departure watches the queue:

1. While the lock has a holder, every waiter keeps its place.
2. When the lock has been free for `FREE_SECONDS`, the client withdraws its departed waiters at the
   head of the queue, however recently they departed. Otherwise callers with short waits would time
   out behind each other for ever.
3. It then also withdraws those further back that departed over `RETURN_SECONDS` ago. Gateways whose
   waiters alternate in the queue therefore need not take turns.

Mutual exclusion does not depend on these rules. The servers reject the withdrawal of a waiter that
has got the lock, or whose caller has asked again.
"""

import math
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from itertools import takewhile
from typing import Final

import trio

from coord.client._requests.calls import Calls
from coord.client._requests.watch_registry import Waiter
from coord.client._runtime.spawning import spawn
from coord.client.errors import ClientClosed
from coord.client.recipes._locking.order import Listing
from coord.frozen import frozen
from coord.wire.errors import NoNode, SessionExpired, ZooKeeperError
from coord.wire.numbers import OpCode, WatcherType
from coord.wire.reservations import OWNERS, GetReservationRequest, Stage

FREE_SECONDS: Final = 0.3
RETURN_SECONDS: Final = 0.5
POLL_SECONDS: Final = 0.1
"""The pause between two listings of a lock that is free, or that changes hands quickly."""
FORGET_SECONDS: Final = 5.0
"""How often to list a held lock's queue, to stop tracking abandoned waiters past their TTL."""


@frozen
class Departed:
    """An entry in a lock's queue whose HTTP caller has timed out or disconnected."""

    token: int
    asks: int
    """The waiter's request count when its caller left. A later request voids the withdrawal."""
    at: float
    withdraw: Callable[[], Awaitable[object]]


class Departures:
    """Tracks and withdraws the waiters that one gateway's callers have abandoned at a lock."""

    def __init__(
        self,
        calls: Calls,
        path: str,
        listing: Callable[[], Awaitable[Listing]],
        live_tokens: Callable[[], Collection[int]],
    ) -> None:
        """`live_tokens` returns the tokens of the waiters that still have an open request here."""
        self._calls = calls
        self._path = path
        self._listing = listing
        self._live_tokens = live_tokens
        self._departed: dict[str, Departed] = {}
        """The abandoned waiters, by the paths of their znodes."""
        self._free_since = math.inf
        self._pause = trio.CancelScope()

    def add(self, znode: str, waiter: Departed) -> None:
        """Record that a waiter's caller has left, unless a later request is recorded already."""
        if waiter.asks >= self._departed.get(znode, waiter).asks:
            self._departed[znode] = waiter
        if self._is_jammed():
            self._pause.cancel()

    def discard(self, znode: str) -> None:
        """Forget a waiter whose caller has asked again."""
        self._departed.pop(znode, None)

    async def run(self) -> None:
        """Watch the queue until no abandoned waiter is left, and the lock is held or unused."""
        await trio.sleep(POLL_SECONDS)  # a caller that asks again at once costs no listing
        with suppress(ZooKeeperError, ClientClosed):  # without access, the waiters just expire
            while self._departed or self._is_jammed():
                with suppress(NoNode, SessionExpired):
                    await self._scan_queue()

    def _is_jammed(self) -> bool:
        return trio.current_time() >= self._free_since + FREE_SECONDS

    async def _scan_queue(self) -> None:
        """List the queue, withdraw the waiters that are due, and wait for a change."""
        self._pause = trio.CancelScope()
        # Waiters added during the request may be missing from its reply.
        known = set(self._departed)
        queue = [f"{self._path}/{each.name}" for each in (await self._listing()).queue]
        for znode in known.difference(queue):
            self.discard(znode)
        if not queue:
            self._free_since = math.inf
            return
        head = self._calls.watches.wait_for(queue[0], WatcherType.DATA)
        try:
            if await self._is_holder(head):
                self._free_since = math.inf
                await trio.sleep(POLL_SECONDS)
                seconds = FORGET_SECONDS
            else:
                self._free_since = min(self._free_since, trio.current_time())
                if self._is_jammed():
                    await self._withdraw_due(queue)
                seconds = POLL_SECONDS
            with self._pause, trio.move_on_after(seconds):
                await head.wait()
        finally:
            self._calls.watches.leave(head)

    async def _is_holder(self, head: Waiter) -> bool:
        """Watch the first contender, and return whether it keeps the lock; or raise NoNode."""
        head.lower_flag()
        owner = (await self._calls.get(head.path, watch=True)).stat.ephemeral_owner
        if owner not in OWNERS:
            return True
        request = GetReservationRequest(self._path, owner)
        reply = await self._calls.read(OpCode.GET_RESERVATION, request)
        if reply.stage == Stage.OVER and head.is_raised:
            raise NoNode
        return bool(reply.stage != Stage.WAITING)

    async def _withdraw_due(self, queue: list[str]) -> None:
        """Withdraw, in parallel, the abandoned waiters that head the queue or left long ago."""
        live = set(self._live_tokens())
        gone = {znode: each for znode, each in self._departed.items() if each.token not in live}
        at_head = set(takewhile(gone.__contains__, queue))
        long_ago = trio.current_time() - RETURN_SECONDS
        async with trio.open_nursery() as writes:
            for znode, waiter in gone.items():
                if znode in at_head or waiter.at <= long_ago:
                    self.discard(znode)
                    spawn(writes, _withdraw, waiter)


async def _withdraw(waiter: Departed) -> None:
    # If the withdrawal fails, the waiter's TTL removes it.
    with suppress(ZooKeeperError, ClientClosed):
        await waiter.withdraw()
