"""go-zookeeper's Lock beside ours: never both inside, and what it leaves holds nobody up.

`GoLock` does what its `lock.go` does, request by request. `flavours/test_beside_go.py` has the real
one.
"""

import itertools

import pytest
import trio

from coord.client.recipes.layouts import ELECTIONS, LOCKS, SHARED
from coord.wire.errors import NoNode
from tests.client.waiting import is_taken, is_waited_for, until_quiet

LIKE_A_UUID = "0123456789ab4def8123456789ab"
"""One of 64 markers of Go's looks as those do that released clients give in the layout "zk"."""

holds = pytest.mark.parametrize("hold", ["lock", "write_lock", "read_lock", "lead"])


class GoLock:
    """One try of a Go program."""

    _tries = itertools.count()

    def __init__(self, zk, marker="f" * 28):
        self.zk = zk
        self.path = f"/x/_c_{marker}{next(self._tries) % 65536:04x}-lock-"

    @staticmethod
    def number(name):
        return int(name.rpartition("lock-" if "lock-" in name else "__")[2])

    async def join(self):
        await self.zk.ensure_path("/x")
        self.path = await self.zk.create(self.path, ephemeral=True, sequence=True)
        return self

    async def wait(self):
        """Whether it holds; False for the error after which its znode stays."""
        while True:
            try:
                names = {self.number(name): name for name in await self.zk.get_children("/x")}
            except ValueError:
                return False
            ahead = [number for number in names if number < self.number(self.path)]
            if not ahead:
                return True
            async for znode in self.zk.watch(f"/x/{names[max(ahead)]}"):
                if znode is None:
                    break

    async def lock(self):
        await self.join()
        return await self.wait()


@holds
@pytest.mark.parametrize("marker", ["f" * 28, LIKE_A_UUID])
async def test_a_try_that_failed_leaves_with_our_holder(fake, zk, other, hold, marker, caplog):
    await zk.ensure_path("/x")
    async with getattr(zk, hold)("/x"):
        assert not await GoLock(other, marker).lock()
    assert fake.tree.names("/x") == []
    assert 'use the layout "zk"' in caplog.text
    assert await GoLock(other).lock()


@holds
async def test_a_holder_of_go_is_waited_for_and_those_that_fail_behind_it_are_not(
    zk, other, nursery, hold
):
    first = GoLock(other)
    assert await first.lock()
    for marker in ("f" * 28, LIKE_A_UUID, "f" * 28):
        nursery.start_soon((await GoLock(other, marker).join()).wait)
    assert await is_taken(getattr(zk, hold)("/x", wait=False))
    assert await is_waited_for(getattr(zk, hold)("/x"), 60)
    began = trio.current_time()

    async def unlock():
        await trio.sleep(30)
        await other.delete(first.path)

    nursery.start_soon(unlock)
    async with getattr(zk, hold)("/x"):
        assert 30 <= trio.current_time() - began < 32


async def test_a_program_that_tries_again_and_again_holds_nobody_up(fake, zk, other, nursery):
    async def insist():
        while not await GoLock(other).lock():  # noqa: ASYNC110  (so the program does)
            await trio.sleep(0.03)
        raise AssertionError("it cannot pass its own znodes")

    async with trio.open_nursery() as go:
        async with zk.lock("/x"):
            go.start_soon(insist)
            await trio.sleep(10)
            assert len(fake.tree.names("/x")) < 120, "of 333 tries, those of the last 3 s"
        await trio.sleep(5)
        go.cancel_scope.cancel()
    assert not await is_taken(zk.lock("/x", wait=False))
    assert not await is_taken(zk.lock("/x", layout="zk", wait=False))


async def test_a_holder_does_not_keep_them_for_its_end_as_it_may_be_killed(fake, zk, other):
    async with zk.lock("/x"):
        await trio.sleep(60)
        stray = GoLock(other)
        assert not await stray.lock()
        await trio.sleep(3)
        with pytest.raises(NoNode):
            await other.get(stray.path)


async def test_a_go_program_that_looks_late_does_not_go_in_unseen(zk, other, nursery):
    async def look_late(go):
        await trio.sleep(0.4)
        assert not await go.wait()

    async with zk.lock("/x"):
        nursery.start_soon(look_late, await GoLock(other).join())


async def test_the_layout_zk_keeps_its_place_among_ours(fake, zk, other, nursery):
    order = []

    async def contend(layout):
        async with fake.connect() as own, own.lock("/x", layout=layout):
            order.append(layout)
            await trio.sleep(5)

    layouts = ["zk", "zk", "coord", "zk", "coord"]
    async with trio.open_nursery() as all_of_them, zk.lock("/x"):
        for layout in layouts:
            all_of_them.start_soon(contend, layout)
            await until_quiet()
        await trio.sleep(10)
    assert order == layouts


async def test_a_released_client_of_the_layout_zk_is_not_taken_for_one_that_failed(zk, other):
    first, second = GoLock(other), GoLock(other, LIKE_A_UUID)
    await first.join()
    await second.join()
    async with trio.open_nursery() as nursery:

        async def hand_over():
            await trio.sleep(1)
            await other.delete(first.path)

        nursery.start_soon(hand_over)
        assert await is_waited_for(zk.lock("/x"), 60)
    assert await other.exists(second.path)


@pytest.mark.parametrize("table", [LOCKS, SHARED, ELECTIONS])
def test_curator_sorts_the_names_that_it_does_not_know_behind_every_number(table):
    layout = table["coord"]
    names = [name for _ in range(100) for name in layout.names("write", layout.marker(), 1)]
    assert min(names) > "2147483647"
