"""Readers share the watches of one client: when a watch stays, is set again, or is removed."""

import pytest
import trio
import trio.testing

from coord import client
from coord.base import jute
from coord.base.wire.connection import ClientConnection, Notification
from coord.base.wire.frames import encode_frame, encode_notification
from coord.base.wire.numbers import EventType, OpCode, WatcherType
from coord.base.wire.records import ConnectRequest, ConnectResponse, WatcherEvent
from coord.client._session.listeners import EventQueue
from coord.client._session.watch_registry import WatchRegistry
from coord.client._watches.watches import Iteration
from tests.client.support.fake_znodes import grow
from tests.client.support.waiting import says_nothing

CREATED, DELETED = EventType.NODE_CREATED, EventType.NODE_DELETED
SET, CHILDREN = EventType.NODE_DATA_CHANGED, EventType.NODE_CHILDREN_CHANGED


async def test_a_watch_moves_along_from_a_read_only_server(fake):
    fake.tree.put("/a", b"1")
    fake.alone = {1, 2, 3}
    async with fake.connect(read_only=True) as zk, zk.watch("/a") as states:
        assert (await anext(states)).data == b"1"
        fake.alone = set()
        await trio.sleep(3)
        assert zk.state is client.State.CONNECTED
        await zk.set("/a", b"2")
        with trio.fail_after(1):
            assert (await anext(states)).data == b"2"


async def test_a_watch_gives_up_what_it_has_registered_while_it_was_being_closed(zk):
    class RegisteringLate(Iteration):
        async def _next(self):
            self.stop()
            registered.append("/a")
            await trio.lowlevel.checkpoint()

    registered = []
    late = RegisteringLate(zk._calls, "/a", registered.clear)
    assert ([each async for each in late], registered) == ([], [])


def test_a_watch_that_went_with_that_of_a_listener_is_not_removed_again():
    registry, listener = WatchRegistry(), EventQueue("/a", recursive=False)
    waiter = registry.wait_for("/a", WatcherType.DATA)
    assert registry.arms("/a", WatcherType.DATA)
    registry.listen(listener)
    listener.asked = True
    registry.leave(listener)
    registry.leave(waiter)
    assert list(registry.sweep()) == [("/a", WatcherType.ANY)]


async def test_a_watch_keeps_nothing_for_each_state(zk):
    async with zk.watch("/none") as states:
        await anext(states)
        assert await says_nothing(states)
        assert states._waiting == set()


async def test_a_watch_that_went_with_its_connection_is_not_removed_again(fake, zk):
    async with zk.watch("/") as states:
        await anext(states)
        fake.cut()
        await zk.sync()
    await trio.sleep(3)
    assert fake.requests[OpCode.REMOVE_WATCHES] == 0


async def test_a_watch_outlives_the_events_whose_watch_it_has_shared(zk):
    await zk.create("/a", b"1")
    async with zk.watch("/a") as states:
        async with zk.events("/a") as events:
            await anext(events)
            await anext(states)
        await trio.sleep(3)
        await zk.set("/a", b"2")
        with trio.fail_after(1):
            assert (await anext(states)).data == b"2"


async def test_a_watch_stays_while_another_reader_of_the_znode_needs_it(zk):
    async with zk.watch("/a") as staying:
        await anext(staying)
        async with zk.watch("/a") as leaving:
            await anext(leaving)
        await trio.sleep(3)
        await zk.create("/a")
        assert not await says_nothing(staying)


def test_a_watch_that_has_fired_is_not_removed_again():
    registry = WatchRegistry()
    waiter = registry.wait_for("/a", WatcherType.DATA)
    assert registry.arms("/a", WatcherType.DATA)
    registry.notify(Notification(7, WatcherEvent(client.EventType.NODE_DELETED, 3, "/a")))
    registry.leave(waiter)
    assert list(registry.sweep()) == []


def test_a_one_time_watch_of_a_closed_listener_is_removed_once():
    registry = WatchRegistry()
    assert registry.arms("/a/b", WatcherType.DATA)
    for removed in ([("/a/b", WatcherType.DATA)], []):
        listener = EventQueue("/a", recursive=True)
        listener.is_piecemeal = True
        registry.listen(listener)
        registry.leave(listener)
        assert list(registry.sweep()) == removed


@pytest.mark.parametrize("method", ["add_watch", "remove_watches"])
async def test_below_a_chroot_a_watch_is_set_again_after_the_programs_own_call(fake, method):
    fake.tree.put("/app", b"")
    async with fake.connect("one:1/app") as zk, zk.events("/a") as events:
        await anext(events)
        await getattr(zk, method)("/a")
        assert not await says_nothing(events)  # the iterator reports a gap
        await zk.create("/a")
        assert (await anext(events)).path == "/a"


async def test_an_event_of_an_unknown_type_wakes_nobody():
    wire, registry = ClientConnection(), WatchRegistry()
    wire.connect_frame(ConnectRequest(0, 0, 10_000, 0, bytes(16), read_only=False))
    wire.receive(encode_frame(jute.encode(ConnectResponse(0, 10_000, 1, bytes(16)))))
    (waiter := registry.wait_for("/a", WatcherType.DATA)).lower_flag()
    registry.notify(*wire.receive(encode_notification(99, b"/a", 7)))
    assert not waiter.is_raised


async def test_a_watch_that_another_iterator_needs_is_not_removed(fake, zk):
    async with zk.watch("/a") as one:
        async with zk.watch("/a") as other:
            await anext(one)
            await anext(other)
        await trio.sleep(2)
        for data in (b"1", b"2"):
            fake.tree.put("/a", data)
            assert (await anext(one)).data == data
            await zk.remove_watches("/a")  # like a program that does not know of the iterators


async def test_states_and_events_of_one_znode_do_not_disturb_each_other(fake, zk):
    async with zk.watch("/a") as states:
        await anext(states)
        async with zk.events("/a") as events:
            await anext(events)
            for data in (b"1", b"2"):
                fake.tree.put("/a", data)
                assert (await anext(states)).data == data
            assert [(await anext(events)).kind for _ in range(2)] == [CREATED, SET]
            await zk.remove_watches("/a")
            assert await anext(events) == client.Resynced(gap=True)
        await trio.sleep(2)
        fake.tree.put("/a", b"3")
        assert (await anext(states)).data == b"3"
        assert all(not each.watched(WatcherType.PERSISTENT) for each in fake.connections)


@pytest.mark.parametrize(("stays", "leaves"), [("events", "events"), ("watch_children", "watch")])
async def test_closing_one_iterator_leaves_another_of_that_znode_its_watch(fake, zk, stays, leaves):
    async with getattr(zk, stays)("/a") as staying:
        await anext(staying)
        async with getattr(zk, leaves)("/a") as leaving:
            await anext(leaving)
        await trio.sleep(2)
        grow(fake, "/a")
        assert not await says_nothing(staying)


async def test_one_time_watches_of_a_tree_are_set_again_after_the_program_removes_one(fake, zk):
    fake.unknown = {OpCode.ADD_WATCH}
    grow(fake, "/a", "/a/b")
    async with zk.watch_tree("/a") as states:
        await anext(states)
        await zk.remove_watches("/a/b")
        fake.tree.put("/a/b", b"new")
        assert (await anext(states))["/b"].data == b"new"
