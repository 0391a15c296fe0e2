"""`zk.cache` keeps a local copy of a subtree that shows the servers' state at one moment.

The copy follows changes, stays readable during a disconnection, and catches up afterwards.
"""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._base.znodes import stat_of
from tests.client.conftest import at_real_servers
from tests.client.support.fake_znodes import grow
from tests.client.support.waiting import cut_off, until_quiet


@pytest.fixture(params=["one watch", "many watches"])
def servers(request, fake):
    """The fake ensemble with the znodes /svc and /svc/a, with and without recursive watches."""
    if request.param == "many watches":
        fake.unknown = {OpCode.ADD_WATCH}
    grow(fake, "/svc", "/svc/a")
    return fake


async def test_a_cache_begins_with_the_whole_subtree(servers, zk):
    grow(servers, "/svc/b", "/svc/a/1", "/service")
    async with zk.cache("/svc") as cache:
        assert list(cache) == ["/", "/a", "/a/1", "/b"]
        assert cache["/a/1"].data == b"/svc/a/1"
        assert cache["/"].stat.num_children == 2
        assert cache.children() == ["a", "b"]
        assert cache.children("/b") == cache.children("/none") == []
        assert "/none" not in cache
        with pytest.raises(KeyError):
            cache["/none"]
        assert cache.zxid == servers.tree.zxid
        assert cache.stale_since is None


async def test_a_cache_reads_more_names_than_fit_into_one_request(fake, zk):
    names = [f"{number:04d}".zfill(2000) for number in range(600)]
    grow(fake, "/wide", *(f"/wide/{name}" for name in names))
    async with zk.cache("/wide") as cache:
        assert cache.children() == names
    assert fake.requests[OpCode.CREATE_SESSION] == 1


@at_real_servers
async def test_a_cache_follows_changes_and_their_parents(servers, zk):
    async with zk.cache("/svc") as cache:
        grow(servers, "/svc/a/1", "/svc/a/1/x")
        servers.tree.put("/svc/a", b"new")
        await cache.sync()
        assert cache["/a"].data == b"new"
        assert cache.children("/a/1") == ["x"]
        assert cache["/a"].stat.num_children == 1
        servers.tree.delete("/svc/a/1/x")
        servers.tree.delete("/svc/a/1")
        await cache.sync()
        assert list(cache) == ["/", "/a"]
        assert cache["/a"].stat == stat_of(servers.tree["/svc/a"].stat)
        stat = await zk.create("/other", include_data=True)
        await cache.sync()
        assert cache.zxid >= stat[1].czxid, "a sync waits for what was written anywhere"


async def test_a_missing_root_is_an_empty_cache_until_it_comes(servers, zk):
    async with zk.cache("/none") as cache:
        assert len(cache) == 0
        grow(servers, "/none", "/none/a")
        await cache.sync()
        assert list(cache) == ["/", "/a"]
        servers.tree.delete("/none/a")
        servers.tree.delete("/none")
        await cache.sync()
        assert len(cache) == 0
        grow(servers, "/none")
        assert list(await cache.wait_until(bool)) == ["/"]


async def test_a_cache_of_the_root_omits_the_zookeeper_subtree(servers, zk):
    grow(servers, "/zookeeper", "/zookeeper/quota")
    async with zk.cache("/") as cache:
        for path in ("/zookeeper/config", "/b"):
            grow(servers, path)
            await cache.sync()
        assert list(cache) == ["/", "/b", "/svc", "/svc/a"]


@pytest.mark.parametrize("expires", [False, True])
async def test_a_disconnected_cache_keeps_its_state_and_reports_its_age(servers, zk, expires):
    async with zk.cache("/svc") as cache:
        await trio.sleep(1)
        async with cut_off(servers):
            servers.tree.delete("/svc/a")
            if expires:
                servers.expire(zk.session.id)
            await trio.sleep(2)
            assert list(cache) == ["/", "/a"]
            assert trio.current_time() - cache.stale_since >= 3  # since the last reply
        for expected in (["/"], ["/", "/b"]):
            await cache.sync()
            assert list(cache) == expected
            grow(servers, "/svc/b")


async def test_a_cache_that_lags_claims_neither_a_later_time_nor_a_later_zxid(fake, zk):
    grow(fake, "/svc")
    async with zk.cache("/svc") as cache:
        fake.mute, began = {OpCode.GET_DATA, OpCode.ADD_WATCH}, trio.current_time()
        for data in (b"1", b"2"):
            fake.tree.put("/svc", data)
            await trio.sleep(1)
        assert cache.stale_since == began
        fake.cut()
        await zk.sync()
        assert cache.zxid < fake.tree["/svc"].mzxid


async def test_after_a_gap_unchanged_data_are_not_read_again(fake, zk):
    grow(fake, "/svc", *(f"/svc/{n}" for n in range(20)))
    async with zk.cache("/svc") as cache:
        before = fake.requests[OpCode.GET_DATA]
        async with cut_off(fake):
            fake.tree.put("/svc/7", b"new")
        await cache.sync()
        assert cache["/7"].data == b"new"
        assert fake.requests[OpCode.GET_DATA] - before == 1


@at_real_servers
async def test_a_transaction_is_seen_as_a_whole_or_not_at_all(servers, zk):
    async def write_pairs():
        for number in range(30):
            async with zk.transaction() as pair:
                pair.set_data("/svc/a", b"%d" % number)
                pair.set_data("/svc", b"%d" % number)

    async with zk.cache("/svc") as cache, trio.open_nursery() as nursery:
        nursery.start_soon(write_pairs)
        async for tree in cache.states():
            if tree["/a"].data == b"/svc/a":
                continue
            assert tree["/a"].data == tree["/"].data
            if tree["/a"].data == b"29":
                break


async def test_a_state_of_a_cache_may_be_waited_for(fake, zk):
    grow(fake, "/svc")
    async with zk.cache("/svc") as cache:
        assert await cache.wait_until(lambda tree: "/" in tree) == cache.snapshot()
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def wait():
                tree = await cache.wait_until(lambda tree: len(tree.children()) == 3)
                assert tree.children() == ["a", "b", "c"]

            for name in "abc":
                await until_quiet()
                grow(fake, f"/svc/{name}")
        with pytest.raises(ZeroDivisionError):
            await cache.wait_until(lambda tree: 1 / 0)
    with pytest.raises(client.ClientClosed):
        await cache.wait_until(lambda tree: len(tree.children()) == 4)


async def test_a_root_that_may_not_be_read_ends_the_block(fake, zk):
    async def refuse_change(cache, path):
        # At its first event without a zxid, a cache reads the server's abilities. This write gets
        # that read out of the way.
        fake.tree.put(path, b"")
        await cache.sync()
        fake.refuse_next(OpCode.GET_DATA, client.NoAuth.code)
        fake.tree.put(path, b"secret")

    fake.refuse_next(OpCode.GET_DATA, client.NoAuth.code)
    with pytest.raises(client.NoAuth):
        await zk.cache("/svc").__aenter__()
    grow(fake, "/svc", "/svc/a")
    with pytest.raises(client.NoAuth):
        async with zk.cache("/svc") as cache:
            await refuse_change(cache, "/svc")
            await trio.sleep_forever()
    async with zk.cache("/svc") as cache:
        await refuse_change(cache, "/svc/a")  # an unreadable znode below the root is left out
        await cache.sync()
        assert list(cache) == ["/"]


async def test_a_task_that_waits_for_a_state_hears_of_the_end_of_the_block(zk):
    async def wait(cache):
        with pytest.raises(client.ClientClosed):
            await cache.wait_until(len)

    async with trio.open_nursery() as outside, zk.cache("/c") as cache:
        outside.start_soon(wait, cache)
        await until_quiet()


async def test_a_sync_after_a_reconnect_does_not_trust_the_zxid_of_the_old_state(fake, zk):
    await zk.create("/c/a/b/c", b"old", makepath=True)
    async with zk.cache("/c") as cache:
        cache._feed.mirror.zxid = 1 << 60  # like a zxid from the ensemble before a migration
        fake.cut()
        fake.tree.put("/c/a/b/c", b"new")
        await cache.sync()
        assert cache["/a/b/c"].data == b"new"


async def test_a_loop_over_the_states_does_not_copy_the_cache(zk):
    await zk.put_many({f"/a/{n}": b"0" for n in range(100)})
    async with zk.cache("/a") as cache:
        nodes, trees = cache._feed.mirror.nodes, []
        async for tree in cache.states():
            trees.append(tree)
            if len(trees) == 4:
                break
            await zk.set("/a/7", b"%d" % len(trees))
        assert [tree["/7"].data for tree in trees] == [b"0", b"1", b"2", b"3"]
        assert cache._feed.mirror.nodes is nodes


async def test_a_cache_keeps_nothing_of_a_parent_that_has_gone(zk):
    await zk.create("/a/b/c", makepath=True)
    async with zk.cache("/a") as cache:
        await zk.delete("/a/b", recursive=True)
        await cache.sync()
        assert cache.snapshot()._nodes.names == {}


async def test_a_cache_on_an_old_server_removes_the_watches_that_only_it_needed(fake, zk):
    fake.unknown = {OpCode.ADD_WATCH}
    for path in ("/a", "/a/b", "/a/c"):
        fake.tree.put(path, b"")
    async with zk.watch("/a/c") as states:
        async with zk.cache("/a"):
            await anext(states)
            assert fake.connections[-1].watched() == {"/a", "/a/b", "/a/c"}
        await trio.sleep(2)
        assert fake.connections[-1].watched() == {"/a/c"}
