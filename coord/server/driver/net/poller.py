"""Puts all sockets of a replica behind one epoll, so that one wake-up serves all ready ones.

For small requests, a Trio task per connection costs about four times the processor time. The poller
is synchronous: the replica's task waits until the epoll is readable, then calls `serve`.
"""

from collections import deque
from collections.abc import Awaitable
from typing import Final

from mypy_extensions import mypyc_attr

from coord.core.replica.rounds_interface import Output
from coord.server.driver.net.buffers import RECEIVE_BYTES
from coord.server.driver.net.readiness import READ, open_readiness, until_ready

EVENTS_MAX: Final = 512
"""Events handled in one poll. The next poll reports the rest."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Handler:
    """The owner of a descriptor in the poller. Compiled code calls a base class without lookups."""

    __slots__ = ()

    def ready(self, events: int) -> None:
        """Handle the events, a set of the bits READ, WRITE and BROKEN."""

    def flush(self) -> None:
        """Send the pending output. Called once after each `Poller.flush_soon`."""

    def close(self) -> None:
        """Release the descriptor, at the next flush at the latest."""


class Poller(Output):
    """One epoll, and the handler of each of its descriptors."""

    def __init__(self) -> None:
        self._readiness = open_readiness()
        self._handlers: dict[int, Handler] = {}
        self.woken: deque[Handler] = deque()
        """The handlers that the next `flush_all` flushes."""
        self.share_bytes = RECEIVE_BYTES
        """The most bytes to read from one client: all ready sockets share one budget per poll."""

    def until_ready(self) -> Awaitable[None]:
        """Let other tasks run until a handler is ready."""
        return until_ready(self._readiness)

    def add(self, descriptor: int, handler: Handler, events: int = READ) -> None:
        """Watch a descriptor."""
        self._readiness.register(descriptor, events)
        self._handlers[descriptor] = handler

    def change(self, descriptor: int, events: int) -> None:
        """Watch a descriptor for other events."""
        self._readiness.modify(descriptor, events)

    def remove(self, descriptor: int) -> None:
        """Forget a descriptor; call it before closing."""
        if self._handlers.pop(descriptor, None) is not None:
            self._readiness.unregister(descriptor)

    def flush_soon(self, handler: Handler) -> None:
        """Have the next `flush_all` flush this handler."""
        self.woken.append(handler)

    def wait(self, seconds: float) -> list[tuple[int, int]]:
        """Block until something is ready, and return it for `serve`."""
        return self._readiness.poll(seconds, EVENTS_MAX)

    def serve(self, ready: list[tuple[int, int]]) -> None:
        """Pass each event to its handler."""
        handlers = self._handlers
        if ready:
            self.share_bytes = RECEIVE_BYTES // len(ready)
        for descriptor, events in ready:
            handler = handlers.get(descriptor)
            if handler is not None:
                handler.ready(events)

    def flush_all(self) -> None:
        """Flush the handlers that have asked for it."""
        while self.woken:
            self.woken.popleft().flush()

    def close_sockets(self, kept: tuple[Handler, ...]) -> None:
        """Close all handlers but the kept ones."""
        for handler in list(self._handlers.values()):
            if handler not in kept:
                handler.close()
        self.flush_all()

    def close(self) -> None:
        """Close the epoll."""
        self._readiness.close()
