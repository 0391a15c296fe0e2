"""Accepts callers for uvicorn, and bounds what each can take. uvicorn alone would wait for ever.

1. Whenever it is the caller's turn to send or to read, its connection has a deadline.
2. When all places are taken, the connection that has waited longest for its caller is closed.
3. A caller may send only so much more than the application has read.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from email.utils import formatdate
from http import HTTPStatus
from time import monotonic
from typing import Any, Final, cast

from starlette.types import ASGIApp
from uvicorn import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol
from uvicorn.server import ServerState

from coord.gateway.limits import FIELDS_MAX, SMALL_BYTES, Limits
from coord.gateway.problems import Problem

AHEAD_BYTES: Final = 2 * SMALL_BYTES
PIPELINED_MAX: Final = 16
_TCP: Final = {
    "TCP_NODELAY": 1,
    "TCP_KEEPIDLE": 5,
    "TCP_KEEPALIVE": 5,  # the same on macOS
    "TCP_KEEPINTVL": 1,
    "TCP_KEEPCNT": 5,
}
"""A waiter whose host has vanished leaves its queue after 10 s."""
_LARGE_HEAD: Final = Problem(
    "large-head", f"a head may have {AHEAD_BYTES} bytes and {FIELDS_MAX} headers: send less"
)
_MALFORMED: Final = Problem(
    "bad-request",
    'this is not valid HTTP/1.1: write the method in capitals, and in the URL "%20" for a space'
    ' and "%C3%A4" for "ä"',
)


class _Joining:
    """A transport that can send a head together with its body: one packet instead of two."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._head = b""
        self.keeps_next = False

    def write(self, data: bytes) -> None:
        if self.keeps_next:
            self.keeps_next, self._head = False, data
        else:
            head, self._head = self._head, b""
            self._transport.write(head + data)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Connection(asyncio.BufferedProtocol):
    """Stands between a socket and uvicorn's protocol. A request finds it in its state."""

    def __init__(self, server: "Server") -> None:
        self._server = server
        self._transport: _Joining | None = None
        self._http: asyncio.Protocol | None = None
        self._is_idle = False
        self._unread_bytes = 0
        self._is_deaf = False
        self.opening: asyncio.Task[None] | None = None
        self.is_lost = self.is_refused = False
        self.on_loss: Callable[[], object] | None = None

    @property
    def reads_upgrades(self) -> bool:
        """Whether it can read the body of a request with the header Upgrade."""
        return isinstance(self._http, H11Protocol)

    def await_caller(self, *, is_idle: bool = False) -> None:
        """Begin the caller's turn (rule 1)."""
        self.await_gateway()
        self._is_idle, limits = is_idle, self._server.limits
        if not self.is_lost:
            seconds = limits.idle_s if is_idle else limits.transfer_s
            self._server.deadlines[self] = monotonic() + seconds

    def await_gateway(self) -> None:
        """End the caller's turn."""
        self._server.deadlines.pop(self, None)
        self._is_idle, self._unread_bytes = False, 0

    def note_read(self) -> None:
        """Let the caller send more (rule 3)."""
        self._unread_bytes = 0

    def expect_body(self) -> None:
        """Keep the next head until its body is written."""
        assert self._transport is not None
        self._transport.keeps_next = True

    def discard_input(self) -> None:
        """Ignore all that the caller still sends."""
        self._is_deaf = True

    def abort(self) -> None:
        """Close at once."""
        self._forget()
        if self._transport is not None:
            self._transport.abort()
        elif self.opening is not None:
            self.opening.cancel()

    def _forget(self) -> None:
        self.is_lost = True
        self._server.deadlines.pop(self, None)
        self._server.connections.discard(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin, after the TLS handshake if there is one."""
        self._transport = _Joining(cast("asyncio.Transport", transport))
        self._transport.set_write_buffer_limits(SMALL_BYTES)

    def get_buffer(self, _size: int) -> memoryview:
        """Return the buffer that all connections share."""
        return self._server.buffer

    def buffer_updated(self, count: int) -> None:
        """Pass the caller's bytes on."""
        assert self._transport is not None
        if self._is_deaf:
            return
        data = bytes(self._server.buffer[:count])
        if self._is_idle:
            self.await_caller()
        self._unread_bytes += count
        if self._unread_bytes > AHEAD_BYTES:
            self._refuse(_LARGE_HEAD)
            return
        if self._http is None:
            # Java's client offers an upgrade to HTTP/2. httptools would drop that request's body.
            kind = H11Protocol if b"\nupgrade:" in data.lower() else HttpToolsProtocol
            self._http = kind(self._server.config, self._server.state, {"connection": self})
            # uvicorn's own answer is plain text, and names no cause.
            setattr(self._http, "send_400_response", lambda _: self._refuse(_MALFORMED))  # noqa: B010
            self._http.connection_made(cast("asyncio.Transport", self._transport))
        self._http.data_received(data)
        if len(getattr(self._http, "pipeline", ())) > PIPELINED_MAX:
            self.abort()
        elif len(getattr(self._http, "headers", None) or ()) > FIELDS_MAX:
            self._refuse(_LARGE_HEAD)

    def _refuse(self, problem: Problem) -> None:
        """Answer in place of the application, and close."""
        assert self._transport is not None
        self.is_refused, response = True, problem.response
        status = f"HTTP/1.1 {response.status_code} {HTTPStatus(response.status_code).phrase}"
        head = [status.encode(), *map(b": ".join, response.raw_headers), b"connection: close"]
        self._transport.write(b"\r\n".join([*head, b"", response.body]))
        self._transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        """Tell uvicorn, and the request that waits."""
        self._forget()
        if self._http is not None:
            self._http.connection_lost(None)  # after an error it would keep its timer
            self._http = None
        if self.on_loss is not None:
            self.on_loss()

    def pause_writing(self) -> None:
        """Pass back pressure on."""
        if self._http is not None:
            self._http.pause_writing()

    def resume_writing(self) -> None:
        """End the back pressure."""
        if self._http is not None:
            self._http.resume_writing()


class Server:
    """The connections of one listening socket."""

    def __init__(
        self, application: ASGIApp, limits: Limits, tls: Callable[[], ssl.SSLContext] | None
    ) -> None:
        self.limits, self._tls = limits, tls
        self.config = Config(
            application,
            interface="asgi3",
            ws="none",
            lifespan="off",
            log_config=None,
            log_level="error",
            access_log=False,  # a query has a holder's id
            proxy_headers=False,
            timeout_keep_alive=round(limits.idle_s) + 1,
        )
        self.config.load()
        self.state = ServerState()
        self.buffer = memoryview(bytearray(SMALL_BYTES))
        self.connections: set[Connection] = set()
        self.deadlines: dict[Connection, float] = {}
        """Of those whose caller has the turn, in the order in which they got it."""

    async def accept(self, listener: socket.socket) -> None:
        """Accept callers until cancelled."""
        listener.settimeout(0)
        while True:
            for _ in range(64):  # an accept that need not wait lets nothing else run
                try:
                    sock, _address = await asyncio.get_running_loop().sock_accept(listener)
                except OSError:  # such as a lack of descriptors, which passes
                    await asyncio.sleep(0.01)
                    continue
                self.connections.add(caller := Connection(self))
                caller.await_caller()
                caller.opening = asyncio.create_task(self._open(caller, sock))
                if len(self.connections) > self.limits.connections:
                    await asyncio.sleep(0)  # `_open` must begin, to close its socket
                    if self.deadlines:
                        next(iter(self.deadlines)).abort()
            await asyncio.sleep(0)

    async def _open(self, caller: Connection, sock: socket.socket) -> None:
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for name in filter(vars(socket).get, _TCP):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), _TCP[name])
        tls = None if self._tls is None else self._tls()
        try:
            await asyncio.get_running_loop().connect_accepted_socket(lambda: caller, sock, ssl=tls)
        except OSError:
            caller.abort()

    async def keep_time(self) -> None:
        """Enforce the deadlines, and keep the header Date, until cancelled."""
        while True:
            self.state.default_headers = [(b"date", formatdate(usegmt=True).encode())]
            now = monotonic()
            for late in [each for each, deadline in self.deadlines.items() if deadline < now]:
                late.abort()
            await asyncio.sleep(1)

    async def finish(self, seconds: float) -> None:
        """Wait for the requests that have begun, but no longer than this."""
        if self.state.tasks:
            await asyncio.wait(self.state.tasks, timeout=seconds)
