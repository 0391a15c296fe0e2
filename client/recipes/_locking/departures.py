"""Ends the waiters whose callers have departed, once they keep a free lock from others.

An HTTP caller *departs* when its request is refused or its connection closes. Its waiter stays in
the queue for some seconds, because the caller may ask again. Nobody may overtake that waiter, since
another gateway could be granting it. So the client that saw the departure watches the queue:

1. While the lock has a holder, every waiter keeps its place.
2. When the lock has been free for `FREE_SECONDS`, the client withdraws its departed waiters at the
   head of the queue, however recently they departed. Otherwise callers with short waits would time
   out behind each other for ever.
3. It then also withdraws those further back that departed over `RETURN_SECONDS` ago. Gateways whose
   waiters alternate in the queue therefore need not take turns.

Safety rests on none of this: the servers refuse to withdraw a waiter that holds or has asked again.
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
LOOK_SECONDS: Final = 0.1
"""The pause between two listings of a lock that is free, or that changes hands quickly."""
FORGET_SECONDS: Final = 5.0
"""Behind a lasting holder, the queue is listed this often to forget the waiters that expired."""


@frozen
class Departed:
    """A waiter whose caller has departed."""

    token: int
    asks: int
    """How often the waiter had asked, including the request that departed."""
    at: float
    withdraw: Callable[[], Awaitable[object]]


class Departures:
    """The departed waiters of one client at one lock."""

    def __init__(
        self,
        calls: Calls,
        path: str,
        listing: Callable[[], Awaitable[Listing]],
        live_tokens: Callable[[], Collection[int]],
    ) -> None:
        """live_tokens: returns the waiters for which this client still serves a request."""
        self._calls = calls
        self._path = path
        self._listing = listing
        self._live_tokens = live_tokens
        self._departed: dict[str, Departed] = {}
        """By the path of the waiter's znode."""
        self._free_since = math.inf
        self._pause = trio.CancelScope()

    def add(self, znode: str, waiter: Departed) -> None:
        """Note a departure. Of two requests for one waiter, the one that asked later counts."""
        if waiter.asks >= self._departed.get(znode, waiter).asks:
            self._departed[znode] = waiter
        if self._is_jammed():
            self._pause.cancel()

    def discard(self, znode: str) -> None:
        """Forget a waiter whose caller has asked again."""
        self._departed.pop(znode, None)

    async def run(self) -> None:
        """Watch the queue until no departed waiter is left, and the lock is held or unwanted."""
        await trio.sleep(LOOK_SECONDS)  # a caller that asks again at once costs no listing
        with suppress(ZooKeeperError, ClientClosed):  # without access, the waiters just expire
            while self._departed or self._is_jammed():
                with suppress(NoNode, SessionExpired):
                    await self._look()

    def _is_jammed(self) -> bool:
        return trio.current_time() >= self._free_since + FREE_SECONDS

    async def _look(self) -> None:
        """List the queue, withdraw the waiters that are due, and wait for a change."""
        self._pause = trio.CancelScope()
        known = set(self._departed)  # later ones may be newer than the listing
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
                await trio.sleep(LOOK_SECONDS)
                seconds = FORGET_SECONDS
            else:
                self._free_since = min(self._free_since, trio.current_time())
                if self._is_jammed():
                    await self._withdraw_due(queue)
                seconds = LOOK_SECONDS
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
        """Rules 2 and 3. All writes travel together."""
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
    with suppress(ZooKeeperError, ClientClosed):  # the waiter then expires
        await waiter.withdraw()
