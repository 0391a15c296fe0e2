"""Accepts HTTP connections for uvicorn, and adds the timeouts and limits that uvicorn lacks.

1. A connection has a deadline whenever the gateway waits for the caller to send or to read.
2. At the connection limit, the gateway evicts the connection whose caller has kept it waiting
   longest.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from email.utils import formatdate
from http import HTTPStatus
from time import monotonic
from typing import Final, cast

from starlette.types import ASGIApp
from uvicorn import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.server import ServerState

from coord.programs.gateway.certificate import Certificate
from coord.programs.gateway.heads import Heads
from coord.programs.gateway.limits import SMALL_BYTES, Limits
from coord.programs.gateway.problems import Problem
from coord.programs.gateway.transports import PlainTransport, TlsTransport

KEEP_ALIVE: Final = (5, 5)
"""TCP keep-alive settings: the idle seconds before the first probe, and the number of probes, which
are sent one second apart."""
LOCK_WAITER_KEEP_ALIVE: Final = (1, 3)
"""Faster TCP keep-alive for callers that wait for a lock. If a dead host were granted the lock, it
would block the lock for the whole TTL."""


def _set_keep_alive(sock: socket.socket, idle_s: int, probes: int) -> None:
    # macOS calls this option TCP_KEEPALIVE.
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"
    with suppress(OSError, AttributeError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in ((idle, idle_s), ("TCP_KEEPINTVL", 1), ("TCP_KEEPCNT", probes)):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Connection(asyncio.BufferedProtocol):
    """Wraps uvicorn's HTTP protocol for one socket, and adds TLS, deadlines and header limits.

    The application finds this object in the ASGI scope's `state`.
    """

    def __init__(self, server: Server, sock: socket.socket, host: str) -> None:
        self.server = server
        self._socket = sock
        self.address = host.removeprefix("::ffff:") if "." in host else host
        """The caller's IP address, without the "::ffff:" that a dual-stack socket adds to IPv4."""
        self._transport: PlainTransport
        self.heads = Heads()
        self._http = HttpToolsProtocol(server.config, server.state, {"connection": self})
        self._is_idle = self._discards_input = self._is_contender = False
        self.is_lost = False
        self.on_disconnect: Callable[[], object] | None = None

    def start_timeout(self, *, is_idle: bool = False) -> None:
        """Start the timeout within which the caller must send or read."""
        self.cancel_timeout()
        self._is_idle = is_idle
        limits = self.server.limits
        if not self.is_lost:
            seconds = limits.idle_s if is_idle else limits.transfer_s
            self.server.deadlines[self] = monotonic() + seconds

    def cancel_timeout(self) -> None:
        """Cancel the caller's timeout, because the caller now waits for the gateway."""
        self.server.deadlines.pop(self, None)
        self._is_idle = False

    def note_answered(self) -> None:
        """Mark the oldest request as answered, and start the timeout for the next request."""
        del self.heads.unanswered[0]
        self.start_timeout(is_idle=not self.heads.unanswered)

    def note_contender(self) -> None:
        """Switch to faster TCP keep-alive, because this caller waits for a lock."""
        if not self._is_contender:
            self._is_contender = True
            _set_keep_alive(self._socket, *LOCK_WAITER_KEEP_ALIVE)

    def expect_body(self) -> None:
        """Buffer the next response's headers, so that they are sent together with its body."""
        self._transport.buffers_next = True

    def abort(self) -> None:
        """Close the connection immediately, and discard unsent data."""
        self._forget()
        self._transport.abort()

    def _forget(self) -> None:
        self.is_lost = self._discards_input = True
        self.server.deadlines.pop(self, None)
        self.server.connections.discard(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up the transport and uvicorn's protocol, and start the first request's timeout."""
        plain = cast("asyncio.Transport", transport)
        tls = self.server.tls
        plain.set_write_buffer_limits(SMALL_BYTES)
        self._transport = (
            PlainTransport(plain) if tls is None else TlsTransport(plain, tls.context())
        )
        self._http.connection_made(cast("asyncio.Transport", self._transport))
        self.server.connections.add(self)
        self.start_timeout()

    def get_buffer(self, _size: int) -> memoryview:
        """Return the buffer that all connections share."""
        return self.server.buffer

    def buffer_updated(self, count: int) -> None:
        """Decrypt and validate the received bytes, then pass them to uvicorn."""
        if self._discards_input or not (
            data := self._transport.decoded(self.server.buffer[:count])
        ):
            return
        if self._is_idle:
            self.start_timeout()
        is_pipelined = self.heads.is_response_pending
        try:
            self._http.data_received(self.heads.checked(data))
        except Problem as problem:
            self.server.on_bad_head(self, problem)
            # An earlier request is still unanswered. The caller would mistake an error response for
            # the response to that request.
            if is_pipelined:
                self.abort()
            else:
                self.refuse(problem)

    def refuse(self, problem: Problem) -> None:
        """Send an error response directly, bypassing uvicorn, and discard all further input.

        The socket stays open until the caller closes it or times out. Closing it now would reset
        the connection before the caller has read the response.
        """
        self._discards_input = True
        response = problem.response
        status = f"HTTP/1.1 {response.status_code} {HTTPStatus(response.status_code).phrase}"
        head = [status.encode(), *map(b": ".join, response.raw_headers), b"connection: close"]
        self._transport.write(b"\r\n".join([*head, b"", response.body]))
        self._transport.write_eof()

    def connection_lost(self, _error: Exception | None) -> None:
        """Notify uvicorn of the disconnect, and cancel a long poll on this connection."""
        self._forget()
        # If given an error, uvicorn would not cancel its keep-alive timer.
        self._http.connection_lost(None)
        del self._http  # breaks a reference cycle that would keep unread request bodies in memory
        if self.on_disconnect is not None:
            self.on_disconnect()

    def pause_writing(self) -> None:
        """Tell uvicorn to stop writing, because the send buffer is full."""
        self._http.pause_writing()

    def resume_writing(self) -> None:
        """Tell uvicorn that it may write again."""
        self._http.resume_writing()


class Server:
    """The connections of one listening socket."""

    def __init__(
        self,
        application: ASGIApp,
        limits: Limits,
        tls: Certificate | None,
        on_bad_head: Callable[[Connection, Problem], None],
    ) -> None:
        self.limits = limits
        self.tls = tls
        self.on_bad_head = on_bad_head
        """Called for each request that is rejected before it reaches the ASGI application."""
        self.config = Config(
            application,
            interface="asgi3",
            ws="none",
            lifespan="off",
            log_config=None,
            log_level="error",
            access_log=False,  # uvicorn would log query strings, which contain secret holder IDs
            proxy_headers=False,
            timeout_keep_alive=round(limits.idle_s) + 1,
        )
        self.config.load()
        self.state = ServerState()
        self.date = b""
        self.running = 0
        """The number of requests that the application is handling now."""
        self.buffer = memoryview(bytearray(SMALL_BYTES))
        self.connections: set[Connection] = set()
        self.deadlines: dict[Connection, float] = {}
        """The deadline of each connection that waits for its caller, longest wait first."""

    async def accept(self, listener: socket.socket) -> None:
        """Accept callers until cancelled."""
        listener.settimeout(0)
        async with asyncio.TaskGroup() as opening:
            while True:
                # Yield after each batch: `sock_accept` does not yield to other tasks while
                # connections are pending.
                for _ in range(64):
                    try:
                        sock, address = await asyncio.get_running_loop().sock_accept(listener)
                    except OSError:  # usually temporary, such as running out of file descriptors
                        await asyncio.sleep(0.01)
                    else:
                        opening.create_task(self._open(sock, address[0]))
                await asyncio.sleep(0)

    async def _open(self, sock: socket.socket, host: str) -> None:
        _set_keep_alive(sock, *KEEP_ALIVE)
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        loop = asyncio.get_running_loop()
        try:
            await loop.connect_accepted_socket(lambda: Connection(self, sock, host), sock)
        except OSError:
            sock.close()
        if len(self.connections) > self.limits.connections and self.deadlines:
            next(iter(self.deadlines)).abort()

    async def enforce_timeouts(self) -> None:
        """Once a second, close timed-out connections and refresh the cached Date header."""
        while True:
            self.date = formatdate(usegmt=True).encode()
            now = monotonic()
            for late in [each for each, deadline in self.deadlines.items() if deadline < now]:
                late.abort()
            await asyncio.sleep(1)

    async def finish(self, seconds: float) -> None:
        """Wait up to `seconds` for the running requests to finish."""
        until = monotonic() + seconds
        while self.running and monotonic() < until:  # noqa: ASYNC110  (polls only at shutdown)
            await asyncio.sleep(0.01)
