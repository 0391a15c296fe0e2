"""One client connection: pending requests, the handshake, pings, and leaving a silent server."""

import logging
import struct
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from coord import client
from coord.base import jute
from coord.base.wire.connection import Reply, ServerConnection
from coord.base.wire.digest_md5 import REALM
from coord.base.wire.frames import FrameBuffer, encode_frame, encode_notification, encode_reply
from coord.base.wire.numbers import OpCode, Xid
from coord.base.wire.pings import NO_PROOF, PROOF
from coord.base.wire.records import ConnectResponse
from coord.base.wire.requests import (
    GetDataRequest,
    GetEphemeralsReply,
    SaslReply,
    SetDataRequest,
    SyncRequest,
)
from coord.client._base.client_config import ClientConfig
from coord.client._base.runtime.proofs import Proofs
from coord.client._base.session import Session
from coord.client._base.znodes import read_stat, read_znode
from coord.client._connection.connection import SessionConnection, attach, attach_read_only, log_in
from coord.client._connection.pipeline import ConnectionBroken, Pending
from coord.client._session.abilities import visit_by
from tests.client.support.connections import attached, dialled, greeting
from tests.client.support.stub_hold import StubHold
from tests.client.support.waiting import leave, until_quiet

__all__ = ["attached"]

# Requests in flight.


async def test_requests_in_flight_are_bounded(fake):
    fake.mute = {OpCode.EXISTS}
    async with fake.connect(in_flight=20) as zk, trio.open_nursery() as nursery:
        for _ in range(30):
            nursery.start_soon(zk.exists, "/")
        await trio.sleep(1)
        assert fake.requests[OpCode.EXISTS] == 20
        fake.mute = set()
        fake.cut()  # the 20 requests are repeated, and the other 10 follow
    assert fake.requests[OpCode.EXISTS] == 20 + 30


# What `zk.pending()` lists.
def seen(zk):
    return [(each.operation, each.path, each.is_sent) for each in zk.pending()]


async def test_requests_are_seen_until_they_are_answered(fake):
    fake.mute = {OpCode.GET_DATA}
    async with fake.connect(in_flight=1) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(zk.get, "/")
        await trio.sleep(1)
        nursery.start_soon(zk.exists, "/")
        await trio.sleep(1)
        sent, waiting = zk.pending()
        assert sent == client.PendingRequest("get_data", "/", 2.0, True, zk.session)
        assert waiting == client.PendingRequest("exists", "/", 1.0, False, None)
        assert f"{sent}, {waiting}" == "get_data / (sent 2.0 s ago), exists / (unsent for 1.0 s)"
        fake.mute = set()
        fake.cut()
    assert zk.pending() == []


async def test_every_request_of_a_batch_is_seen_by_the_path_of_the_client(fake):
    fake.tree.put("/app", b"")
    fake.mute = {OpCode.EXISTS}
    async with fake.connect("one:1/app", in_flight=2) as zk, trio.open_nursery() as nursery:
        batch = zk.batch()
        for path in ("/a", "/b", "/c"):
            batch.exists(path)
        nursery.start_soon(batch.send)
        await until_quiet()
        assert seen(zk) == [("exists", path, path != "/c") for path in ("/a", "/b", "/c")]
        nursery.cancel_scope.cancel()


async def test_a_pinned_request_is_listed_with_its_session(fake, zk):
    async with zk.lock("/l") as held, trio.open_nursery() as nursery:
        leave(fake)
        await until_quiet()
        nursery.start_soon(held.client.create, "/a")
        await trio.sleep(1)
        (waiting,) = (each for each in zk.pending() if each.operation == "multi")
        assert (waiting.session, waiting.is_sent) == (held.session, False)
        fake.down = set()


async def test_a_cancelled_request_is_logged_and_listed_until_its_reply(fake, zk, caplog):
    caplog.set_level(logging.DEBUG, "coord")
    fake.mute = {OpCode.GET_DATA}
    with trio.move_on_after(1):
        await zk.get("/a")
    assert seen(zk) == [("get_data", "/a", True)]
    assert caplog.messages == [
        "get_data /a was cancelled after it was sent, so its reply will be ignored"
    ]
    fake.cut()
    await until_quiet()
    assert zk.pending() == []


@pytest.mark.parametrize(
    ("tls", "lifeline", "appendix"),
    [
        (False, None, b""),
        (True, None, b"shared_records"),
        (True, SimpleNamespace(ends=b"ENDS"), b"release_on_crash ENDS"),
    ],
)
async def test_a_greeting_announces_shared_records_over_tls_and_leaves_an_offer_as_it_is(
    tls, lifeline, appendix
):
    connection, theirs = dialled()
    connection.lifeline = lifeline
    await theirs.send_all(greeting())
    await connection.greet(None, ClientConfig("one:1", tls=tls))
    wire = ServerConnection()
    wire.receive(bytes(await theirs.receive_some()))
    assert (wire.appendix, wire.reads_shared_records) == (appendix, tls)


@pytest.mark.parametrize("is_new", [True, False])
async def test_a_handshake_proves_the_session_as_of_when_it_began(autojump_clock, is_new):
    async def answer_later():
        await trio.sleep(2)
        await theirs.send_all(greeting())

    connection, theirs = dialled()
    session = None if is_new else Session(1, bytes(16), Proofs(10.0, 0.0, 0.0))
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer_later)
        session = await attach(connection, session, ClientConfig("one:1"), trio.current_time)
    assert (session.proofs.heard, session.proofs.ordered) == (1.0, 1.0)


async def test_a_session_that_a_migration_has_renumbered_takes_its_new_id_and_password():
    async def answer():
        for reply in (greeting(2, b"new" * 5 + b"!"), encode_reply(1, 7, 0, owned)):
            await theirs.receive_some()
            await theirs.send_all(reply)

    connection, theirs = dialled()
    owned = jute.encode(GetEphemeralsReply(("/mine",)))
    session = Session(1, bytes(16), Proofs(10.0, 0.0, 0.0))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(answer)
        assert (
            await attach(connection, session, ClientConfig("one:1"), trio.current_time) is session
        )
    assert (session.id, session.password) == (2, b"new" * 5 + b"!")


async def test_an_event_that_comes_with_the_handshake_is_not_lost(autojump_clock):
    ours, theirs = memory_stream_pair()
    events = []
    connection = SessionConnection(ours, 3, 10, trio.current_time, events.append, lambda: None)
    await theirs.send_all(greeting() + encode_notification(1, b"/a", 7))
    await theirs.send_eof()
    connection.session = await attach(connection, None, ClientConfig("one:1"), trio.current_time)
    await connection.run()
    assert [each.event.path for each in events] == ["/a"]


async def test_a_handshake_without_a_timeout_gives_no_session():
    connection, theirs = dialled()
    await theirs.send_all(encode_frame(jute.encode(ConnectResponse(0, 0, 0, bytes(16)))))
    with pytest.raises(ConnectionBroken, match="refused to open a session"):
        await attach(connection, None, ClientConfig("one:1"), trio.current_time)


async def test_a_server_with_a_quorum_is_not_used_as_a_read_only_one():
    connection, theirs = dialled()
    await theirs.send_all(greeting())
    with pytest.raises(ConnectionBroken, match="did not offer a read-only"):
        await attach_read_only(connection, ClientConfig("one:1"), trio.current_time)


@pytest.mark.parametrize("replies", [1, 10], ids=["a long reply", "many replies"])
@pytest.mark.parametrize(
    ("prove", "why"), [("ping", "stopped answering"), ("sync", "from its leader")]
)
async def test_replies_ahead_of_a_proof_extend_the_wait_while_they_keep_arriving(
    attached, replies, prove, why
):
    """A client waits longer for the reply to a ping or sync while earlier replies keep arriving.

    On a slow network, that reply may be queued behind the earlier ones. Once those have arrived,
    the server must answer in time, or the client leaves it.
    """
    connection, theirs = attached
    connection._ping_answer = b""  # ZooKeeper's reply to a ping has no body
    rest = StubHold(prove)
    connection.session.holds[rest] = None
    reads = [Pending(OpCode.GET_DATA, GetDataRequest("/a", watch=False)) for _ in range(replies)]
    answers = b"".join(encode_reply(xid, 7, 0, bytes(1000)) for xid in range(1, replies + 1))
    piece = len(answers) // (20 if replies == 1 else replies) + 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        for read in reads:
            connection.post(read)
        for at in range(0, len(answers), piece):
            await trio.sleep(1 if replies == 1 else 1.5)
            await theirs.send_all(answers[at : at + piece])
            await wait_all_tasks_blocked()
            assert connection.lost is None
        assert reads[-1].reply.body == bytes(1000)
    assert why in connection.lost
    assert rest.lost_at is None


async def requests_on(stream):
    """Yield the xid and op code of each ping and sync."""
    frames = FrameBuffer()
    async for data in stream:
        for frame in frames.feed(bytes(data)):
            xid, opcode = struct.unpack_from(">ii", frame)
            if opcode in (OpCode.PING, OpCode.SYNC):
                yield xid, OpCode(opcode)


@pytest.mark.parametrize(
    ("first", "later", "syncs", "stays"),
    [
        (PROOF, PROOF, 0, True),
        (NO_PROOF, PROOF, 1, True),
        (PROOF, NO_PROOF, 1, False),
        (b"", b"", 1, False),
    ],
)
async def test_a_holder_whose_syncs_hang_stays_only_while_its_pings_are_proofs(
    attached, first, later, syncs, stays
):
    connection, theirs = attached
    connection.session.holds[StubHold("sync")] = None
    seen = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        nursery.cancel_scope.deadline = 20
        async for xid, opcode in requests_on(theirs):
            if opcode == OpCode.PING:
                await theirs.send_all(encode_reply(xid, 7, 0, later if seen else first))
            seen.append(opcode)
    assert seen.count(OpCode.SYNC) == syncs
    assert trio.current_time() == pytest.approx(20 if stays else connection.session.timeout / 3)


@pytest.mark.parametrize(
    ("body", "asked"),
    [
        (PROOF, 6 * "ping "),
        (NO_PROOF, "ping ping sync ping sync ping sync"),
        (b"", "ping sync sync sync"),
    ],
    ids=["a proof", "no proof", "ZooKeeper"],
)
async def test_a_holder_syncs_unless_its_ping_is_called_a_proof(attached, body, asked):
    connection, theirs = attached
    proofs = connection.session.proofs
    connection.session.holds[StubHold("sync")] = None
    seen = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        nursery.cancel_scope.deadline = proofs.timeout / 2 + 0.1
        async for xid, opcode in requests_on(theirs):
            seen.append(opcode.name.lower())
            await theirs.send_all(encode_reply(xid, 7, 0, body))
    assert (seen, proofs.ordered) == (asked.split(), pytest.approx(proofs.timeout / 2))


async def test_a_holder_leaves_a_server_that_answers_no_ping_for_a_sixth_of_the_timeout(attached):
    connection, _theirs = attached
    connection.session.holds[StubHold("sync")] = None
    await connection.run()
    assert trio.current_time() == pytest.approx(connection.session.timeout / 3)


async def answer_until(attached, seconds, body=PROOF):
    """Run the connection until it is lost. Return the times at which it sent pings or syncs.

    The server answers until the clock shows `seconds`, and then falls silent.
    """
    connection, theirs = attached
    times = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        async for xid, _opcode in requests_on(theirs):
            times.append(trio.current_time())
            if trio.current_time() < seconds:
                await theirs.send_all(encode_reply(xid, 7, 0, body))
    return times


@pytest.mark.parametrize(
    ("proves", "waiters", "body", "per_timeout"),
    [
        ("sync", 0, PROOF, 12),
        ("sync ping", 1, PROOF, 12),
        ("ping", 0, NO_PROOF, 12),
        ("ping", 0, b"", 12),
        ("sync ping", 0, b"", 6),
        ("", 1, PROOF, 6),
        ("", 0, PROOF, 3),
    ],
)
async def test_a_client_asks_early_only_while_pings_prove_its_holds(
    attached, proves, waiters, body, per_timeout
):
    session = attached[0].session
    session.holds.update(dict.fromkeys(map(StubHold, proves.split())))
    session.syncing = waiters
    times = await answer_until(attached, 20, body)
    assert sum(2 < each < 12 for each in times) == per_timeout


@pytest.mark.parametrize("body", [PROOF, NO_PROOF, b""], ids=["a proof", "no proof", "ZooKeeper"])
@pytest.mark.parametrize(("prove", "parts"), [("sync", 6), ("ping", 3)])
@pytest.mark.parametrize("timeout", [4, 10, 40])
@pytest.mark.parametrize("twelfths", [4.5, 5.5])
async def test_a_silent_server_is_timed_from_when_a_ping_is_due(
    attached, body, prove, parts, timeout, twelfths
):
    session = attached[0].session
    session.proofs.timeout = timeout
    session.holds[StubHold(prove)] = None
    await answer_until(attached, timeout * twelfths / 12, body)
    due_at = session.proofs.heard + timeout / parts
    assert trio.current_time() == pytest.approx(due_at + min(timeout / parts, 5.1))


async def test_a_silent_server_is_timed_from_the_look_at_which_a_writers_ping_is_due(attached):
    """The server's time to answer a ping counts from the periodic check that finds the ping due.

    The client checks its connection every sixth of the 10 s session timeout. The test pretends that
    a write was answered at 0.5 s. With prove="ping", that does not move the later checks.
    """
    session = attached[0].session
    session.holds[StubHold("ping")] = None
    session.proofs.add(0.5, ordered=True)
    attached[0].heard_at = 0.5
    await answer_until(attached, 0)
    assert trio.current_time() == pytest.approx(10 * 5 / 6)


async def test_a_silent_server_is_timed_from_a_request_behind_an_early_ping(attached, nursery):
    async def write():
        await trio.sleep(5)
        connection.post(Pending(OpCode.SET_DATA, SetDataRequest("/a", b"", -1)))

    connection, _theirs = attached
    connection.session.proofs.timeout = 40
    connection.session.holds[StubHold("ping")] = None
    nursery.start_soon(write)
    await connection.run()
    assert trio.current_time() == pytest.approx(5 + 5.1, abs=0.01)


@pytest.fixture(params=["sync", "ping"])
async def pinged_early(request, attached, nursery):
    """A lock holder's running connection at 1 s, with an unanswered ping that was sent early.

    A holder pings before a ping is due, so that its lock outlasts a longer outage. See rule 4 in
    the client's module `heartbeat`.
    """
    connection, theirs = attached
    connection._ping_answer = PROOF
    connection.session.holds[StubHold(request.param)] = None
    nursery.start_soon(connection.run)
    await trio.sleep(1)
    await theirs.receive_some()
    return attached


async def answer_ping(theirs, error=0):
    await theirs.send_all(encode_reply(Xid.PING, 7, error, PROOF))
    await wait_all_tasks_blocked()


async def test_a_late_reply_to_an_early_ping_is_followed_by_the_next_ping_at_once(pinged_early):
    connection, theirs = pinged_early
    await trio.sleep_until(3)
    await answer_ping(theirs)
    await answer_ping(theirs)
    assert connection.session.proofs.ordered == 3


async def test_a_slow_reply_does_not_delay_leaving_a_server_that_then_falls_silent(pinged_early):
    connection, theirs = pinged_early
    await trio.sleep_until(2)
    await answer_ping(theirs)
    [hold] = connection.session.holds
    await trio.sleep_until(connection.session.proofs.heard + {"sync": 3.3, "ping": 6.6}[hold.prove])
    assert connection.lost is None
    await trio.sleep(0.1)
    assert connection.lost is not None


async def test_a_refused_early_ping_is_not_repeated_at_once(pinged_early):
    connection, theirs = pinged_early
    await answer_ping(theirs, client.NoAuth.code)
    assert not connection._pings


async def test_a_callers_ping_shares_the_reply_to_an_early_one(pinged_early):
    """A caller's ping is settled by the reply to a ping that the client has already sent early.

    A replica that has had to hold pings back answers several of them only once, so a second ping
    might get no reply.
    """
    connection, theirs = pinged_early
    ping = connection.post_ping()
    await answer_ping(theirs)
    assert ping.is_settled


async def test_a_process_that_pauses_after_an_early_ping_keeps_its_connection(
    pinged_early, autojump_clock
):
    connection, _theirs = pinged_early
    autojump_clock.jump(4.5)
    await trio.sleep(1)
    assert connection.lost is None


@pytest.mark.parametrize(("size", "least", "most"), [(1, 5, 6), (500_000, 20, 21)])
async def test_a_dead_connection_is_given_up_whatever_the_timeout(attached, size, least, most):
    """An unanswered request makes the client leave its server in seconds, whatever the timeout.

    The session timeout is 600 s here. A large request first gets extra time to travel.
    """
    connection, _theirs = attached
    connection.session.proofs.timeout = 600
    began = trio.current_time()
    connection.post(Pending(OpCode.SET_DATA, SetDataRequest("/a", bytes(size), -1)))
    await connection.run()
    assert least < trio.current_time() - began < most
    assert "stopped answering" in connection.lost


async def test_a_slow_request_is_waited_for_while_pings_are_answered(fake):
    fake.mute = {OpCode.EXISTS}
    async with fake.connect(session_timeout=40) as zk:
        zk.session.is_introduced = True  # the fake would answer those requests out of order
        with trio.move_on_after(60):
            await zk.exists("/")
        assert len(fake.dialled) == 1


async def test_a_server_that_answers_no_credential_is_given_up_whatever_the_timeout(attached):
    connection, _theirs = attached
    connection.session.proofs.timeout = 600
    connection.post_auth("digest", b"ann:secret")
    with trio.fail_after(6):
        await connection.run()


@pytest.mark.parametrize("is_ping_first", [False, True], ids=["they stop", "they are later ones"])
async def test_replies_excuse_an_overdue_ping_only_while_earlier_ones_arrive(
    attached, is_ping_first
):
    connection, _theirs = attached
    posts = [lambda: connection.post(Pending(OpCode.SYNC, SyncRequest("/"))), connection.post_ping]
    for post in reversed(posts) if is_ping_first else posts:
        post()
        await trio.sleep(3)
    if is_ping_first:
        connection.heard_at = trio.current_time()
    assert connection._owed.is_ping_late(2, connection._moment())


async def test_a_connection_that_is_dropped_before_it_runs_sends_no_ping(attached):
    connection, _theirs = attached
    connection.session.syncing = 1
    connection.drop("a login was refused")
    await connection.run()
    assert (connection.lost, list(connection._pings)) == ("a login was refused", [])


class PingHolder:
    prove = "ping"


async def test_a_stall_before_an_early_pings_reply_makes_the_client_leave_no_later(
    attached, autojump_clock
):
    connection, _theirs = attached
    connection.session.proofs.timeout = 6
    connection.session.holds[PingHolder()] = None
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        await trio.sleep(0.6)
        autojump_clock.jump(0.8)
        connection._hear(encode_reply(Xid.PING, 1, 0, b""))  # as the poller does, before any timer
    assert trio.current_time() - began == pytest.approx(4.5)


async def test_a_resumed_session_has_the_timeout_that_the_new_server_gives(fake, zk):
    fake.sessions[zk.session.id].timeout_ms = 4000
    fake.cut()
    await zk.sync()
    assert zk.session.timeout == 4


async def test_a_large_request_gets_time_to_travel_before_its_server_counts_as_silent(fake):
    async with fake.connect(session_timeout=40) as zk:
        zk.session.is_introduced = True  # the fake would answer those requests out of order
        connection = zk._calls.loop._connection
        fake.mute = {OpCode.SET_DATA, OpCode.PING}
        with trio.move_on_after(12):
            await zk.set("/", bytes(320 * 1024))  # 10 s at the slowest rate
        assert connection.lost is None
        await trio.sleep(8)
        assert connection.lost == "the server stopped answering, so the client reconnects by itself"


async def test_a_login_refuses_a_server_that_does_not_know_the_password():
    tokens = [b'realm="%s",nonce="abc"' % REALM, b"rspauth=guessed"]
    sent = []

    class GuessingServer:
        async def ask_first(self, opcode, request):
            sent.append(request.token)
            return Reply(1, 0, 0, jute.encode(SaslReply(tokens.pop(0))))

    with pytest.raises(client.AuthFailed, match="could not prove that it knows"):
        await log_in(GuessingServer(), "sasl", b"ann:with:colons")
    assert b'username="ann",' in sent[-1]


async def test_a_reply_in_two_parts_does_not_excuse_a_later_silence(fake, zk):
    await zk.create("/large", bytes(200_000))
    await zk.get("/large")
    assert not zk._calls.loop._connection._is_amid_reply


@pytest.mark.parametrize("alone", [set(), {1, 2, 3}], ids=["with a quorum", "read-only"])
async def test_a_client_logs_in_at_any_server(fake, alone):
    fake.alone = alone
    fake.refuse_next(OpCode.SASL, client.AuthFailed.code)
    with pytest.raises(client.AuthFailed, match="refused this client's login"):
        await fake.connect(read_only=True, auth=[("sasl", "ann:guess")]).__aenter__()


@pytest.mark.parametrize(
    ("read", "body"),
    [
        (read_stat, bytes(67)),
        (read_znode, bytes(3)),
        (read_znode, b"\0\0\0\2a" + bytes(68)),
        (read_znode, b"\0\0\0\0a" + bytes(68)),
        (read_znode, b"\xff\xff\xff\xffa" + bytes(68)),
    ],
)
def test_a_reply_of_the_wrong_length_is_refused(read, body):
    with pytest.raises(jute.DecodeError):
        read(body)


async def test_a_login_refuses_a_challenge_of_another_mechanism():
    class KerberosServer:
        async def ask_first(self, opcode, request):
            return Reply(1, 0, 0, jute.encode(SaslReply(b"")))

    with pytest.raises(client.AuthFailed, match="does not support password logins"):
        await log_in(KerberosServer(), "sasl", b"ann:secret")


async def test_a_visit_that_is_cancelled_closes_its_connection(zk):
    ours, theirs = memory_stream_pair()

    async def connect():
        await theirs.send_all(greeting())
        return ours

    with trio.CancelScope() as scope:
        async with visit_by(zk._calls.loop, connect):
            scope.cancel()
    with pytest.raises(trio.ClosedResourceError):
        await ours.send_all(b"late")
