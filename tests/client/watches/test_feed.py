"""The reads that keep a cache or a watched tree current, across reconnects."""

from functools import partial

import trio

from coord import client
from coord.base.wire.numbers import EventType, OpCode
from coord.client._session.listeners import Change
from coord.client._watches import mirror
from coord.client._watches.feed import READS_MIN
from tests.client.support.waiting import leave, until_quiet


async def test_a_cache_is_stale_until_a_read_of_the_change_is_answered(fake, zk):
    await zk.create("/c", b"old")
    async with zk.cache("/c") as cache:
        kept, stale_since = cache.snapshot(), []
        fake.refuse_next(OpCode.GET_DATA, client.ThrottledOp.code)
        fake.before(OpCode.GET_DATA, lambda: stale_since.append(cache.stale_since))
        changed_at = trio.current_time()
        fake.tree.put("/c", b"new")
        await trio.sleep(1)
        assert (stale_since, cache.stale_since) == ([changed_at], None)
        assert (kept["/"].data, cache["/"].data) == (b"old", b"new")


async def test_a_cache_that_is_cut_off_again_while_it_reads_is_as_old_as_before(fake, zk):
    await zk.create("/c")
    async with zk.cache("/c") as cache:
        fake.drop_request(OpCode.GET_CHILDREN2, then=partial(leave, fake, 3))
        leave(fake, 2)
        await until_quiet()
        since = cache.stale_since
        await trio.sleep(4.5)
        assert since is not None
        assert cache.stale_since == since


async def test_after_a_reconnect_a_cache_begins_with_few_reads_again(fake, zk):
    await zk.put_many({f"/c/{number}": b"" for number in range(100)})
    async with zk.cache("/c") as cache:
        assert cache._feed._reads_max > READS_MIN
        leave(fake, 2)
        await until_quiet()
        assert cache._feed._reads_max == READS_MIN


async def test_a_cache_that_starts_over_while_it_reads_shows_whole_states(fake, zk, monkeypatch):
    monkeypatch.setattr(mirror, "NEEDS_MAX", -100)  # each change now makes the mirror start over
    await zk.put_many({f"/c/{number}": b"" for number in range(10)})
    async with zk.cache("/c") as cache, trio.open_nursery() as nursery:

        async def watch():
            async for tree in cache.states():
                assert len(tree) == 11

        nursery.start_soon(watch)
        fake.before(OpCode.GET_DATA, partial(fake.tree.put, "/c/1", b"new"))
        fake.tree.put("/c/0", b"new")
        await until_quiet()
        assert (cache["/0"].data, cache["/1"].data, cache.stale_since) == (b"new", b"new", None)
        nursery.cancel_scope.cancel()


async def test_a_reply_from_before_the_loss_of_a_watch_publishes_no_part_of_a_tree(fake, zk):
    await zk.create("/a/b", makepath=True)
    fake.before(OpCode.GET_DATA, lambda: zk._calls.watches.disturb("/a"))
    async with zk.watch_tree("/a") as trees:
        assert list(await anext(trees)) == ["/", "/b"]


async def test_zookeepers_events_without_a_zxid_do_not_make_a_cache_start_over(fake, zk):
    await zk.create("/c")
    async with zk.cache("/c") as cache:
        feed = cache._feed
        era = feed.mirror.era
        # the server's abilities, read only once
        fake.refuse_next(OpCode.GET_DATA, client.NoNode.code)
        for _ in range(2):
            feed.push(Change(EventType.NODE_DATA_CHANGED, "/c", -1))
            await until_quiet()
        assert (feed.mirror.era, list(cache.snapshot()), cache.stale_since) == (era, ["/"], None)
