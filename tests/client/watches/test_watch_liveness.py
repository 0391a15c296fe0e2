"""Watches when events fail to arrive: outages, changes hidden by an ACL, and revoked rights.

The tests also check that watches hide the marks of an update, which are its temporary znodes.
"""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._settings.releases import watch_releases
from tests.client.conftest import at_real_servers
from tests.client.support.acls import ANN, MINE
from tests.client.support.fake_znodes import grow
from tests.client.support.waiting import cut_off, says_nothing, until_quiet

BOUND_SECONDS = 20

KINDS = {
    "watch": lambda zk: zk.watch("/app"),
    "children": lambda zk: zk.watch_children("/app"),
    "tree": lambda zk: zk.watch_tree("/app"),
    "releases": lambda zk: watch_releases(zk, "/app"),
    "events": lambda zk: zk.events("/app"),
    "filled events": lambda zk: zk.events("/app", recursive=True, fill=True),
    "members": lambda zk: zk.members("/app"),
    "observe": lambda zk: zk.observe("/app"),
    "config": lambda zk: zk.config("/app", int),
}


@pytest.mark.parametrize("kind", KINDS)
async def test_every_kind_of_watch_says_since_when_it_is_cut_off(fake, zk, kind):
    grow(fake, "/app")

    async def follow():
        async for _ in states:
            pass

    async with KINDS[kind](zk) as states, trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await trio.sleep(1)
        assert states.stale_since is None
        async with cut_off(fake):
            await trio.sleep(2)
            assert states.stale_since <= trio.current_time() - 2
        await trio.sleep(5)
        assert states.stale_since is None
        nursery.cancel_scope.cancel()


async def written_unseen(ann, path, write):
    await ann.set_acls(path, MINE)
    await write()
    await ann.set_acls(path, client.OPEN_ACL)


@pytest.fixture
async def ann(fake):
    grow(fake, "/app", "/app/a")
    async with fake.connect(auth=ANN) as ann:
        yield ann


async def test_a_watch_finds_a_write_that_it_could_not_read_and_hears_the_next(zk, ann):
    async with zk.watch("/app") as states, zk.watch_children("/app") as names:
        await anext(states), await anext(names)
        await written_unseen(ann, "/app", lambda: ann.set("/app", b"unseen"))
        await written_unseen(ann, "/app", lambda: ann.create("/app/b"))
        with trio.fail_after(2 * BOUND_SECONDS):
            assert (await anext(states)).data == b"unseen"
            assert await anext(names) == ["a", "b"]
        await ann.set("/app", b"next")
        with trio.fail_after(1):
            assert (await anext(states)).data == b"next"


@pytest.mark.parametrize("kind", ["watch", "children", "tree"])
async def test_a_watch_that_may_no_longer_read_says_so(zk, ann, kind):
    async with KINDS[kind](zk) as states:
        await anext(states)
        await ann.set_acls("/app", MINE)
        with trio.fail_after(BOUND_SECONDS), pytest.raises(client.NoAuth):
            await anext(states)
        assert states.stale_since is not None


async def test_a_cache_finds_changes_and_rights_that_sent_no_event(zk, ann):
    async with zk.cache("/app") as cache:
        await written_unseen(ann, "/app/a", lambda: ann.set("/app/a", b"unseen"))
        with trio.fail_after(BOUND_SECONDS):
            await cache.wait_until(lambda tree: tree["/a"].data == b"unseen")
        await ann.create("/app/b", acl=MINE)
        await trio.sleep(BOUND_SECONDS)
        await ann.set_acls("/app/b", client.OPEN_ACL)
        with trio.fail_after(BOUND_SECONDS):
            await cache.wait_until(lambda tree: "/b" in tree)


@pytest.mark.fake_only("a tree in which no earlier test's session expires")
async def test_watches_check_nothing_while_nobody_writes(fake, zk):
    grow(fake, "/app", "/other")
    async with zk.cache("/app"), zk.watch("/other") as states:
        await anext(states)
        assert await says_nothing(states, BOUND_SECONDS)
        before = fake.requests[OpCode.EXISTS]
        assert await says_nothing(states, 60)
        assert fake.requests[OpCode.EXISTS] == before


@at_real_servers
async def test_a_cache_hears_changes_after_reconnects_beside_a_watch_of_its_root(fake, zk):
    """A cache still gets events if the same client also has a one-time watch on its root.

    ZooKeeper 3.8 replaces the cache's persistent watch by the one-time watch if that is set second,
    as may happen after a reconnect.
    """
    grow(fake, "/app", "/app/rate")

    async def follow():
        async for _ in zk.watch("/app"):
            pass

    async with zk.cache("/app") as cache, trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        for number in range(8):
            await until_quiet()
            async with cut_off(fake):
                pass
            await cache.sync()
            await until_quiet()
            await zk.set("/app/rate", b"%d" % number)
            await cache.sync()
            assert cache["/rate"].data == b"%d" % number
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("kind", ["children", "tree", "filled events", "members"])
async def test_no_watch_shows_the_marks_of_an_update(fake, zk, other, kind):
    fake.tree.put("/app", b"1")
    seen = []

    async def follow():
        async for state in KINDS[kind](zk):
            seen.append(repr(dict(state) if kind == "tree" else state))  # noqa: PERF401

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await until_quiet()
        fake.mute = {OpCode.DELETE}
        await other.typed("/app", int).update(lambda old: old + 1)
        await until_quiet()
        assert fake.tree.names("/app")
        nursery.cancel_scope.cancel()
    assert "op-" not in "".join(seen)
    assert len(seen) == 1 or kind not in ("children", "members")


@pytest.mark.parametrize("lost", ["drop_request", "drop_reply"])
async def test_no_mark_stays_after_a_broken_connection(fake, zk, lost):
    fake.tree.put("/app", b"1")
    getattr(fake, lost)(OpCode.DELETE)
    await zk.typed("/app", int).update(lambda old: old + 1)
    await trio.sleep(5)
    assert (fake.tree["/app"].data, fake.tree.names("/app")) == (b"2", [])
