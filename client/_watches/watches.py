"""The states of znodes as async iterators: the first at once, then the latest after each change.

Changes that come faster than the consumer are coalesced, so memory does not grow. The final state
always arrives. For single events see `client._watches.events`.

An iteration never ends by itself. To stop it, leave the loop, call `aclose`, or leave an `async
with` around it. The client removes the server's watch soon after. Closing an iteration also ends a
loop over it in another task or thread.
"""

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import ClassVar, Self

import trio

from coord.base.wire.errors import NoNode, ZooKeeperError
from coord.base.wire.numbers import WatcherType
from coord.client._base.diagnosis.completion import Curated
from coord.client._base.instruments import State
from coord.client._base.znodes import Tree, Znode, is_mark, writing
from coord.client._requests.calls import Calls
from coord.client._watches.feed import Feed


class Iteration[Item](Curated):
    """An async iterator over changes. Close it, or just drop it."""

    _is_closed = True
    _notice_use: Callable[[], None] | None = None
    """See `interception.noticing_use`."""

    def __init__(self, calls: Calls, path: str, leave: Callable[[], object] = lambda: None) -> None:
        """`leave` gives up the watch. It must not refer to `self`: a cycle would delay the end."""
        self._calls = calls
        self._path = path
        self._leave = leave
        self._is_closed = False
        self._returned: list[Item] = []
        self._waiting: set[trio.CancelScope] = set()

    @property
    def stale_since(self) -> float | None:
        """Since when changes may be missing, by time.monotonic(); None while none can be.

            async with zk.watch("/app/settings") as states:
                if states.stale_since is not None:
                    print("cut off, or not read yet")

        After a lost connection it stays set until the iteration has caught up. A Trio program
        compares it with Trio's clock.
        """
        loop = self._calls.loop
        since = loop.unless_moved(self._behind_since())
        return loop.since if since is None and loop.state is not State.CONNECTED else since

    def _behind_since(self) -> float | None:
        return None

    def __aiter__(self) -> Iteration[Item]:
        return self

    async def __anext__(self) -> Item:
        if self._is_closed:
            raise StopAsyncIteration
        if self._returned:
            return self._returned.pop()
        if self._notice_use is not None:
            self._notice_use()
        with trio.CancelScope() as waiting:
            self._waiting.add(waiting)
            try:
                with self._calls.waiting_for("a change of", self._path):
                    return await self._next()
            finally:
                self._waiting.discard(waiting)
        self._leave()  # a second time: `_next` may have registered a watch after `stop`
        raise StopAsyncIteration

    def _take_back(self, item: Item) -> None:
        """Yield again an item that did not reach the caller. Any thread may call this."""
        self._returned.append(item)

    async def aclose(self) -> None:
        """Stop the iteration and any loop over it. The server's watch is removed soon after."""
        self.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, exc_type: object, exc: object, traceback: object) -> None:
        self.stop()

    def __del__(self) -> None:
        """Stop in the client's Trio run: any thread may collect an object of a reference cycle."""
        if self._is_closed or sys.is_finalizing() or self._calls.loop.is_forked:
            return
        run = self._calls.loop._trio_run  # noqa: SLF001
        if trio.lowlevel.in_trio_task() and trio.lowlevel.current_trio_token() is run:
            self._dropped()
        else:
            with suppress(trio.RunFinishedError):
                run.run_sync_soon(self._dropped)

    def _dropped(self) -> None:
        self.stop()

    def stop(self) -> None:
        """Like `aclose`, but synchronous."""
        if not self._is_closed:
            self._is_closed = True
            for each in self._waiting:
                each.cancel()
            self._leave()

    async def _next(self) -> Item:
        raise NotImplementedError


class ZnodeWatch[Item](Iteration[Item | None]):
    """Reads one znode after each change; yields None while it is missing."""

    _kind: ClassVar[WatcherType]

    def __init__(self, calls: Calls, path: str) -> None:
        self._waiter = calls.watches.wait_for(path, self._kind)
        super().__init__(calls, path, partial(calls.watches.leave, self._waiter))
        self._last_key: object = None
        self._waiter.cut_at = trio.current_time()
        self._zxid = 0
        """All changes up to this zxid are known."""

    def _behind_since(self) -> float | None:
        return self._waiter.cut_at

    async def _next(self) -> Item | None:
        while True:
            await self._until_changed()
            self._waiter.lower_flag()
            try:
                self._zxid = self._calls.loop.zxid
                item, key = await self._read_or_none()
            except BaseException as error:
                self._waiter.raise_flag()  # the next call must read again
                if isinstance(error, Exception) and self._waiter.cut_at is None:
                    self._waiter.cut_at = trio.current_time()
                raise
            self._waiter.cut_at = None
            if key != self._last_key:
                self._last_key = key
                return item

    async def _until_changed(self) -> None:
        """Wait for an event, or until a check finds a change that sent none."""
        calls = self._calls
        while True:
            with trio.move_on_after(calls.watches.check_seconds()):
                return await self._waiter.wait()
            if (zxid := calls.loop.zxid) != self._zxid:
                if await self._has_changed():
                    return None
                self._zxid = zxid

    async def _has_changed(self) -> bool:
        try:
            stat = await self._calls.exists(self._waiter.path)
        except ZooKeeperError:
            return True  # the read raises it
        if stat is None:
            return self._last_key != ()
        return self._zxid < (stat.mzxid if self._waiter.kind == WatcherType.DATA else stat.pzxid)

    async def _read_or_none(self) -> tuple[Item | None, object]:
        while True:
            try:
                return await self._read()
            except NoNode:
                if await self._calls.exists(self._path, watch=True) is None:
                    return None, ()

    async def _read(self) -> tuple[Item | None, object]:
        """Read with a watch. Return the state, and a key that differs for each state."""
        raise NotImplementedError


class Watch(ZnodeWatch[Znode]):
    """The states of one znode; None while it is missing."""

    _kind = WatcherType.DATA

    async def _read(self) -> tuple[Znode, object]:
        znode = await self._calls.get(self._path, watch=True)
        return znode, writing(znode.stat)


class ChildrenWatch(ZnodeWatch[list[str]]):
    """The children of one znode, sorted by name; None while it is missing."""

    _kind = WatcherType.CHILDREN
    _before = (0, False, 0)  # of the last read: mzxid, whether it had marks, and pzxid
    _pzxid = 0

    async def _read(self) -> tuple[list[str], object]:
        listed, stat = await self._calls.children(self._path, watch=True)
        names = sorted(name for name in listed if not is_mark(name))
        # An update sets the data, and its marks change pzxid. That is no change of the children.
        now = stat.mzxid, len(names) < len(listed)
        if self._before[:2] == now and not now[1] and self._before[2] != stat.pzxid:
            self._pzxid = stat.pzxid
        self._before = (*now, stat.pzxid)
        return names, (stat.czxid, self._pzxid, hash(tuple(names)))


class TreeWatch(Iteration[Tree]):
    """The states of a subtree: all of it as it was at one moment; empty while it is missing."""

    def __init__(self, calls: Calls, path: str, feed: Feed | None = None) -> None:
        self._feed = feed or Feed(calls, path)
        super().__init__(calls, path, self._feed.leave)
        self._seen = 0

    def _behind_since(self) -> float | None:
        return self._feed.stale_since

    async def _next(self) -> Tree:
        await self._feed.advance(self._seen)
        self._seen = self._feed.mirror.published
        return self._feed.mirror.tree()
