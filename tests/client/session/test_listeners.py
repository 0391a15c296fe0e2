"""Listeners of persistent watches: their events, and reads made while a watch is being added."""

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.connection import Reply
from coord.base.wire.numbers import OpCode, WatcherType
from coord.client._session.listeners import EventQueue
from coord.client._session.watch_registry import WatchRegistry
from tests.client.support.waiting import says_nothing, until_quiet


def test_a_listener_covers_its_subtree_and_no_sibling_with_a_longer_name():
    listener = EventQueue("/a", recursive=True)
    assert [listener.covers(path) for path in ("/a", "/a/b", "/ab")] == [True, True, False]


def test_a_read_sets_its_own_watch_as_soon_as_that_of_a_listener_is_refused():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=True)
    registry.listen(listener)
    with registry.asking(listener) as on_added:
        on_added(Reply(1, 0, client.NoAuth.code, b""))
        assert registry.arms("/a", WatcherType.DATA)


def test_a_read_that_set_no_watch_is_repeated_if_the_listener_gives_up():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=False)
    waiter = registry.wait_for("/a", WatcherType.DATA)
    with registry.asking(listener):
        waiter.lower_flag()
    assert waiter.is_raised


def test_a_read_sets_no_watch_that_would_replace_one_that_is_being_added():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=True)
    registry.listen(listener)
    with registry.asking(listener):
        assert not registry.arms("/a", WatcherType.DATA)
        assert registry.arms("/a", WatcherType.CHILDREN)  # a recursive watch has no such events
    assert registry.arms("/a", WatcherType.DATA)


async def test_cancelling_one_request_for_a_watch_leaves_the_other_readers_theirs(fake, zk):
    async with zk.watch("/a") as states, zk.events("/a") as events:
        fake.mute = {OpCode.ADD_WATCH}
        assert await says_nothing(events, 1)
        assert await anext(states) is None
        fake.tree.put("/a", b"1")
        assert (await anext(states)).data == b"1"


@pytest.mark.parametrize("unknown", [set(), {OpCode.ADD_WATCH}])
async def test_removing_a_watch_while_it_is_being_added_ends_no_iterator(
    fake, zk, nursery, unknown
):
    fake.unknown = unknown
    async with zk.watch_tree("/a") as states:
        with trio.CancelScope() as scope:
            fake.before(OpCode.ADD_WATCH, scope.cancel)
            nursery.start_soon(states.__anext__)
            for _ in range(2):  # until the watch is requested, but not yet confirmed
                await trio.lowlevel.checkpoint()
            await zk.remove_watches("/a")
        await until_quiet()
        fake.tree.put("/a", b"1")
        assert (await anext(states))["/"].data == b"1"


def test_a_gap_is_queued_behind_the_events_that_were_not_taken_yet():
    queue, change = EventQueue("/a", recursive=False), object()
    queue.push(change)
    queue.on_added(Reply(1, 0, 0, b""))
    assert [queue.take(), queue.take()] == [change, None]


def test_gaps_in_a_row_are_one_gap():
    queue = EventQueue("/a", recursive=False)
    for _ in range(2):
        queue.on_added(Reply(1, 0, 0, b""))
    assert (queue.take(), queue.is_empty) == (None, True)
