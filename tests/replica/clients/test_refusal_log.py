"""Which refusals of its clients a replica logs, and how it bounds the number of lines."""

from struct import pack

import pytest

from coord.base.wire.frames import FRAME_BYTES_MAX
from coord.base.wire.opcodes import OpCode
from coord.core.replica.clients.refusal_log import LINES_MAX, SAID_AGAIN_MS, RefusalLog
from tests.replica.served import Served, ServedClient

# ---------------------------------------------------------------------- what is refused, and logged
ADDRESS = "10.0.0.1:999"


@pytest.fixture
def lines(served: Served) -> list[str]:
    return served.warnings


def test_a_request_over_the_limit_is_logged_with_its_size_and_client(served, lines):
    for _ in range(1000):
        client = served.attached()
        served.clients.received(client.connection, pack(">i", 2_097_203) + b"part of it")
        assert client.is_cut
    limits = f"but must have 8 to {FRAME_BYTES_MAX}"
    assert lines == [
        f"refused the client at {ADDRESS}: a request has 2097203 bytes, {limits}, so the"
        " connection is closed: send less data at once, or check that both sides speak ZooKeeper's"
        " protocol"
    ]
    assert served.clients.refusal_log.count == 1000


def test_a_malformed_request_is_logged_and_its_client_stays(client, lines):
    client.send_frame(pack(">ii", 1, OpCode.SET_DATA) + b"\0\0")
    client.send_frame(pack(">ii", 2, OpCode.GET_DATA) + b"\0\0")
    assert [(xid, error) for xid, error, _ in client.replies()] == [(1, -5), (2, -5)]
    assert len(lines) == 2
    assert all("its request of 10 bytes" in line for line in lines)


@pytest.mark.parametrize(
    ("sent", "said"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "the client speaks HTTP"),
        (bytes.fromhex("16030100f8010000"), "the client speaks TLS"),
        (b"\x7fELF\x01\x02\x03\x04\x05", r"the first bytes, b'\x7fELF\x01\x02\x03\x04'"),
    ],
)
def test_a_connection_of_another_protocol_is_logged_with_that_protocol(served, lines, sent, said):
    stranger = ServedClient(served)
    served.clients.received(stranger.connection, sent)
    assert stranger.is_cut
    assert said in lines[0]


def test_an_error_that_programs_expect_is_not_logged(served, client, lines):
    client.get("/missing")
    client.set("/missing", b"")
    served.commit()
    assert lines == []


def test_an_exceeded_quota_is_logged_again_only_after_it_was_changed(served, lines):
    for limit, is_refused in [(9, True), (9, True), (9, False), (20, False)]:
        served.replies.over_quota(b"/a", "znodes", limit, is_refused=is_refused)
    assert len(lines) == 3


def test_refusals_are_logged_in_a_bounded_number_of_lines():
    """After the limit, refusals are only counted. A later line says how many were not logged."""
    lines: list[str] = []
    now_ms = 0
    refusals = RefusalLog(lines.append, lambda: now_ms)
    for number in range(10_000):
        refusals.say(f"10.0.{number >> 8}.{number & 255}:1", "it speaks HTTP")
    assert len(lines) == LINES_MAX
    now_ms = SAID_AGAIN_MS + 1
    refusals.say(ADDRESS, "it speaks HTTP")
    more = f"({10_000 - LINES_MAX} other refusals were not logged)"
    assert lines[LINES_MAX:] == [f"refused the client at {ADDRESS}: it speaks HTTP {more}"]
    lines.clear()
    refusals = RefusalLog(lines.append, lambda: now_ms)
    for _ in range(4):
        now_ms += SAID_AGAIN_MS // 2
        refusals.say(ADDRESS, "it speaks TLS")
    assert len(lines) == 1
    now_ms += SAID_AGAIN_MS + 1
    refusals.say(ADDRESS, "it speaks TLS")
    assert len(lines) == 2


def test_lines_that_were_left_out_are_counted_once():
    lines: list[str] = []
    now_ms = 0
    refusals = RefusalLog(lines.append, lambda: now_ms)
    for number in range(LINES_MAX + 2):
        refusals.note(str(number))
    now_ms = SAID_AGAIN_MS + 1
    for line in ("first", "second"):
        refusals.note(line)
    assert lines[LINES_MAX:] == ["first (2 other refusals were not logged)", "second"]
