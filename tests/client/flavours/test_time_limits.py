"""Timeouts with threads and asyncio: their error classes, and how they name what was waited for."""

import asyncio
import socket

import pytest
import trio

from coord import client
from coord.client import testing
from tests.client.flavours.asyncio_loop import in_asyncio
from tests.client.support.waiting import enter, told


@pytest.fixture
def dead():
    """A local address that refuses connections: its port is bound, but nothing listens there."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def test_a_thread_is_told_which_lock_it_waited_for():
    with (
        client.blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect() as zk,
        servers.connect() as other,
        other.lock("/a"),
    ):
        late = pytest.raises(TimeoutError, match="has passed: waited for its turn to acquire /a")
        with late, client.blocking.fail_after(0.2), zk.lock("/a"):
            pass
        with (
            pytest.raises(trio.WouldBlock, match="its turn to acquire /a"),
            zk.lock("/a", timeout=0.2),
        ):
            pass
        with zk.lock("/b", timeout=20) as held:
            held.check()


def test_a_thread_catches_a_timeout_without_trio():
    with (
        client.blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect() as zk,
        servers.connect() as other,
        other.lock("/a"),
        other.barrier("/b").closed(),
    ):
        for seconds in (0, 0.01):
            with pytest.raises(client.blocking.TimedOut), zk.lock("/a", timeout=seconds):
                pass
            with pytest.raises(TimeoutError):
                zk.barrier("/b").wait(timeout=seconds)


@in_asyncio
async def test_a_task_catches_a_timeout_without_trio(servers, zk):
    async with servers.connect() as other, other.lock("/a"):
        for seconds in (0, 0.01):
            with pytest.raises(client.asyncio.TimedOut):
                await enter(zk.lock("/a", timeout=seconds))
            with pytest.raises(asyncio.TimeoutError):
                await zk.run_leader("/a", print, timeout=seconds)


def test_a_thread_is_told_that_no_server_answered(dead):
    late = pytest.raises(TimeoutError, match=f"a session; no server answered: .*({dead}|tried)")
    with late, client.blocking.fail_after(0.3):
        client.blocking.shared(dead).get("/a")


@in_asyncio
async def test_a_task_is_told_which_lock_it_waited_for(servers, zk):
    async with servers.connect() as other, other.lock("/a"):
        with pytest.raises(TimeoutError) as by_timeout:
            async with asyncio.timeout(0.2), zk.lock("/a"):
                pass
        with pytest.raises(TimeoutError) as by_wait_for:
            await asyncio.wait_for(enter(zk.lock("/a")), 0.2)
        for caught in (by_timeout, by_wait_for):
            assert "\nwaited for its turn to acquire /a\n" in told(caught.value)
        with pytest.raises(trio.WouldBlock, match="its turn to acquire /a"):
            await enter(zk.lock("/a", timeout=0.2))


def test_a_task_is_told_that_no_server_answered(dead):
    with pytest.raises(TimeoutError) as caught:
        asyncio.run(asyncio.wait_for(enter(client.asyncio.connect(dead)), 0.3))
    assert "waited for a session\nno server answered: " in told(caught.value)


def test_a_time_limit_around_run_leader_is_no_failure_of_the_work(caplog):
    with (
        client.blocking.entered(testing.ensemble(replicas=1)) as servers,
        servers.connect() as zk,
        zk.barrier("/b").closed(),
    ):
        with pytest.raises(TimeoutError, match="has passed"), client.blocking.fail_after(0.3):
            zk.run_leader("/a", lambda _term: zk.barrier("/b").wait(), restart=client.Backoff())
        assert (zk.get_ephemerals("/a"), caplog.messages) == ([], [])
