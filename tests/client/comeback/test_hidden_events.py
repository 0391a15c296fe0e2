"""How holders, waiters and caches catch up with an event that an ACL has hidden from them."""

import pytest
import trio

from coord import client
from tests.client.comeback.mistakes import CLOSED, SHOP, closed_acls, set_acls
from tests.client.support.waiting import enter

PATH = "/shop/x"
HOLDS = {
    "lock": lambda zk: zk.lock(PATH),
    "lock with pings": lambda zk: zk.lock(PATH, prove="ping"),
    "lead": lambda zk: zk.lead(PATH),
    "semaphore": lambda zk: zk.semaphore(PATH, 1),
}


@pytest.fixture
async def shop(servers, root):
    async with servers.connect(auth=SHOP) as zk:
        yield zk


@pytest.mark.parametrize("recipe", HOLDS)
async def test_a_holder_stops_when_its_closed_subtree_is_deleted(root, shop, recipe):
    async def hold():
        async with HOLDS[recipe](shop):
            await trio.sleep(3)
            await set_acls(root, "/shop", CLOSED)
            await root.delete(PATH, recursive=True)
            await trio.sleep_forever()  # a release would notice the loss by itself

    with trio.fail_after(5), pytest.raises(client.LockLost):
        await hold()


@pytest.mark.parametrize("recipe", HOLDS)
async def test_a_waiter_enters_after_a_hidden_release(servers, root, shop, recipe):
    with trio.fail_after(30):
        async with trio.open_nursery() as waiters:
            async with HOLDS[recipe](root):
                waiters.start_soon(enter, HOLDS[recipe](shop))
                await trio.sleep(3)
                await set_acls(root, "/shop", CLOSED)
            async with closed_acls(servers, root):
                await trio.sleep(20)
                assert waiters.child_tasks


async def test_a_waiter_enters_even_if_only_the_locks_path_is_reopened(root, shop):
    with trio.fail_after(10):
        async with trio.open_nursery() as waiters:
            async with root.lock(PATH):
                waiters.start_soon(enter, shop.lock(PATH))
                await trio.sleep(3)
                await set_acls(root, "/shop", CLOSED)
            await root.set_acls(PATH, client.OPEN_ACL)


async def test_a_queues_worker_gets_an_item_that_came_unseen(servers, root, shop):
    with trio.fail_after(30):
        async with trio.open_nursery() as workers:
            workers.start_soon(enter, shop.queue(PATH).claim())
            await trio.sleep(3)
            async with closed_acls(servers, root):
                await root.queue(PATH).put(b"")
                await trio.sleep(20)
                assert workers.child_tasks


async def test_a_holder_keeps_its_lock_if_a_rival_has_joined_unseen(servers, root, shop):
    async with trio.open_nursery() as rivals, shop.lock(PATH) as held:
        await trio.sleep(3)
        async with closed_acls(servers, root):
            rivals.start_soon(enter, root.lock(PATH))
            await trio.sleep(20)
            await root.set_acls(PATH, client.OPEN_ACL)  # its own znode stays closed for now
            await trio.sleep(20)
        await trio.sleep(20)
        held.check()
        assert rivals.child_tasks


async def test_a_holder_keeps_its_lock_if_another_path_is_reopened_long_before(servers, root, shop):
    async with trio.open_nursery() as workers, shop.lock(PATH) as held:
        workers.start_soon(enter, shop.queue("/shop/queue").claim())
        await trio.sleep(3)
        async with closed_acls(servers, root):
            await root.queue("/shop/queue").put(b"")
            await set_acls(root, "/shop/queue", client.OPEN_ACL)
            await trio.sleep(20)
            assert not workers.child_tasks
        await trio.sleep(5)
        held.check()


async def test_a_cache_gets_the_znodes_that_a_late_event_does_not_name(root, shop):
    await root.put(PATH, b"")
    async with shop.cache(PATH) as cache, shop.watch(f"{PATH}/a") as states:
        assert await anext(states) is None
        for name in ("a", "a/child", "sibling"):
            await root.create(f"{PATH}/{name}", acl=CLOSED)
        for name in ("a", "sibling"):
            await set_acls(root, f"{PATH}/{name}", client.OPEN_ACL)
        tree = await cache.wait_until(lambda tree: "/a" in tree)
        assert sorted(tree) == ["/", "/a", "/a/child", "/sibling"]


async def test_a_late_deletion_leaves_no_orphan_in_a_cache(root, shop):
    await root.put(f"{PATH}/a/child", b"")
    async with shop.cache(PATH) as cache, shop.watch(f"{PATH}/a") as states:
        await anext(states)
        await set_acls(root, f"{PATH}/a", CLOSED)
        await root.delete(f"{PATH}/a", recursive=True)
        assert list(await cache.wait_until(lambda tree: "/a" not in tree)) == ["/"]


@pytest.mark.parametrize("private_seconds", [0, 30])
@pytest.mark.parametrize("folder", [PATH, f"{PATH}/folder"])
async def test_a_cache_sees_a_znode_that_was_created_private_and_then_shared(
    root, shop, folder, private_seconds
):
    await root.put(f"{PATH}/folder", b"")
    async with shop.cache(PATH) as cache:
        for name in ("a", "a/child"):
            await root.create(f"{folder}/{name}", b"1", acl=CLOSED)
        await root.create(
            f"{folder}/sibling"
        )  # the cache reads the folder's Stat, which counts both
        await trio.sleep(private_seconds)
        await set_acls(root, f"{folder}/a", client.OPEN_ACL)
        with trio.fail_after(30):
            tree = await cache.wait_until(lambda tree: f"{folder}/a".removeprefix(PATH) in tree)
        assert tree[f"{folder}/a/child".removeprefix(PATH)].data == b"1"
