"""Which server a client tries next, and how long it pauses between attempts."""

import socket

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._connection.server_choice import (
    ATTEMPT_SECONDS,
    ServerList,
    await_names,
    open_any,
)
from tests.support.descriptors import readable


async def test_a_connection_that_has_lasted_resets_the_backoff():
    servers = ServerList((("a", 1),), trio.open_tcp_stream)
    assert servers.failed("refused")
    assert servers.patience(session_timeout=60) == 2 * ATTEMPT_SECONDS
    servers.worked()
    assert servers.patience(session_timeout=60) == ATTEMPT_SECONDS


async def test_the_wait_for_names_ends_with_the_first_address(autojump_clock, monkeypatch):
    async def look_up(host):
        await trio.sleep({"unknown": 1, "quick": 2, "slow": 30}[host])
        if host == "unknown":
            raise OSError

    monkeypatch.setattr("coord.base.host.dns.look_up", look_up)
    await await_names([("unknown", 1), ("slow", 2), ("quick", 3)])
    assert trio.current_time() == 2


async def test_the_pause_between_attempts_stays_within_a_second(autojump_clock):
    servers = ServerList((("a", 1),), trio.open_tcp_stream)
    for _ in range(20):
        servers.failed("refused")
    with trio.fail_after(1.01):
        await servers.pause()


async def test_of_two_connections_that_open_together_one_is_closed(autojump_clock):
    async def open_stream(host, port):
        with trio.CancelScope(shield=True):
            await trio.sleep(1)
        opened.append(stream := trio.testing.MemorySendStream(close_hook=lambda: closed.append(1)))
        return stream

    opened, closed = [], []
    await ServerList((("a", 1), ("b", 2)), open_stream).reach()
    assert (len(opened), len(closed)) == (2, 1)
    with trio.move_on_after(0.1):  # a connection that opens after a cancellation is closed too
        await ServerList((("a", 1),), open_stream).reach()
    assert (len(opened), len(closed)) == (3, 2)


@pytest.mark.parametrize(("session_timeout", "seconds"), [(1, 0.5), (8, 2), (40, 3)])
def test_two_servers_share_half_of_the_session_timeout_within_bounds(session_timeout, seconds):
    servers = ServerList((("a", 1), ("b", 2)), trio.open_tcp_stream)
    assert servers.patience(session_timeout) == seconds


async def test_a_connection_that_opens_too_late_is_closed(fake):
    async def open_stream(host, port):
        with trio.CancelScope(shield=True):  # like a connect that notices its cancellation too late
            await trio.sleep(0.3)
            return await fake.open_stream(host, port)

    async with fake.connect("one:1,two:2", open_stream=open_stream) as zk:
        await zk.sync()
        await trio.sleep(1)
        assert fake.requests[OpCode.CREATE_SESSION] == 1
        assert len(fake.connections) == 1


class Names(trio.abc.HostnameResolver):
    """A fake resolver that resolves every name to the addresses of the given sockets."""

    def __init__(self, *servers):
        self.found = [(each.family, each.type, 6, "", each.getsockname()) for each in servers]
        self.asked = 0

    async def getaddrinfo(self, *_given):
        self.asked += 1
        return self.found

    getnameinfo = getaddrinfo


async def test_names_are_resolved_at_each_attempt(autojump_clock):
    """At each attempt the client resolves a host name, and tries its addresses until one works.

    So it finds a server that has moved, and a working server among others that do not answer.
    """
    here = ("127.0.0.1", 0)
    with socket.create_server(here) as mute, socket.create_server(here) as other:
        trio.socket.set_custom_hostname_resolver(names := Names(mute, other))
        with pytest.raises(client.Away):
            await client.connect("moving.example:1", connect_timeout=300).__aenter__()
        assert names.asked >= 2
        assert readable([mute, other], 0) == [mute, other]
    names.found = [(socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 1, 0, 1))]
    with pytest.raises(OSError, match="fe80::1%"):  # a link-local address needs its interface
        await open_any("moving.example", 1)


async def test_a_server_that_has_taken_the_connection_is_not_blamed_on_its_address(servers):
    known = ServerList((("replica", 1),), servers.open_stream)
    assert "addresses" in known.advice
    async with await known.reach():
        assert "addresses" not in known.advice
