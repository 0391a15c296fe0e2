"""Which clients a replica admits, mainly once it has lost its leader and become read-only."""

from struct import pack

import pytest

from coord.base.wire.errors import NotReadOnly
from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import AuthRequest
from coord.core.replica.clients.admission import DISAPPOINTED_MAX, READ_ONLY_AFTER_MS
from coord.core.replica.clients.local_modes import MODES, OFF, UPGRADE
from coord.core.replica.clients.refusal_log import NO_LEADER
from coord.core.state.sessions import LOCAL_IDS, password_of
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import Served, ServedClient

LEASE_OVER_MS = 1001


@pytest.fixture
def served() -> Served:
    """A replica that has the znode /a, and has lacked a leader for long enough to be read-only."""
    served = Served()
    served.attached().create("/a", b"old")
    served.commit()
    served.pass_time(LEASE_OVER_MS)
    served.pass_time(READ_ONLY_AFTER_MS + 1)
    return served


def greeted(served: Served, session_id: int = 0, password: bytes = b"") -> ServedClient:
    client = served.client()
    client.connect(session_id, password, read_only=True)
    client.welcome()
    return client


def reader_of(served: Served, mode: str) -> ServedClient:
    """Return a client that would accept read-only mode, but has a normal, writable session.

    The replica must not have lost its leader yet. `mode` is its setting for local sessions.
    """
    served.clients.admission.local.mode = mode
    client = served.client()
    client.connect(read_only=True)
    served.commit()
    assert client.welcome().read_only is False
    return client


def lose_quorum(served: Served) -> None:
    served.pass_time(LEASE_OVER_MS)
    served.pass_time(READ_ONLY_AFTER_MS + 1)


@pytest.mark.parametrize("mode", MODES)
def test_a_session_that_owns_nothing_reads_through_the_loss_and_writes_after_it(mode):
    served = Served()
    first = reader_of(served, mode)
    known = first.session
    lose_quorum(served)
    assert first.is_cut
    served.clients.closed(first.connection)
    reader = greeted(served, known.session_id, known.password)
    assert (reader.session.session_id, reader.session.read_only) == (known.session_id, True)
    for _ in range(10):
        served.pass_time(1000)
        reader.send(OpCode.PING, xid=-2)
        reader.exists("/")
        assert [(xid < 0, error) for xid, error, _ in reader.replies()] == [(True, 0), (False, 0)]
    served.pass_time(0, is_led=True)
    assert reader.is_cut
    writer = served.client()
    assert writer.attach(known.session_id, known.password).session_id == known.session_id
    writer.create("/b")
    served.commit()
    assert writer.replies()[0][1] == 0


@pytest.mark.parametrize("mode", [OFF, UPGRADE])
def test_the_owner_of_an_ephemeral_znode_is_never_told_that_it_is_connected(mode):
    served = Served()
    holder = reader_of(served, mode)
    holder.create("/lock", flags=1)
    served.commit()
    lose_quorum(served)
    again = served.client()
    again.connect(holder.session.session_id, holder.session.password, read_only=True)
    assert again.is_cut
    assert again.received_frames() == []


def test_a_session_that_has_ended_or_was_another_replicas_alone_has_expired():
    served = Served()
    closing = reader_of(served, OFF)
    closing.send(OpCode.CLOSE_SESSION)
    served.commit()
    lose_quorum(served)
    for session in (closing.session.session_id, LOCAL_IDS.start | 2 << 53 | 1):
        client = served.client()
        client.connect(session, password_of(b"k" * 32, session), seen=1, read_only=True)
        assert client.welcome().timeout_ms == 0


def test_a_connection_that_waits_for_a_lease_is_closed_when_read_only_mode_begins():
    served = Served()
    client = served.client()
    client.connect(read_only=True)
    lose_quorum(served)
    assert client.is_cut


def test_clients_wait_for_a_leader_until_the_replica_is_read_only(served):
    served = Served()
    served.pass_time(LEASE_OVER_MS)
    patient, reader = served.client(), served.client()
    patient.connect()
    reader.connect(read_only=True)
    served.pass_time(READ_ONLY_AFTER_MS)
    assert not patient.is_cut
    assert reader.received_frames() == []
    served.pass_time(1)
    assert patient.is_cut
    assert patient.received_frames() == []
    assert len(reader.received_frames()) == 1
    served.pass_time(4000)  # clients with a session would be cut by now, without a further log line
    assert served.warnings == [NO_LEADER]


@pytest.mark.parametrize(
    "asked",
    [
        {"read_only": False},
        {"read_only": None},
        {"read_only": True, "seen": 1 << 40},
        {"read_only": True, "session_id": 9, "password": password_of(b"k" * 32, 9)},
    ],
    ids=["to write", "of an old client", "ahead of this state", "with a newer session"],
)
def test_a_client_that_cannot_be_served_is_closed_without_a_reply(served, asked):
    client = served.client()
    client.connect(**asked)
    assert client.is_cut
    assert client.received_frames() == []


def test_a_read_only_client_is_told_so_and_reads_the_applied_state(served):
    client = greeted(served)
    assert client.session.read_only is True
    assert client.session.timeout_ms == 4000
    assert client.session.session_id > 1 << 62
    client.get("/a")
    client.exists("/b")
    (_, error, body), missing = client.replies()
    assert error == 0
    assert body.startswith(pack(">i", 3) + b"old")
    assert missing[1] == -101


def test_requests_sent_behind_the_handshake_are_answered_in_order(served):
    client = served.client()
    served.pass_time(0, is_led=True)
    served.pass_time(LEASE_OVER_MS)
    client.connect(read_only=True)
    client.create("/b")
    client.get("/a")
    served.pass_time(READ_ONLY_AFTER_MS + 1)
    _greeting, *replies = client.received_frames()
    assert [frame[:4] for frame in replies] == [pack(">i", 1), pack(">i", 2)]


@pytest.mark.parametrize(
    "opcode",
    [
        *(OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL),
        *(OpCode.DELETE, OpCode.DELETE_CONTAINER, OpCode.SET_DATA, OpCode.SET_ACL),
        *(OpCode.MULTI, OpCode.CHECK, OpCode.SYNC, OpCode.RECONFIG),
    ],
)
def test_a_request_that_needs_a_leader_gets_not_read_only(served, opcode):
    """The expected errors are those that ZooKeeper 3.8.0 was seen to give in read-only mode."""
    client = greeted(served)
    client.send(opcode)
    assert client.replies() == [(1, NotReadOnly.code, b"")]
    assert not client.is_cut
    assert not served.clients.origin.pending


def test_a_read_only_client_can_ping_authenticate_and_close(served):
    client = greeted(served)
    client.send(OpCode.PING, xid=-2)
    client.send(OpCode.AUTH, AuthRequest(0, "digest", b"user:password"), xid=-4)
    client.send(OpCode.WHO_AM_I)
    client.send(OpCode.CLOSE_SESSION)
    client.exists("/a")
    replies = client.replies()
    assert [(xid, error) for xid, error, _ in replies] == [(-2, 0), (-4, 0), (1, 0), (2, 0)]
    assert b"digest" in replies[2][2]
    assert client.is_cut
    # Only the fixture's writer: the read-only client has no session to report.
    assert served.clients.activity.heard == {1}


def test_a_read_only_session_goes_on_at_any_read_only_replica(served):
    session = greeted(served).session
    assert greeted(served, session.session_id, session.password or b"").session == session
    stranger = greeted(served, session.session_id, b"x" * 16)
    assert (stranger.session.timeout_ms, stranger.session.session_id) == (0, 0)
    assert stranger.is_cut


def test_with_the_lease_readers_are_cut_and_admitted_in_full_to_a_new_session(served):
    reader = greeted(served)
    served.pass_time(0, is_led=True)
    assert reader.is_cut
    resuming, again = served.client(), served.client()
    resuming.connect(reader.session.session_id, reader.session.password or b"", read_only=True)
    again.connect(read_only=True)
    served.commit()
    unknown, response = resuming.welcome(), again.welcome()
    assert (unknown.timeout_ms, unknown.session_id) == (0, 0)
    assert response.read_only is False
    assert response.session_id == 2


def test_a_reader_that_is_silent_for_its_timeout_is_cut(served):
    silent, pinging = greeted(served), greeted(served)
    for _ in range(5):
        assert not silent.is_cut
        served.clients.now_ms += 1000
        pinging.send(OpCode.PING, xid=-2)
        served.clients.tick()
    assert silent.is_cut
    assert not pinging.is_cut
    served.clients.closed(silent.connection)
    assert len(served.clients.admission.readers) == 1


def test_a_distrusted_state_is_not_served(served):
    reader = greeted(served)
    served.clients.admission.suspend(served.clients.now_ms)
    assert reader.is_cut
    later = served.client()
    later.connect(read_only=True)
    served.pass_time(READ_ONLY_AFTER_MS)
    assert later.received_frames() == []


def test_an_ensemble_that_was_never_founded_has_nothing_to_be_read():
    ensemble = ServedEnsemble(2)
    ensemble.stop(2)
    ensemble.run(5000)
    client = ServedClient(ensemble[1])
    client.connect(read_only=True)
    ensemble.run(1000)
    assert client.received_frames() == []


def test_a_client_that_has_moved_on_is_not_cut_when_its_old_replica_returns(ensemble):
    home, other = ensemble.followers
    first, late, back = (ServedClient(ensemble[each]) for each in (other, home, other))
    first.connect()
    ensemble.run(200)
    known = first.welcome()
    ensemble.network.isolate({home})
    late.connect(known.session_id, known.password)
    ensemble.run(200)
    ensemble[home].clients.closed(late.connection)
    back.connect(known.session_id, known.password)
    ensemble.run(200)
    assert back.welcome().session_id == known.session_id
    ensemble.network.mend()
    ensemble.run(1000)
    assert not ensemble[home].clients.origin.pending
    assert not back.is_cut


def test_a_wrong_password_is_logged_as_none_since_a_backup_cannot_check_it():
    served = Served()
    session = served.attached().session
    for password, is_logged in ((b"x" * 16, False), (session.password, True)):
        served.client().connect(session.session_id, password)
        assert (password in served.clients.origin.take_bundle()) == is_logged


def test_a_client_that_waits_for_a_lease_is_cut_when_the_state_is_distrusted():
    served = Served()
    served.pass_time(LEASE_OVER_MS)
    client = served.client()
    client.connect()
    served.clients.admission.suspend(served.clients.now_ms)
    assert client.is_cut
    assert served.clients.admission.waiting == []


def test_a_local_session_that_was_barred_here_has_expired_for_a_reader_too():
    served, session_id = Served(), LOCAL_IDS.start + 1
    password = password_of(served.machine.settings.password_key, session_id)
    assert served.client().attach(session_id, password).timeout_ms == 0
    served.pass_time(LEASE_OVER_MS)
    served.pass_time(READ_ONLY_AFTER_MS + 1)
    assert greeted(served, session_id, password).session.timeout_ms == 0


@pytest.mark.parametrize(
    ("tick_ms", "timeouts_ms", "after_ms"),
    [(2000, (60_000, 120_000), 2000), (10_000, (100, 40_000), 10_000), (100, None, 2000)],
)
def test_read_only_begins_after_2_s_or_a_tick_whatever_the_session_timeouts(
    tick_ms, timeouts_ms, after_ms
):
    served = Served(tick_ms=tick_ms, session_timeouts_ms=timeouts_ms)
    served.pass_time(LEASE_OVER_MS)
    for duration_ms, is_read_only in ((after_ms, False), (1, True)):
        served.pass_time(duration_ms)
        assert served.clients.admission.is_read_only == is_read_only


def test_a_reader_that_only_takes_its_replies_is_not_silent(served):
    reader = greeted(served)
    reader.get("/a")
    reader.connection.sent(0)
    served.pass_time(reader.session.timeout_ms + 1)
    assert not reader.is_cut


def test_a_reader_whose_tcp_acknowledges_nothing_is_closed(served):
    reader = greeted(served)
    reader.tcp_bytes = 100
    reader.get("/a")
    for _ in range(2):
        reader.connection.sent(0)
        served.pass_time(reader.session.timeout_ms + 1)
    assert reader.is_cut


def test_clients_wait_as_long_for_a_leader_at_the_second_loss_as_at_the_first():
    served = Served()
    for _ in range(2):
        served.pass_time(LEASE_OVER_MS)
        patient = served.client()
        patient.connect()
        served.pass_time(READ_ONLY_AFTER_MS)
        assert not patient.is_cut
        served.pass_time(0, is_led=True)


def test_the_owner_of_an_ephemeral_znode_is_not_sent_away_when_reads_begin():
    served = Served()
    holder = reader_of(served, OFF)
    holder.create("/lock", flags=1)
    served.commit()
    lose_quorum(served)
    assert (served.clients.admission.is_read_only, holder.is_cut) == (True, False)


def leave_after(served: Served, opcode: int) -> None:
    client = greeted(served)
    client.send(opcode)
    served.clients.closed(client.connection)


def is_let_in(served: Served, host: str = "10.0.0.1") -> bool:
    client = ServedClient(served, host)
    client.connect(read_only=True)
    assert client.is_cut == (not client.received_frames())
    return not client.is_cut


def test_a_reader_that_leaves_after_a_refused_write_is_redirected_once(served):
    """A read-only replica turns a client away once if it has left after a refused write.

    The client then tries another replica. ClickHouse needs that: it drops its session after a
    refused write, and asks the same replicas for a new one, in the same order.
    """
    for _ in range(2):
        leave_after(served, OpCode.MULTI)
        assert is_let_in(served, host="10.0.0.2")
        assert not is_let_in(served)
        assert is_let_in(served), "no replica may have a quorum"


def test_no_other_reader_is_redirected(served):
    leave_after(served, OpCode.WHO_AM_I)
    staying = greeted(served)
    staying.send(OpCode.MULTI)
    assert is_let_in(served)
    served.clients.closed(staying.connection)
    session = staying.session
    assert greeted(served, session.session_id, session.password or b"").session == session


def test_a_refusal_is_forgotten_when_the_lease_is_back(served):
    leave_after(served, OpCode.MULTI)
    served.pass_time(0, is_led=True)
    served.pass_time(LEASE_OVER_MS)
    served.pass_time(READ_ONLY_AFTER_MS + 1)
    assert is_let_in(served)


def test_only_the_newest_refused_readers_are_remembered(served):
    hosts = [f"10.1.{number >> 8}.{number & 255}" for number in range(DISAPPOINTED_MAX + 1)]
    for host in hosts:
        client = ServedClient(served, host)
        client.connect(read_only=True)
        client.send(OpCode.MULTI)
        served.clients.closed(client.connection)
    assert [is_let_in(served, host) for host in hosts[:2]] == [True, False]


def test_without_read_only_mode_every_client_is_redirected():
    served = Served(read_only_mode=False)
    served.pass_time(LEASE_OVER_MS)
    served.pass_time(READ_ONLY_AFTER_MS + 1)
    assert not is_let_in(served)
