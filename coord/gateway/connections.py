"""Accepts callers for uvicorn, and bounds what each can take. uvicorn alone would wait for ever.

1. Whenever it is the caller's turn to send or to read, its connection has a deadline.
2. When all places are taken, the connection that has waited longest for its caller is closed.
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

from coord.gateway.certificate import Certificate
from coord.gateway.heads import Heads
from coord.gateway.limits import SMALL_BYTES, Limits
from coord.gateway.problems import Problem
from coord.gateway.transports import Encrypting, Joining

SILENCE_S: Final = (5, 5)
"""After so many silent seconds TCP probes a caller's host, once a second for so many more."""
CONTENDER_SILENCE_S: Final = (1, 3)
"""The same in a lock's queue: a host that has vanished unnoticed is granted its whole time."""


def _probe(sock: socket.socket, idle_s: int, probes: int) -> None:
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # macOS
    with suppress(OSError, AttributeError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in ((idle, idle_s), ("TCP_KEEPINTVL", 1), ("TCP_KEEPCNT", probes)):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Connection(asyncio.BufferedProtocol):
    """Stands between a socket and uvicorn's protocol. A request finds it in its state."""

    def __init__(self, server: "Server", sock: socket.socket, host: str) -> None:
        self.server, self._socket = server, sock
        self.address = host.removeprefix("::ffff:") if "." in host else host
        """The caller's IP address. A listener at [::] gets an IPv4 address with that prefix."""
        self._transport: Joining
        self.heads = Heads()
        self._http = HttpToolsProtocol(server.config, server.state, {"connection": self})
        self._is_idle = self._is_deaf = self._is_contender = False
        self.is_lost = False
        self.on_loss: Callable[[], object] | None = None

    def await_caller(self, *, is_idle: bool = False) -> None:
        """Begin the caller's turn (rule 1)."""
        self.await_gateway()
        self._is_idle, limits = is_idle, self.server.limits
        if not self.is_lost:
            seconds = limits.idle_s if is_idle else limits.transfer_s
            self.server.deadlines[self] = monotonic() + seconds

    def await_gateway(self) -> None:
        """End the caller's turn."""
        self.server.deadlines.pop(self, None)
        self._is_idle = False

    def note_answered(self) -> None:
        """End a request."""
        del self.heads.unanswered[0]
        self.await_caller(is_idle=not self.heads.unanswered)

    def note_contender(self) -> None:
        """From now on, notice sooner if the caller's host vanishes."""
        if not self._is_contender:
            self._is_contender = True
            _probe(self._socket, *CONTENDER_SILENCE_S)

    def expect_body(self) -> None:
        """Keep the next head until its body is written."""
        self._transport.keeps_next = True

    def abort(self) -> None:
        """Close at once."""
        self._forget()
        self._transport.abort()

    def _forget(self) -> None:
        self.is_lost = self._is_deaf = True
        self.server.deadlines.pop(self, None)
        self.server.connections.discard(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin."""
        plain, tls = cast("asyncio.Transport", transport), self.server.tls
        plain.set_write_buffer_limits(SMALL_BYTES)
        self._transport = Joining(plain) if tls is None else Encrypting(plain, tls.context())
        self._http.connection_made(cast("asyncio.Transport", self._transport))
        self.server.connections.add(self)
        self.await_caller()

    def get_buffer(self, _size: int) -> memoryview:
        """Return the buffer that all connections share."""
        return self.server.buffer

    def buffer_updated(self, count: int) -> None:
        """Pass the caller's bytes on."""
        if self._is_deaf or not (data := self._transport.decoded(self.server.buffer[:count])):
            return
        if self._is_idle:
            self.await_caller()
        is_pipelined = self.heads.is_owed
        try:
            self._http.data_received(self.heads.checked(data))
        except Problem as problem:
            self.server.on_bad_head(self, problem)
            if is_pipelined:  # a refusal would pass as the answer to an earlier request
                self.abort()
            else:
                self.refuse(problem)

    def refuse(self, problem: Problem) -> None:
        """Answer past uvicorn, and discard further input until the caller closes or its time is up.

        To close at once would reset the connection before the caller has read the answer.
        """
        self._is_deaf, response = True, problem.response
        status = f"HTTP/1.1 {response.status_code} {HTTPStatus(response.status_code).phrase}"
        head = [status.encode(), *map(b": ".join, response.raw_headers), b"connection: close"]
        self._transport.write(b"\r\n".join([*head, b"", response.body]))
        self._transport.write_eof()

    def connection_lost(self, _error: Exception | None) -> None:
        """Tell uvicorn, and the request that waits."""
        self._forget()
        self._http.connection_lost(None)  # after an error it would keep its timer
        del self._http  # ends a cycle, which would keep unread bodies
        if self.on_loss is not None:
            self.on_loss()

    def pause_writing(self) -> None:
        """Pass back pressure on."""
        self._http.pause_writing()

    def resume_writing(self) -> None:
        """End the back pressure."""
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
        self.limits, self.tls = limits, tls
        self.on_bad_head = on_bad_head
        """Is told of a request that is refused before it reaches the application."""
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
        self.date = b""
        self.running = 0
        """How many requests the application has."""
        self.buffer = memoryview(bytearray(SMALL_BYTES))
        self.connections: set[Connection] = set()
        self.deadlines: dict[Connection, float] = {}
        """Of those whose caller has the turn, in the order in which they got it."""

    async def accept(self, listener: socket.socket) -> None:
        """Accept callers until cancelled."""
        listener.settimeout(0)
        async with asyncio.TaskGroup() as opening:
            while True:
                for _ in range(64):  # an accept that need not wait lets nothing else run
                    try:
                        sock, address = await asyncio.get_running_loop().sock_accept(listener)
                    except OSError:  # such as a lack of descriptors, which passes
                        await asyncio.sleep(0.01)
                    else:
                        opening.create_task(self._open(sock, address[0]))
                await asyncio.sleep(0)

    async def _open(self, sock: socket.socket, host: str) -> None:
        _probe(sock, *SILENCE_S)
        with suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        loop = asyncio.get_running_loop()
        try:
            await loop.connect_accepted_socket(lambda: Connection(self, sock, host), sock)
        except OSError:
            sock.close()
        if len(self.connections) > self.limits.connections and self.deadlines:
            next(iter(self.deadlines)).abort()

    async def keep_time(self) -> None:
        """Enforce the deadlines, and keep the header Date, until cancelled."""
        while True:
            self.date, now = formatdate(usegmt=True).encode(), monotonic()
            for late in [each for each, deadline in self.deadlines.items() if deadline < now]:
                late.abort()
            await asyncio.sleep(1)

    async def finish(self, seconds: float) -> None:
        """Wait for the requests that have begun, but no longer than this."""
        until = monotonic() + seconds
        while self.running and monotonic() < until:  # noqa: ASYNC110  (only at a stop)
            await asyncio.sleep(0.01)
