"""Listeners: they use a persistent watch, and get each of its events (see `watch_registry`)."""

from collections import deque
from collections.abc import Callable

import trio

from coord.base.frozen import frozen
from coord.base.wire.connection import Reply
from coord.base.wire.numbers import EventType

EVENTS_MAX = 10_000
"""The limit of events queued for one consumer. Beyond it, one gap marker replaces them all."""


@frozen
class Change:
    """One change of a znode, as the server told of it."""

    kind: EventType
    path: str
    zxid: int
    """The zxid of the change; -1 from ZooKeeper before 3.9, and in coord's late events."""


class EventListener:
    """Gets each event of a znode or a subtree as it arrives."""

    shows_gaps = False
    """Whether a reconnect may lose events. If so, the client does not move to a nearer server."""

    def __init__(self, path: str, *, recursive: bool) -> None:
        self.path = path
        self.recursive = bool(recursive)
        self.asked = False
        """Whether the server was ever asked for the watch."""
        self.asking: Callable[[Reply], None] | None = None
        """The callback of the addWatch request in flight; None without one."""
        self.has_watch = False
        self.is_piecemeal = False
        """Whether a one-time watch on each znode stands in, as ZooKeeper before 3.6 needs."""

    def concerns(self, change: Change) -> bool:
        """Whether it is an event of this listener."""
        if not self.has_watch:
            return False
        if not self.recursive:
            return change.path == self.path
        if change.kind == EventType.NODE_CHILDREN_CHANGED and not self.is_piecemeal:
            return False
        return self.covers(change.path)

    def covers(self, path: str) -> bool:
        """Whether a path is that of the listener, or below it."""
        below = self.path if self.path == "/" else self.path + "/"
        return path == self.path or path.startswith(below)

    def on_added(self, reply: Reply) -> None:
        """Handle the reply to addWatch. After a success the server has the watch."""
        if not reply.error:
            self.has_watch = True

    def push(self, change: Change) -> None:
        """Handle an event, without waiting."""
        raise NotImplementedError

    def drop(self, since: float) -> None:
        """Handle the loss of the watch, without waiting. Events after `since` may be missing."""
        raise NotImplementedError


class EventQueue(EventListener):
    """A listener that queues events for a consumer, and a *gap* where events may be missing."""

    shows_gaps = True

    def __init__(self, path: str, *, recursive: bool) -> None:
        super().__init__(path, recursive=recursive)
        self._changes: deque[Change | None] = deque()  # None for a gap
        self._wake = trio.Event()
        self.cut_at: float | None = None
        """Since when events may be missing because the watch is lost."""

    def on_added(self, reply: Reply) -> None:
        """Handle the reply to addWatch. A success queues a gap: earlier changes sent no events."""
        super().on_added(reply)
        if self.has_watch:
            self.cut_at = None
            self._break()
            self._wake.set()

    def drop(self, since: float) -> None:
        """Wake the consumer, so that the watch is set again."""
        if self.cut_at is None:
            self.cut_at = since
        self._wake.set()

    def push(self, change: Change) -> None:
        """Keep an event for the consumer."""
        if len(self._changes) >= EVENTS_MAX:
            self._changes.clear()
            self._break()
        self._changes.append(change)
        self._wake.set()

    def _break(self) -> None:
        if not self._changes or self._changes[-1] is not None:
            self._changes.append(None)

    @property
    def is_empty(self) -> bool:
        """Whether the consumer has taken all."""
        return not self._changes

    def take(self) -> Change | None:
        """Return the next event, or None for a gap; there must be one."""
        return self._changes.popleft()

    def keep(self, number: int) -> None:
        """Drop all but the last `number` events. If there are fewer than that, drop nothing."""
        left = sum(change is not None for change in self._changes)
        are_there = left >= number
        while left > number or (are_there and self._changes and self._changes[0] is None):
            left -= self._changes.popleft() is not None

    async def wait(self) -> None:
        """Wait until there is something to take, or the watch is lost."""
        while self.is_empty and self.has_watch:
            self._wake = trio.Event()
            await self._wake.wait()
