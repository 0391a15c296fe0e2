"""The end of a process, for the clients that are still connected.

1. The bodies that other threads still run lose their holds, and get a second to end. A body that
   ends gives its hold back, as after any loss. From now on a daemon thread that holds nothing
   pauses at its next call, and so begins no body. The pause has a limit, because an `atexit`
   handler that runs after the library's may wait for that thread.
2. The shared clients that hold nothing close their sessions.
3. A body that goes on must not run beside the next holder. So every other session is closed only
   when Python has stopped all daemon threads, the library's included: by a finalizer, over a
   connection that is made beforehand.

A worker of `multiprocessing` or Celery ends with `os._exit`, and Python stops no thread before.
There the third step closes only the sessions that hold nothing.
"""

import atexit
import math
import os
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any
from weakref import WeakKeyDictionary

import trio

from coord.client.errors import ClientClosed, LockLost
from coord.client.forks import FORGETTERS, notice_fork
from coord.client.session_loop import SessionLoop
from coord.clock import monotonic
from coord.wire.connection import ClientConnection
from coord.wire.frames import encode_frame
from coord.wire.numbers import OpCode
from coord.wire.records import ConnectRequest

GRACE_SECONDS = 1.0
"""How long bodies have to end, and how long each step of a last connection may take."""

UNWIND_SECONDS = 0.1
"""How long threads have for the handlers around the blocks that they have left."""

PAUSE_SECONDS = 3.0
"""How long daemon threads pause, counted from the first step."""

ENDS = "the process ends"

THREAD_NAME = "coord client"
"""That of the library's own thread."""

CLOSERS: list[Callable[[], object]] = []
"""Close the shared clients."""

_CLOSE = (1).to_bytes(4) + OpCode.CLOSE_SESSION.to_bytes(4, signed=True)
"""The request that closes a session: an xid and an opcode."""

_MODULE = sys.modules[__name__]
"""Python clears only modules that are still referred to, and daemon threads may keep the names."""


class Residents:
    """The clients of this process, and where the bodies of their holds run."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        """Have none: a fork leaves them to its parent."""
        self._clients: dict[SessionLoop, tuple[trio.lowlevel.TrioToken, threading.Thread]] = {}
        self._is_watched = False
        self.runs_in: WeakKeyDictionary[Any, threading.Thread] = WeakKeyDictionary()
        """By hold: the thread of its body, where that is not the thread of its client."""
        self.ended_by: threading.Thread | None = None
        """The thread that ends the process, once that has begun."""
        self._paused_until = math.inf
        self.news: SimpleQueue[Callable[[], object] | set[threading.Thread]] = SimpleQueue()
        """For that thread: functions to call, and from each client the threads that it has told."""

    @contextmanager
    def housing(self, loop: SessionLoop) -> Iterator[None]:
        """Know of a client while it runs."""
        notice_fork()
        if not self._is_watched:
            self._is_watched = True
            _watch_worker()
        self._clients[loop] = trio.lowlevel.current_trio_token(), threading.current_thread()
        try:
            yield
        finally:
            self._clients.pop(loop, None)

    @property
    def pauses_caller(self) -> bool:
        """Whether the process ends, and Python is about to stop the calling thread."""
        if self.ended_by is None:
            return False
        caller = threading.current_thread()
        return caller.daemon and caller is not self.ended_by and monotonic() < self._paused_until

    def end_clients(self) -> None:
        """Take the first two steps."""
        if self.ended_by is None:
            self.ended_by = threading.current_thread()
            if self._clients:
                threading.excepthook = partial(_hush, threading.excepthook)
            self._in_each_client(self._end_bodies)
            for close in CLOSERS:
                close()

    def end_process(self) -> None:
        """Take all three steps."""
        notice_fork()
        self._paused_until = monotonic() + PAUSE_SECONDS
        self.end_clients()
        _farewells.extend(filter(None, map(_prepare_farewell, self._clients.copy())))

    def end_worker(self, **_signal: object) -> None:
        """End the clients of a worker, unless a thread that Python will wait for may use them."""
        notice_fork()
        if all(each.daemon or each is threading.current_thread() for each in threading.enumerate()):
            self.end_clients()
            self._in_each_client(self._close_if_free)

    def _in_each_client(self, step: Callable[[SessionLoop, threading.Thread], Any]) -> None:
        """Run a step as a task beside each client, and wait for the news of its end."""
        clients = 0
        for loop, (token, thread) in self._clients.copy().items():
            if thread is not self.ended_by:
                with suppress(trio.RunFinishedError):
                    token.run_sync_soon(trio.lowlevel.spawn_system_task, step, loop, thread)
                    clients += 1
        self._await_bodies(clients)

    async def _close_if_free(self, loop: SessionLoop, _own: threading.Thread) -> None:
        # Not by a farewell: the client still runs, and would take its session back from that.
        loop.is_ending = True
        try:
            if loop.session is not None and not loop.session.holds:
                await loop.close(trio.lowlevel.checkpoint)
        finally:
            self.news.put(set())

    async def _end_bodies(self, loop: SessionLoop, own: threading.Thread) -> None:
        if own.name != THREAD_NAME:  # whose clients later `atexit` handlers may use
            loop.is_ending = True
        holds = [*(loop.session.holds if loop.session else ()), *loop.leases]
        threads = {each: self.runs_in.get(each, own) for each in holds}
        told = [each for each in holds if threads[each] is not self.ended_by]
        for hold in told:
            hold.lose(ENDS)
        try:
            with trio.move_on_after(GRACE_SECONDS):
                for hold in told:
                    await hold.given_back()
        finally:  # the run of Trio may end with its body
            self.news.put({threads[each] for each in told})

    def _await_bodies(self, clients: int) -> None:
        told: set[threading.Thread] = set()
        with suppress(Empty):  # Trio is blocked
            while clients:
                news = self.news.get(timeout=GRACE_SECONDS + UNWIND_SECONDS)
                if isinstance(news, set):
                    told |= news
                    clients -= 1
                    continue
                try:
                    news()
                except Exception:  # noqa: BLE001  (as in a thread of its own)
                    sys.excepthook(*sys.exc_info())
        until = monotonic() + UNWIND_SECONDS
        for thread in told:
            with suppress(RuntimeError, AssertionError):  # Python has not started it
                thread.join(max(0.0, until - monotonic()))


PROCESS = Residents()


def _hush(hook: Callable[[Any], object], raised: Any) -> None:
    """Print no traceback of a thread that has ended as it was told to."""
    if BaseExceptionGroup("", [raised.exc_value]).split((LockLost, ClientClosed))[1] is not None:
        hook(raised)


def _watch_worker() -> None:
    """Hear of the end of a process that runs no `atexit` handlers."""
    signal = getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None)
    if signal is not None:
        signal.connect(PROCESS.end_worker)
    util: Any = sys.modules.get("multiprocessing.util")
    if hasattr(util, "Finalize") and util.process.parent_process() is not None:
        util.Finalize(None, PROCESS.end_worker, exitpriority=-1000)


class Farewell:
    """Closes a session when Python finalizes it. The names of the module may be gone by then."""

    _is_finalizing = staticmethod(sys.is_finalizing)
    _getpid = staticmethod(os.getpid)
    _quiet = suppress(OSError)

    def __init__(self, link: socket.socket, frames: tuple[bytes, ...]) -> None:
        self._link = link
        self._frames = frames
        self._process = os.getpid()

    def send(self) -> None:
        """Resume the session and close it."""
        with self._quiet:
            for frame in self._frames:
                self._link.sendall(frame)
                self._link.recv(4096)

    def __del__(self) -> None:
        with self._link:
            if self._is_finalizing() and self._getpid() == self._process:
                self.send()


_farewells: list[Farewell] = []


def _prepare_farewell(loop: SessionLoop) -> Farewell | None:
    """Connect to the server that has the session. Where that fails, the session expires."""
    session, stream = loop.session, loop.stream
    if session is None or session.is_exported or not loop.settings.uses_dns:
        return None
    plain = stream.transport_stream if isinstance(stream, trio.SSLStream) else stream
    if not isinstance(plain, trio.SocketStream):
        return None
    timeout_ms = round(session.timeout * 1000)
    resume = ConnectRequest(0, 0, timeout_ms, session.id, session.password, read_only=False)
    frames = (ClientConnection().connect_frame(resume), encode_frame(_CLOSE))
    with suppress(OSError), socket.socket(plain.socket.family) as link:
        link.settimeout(GRACE_SECONDS)
        link.connect(plain.socket.getpeername())
        kept = link.dup()
        if isinstance(stream, trio.SSLStream):
            kept = stream.context.wrap_socket(kept, server_hostname=stream.server_hostname)
        return Farewell(kept, frames)
    return None


atexit.register(PROCESS.end_process)
FORGETTERS.append(PROCESS.forget)
