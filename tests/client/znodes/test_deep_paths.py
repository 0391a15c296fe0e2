"""The client handles paths that have more levels than Python's recursion limit has frames."""

import sys
from contextlib import suppress

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import Acl, Id, LockLost, NoChildrenForEphemerals, Permission
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import MANY_LEVELS
from tests.client.flavours.trio_adapter import through, way
from tests.client.support.slow_line import SlowLine

FRAMES = 200
DEEP = "/a" * (FRAMES + 50)


@pytest.fixture(autouse=True)
def few_frames():
    """Lower Python's recursion limit from 1,000, to keep the paths short and the tests quick."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(FRAMES)
    yield
    sys.setrecursionlimit(before)


@pytest.mark.parametrize("flavour", ["threads", "asyncio"])
async def test_missing_ancestors_are_made_in_every_flavour(zk, flavour, beside_threads):
    async with way(flavour) as detour:
        assert await through(detour, zk).create(DEEP, makepath=True) == DEEP


async def test_many_missing_levels_cost_few_round_trips(servers):
    line = SlowLine(servers)
    path = ("/" + "a" * 99) * 250
    async with line.connect() as zk:
        line.delay = 1.0
        began = trio.current_time()
        await zk.ensure_path(path)
        assert trio.current_time() - began < 100  # one level at a time would take 500 s
        assert await zk.exists(path)


async def test_the_pipeline_leaves_out_the_levels_that_exist(servers):
    async with servers.connect() as zk:
        await zk.ensure_path(DEEP)
        before = (await zk.set("/a", b"")).mzxid
        await zk.ensure_path(DEEP + "/b" * 20)
        writes = (await zk.set("/a", b"")).mzxid - before
        assert writes < 20 + 3 * MANY_LEVELS  # failed creates take a zxid too


async def test_the_pipeline_gives_each_level_its_acl_and_hides_no_refusal(zk):
    acl = [Acl(Permission.READ | Permission.CREATE, Id("world", "anyone"))]
    await zk.ensure_path(DEEP, acl)
    assert [list((await zk.get_acls(each))[0]) for each in ("/a", "/a" * 99, DEEP)] == [acl] * 3
    await zk.create("/a/leaf", ephemeral=True)
    with pytest.raises(NoChildrenForEphemerals):
        await zk.ensure_path(f"/a/leaf{DEEP}")


async def test_a_holder_makes_deep_paths_only_while_it_holds(zk, other):
    async with zk.lock("/lock") as held:
        await held.client.ensure_path(DEEP)
    with pytest.raises(LockLost):
        await held.client.ensure_path(f"/late{DEEP}")
    assert await other.exists(DEEP)
    assert not await other.exists("/late")


async def test_a_deep_tree_is_made_read_and_deleted(zk):
    async with zk.lock(DEEP):
        await zk.put(f"{DEEP}/b/c", b"deep")
    async with zk.cache("/a") as cache:
        assert cache[f"{DEEP[2:]}/b/c"].data == b"deep"
    await zk.delete("/a", recursive=True)
    assert await zk.exists("/a") is None


async def test_a_reply_wakes_no_task_that_ran_out_of_frames_as_it_began_to_wait(autojump_clock):
    async def wait(pending, depth):
        await (wait(pending, depth - 1) if depth else pending.settled())

    for depth in range(FRAMES):
        pending = Pending(OpCode.SYNC, None)
        with trio.move_on_after(1), suppress(RecursionError):
            await wait(pending, depth)
        pending.settle(TimeoutError())
        began = trio.current_time()
        await trio.sleep(1)
        assert trio.current_time() == began + 1
