"""The client's record of its watches and of the tasks that wait for them.

A *waiter* uses a one-time watch, and only learns that it must read its znode again. A *listener*
uses a persistent watch, and gets each event. Servers keep watches per connection, not per session.
So a lost connection wakes all waiters and listeners, which then set their watches again. Passing on
an event never blocks: it raises a flag or appends to a bounded queue, in wire order.
"""

from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from itertools import chain
from typing import Any, Final

import trio

from coord.base.wire.connection import Notification, Reply
from coord.base.wire.numbers import EventType, WatcherType
from coord.client._base.znodes import parent_of
from coord.client._session.listeners import Change, EventListener

CHECK_SECONDS = 5.0
"""A server sends no event for a write that the client may not read, and such a write uses up a
one-time watch. So watches compare their znodes' Stats this often, unless nobody has written."""

CHECKS_PER_SECOND = 20
"""A client with many watches makes the interval longer, to stay at this rate."""

EVENT_TYPES: Final = {int(each): each for each in EventType}

_DATA: Final = WatcherType.DATA
_EXISTENCE: Final = {EventType.NODE_CREATED, EventType.NODE_DELETED}
_TOLD: Final = {
    WatcherType.DATA: {*_EXISTENCE, EventType.NODE_DATA_CHANGED},
    WatcherType.CHILDREN: {*_EXISTENCE, EventType.NODE_CHILDREN_CHANGED},
}
"""The events that wake each kind of waiter. Both kinds wake if the znode appears or vanishes."""


class Waiter:
    """A flag that is raised when one znode may have changed."""

    __slots__ = ("_news", "cut_at", "is_raised", "kind", "path", "then")

    def __init__(self, path: str, kind: WatcherType) -> None:
        self.path = path
        self.kind = kind
        self.cut_at: float | None = None
        """When the first connection that was lost since then was last heard; its user clears it."""
        self.then: Callable[[EventType | None], None] | None = None
        """Called at each `raise_flag`, in wire order, with the event if there was one."""
        self.is_raised = True
        """Whether there may be a change."""
        self._news: trio.Event | None = None  # made on demand: most waiters only use `then`

    def raise_flag(self, event: EventType | None = None) -> None:
        """Say that there may be a change. Without an event, the watch may be lost."""
        self.is_raised = True
        if self._news is not None:
            self._news.set()
            self._news = None
        if self.then is not None:
            self.then(event)

    def lower_flag(self) -> None:
        """Clear the flag, just before reading the znode."""
        self.is_raised = False

    def wait(self) -> Coroutine[Any, Any, None]:
        """Wait until the flag is up."""
        if self.is_raised:
            return trio.lowlevel.checkpoint()  # noqa: ASYNC105  (the caller awaits it)
        if self._news is None:
            self._news = trio.Event()
        return self._news.wait()


class WatchRegistry:
    """All waiters and listeners, by path."""

    def __init__(self) -> None:
        self._waiters: dict[str, list[Waiter]] = {}
        self._listeners: dict[str, list[EventListener]] = {}
        self._armed: set[tuple[str, WatcherType]] = set()
        self.is_piecemeal = False
        """Whether the servers lack persistent watches. Servers before 3.6 close the connection on
        addWatch, so the client asks only once."""
        self._left: deque[Waiter | EventListener] = deque()
        self.raw: set[tuple[str, WatcherType]] = set()
        """The watches that the program has set on this connection with `add_watch`."""

    def lossy_on_reconnect(self) -> list[object]:
        """Return the watches that would lose events during a reconnect."""
        return [*self.raw, *(each for each in self._all_listeners() if each.shows_gaps)]

    def check_seconds(self) -> float:
        """Return the interval at which each watch checks that it has missed no change."""
        return max(CHECK_SECONDS, (len(self._waiters) + len(self._listeners)) / CHECKS_PER_SECOND)

    def wait_for(self, path: str, kind: WatcherType) -> Waiter:
        """Register a waiter, whose flag is raised at first."""
        waiter = Waiter(path, kind)
        self._waiters.setdefault(path, []).append(waiter)
        return waiter

    def listen(self, listener: EventListener) -> None:
        """Register a listener."""
        listeners = self._listeners.setdefault(listener.path, [])
        if any(each.recursive is not listener.recursive for each in listeners):
            # Servers before 3.9 keep one watch of one mode for a path and a connection.
            raise ValueError(
                f"this client already watches {listener.path} with another value of `recursive`,"
                " and a connection can have only one of the two: use the same value, or a second"
                " client"
            )
        listeners.append(listener)

    @contextmanager
    def asking(
        self, listener: EventListener, will_watch: Callable[[str], bool] = lambda _path: False
    ) -> Iterator[Callable[[Reply], None]]:
        """Yield the callback for the reply to a listener's addWatch request.

        On servers before 3.9, a new watch on a znode replaces those of another mode. So reads set
        no conflicting watch while the request is in flight, and the znode's waiters read again
        after it. A read that began earlier may still be sent later, as after a reconnect. If
        `will_watch` finds such a read, the request does not count, and is repeated behind it.
        """

        def on_added(reply: Reply) -> None:
            if listener.asking is on_added:  # else it was cancelled or made void, and is repeated
                listener.asking = None
                if reply.error or not will_watch(listener.path):
                    listener.on_added(reply)
                self._raise_flags(listener.path)

        listener.asked = True
        listener.asking = on_added
        try:
            yield on_added
        finally:
            if listener.asking is on_added:
                listener.asking = None
                self._raise_flags(listener.path)

    def _raise_flags(self, path: str) -> None:
        """Make the waiters read again: their watches may have been replaced or skipped."""
        for waiter in self._waiters.get(path, ()):
            waiter.raise_flag()

    def disturb(self, path: str) -> None:
        """Have a znode's watches set again after the program's `add_watch` or `remove_watches`.

        Such a call may have removed the library's own watches: a server does not tell them from the
        program's, and ZooKeeper before 3.9 keeps only one watch per znode and connection.
        """
        self._raise_flags(path)
        for each in self._all_listeners():
            if each.path == path or (each.is_piecemeal and each.covers(path)):
                each.has_watch = False
                each.asking = None  # a request in flight is void too
                each.drop(trio.current_time())

    def _all_listeners(self) -> Iterator[EventListener]:
        return chain.from_iterable(self._listeners.values())

    def leave(self, who: Waiter | EventListener) -> None:
        """Queue a waiter or listener for removal. Safe to call from a finalizer."""
        self._left.append(who)

    def forget(self, waiter: Waiter) -> None:
        """Remove a waiter at once, so that the waiters of a busy path do not pile up."""
        self._remove(self._waiters, waiter)
        if (waiter.path, waiter.kind) in self._armed or (waiter.path, _DATA) in self._armed:
            self._left.append(waiter)

    def arms(self, path: str, kind: WatcherType) -> bool:
        """Return whether a read should set a watch, and record the watch if so.

        A listener's watch on the same znode already reports the changes, and a second watch would
        replace it on servers before 3.9.
        """
        for each in self._listeners.get(path, ()):
            reports = each.asking is not None or (each.has_watch and not each.is_piecemeal)
            if reports and (kind == WatcherType.DATA or not each.recursive):
                return False
        self._armed.add((path, kind))
        return True

    def notify(self, notification: Notification) -> None:
        """Pass a notification to its waiters and listeners."""
        kind = EVENT_TYPES.get(notification.event.event_type)
        path = notification.event.path or ""
        if kind is None:
            return
        for watch, told in _TOLD.items():
            if kind in told:
                self._armed.discard((path, watch))
        for waiter in self._waiters.get(path, ()):
            if kind in _TOLD[waiter.kind]:
                waiter.raise_flag(kind)
        if self._listeners:
            change = Change(kind, path, notification.zxid)
            for listener in self._listeners_of(change):
                listener.push(change)

    def interrupt(self, since: float) -> None:
        """Report that the connection and its watches are gone. `since`: when it was last heard."""
        self._armed.clear()
        self.raw.clear()
        for waiter in chain.from_iterable(self._waiters.values()):
            waiter.raise_flag()
            if waiter.cut_at is None:
                waiter.cut_at = since
        for listener in self._all_listeners():
            listener.has_watch = False
            listener.asking = None
            listener.drop(since)

    def sweep(self) -> Iterator[tuple[str, WatcherType]]:
        """Remove the waiters and listeners that have left; yield the watches to remove."""
        while self._left:
            who = self._left.popleft()
            if isinstance(who, EventListener):
                yield from self._close(who)
            else:
                self._remove(self._waiters, who)
                for kind in (WatcherType.DATA, who.kind):
                    if (who.path, kind) in self._armed and not self._is_needed(who.path, kind):
                        self._armed.discard((who.path, kind))
                        yield who.path, kind

    def _is_needed(self, path: str, kind: WatcherType) -> bool:
        """Whether a watch is needed. All waiters need the data watch, to see the znode created."""
        return (
            path in self._listeners
            or any(each.is_piecemeal and each.covers(path) for each in self._all_listeners())
            or any(kind in (WatcherType.DATA, each.kind) for each in self._waiters.get(path, ()))
        )

    def _close(self, listener: EventListener) -> Iterator[tuple[str, WatcherType]]:
        if not self._remove(self._listeners, listener):
            return
        if listener.is_piecemeal:
            for path, kind in sorted(self._armed):
                if listener.covers(path) and not self._is_needed(path, kind):
                    self._armed.discard((path, kind))
                    yield path, kind
        elif listener.asked and listener.path not in self._listeners:
            # ZooKeeper before 3.9 can remove a persistent watch only together with all watches of
            # the znode. So the znode's waiters must read again, which sets theirs anew.
            self._armed -= {(listener.path, kind) for kind in _TOLD}
            self._raise_flags(listener.path)
            yield listener.path, WatcherType.ANY

    def _listeners_of(self, change: Change) -> Iterator[EventListener]:
        path = change.path
        while True:
            for listener in self._listeners.get(path, ()):
                if listener.concerns(change):
                    yield listener
            if path in ("/", ""):
                return
            path = parent_of(path)

    @staticmethod
    def _remove[Who: (Waiter, EventListener)](table: dict[str, list[Who]], who: Who) -> bool:
        others = table.get(who.path, [])
        if who not in others:
            return False
        others.remove(who)
        if not others:
            del table[who.path]
        return True
