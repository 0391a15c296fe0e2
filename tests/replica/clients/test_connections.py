"""One client's connection: when a replica pauses or closes it, and how it counts its buffers."""

from struct import pack

import pytest

from coord.base.wire.opcodes import OpCode
from coord.core.replica.clients import connections
from coord.core.replica.clients.connections import KEPT_PAUSE_BYTES, Connection, InFlightRequest
from coord.core.replica.clients.outbox import NOWHERE
from tests.replica.served import resume_elsewhere

TIMEOUT_MS = 3000


@pytest.fixture
def connection() -> Connection:
    made = Connection(NOWHERE, "10.0.0.1:999", (), 0)
    made.ask_for_session(TIMEOUT_MS, 0, read_only=False)
    return made


def test_a_client_that_was_silent_for_its_timeout_is_cut_and_may_resume_its_session(served):
    """A ping that arrives after a whole session timeout of silence must get no answer.

    An answer would guarantee the session for another timeout, but the leader may be expiring it.
    """
    early, late = served.attached(), served.attached()
    session = late.session
    served.clients.activity.heard.clear()
    for client, now_ms in ((early, 3999), (late, 4000)):
        served.clients.now_ms = now_ms
        served.clients.lease.echo(now_ms)
        client.send(OpCode.PING, xid=-2)
    assert early.xids() == [-2]
    assert late.is_cut
    assert served.clients.activity.heard == {early.session.session_id}
    assert served.client().attach(session.session_id, session.password or b"").timeout_ms == 4000


def test_a_session_that_has_moved_is_cut_here_and_its_last_request_is_still_reported(
    served, client
):
    served.clients.activity.heard.clear()
    client.create("/late")
    served.commit([resume_elsewhere(client)])
    assert (client.is_cut, client.xids()) == (True, [])
    assert served.clients.activity.heard == {client.session.session_id}
    assert served.machine.store.get(b"/late") is None


def test_a_sign_of_life_comes_too_late_for_a_client_that_was_silent_for_its_timeout(served):
    early, late = served.attached(), served.attached()
    activity = served.clients.activity
    activity.heard.clear()
    for client, now_ms in ((early, 3999), (late, 4000)):
        activity.keep_alive(client.session.session_id, now_ms)
    assert (early.is_cut, late.is_cut) == (False, True)
    assert activity.heard == {early.session.session_id}


def test_a_client_is_not_read_from_when_it_sends_much_before_it_has_a_session(served):
    client = served.client()
    client.connect()
    for size, is_paused in ((KEPT_PAUSE_BYTES - 4, False), (8, True)):
        client.send_frame(pack(">ii", 1, OpCode.PING).ljust(size, b"\0"))
        assert client.connection.paused == is_paused
    served.commit()
    served.clients.go_on()
    assert not client.connection.paused


def test_the_wait_for_its_session_does_not_count_as_a_clients_silence(served):
    served.pass_time(1001)
    client = served.client()
    client.connect()
    # The client has waited for the replica's lease, and now waits for its ATTACH to commit.
    served.pass_time(500, is_led=True)
    served.pass_time(3999, is_led=True)
    served.commit()
    assert client.welcome().timeout_ms == 4000
    served.pass_time(1000, is_led=True)
    assert [client.exists("/")] == client.xids()


def test_a_client_that_has_waited_its_whole_timeout_for_its_session_is_cut(served):
    client = served.client()
    client.connect()
    served.pass_time(4000, is_led=True)
    served.commit()
    assert (client.is_cut, client.received_frames()) == (True, [])
    assert "waited a whole session timeout" in served.warnings[-1]


def test_the_longest_write_is_that_of_the_present_queue(connection):
    for sizes in ((10, 5000, 20), (30,)):
        for size in sizes:
            request = InFlightRequest(connection, 1, OpCode.SET_DATA, 0, size)
            request.reply = b""
            connection.add(request)
        assert connection.longest_write == max(sizes)
        assert not connection.send_replies(0)
        assert connection.queue_bytes == connection.parked_bytes == 0


def test_in_each_pause_a_client_is_heard_when_its_backlog_grows(client):
    connection = client.connection
    for backlog in (5000, 10):
        connection.pause()
        client.unread = backlog
        assert [connection.is_heard() for _ in range(2)] == [True, False]
        connection.read_on()
        assert not connection.is_heard()


def test_a_connection_is_paused_until_its_last_stop_is_lifted(connection):
    connection.stop()
    connection.stop()
    for is_paused in (True, False):
        connection.lift_stop()
        assert connection.over_budget == is_paused


@pytest.mark.parametrize(
    ("grow", "limit"),
    [
        (lambda it, count: [it.add_read(b"") for _ in range(count)], connections.QUEUE_LENGTH_MAX),
        (lambda it, size: it.add_read(bytes(size)), connections.QUEUE_BYTES_MAX),
        (lambda it, size: it.write(bytes(size)), connections.OUTBOX_STOP_BYTES),
    ],
    ids=["requests", "their bytes", "unsent bytes"],
)
def test_a_connection_is_over_its_budget_just_beyond_each_limit(connection, grow, limit):
    grow(connection, limit)
    assert not connection.over_budget
    grow(connection, 1)
    assert connection.over_budget


def test_requests_that_are_parked_and_taken_again_leave_no_bytes_in_the_count(connection):
    for frame in b"first", b"second":
        connection.add_read(frame)
    assert connection.park_reads()
    connection.park(b"third")
    assert [connection.unpark() for _ in range(3)] == [b"first", b"second", b"third"]
    assert connection.queue_bytes == connection.parked_bytes == 0
