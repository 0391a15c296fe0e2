"""The states of znodes as async iterators: the first at once, then the latest after each change.

Changes that come faster than they are consumed melt into one, so nothing grows; the final state is
always given. For each event by itself see `client.events`.

None of them ends by itself. Leaving the loop is enough to be rid of one, as is `aclose`, or the end
of an `async with` around it: soon after, the watch is taken back from the server. A loop in another
task, or thread, ends when its iteration is closed.
"""

from types import TracebackType
from typing import Generic, Self, TypeVar

import trio

from coord.client.calls import Calls
from coord.client.feed import Feed
from coord.client.znodes import Stat, Tree, Znode, writing
from coord.wire.errors import NoNode
from coord.wire.numbers import WatcherType

Item = TypeVar("Item")


class Iteration(Generic[Item]):
    """What all iterators here share: they can be closed, or just dropped."""

    _is_closed = True

    def __init__(self, calls: Calls, path: str) -> None:
        self._calls = calls
        self._path = path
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
        self._leave()  # once more, for what it has begun to wait for as it was closed
        raise StopAsyncIteration

    def take_back(self, item: Item) -> None:
        """Give again what did not reach who had asked for it. For the client's own use."""
        self._returned.append(item)

    async def aclose(self) -> None:
        """Stop; a loop that waits ends. The server is soon told to forget the watch."""
        self.stop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    def __del__(self) -> None:
        self.stop()

    def stop(self) -> None:
        """As `aclose`, which does not wait for anything either."""
        if not self._is_closed:
            self._is_closed = True
            for each in self._waiting:
                each.cancel()
            self._leave()

    async def _next(self) -> Item:
        """Return what comes next."""
        raise NotImplementedError

    def _leave(self) -> None:
        """Give up what was registered."""
        raise NotImplementedError


class Watch(Iteration[Znode | None]):
    """The states of one znode; None while it is missing."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._waiter = calls.watches.wait_for(path, WatcherType.DATA)
        super().__init__(calls, path)
        self._last: tuple[int, int, int] | None = None
        self._has_last = False

    async def _next(self) -> Znode | None:
        while True:
            await self._waiter.wait()
            self._waiter.lower_flag()
            try:
                znode = await self._read()
            except BaseException:
                self._waiter.raise_flag()  # whoever goes on has yet to learn of the change
                raise
            state = None if znode is None else writing(znode.stat)
            if not self._has_last or state != self._last:
                self._has_last, self._last = True, state
                return znode

    def _leave(self) -> None:
        self._calls.watches.leave(self._waiter)

    async def _read(self) -> Znode | None:
        while True:
            try:
                return await self._calls.get(self._path, watch=True)
            except NoNode:
                if await self._calls.exists(self._path, watch=True) is None:
                    return None


class ChildrenWatch(Iteration[list[str] | None]):
    """The children of one znode, sorted by name; None while it is missing."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._waiter = calls.watches.wait_for(path, WatcherType.CHILDREN)
        super().__init__(calls, path)
        self._last: tuple[int, int, int] | None = None
        self._has_last = False

    async def _next(self) -> list[str] | None:
        while True:
            await self._waiter.wait()
            self._waiter.lower_flag()
            try:
                found = await self._read()
            except BaseException:
                self._waiter.raise_flag()
                raise
            names, state = None, None
            if found is not None:
                names, stat = sorted(found[0]), found[1]
                state = (stat.czxid, stat.pzxid, hash(tuple(names)))
            if not self._has_last or state != self._last:
                self._has_last, self._last = True, state
                return names

    def _leave(self) -> None:
        self._calls.watches.leave(self._waiter)

    async def _read(self) -> tuple[list[str], Stat] | None:
        while True:
            try:
                return await self._calls.children(self._path, watch=True)
            except NoNode:
                if await self._calls.exists(self._path, watch=True) is None:
                    return None


class TreeWatch(Iteration[Tree]):
    """The states of a subtree: all of it as it was at one moment; empty while it is missing."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._feed = Feed(calls, path)
        super().__init__(calls, path)
        self._seen = 0

    async def _next(self) -> Tree:
        await self._feed.advance(self._seen)
        self._seen = self._feed.mirror.published
        return self._feed.tree()

    def _leave(self) -> None:
        self._feed.leave()
