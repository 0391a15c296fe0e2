"""Lets the clients' own Trio thread serve replies and callers without a turn of Trio's loop.

A turn, with a task that wakes and waits again, costs more than a request. So wherever Trio's loop
would block in its epoll, this thread blocks in the poller's, which contains Trio's.

1. The poller returns to Trio as soon as a task can run, a deadline is due, or Trio has an event.
2. Its callbacks run between two turns and in no task, like those of a host in Trio's guest mode.
3. Readers go before callers: a release must know the events that came before its body ended. If
   Trio has work, which may be a reader's, the callers wait for one turn.

Guest mode itself would wake a second thread before every task. Trio has no other public hook, so
this uses private names. Without them, or without epoll, tasks do the same work: see `mailbox.Bell`.

Compiled, a thread's lock takes about 350,000 instructions with the poller, and 630,000 without.
If a task drives the lock instead of callbacks, it takes 780,000 and 1,130,000.
"""

import os
import select
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Final

import trio

POLLER: Final[Any] = trio.lowlevel.RunVar("poller", None)
"""The `ThreadPoller` of this Trio run. A program's own run has none."""

_os: Final[Any] = os  # only Linux has the names that are used here
_select: Final[Any] = select


class _Callback:
    """A function that the poller calls on behalf of a waiting task, which gets its error."""

    def __init__(self, function: Callable[[], object]) -> None:
        self.function = function
        self._context = copy_context()
        self._failed = trio.Event()
        self._error: BaseException | None = None

    def call(self) -> None:
        try:
            if self._error is None:
                self._context.run(self.function)
        except BaseException as error:  # noqa: BLE001  (`wait` raises it)
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self._failed.set()

    async def wait(self) -> None:
        try:
            await self._failed.wait()
        finally:
            if self._error is not None:  # also beside a cancellation, which would hide a bug
                raise self._error


class ThreadPoller:
    """Stands in for the method with which Trio's loop waits."""

    def __init__(self, runner: Any) -> None:
        """Raises an error, and leaves Trio as it is, if Trio or the system lacks something."""
        trios = runner.io_manager
        self._get_events = trios.get_events
        self._notify_closing = trios.notify_closing
        self._runnable = runner.runq
        self._next_deadline = runner.deadlines.next_deadline
        self._now: Callable[[], float] = runner.clock.current_time
        self._trios: int = trios._epoll.fileno()  # noqa: SLF001
        self._write: Callable[[int, int], None] = _os.eventfd_write
        self._epoll = _select.epoll()
        self._bell: int = _os.eventfd(0)
        self._epoll.register(self._trios, _select.EPOLLIN)
        self._epoll.register(self._bell, _select.EPOLLIN | _select.EPOLLET)  # needs no read
        self._readers: dict[int, _Callback] = {}
        self._callers = _Callback(int)
        self._is_put_off = False
        """Whether the callers wait for a turn of Trio (rule 3)."""
        self.is_in_use = False
        members = {"get_events": self.get_events, "notify_closing": self.notify_closing}
        trios.__class__ = type("Polled", (type(trios),), {"__slots__": (), **members})

    def ring(self, function: Callable[[], None]) -> None:
        """Have the poller call the function, which must be the same each time."""
        self._callers.function = function
        self._write(self._bell, 1)

    async def answer(self) -> None:
        """Wait until that function fails, and raise its error."""
        await self._callers.wait()

    async def serve(self, descriptor: int, read: Callable[[], object]) -> None:
        """Call `read` whenever a socket is readable, until it raises or the socket is closed."""
        self._epoll.register(descriptor, _select.EPOLLIN)
        reader = self._readers[descriptor] = _Callback(read)
        try:
            await reader.wait()
        finally:
            if self._readers.get(descriptor) is reader:
                self._forget(descriptor)

    def notify_closing(self, closing: Any) -> None:
        """Stand in for `trio.lowlevel.notify_closing`."""
        descriptor: int = closing if isinstance(closing, int) else closing.fileno()
        if descriptor in self._readers:
            self._forget(descriptor).fail(trio.ClosedResourceError("another task closed this fd"))
        self._notify_closing(closing)

    def get_events(self, seconds: float) -> object:
        """Serve readers and callers until Trio has work (rule 1); return Trio's own events."""
        self.is_in_use = True
        until = self._now() + seconds
        while True:
            was_put_off = self._is_put_off
            is_rung = False
            has_events = False
            for descriptor, _events in self._epoll.poll(0.0 if was_put_off else seconds):
                if descriptor == self._bell:
                    is_rung = True
                elif descriptor == self._trios:
                    has_events = True
                elif (reader := self._readers.get(descriptor)) is not None:
                    reader.call()
            self._is_put_off = is_rung and not was_put_off and (has_events or bool(self._runnable))
            if (is_rung or was_put_off) and not self._is_put_off:
                self._callers.call()
            if has_events:
                return self._get_events(0)
            if self._runnable or (seconds := min(until, self._next_deadline()) - self._now()) <= 0:
                return []

    def _forget(self, descriptor: int) -> _Callback:
        with suppress(OSError):  # it was closed behind Trio's back
            self._epoll.unregister(descriptor)
        return self._readers.pop(descriptor)


async def install_poller() -> ThreadPoller | None:
    """Give this Trio run a poller, if possible."""
    try:
        poller = ThreadPoller(trio.lowlevel.current_task()._runner)  # noqa: SLF001
    except AttributeError, TypeError, OSError:
        return None
    await trio.lowlevel.checkpoint()
    if not poller.is_in_use:  # another version of Trio may wait in another way
        return None
    POLLER.set(poller)
    return poller
