"""When `release_on_crash` frees the locks of a dead process before its session timeout.

In some cases, such as behind a proxy, the locks wait for the session timeout instead. The tests
also check that a living client keeps its session after a reset or a lost handshake.
"""

import gc
import os
import socket
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from coord import client
from coord.base.host import tcp
from coord.base.wire.numbers import OpCode
from coord.client._base.client_config import ClientConfig, ClientConfigError
from coord.client._connection.release_on_crash import Lifelines
from coord.client.testing.connections import KitConnection
from tests.support.systems.stubs import LIKE

TIMEOUT = 30
SOON = 0.3
FALLS_BACK = "release_on_crash falls back to the session timeout"
on_linux = pytest.mark.skipif(
    sys.platform != "linux" or LIKE in os.environ, reason="only Linux tells the TCP state"
)


@asynccontextmanager
async def owner_of(servers, *replicas, path="/me", **options):
    options = {"session_timeout": TIMEOUT, "release_on_crash": True, **options}
    async with servers.connect(*replicas, **options) as zk:
        if "session" not in options:
            await zk.create(path, ephemeral=True)
        yield zk


async def seconds_until_gone(servers, *replicas, path="/me"):
    began = trio.current_time()
    async with servers.connect(*replicas) as zk:
        while await zk.exists(path):  # noqa: ASYNC110
            await trio.sleep(0.01 if trio.current_time() - began < 1 else 1)
    return trio.current_time() - began


def warnings(caplog):
    return [line.partition(": ")[2] for line in caplog.messages if FALLS_BACK in line]


def test_the_option_is_off_unless_a_call_a_file_the_environment_or_a_url_asks(tmp_path):
    (file := tmp_path / "client.toml").write_text('hosts = "a"\nrelease_on_crash = true')
    found = [
        ClientConfig.from_toml(file),
        ClientConfig.from_env({"COORD_HOSTS": "a", "COORD_RELEASE_ON_CRASH": "yes"}),
        ClientConfig.of("zk://a?release_on_crash=true"),
    ]
    assert found == [ClientConfig("a", release_on_crash=True)] * 3
    assert not ClientConfig("a").release_on_crash
    for wrong in "a?release_on_crash=soon", "a/app;release_on_crash=true":
        with pytest.raises(ClientConfigError, match="release_on_crash"):
            ClientConfig.of(wrong)


@pytest.mark.parametrize("replica", [1, 2, 3])
@pytest.mark.parametrize("idle_seconds", [0, 7])
async def test_the_next_holder_enters_soon_after_a_crash(servers, replica, idle_seconds, caplog):
    entered = []

    async def wait():
        async with other.lock("/lock") as held:
            entered.append((trio.current_time(), held.token))

    async with servers.connect() as other, trio.open_nursery() as nursery:
        async with owner_of(servers, replica) as zk:
            with pytest.raises(client.LockLost, match="crashed"):
                async with zk.lock("/lock") as held:
                    nursery.start_soon(wait)
                    await trio.sleep(idle_seconds)
                    servers.crash(zk)
                    crashed_at = trio.current_time()
                    await trio.sleep_forever()
            with pytest.raises(client.ClientClosed, match="crashed"):
                await zk.get("/")
    [(at, token)] = entered
    assert 0.09 < at - crashed_at < SOON
    assert token > held.token
    assert warnings(caplog) == []


async def test_without_the_option_a_crash_costs_the_timeout(servers):
    async with owner_of(servers, release_on_crash=False) as zk:
        servers.crash(zk)
    assert await seconds_until_gone(servers) >= TIMEOUT


async def test_a_crash_ends_a_lease_in_its_holder_but_not_at_the_servers(servers):
    async with owner_of(servers) as zk, servers.connect() as other:
        with pytest.raises(client.LockLost, match="crashed"):
            async with zk.lease("/lease", 10):
                servers.crash(zk)
                await trio.sleep_forever()
        began = trio.current_time()
        async with other.lease("/lease", 10):
            assert trio.current_time() - began > 9


def test_the_kit_crashes_a_client_of_threads(servers):
    with servers.connect(release_on_crash=True, session_timeout=40) as zk:
        with servers.connect() as other, pytest.raises(client.LockLost), zk.lock("/lock") as held:
            servers.crash(zk)
            with client.blocking.fail_after(30), other.lock("/lock"):
                pass
            held.check()


async def test_the_option_holds_after_a_reconnect_and_in_a_new_session(servers):
    async with owner_of(servers) as zk:
        await servers.expire(zk)
        await zk.sync()
        await zk.create("/me", ephemeral=True)
        servers.disconnect(zk)
        await zk.sync()
        servers.crash(zk)
    assert await seconds_until_gone(servers) < SOON


async def test_a_reset_ends_no_session(servers):
    async with owner_of(servers) as zk:
        servers.disconnect(zk)
        servers.partition(zk)
        assert await seconds_until_gone(servers) >= TIMEOUT


async def test_a_client_that_gives_up_a_silent_server_does_not_close_in_order(servers):
    async with owner_of(servers, 1) as zk:
        servers.ignore_next_request(zk, OpCode.PING)
        servers.ignore_next_request(zk, OpCode.GET_DATA)
        is_late = servers.ignore_next_request(zk, OpCode.CREATE_SESSION)
        session = zk.session
        await zk.get("/")
        assert is_late.is_set()
        assert zk.session is session


async def test_a_handshake_whose_answer_is_lost_ends_no_session(servers, monkeypatch):
    async with owner_of(servers, 1) as zk:
        session = zk.session
        with monkeypatch.context() as patch:
            patch.setattr(KitConnection, "_send_down", lambda *_: None)
            servers.disconnect(zk)
            await trio.sleep(1)
            servers.ignore_next_request(zk, OpCode.CREATE_SESSION)
            await trio.sleep(5)
        await zk.sync()
        assert zk.session is session


async def test_a_client_that_closes_while_a_body_runs_on_leaves_its_session(servers):
    async def stubborn(task_status):
        with pytest.raises(client.LockLost):
            async with zk.lock("/lock"):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(10)
                await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        async with owner_of(servers) as zk:
            await nursery.start(stubborn)
        assert await seconds_until_gone(servers) > 20


@pytest.mark.parametrize("reconnects", [False, True])
async def test_an_exported_session_outlives_a_crash(servers, reconnects, caplog):
    async with owner_of(servers) as zk:
        zk.export_session()
        if reconnects:
            servers.disconnect(zk)
            await zk.sync()
        servers.crash(zk)
    assert await seconds_until_gone(servers) >= TIMEOUT
    assert warnings(caplog) == ["the session was exported, so it outlives its process"]


async def test_a_resumed_session_outlives_a_crash_but_its_successor_does_not(servers):
    async with owner_of(servers) as zk:
        exported = zk.export_session()
    async with owner_of(servers, session=exported) as zk:
        servers.crash(zk)
    assert await seconds_until_gone(servers) >= TIMEOUT
    async with owner_of(servers, session=exported) as zk:
        await zk.create("/me", ephemeral=True)
        servers.crash(zk)
    assert await seconds_until_gone(servers) < SOON


async def test_the_late_expiry_of_a_replica_that_was_cut_off_spares_a_resumed_session(servers):
    lonely, other = (each for each in servers.replicas if each != servers.leader)
    async with owner_of(servers, lonely) as zk:
        session = client.ExportedSession(zk.session.id, zk.session.password, TIMEOUT, 0)
        servers.partition(lonely, zk)
        servers.crash(zk)
        await trio.sleep(1)
    async with owner_of(servers, other, session=session) as resumed:
        servers.heal()
        await trio.sleep(5)
        assert await resumed.exists("/me")
        assert resumed.session.id == session.id


async def test_a_crash_during_an_election_ends_the_session_once_there_is_a_leader(servers):
    leader = servers.leader
    follower = servers.leader % 3 + 1
    async with owner_of(servers, follower) as zk:
        servers.stop(leader)
        servers.crash(zk)
    assert await seconds_until_gone(servers, follower) < 5


async def test_behind_a_proxy_the_client_says_once_that_it_falls_back(servers, monkeypatch, caplog):
    monkeypatch.setattr(KitConnection, "ends", lambda _it: b"the proxy's")
    async with owner_of(servers) as zk:
        servers.disconnect(zk)
        await zk.sync()
        servers.crash(zk)
    assert await seconds_until_gone(servers) >= TIMEOUT
    assert warnings(caplog) == ["there is a proxy or NAT between this client and its server"]


async def test_a_replica_that_cannot_see_an_orderly_close_says_so(servers, monkeypatch, caplog):
    monkeypatch.setattr(KitConnection, "ends", lambda _it: b"")
    async with owner_of(servers) as zk:
        servers.crash(zk)
    assert await seconds_until_gone(servers) >= TIMEOUT
    [line] = warnings(caplog)
    assert "the server does not run on Linux" in line


async def test_a_stream_that_is_no_socket_makes_no_offer(fake, caplog):
    async with fake.connect(release_on_crash=True) as zk:
        await zk.sync()
    [line] = warnings(caplog)
    assert "open_stream" in line


@on_linux
async def test_zookeeper_serves_a_client_with_the_option(real_server, caplog):
    async with client.connect(real_server.hosts, release_on_crash=True) as zk:
        await zk.sync()
    said = ["ZooKeeper" in line for line in warnings(caplog)]
    assert said == ([True] if real_server.kind == "zookeeper" else [])


@pytest.fixture
async def sockets():
    """A local TCP connection: the client's Trio stream, and the socket that the server accepted."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        stream = await trio.open_tcp_stream(*listener.getsockname())
        with stream.socket, listener.accept()[0] as accepted:
            yield stream, accepted


@on_linux
async def test_a_cut_resets_even_if_the_stream_was_closed_first(sockets):
    stream, accepted = sockets
    lifeline = Lifelines(None, is_wanted=True).of(stream, None)
    await stream.aclose()
    assert tcp.state_of(accepted) == tcp.ESTABLISHED
    lifeline.cut()
    await trio.lowlevel.wait_readable(accepted)
    with pytest.raises(ConnectionResetError):
        accepted.recv(1)


@on_linux
async def test_the_garbage_collector_does_not_close_the_connection(sockets):
    stream, accepted = sockets
    descriptor = Lifelines(None, is_wanted=True).of(stream, None)._kept.fileno()
    await stream.aclose()
    gc.collect()
    assert tcp.state_of(accepted) == tcp.ESTABLISHED
    socket.close(descriptor)  # as the kernel does when the process dies
    await trio.lowlevel.wait_readable(accepted)
    assert tcp.state_of(accepted) == tcp.CLOSE_WAIT
