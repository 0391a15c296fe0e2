"""Knows from watches, without reading again, which of some znodes are gone.

A holder watches its own znodes this way, and a waiter also those that it waits for. The knowledge
is complete only while every watch stands. A lost connection or a change of data ends a watch: the
`Presence` is then *blind* until it has asked again.
"""

from collections.abc import Callable, Iterable
from functools import partial

from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoNode
from coord.base.wire.numbers import EventType, OpCode, WatcherType
from coord.base.wire.requests import ExistsRequest, GetDataRequest
from coord.client._base.znodes import read_stat
from coord.client._connection.pipeline import Pending
from coord.client._session.watch_registry import Waiter, WatchRegistry


class Presence:
    """Watches znodes whose names are never used again."""

    __slots__ = ("_waiters", "_watched", "_watches", "gone", "is_blind", "then")

    def __init__(self) -> None:
        self._watches: WatchRegistry | None = None
        self._waiters: dict[str, Waiter] = {}
        self._watched: set[str] = set()
        self.gone: set[str] = set()
        self.is_blind = True
        self.then: Callable[[str], None] | None = None
        """Called with a path that is gone, or with "" on going blind. It must not wait."""

    def questions(
        self,
        watches: WatchRegistry,
        paths: Iterable[str],
        token: int | None = None,
        *,
        are_own: bool = True,
    ) -> list[Pending]:
        """Return the requests that watch those paths that need it. Send them with `read_all`.

        token: a znode that was created after this zxid is another client's, and counts as gone.
        are_own: if not, getData sets the watches, and raises NoAuth for an unreadable znode. Some
            releases of ZooKeeper 3.8 answer `exists` there, and then withhold the event.
        """
        self.is_blind = False
        self._watches = watches
        questions = []
        for path in paths:
            if path in self._watched or path in self.gone:
                continue
            if path not in self._waiters:
                self._waiters[path] = watches.wait_for(path, WatcherType.DATA)
                self._waiters[path].then = partial(self._on_event, path)
            self._watched.add(path)
            watch = watches.arms(path, WatcherType.DATA)
            then = partial(self._on_reply, path, token)
            if are_own:
                questions.append(Pending(OpCode.EXISTS, ExistsRequest(path, watch), then))
            else:
                questions.append(Pending(OpCode.GET_DATA, GetDataRequest(path, watch), then))
        return questions

    def go_blind(self) -> None:
        """Record that a znode may vanish unnoticed from now on."""
        self.is_blind = True
        if self.then is not None:
            self.then("")

    def ask_again(self) -> None:
        """Forget which znodes are watched, because the watch requests may not have been sent."""
        self._watched.clear()
        self.is_blind = True

    def close(self) -> None:
        """Stop watching."""
        self.then = None
        while self._watches is not None and self._waiters:
            self._watches.forget(self._waiters.popitem()[1])

    def _on_reply(self, path: str, token: int | None, reply: Reply) -> None:
        if self._watches is not None and path not in self._watched:
            self._watches.arms(path, WatcherType.DATA)  # a reconnect has cleared the record
        if reply.error == NoNode.code or (
            token is not None and not reply.error and read_stat(reply.body).czxid > token
        ):
            self._on_event(path, EventType.NODE_DELETED)

    def _on_event(self, path: str, event: EventType | None) -> None:
        if path in self.gone:
            return
        if event != EventType.NODE_DELETED:
            self._watched.discard(path)
            self.go_blind()
            return
        self.gone.add(path)
        if self.then is not None:
            self.then(path)
