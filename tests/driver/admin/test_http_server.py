"""HTTP at the admin address: what is answered, refused, and bounded.

The connections are real sockets on loopback, or streams in memory.
"""

import contextlib
import socket
from email.utils import parsedate_to_datetime
from types import SimpleNamespace

import attrs
import pytest
import trio
from trio.testing import assert_checkpoints, memory_stream_pair, wait_all_tasks_blocked

from coord.core.status.admin_pages import AdminRequest, Page
from coord.server.driver.admin.http_server import (
    BODY_BYTES_MAX,
    CONNECTIONS_MAX,
    DISCARDED_BYTES_MAX,
    HEAD_BYTES_MAX,
    REQUEST_S,
    RESPONSE_S,
    Admin,
    in_turns,
)

GET = b"GET /x?y=1 HTTP/1.1\r\nHost: a\r\n\r\n"
LAST = GET.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")


def answer(request: AdminRequest):
    if request.body is not None:
        return Page(200, "text/plain", b"%d bytes" % len(request.body))
    return (
        in_turns(in_steps()) if request.path == "/slow" else Page(200, "text/plain", b"this is /x")
    )


def in_steps():
    yield
    yield
    return Page(200, "text/plain", b"in the end")


@pytest.fixture
async def address(nursery):
    sock = socket.create_server(("127.0.0.1", 0))
    sock.setblocking(False)
    nursery.start_soon(Admin([sock], answer).serve)
    return sock.getsockname()


async def ask(address, request: bytes) -> bytes:
    with trio.fail_after(60):
        async with await trio.open_tcp_stream(*address) as stream:
            await stream.send_all(request)
            return b"".join([piece async for piece in stream])


async def test_get_ignores_the_query_and_head_has_no_body(address):
    response = await ask(address, LAST)
    assert response.startswith(b"HTTP/1.1 200 ")
    assert response.endswith(b"\r\n\r\nthis is /x")
    assert (await ask(address, LAST.replace(b"/x", b"/slow"))).endswith(b"\r\n\r\nin the end")
    request = GET.replace(b"GET", b"HEAD").replace(b"Host: a", b"Host: a\r\nConnection: close")
    response = await ask(address, request)
    assert b"\r\nContent-Length: 10\r\n" in response
    assert response.endswith(b"\r\n\r\n")


@pytest.mark.parametrize(
    ("line", "status", "allows"),
    [
        (b"GET /x", b"200 OK", False),
        (b"HEAD http://a:8181/slow?y", b"200 OK", False),
        (b"OPTIONS /x", b"200 OK", True),
        (b"OPTIONS *", b"200 OK", True),
        (b"DELETE /x", b"405 Method Not Allowed", True),
        (b"", b"400 Bad Request", False),
    ],
)
async def test_a_response_has_the_headers_that_http_wants(address, line, status, allows):
    head, _, body = (await ask(address, line + b" HTTP/1.0\r\n\r\n")).partition(b"\r\n\r\n")
    first, *others = head.split(b"\r\n")
    headers = dict(each.decode().split(": ") for each in others)
    assert first == b"HTTP/1.1 " + status
    assert headers.get("Allow") == ("GET, HEAD, OPTIONS" if allows else None)
    assert headers["Date"] == f"{parsedate_to_datetime(headers['Date']):%a, %d %b %Y %T} GMT"
    assert int(headers["Content-Length"]) == (10 if line.startswith(b"HEAD") else len(body))
    assert not (body and line.startswith((b"HEAD", b"OPTIONS")))


async def test_options_leaves_the_connection_open_for_the_next_request(address):
    response = await ask(address, GET.replace(b"GET", b"OPTIONS") + LAST)
    assert response.count(b"HTTP/1.1 200 ") == 2


@pytest.mark.parametrize(
    ("request_bytes", "status"),
    [
        (b"POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n", b"405"),
        (b"nonsense\r\n\r\n", b"400"),
        (b"GET /x HTTP/1.1\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"x" * (HEAD_BYTES_MAX + 4096), b"431"),
    ],
)
async def test_a_malformed_request_is_refused_and_closed(address, request_bytes, status):
    response = await ask(address, request_bytes)
    assert response.startswith(b"HTTP/1.1 " + status)
    assert b"\r\nConnection: close\r\n" in response


@pytest.mark.parametrize("sent", [b"", GET[:10]])
async def test_idle_connections_keep_no_client_out(address, sent):
    async with contextlib.AsyncExitStack() as stack:
        streams = []
        for _ in range(CONNECTIONS_MAX + 3):
            stream = await stack.enter_async_context(await trio.open_tcp_stream(*address))
            await stream.send_all(sent)
            streams.append(stream)
        assert (await ask(address, LAST)).startswith(b"HTTP/1.1 200")
        await streams[-1].send_all((sent and GET[10:]) or GET)
        with trio.fail_after(60):
            assert (await streams[-1].receive_some()).startswith(b"HTTP/1.1 200")


async def test_the_connection_that_was_idle_longest_makes_room(address):
    async with contextlib.AsyncExitStack() as stack:
        streams = [
            await stack.enter_async_context(await trio.open_tcp_stream(*address))
            for _ in range(CONNECTIONS_MAX)
        ]
        with trio.fail_after(60):
            for stream in [*streams, streams[0]]:
                await stream.send_all(GET)
                assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
            await ask(address, LAST)
            assert await streams[1].receive_some() == b""
            await streams[0].send_all(GET)
            assert (await streams[0].receive_some()).startswith(b"HTTP/1.1 200")


async def test_a_client_that_sends_no_whole_request_is_closed_in_time(address, autojump_clock):
    begun = trio.current_time()
    async with await trio.open_tcp_stream(*address) as stream:
        await stream.send_all(GET[:10])
        assert await stream.receive_some() == b""
    assert trio.current_time() - begun <= REQUEST_S + 1


async def test_a_post_is_taken_only_where_it_is_allowed_and_its_body_is_bounded(address, nursery):
    def post(size):
        head = b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
        return head % size + bytes(size)

    assert (await ask(address, post(1))).startswith(b"HTTP/1.1 405 ")
    sock = socket.create_server(("127.0.0.1", 0))
    sock.setblocking(False)
    nursery.start_soon(Admin([sock], answer, takes_posts=True).serve)
    longest = await ask(sock.getsockname(), post(BODY_BYTES_MAX))
    assert longest.endswith(b"%d bytes" % BODY_BYTES_MAX)
    assert (await ask(sock.getsockname(), post(BODY_BYTES_MAX + 1))).startswith(b"HTTP/1.1 413 ")


async def test_a_page_gets_the_parts_of_its_request_and_the_first_of_two_headers(nursery):
    def remember(request):
        seen.append(attrs.evolve(request, peer=request.peer.partition(":")[0]))
        return Page(200, "text/plain", b"")

    seen, sock = [], socket.create_server(("127.0.0.1", 0))
    sock.setblocking(False)
    nursery.start_soon(Admin([sock], remember, takes_posts=True).serve)
    headers = b"Host: h\r\nOrigin: o\r\nOrigin: p\r\nAuthorization: a\r\nContent-Type: t"
    await ask(sock.getsockname(), b"POST HTTP://h?q=?1 HTTP/1.0\r\n%b\r\n\r\n" % headers)
    named = {"content_type": "t", "host": "h", "origin": "o", "peer": "127.0.0.1"}
    assert seen == [AdminRequest("/", "q=?1", b"a", body=b"", **named)]


async def test_a_connection_that_has_ended_frees_its_place():
    client, served = memory_stream_pair()
    await client.aclose()
    admin = Admin([], answer)
    await admin._converse(served)
    assert not admin._open


async def test_silent_connections_stay_within_the_limit_even_if_they_come_at_once(nursery):
    admin, clients = Admin([], answer), []
    for burst in (CONNECTIONS_MAX, 3):
        for _ in range(burst):
            client, served = memory_stream_pair()
            clients.append(client)
            nursery.start_soon(admin._converse, served)
        await wait_all_tasks_blocked()
    closed = 0
    for client in clients:
        try:
            await client.send_all(b"G")
        except trio.BrokenResourceError:
            closed += 1
    assert closed == 3


async def test_other_tasks_run_between_the_steps_of_a_page():
    with assert_checkpoints():
        await in_turns(in_steps())


async def test_only_options_is_answered_for_the_whole_server(address):
    assert (await ask(address, b"GET * HTTP/1.0\r\n\r\n")).endswith(b"this is /x")


def talking_to(admin, nursery):
    """Return a client's end of a connection in memory."""
    client, served = memory_stream_pair()
    served.socket = SimpleNamespace(getpeername=lambda: ("10.0.0.9", 1))
    nursery.start_soon(admin._converse, served)
    return client


@pytest.mark.parametrize("method", [b"OPTIONS", b"GET"])
async def test_a_probe_gets_the_status_of_its_page_and_a_get_has_no_body(nursery, method):
    def sick(request):
        seen.append((request.is_probe, request.body))
        return Page(503, "text/plain", b"")

    seen = []
    client = talking_to(Admin([], sick, takes_posts=True), nursery)
    await client.send_all(method + b" /x HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
    assert (await client.receive_some()).startswith(b"HTTP/1.1 503 ")
    assert seen == [(method == b"OPTIONS", None)]


@pytest.mark.parametrize(("seconds", "size"), [(RESPONSE_S + 1, 0), (0, DISCARDED_BYTES_MAX)])
async def test_a_refused_request_is_drained_within_limits(nursery, mock_clock, seconds, size):
    admin = Admin([], answer)
    client = talking_to(admin, nursery)
    await client.send_all(b"nonsense\r\n\r\n")
    await wait_all_tasks_blocked()
    assert admin._open
    await client.send_all(bytes(size))
    mock_clock.jump(seconds)
    await wait_all_tasks_blocked()
    assert not admin._open


async def test_a_page_that_is_given_up_releases_what_it_holds():
    steps = in_steps()
    with trio.CancelScope() as scope:
        scope.cancel()
        await in_turns(steps)
    assert [*steps] == []
