"""Passes calls to an event loop in another thread, with one wake-up for all that wait together.

A wake-up is a system call, during which the caller loses the GIL. With many callers, getting the
GIL back costs more than their requests do.
"""

import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from threading import get_ident, main_thread
from typing import NoReturn

import trio


class Mailbox:
    """Calls that a loop runs in their order. Any thread, or a signal handler, may add one."""

    __slots__ = ("__weakref__", "_calls", "_is_woken", "_schedule", "_wakers")

    def __init__(self, schedule: Callable[[Callable[[], None]], object]) -> None:
        """`schedule` wakes the loop, and has it call a function."""
        self._schedule = schedule
        self._calls: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        self._is_woken = False
        """Whether the loop is certain to look at the calls again."""
        self._wakers: list[int] = []
        """The threads that have set `_is_woken`, and may not yet have woken the loop."""

    def put(self, function: Callable[..., object], *arguments: object) -> None:
        """Have the loop call a function soon. Raises what `schedule` raises."""
        self._calls.append((function, arguments))
        if self._is_woken and not (self._wakers and self._may_be_stuck()):
            return
        waker = get_ident()
        try:
            self._wakers.append(waker)
            self._is_woken = True
            self._schedule(self._run)
        except BaseException:
            # After Ctrl-C here, other threads may already count on this wake-up.
            self._is_woken = False
            with suppress(RuntimeError):  # the loop has ended
                self._schedule(self._run)
            raise
        finally:
            if waker in self._wakers:
                self._wakers.remove(waker)

    def move(self, schedule: Callable[[Callable[[], None]], object]) -> None:
        """Run the queued and all later calls in another event loop, after the first has crashed."""
        self._schedule = schedule
        schedule(self._run)

    def _may_be_stuck(self) -> bool:
        """Whether the thread that is waking the loop may be stuck in a signal handler.

        Such a handler, or a finalizer, may wait for the current call. The caller must then wake the
        loop itself.
        """
        return get_ident() in self._wakers or main_thread().ident in self._wakers

    def _run(self) -> None:
        self._is_woken = False
        try:
            for _ in range(len(self._calls)):
                function, arguments = self._calls.popleft()
                function(*arguments)
        except BaseException:
            # Run the remaining calls later: asyncio's loop survives even Ctrl-C.
            self._schedule(self._run)
            raise


class Bell:
    """Wakes a Trio task for one mailbox, where there is no `ThreadPoller`.

    Trio's `run_sync_soon` costs twice as much, and takes a lock that Ctrl-C can leave taken.
    """

    def __init__(self) -> None:
        self._inner, self._outer = socket.socketpair()
        self._inner.setblocking(False)  # noqa: FBT003
        self._outer.setblocking(False)  # noqa: FBT003
        with suppress(OSError):  # on Windows the pair is a TCP connection
            self._outer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._function: Callable[[], object] = lambda: None

    def ring(self, function: Callable[[], None]) -> None:
        """Have `answer` call the function, which must be the same each time."""
        self._function = function
        try:  # noqa: SIM105  (`suppress` costs as much as the rest)
            self._outer.send(b"\0")
        except BlockingIOError:
            pass  # it has been rung often enough

    async def answer(self) -> NoReturn:
        """Call the function after each ring."""
        descriptor = self._inner.fileno()
        with self._inner, self._outer:
            while True:
                await trio.lowlevel.wait_readable(descriptor)
                try:
                    self._inner.recv(4096)
                except BlockingIOError:
                    continue
                # Readers go first: a release must know the events that came before its body ended.
                await trio.lowlevel.checkpoint()
                self._function()
