"""How a client gets and leaves its servers: attempts, being away, read-only servers, the end."""

import logging
import multiprocessing
import re
import select
import socket
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import trio.testing

from coord import client
from coord.client import State
from coord.client.connection import Pending
from coord.client.ensemble import members
from coord.client.servers import open_any
from coord.wire.numbers import OpCode
from coord.wire.requests import SyncRequest
from tests.client.waiting import States, is_waited_for, leave, says_nothing, until_quiet
from tests.operations.server import TIME_MS, Fan, configuration

# Attempts.


async def fail(error):
    raise error


async def accept_in_silence():
    ours, _theirs = trio.testing.memory_stream_pair()
    return ours


MEETINGS = {
    "does not answer": (trio.sleep_forever, 0.5),
    "accepts and says nothing": (accept_in_silence, 5),
    "cannot be reached": (partial(fail, OSError()), 0),
    "has an odd name": (partial(fail, UnicodeError("Codepoint U+005F not allowed")), 0),
}


@pytest.mark.parametrize(("meet", "seconds"), MEETINGS.values(), ids=MEETINGS)
async def test_a_server_that_will_not_do_is_not_waited_for(fake, meet, seconds):
    """The next one is tried beside it, after a quarter of a second."""

    async def open_stream(host, port):
        return await (fake.open_stream(host, port) if port == 3 else meet())

    async with fake.connect(open_stream=open_stream) as zk:
        await zk.sync()
        assert trio.current_time() <= seconds


async def test_a_connection_that_stands_too_late_is_closed(fake):
    async def open_stream(host, port):
        with trio.CancelScope(shield=True):  # as an attempt that notices too late
            await trio.sleep(0.3)
            return await fake.open_stream(host, port)

    async with fake.connect("one:1,two:2", open_stream=open_stream) as zk:
        await zk.sync()
        await trio.sleep(1)
        assert fake.requests[OpCode.CREATE_SESSION] == 1
        assert len(fake.connections) == 1


class Names(trio.abc.HostnameResolver):
    """Every name leads to these sockets."""

    def __init__(self, *servers):
        self.found = [(each.family, each.type, 6, "", each.getsockname()) for each in servers]
        self.asked = 0

    async def getaddrinfo(self, *_given):
        self.asked += 1
        return self.found

    getnameinfo = getaddrinfo


async def test_names_are_resolved_at_each_attempt(autojump_clock):
    """So a server that has moved is found, and one that serves beside others that do not."""
    here = ("127.0.0.1", 0)
    with socket.create_server(here) as mute, socket.create_server(here) as other:
        trio.socket.set_custom_hostname_resolver(names := Names(mute, other))
        with pytest.raises(client.Away):
            await client.connect("moving.example:1", connect_timeout=300).__aenter__()
        assert names.asked >= 2
        assert select.select([mute, other], [], [], 0)[0] == [mute, other]
    names.found = [(socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 1, 0, 1))]
    with pytest.raises(OSError, match="fe80::1%"):  # it needs its interface
        await open_any("moving.example", 1)


async def test_a_server_is_told_what_the_client_has_seen(fake, zk):
    """So one that has seen less does not serve it: time does not run backwards."""
    for number in range(3):
        _, made = await zk.create(f"/{number}", include_data=True)
        fake.cut()
        await zk.exists("/")
        assert made.czxid <= fake.zxids[-1] <= fake.tree.zxid
    fake.expire(zk.session.id)
    await trio.sleep(1)
    fake.cut()  # the new session has had no reply yet
    await zk.exists("/")
    assert made.czxid <= fake.zxids[-1]


def tasks():
    found = [trio.lowlevel.current_root_task()]
    for task in found:
        found += [child for nursery in task.child_nurseries for child in nursery.child_tasks]
    return len(found)


async def test_a_start_that_fails_leaves_nothing(fake):
    """Elsewhere threads stay behind when no server can be reached, or a credential is refused."""
    before = tasks()
    fake.down = {-1}
    for seconds in (5, 0):
        assert await is_waited_for(fake.connect(), seconds)
    assert trio.current_time() == 5  # elsewhere each retry gets the whole time again
    fake.down = set()
    with pytest.raises(client.AuthFailed):
        async with fake.connect(auth=[("nonsense", "x")]) as zk:
            await zk.sync()
    with pytest.raises(client.ClientConfigError):
        await fake.connect(tls=client.Tls(ca="/missing.pem")).__aenter__()
    await trio.sleep(60)  # the servers' own tasks end with the session that was not closed
    assert tasks() == before
    assert fake.connections == []


# Away.
async def test_servers_that_do_not_serve_are_named_in_error_and_log(autojump_clock, caplog):
    async def open_stream(host, port):
        if host == "mute":
            return await accept_in_silence()
        await trio.sleep(0 if host == "gone" else 60)
        raise ConnectionRefusedError("refused")

    connecting = client.connect("mute,gone,[::1]", connect_timeout="6s", open_stream=open_stream)
    with pytest.raises(client.Away, match="no connection within 6 s") as caught:
        await connecting.__aenter__()
    for text in (str(caught.value), caplog.messages[0]):
        assert "mute:2181: no answer" in text
        assert "gone:2181: Connection refused" in text
        assert "[::1]:2181: no answer yet" in text
    assert trio.current_time() == pytest.approx(6)


async def test_a_fault_of_what_opens_streams_comes_out_as_it_is(autojump_clock):
    connecting = client.connect("one", open_stream=lambda host, _port: fail(KeyError(host)))
    with pytest.raises(KeyError, match="one"):
        await connecting.__aenter__()


@pytest.mark.parametrize("instruments", [[], [client.Instrument()]], ids=["plain", "observed"])
async def test_when_away_requests_fail_at_once_if_told_so_but_not_what_goes_on_for_long(
    fake, instruments
):
    connected = fake.connect(when_away="fail", instruments=instruments)
    async with connected as zk, zk.watch("/a") as states:
        assert await anext(states) is None
        leave(fake)
        await until_quiet()
        several = zk.transaction().commit(), zk.snapshot().read()
        for request in (zk.get("/a"), zk.set("/a", b""), zk.sync(), *several):
            with pytest.raises(client.Away, match="one:1: one:1 cannot be reached"):
                await request
        async with zk.batch() as batch:
            answer = batch.get("/a")
        with pytest.raises(client.Away):
            answer.result()
        assert trio.current_time() == 0
        assert zk.state is State.AWAY
        assert await says_nothing(states)
        fake.down = set()
        async with zk.lock("/x"):
            await zk.create("/a", b"1")
        assert (await anext(states)).data == b"1"


async def test_a_batch_that_may_not_wait_waits_for_room_and_keeps_the_outcomes_that_it_has(fake):
    fake.drop_reply(OpCode.DELETE, lambda: fake.down.add(-1))
    async with fake.connect(when_away="fail", in_flight=1) as zk, zk.batch() as batch:
        made, lost, unsent = batch.create("/a"), batch.delete("/a"), batch.create("/b")
    assert (made.result(), lost.is_lost) == ("/a", True)
    with pytest.raises(client.Away):
        unsent.result()


# Read-only servers.
async def test_a_read_only_server_is_refused_unless_permitted_and_proves_no_lock(fake):
    fake.tree.put("/a", b"1")
    fake.alone = {1, 2, 3}
    assert await is_waited_for(fake.connect(), 10)
    async with fake.connect(read_only=True) as zk:
        assert zk.state is State.READ_ONLY
        assert (await zk.get("/a")).data == b"1"
        with pytest.raises(client.NotReadOnly):
            await zk.set("/a", b"2")
        with pytest.raises(client.Away):
            _ = zk.session
        fake.alone = set()
        fake.cut()
        with pytest.raises(client.LockLost):
            async with zk.lock("/x"):
                fake.alone = {1, 2, 3}
                fake.cut()
                await trio.sleep(60)
        fake.alone = set()


@pytest.mark.parametrize("seconds", [0, 60], ids=["it lives", "it has ended"])
async def test_after_a_time_on_a_read_only_server_the_session_is_resumed_if_it_lives(fake, seconds):
    """What is pinned to it waits for it, and a lock is not proved meanwhile."""
    states = States()
    async with fake.connect(read_only=True, instruments=[states]) as zk:
        session = zk.session
        fake.alone = {1, 2, 3}
        fake.cut()
        await states.wait(State.READ_ONLY)
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await zk._calls.exists("/", session=session)
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await zk._calls.loop.attached()
        await trio.sleep(seconds)
        fake.alone = {2, 3}
        with trio.fail_after(3):
            await states.wait(State.CONNECTED)
        assert (zk.session is session) == (session.ended is None) == (not seconds)
        await until_quiet()
        assert len(fake.connections) == 1  # the read-only one is closed
    assert states.names == ["CONNECTED", "AWAY", "READ_ONLY", "CONNECTED", "CLOSED"]


async def test_states_are_told_in_order(fake):
    states = States()
    async with fake.connect(instruments=[states]) as zk:
        fake.expire(zk.session.id)
        await zk.sync()
        assert zk.state is State.CONNECTED
    assert states.names == ["CONNECTED", "AWAY", "EXPIRED", "CONNECTED", "CLOSED"]
    assert zk.state is State.CLOSED


async def test_a_client_without_servers_tells_since_when_and_why_and_hammers_none(fake, zk):
    await trio.sleep(3)
    assert str(zk.standing) == "connected for 3.0 s"
    leave(fake)
    await trio.sleep(2)
    assert not zk.standing.is_connected
    assert re.match(r"away for 2\.0 s: \w+:\d: \w+:\d cannot be reached; ", str(zk.standing))
    await trio.sleep(58)
    assert len(fake.dialled) < 300


async def test_the_members_of_the_ensemble_are_tried_beside_the_name_given(fake):
    async def open_stream(host, port):
        tried.add(host)
        return await fake.open_stream(host, port)

    tried: set[str] = set()
    async with fake.connect("zk:1", follow_members=True, open_stream=open_stream) as zk:
        for ids in ((1, 2, 3), (2, 4)):
            fake.tree.machine.configure(configuration(ids=ids), TIME_MS, Fan(fake.tree))
            await until_quiet()
            tried.clear()
            leave(fake)
            await trio.sleep(3)
            assert tried == {"zk", *(f"10.0.0.{number}" for number in ids)}
            fake.down = set()
            await zk.sync()


async def test_a_client_that_follows_members_works_at_a_server_without_a_configuration(fake):
    for opcode in (OpCode.GET_DATA, OpCode.EXISTS):
        fake.refuse_next(opcode, client.NoNode.code)
    async with fake.connect(follow_members=True) as zk:
        await until_quiet()
        assert await zk.exists("/") is not None


def test_where_clients_reach_the_members_stands_in_the_configuration():
    text = """server.1=[::1]:2888:3888:participant;[::1]:2181
server.2=h2:2888:3888:participant;0.0.0.0:2182
server.3=[2001:db8::3]:2888:3888|h3:2888:3888:participant;[0:0:0:0:0:0:0:0]:2183
server.4=h4:2888:3888:observer;2184
server.5=h5:2888:3888:observer
version=100"""
    assert [*map(str, members(text))] == ["[::1]:2181", "h2:2182", "[2001:db8::3]:2183", "h4:2184"]


# The end.
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_the_end_of_the_block_closes_the_session_and_nothing_can_be_used(fake, is_cancelled):
    """What has tasks of its own says so too, and not that a nursery is closed."""
    with trio.CancelScope() as scope:
        async with fake.connect() as zk:
            await zk.create("/e", ephemeral=True)
            if is_cancelled:
                scope.cancel()
                await trio.sleep_forever()
    assert (fake.sessions, fake.tree.names("/")) == ({}, [])
    errors = set()
    for _ in "12":
        with pytest.raises(client.ClientClosed) as caught:
            await zk.exists("/")
        errors.add(caught.value)
    assert len(errors) == 2  # each has a traceback of its own
    for use in (zk.lock, zk.lead, zk.read_lock, zk.member, zk.cache, zk.discover):
        with pytest.raises(client.ClientClosed):
            await use("/a").__aenter__()


async def test_the_end_waits_for_requests_that_wait_for_their_turn(fake):
    """Requests that others made before the block ended are sent, not dropped."""
    async with trio.open_nursery() as nursery:
        async with fake.connect(in_flight=1) as zk:
            for number in range(10):
                nursery.start_soon(zk.create, f"/n{number}")
            await trio.lowlevel.checkpoint()
            await trio.lowlevel.checkpoint()  # all of them have begun
            assert len(fake.tree.names("/")) < 10
    assert len(fake.tree.names("/")) == 10
    assert fake.sessions == {}


@pytest.mark.parametrize(
    ("is_away", "left"),
    [
        (
            False,
            "2 without an outcome, first: create2 /a (sent 0.5 s ago), create2 /b (waits 0.5 s)",
        ),
        (True, "1 without an outcome, first: create2 /b (waits 0.5 s)"),
    ],
)
async def test_the_end_comes_in_time_and_says_what_it_leaves(fake, caplog, is_away, left):
    """Elsewhere stopping waits for ever: while connecting, while suspended, under full load."""
    caplog.set_level(logging.DEBUG, "client")
    failed = []

    async def create(zk, path):
        try:
            await zk.create(path)
        except (client.ClientClosed, client.OutcomeUnknown) as error:
            failed.append(type(error))

    async with fake.connect() as zk:
        await zk.create("/before")  # its end leaves nothing to say
    fake.mute = {OpCode.CREATE2, OpCode.CLOSE_SESSION}
    async with trio.open_nursery() as nursery:
        async with fake.connect(in_flight=1, close_timeout=0.5) as zk:
            for path in ("/a", "/b"):
                nursery.start_soon(create, zk, path)
                await until_quiet()
            if is_away:
                leave(fake)
    assert trio.current_time() <= 0.5
    assert {client.ClientClosed, client.OutcomeUnknown} == set(failed)
    assert [each for each in caplog.messages if each.startswith("closed")] == [
        f"closed with {left}"
    ]


async def test_no_request_is_taken_after_the_end_began(fake):
    async def late(zk):
        await until_quiet()
        assert zk.state is State.CLOSED
        with pytest.raises(client.ClientClosed):
            await zk.create("/late")

    async with trio.open_nursery() as nursery, fake.connect() as zk:
        nursery.start_soon(late, zk)
        fake.mute = {OpCode.CLOSE_SESSION}
    assert fake.tree.names("/") == []


async def test_the_end_waits_for_a_connection_for_earlier_requests_but_takes_no_later_ones(fake):
    async def late(zk):
        await until_quiet()
        with pytest.raises(client.ClientClosed):
            async with zk.batch() as batch:
                batch.create("/late")

    async with trio.open_nursery() as nursery, fake.connect(close_timeout=5) as zk:
        leave(fake, 1)
        await until_quiet()
        nursery.start_soon(zk.create, "/early")
        await until_quiet()
        nursery.start_soon(late, zk)
    assert fake.tree.names("/") == ["early"]


async def test_no_read_of_a_thread_is_sent_while_the_end_waits_for_replies(fake):
    async def late(zk):
        await until_quiet()
        assert not zk._calls.loop.post_now(Pending(OpCode.SYNC, SyncRequest("/")))

    fake.mute = {OpCode.EXISTS}
    async with trio.open_nursery() as nursery, fake.connect() as zk:
        with trio.move_on_after(1):
            await zk.exists("/")
        nursery.start_soon(late, zk)


async def test_all_steps_of_the_end_share_its_time_limit(fake, zk):
    fake.mute = {OpCode.CLOSE_SESSION}
    await zk._calls.loop.close(finish=partial(trio.sleep, 0.75))
    assert trio.current_time() == pytest.approx(1)


# Elsewhere.
async def test_a_fork_can_neither_use_the_client_nor_end_its_session(fake):
    """In the child there are neither the tasks nor the connection: nothing would ever answer.

    Where it leaves the block as well, as sys.exit does, it says nothing to the server.
    """
    connected = fake.connect()
    zk = await connected.__aenter__()
    events = zk.events("/")
    await anext(events)

    def use():
        events.stop()
        zk.events("/")
        with pytest.raises(client.ForeignUse):
            zk.get("/").send(None)
        with pytest.raises(client.LockLost, match="fork"):
            held.check()  # nobody would tell when the lock is given back
        connected.__aexit__(None, None, None).send(None)
        assert zk.pending() == []

    child = multiprocessing.get_context("fork").Process(target=use)
    async with zk.lock("/x") as held:
        child.start()
        child.join()
        held.check()
    assert child.exitcode == 0
    await connected.__aexit__(None, None, None)
    assert fake.sessions == {}


async def test_use_in_another_run_of_trio_raises_at_once(zk):
    with ThreadPoolExecutor() as threads, pytest.raises(client.ForeignUse):
        threads.submit(trio.run, zk.exists, "/").result()
