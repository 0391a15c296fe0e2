"""What a replica does with its clients' requests: their order, waits, sessions and limits."""

from struct import pack, unpack_from

import pytest

from coord.base import jute
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import Id
from coord.base.wire.requests import AuthRequest, CreateRequest, SaslReply, SaslRequest
from coord.core.operations.login import Login
from coord.core.operations.sessions import Internal, SessionRequest
from coord.core.operations.slices import BUDGET
from coord.core.replica.clients.connections import GREETING_MS
from coord.core.replica.clients.outbox import NOWHERE
from coord.core.replica.clients.requests import Clients
from coord.core.state.permissions import SUPER
from tests.operations.server import grant
from tests.replica.served import OPEN, Served, ServedClient, limited


def test_a_ping_without_a_lease_is_answered_when_the_lease_is_back(served, client, other):
    """The delayed ping gets no answer if its session has ended meanwhile.

    A replica's *lease* is its permission to answer pings, which the leader grants for a limited
    time.
    """
    served.pass_time(2000)
    for each in (client, client, other):
        each.send(OpCode.PING, xid=-2)
    served.clients.lease.echo(999)
    served.pass_time(0)
    assert client.xids() == []
    served.replies.ended(other.session.session_id)
    served.pass_time(0, is_led=True)
    assert (client.xids(), other.xids()) == ([-2], [])
    assert (client.is_cut, other.is_cut) == (False, True)


def test_a_replica_without_a_lease_keeps_no_ping_of_a_closed_connection(served, client):
    served.pass_time(2000)
    client.send(OpCode.PING, xid=-2)
    served.clients.closed(client.connection)
    assert served.clients._late_pings == {}


def test_a_connection_without_a_lease_is_cut_after_two_thirds_of_its_timeout(served, client):
    """The time counts anew for each loss of the lease: two shorter losses do not add up.

    A replica's *lease* is its permission to answer pings, which the leader grants for a limited
    time.
    """
    for _ in range(2):
        served.pass_time(0, is_led=True)
        for duration_ms in (1000, 1000, 1000, 4000 * 2 // 3 - 2000):
            served.pass_time(duration_ms)
            client.exists("/")
            assert not client.is_cut
    served.pass_time(100)
    assert client.is_cut


def test_a_replica_that_was_paused_cuts_its_connections_before_it_takes_input(served, client):
    served.clients.take_time(1000 + 4000 * 2 // 3 + 1)
    assert client.is_cut


def test_an_echo_that_comes_too_late_for_a_lease_does_not_spare_a_connection(served, client):
    for _ in range(8):
        served.pass_time(500)
        served.clients.lease.echo(served.clients.now_ms - 1001)
    assert client.is_cut


def test_an_unknown_op_code_is_refused_and_the_connection_closed(client):
    client.send(4711)
    assert [(xid, error) for xid, error, _ in client.replies()] == [(1, -6)]
    assert client.is_cut


@pytest.mark.parametrize("local", ["off", "upgrade"])
def test_a_client_that_has_seen_a_later_zxid_is_served_once_the_replica_has_caught_up(
    served, local
):
    served.clients.admission.local.mode = local
    client = served.client()
    stranger = served.client()
    client.connect(seen=1 << 40)
    # A session of an earlier ensemble.
    stranger.connect(session_id=1, password=bytes(16), seen=1 << 40)
    assert client.received_frames() == []
    served.commit()
    session = client.welcome()
    resuming = served.client()
    assert stranger.welcome().timeout_ms == 0, "expired: its client begins a new one"
    resuming.connect(session.session_id, session.password, seen=1 << 40)
    served.commit()
    assert resuming.is_cut
    assert "this ensemble no longer has" in served.warnings[0]


def test_nothing_is_sent_after_a_connection_was_cut(served, client, other):
    client.exists("/a", watch=True)
    client.replies()
    client.connection.abort()
    other.create("/a")
    served.commit()
    assert client.received_frames() == []


def test_requests_behind_a_failed_auth_are_not_run(served, client, other):
    auth = jute.encode(AuthRequest(0, "nosuch", b""))
    write = jute.encode(CreateRequest("/a", b"", OPEN, 0))
    client.ask([pack(">ii", -4, OpCode.AUTH) + auth, pack(">ii", 1, OpCode.CREATE) + write])
    served.commit()
    assert [(xid, error) for xid, error, _body in client.replies()] == [(-4, -115)]
    assert client.is_cut
    other.exists("/a")
    assert [error for _xid, error, _body in other.replies()] == [-101]


def test_a_connection_without_a_handshake_is_cut(served, other):
    client = served.client()
    served.pass_time(GREETING_MS, is_led=True)
    assert not client.is_cut
    served.pass_time(1)
    assert (client.is_cut, other.is_cut) == (True, False)
    assert client.received_frames() == []


def test_nothing_is_kept_of_clients_that_come_and_go_while_there_is_no_leader(served):
    served.clients.now_ms = 10_000  # the lease is long over
    for _ in range(100):
        client = served.client()
        client.connect()
        served.clients.tick()
        served.clients.closed(client.connection)
    served.clients.tick()
    assert not served.clients.origin.pending
    assert not served.clients.admission.waiting
    patient = served.client()
    patient.connect()
    served.clients.lease.echo(10_000)
    served.clients.tick()
    served.commit()
    assert len(patient.received_frames()) == 1


def test_the_clock_is_read_after_a_ping_has_come(served, client):
    # The process was stopped after the round began: the ping may have come long after `now_ms`.
    served.clock = lambda: 1001
    client.send(OpCode.PING, xid=-2)
    assert client.xids() == []


# ---------------------------------------------------------------------- syncs, among other requests
def test_a_queued_refusal_carries_the_zxid_at_which_it_is_answered(served, client):
    client.create("/a")
    client.send(1)  # a create without a body
    served.commit()
    created, refused = (unpack_from(">q", frame, 4) for frame in client.received_frames())
    assert refused == created


def test_nothing_behind_a_sync_is_begun_while_others_take_their_turns(served, client, other):
    client.sync()
    client.exists("/a")
    client.create("/b")
    served.clients.go_on()
    other.create("/a")
    served.commit()
    other.exists("/b")
    assert [error for _, error, _ in other.replies()] == [0, -101]
    served.pass_barrier()
    served.commit()
    assert [(xid, error) for xid, error, _ in client.replies()] == [(1, 0), (2, 0), (3, 0)]


def test_each_of_several_syncs_holds_up_what_is_behind_it(served, client):
    client.sync()
    client.create("/a")
    served.clients.barriers.ask(0)  # so the second sync has to wait for another barrier request
    client.sync()
    client.exists("/b")
    client.create("/b")
    served.clients.barriers.confirmed(1 << 32 | 1, 5)
    for slot, body in served.clients.barriers.passed(5):
        served.clients.answer_sync(slot, 0, body)
    served.commit()
    assert client.xids() == [1, 2]
    served.pass_barrier()
    served.commit()
    assert [(xid, error) for xid, error, _ in client.replies()] == [(3, 0), (4, -101), (5, 0)]


def test_syncs_of_one_connection_share_a_barrier_and_keep_their_order(served, client):
    for _ in range(2):
        client.sync()
        client.exists("/a")
        client.create("/a")
    served.pass_barrier()
    served.commit()
    replies = client.replies()
    assert [xid for xid, _, _ in replies] == [1, 2, 3, 4, 5, 6]
    assert [error for _, error, _ in replies] == [0, -101, 0, 0, 0, -110]
    assert replies[3][2] == replies[0][2]


def test_a_queued_sync_waits_for_the_first_read_barrier_requested_after_its_arrival(served, client):
    barriers = served.clients.barriers
    tokens = {}
    for now_ms in 0, 10, 20:
        xid = client.sync()
        tokens[xid] = barriers.ask(now_ms)
    for xid, token in tokens.items():
        barriers.confirmed(token, 5)
        for request, body in barriers.passed(5):
            served.clients.answer_sync(request, 0, body)
        assert client.xids() == [xid]
    assert not barriers.is_wanted


def test_a_sync_that_repeats_an_xid_does_not_reuse_a_barrier(served, client):
    for _ in range(2):
        client.last_xid = 0
        client.sync()
    served.pass_barrier()
    client.last_xid = 0
    client.sync()
    assert client.xids() == [1, 1]


def test_a_close_behind_a_sync_ends_the_session_after_it(served, client, other):
    client.sync()
    client.send(-11)
    client.create("/late")
    served.pass_barrier()
    served.commit()
    assert client.xids() == [1, 2]
    assert client.is_cut
    other.exists("/late")
    assert other.replies()[0][1] == -101


@pytest.fixture
def lines(served: Served) -> list[str]:
    return served.warnings


@pytest.mark.parametrize("ask", [ServedClient.sync, lambda client: client.set("/", b"")])
@limited(require_auth=frozenset(("digest", "sasl")))
def test_a_replica_may_require_clients_to_authenticate(served, lines, ask):
    stranger = served.attached()
    bob = served.attached()
    bob.send(OpCode.AUTH, AuthRequest(0, "digest", b"bob:secret"), xid=-4)
    for client in (stranger, bob):
        client.exists("/")
    assert [error for _, error, _ in bob.replies()] == [0, 0]
    assert [error for _, error, _ in stranger.replies()] == [-124]
    assert stranger.is_cut
    another = served.attached()
    ask(another)
    served.commit()
    assert [error for _, error, _ in another.replies()] == [-124]
    assert "require_auth" in lines[0]


def test_a_super_user_is_known_by_a_certificate_or_a_login(served):
    admin = Id("x509", "CN=admin")
    bob = Id("sasl", "bob")
    grant(served.machine, super_users=frozenset((admin, bob)))
    grant(served.machine, begin_login=lambda _token: InstantLogin())
    by_certificate = served.clients.opened(NOWHERE, "10.0.0.1:999", (admin,))
    another = served.clients.opened(NOWHERE, "10.0.0.1:999", (Id("x509", "CN=other"),))
    client = served.attached()
    assert SUPER not in client.connection.caller.identities
    client.send(OpCode.SASL, SaslRequest(b""))
    assert SUPER in client.connection.caller.identities
    assert SUPER in by_certificate.caller.identities
    assert SUPER not in another.caller.identities


class InstantLogin(Login):
    def step(self, token: bytes) -> tuple[bytes | None, str | None]:
        return None, "bob"


def test_sasl_fails_at_once_if_it_is_not_configured(client, lines):
    """The error reply still has a body, because ZooKeeper's own client reads a token from it."""
    client.send(OpCode.SASL, SaslRequest(b""))
    assert client.replies() == [(1, -115, jute.encode(SaslReply(None)))]
    assert client.is_cut
    assert "this replica has no SASL logins" in lines[0]


# ------------------------------------------------------------------------ sessions and their moves
@pytest.mark.parametrize(
    ("timeouts_ms", "granted_ms"),
    [(None, 4000), ((1000, 3000), 3000), ((5000, 9000), 5000), ((4000, 4000), 4000)],
)
def test_a_timeout_is_granted_within_the_limits(timeouts_ms, granted_ms):
    assert Served(session_timeouts_ms=timeouts_ms).attached().session.timeout_ms == granted_ms


@pytest.mark.parametrize("mode", ["off", "upgrade"])
def test_the_old_socket_of_a_resumed_session_may_close_late(mode):
    served = Served(local_sessions=mode)
    old = served.attached()
    new = served.client()
    new.attach(old.session.session_id, old.session.password)
    served.clients.closed(old.connection)
    assert served.clients.activity.connections == {old.session.session_id: new.connection}
    for _ in range(6):
        served.pass_time(1000, is_led=True)
        new.exists("/")
    assert len(new.replies()) == 6
    assert (old.session.session_id in served.clients.admission.local) == (mode == "upgrade")


def test_requests_that_were_parked_behind_a_close_are_dropped(served, client):
    client.sync()
    client.send(OpCode.CLOSE_SESSION)
    client.create("/late")
    served.pass_barrier()
    assert len(served.clients.origin.pending) == 1


def test_requests_and_replies_stay_counted_after_a_reset_and_a_close(served, client):
    for end in (Clients.reset_connection_counts, lambda clients: clients.closed(client.connection)):
        before = served.clients.request_counts()
        client.exists("/")
        end(served.clients)
        after = served.clients.request_counts()
        assert (after.received, after.sent) == (before.received + 1, before.sent + 1)


def test_auth_overtakes_parked_requests_and_a_malformed_one_closes_nothing(client):
    client.sync()
    client.send_frame(pack(">ii", -4, OpCode.AUTH) + b"\0")
    client.send(OpCode.AUTH, AuthRequest(0, "digest", b"bob:secret"), xid=-4)
    assert (client.replies(), client.is_cut) == ([(-4, -5, b""), (-4, 0, b"")], False)


def test_a_session_that_has_moved_away_is_no_longer_connected_here(served, client):
    activity = served.clients.activity
    connection = client.connection
    activity.attach(connection.session_id, connection.attachment + 1)
    assert (client.is_cut, activity.connections) == (True, {})


def test_a_close_that_takes_long_is_answered_though_an_old_socket_closes_meanwhile(served, client):
    for number in range(BUDGET.session + 1):
        client.create(f"/{number}", flags=1)
    new = served.client()
    session = client.session
    new.attach(session.session_id, session.password)
    xid = new.send(OpCode.CLOSE_SESSION)
    served.commit()
    served.clients.closed(client.connection)
    assert new.xids() == []
    while served.machine.ending:
        served.clients.origin.submit(Internal.SWEEP, SessionRequest(session.session_id))
        served.commit()
    assert new.xids() == [xid]
