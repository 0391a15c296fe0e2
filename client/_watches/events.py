"""Iterates over the single watch events of a znode or a subtree, and marks the gaps between them.

Servers keep no history, so changes during a disconnection make no events. `Resynced` marks such a
gap. With `zk.events(fill=True)`, the client keeps a *mirror*, a local copy of each znode's Stat.
After a gap it compares czxid, mzxid and pzxid, and makes synthetic events for the differences.
Comparing versions would miss a znode that was deleted and created again. A child that came and went
within the gap shows only as a change of its parent.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from functools import partial
from typing import NamedTuple

from coord.base.frozen import frozen
from coord.base.wire.connection import Reply
from coord.base.wire.numbers import EventType
from coord.client._base.znodes import Stat, is_mark, parent_of
from coord.client._requests.calls import Calls
from coord.client._session.listeners import Change, EventQueue
from coord.client._watches.feed import Feed, add_watch
from coord.client._watches.watches import Iteration


@frozen
class Event:
    """One change of a znode.

    async for event in zk.events("/app", recursive=True):
        if isinstance(event, Event) and event.kind is EventType.NODE_CREATED:
            print(event.path, event.zxid, event.is_synthetic)
    """

    kind: EventType
    """Created, deleted or data changed. "Children changed" comes only without `recursive`, or if
    children came and went within a gap."""
    path: str
    """The znode."""
    zxid: int
    """The zxid of the change; -1 when the server does not tell, as ZooKeeper before 3.9. coord
    sends -1 in a late event, which stands for the znode's changes that an ACL has hidden."""
    is_synthetic: bool = False
    """Whether the client derived the event by comparing the states before and after a gap. Such an
    event may repeat one from before the gap."""


@frozen
class Resynced:
    """From now on every change comes as an event. Read the current state now.

    async for event in zk.events("/app"):
        if isinstance(event, Resynced):
            print("missed something" if event.gap else "begins", await zk.exists("/app"))
    """

    gap: bool
    """False at the start; True when events may have been missed since the one before."""


class Events(Iteration[Event | Resynced]):
    """Each event of a znode, or of it and all below it, in order. Begins with `Resynced`."""

    def __init__(self, calls: Calls, path: str, *, recursive: bool) -> None:
        self._stream = EventQueue(path, recursive=recursive)
        calls.listen(self._stream)
        super().__init__(calls, path, partial(calls.watches.leave, self._stream))
        self._has_begun = False

    def _behind_since(self) -> float | None:
        return self._stream.cut_at

    async def _next(self) -> Event | Resynced:
        while True:
            while self._stream.is_empty:
                if self._stream.has_watch:
                    await self._stream.wait()
                else:
                    await add_watch(self._calls, self._stream)
            if (change := self._stream.take()) is None:
                break
            if not is_mark(change.path):
                return Event(change.kind, self._calls.user_path(change.path), change.zxid)
        resynced = Resynced(gap=self._has_begun)
        self._has_begun = True
        return resynced


class QueueingFeed(Feed):
    """Keeps the mirror up to date, and queues the events that the consumer has not taken yet."""

    allows_piecemeal = False
    shows_gaps = True

    def __init__(self, calls: Calls, path: str, *, recursive: bool) -> None:
        super().__init__(calls, path, recursive=recursive, has_data=False)
        self.changed: set[str] = set()
        """The paths that have changed in the mirror since the consumer's state was updated."""
        self.mirror.changed = self.changed
        self.events = EventQueue(path, recursive=recursive)

    def on_added(self, reply: Reply) -> None:
        """Handle the reply to addWatch: on success, read all znodes again and queue a gap."""
        super().on_added(reply)
        self.events.on_added(reply)

    def push(self, change: Change) -> None:
        """Queue an event, and have the mirror read its znode."""
        self.events.push(change)
        super().push(change)


class Known(NamedTuple):
    """The zxids of a znode's Stat, as the consumer knows them; -1 if an event had no zxid."""

    czxid: int
    mzxid: int
    pzxid: int

    @classmethod
    def of(cls, stat: Stat) -> Known:
        """Return what a Stat tells."""
        return cls(stat.czxid, stat.mzxid, stat.pzxid)


class FilledEvents(Iteration[Event | Resynced]):
    """Like `Events`, but after a gap the differences come as synthetic events.

    `_shown` is the state that the consumer knows from the events that it has taken. Events of older
    servers have no zxid. So whenever the queue is empty, `_follow` copies the zxids from the
    mirror.
    """

    def __init__(self, calls: Calls, path: str, *, recursive: bool) -> None:
        self._feed = QueueingFeed(calls, path, recursive=recursive)
        super().__init__(calls, path, self._feed.leave)
        self._own = calls.user_path(path)
        self._shown: dict[str, Known] | None = None
        self._found: deque[Event | Resynced] = deque()
        self._is_behind = False

    def _behind_since(self) -> float | None:
        return None if self._feed.mirror.is_visited else self._feed.stale_since

    async def _next(self) -> Event | Resynced:
        feed = self._feed
        while not self._found:
            if self._is_behind:
                await self._catch_up()
            elif feed.events.is_empty:
                if feed.mirror.is_current:
                    self._follow()
                await feed.work()
            else:
                change = feed.events.take()
                if change is not None:
                    event = self._show(change)
                    if not is_mark(change.path):
                        return event
                    continue
                self._is_behind = True
                if feed.mirror.is_visited:
                    feed.mirror.begin()  # the queue overflowed, so the changed paths are unknown
        return self._found.popleft()

    def _show(self, change: Change) -> Event:
        event = Event(change.kind, self._calls.user_path(change.path), change.zxid)
        path = event.path
        zxid = event.zxid
        assert self._shown is not None, (
            "an event came before the first Resynced: report this bug in coord"
        )
        known = self._shown.get(path, Known(-1, -1, -1))
        if event.kind == EventType.NODE_DATA_CHANGED:
            self._shown[path] = known._replace(mzxid=zxid)
            return event
        if event.kind == EventType.NODE_CREATED and not is_mark(path):
            self._shown[path] = Known(zxid, zxid, zxid)
        elif event.kind == EventType.NODE_DELETED:
            self._shown.pop(path, None)
        parent = path if event.kind == EventType.NODE_CHILDREN_CHANGED else parent_of(path)
        if parent in self._shown:
            self._shown[parent] = self._shown[parent]._replace(pzxid=zxid)
        return event

    async def _catch_up(self) -> None:
        feed = self._feed
        while not feed.mirror.is_visited:
            await feed.work()
        self._is_behind = False
        feed.events.keep(feed.mirror.heard - feed.mirror.included)
        znodes = feed.mirror.nodes.znodes
        after = {self._path_of(below): Known.of(znode.stat) for below, znode in znodes.items()}
        self._found.append(Resynced(gap=self._shown is not None))
        if self._shown is not None:
            self._found.extend(differences(self._shown, after, recursive=feed.recursive))
        self._shown = after
        feed.changed.clear()

    def _follow(self) -> None:
        assert self._shown is not None, (
            "an event came before the first Resynced: report this bug in coord"
        )
        znodes = self._feed.mirror.nodes.znodes
        for below in self._feed.changed:
            if below in znodes:
                self._shown[self._path_of(below)] = Known.of(znodes[below].stat)
            else:
                self._shown.pop(self._path_of(below), None)
        self._feed.changed.clear()

    def _path_of(self, below: str) -> str:
        if below == "/":
            return self._own
        return below if self._own == "/" else self._own + below


def differences(
    before: Mapping[str, Known], after: Mapping[str, Known], *, recursive: bool
) -> Iterator[Event]:
    """Yield the events that lead from one state to another: deletions first, children first."""
    renewed = {path for path in before.keys() & after if before[path].czxid != after[path].czxid}
    gone = (before.keys() - after.keys()) | renewed
    come = (after.keys() - before.keys()) | renewed
    touched = {parent_of(path) for path in gone | come if path != "/"}
    for path in sorted(gone, reverse=True):
        yield Event(EventType.NODE_DELETED, path, -1, is_synthetic=True)
    for path in sorted(after):
        known = after[path]
        if path in come:
            was = Known(known.czxid, known.czxid, known.czxid)
            yield Event(EventType.NODE_CREATED, path, known.czxid, is_synthetic=True)
        else:
            was = before[path]
        if known.mzxid != was.mzxid:
            yield Event(EventType.NODE_DATA_CHANGED, path, known.mzxid, is_synthetic=True)
        if known.pzxid != was.pzxid and not (recursive and path in touched):
            yield Event(EventType.NODE_CHILDREN_CHANGED, path, known.pzxid, is_synthetic=True)
