"""The admin address: HTTP/1.1 for people, monitoring and health checks.

Imported only where one is configured. Everything is bounded: connections, the size of a request's
head, the time a request may take to come and its response to be taken. All that a request changes
is from when some figures for people count.
"""

import re
import socket
from collections.abc import Callable, Generator
from email.utils import formatdate
from http import HTTPStatus
from typing import Final, cast

import attrs
import h11
import trio

from coord.status.admin_pages import AdminRequest, Page
from coord.tasks.faults import FAILED_ANSWER, Containment

CONNECTIONS_MAX: Final = 32
"""At once. Each takes a descriptor, and some memory. One more takes the place of that which has
asked for nothing for the longest time: whoever keeps connections, or begins requests and does not
end them, must not keep out a health check, or its watcher would end a good replica."""
HEAD_BYTES_MAX: Final = 16 << 10
"""Of a request line and its headers."""
REQUEST_S: Final = 60.0
"""A connection on which no whole request comes for so long is closed: pollers keep theirs."""
RESPONSE_S: Final = 10.0
"""A client that takes its response slower than this is cut off."""
RECEIVE_BYTES: Final = 4096
METHODS: Final = (b"GET", b"HEAD", b"OPTIONS")
ALLOW: Final = (("Allow", b", ".join(METHODS).decode()),)
_ORIGIN: Final = re.compile(r"^https?://[^/?]*", re.IGNORECASE)
"""What stands before the path of a request that names a whole URL."""

Steps = Generator[None, None, Page]
"""Makes a page that takes a while: others get their turn after each step."""


class Admin:
    """Answers HTTP requests of one replica's operators."""

    def __init__(
        self,
        sockets: list[socket.socket],
        answer: Callable[[AdminRequest], Page | Steps],
        complain: Callable[[str], None] = lambda _line: None,
    ) -> None:
        """The sockets listen already; `answer` gets each request for a page."""
        self._listeners = [
            trio.SocketListener(trio.socket.from_stdlib_socket(sock)) for sock in sockets
        ]
        self._answer = answer
        self._containment = Containment(complain)
        self._open: dict[trio.CancelScope, None] = {}
        """The connections, who asked last at the end."""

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
            except (trio.BrokenResourceError, trio.ClosedResourceError):
                pass  # the client has gone
            finally:
                self._open.pop(scope, None)

    async def _answer_all(self, stream: trio.SocketStream, scope: trio.CancelScope) -> None:
        """Answer one request after the other until either side has had enough."""
        protocol = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        while True:
            page: Page | None = None
            method = b"GET"
            with trio.move_on_after(REQUEST_S):
                try:
                    request = await self._next_request(stream, protocol)
                except h11.RemoteProtocolError as error:
                    page = Page(error.error_status_hint, "text/plain", f"{error}\n".encode())
                else:
                    if request is not None:
                        method = request.method
                        page = await self._page_or_failure(request)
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

    async def _page_or_failure(self, request: h11.Request) -> Page:
        with self._containment:
            return await self._page(request)
        return Page(500, "text/plain", FAILED_ANSWER)

    async def _page(self, request: h11.Request) -> Page:
        if request.method not in METHODS:
            return Page(405, "text/plain", b"only GET, HEAD and OPTIONS\n", ALLOW)
        if request.method != b"OPTIONS":
            return await self._content(request)
        # HAProxy checks health with OPTIONS unless told otherwise: it gets the page's status.
        page = Page(200, "text/plain", b"")
        if request.target != b"*":
            page = await self._content(request)
        return attrs.evolve(page, body=b"", headers=(*page.headers, *ALLOW))

    async def _content(self, request: h11.Request) -> Page:
        path, _, query = _ORIGIN.sub("", request.target.decode("latin-1")).partition("?")
        credentials = (value for name, value in request.headers if name == b"authorization")
        answer = self._answer(
            AdminRequest(path or "/", query, next(credentials, b""), request.method == b"OPTIONS")
        )
        while not isinstance(answer, Page):
            await trio.lowlevel.checkpoint()
            try:
                next(answer)
            except StopIteration as end:
                return cast("Page", end.value)
        return answer

    async def _next_request(
        self, stream: trio.SocketStream, protocol: h11.Connection
    ) -> h11.Request | None:
        """Read one request, and its body, if it may have one; None when no more come."""
        request: h11.Request | None = None
        while True:
            event = protocol.next_event()
            if event is h11.NEED_DATA:
                protocol.receive_data(await stream.receive_some(RECEIVE_BYTES))
            elif isinstance(event, h11.Request):
                request = event
                if request.method not in METHODS:
                    return request
            elif isinstance(event, h11.EndOfMessage):
                return request
            elif not isinstance(event, h11.Data):
                return None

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
        parts: list[h11.Event] = [
            h11.Response(status_code=page.status, headers=headers, reason=reason)
        ]
        if with_body:
            parts.append(h11.Data(data=page.body))
        parts.append(h11.EndOfMessage())
        await stream.send_all(b"".join([protocol.send(part) or b"" for part in parts]))


async def _part(stream: trio.SocketStream) -> None:
    """Say that no more comes, and hear the client out: a reset could overtake the response."""
    await stream.send_eof()
    for _ in range(HEAD_BYTES_MAX // RECEIVE_BYTES):
        if not await stream.receive_some(RECEIVE_BYTES):
            return
