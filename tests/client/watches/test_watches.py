"""Watches are iterators of states: the current one at once, then the latest after each change.

Some tests name a failure that watches of other ZooKeeper libraries are known to have.
"""

import gc
import threading
from contextlib import AsyncExitStack
from functools import partial

import attrs
import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.conftest import at_real_servers
from tests.client.support.fake_znodes import grow
from tests.client.support.slow_line import SlowLine
from tests.client.support.waiting import cut_off, says_nothing, until_quiet

REPLIES = 12
"""A test makes an event arrive with each of a client's first replies in turn, up to this many.

The number is meant to exceed the replies that a case gets before it begins to wait.
"""


# States.
@at_real_servers
async def test_children_come_sorted_and_again_after_each_change(fake, zk):
    """The watch also survives when the parent is deleted and created again.

    In some other libraries, that silently ends the watch.
    """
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
    """The new znode has the same version and data as the old one, but the watch still yields it.

    Some other libraries see no change here.
    """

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
    """The watch yields a change that comes after an event, just before the znode is read again.

    Some other libraries lose a change between their read and their new watch.
    """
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
async def test_a_reconnect_yields_a_state_only_if_the_znode_has_changed(fake, zk, expires):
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
    """If reading a changed znode fails or is cancelled, the next `anext` still yields the change.

    In some other libraries, a watch that could not be set again was simply gone.
    """
    async with getattr(zk, kind)("/a") as states:
        await anext(states)
        # A first event without a zxid makes the client read the server's abilities.
        fake.tree.put("/a", b"first")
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
        assert not states._waiter.is_raised
        await zk.create("/a", b"1")
        assert states._waiter.is_raised


@pytest.mark.parametrize(
    ("kind", "opcode"), [("watch", OpCode.GET_DATA), ("watch_children", OpCode.GET_CHILDREN2)]
)
async def test_an_event_right_behind_the_reply_that_set_its_watch_is_heard(fake, zk, kind, opcode):
    # A client that begins to wait only after it has handled the reply misses the event, and waits
    # for ever. The reply and the event are sent together if the change comes before the reply is
    # written, which happens every other time.
    async def change():
        grow(fake, "/a", f"/a/{fake.tree.zxid}")

    grow(fake, "/a")
    for _ in range(20):
        async with getattr(zk, kind)("/a") as states:
            fake.before(opcode, lambda: fake.start_soon(change))
            with trio.fail_after(5):
                assert await anext(states) != await anext(states)


async def test_leaving_a_loop_or_giving_up_a_wait_removes_the_watch(fake, zk):
    """No watch stays at the server or in the client after a `break` or a timeout.

    In some other libraries, each wait that timed out leaked a watch.
    """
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


@pytest.mark.parametrize("kind", ["watch", "config"])
async def test_a_watch_in_a_reference_cycle_stops_when_another_thread_collects_it(fake, zk, kind):
    fake.tree.put("/a", b"1")
    cycle = [zk.watch("/a") if kind == "watch" else zk.config("/a", int)]
    cycle.append(cycle)
    await anext(cycle[0])
    await until_quiet()
    (connection,) = fake.connections
    assert connection.watched()
    del cycle
    collector = threading.Thread(target=gc.collect)
    collector.start()
    collector.join()
    await trio.sleep(2)
    assert not connection.watched()


async def test_a_child_that_came_and_went_makes_a_new_state_with_the_same_names(zk):
    await zk.create("/a")
    async with zk.watch_children("/a") as states:
        assert await anext(states) == []
        await zk.delete(await zk.create("/a/b"))
        assert not await says_nothing(states)


async def test_closing_a_watch_ends_its_loop_in_another_task(zk):
    async def follow():
        assert [state async for state in states] == [None]

    states = zk.watch("/none")
    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow)
            await until_quiet()
            await states.aclose()


@attrs.frozen
class Rate:
    rate: int


async def until(iteration, is_wanted):
    async for state in iteration:
        if is_wanted(state):
            return


async def cached(zk):
    async with zk.cache("/a") as cache:
        await cache.wait_until(lambda tree: "/new" in tree)


async def discovered(zk):
    async with zk.discover("/a") as service:
        await service.wait()


async def enter(block):
    async with block:
        pass


def written(other, _held):
    return other.set("/a", b'{"rate": 2}')


def added(other, _held):
    return other.create("/a/new", client.Instance("a:1").encode())


def released(_other, held):
    return held.aclose()


def behind(hold):
    return (lambda zk: enter(hold(zk))), released, hold


CASES = {
    "watch": (lambda zk: until(zk.watch("/a"), lambda node: b"2" in node.data), written, None),
    "missing": (lambda zk: until(zk.watch("/a/new"), bool), added, None),
    "config": (lambda zk: until(zk.config("/a", Rate), Rate(2).__eq__), written, None),
    "children": (lambda zk: until(zk.watch_children("/a"), bool), added, None),
    "tree": (lambda zk: until(zk.watch_tree("/a"), lambda tree: "/new" in tree), added, None),
    "members": (lambda zk: until(zk.members("/a"), bool), added, None),
    "cache": (cached, added, None),
    "discover": (discovered, added, None),
    "observe": (
        lambda zk: until(zk.observe("/x"), lambda leader: leader is None),
        released,
        lambda zk: zk.lead("/x"),
    ),
    "barrier": (lambda zk: zk.barrier("/x").wait(), released, lambda zk: zk.barrier("/x").closed()),
    "claim": (
        lambda zk: enter(zk.queue("/x").claim()),
        lambda other, _held: other.queue("/x").put(b""),
        None,
    ),
    "lock": behind(lambda zk: zk.lock("/x")),
    "kazoo's lock": behind(lambda zk: zk.lock("/x", layout="kazoo")),
    "semaphore": behind(lambda zk: zk.semaphore("/x", 1)),
    "curator's semaphore": behind(lambda zk: zk.semaphore("/x", 1, layout="curator")),
    "lease": behind(lambda zk: zk.lease("/x", 600)),
    "member": behind(lambda zk: zk.member("/x", name="me")),
}


async def change_at(line, number, change):
    line.delay = 0.1
    await trio.sleep(0.1 * number + 0.05)
    line.is_open = trio.Event()
    await change()
    await trio.sleep(0.1)
    line.is_open.set()


@pytest.mark.parametrize(("wait", "change", "hold"), CASES.values(), ids=CASES)
async def test_an_event_that_arrives_with_a_reply_is_noticed_at_once(servers, wait, change, hold):
    line = SlowLine(servers)
    async with servers.connect() as other:
        for number in range(REPLIES):
            await other.create("/a", b'{"rate": 1}')
            line.delay = 0
            async with line.connect() as zk, trio.open_nursery() as nursery:
                async with AsyncExitStack() as held:
                    if hold is not None:
                        await held.enter_async_context(hold(other))
                    nursery.start_soon(wait, zk)
                    await change_at(line, number, partial(change, other, held))
                nursery.cancel_scope.deadline = trio.current_time() + 4
            assert not nursery.cancel_scope.cancelled_caught, f"missed at reply {number}"
            for name in {"a", "x"} & set(await other.get_children("/")):
                await other.delete(f"/{name}", recursive=True)
