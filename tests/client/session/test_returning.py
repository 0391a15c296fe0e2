"""When a client moves to a nearer server, when it stays, and what a move does to its session."""

from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import GetDataRequest
from coord.client import State, testing
from coord.client._connection.distances import Distances, Route
from coord.client._connection.near_servers import NearServers
from coord.client._session import returning, setbacks
from coord.core.state.sessions import LOCAL_IDS
from coord.programs.gateway.client_internals import events_with_gaps
from tests.client.support.waiting import States

FAR = ("replica", 1)
NEAR = ("replica", 2)
MINUTE = 12
"""Seconds that stand for a minute here, because the fixture shortens the wait before a move."""


class Displaced(NearServers):
    """A server list that connects to the replica FAR, and then recommends a switch to NEAR."""

    def __init__(self, _config, open_stream) -> None:
        async def resolve(*address):
            return [address]

        async def connect(*address):
            return await open_stream(*address), 0.0

        super().__init__((FAR,), open_stream, Distances(resolve, connect))

    @property
    def may_have_better_server(self):
        return self.reached != NEAR

    async def better(self):
        return Route(NEAR, NEAR)


class OneName(NearServers):
    """A real server list, for one host name that resolves to the replicas in `round_trips_ms`."""

    def __init__(self, open_stream, round_trips_ms) -> None:
        async def resolve(*_address):
            return [("replica", number) for number in round_trips_ms]

        async def connect(host, number):
            return await open_stream(host, number), round_trips_ms[number] / 1000

        super().__init__((("all", 1),), open_stream, Distances(resolve, connect))

    async def _takes_writes(self, _route):
        # The test kit lacks `isro`, so only the client's short test session checks the server.
        return True


def use_one_name(monkeypatch, round_trips_ms):
    def servers_for(_config, open_stream):
        return OneName(open_stream, round_trips_ms)

    monkeypatch.setattr("coord.client.client.servers_for", servers_for)


def replica_of(zk):
    return zk._calls.loop.servers.current.place[1]


@pytest.fixture
async def kit(autojump_clock, monkeypatch):
    monkeypatch.setattr(returning, "WAIT_SECONDS", (2, 3))
    async with testing.ensemble(latency=0.02) as servers:
        yield servers


@asynccontextmanager
async def displaced(kit, **options):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("coord.client.client.servers_for", Displaced)
        async with kit.connect(when_away="fail", **options) as zk:
            patch.undo()
            yield zk


def has_moved(zk):
    return zk._calls.loop.servers.reached == NEAR


async def until(condition):
    with trio.fail_after(MINUTE):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


async def until_paused(zk):
    await until(lambda: zk._calls.loop.live.is_paused)


async def until_moving(zk):
    await until(lambda: zk._calls.loop.is_moving)


@pytest.mark.parametrize("release_on_crash", [False, True])
async def test_moving_to_a_nearer_server_keeps_the_session_and_reports_no_state_change(
    kit, release_on_crash
):
    states = States()
    async with displaced(kit, instruments=[states], release_on_crash=release_on_crash) as zk:
        began = trio.current_time()
        await zk.create("/me", ephemeral=True)
        await until_moving(zk)
        assert zk.state is State.CONNECTED
        kit.pause(2)  # for longer than `release_on_crash` waits before it ends a session
        await trio.sleep(0.5)
        kit.resume(2)
        assert await zk.exists("/me")
        assert has_moved(zk)
        assert states.names == ["CONNECTED"]
        assert zk.standing.seconds >= trio.current_time() - began


async def test_release_on_crash_works_at_the_new_server(kit):
    async with kit.connect() as other, displaced(kit, release_on_crash=True) as zk:
        await zk.create("/me", ephemeral=True)
        await until(lambda: has_moved(zk))
        kit.crash(zk)
        await trio.sleep(1)
        assert not await other.exists("/me")


async def lock(zk, number):
    async with zk.lock(f"/lock{number}") as held:
        await trio.sleep(0.1)
        assert not zk._calls.loop.is_moving
        assert held.lost is None


async def nested_locks(zk, number):
    async with zk.lock(f"/outer{number}"):
        await lock(zk, number)


async def same_lock(zk, _number):
    await lock(zk, 0)


async def lease(zk, number):
    async with zk.lease(f"/lease{number}", 10):
        await trio.sleep(0.1)


async def write(zk, _number):
    await zk.create("/item", sequence=True)


@pytest.mark.parametrize(
    ("work", "tasks"),
    [(lock, 1), (lock, 4), (same_lock, 3), (nested_locks, 1), (lease, 1), (write, 4)],
)
async def test_a_constantly_busy_client_still_moves_to_the_nearer_server(kit, work, tasks):
    async def repeat(number):
        while not has_moved(zk):
            await work(zk, number)

    async with displaced(kit) as zk:
        with trio.fail_after(MINUTE):
            async with trio.open_nursery() as nursery:
                for number in range(tasks):
                    nursery.start_soon(repeat, number)


@asynccontextmanager
async def raw_watch(zk):
    await zk.add_watch("/")
    yield
    await zk.remove_watches("/")


@asynccontextmanager
async def waiting(function, *arguments):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function, *arguments)
        yield
        nursery.cancel_scope.cancel()


TIES = {
    "lock": lambda zk: zk.lock("/free"),
    "lease": lambda zk: zk.lease("/free", 10),
    "place in a queue": lambda zk: waiting(lock, zk, 0),
    "wait for a reservation": lambda zk: waiting(zk.reserve, "/lock0", 10),
    "events": lambda zk: zk.events("/"),
    "filled events": lambda zk: zk.events("/", fill=True),
    "raw watch": raw_watch,
}


@pytest.mark.parametrize("tie", TIES.values(), ids=TIES)
async def test_a_client_does_not_switch_servers_while_a_lock_or_watch_pins_it(kit, tie):
    async with kit.connect() as other, other.lock("/lock0"), displaced(kit) as zk:
        async with tie(zk):
            await trio.sleep(MINUTE)
            assert not has_moved(zk)
        await trio.sleep(MINUTE)
        assert has_moved(zk)


async def test_the_gateways_tree_watch_does_not_prevent_a_switch_of_servers(kit):
    async with displaced(kit) as zk, events_with_gaps(zk, "/") as events:
        await anext(events)
        with trio.fail_after(MINUTE):
            assert await anext(events) == client.Resynced(gap=True)
        assert has_moved(zk)


async def test_a_client_that_exported_or_resumed_a_session_does_not_switch_servers(kit):
    async with displaced(kit) as zk:
        exported = zk.export_session()
        await trio.sleep(MINUTE)
        assert not has_moved(zk)
    async with displaced(kit, session=exported) as zk:
        await trio.sleep(MINUTE)
        assert not has_moved(zk)


async def test_a_client_with_a_local_session_does_not_switch_servers(kit):
    assert returning.LOCAL_IDS == LOCAL_IDS
    admission = kit._running(1).clients.admission
    admission.local.__init__(admission._origin, "upgrade")
    async with displaced(kit) as zk:
        assert zk.session.id in LOCAL_IDS
        await trio.sleep(MINUTE)
        assert kit.requests[OpCode.CREATE_SESSION] == 1, "it must not even try"
        assert not has_moved(zk)


async def test_a_client_stays_at_a_server_without_abilities_such_as_zookeeper(kit, monkeypatch):
    monkeypatch.setattr(returning, "ASK_ABILITIES", GetDataRequest("/missing", watch=False))
    async with displaced(kit) as zk:
        await trio.sleep(MINUTE)
        assert kit.requests[OpCode.CREATE_SESSION] == 1
        assert not has_moved(zk)


async def test_a_login_that_the_better_server_refuses_does_not_end_the_client(kit):
    async with displaced(kit, auth=[("digest", "ann:secret")]) as zk:
        await zk.sync()
        await kit._plan("refuse", zk, OpCode.AUTH, client.AuthFailed.code).wait()
        await trio.sleep(1)
        await zk.sync()
        assert not has_moved(zk)


async def test_a_login_that_is_refused_amid_a_switch_of_servers_ends_the_session(kit):
    async with kit.connect(3, auth=["anonymous:"]) as zk:
        await zk.create("/mine", ephemeral=True)
        kit._plan("refuse", zk, OpCode.AUTH, client.AuthFailed.code)
        stream = await kit._dialer(zk).open_stream("replica", 1)
        with pytest.raises(returning.ConnectionBroken, match="login was refused"):
            await zk._calls.loop.move(stream, lambda: None, trio.current_time() + 1)
        await trio.sleep(21)
        assert zk.session.ended is None
        assert not await zk.exists("/mine")


@pytest.mark.parametrize("path", ["/app/a.json", "/app"])
async def test_watches_miss_no_change_and_are_not_stale_during_a_switch_of_servers(kit, path):
    async with kit.connect(3) as other, displaced(kit) as zk:
        await zk.create("/app")
        await zk.create("/app/a.json", b'{"n": 0}')
        async with zk.cache("/app") as cache, zk.config(path, dict) as config:
            await config.ready()
            before = config.current
            early = zk.changes("/app")
            await until_moving(zk)
            kit.cut(zk, 2)
            await other.set("/app/a.json", b'{"n": 1}')
            assert cache.stale_since is None
            assert not config.is_stale
            kit.heal()
            await until(lambda: config.is_stale or config.current != before)
            assert not config.is_stale
            await cache.wait_until(lambda tree: tree["/a.json"].data == b'{"n": 1}', timeout=1)
            assert (await anext(early)).changes[0].data == b'{"n": 1}'


async def test_a_watch_that_is_not_read_after_a_switch_of_servers_becomes_stale(kit):
    async with displaced(kit) as zk, zk.watch("/") as states:
        await anext(states)
        await trio.sleep(MINUTE)
        assert states.stale_since is not None


async def test_a_change_stream_opened_during_a_switch_of_servers_gets_the_next_write(kit):
    async with displaced(kit) as zk:
        await until_moving(zk)
        async with zk.changes("/new") as changes:
            await zk.create("/new")
            with trio.fail_after(1):
                assert (await anext(changes)).changes[0].path == "/new"


async def test_closing_the_client_during_a_switch_of_servers_ends_the_session(kit):
    async with kit.connect() as other:
        async with displaced(kit) as zk:
            await zk.create("/me", ephemeral=True)
            await until_moving(zk)
        await other.sync()
        assert not await other.exists("/me")


async def test_a_client_keeps_its_connection_if_the_better_server_has_no_leader(kit):
    kit.cut(2, 1, 3)
    await trio.sleep(10)
    async with displaced(kit) as zk:
        connection = zk._calls.loop.live
        await trio.sleep(MINUTE)
        assert zk._calls.loop.live is connection


FAULTS = {
    "unreachable": lambda kit, zk: kit.cut(zk, 2),
    "hangs up": lambda kit, zk: kit.drop_next_request(zk, OpCode.CREATE_SESSION),
    "silent": lambda kit, zk: kit.ignore_next_request(zk, OpCode.CREATE_SESSION),
    "reply lost": lambda kit, zk: kit.drop_next_reply(zk, OpCode.CREATE_SESSION),
}


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_a_server_switch_that_fails_while_requests_are_paused_only_delays_them(kit, fault):
    states = States()
    async with displaced(kit, instruments=[states], release_on_crash=True) as zk:
        await zk.create("/me", ephemeral=True)
        await until_paused(zk)
        fault(kit, zk)
        await zk.set("/me", b"still here")
        assert not has_moved(zk)
        kit.heal()
        await trio.sleep(MINUTE)
        assert has_moved(zk)
        assert states.names == ["CONNECTED"]


async def test_a_client_that_loses_all_servers_during_a_server_switch_reports_a_disconnect(kit):
    async with displaced(kit) as zk, zk.cache("/") as cache:
        await until_moving(zk)
        kit.partition(zk)
        with pytest.raises(client.Away):
            await zk.sync()
        assert zk.state is State.AWAY
        assert cache.stale_since is not None
        kit.heal()
        await until(lambda: zk.state is State.CONNECTED)


@pytest.mark.parametrize("timeout", [4, 10])
async def test_a_failed_move_returns_to_the_previous_ip_address_of_the_same_host_name(
    kit, monkeypatch, timeout
):
    near, far = sorted(set(kit.replicas) - {await kit.elected()})
    use_one_name(monkeypatch, {near: 1, far: 80})
    states = States()
    kit.stop(near)
    async with kit.connect(instruments=[states], session_timeout=timeout) as zk:
        await zk.create("/me", ephemeral=True)
        kit.start(near)
        await until_paused(zk)
        kit.pause(near)
        assert await zk.exists("/me")
        assert replica_of(zk) == far
        assert states.names == ["CONNECTED"]


# Another ensemble.


async def keep_writing(zk, seconds):
    while True:
        await zk.create("/order", sequence=True)
        await trio.sleep(seconds)


@pytest.mark.parametrize("seed", [0, 1], ids=["a copy with the same passwords", "a restore"])
@pytest.mark.parametrize("lead", [0, 3, 40], ids="{} writes ahead".format)
@pytest.mark.parametrize("pause", [0.1, 1000], ids=["busy", "idle"])
async def test_a_client_never_moves_to_another_ensemble(kit, caplog, seed, lead, pause):
    async def open_stream(host, port):
        return await (drill if (host, port) == NEAR else kit).open_stream(host, port)

    states = States()
    async with (
        testing.ensemble(1 + NEAR[1], seed=seed) as drill,
        drill.connect() as stranger,
        displaced(kit, open_stream=open_stream, instruments=[states]) as zk,
    ):
        assert zk.session.id == stranger.session.id
        assert (zk.session.password == stranger.session.password) == (seed == 0)
        for _ in range(lead):
            await stranger.create("/drill", sequence=True)
        session, connection = zk.session, zk._calls.loop.live
        async with waiting(keep_writing, zk, pause):
            await trio.sleep(MINUTE)
        assert (zk.session, zk._calls.loop.live) == (session, connection)
        assert states.names == ["CONNECTED"]
        assert not [each for each in await stranger.get_children("/") if "order" in each]
    assert caplog.text.count("replica:2 belongs to another ensemble") == 1


async def test_a_client_goes_back_if_the_new_server_does_not_know_its_session(kit):
    async def open_stream(host, port):
        is_drill = (host, port) == NEAR and has_changed
        return await (drill if is_drill else kit).open_stream(host, port)

    has_changed = False
    states = States()
    async with (
        testing.ensemble(seed=1) as drill,
        displaced(kit, open_stream=open_stream, instruments=[states]) as zk,
    ):
        await zk.create("/me", ephemeral=True)
        session = zk.session
        await until_paused(zk)
        has_changed = True  # after the client has tested the new server
        await zk.set("/me", b"still here")
        assert drill.requests[OpCode.CREATE_SESSION] == 1
        assert (zk.session, session.ended) == (session, None)
        assert not has_moved(zk)
        assert states.names == ["CONNECTED"]


async def test_a_session_that_expires_during_a_move_ends(kit):
    async with displaced(kit) as zk:
        session = zk.session
        await until_paused(zk)
        kit.ignore_next_request(zk, OpCode.CREATE_SESSION)
        await until_moving(zk)
        await kit.expire(zk)
        await until(lambda: session.ended and zk.state is State.CONNECTED)


# A server that stalls or crashes.


@pytest.mark.parametrize("stalls", [until_paused, until_moving])
async def test_a_stalled_target_delays_calls_by_about_a_second(kit, stalls):
    async with displaced(kit, session_timeout=30) as zk:
        await stalls(zk)
        kit.cut(zk, 2)
        with trio.fail_after(1.3):
            await zk.exists("/")


@asynccontextmanager
async def at_a_follower(monkeypatch):
    """Yield an ensemble, a client that keeps reading, and the follower that it prefers."""

    async def keep_reading():
        while True:
            await zk.exists("/")
            await trio.sleep(1)

    async with testing.ensemble() as kit:
        near, far = sorted(set(kit.replicas) - {await kit.elected()})
        use_one_name(monkeypatch, {near: 1, far: 80})
        async with kit.connect() as zk, waiting(keep_reading):
            yield kit, zk, near


@pytest.mark.costly
async def test_a_client_stops_returning_to_a_replica_that_keeps_hanging(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(setbacks, "AVOID_SECONDS", (200, 200))
    async with at_a_follower(monkeypatch) as (kit, zk, near):
        caught = 0
        for _ in range(7):
            caught += replica_of(zk) == near
            kit.pause(near)
            await trio.sleep(7)
            kit.resume(near)
            await trio.sleep(28)
        assert caught == 2, "at its start, and after one return"
        await trio.sleep(200)
        assert replica_of(zk) == near


@pytest.mark.parametrize("restarts", [3, 4])
async def test_a_client_returns_to_a_restarted_replica_unless_it_keeps_crashing(
    autojump_clock, monkeypatch, restarts
):
    async with at_a_follower(monkeypatch) as (kit, zk, near):
        for _ in range(restarts):
            assert replica_of(zk) == near
            await kit.restart(near)
            await trio.sleep(45)
        assert (replica_of(zk) == near) == (restarts == 3)


async def test_a_replica_that_has_worked_for_long_is_forgiven(autojump_clock, monkeypatch):
    monkeypatch.setattr(setbacks, "PROBATION_SECONDS", 2)
    async with at_a_follower(monkeypatch) as (kit, zk, near):
        for _ in range(2):
            kit.pause(near)
            await trio.sleep(7)
            kit.resume(near)
            await trio.sleep(60)
            assert replica_of(zk) == near


@pytest.mark.costly
async def test_300_clients_spread_evenly_also_after_a_rolling_restart(autojump_clock, monkeypatch):
    use_one_name(monkeypatch, {1: 1, 2: 1, 3: 1})
    evenly = pytest.approx({1: 100, 2: 100, 3: 100}, rel=0.3)
    async with testing.ensemble() as kit, AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(kit.connect(session_timeout=40)) for _ in range(300)
        ]
        assert Counter(map(replica_of, clients)) == evenly
        for replica in kit.replicas:
            kit.stop(replica)
            await trio.sleep(3)
            kit.start(replica)
            await trio.sleep(2)
        assert Counter(map(replica_of, clients)) != evenly
        await trio.sleep(60)
        assert Counter(map(replica_of, clients)) == evenly
