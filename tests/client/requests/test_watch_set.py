"""A `WatchSet` lets a task wait for a change of any of several znodes."""

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import WatcherType
from coord.client._requests.watch_set import WatchSet
from coord.client._session.watch_registry import WatchRegistry


async def test_a_watch_set_drops_the_znodes_that_it_no_longer_reads(autojump_clock):
    registry = WatchRegistry()
    with WatchSet(registry) as watches:
        for path in ("/a", "/b"):
            watches.begin()
            watches.expect(path, client.WatcherType.DATA)
            assert registry.arms(path, client.WatcherType.DATA)
        with trio.move_on_after(1):
            await watches.wait()
        assert list(registry.sweep()) == [("/a", client.WatcherType.DATA)]


@pytest.mark.parametrize("changed", ["/a", "/b"])
async def test_a_change_of_any_znode_ends_the_wait_even_if_it_came_before(zk, changed):
    with WatchSet(zk._calls.watches) as watches:
        for path in ("/a", "/b"):
            watches.expect(path, WatcherType.DATA)
            await zk._calls.exists(path, watch=True)
        await zk.create(changed)
        with trio.fail_after(1):
            await watches.wait()


def test_a_watch_set_gives_up_its_watches_at_the_end_of_its_block():
    registry = WatchRegistry()
    with WatchSet(registry) as watches:
        watches.expect("/a", WatcherType.DATA)
        assert registry.arms("/a", WatcherType.DATA)
        assert list(registry.sweep()) == []
    assert list(registry.sweep()) == [("/a", WatcherType.DATA)]
