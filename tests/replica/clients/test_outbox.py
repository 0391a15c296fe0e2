"""A connection's output buffer: its limits, its order, and how long its client has not read."""

from collections import deque
from types import SimpleNamespace

import pytest

from coord.base.wire.numbers import EventType
from coord.core.replica.clients import outbox
from coord.core.replica.clients.connections import Connection
from coord.core.replica.clients.outbox import FINISH_MS, NOWHERE, SlicedReplies
from coord.core.state.permissions import OPEN_ACL
from tests.replica.clients.long_replies import long_reply

TIMEOUT_MS = 3000


@pytest.fixture
def connection() -> Connection:
    made = Connection(NOWHERE, "10.0.0.1:999", (), 0)
    made.ask_for_session(TIMEOUT_MS, 0, read_only=False)
    return made


def test_a_long_reply_raises_the_limit_of_unsent_bytes_until_all_is_sent(connection):
    sliced = SlicedReplies()
    limit = connection.outbox_bytes_max
    sliced.begin(connection, long_reply())
    sliced.make_slice()
    connection.sent(1)
    assert connection.outbox_bytes_max == limit + 1000
    connection.sent(0)
    assert connection.outbox_bytes_max == limit


def test_only_output_behind_a_long_reply_counts_against_the_limit(connection, monkeypatch):
    monkeypatch.setattr(outbox, "OUTBOX_BYTES_MAX", 100)
    sliced = SlicedReplies()
    for size in (100, 100, 101):
        assert not connection.cut
        sliced.begin(connection, long_reply())
        connection.write(bytes(size))
        sliced.make_slice()
    assert (connection.cut, connection.fault) == (
        True,
        "too many watch events have piled up while it reads a large reply; it should read"
        " faster, or watch less",
    )
    assert not sliced


def test_a_client_is_stuck_only_since_it_last_read_something(connection):
    connection.write(bytes(100))
    assert [connection.stuck_for(1000) for _ in range(2)] == [1000, 2000]
    connection.sent(100)
    assert connection.stuck_for(1000) == 3000
    connection.sent(99)
    assert [connection.stuck_for(1000) for _ in range(2)] == [0, 1000]


def test_a_client_has_ten_seconds_to_read_its_last_reply(connection):
    connection.write(b"last")
    connection.finish()
    times_ms = (500, 500 + FINISH_MS, 501 + FINISH_MS)
    assert [connection.is_overdue(at) for at in times_ms] == [False, False, True]


def test_a_long_reply_waits_for_the_one_before_it(connection):
    def slow_reply():
        yield
        yield
        return [b"first"]

    sliced = SlicedReplies()
    for reply in (slow_reply(), long_reply()):
        sliced.begin(connection, reply)
    for _ in range(3):
        assert connection.take_output() == []
        sliced.make_slice()
    assert (connection.take_output(), connection.sent_count) == ([b"first", bytes(1000)], 2)


@pytest.mark.parametrize(
    "write",
    [
        lambda connection: connection.write(b"reply"),
        lambda connection: connection.answer_ping(-2, 9),
        lambda connection: connection.deliver(1, b"/missed", 9),
    ],
    ids=["a reply", "a ping", "an event of setWatches"],
)
def test_nothing_overtakes_the_events_that_wait_in_a_feed(connection, write):
    feed = outbox.EventFeed()
    connection.follow(feed)
    feed.events.append(outbox.WatchEvent(1, EventType.NODE_CREATED, b"event", OPEN_ACL))
    write(connection)
    first, _second = connection.take_output()
    assert first == b"event"


def test_a_transport_is_queued_once_for_each_flush_and_not_after_its_close():
    transport = SimpleNamespace(woken=deque())
    connection = Connection(transport, "10.0.0.1:999", (), 0)
    for count in 1, 2:
        connection.write(b"one")
        connection.write(b"two")
        assert [*transport.woken] == [transport] * count
        connection.take_output()
    connection.let_go()
    connection.abort()
    assert len(transport.woken) == 2
