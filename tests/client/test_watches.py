"""Watches as iterators: the first state at once, then the latest; events in order, gaps by name.

Where a test says what happens elsewhere, watches of other libraries are known to fail so.
"""

import gc

import pytest
import trio

from coord import client
from coord.client.watch_registry import EVENTS_MAX, Change
from coord.wire.numbers import EventType, OpCode, WatcherType
from tests.client.conftest import at_real_servers
from tests.client.test_cache import grow
from tests.client.waiting import cut_off, says_nothing, until_quiet

CREATED, DELETED = EventType.NODE_CREATED, EventType.NODE_DELETED
SET, CHILDREN = EventType.NODE_DATA_CHANGED, EventType.NODE_CHILDREN_CHANGED
WORDS = {CREATED: "created", DELETED: "deleted", SET: "set", CHILDREN: "children"}


# States.
@at_real_servers
async def test_children_come_sorted_and_again_after_each_change(fake, zk):
    """Also when their parent was deleted and made anew: elsewhere that is the end, in silence."""
    async with zk.watch_children("/a") as states:
        for digit in "12":
            assert await anext(states) is None
            fake.tree.put("/a", b"")
            assert await anext(states) == []
            grow(fake, "/a/z", f"/a/{digit}")
            assert await anext(states) == [digit, "z"]
            fake.tree.delete("/a/z")
            assert await anext(states) == [digit]
            fake.tree.delete(f"/a/{digit}")
            fake.tree.delete("/a")


@pytest.mark.parametrize("kind", ["watch", "watch_tree", "cache"])
@pytest.mark.parametrize("is_away", [False, True])
async def test_a_znode_that_was_deleted_and_made_anew_is_a_change(fake, zk, kind, is_away):
    """Its version and its data are the same as before: elsewhere that is no change."""

    async def latest():
        if kind == "cache":
            await found.sync()
            return found["/"]
        state = await anext(found)
        return state["/"] if kind == "watch_tree" else state

    def renew():
        fake.tree.delete("/a")
        fake.tree.put("/a", b"1")

    fake.tree.put("/a", b"1")
    async with getattr(zk, kind)("/a") as found:
        before = await latest()
        if is_away:
            async with cut_off(fake):
                renew()
        else:
            renew()
        after = await latest()
        assert (after.data, after.stat.version) == (before.data, before.stat.version)
        assert after.stat.czxid == fake.tree["/a"].czxid != before.stat.czxid


@pytest.mark.parametrize("opcode", [OpCode.GET_DATA, OpCode.EXISTS])
async def test_a_change_between_event_and_reading_is_not_missed(fake, zk, opcode):
    """Elsewhere it is lost between the read and the new watch."""
    fake.tree.put("/a", b"1")
    async with zk.watch("/a") as states:
        await anext(states)
        if opcode == OpCode.EXISTS:
            fake.tree.delete("/a")
        else:
            fake.tree.put("/a", b"2")
        fake.before(opcode, lambda: fake.tree.put("/a", b"3"))
        assert (await anext(states)).data == b"3"
        fake.tree.put("/a", b"4")
        assert (await anext(states)).data == b"4"


@at_real_servers
@pytest.mark.parametrize("expires", [False, True])
async def test_a_change_while_disconnected_is_found_and_else_nothing_is_said(fake, zk, expires):
    fake.tree.put("/a", b"")
    async with zk.watch("/a") as states, zk.watch_children("/a") as names:
        for each in (states, names):
            await anext(each)
        fake.cut()
        for each in (states, names):
            assert await says_nothing(each)
        async with cut_off(fake):
            if expires:
                fake.expire(zk.session.id)
            grow(fake, "/a", "/a/new")
        assert (await anext(states)).data == b"/a"
        assert await anext(names) == ["new"]


@pytest.mark.parametrize("kind", ["watch", "watch_tree"])
async def test_after_an_error_and_a_cancelled_wait_the_state_stays_due(fake, zk, kind):
    """Elsewhere a watch that could not be set again was simply gone."""
    async with getattr(zk, kind)("/a") as states:
        await anext(states)
        fake.refuse_next(OpCode.GET_DATA, client.MarshallingError.code)
        fake.tree.put("/a", b"2")
        with pytest.raises(client.MarshallingError):
            await anext(states)
        state = await anext(states)
        assert (state["/"] if kind == "watch_tree" else state).data == b"2"
        with trio.CancelScope() as scope:
            fake.before(OpCode.GET_DATA, scope.cancel)
            fake.tree.put("/a", b"3")
            await anext(states)
        assert scope.cancelled_caught
        state = await anext(states)
        assert (state["/"] if kind == "watch_tree" else state).data == b"3"


async def test_an_event_is_known_before_the_reply_that_shows_the_change(zk):
    async with zk.watch("/a") as states:
        await anext(states)
        assert not states._waiter._raised.is_set()
        await zk.create("/a", b"1")
        assert states._waiter._raised.is_set()


@pytest.mark.parametrize(
    ("kind", "opcode"), [("watch", OpCode.GET_DATA), ("watch_children", OpCode.GET_CHILDREN2)]
)
async def test_an_event_right_behind_the_reply_that_set_its_watch_is_heard(fake, zk, kind, opcode):
    # Whoever waits only once the reply was handled waits for ever: the event has found nobody.
    # Both are sent at once where the change comes before the reply is written: every other time.
    async def change():
        grow(fake, "/a", f"/a/{fake.tree.zxid}")

    grow(fake, "/a")
    for _ in range(20):
        async with getattr(zk, kind)("/a") as states:
            fake.before(opcode, lambda: fake.start_soon(change))
            with trio.fail_after(5):
                assert await anext(states) != await anext(states)


async def test_leaving_a_loop_or_giving_up_a_wait_takes_the_watch_back(fake, zk):
    """Elsewhere each wait that timed out left one."""
    fake.tree.put("/a", b"1")
    for watch in (zk.watch, zk.watch_children, zk.watch_tree):
        async for _ in watch("/a"):
            break
        with trio.move_on_after(0.1):
            async for _ in watch("/none"):
                pass
    with trio.move_on_after(0.1):
        async with zk.cache("/none") as cache:
            await cache.wait_until(lambda tree: "/" in tree)
    states = zk.watch("/a")
    await states.aclose()
    assert [state async for state in states] == []
    gc.collect()
    await trio.sleep(2)
    (connection,) = fake.connections
    assert not connection.watched()
    watches = zk._calls.watches
    left = [watches._waiters, watches._listeners, watches._armed, list(watches._left)]
    assert left == [{}, {}, set(), []]


async def test_a_watch_that_another_iterator_needs_is_not_taken_back(fake, zk):
    async with zk.watch("/a") as one:
        async with zk.watch("/a") as other:
            await anext(one)
            await anext(other)
        await trio.sleep(2)
        for data in (b"1", b"2"):
            fake.tree.put("/a", data)
            assert (await anext(one)).data == data
            await zk.remove_watches("/a")  # by hand, as who does not know of the others


# Events.
async def told(events, count):
    """What comes next; in brackets what is synthetic."""
    words = []
    for _ in range(count):
        event = await anext(events)
        word = f"{WORDS[event.kind]} {event.path}"
        words.append(f"({word})" if event.is_synthetic else word)
    return " ".join(words)


async def test_events_come_in_order_after_the_word_that_they_do(fake, zk):
    async with zk.events("/a") as events:
        assert await anext(events) == client.Resynced(gap=False)
        fake.tree.put("/a", b"1")
        fake.tree.put("/a", b"2")
        fake.tree.put("/a/b", b"")
        fake.tree.put("/a/b", b"unseen")
        fake.tree.delete("/a/b")
        fake.tree.delete("/a")
        kinds = [(await anext(events)).kind for _ in range(5)]
        with pytest.raises(ValueError, match="other mode"):
            zk.events("/a", recursive=True)
    zk.events("/a", recursive=True).stop()
    assert kinds == [CREATED, SET, CHILDREN, CHILDREN, DELETED]


@at_real_servers
async def test_recursive_events_tell_of_everything_below(fake):
    async with fake.connect("one:1/app") as inner, inner.events("/", recursive=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        paths = [f"/{number}" for number in range(50)]
        grow(fake, "/app", "/application", *(f"/app{path}" for path in paths), "/app/0/b")
        zxid = fake.tree.zxid
        assert [(await anext(events)).path for _ in range(51)] == ["/", *paths]
        last = await anext(events)
    assert last == client.Event(CREATED, "/0/b", last.zxid)
    assert last.zxid in (zxid, -1)  # servers before 3.9 do not tell


async def test_a_lost_connection_is_one_gap(fake, zk):
    async with zk.events("/a") as events:
        fake.drop_reply(OpCode.ADD_WATCH)
        assert await anext(events) == client.Resynced(gap=False)
        fake.tree.put("/a", b"1")
        await until_quiet()
        fake.cut()
        await until_quiet()
        fake.drop_request(OpCode.ADD_WATCH)
        assert (await anext(events)).kind == CREATED
        assert await anext(events) == client.Resynced(gap=True)
        fake.tree.put("/a", b"2")
        assert (await anext(events)).kind == SET


@pytest.mark.parametrize("fill", [False, True])
async def test_more_events_than_are_kept_are_a_gap(fake, zk, fill):
    grow(fake, "/a")
    async with zk.events("/a", recursive=True, fill=fill) as events:
        await anext(events)
        queue = events._feed.events if fill else events._stream
        change = Change(SET, "/a", fake.tree.zxid)
        for _ in range(EVENTS_MAX):
            queue.push(change)
        fake.tree.put("/a", b"")
        await until_quiet()
        assert await anext(events) == client.Resynced(gap=True)
        assert await told(events, 1) == ("(set /a)" if fill else "set /a")
        grow(fake, "/a/b")
        assert await told(events, 1) == "created /a/b"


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


async def test_a_cancelled_question_for_a_watch_leaves_nobody_without_one(fake, zk):
    async with zk.watch("/a") as states, zk.events("/a") as events:
        fake.mute = {OpCode.ADD_WATCH}
        assert await says_nothing(events, 1)
        assert await anext(states) is None
        fake.tree.put("/a", b"1")
        assert (await anext(states)).data == b"1"


@pytest.mark.parametrize("unknown", [set(), {OpCode.ADD_WATCH}])
async def test_who_takes_a_watch_back_and_does_not_wait_ends_none(fake, zk, nursery, unknown):
    fake.unknown = unknown
    async with zk.watch_tree("/a") as states:
        with trio.CancelScope() as scope:
            fake.before(OpCode.ADD_WATCH, scope.cancel)
            nursery.start_soon(states.__anext__)
            for _ in range(2):  # it is asked for, and not answered yet
                await trio.lowlevel.checkpoint()
            await zk.remove_watches("/a")
        await until_quiet()
        fake.tree.put("/a", b"1")
        assert (await anext(states))["/"].data == b"1"


# Filled: what differs after a gap makes events of its own.
@at_real_servers
async def test_what_changed_within_a_gap_makes_synthetic_events(fake, zk):
    grow(fake, "/a", "/a/same", "/a/set", "/a/gone", "/a/anew", "/a/anew/x", "/a/visited")
    async with zk.events("/a", recursive=True, fill=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        async with cut_off(fake):
            fake.tree.put("/a/set", b"")
            for path in ("/a/gone", "/a/anew/x", "/a/anew"):
                fake.tree.delete(path)
            grow(fake, "/a/anew", "/a/new", "/a/visited/x")
            fake.tree.delete("/a/visited/x")
            zxid = fake.tree["/a/anew"].czxid
        assert await anext(events) == client.Resynced(gap=True)
        assert await told(events, 3) == "(deleted /a/gone) (deleted /a/anew/x) (deleted /a/anew)"
        assert await anext(events) == client.Event(CREATED, "/a/anew", zxid, is_synthetic=True)
        assert await told(events, 3) == "(created /a/new) (set /a/set) (children /a/visited)"
        fake.tree.put("/a/same", b"")
        assert await told(events, 1) == "set /a/same"


async def test_what_was_told_before_a_gap_is_not_told_again(fake, zk):
    async with zk.events("/a", recursive=True, fill=True) as events:
        await anext(events)
        grow(fake, "/a", "/a/b", "/a/b")
        assert await told(events, 3) == "created /a created /a/b set /a/b"
        assert await says_nothing(events, 1)  # it reads meanwhile
        fake.tree.put("/a", b"")
        await until_quiet()
        async with cut_off(fake):
            grow(fake, "/a/c")
        assert await told(events, 1) == "set /a"  # that came before the gap
        assert await anext(events) == client.Resynced(gap=True)
        assert await told(events, 1) == "(created /a/c)"


async def test_a_single_znode_is_filled_too(fake, zk):
    grow(fake, "/a")
    async with zk.events("/a", fill=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        grow(fake, "/a/b")
        assert await told(events, 1) == "children /a"
        assert await says_nothing(events, 1)
        async with cut_off(fake):
            fake.tree.delete("/a/b")
            grow(fake, "/a")
        assert await anext(events) == client.Resynced(gap=True)
        assert await told(events, 2) == "(set /a) (children /a)"
        grow(fake, "/a/c")
        assert await told(events, 1) == "children /a"
        fake.cut()  # before it has read the znode again
        assert await anext(events) == client.Resynced(gap=True)
        assert await says_nothing(events)


async def test_servers_without_persistent_watches_have_no_events(fake, zk):
    fake.unknown = {OpCode.ADD_WATCH}
    for fill in (False, True):
        with pytest.raises(client.Unimplemented):
            await anext(zk.events("/a", recursive=True, fill=fill))
