"""The states of znodes as async iterators: the first at once, then the latest after each change.

Changes that come faster than the consumer are coalesced, so memory does not grow. The final state
always arrives. For single events see `client.events`.

An iteration never ends by itself. To stop it, leave the loop, call `aclose`, or leave an `async
with` around it. The client removes the server's watch soon after. Closing an iteration also ends a
loop over it in another task or thread.
"""

from collections.abc import Callable
from functools import partial
from typing import ClassVar, Generic, Self, TypeVar

import trio

from coord.client.calls import Calls
from coord.client.feed import Feed
from coord.client.znodes import Tree, Znode, writing
from coord.wire.errors import NoNode
from coord.wire.numbers import WatcherType

Item = TypeVar("Item")


class Iteration(Generic[Item]):
    """An async iterator over changes. Close it, or just drop it."""

    _is_closed = True

    def __init__(self, calls: Calls, path: str, leave: Callable[[], object] = lambda: None) -> None:
        """`leave` gives up the watch. It must not refer to `self`: a cycle would delay the end."""
        self._calls = calls
        self._path = path
        self._leave = leave
        self._is_closed = False
        self._returned: list[Item] = []
        self._waiting: set[trio.CancelScope] = set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        if self._is_closed:
            raise StopAsyncIteration
        if self._returned:
            return self._returned.pop()
        with trio.CancelScope() as waiting:
            self._waiting.add(waiting)
            try:
                with self._calls.waiting_for("news of", self._path):
                    return await self._next()
            finally:
                self._waiting.discard(waiting)
        self._leave()  # a second time: `_next` may have registered a watch after `stop`
        raise StopAsyncIteration

    def take_back(self, item: Item) -> None:
        """Yield again an item that did not reach the caller. For the client's own use."""
        self._returned.append(item)

    async def aclose(self) -> None:
        """Stop the iteration and any loop over it. The server's watch is removed soon after."""
        self.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, exc_type: object, exc: object, traceback: object) -> None:
        self.stop()

    def __del__(self) -> None:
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


class ZnodeWatch(Iteration[Item | None]):
    """Reads one znode after each change; yields None while it is missing."""

    _kind: ClassVar[WatcherType]

    def __init__(self, calls: Calls, path: str) -> None:
        self._waiter = calls.watches.wait_for(path, self._kind)
        super().__init__(calls, path, partial(calls.watches.leave, self._waiter))
        self._last_key: object = None

    async def _next(self) -> Item | None:
        while True:
            await self._waiter.wait()
            self._waiter.lower_flag()
            try:
                item, key = await self._read_or_none()
            except BaseException:
                self._waiter.raise_flag()  # the next call must read again
                raise
            if key != self._last_key:
                self._last_key = key
                return item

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

    async def _read(self) -> tuple[list[str], object]:
        names, stat = await self._calls.children(self._path, watch=True)
        names.sort()
        return names, (stat.czxid, stat.pzxid, hash(tuple(names)))


class TreeWatch(Iteration[Tree]):
    """The states of a subtree: all of it as it was at one moment; empty while it is missing."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._feed = Feed(calls, path)
        super().__init__(calls, path, self._feed.leave)
        self._seen = 0

    async def _next(self) -> Tree:
        await self._feed.advance(self._seen)
        self._seen = self._feed.mirror.published
        return self._feed.mirror.tree()
