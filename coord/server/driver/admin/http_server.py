"""Serves HTTP/1.1 at a replica's admin address, for people, monitoring and health checks.

The server bounds the number of connections, the size of a request, and the time for receiving a
request and for sending its response. This module is imported only if HTTP is configured.
"""

import re
import socket
from collections.abc import Awaitable, Callable, Generator
from contextlib import closing, suppress
from email.utils import formatdate
from http import HTTPStatus
from typing import Final, cast

import attrs
import h11
import trio

from coord.core.status import admin_pages
from coord.core.status.admin_pages import AdminRequest, Page
from coord.core.status.status import Status
from coord.server.driver.bug_containment import FAILED_ANSWER, Containment
from coord.server.driver.net.sockets import caller_text

CONNECTIONS_MAX: Final = 32
"""A further connection replaces the one that has been idle longest. Otherwise idle or slow clients
could keep a health check out, and its supervisor would restart a healthy replica."""
HEAD_BYTES_MAX: Final = 16 << 10
"""The limit for a request line and its headers together."""
BODY_BYTES_MAX: Final = 3 << 19
"""Room for a znode of 1 MiB in base64."""
REQUEST_S: Final = 60.0
"""A connection is closed after this long without a complete request."""
RESPONSE_S: Final = 10.0
"""A client that takes its response slower than this is cut off."""
RECEIVE_BYTES: Final = 4096
DISCARDED_BYTES_MAX: Final = 16 << 20
"""The server reads and drops this much of a refused request."""
METHODS: Final = (b"GET", b"HEAD", b"OPTIONS")
ALLOW: Final = (("Allow", b", ".join(METHODS).decode()),)
_ORIGIN: Final = re.compile(r"^https?://[^/?]*", re.IGNORECASE)
"""The scheme and host, which precede the path in a request that names a whole URL."""


async def in_turns[T](steps: Generator[None, None, T]) -> T:
    """Return a generator's result; other tasks run between its steps."""
    with closing(steps):
        while True:
            await trio.lowlevel.checkpoint()
            try:
                next(steps)
            except StopIteration as end:
                return cast("T", end.value)


def only_metrics(status: Callable[[], Status], request: AdminRequest) -> Page:
    """Answer a request to the metrics address, which also serves health checks."""
    if request.path in ("/metrics", "/commands/ruok"):
        return admin_pages.page(request.path, status())
    if request.path in ("/health", "/ready"):
        # Warnings name files and hosts, so /metrics only counts them.
        return admin_pages.health(request.path, status(), has_warnings=False)
    return Page(
        404,
        "text/plain",
        b"this address serves only /metrics, /health, /ready and /commands/ruok; the other pages"
        b" are at admin_address\n",
    )


class Admin:
    """Answers HTTP requests of one replica's operators."""

    def __init__(
        self,
        sockets: list[socket.socket],
        answer: Callable[[AdminRequest], Page | Awaitable[Page]],
        complain: Callable[[str], None] = lambda _line: None,
        *,
        takes_posts: bool = False,
    ) -> None:
        self._listeners = [
            trio.SocketListener(trio.socket.from_stdlib_socket(sock)) for sock in sockets
        ]
        self._answer = answer
        self._methods = (*METHODS, b"POST") if takes_posts else METHODS
        self._containment = Containment(complain)
        self._open: dict[trio.CancelScope, None] = {}
        """The connections, the idlest first."""

    async def serve(self) -> None:
        """Serve until cancelled."""
        await trio.serve_listeners(self._converse, self._listeners)

    async def _converse(self, stream: trio.SocketStream) -> None:
        if len(self._open) >= CONNECTIONS_MAX:
            idlest = next(iter(self._open))
            del self._open[idlest]
            idlest.cancel()
        with trio.CancelScope() as scope, self._containment:
            self._open[scope] = None
            try:
                async with stream:
                    await self._answer_all(stream, scope)
            except trio.BrokenResourceError, trio.ClosedResourceError:
                pass  # the client has gone
            finally:
                self._open.pop(scope, None)

    async def _answer_all(self, stream: trio.SocketStream, scope: trio.CancelScope) -> None:
        protocol = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        while True:
            page: Page | None = None
            method = b"GET"
            with trio.move_on_after(REQUEST_S):
                try:
                    request, body = await self._next_request(stream, protocol)
                except h11.RemoteProtocolError as error:
                    page = Page(error.error_status_hint, "text/plain", f"{error}\n".encode())
                else:
                    if request is not None:
                        method = request.method
                        page = await self._page_or_failure(request, _asked(request, body, stream))
            if page is None:
                return
            self._open[scope] = self._open.pop(scope, None)
            with trio.move_on_after(RESPONSE_S):
                await self._send(stream, protocol, page, with_body=method != b"HEAD")
                if protocol.our_state is h11.DONE and protocol.their_state is h11.DONE:
                    protocol.start_next_cycle()
                    continue
                await _part(stream)
            return

    async def _page_or_failure(self, request: h11.Request, asked: AdminRequest) -> Page:
        if request.method not in self._methods:
            allowed = b", ".join(self._methods)
            return Page(
                405,
                "text/plain",
                b"this HTTP method is not allowed: use one of %s\n" % allowed,
                (("Allow", allowed.decode()),),
            )
        with self._containment:
            is_general = asked.is_probe and request.target == b"*"
            answer = Page(200, "text/plain", b"") if is_general else self._answer(asked)
            page = answer if isinstance(answer, Page) else await answer
            if asked.is_probe:  # HAProxy checks health with OPTIONS: it gets the page's status
                return attrs.evolve(page, body=b"", headers=(*page.headers, *ALLOW))
            return page
        return Page(500, "text/plain", FAILED_ANSWER)

    async def _next_request(
        self, stream: trio.SocketStream, protocol: h11.Connection
    ) -> tuple[h11.Request | None, bytes]:
        """Read one request and its body; None when no more come."""
        request: h11.Request | None = None
        body = bytearray()
        while True:
            event = protocol.next_event()
            if event is h11.NEED_DATA:
                protocol.receive_data(await stream.receive_some(RECEIVE_BYTES))
            elif isinstance(event, h11.Request):
                request = event
                if request.method not in self._methods:
                    return request, b""
            elif isinstance(event, h11.Data):
                body += event.data
                if len(body) > BODY_BYTES_MAX:
                    raise h11.RemoteProtocolError(
                        f"the request's body is too long: the limit is {BODY_BYTES_MAX} bytes, so"
                        " send less",
                        413,
                    )
            else:
                return request if isinstance(event, h11.EndOfMessage) else None, bytes(body)

    async def _send(
        self, stream: trio.SocketStream, protocol: h11.Connection, page: Page, *, with_body: bool
    ) -> None:
        headers = [
            ("Date", formatdate(usegmt=True)),
            ("Content-Type", page.content_type),
            ("Content-Length", str(len(page.body))),
            *page.headers,
        ]
        if protocol.their_state is not h11.DONE:
            headers.append(("Connection", "close"))
        reason = HTTPStatus(page.status).phrase
        head = h11.Response(status_code=page.status, headers=headers, reason=reason)
        body = [h11.Data(data=page.body)] if with_body else []
        parts: list[h11.Event] = [head, *body, h11.EndOfMessage()]
        await stream.send_all(b"".join([protocol.send(part) or b"" for part in parts]))


def _asked(request: h11.Request, body: bytes, stream: trio.SocketStream) -> AdminRequest:
    path, _, query = _ORIGIN.sub("", request.target.decode("latin-1")).partition("?")
    headers, peer = dict(reversed(request.headers)), ""
    with suppress(OSError):  # the client has gone
        peer = caller_text(stream.socket.getpeername())
    return AdminRequest(
        path.rstrip("/") or "/",
        query,
        headers.get(b"coord-login") or headers.get(b"authorization", b""),
        is_probe=request.method == b"OPTIONS",
        body=body if request.method == b"POST" else None,
        content_type=headers.get(b"content-type", b"").decode("latin-1"),
        host=headers.get(b"host", b"").decode("latin-1"),
        origin=headers.get(b"origin", b"").decode("latin-1"),
        peer=peer,
    )


async def _part(stream: trio.SocketStream) -> None:
    """End the output, then drain the input. Unread input causes a reset, which hides the answer."""
    await stream.send_eof()
    left = DISCARDED_BYTES_MAX
    while left > 0 and (piece := await stream.receive_some()):
        left -= len(piece)
