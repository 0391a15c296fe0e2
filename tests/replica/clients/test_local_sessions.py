"""Local sessions, which only one replica knows, as with ZooKeeper's `localSessionsEnabled`."""

from struct import unpack_from

import attrs
import pytest

from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.opcodes import OpCode
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.base.wire.requests import CreateRequest
from coord.core.replica.clients.connections import InFlightRequest
from coord.core.replica.clients.local_modes import KEEP, UPGRADE
from coord.core.replica.clients.local_sessions import LocalSessions, is_withdrawn
from coord.core.replica.clients.memory_budget import BACKLOG_BYTES
from coord.core.replica.clients.origin import Origin
from coord.core.state.sessions import LOCAL_IDS
from tests.operations.shell import MachineShell
from tests.replica.served import OPEN, Served, ServedClient
from tests.state.trees import SETTINGS

EPHEMERAL = 1


@pytest.fixture
def local(served: Served) -> Served:
    served.clients.admission.local.mode = UPGRADE
    return served


def greeted(client: ServedClient) -> int:
    """Send the client's handshake, and return the id of its new session."""
    client.connect()
    return client.welcome().session_id


def left(client: ServedClient) -> ConnectResponse:
    """Close the client's connection, and return the session's id and password for a resume."""
    client.served.clients.closed(client.connection)
    return client.session


def test_opening_resuming_and_closing_a_local_session_need_no_write(local):
    client, again = local.client(), local.client()
    first = greeted(client)
    client.exists("/")
    assert client.xids() == [1]
    again.connect(first, client.session.password)
    assert again.welcome().session_id == first
    assert client.is_cut
    again.send(OpCode.CLOSE_SESSION)
    assert again.xids() == [1]
    assert again.is_cut
    assert len(local.clients.admission.local) == 0
    assert local.clients.origin.next_number == 1


def test_a_resumed_local_session_sees_its_own_writes(local):
    client, again = local.client(), local.client()
    greeted(client)
    client.create("/a")
    known = left(client)
    for _ in range(3):
        local.pass_time(known.timeout_ms // 4, is_led=True)
    again.connect(known.session_id, known.password)
    again.exists("/a")
    for _ in range(3):  # the client has returned in time, and waits for the replica
        local.pass_time(known.timeout_ms // 4, is_led=True)
    assert again.received_frames() == []
    local.commit()
    local.clients.tick()
    _welcome, reply = again.received_frames()
    assert unpack_from(">iqi", reply) == (1, local.machine.zxid, 0)


def test_an_ephemeral_znode_upgrades_a_local_session_to_a_global_one(local):
    client = local.client()
    session = greeted(client)
    client.create("/plain")
    client.create("/mine", flags=EPHEMERAL)
    client.create("/too", flags=EPHEMERAL)
    assert local.machine.session(session) is None
    local.commit()
    assert [error for _xid, error, _body in client.replies()] == [0, 0, 0]
    assert list(local.machine.ephemerals()) == [(session, [b"/mine", b"/too"])]
    assert local.clients.activity.heard == {session}
    local.replies.ended(session)
    assert client.is_cut


def test_a_local_session_that_may_not_be_upgraded_owns_no_ephemeral_znode(local):
    local.clients.admission.local.mode = KEEP
    client = local.client()
    greeted(client)
    client.create("/missing/mine", flags=EPHEMERAL)
    parts = [CreateRequest(f"/{flags}", b"", OPEN, flags) for flags in (0, EPHEMERAL)]
    both = MultiRequest(tuple(MultiOperation(OpCode.CREATE, part) for part in parts))
    client.send(OpCode.MULTI, both)
    local.commit()
    (_, alone, _), (_, error, results) = client.replies()
    assert (alone, error) == (-120, 0)
    assert [unpack_from(">i", results, at)[0] for at in (9, 22)] == [0, -120]
    assert local.machine.session_count == 0


def test_silence_ends_a_local_session_and_a_wrong_password_does_not_resume_it(local):
    client, thief = local.client(), local.client()
    greeted(client)
    thief.connect(client.session.session_id, b"x" * 16)
    local.commit()
    assert thief.welcome().session_id == 0
    assert not client.is_cut
    for _ in range(4):
        assert not client.is_cut
        local.pass_time(client.session.timeout_ms // 4, is_led=True)
    assert client.is_cut
    assert len(local.clients.admission.local) == 0


@pytest.mark.parametrize("stands_still", [False, True])
def test_a_local_session_outlives_an_outage_of_its_replica(ensemble, stands_still):
    number = ensemble.followers[0]
    ensemble[number].clients.admission.local.mode = UPGRADE
    client = ServedClient(ensemble[number])
    session = greeted(client)
    ensemble.pause(number) if stands_still else ensemble.network.isolate({number})
    ensemble.run(2 * client.session.timeout_ms)
    ensemble.resume() if stands_still else ensemble.network.mend()
    ensemble.run(500)
    known, again = left(client), ServedClient(ensemble[number])
    again.connect(known.session_id, known.password)
    ensemble.run(200)
    assert again.welcome().session_id == session


def test_only_its_own_replica_knows_a_local_session_until_it_owns_a_znode(ensemble):
    home, other = ensemble.followers
    ensemble[home].clients.admission.local.mode = UPGRADE
    poor, rich = ServedClient(ensemble[home]), ServedClient(ensemble[home])
    for client in (poor, rich):
        greeted(client)
    rich.create("/mine", flags=EPHEMERAL)
    ensemble.run(300)
    elsewhere = [ServedClient(ensemble[other]) for _ in (poor, rich)]
    for client, known in zip(elsewhere, (poor.session, rich.session), strict=True):
        client.connect(known.session_id, known.password)
    ensemble.run(300)
    assert [each.welcome().session_id for each in elsewhere] == [0, rich.session.session_id]
    assert rich.is_cut
    assert poor.is_cut
    ensemble.run(8000)  # the client sends nothing more
    assert ensemble[home].clients.machine.ephemeral_count == 0


def test_an_ensemble_with_an_older_release_has_no_local_sessions():
    machine = MachineShell(attrs.evolve(SETTINGS, format_level=1)).server.machine
    sessions = LocalSessions(Origin(1, 1), UPGRADE)
    assert not sessions.is_for(ConnectRequest(0, 0, 4000, 0, b"", None), machine)


def test_writes_of_a_local_session_that_has_moved_are_not_applied_much_later(ensemble):
    number = ensemble.followers[0]
    home = ensemble[number].clients
    home.admission.local.mode = UPGRADE
    client = ServedClient(ensemble[number])
    greeted(client)
    nodes = home.machine.node_count
    ensemble.network.isolate({number})
    client.create("/plain")
    client.create("/mine", flags=EPHEMERAL)
    client.create("/behind")
    left(client)
    ensemble.run(3000)
    ensemble.network.mend()
    ensemble.until(lambda: not home.origin.pending)
    assert home.machine.node_count == nodes


def test_pending_writes_are_refused_once_another_replica_has_reported_the_expiry(ensemble):
    home, other = ensemble.followers
    ensemble[home].clients.admission.local.mode = UPGRADE
    client, elsewhere = ServedClient(ensemble[home]), ServedClient(ensemble[other])
    greeted(client)
    nodes = ensemble[other].clients.machine.node_count
    ensemble.network.held_until[home, ensemble.leader] = ensemble.timeline.now + 400_000
    client.create("/plain")
    client.create("/mine", flags=EPHEMERAL)
    elsewhere.connect(client.session.session_id, client.session.password)
    ensemble.run(200)
    assert elsewhere.welcome().session_id == 0
    machine = ensemble[other].clients.machine
    assert [machine.session_count, *machine.session_table.living(), *machine.ephemerals()] == [0]
    assert list(machine.expirable) == [client.session.session_id]
    ensemble.run(1000)
    assert client.is_cut
    assert not ensemble[home].clients.origin.pending
    assert machine.node_count == nodes
    ensemble.run(8000)
    assert not machine.expirable


def test_a_local_sessions_timeout_counts_from_its_last_request(local):
    client = local.client()
    session_id = greeted(client)
    local.pass_time(1000, is_led=True)
    local.pass_time(500, is_led=True)
    client.exists("/")
    left(client)
    for duration_ms, lives in ((1000, True), (1000, True), (1999, True), (1000, False)):
        local.pass_time(duration_ms, is_led=True)
        assert (session_id in local.clients.admission.local) == lives


def test_a_client_that_comes_back_does_not_wait_for_later_writes_of_others(local):
    client, again, busy = local.client(), local.client(), local.client()
    session_id = greeted(client)
    greeted(busy)
    client.create("/own")
    again.connect(session_id, left(client).password)
    local.commit()
    busy.create("/later")
    local.pass_time(10, is_led=True)
    assert again.welcome().session_id == session_id


def test_of_a_client_that_has_left_only_the_close_is_sent_again_as_it_was(local):
    client = local.client()
    greeted(client)
    client.create("/own", flags=1)
    local.commit()
    client.create("/late")
    client.send(OpCode.CLOSE_SESSION)
    left(client)
    local.clients.admission.withdraw()
    local.commit()
    assert (local.machine.store.get(b"/late"), local.machine.session_count) == (None, 0)


def test_a_new_local_session_never_gets_the_id_of_a_live_one(local):
    owner, silent = local.client(), local.client()
    taken = {greeted(owner), greeted(silent)}
    owner.create("/own", flags=1)
    local.commit()
    local.clients.admission.local._numbered = 0  # as after 2**32 sessions
    assert greeted(local.client()) not in taken


def test_no_local_session_begins_while_pending_writes_are_far_over_their_limit(local):
    client = local.client()
    local.clients.origin.pending_bytes = BACKLOG_BYTES + 1
    client.connect()
    assert not client.received_frames()
    local.clients.origin.pending_bytes -= 1
    local.pass_time(10)
    assert client.welcome().session_id


@pytest.mark.parametrize(("attachment", "expected"), [(0, True), (1, True), (2, False)])
def test_writes_are_withdrawn_only_on_the_connection_where_a_local_session_began(
    client, attachment, expected
):
    connection = client.connection
    connection.session_id, connection.attachment = LOCAL_IDS.start + 1, attachment
    assert is_withdrawn(InFlightRequest(connection, 1, OpCode.CREATE, 0, 0)) is expected


def test_a_local_session_does_not_end_while_its_replica_has_no_lease(local):
    """Time without a lease does not expire a local session: its client could not resume it then.

    A replica's *lease* is the time for which the leader lets it answer its clients' pings.
    """
    client = local.client()
    session_id = greeted(client)
    left(client)
    for _ in range(2):
        local.pass_time(1000, is_led=True)
    for _ in range(60):
        local.pass_time(100)
    local.pass_time(100, is_led=True)
    assert session_id in local.clients.admission.local


def test_the_connection_of_a_local_session_outlives_a_pause_of_its_replica(local):
    client = local.client()
    greeted(client)
    local.pass_time(client.session.timeout_ms // 2, is_led=True)
    local.clients.take_time(local.clients.now_ms + client.session.timeout_ms * 3 // 4)
    local.pass_time(0, is_led=True)
    assert [client.exists("/")] == client.xids()
