"""Tests the relay of `coord migrate`, a proxy through which clients reach an ensemble.

It forwards clients to the old ensemble, and holds them back during the switch to the new one.
"""

from contextlib import suppress
from functools import partial

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from coord.base import jute
from coord.base.wire.frames import encode_frame, encode_reply
from coord.base.wire.numbers import CreateFlag, OpCode, Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.base.wire.requests import CreateRequest, GetDataRequest, SetAclRequest
from coord.programs.migration.relay import ClientRelay
from coord.programs.migration.servers import Servers
from coord.programs.migration.sessions import NEW_SESSION, OldSession, SessionKey
from tests.migration.in_memory import OPEN, knock, request_frame
from tests.support.episodes import twice_async

KEY = SessionKey(7, b"p" * 16)


class RelayInMemory(ClientRelay):
    """A relay to fake servers that give every client the session KEY.

    `reached` records each connection's ensemble, "old" or "new", and its handshake.
    """

    def __init__(self, nursery):
        super().__init__(*(Servers([(side, 1)], self._open) for side in ("old", "new")))
        self.nursery, self.reached = nursery, []
        self.granted_ms = 4000
        self.client = partial(knock, nursery, self)

    async def _open(self, side, _port):
        ours, server = memory_stream_pair()
        self.nursery.start_soon(self._answer, server, side)
        return ours

    async def _answer(self, server, side):
        with suppress(trio.BrokenResourceError, jute.DecodeError):
            request = jute.decode(ConnectRequest, bytes(await server.receive_some())[4:])[0]
            self.reached.append((side, request))
            welcome = ConnectResponse(0, self.granted_ms, *KEY)
            await server.send_all(encode_frame(jute.encode(welcome)))

    async def connected(self, key=NEW_SESSION):
        client = await self.client(key)
        await wait_all_tasks_blocked()
        return client

    async def switch(self, successors, zxid=0):
        await self.shut()
        await self.open_to_target(successors, zxid)


@pytest.fixture
async def relay(nursery, autojump_clock):
    made = RelayInMemory(nursery)
    await made.open_to_source()
    return made


async def test_the_relay_keeps_nothing_of_a_refused_switch_or_a_closed_connection(relay):
    async def refuse_a_switch(relay):
        await relay.connected()
        counts = [relay.connections]
        await relay.shut()
        async with await relay.client():
            await relay.open_to_source()
            await wait_all_tasks_blocked()
            counts.append(relay.connections)
        await wait_all_tasks_blocked()
        return counts

    world = {"nursery": "the test's", "reached": "the test's", "client": "the test's"}
    last = {"ClientRelay.<set>": "the sessions that were cut: replaced at each shut"}
    with trio.fail_after(5):
        assert await twice_async(relay, refuse_a_switch, may_differ=last, may_grow=world) == [1, 1]


async def test_no_client_reaches_the_old_ensemble_once_the_relay_is_shut(relay):
    for _ in range(30):  # Trio runs the two tasks in either order
        await relay.client()
        await trio.lowlevel.checkpoint()
        await relay.shut()
        await wait_all_tasks_blocked()
        assert relay.connections == 0
        await relay.open_to_source()
        await wait_all_tasks_blocked()


async def test_a_waiting_client_stays_out_if_the_relay_shuts_again_at_once(relay):
    await relay.shut()
    for _ in range(30):  # Trio runs the two tasks in either order
        await relay.connected()
        await relay.open_to_source()
        await relay.shut()
        await wait_all_tasks_blocked()
        assert relay.connections == 0


async def test_the_relay_reopens_although_all_threads_of_the_caller_are_taken(nursery):
    async def reopen():
        trio.to_thread.current_default_thread_limiter().total_tokens = 1
        async with trio.to_thread.current_default_thread_limiter():
            with trio.fail_after(5):
                await relay.open_to_source()

    relay = RelayInMemory(nursery)
    await trio.to_thread.run_sync(trio.run, reopen)
    await relay.connected()
    assert relay.connections == 1


async def test_a_client_that_left_between_two_switches_is_not_known_at_the_second(relay):
    await relay.connected()
    for known in ({7}, set()):
        assert set((await relay.shut()).sessions) == await relay.own_sessions() == known
        await relay.open_to_source()


async def test_a_session_is_known_with_its_server_and_the_timeout_that_it_got(relay):
    await relay.connected(KEY)
    assert (await relay.shut()).sessions == {7: OldSession(KEY, 4000, ("old", 1))}


async def test_a_client_that_was_told_that_it_has_expired_has_no_session(relay):
    """Its timeout of 0 would cancel the switch at once."""
    relay.granted_ms = 0
    await relay.connected(KEY)
    assert (await relay.shut()).sessions == {}


@pytest.mark.parametrize(
    ("opcode", "flag", "may_have_owned"),
    [
        (OpCode.CREATE, CreateFlag.PERSISTENT, False),
        (OpCode.CREATE2, CreateFlag.PERSISTENT_SEQUENTIAL, False),
        (OpCode.CREATE, CreateFlag.EPHEMERAL, True),
        (OpCode.CREATE2, CreateFlag.EPHEMERAL_SEQUENTIAL, True),
        (OpCode.MULTI, CreateFlag.PERSISTENT, True),
    ],
)
async def test_a_new_session_may_have_been_an_owner_only_if_it_asked_for_that(
    relay, opcode, flag, may_have_owned
):
    client = await relay.connected()
    await client.send_all(request_frame(opcode, CreateRequest("/a", b"", OPEN, flag)))
    await wait_all_tasks_blocked()
    assert (await relay.shut()).sessions[7].may_have_owned == may_have_owned


async def test_a_session_that_was_resumed_may_have_been_an_owner(relay):
    """The relay may keep its first connection, since a client can vanish without a word."""
    for key in (NEW_SESSION, KEY):
        await relay.connected(key)
    assert (await relay.shut()).sessions[7].may_have_owned


async def test_a_moved_session_needs_its_password_and_a_replica_with_the_whole_copy(relay):
    await relay.switch({KEY: SessionKey(70, b"n" * 16)}, zxid=99)
    for key, session in ((KEY, 70), (SessionKey(7, b"w" * 16), 7)):
        await relay.connected(key)
        side, request = relay.reached[-1]
        assert (side, request.session_id, request.last_zxid_seen) == ("new", session, 99)


async def test_a_client_that_has_seen_more_than_the_copy_asks_for_that(relay):
    await relay.switch({}, zxid=3)
    await relay.connected(KEY)
    assert relay.reached[-1][1].last_zxid_seen == 5


async def test_a_silent_server_takes_a_third_of_a_clients_timeout(relay):
    async def stay_silent(_server, _side):
        await trio.sleep(60)

    relay._answer = stay_silent
    client = await relay.client(timeout_s=9)
    assert (await client.receive_some(), trio.current_time()) == (b"", 3)


@pytest.mark.parametrize(("has_switched", "name"), [(False, "quota"), (True, "config")])
async def test_the_members_are_hidden_until_the_switch_and_a_watch_stays(relay, has_switched, name):
    def read(path):
        return request_frame(OpCode.GET_DATA, GetDataRequest(path, watch=True))

    async def answer(server, side):
        await greet(server, side)
        relay.reached.append(await server.receive_some())

    greet, relay._answer = relay._answer, answer
    if has_switched:
        await relay.switch({})
    await (await relay.client()).send_all(read("/zookeeper/config"))
    await wait_all_tasks_blocked()
    assert relay.reached[-1] == read(f"/zookeeper/{name}")


async def test_the_relay_passes_over_servers_that_are_down():
    async def open_stream(host, _port):
        if host == "down":
            raise OSError
        return host

    servers = Servers([("down", 1), ("down", 2), ("up", 1)], open_stream)
    assert await servers.connect() == ("up", ("up", 1))


async def test_the_relay_reports_once_that_no_server_took_a_client():
    relay = ClientRelay(Servers([]), Servers([]))
    await relay.open_to_source()
    client, here = memory_stream_pair()
    await client.send_all(bytes(4))
    await relay.serve(here)
    assert [relay.take_found_nobody(), relay.take_found_nobody()] == [True, False]


@pytest.mark.parametrize(
    ("path", "sent", "noted"),
    [
        pytest.param("/a", encode_reply(1, 0, 0), set(), id="answered"),
        pytest.param("/a", b"", {"/a"}, id="on its way"),
        pytest.param("/a", encode_reply(Xid.PING, 0, 0), {"/a"}, id="only a ping answered"),
        pytest.param("", b"", set(), id="no path"),
    ],
)
@pytest.mark.parametrize("has_left", [False, True], ids=["connected", "gone"])
async def test_the_relay_forgets_a_change_of_an_acl_only_after_its_reply(
    relay, path, sent, noted, has_left
):
    """A slow follower may carry the request out behind the last scan."""

    async def answer(server, side):
        await greet(server, side)
        await server.receive_some()
        await server.send_all(sent)

    greet, relay._answer = relay._answer, answer
    client = await relay.connected()
    await client.send_all(request_frame(OpCode.SET_ACL, SetAclRequest(path, (), -1)))
    await wait_all_tasks_blocked()
    if has_left:
        await client.aclose()
        await wait_all_tasks_blocked()
    await relay.forget_changed_acls()
    assert (await relay.shut()).changed_acls == noted
