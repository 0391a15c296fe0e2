"""Limits and timeouts that stop one HTTP caller from blocking the others."""

import io
import socket
from contextlib import suppress

import pytest

from coord.programs.gateway.limits import BODY_BYTES_MAX
from tests.gateway.callers import Answer
from tests.support.processes import wait_for

PUT = b"PUT /v1/data/a HTTP/1.1\r\nhost: a\r\n"
GET = b"GET /v1/data/a HTTP/1.1\r\nhost: a\r\n\r\n"


def is_closed(sock):
    with suppress(ConnectionResetError):
        return sock.recv(1) == b""
    return True


def test_a_body_at_the_size_limit_is_accepted_and_a_larger_body_gets_413(http):
    largest = bytes(BODY_BYTES_MAX)
    assert http("PUT data/a", largest).status == 201
    # An iterator is sent with chunked encoding.
    assert http("PUT data/a", iter([largest])).status == 204
    assert http("GET data/a").body == largest
    for body in (largest * 9, iter([largest, b"1"])):
        assert http("PUT data/a", body).problem == (413, "too-large")
    assert Answer(http.raw(PUT + b"content-length: 1000001\r\n\r\n")).status == 413


def test_a_request_with_an_http2_upgrade_header_keeps_its_body(http):
    offer = PUT + b"Connection: Upgrade\r\nUpgrade: h2c\r\ncontent-length: 1\r\n\r\n"
    assert Answer(http.raw(offer + b"1")).status == 201
    used = http.raw(GET)
    assert Answer(used).body == b"1"
    used.sendall(offer + b"2")
    assert Answer(used).status == 204
    body = b"\r\nUpgrade: h2c\r\n\r\n"
    assert http("PUT data/a", body, connection="upgrade", upgrade="h2c").status == 204
    assert http("GET data/a").body == body


@pytest.mark.parametrize("head_bytes", [100, 32 << 10])
def test_headers_and_a_large_body_that_arrive_in_one_burst_are_accepted(http, head_bytes):
    """Deliver a request in many buffers at once, as asyncio does on Windows.

    The application gets no chance to read between them.
    """
    sock = http.raw(GET)
    body = bytes(200_000)
    assert Answer(sock).status == 404
    [connection] = http.server.connections
    [task] = http.logins._tasks.values()
    head = (PUT + b"content-length: 200000\r\nx: ").ljust(head_bytes - 4, b"x") + b"\r\n\r\n"
    piece = io.BytesIO(head + body)

    def deliver():
        while count := piece.readinto(connection.get_buffer(-1)):
            connection.buffer_updated(count)

    task.get_loop().call_soon_threadsafe(deliver)
    assert Answer(sock).status == 201
    assert http("GET data/a").body == body


def test_invalid_http_behind_an_unanswered_request_closes_the_connection_without_a_response(http):
    waiting = http.begin("GET data/?wait=5m", if_none_match="*")
    http.until_waiting(1)
    waiting.sendall(b"nonsense")
    assert is_closed(waiting)


def test_an_incomplete_request_times_out_and_writes_no_znode(start, zk):
    http = start(transfer_s=0.1)
    slow = [http.raw(each) for each in (b"", PUT, PUT + b"content-length: 2\r\n\r\n1")]
    assert all(map(is_closed, slow))
    assert zk.exists("/a", sync=True) is None


def test_oversized_headers_get_431_and_too_many_pipelined_requests_get_429(http):
    assert Answer(http.raw((PUT + b"x: ").ljust(32768, b"x"))).problem == (431, "large-head")
    assert Answer(http.raw(GET * 100)).problem == (429, "busy")


@pytest.mark.parametrize("end", [b"", b"\r\n", b"upgrade: h2c\r\n\r\n"])
def test_too_many_headers_are_refused_and_write_nothing(http, end):
    assert Answer(http.raw(PUT + b"x:1\r\n" * 200 + end)).problem == (431, "large-head")
    assert http("GET data/a").status == 404


@pytest.mark.parametrize("header", ["", "upgrade: h2c\r\n"])
@pytest.mark.parametrize("target", ["a?lock=/grüße", "a b"])  # curl does not percent-encode a query
def test_a_url_with_unescaped_characters_gets_400_with_advice_on_escaping(http, target, header):
    answer = Answer(http.raw(f"PUT /v1/data/{target} HTTP/1.1\r\nhost: a\r\n{header}\r\n".encode()))
    assert answer.problem == (400, "bad-request")
    assert "%20" in answer.json["detail"]


def test_the_connection_limit_evicts_idle_connections_but_not_long_polls(start):
    http = start(connections=8)
    waiting = http.begin("GET data/a?wait=5m", if_none_match='"missing"')
    http.until_waiting(1)
    silent = [http.raw() for _ in range(20)]
    assert http("PUT data/a", b"1").status == 201
    assert Answer(waiting).body == b"1"
    assert is_closed(silent[0])


def test_a_stalled_upload_that_fills_the_memory_quota_blocks_only_large_uploads(start):
    http = start(memory_bytes=2 * BODY_BYTES_MAX)
    slow = http.raw(PUT + b"content-length: 1000000\r\n\r\n" + bytes(20_000))
    wait_for(lambda: http.gateway._memory._used, "the first bytes")
    assert http("PUT data/a", bytes(20_000)).problem == (429, "busy")
    assert http("PUT data/a", b"small").status == 201
    slow.close()
    wait_for(lambda: http("PUT data/a", bytes(20_000)).status == 204, "free memory")


def test_a_request_pipelined_after_a_rejected_upload_leaks_no_task(start):
    http = start(memory_bytes=0)
    with http.raw(PUT + b"content-length: 17000\r\n\r\n" + bytes(17_000) + GET) as sock:
        assert Answer(sock).problem == (429, "busy")
    wait_for(lambda: not http.server.running, "the end of both requests")


def test_an_unread_large_response_uses_up_only_the_memory_quota_of_its_own_login(start, zk):
    zk.put_many({f"/a/{number}": bytes(BODY_BYTES_MAX) for number in range(3)})
    http = start(memory_bytes=50 * BODY_BYTES_MAX)  # the three values take 18 MB as JSON
    (unread := http.begin("GET data/a?tree")).recv(1, socket.MSG_PEEK)
    assert http("GET data/a?tree").problem == (429, "busy")
    assert http("GET data/a/0", login="ann:a").status == 200
    unread.close()
    wait_for(lambda: not http.gateway._memory._used, "free memory")
