"""Errors, timeouts and times that a program with threads or asyncio can use without Trio's API."""

import asyncio
import queue

import pytest
import trio

from coord import client
from coord.client import blocking, testing
from tests.support.commands import run_python


@pytest.fixture
def kit():
    with blocking.entered(testing.ensemble(replicas=1)) as servers, servers.connect() as zk:
        yield servers, zk


def test_a_refused_try_is_an_error_of_the_library_and_still_trios(kit):
    servers, zk = kit
    with zk.lock("/l"), servers.connect() as other:
        with pytest.raises(client.TimedOut) as caught, other.lock("/l", timeout=0):
            pass
    assert isinstance(caught.value, trio.WouldBlock)


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_waits_for_a_configuration_and_a_cache_have_a_timeout(kit, timeout):
    _, zk = kit
    with zk.config("/rate", int) as config, zk.cache("/rate") as cache:
        with pytest.raises(client.TimedOut, match="/rate"):
            config.ready(timeout=timeout)
        with pytest.raises(client.TimedOut, match="/rate"):
            cache.wait_until(len, timeout=timeout)
        zk.put("/rate", b"5")
        assert config.ready(timeout=60) == 5
        assert cache.wait_until(len, timeout=60)["/"].data == b"5"


STALE = """
import time
from coord import client
before = time.monotonic()
with client.blocking.entered(client.testing.ensemble(1)) as servers, servers.connect() as zk:
    print(before - 1 <= zk.watch("/a").stale_since <= time.monotonic() + 1)
"""


def test_stale_since_is_a_time_of_the_standard_clock():
    """`stale_since` can be compared with `time.monotonic()`.

    The check runs in a process of its own, because the test suite replaces Trio's clock.
    """
    assert run_python("-c", STALE) == "True\n"


def test_asyncio_can_await_a_fault_of_the_test_kit():
    async def main():
        kit = client.asyncio.entered(testing.ensemble(replicas=1))
        async with kit as servers, servers.connect() as zk:
            dropped = servers.drop_next_reply(zk)
            await asyncio.gather(dropped.wait(), zk.exists("/a"))
            return dropped.is_set()

    assert asyncio.run(main())


def test_a_thread_hears_of_a_setting_without_a_block(kit):
    (_, zk), told = kit, queue.SimpleQueue()
    zk.config("/rate", int, on_change=told.put)
    for rate in (5, 6):
        zk.put("/rate", b"%d" % rate)
        assert told.get(timeout=60) == rate
