"""Tests the relay of `coord migrate`, a proxy through which clients reach an ensemble.

It forwards clients to the old ensemble, and holds them back during the switch to the new one.
Sessions that own ephemeral znodes move there.
"""

from contextlib import suppress

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from coord import jute
from coord.migration.relay import ClientRelay, NobodyAnswers, OldSession
from coord.wire.errors import EphemeralOnLocalSession, NodeExists
from coord.wire.frames import encode_frame, encode_reply
from coord.wire.numbers import OpCode, Xid
from coord.wire.records import ConnectRequest, ConnectResponse, RequestHeader
from coord.wire.requests import GetDataRequest, SetAclRequest
from tests.support.episodes import twice_async

SECRET = b"p" * 16


WELCOME = encode_frame(jute.encode(ConnectResponse(0, 4000, 70, SECRET)))
PING = encode_frame(jute.encode(RequestHeader(Xid.PING, OpCode.PING)))
PONG = encode_reply(Xid.PING, 0, 0)
EVENT = encode_reply(Xid.NOTIFICATION, 0, 0)


class RelayInMemory(ClientRelay):
    """A relay to fake in-memory servers that accept every session.

    `reached` records, for each connection, whether it went to the new ensemble, and its connect
    request.
    """

    def __init__(self, nursery):
        super().__init__([], [])
        self.nursery, self.reached = nursery, []

    async def _connect(self, *, to_target):
        ours, server = memory_stream_pair()
        self.nursery.start_soon(self._answer, server, to_target)
        return ours

    async def _answer(self, server, to_target):
        with suppress(trio.BrokenResourceError, jute.DecodeError):
            request = jute.decode(ConnectRequest, bytes(await server.receive_some())[4:])[0]
            self.reached.append((to_target, request))
            await server.send_all(encode_frame(jute.encode(ConnectResponse(0, 4000, 7, SECRET))))

    async def client(self, session=0, password=SECRET, timeout_ms=4000):
        client, here = memory_stream_pair()
        request = ConnectRequest(0, 5, timeout_ms, session, password)
        await client.send_all(encode_frame(jute.encode(request)))
        self.nursery.start_soon(self.serve, here)
        return client


@pytest.fixture
async def relay(nursery, autojump_clock):
    return RelayInMemory(nursery)


async def test_the_relay_keeps_nothing_of_a_refused_switch_or_a_closed_connection(relay):
    async def refuse_a_switch(relay):
        await relay.client()
        await wait_all_tasks_blocked()
        counts = [relay.connections]
        await relay.shut()
        async with await relay.client(7):
            await relay.open(to_target=False)
            await wait_all_tasks_blocked()
            counts.append(relay.connections)
        await wait_all_tasks_blocked()
        return counts

    world = {"nursery": "the test's", "reached": "the test's"}
    last = {"sessions": "replaced at each shut"}
    with trio.fail_after(5):
        assert await twice_async(relay, refuse_a_switch, may_differ=last, may_grow=world) == [1, 1]


async def test_no_client_reaches_the_old_ensemble_once_the_relay_is_shut(relay):
    for _ in range(30):  # Trio runs the two tasks in either order
        await relay.client()
        await trio.lowlevel.checkpoint()
        await relay.shut()
        await wait_all_tasks_blocked()
        assert relay.connections == 0
        await relay.open(to_target=False)
        await wait_all_tasks_blocked()


async def test_a_waiting_client_stays_out_if_the_relay_shuts_again_at_once(relay):
    await relay.shut()
    for _ in range(30):  # Trio runs the two tasks in either order
        await relay.client()
        await wait_all_tasks_blocked()
        await relay.open(to_target=False)
        await relay.shut()
        await wait_all_tasks_blocked()
        assert relay.connections == 0


async def test_a_client_that_left_between_two_switches_is_not_known_at_the_second(relay):
    await relay.client()
    await wait_all_tasks_blocked()
    for known in ({7}, set()):
        await relay.shut()
        assert await relay.own_sessions() == known
        await relay.open(to_target=False)


@pytest.mark.parametrize("asked_ms", [1000, 60_000])
async def test_a_session_expires_by_the_timeout_that_its_server_granted(relay, asked_ms):
    await relay.client(timeout_ms=asked_ms)
    await trio.sleep(3.9)
    await relay.shut()
    assert not relay.sessions[7].has_expired
    await trio.sleep(0.2)
    assert relay.sessions[7].has_expired


async def test_a_moved_session_needs_its_password_and_a_replica_with_the_whole_copy(relay):
    await relay.client()
    await wait_all_tasks_blocked()
    await relay.shut()
    relay.moved[7] = ConnectResponse(0, 4000, 70, b"n" * 16)
    await relay.open(to_target=True, zxid=99)
    for password, session in ((SECRET, 70), (b"w" * 16, 7)):
        await relay.client(7, password)
        await wait_all_tasks_blocked()
        to_target, request = relay.reached[-1]
        assert (to_target, request.session_id, request.last_zxid_seen) == (True, session, 99)


@pytest.mark.parametrize(
    ("sent", "expires_at"),
    [
        pytest.param([], 4, id="a hung server"),
        pytest.param([EVENT], 4, id="only an event"),
        pytest.param([PONG], 5, id="the first ping answered"),
        pytest.param([PONG, EVENT, PONG[:9]], 5, id="the second reply cut short"),
        pytest.param([PONG + PONG[:9], PONG[9:]], 6, id="both pings answered"),
        pytest.param([PONG] * 3, 6, id="a reply too many"),
    ],
)
async def test_a_session_lasts_from_the_last_request_that_was_answered(relay, sent, expires_at):
    """The client pings after 1 s and after 2 s. After 3 s, its server sends these pieces."""

    async def answer(server, to_target):
        await greet(server, to_target)
        await trio.sleep(3)
        for piece in sent:
            await server.send_all(piece)
            await wait_all_tasks_blocked()

    greet, relay._answer = relay._answer, answer
    client = await relay.client()
    for _ in range(2):
        await trio.sleep(1)
        await client.send_all(PING)
    await trio.sleep_until(expires_at - 0.1)
    await relay.shut()
    assert not relay.sessions[7].has_expired
    await trio.sleep(0.2)
    assert relay.sessions[7].has_expired


@pytest.mark.parametrize(
    ("switch_at", "back_at", "goes_on"), [(3.9, 5.9, True), (3.9, 6.1, False), (4.1, 4.2, False)]
)
async def test_an_unanswered_ping_counts_only_if_its_session_has_outlived_the_switch(
    relay, switch_at, back_at, goes_on
):
    """The session begins at 0 s with a timeout of 4 s, and its ping at 2 s gets no reply."""
    client = await relay.client()
    await trio.sleep(2)
    await client.send_all(PING)
    await trio.sleep(0.1)
    await relay.shut()
    await trio.sleep_until(switch_at)
    await relay.open(to_target=True)
    await trio.sleep_until(back_at)
    await relay.client(7)
    await wait_all_tasks_blocked()
    assert relay.reached[-1][1].session_id == (0 if goes_on else 7)


@pytest.mark.parametrize("pause_s", [0.05, 4 / 3], ids=["busy", "idle"])
async def test_no_healthy_client_is_told_that_it_has_expired_whenever_it_pings(relay, pause_s):
    """Replies take 0.2 s, so the switch cuts some clients off in the middle of a ping."""

    async def answer(server, to_target):
        await greet(server, to_target)
        with suppress(trio.BrokenResourceError):
            async for _ping in server:
                relay.nursery.start_soon(reply, server)

    async def reply(server):
        await trio.sleep(0.2)
        with suppress(trio.BrokenResourceError):
            await server.send_all(PONG)

    async def ping(client):
        while True:
            await trio.sleep(pause_s)
            await client.send_all(PING)

    greet, relay._answer = relay._answer, answer
    for phase in range(10):
        await relay.open(to_target=False)
        with trio.move_on_after(5 + pause_s * phase / 10):
            await ping(await relay.client())
        await relay.shut()
        await trio.sleep(2)
        await relay.open(to_target=True)
        async with await relay.client(7):
            await wait_all_tasks_blocked()
        assert relay.reached[-1][1].session_id == 0


async def test_a_client_that_has_seen_more_than_the_copy_asks_for_that(relay):
    await relay.open(to_target=True, zxid=3)
    await relay.client()
    await wait_all_tasks_blocked()
    assert relay.reached[-1][1].last_zxid_seen == 5


async def test_a_silent_server_takes_a_third_of_a_clients_timeout(relay):
    async def stay_silent(_server, _to_target):
        await trio.sleep(60)

    relay._answer = stay_silent
    client = await relay.client(timeout_ms=9000)
    assert (await client.receive_some(), trio.current_time()) == (b"", 3)


@pytest.mark.parametrize(("to_target", "name"), [(False, "quota"), (True, "config")])
async def test_the_members_are_hidden_until_the_switch_and_a_watch_stays(relay, to_target, name):
    def read(path):
        header = RequestHeader(1, OpCode.GET_DATA)
        return encode_frame(jute.encode(header) + jute.encode(GetDataRequest(path, watch=True)))

    async def answer(server, to_target):
        await greet(server, to_target)
        relay.reached.append(await server.receive_some())

    greet, relay._answer = relay._answer, answer
    await relay.open(to_target=to_target)
    await (await relay.client()).send_all(read("/zookeeper/config"))
    await wait_all_tasks_blocked()
    assert relay.reached[-1] == read(f"/zookeeper/{name}")


async def test_the_relay_passes_over_servers_that_are_down(monkeypatch):
    async def open_any(host, _port):
        if host == "down":
            raise OSError
        return host

    monkeypatch.setattr("coord.migration.relay.open_any", open_any)
    relay = ClientRelay([("down", 1), ("down", 2), ("up", 1)], [])
    assert await relay._connect(to_target=False) == "up"


async def test_the_relay_notes_each_acl_that_is_set_through_it_once(relay):
    client = await relay.client()
    request = jute.encode(RequestHeader(1, OpCode.SET_ACL)) + jute.encode(
        SetAclRequest("/a", (), -1)
    )
    await client.send_all(encode_frame(request))
    await wait_all_tasks_blocked()
    assert [relay.take_changed_acls(), relay.take_changed_acls()] == [{"/a"}, set()]


@pytest.mark.parametrize(
    ("answer", "is_moved"),
    [
        (WELCOME + encode_reply(1, 0, NodeExists.code), True),
        (WELCOME + encode_reply(1, 0, EphemeralOnLocalSession.code), False),
        (WELCOME[:-1], False),
        (encode_frame(WELCOME[4:] + bytes(1000)) + encode_reply(1, 0, NodeExists.code), False),
    ],
    ids=["global", "local", "cut short", "too long"],
)
async def test_a_session_moves_only_to_a_server_that_makes_it_global(relay, answer, is_moved):
    async def say(server, to_target):
        relay.reached.append(to_target)
        await server.send_all(answer)
        await server.send_eof()

    relay._answer, relay.sessions[7] = say, OldSession(SECRET, 4000, 0)
    with suppress(NobodyAnswers):
        assert await relay.move(7) == 70
    assert (7 in relay.moved, trio.current_time()) == (is_moved, 0)
    assert (relay.reached == [True]) == is_moved  # after a success, no other server is asked


async def test_a_session_moves_with_its_timeout_and_past_a_silent_server(relay):
    async def answer(server, to_target):
        if trio.current_time() > 0:
            await greet(server, to_target)
            await server.send_all(encode_reply(1, 0, NodeExists.code))

    greet, relay._answer = relay._answer, answer
    relay.sessions[7] = OldSession(SECRET, 6000, 0)
    await relay.move(7)
    assert [request.timeout_ms for _side, request in relay.reached] == [6000]
