"""How long a client waits for a handshake, and when it believes that its session has expired."""

import itertools
import math
import random
from contextlib import asynccontextmanager, suppress

import attrs
import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._connection.distances import Distances
from coord.client._connection.near_servers import NearServers
from tests.client.support.fake import Fake, fake_ensemble

PATIENCE = 1.0
"""The seconds that one attempt to connect may take, with five servers and the default timeout."""
LISTS = ("a plain list", "near servers", "one name")


@attrs.define
class Server:
    """A simulated server: its delays, and the fake ensemble behind it.

    Without an ensemble, it refuses sessions.
    """

    ensemble: Fake | None
    trip: float = 0.002
    """The round-trip time in seconds. Opening TCP and TLS takes two round trips."""
    commit: float = 0.0
    """How many seconds the server needs to process a session's handshake."""
    isro: bytes | None = b"rw"
    """The server's answer to the four-letter word `isro`, or None if it never answers."""
    handshakes: int = 0


def cut_off():
    return Server(None, trip=math.inf)


def hung(ensemble):
    return Server(ensemble, commit=math.inf, isro=None)


class World(dict):
    """A dict of simulated servers by port, and the network through which a client reaches them.

    `production` is the client's own ensemble, and `drill` is an unrelated one.
    """

    def __init__(self, nursery, kind, production, drill):
        self._nursery = nursery
        self.kind = kind
        self.production = production
        self.drill = drill

    def place(self, *servers):
        self.update(enumerate(servers, 1))

    def connect(self, **options):
        hosts = ",".join(f"server:{port}" for port in self)
        return client.connect(hosts, open_stream=self.open, clock=trio.current_time, **options)

    async def open(self, _host, port):
        server = self[port]
        await trio.sleep(2 * server.trip)
        ours, theirs = trio.testing.memory_stream_pair()
        self._nursery.start_soon(self._serve, server, port, theirs)
        return ours

    async def _serve(self, server, port, stream):
        async with stream:
            with suppress(trio.BrokenResourceError):
                first = await stream.receive_some()
                server.handshakes += first not in (b"", b"isro")
                await trio.sleep(server.trip)
                if first == b"isro":
                    await trio.sleep(0 if server.isro else math.inf)
                    await stream.send_all(server.isro)
                elif first and server.ensemble is not None:
                    await trio.sleep(server.commit)
                    async with await server.ensemble.open_stream("server", port) as inner:
                        await inner.send_all(first)
                        await join(stream, inner)


async def join(one, other):
    async def carry(source, target):
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await target.send_all(data)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(carry, one, other)
        nursery.start_soon(carry, other, one)


@pytest.fixture
async def world(request, monkeypatch, autojump_clock, nursery):
    async def resolve(host, port):
        return [(host, each) for each in world if port in (each, 0)]

    async def connect(host, port):
        return await world.open(host, port), world[port].trip

    def servers_for(config, open_stream):
        addresses = (("all", 0),) if kind == "one name" else config.hosts.addresses
        return NearServers(addresses, open_stream, Distances(resolve, connect))

    if (kind := getattr(request, "param", LISTS[0])) != LISTS[0]:
        monkeypatch.setattr("coord.client.client.servers_for", servers_for)
    async with fake_ensemble() as production, fake_ensemble() as drill:
        world = World(nursery, kind, production, drill)
        yield world


any_list = pytest.mark.parametrize("world", LISTS, indirect=True)


@asynccontextmanager
async def connected_to_first(world, count=5, **options):
    """Yield a client that is connected at port 1, while the other servers refuse sessions."""
    world.place(Server(world.production), *(Server(None) for _ in range(count - 1)))
    async with world.connect(**options) as zk:
        await zk.create("/me", ephemeral=True, sequence=True)
        await trio.sleep(2)
        yield zk


async def seconds_to_reconnect(world, zk, *servers):
    world.place(*servers)
    began = trio.current_time()
    world.production.cut()
    with trio.fail_after(30):
        await zk.sync()
    return trio.current_time() - began


# Far servers.


@any_list
@pytest.mark.parametrize("trip", [0.08, 0.17, 0.24])
async def test_a_client_reaches_a_far_server_while_near_ones_refuse_it(world, trip):
    """The client resumes its session at the only working server, although that is the slowest.

    That server is far from both the client and its leader. Two near servers refuse the session,
    and two more are unreachable.
    """
    racing = 1.1 if world.kind != "one name" else 2.1  # a name's addresses get 0.5 s each
    for seed in range(12):
        random.seed(seed)
        async with connected_to_first(world) as zk:
            session = zk.session
            far = Server(world.production, trip, commit=3 * trip)
            others = (Server(None), Server(None), cut_off(), cut_off())
            assert await seconds_to_reconnect(world, zk, *others, far) < racing + 6 * trip
            assert zk.session is session


async def test_a_dead_host_does_not_delay_the_return_to_a_server_that_has_refused(world):
    world.place(late := Server(None), cut_off())
    async with trio.open_nursery() as nursery:

        async def elect():
            await trio.sleep(0.4)
            late.ensemble = world.production

        nursery.start_soon(elect)
        async with world.connect():
            assert trio.current_time() < 0.8


async def test_a_refusal_does_not_advise_a_restart(world, caplog):
    async with connected_to_first(world) as zk:
        world.place(Server(None))
        world.production.cut()
        await trio.sleep(6)
        assert "it has no quorum" in zk.standing.reason
        assert "it has no quorum" in caplog.text
        assert "restart" not in caplog.text


async def test_a_first_handshake_that_is_closed_names_each_usual_cause(world, caplog):
    world.place(Server(None))
    with trio.move_on_after(6):
        async with world.connect():
            pass
    assert "it has no quorum, needs TLS, or has too many connections" in caplog.text


# Slow handshakes.


@any_list
@pytest.mark.parametrize("seconds", [1.2, 2.5, 4.5])
async def test_a_client_waits_for_a_handshake_at_a_server_that_takes_writes(world, seconds):
    async with connected_to_first(world) as zk:
        slow = [Server(world.production, commit=seconds) for _ in range(5)]
        assert await seconds_to_reconnect(world, zk, *slow) < seconds + 0.1
        assert world.production.requests[OpCode.CREATE_SESSION] == 2


@pytest.mark.parametrize(
    ("isro", "seconds"), [(None, PATIENCE), (b"null", PATIENCE), (b"ro", PATIENCE), (b"rw", 5)]
)
async def test_a_client_leaves_a_server_that_does_not_finish_the_handshake(world, isro, seconds):
    async with connected_to_first(world) as zk:
        stuck = Server(world.production, commit=math.inf, isro=isro)
        working = Server(world.production, trip=0.1)  # loses the race if it is dialled second
        servers = zk._calls.loop.servers
        servers._order.sort()
        took = await seconds_to_reconnect(world, zk, Server(None), stuck, *[working] * 3)
        assert took == pytest.approx(seconds + 0.3, abs=0.05)


async def test_a_single_address_may_be_a_proxy_and_gets_no_more_time(world):
    world.place(proxy := Server(world.production, commit=math.inf))
    with pytest.raises(client.Away):
        await world.connect(connect_timeout=3.2).__aenter__()
    assert proxy.handshakes == 2


@pytest.mark.parametrize("world", ["near servers"], indirect=True)
async def test_a_holder_keeps_its_lock_while_its_balancer_leads_to_a_silent_server(world, nursery):
    async def lead_elsewhere():
        await trio.sleep(0.6)
        world.place(working)

    working = Server(world.production)
    async with connected_to_first(world, 1) as zk, zk.lock("/lock") as held:
        nursery.start_soon(lead_elsewhere)
        assert await seconds_to_reconnect(world, zk, cut_off()) < 0.8
        assert (held.lost, working.handshakes) == (None, 1)


# Expiry.


@any_list
@pytest.mark.parametrize("trip", [0.01, 0.2])
async def test_a_granted_resume_overrules_another_ensembles_expired(world, caplog, trip):
    misled = 0
    for seed in range(8):
        random.seed(seed)
        drill, working = Server(world.drill, trip=0.001), Server(world.production, trip, 2 * trip)
        async with connected_to_first(world) as zk, zk.lock("/lock") as held:
            session = zk.session
            await seconds_to_reconnect(world, zk, cut_off(), drill, cut_off(), working, working)
            assert (zk.session, session.ended, held.lost) == (session, None, None)
            assert not world.drill.sessions
        misled += drill.handshakes > 0
    name = "all:0 at the address all:2" if world.kind == "one name" else "server:2"
    assert caplog.text.count(f"{name}: it does not know this client's session") == misled > 0
    # ZooKeeper with local sessions answers the same, so the client cannot know that it is misled.
    assert ("local sessions" in caplog.text, "remove it" in caplog.text) == (True, False)


async def test_a_hung_server_does_not_keep_the_client_from_asking_the_others(world):
    kinds = [hung(world.production), Server(world.production), Server(None)]
    for others in itertools.permutations(kinds):
        async with connected_to_first(world) as zk:
            session = zk.session
            zk._calls.loop.servers._order.sort()
            await seconds_to_reconnect(world, zk, cut_off(), Server(world.drill), *others)
            assert zk.session is session


async def test_an_exported_session_is_not_given_up_at_the_first_expired(world):
    async with connected_to_first(world, 2) as zk:
        exported = zk.export_session()
    world.place(Server(world.production, trip=0.2), Server(world.drill))
    async with world.connect(session=exported) as zk:
        assert world.drill.requests[OpCode.CREATE_SESSION] > 0
        assert zk.session.id in world.production.sessions
        assert not world.drill.sessions


@any_list
@pytest.mark.parametrize("old", ["cut off", "refusing", "restored too"])
async def test_a_client_follows_a_restore_or_a_rescue_within_one_attempt(world, old):
    """After a restore or a rescue, the client soon gives up its session and opens a new one.

    Both procedures start a new ensemble on one host, and that ensemble knows no earlier session.
    """
    async with connected_to_first(world) as zk:
        session = zk.session
        other = {"cut off": cut_off(), "refusing": Server(None)}.get(old, Server(world.drill))
        zk._calls.loop.servers._order.sort()
        took = await seconds_to_reconnect(world, zk, other, Server(world.drill), *[other] * 3)
        patience = zk._calls.loop.servers.patience(10)
        pauses = 0.8 if world.kind == "one name" else 0  # each address takes a pass of its own
        assert took < (patience + 1.1 if old == "cut off" else 0.1 + pauses)
        assert session.ended == "the server has expired the session"
        assert zk.session.id in world.drill.sessions


async def test_the_last_server_is_believed_at_once(world):
    async with connected_to_first(world) as zk:
        world.place(Server(world.production), *(Server(None) for _ in range(4)))
        world.production.expire(zk.session.id)
        await zk.sync()
        assert [each.handshakes for each in world.values()] == [2, 1, 1, 1, 1]


@any_list
async def test_after_a_real_expiry_a_client_stays_away_from_its_former_first_choice(world):
    world.place(*(Server(world.production) for _ in range(3)))
    async with world.connect() as zk:
        await trio.sleep(2)
        servers = zk._calls.loop.servers
        _host, first_choice = servers.current.place or servers.reached
        world[first_choice] = Server(None)
        world.production.cut()
        await trio.sleep(2)
        world[first_choice] = Server(world.drill)
        world.production.expire(zk.session.id)
        await zk.sync()
        assert not world.drill.sessions


async def test_after_an_expiry_in_a_reply_the_new_session_is_opened_at_that_server(autojump_clock):
    async def open_stream(host, port):
        return await (drill if port == 2 and has_drill else production).open_stream(host, 1)

    has_drill = False
    async with (
        testing.ensemble(1) as production,
        testing.ensemble(1, seed=1) as drill,
        production.connect(1, 2, open_stream=open_stream) as zk,
    ):
        while zk._calls.loop.servers.reached != ("replica", 1):
            production.disconnect()
            await trio.sleep(2)
        has_drill = True
        production.refuse_next(client.SessionExpired.code)
        await zk.create("/order")
        assert not drill.requests


async def test_after_a_real_expiry_the_new_session_is_opened_at_the_last_server(world):
    async with connected_to_first(world, 2) as zk:
        world[2] = Server(world.drill)
        world.production.expire(zk.session.id)
        await zk.sync()
        assert world.drill.requests[OpCode.CREATE_SESSION] == 1
        assert not world.drill.sessions


async def test_a_local_session_ends_when_another_replica_says_so(autojump_clock, caplog):
    """A client that moves to another replica loses its local session, and opens a new one.

    A local session is known to one replica only. Any other replica reports it as expired, and bans
    its pending writes. The client must not warn that this replica is of another ensemble.
    """
    async with testing.ensemble() as kit:
        for replica in kit.replicas:
            kit._running(replica).clients.admission.local.mode = "upgrade"
        async with kit.connect() as zk:
            session = zk.session
            await trio.sleep(2)
            kit.disconnect(zk)
            await trio.sleep(2)
            assert session.ended == "the server has expired the session"
            await zk.create("/order")
    assert "another ensemble" not in caplog.text


async def test_the_last_server_vouches_for_a_local_session_that_has_become_global(autojump_clock):
    async def open_stream(host, port):
        return await (drill if port == drill_port else production).open_stream(host, 1)

    drill_port = None
    async with testing.ensemble(1) as production, testing.ensemble(1, seed=1) as drill:
        production._running(1).clients.admission.local.mode = "upgrade"
        async with production.connect(1, 2, open_stream=open_stream) as zk, zk.lock("/x"):
            drill_port = 3 - zk._calls.loop.servers.reached[1]
            await trio.sleep(2)
            production.disconnect()
            await trio.sleep(20)
            assert drill.requests[OpCode.CREATE_SESSION] == 1


async def test_a_hold_ends_at_its_deadline_while_the_client_asks_the_others(world):
    async with connected_to_first(world, 2) as zk:
        with pytest.raises(client.LockLost, match="no server confirmed in time"):
            async with zk.lock("/lock") as held:
                deadline = trio.current_time() + held.seconds_left()
                world.place(cut_off(), late := Server(None))
                world.production.cut()
                await trio.sleep_until(deadline - 1.5)
                late.ensemble = world.drill
                try:
                    await trio.sleep_forever()
                finally:
                    assert trio.current_time() == pytest.approx(deadline, abs=0.01)
        assert world.drill.requests[OpCode.CREATE_SESSION] == 1
