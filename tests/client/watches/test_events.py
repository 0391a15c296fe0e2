"""`zk.events` yields watch events in order, marks gaps, and can fill them with synthetic events."""

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import EventType, OpCode
from coord.client._session.listeners import EVENTS_MAX, Change
from tests.client.conftest import at_real_servers
from tests.client.support.fake import FakeConnection
from tests.client.support.fake_znodes import grow
from tests.client.support.waiting import cut_off, says_nothing, until_quiet

CREATED, DELETED = EventType.NODE_CREATED, EventType.NODE_DELETED
SET, CHILDREN = EventType.NODE_DATA_CHANGED, EventType.NODE_CHILDREN_CHANGED
WORDS = {CREATED: "created", DELETED: "deleted", SET: "set", CHILDREN: "children"}


# Events.
async def told(events, count):
    """Take the next `count` events, and describe them in one string, synthetic ones in brackets."""
    words = []
    for _ in range(count):
        event = await anext(events)
        word = f"{WORDS[event.kind]} {event.path}"
        words.append(f"({word})" if event.is_synthetic else word)
    return " ".join(words)


@pytest.mark.fake_only("connections that a test can patch")
async def test_an_event_without_a_zxid_is_not_repeated_after_a_gap(fake, zk, monkeypatch):
    """A change whose event had no zxid yields no synthetic event after a reconnect.

    ZooKeeper before 3.9 sends events without a zxid.
    """
    tell = FakeConnection.tell
    monkeypatch.setattr(FakeConnection, "tell", lambda *event: tell(*event[:-1], -1))
    await zk.create("/a")
    async with zk.events("/a", fill=True) as events:
        await anext(events)
        await zk.set("/a", b"1")
        assert (await anext(events)).zxid == -1
        assert await says_nothing(events)
        assert not events._feed.changed
        fake.cut()
        assert await anext(events) == client.Resynced(gap=True)
        assert await says_nothing(events)


async def test_an_event_that_is_later_than_the_compared_state_follows_the_gap(fake, zk):
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_CHILDREN2, lambda: None)  # the first pass reads /a
    fake.before(OpCode.GET_CHILDREN2, lambda: fake.tree.put("/a", b"in the state"))
    fake.before(OpCode.EXISTS, lambda: fake.tree.put("/a/b", b"after it"))  # the second pass
    async with zk.events("/a", recursive=True, fill=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        assert (await anext(events)).path == "/a/b"


async def test_a_deletion_from_before_a_gap_is_not_repeated_after_it(fake, zk):
    await zk.create("/a/b", makepath=True)
    async with zk.events("/a", recursive=True, fill=True) as events:
        await anext(events)
        await zk.delete("/a/b")
        fake.cut()
        await zk.sync()
        seen = []
        with trio.move_on_after(3):
            async for event in events:
                seen.append(getattr(event, "kind", "gap"))  # noqa: PERF401  (it is cancelled)
    assert (seen.count(client.EventType.NODE_DELETED), seen.count("gap")) == (1, 1)


async def test_events_come_in_order_once_the_watch_is_set(fake, zk):
    async with zk.events("/a") as events:
        assert await anext(events) == client.Resynced(gap=False)
        fake.tree.put("/a", b"1")
        fake.tree.put("/a", b"2")
        fake.tree.put("/a/b", b"")
        fake.tree.put("/a/b", b"unseen")
        fake.tree.delete("/a/b")
        fake.tree.delete("/a")
        kinds = [(await anext(events)).kind for _ in range(5)]
        with pytest.raises(ValueError, match="another value of `recursive`"):
            zk.events("/a", recursive=True)
    zk.events("/a", recursive=True).stop()
    assert kinds == [CREATED, SET, CHILDREN, CHILDREN, DELETED]


@at_real_servers
async def test_recursive_events_cover_the_whole_subtree(fake):
    async with fake.connect("one:1/app") as inner, inner.events("/", recursive=True) as events:
        assert await anext(events) == client.Resynced(gap=False)
        paths = [f"/{number}" for number in range(50)]
        grow(fake, "/app", "/application", *(f"/app{path}" for path in paths), "/app/0/b")
        zxid = fake.tree.zxid
        assert [(await anext(events)).path for _ in range(51)] == ["/", *paths]
        last = await anext(events)
    assert last == client.Event(CREATED, "/0/b", last.zxid)
    assert last.zxid in (zxid, -1)  # ZooKeeper before 3.9 sends no zxid with an event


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


# With `fill=True`, the differences found after a gap become synthetic events.
@at_real_servers
async def test_changes_within_a_gap_become_synthetic_events(fake, zk):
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


@pytest.mark.coord_only  # the events of ZooKeeper 3.8 have no zxid
async def test_an_event_from_before_a_gap_is_not_repeated(fake, zk):
    async with zk.events("/a", recursive=True, fill=True) as events:
        await anext(events)
        grow(fake, "/a", "/a/b", "/a/b")
        assert await told(events, 3) == "created /a created /a/b set /a/b"
        assert await says_nothing(events, 1)  # meanwhile the client reads the changed znodes
        fake.tree.put("/a", b"")
        await until_quiet()
        async with cut_off(fake):
            grow(fake, "/a/c")
        assert await told(events, 1) == "set /a"  # this event came before the gap
        assert await anext(events) == client.Resynced(gap=True)
        assert await told(events, 1) == "(created /a/c)"


@pytest.mark.coord_only  # the events of ZooKeeper 3.8 have no zxid
async def test_a_gap_is_filled_for_a_single_znode_too(fake, zk):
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
        fake.cut()  # before the client has read the znode again
        assert await anext(events) == client.Resynced(gap=True)
        assert await says_nothing(events)


async def test_servers_without_persistent_watches_have_no_events(fake, zk):
    fake.unknown = {OpCode.ADD_WATCH}
    for fill in (False, True):
        with pytest.raises(client.Unimplemented):
            await anext(zk.events("/a", recursive=True, fill=fill))
