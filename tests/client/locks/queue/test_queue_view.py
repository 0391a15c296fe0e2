"""How the contenders of one client share listings of a queue, and when they need a new one."""

from functools import partial

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import LockLost
from coord.client._locks.queue import queue_view
from coord.client._requests.steps import Run
from tests.client.locks.crowds import distant_clients
from tests.client.recipes.attempts import KAZOOS
from tests.client.support.fake import FakeConnection
from tests.client.support.waiting import is_taken, is_waited_for, until_quiet


async def read_for(seconds, zk, **options):
    async with zk.read_lock("/x", **options):
        await trio.sleep(seconds)


@pytest.mark.parametrize("mishap", ["cancelled", "cut off"])
async def test_readers_that_miss_the_replies_to_their_creates_share_listings(fake, zk, mishap):
    await zk.create("/x")
    async with trio.open_nursery() as nursery:
        if mishap == "cancelled":
            fake.before(OpCode.MULTI, nursery.cancel_scope.cancel)
        else:
            fake.drop_reply(OpCode.MULTI)
        for _ in range(120):
            nursery.start_soon(read_for, 1, zk)
    assert fake.requests[OpCode.GET_CHILDREN2] < 30
    assert fake.tree.names("/x") == []


async def test_a_long_queue_is_listed_less_often_than_readers_come(fake, zk, nursery):
    for _ in range(120):
        nursery.start_soon(read_for, 60, zk)
        await trio.sleep(0.2)
    assert fake.requests[OpCode.GET_CHILDREN2] < 70


async def test_one_of_many_readers_is_not_refused_for_a_writer_that_has_left(zk, other, nursery):
    async with other.write_lock("/x", layout="kazoo"):
        for _ in range(queue_view.FEW + 2):
            nursery.start_soon(partial(read_for, 60, zk, layout="kazoo"))
            await until_quiet()
    await until_quiet()
    assert not await is_taken(zk.read_lock("/x", layout="kazoo", timeout=0))


@pytest.mark.fake_only("connections that a test can patch")
async def test_one_of_many_readers_does_not_enter_by_a_listing_that_lacks_it(
    fake, zk, nursery, monkeypatch
):
    for _ in range(queue_view.FEW + 2):
        nursery.start_soon(read_for, 5, zk)
        await until_quiet()
    before = set(fake.tree.names("/x"))
    delayed = []
    async with trio.open_nursery() as both:
        with monkeypatch.context() as patch:
            patch.setattr(FakeConnection, "send", lambda _self, frame: delayed.append(frame))
            both.start_soon(read_for, 1, zk)  # raises LockLost if it enters without a znode
            await until_quiet()
            for name in set(fake.tree.names("/x")) - before:
                fake.tree.delete(f"/x/{name}")
            assert await is_waited_for(zk.write_lock("/x"), 0.1)  # gives the client a new listing
        fake.connections[0].send(b"".join(delayed))


async def test_one_of_many_readers_waits_for_a_writer_that_has_come_in_between(zk, other, nursery):
    async def hold(lock):
        async with lock:
            await trio.sleep(60)

    for _ in range(queue_view.FEW + 2):
        nursery.start_soon(hold, zk.read_lock("/x"))
        await until_quiet()
    nursery.start_soon(hold, other.write_lock("/x"))
    await until_quiet()
    assert await is_waited_for(zk.read_lock("/x"))


async def test_one_of_many_readers_waits_for_a_writer_at_a_path_that_was_made_again(
    fake, zk, nursery
):
    async def hold(lock):
        with pytest.raises(LockLost):
            async with lock:
                with trio.CancelScope(shield=True):
                    await trio.sleep(60)

    def make_again():
        """Recreate /x, with as many contenders for a write lock as it had children before."""
        names = fake.tree.names("/x")
        for name in names:
            fake.tree.delete(f"/x/{name}")
        fake.tree.delete("/x")
        fake.tree.put("/x", b"")
        for number in range(len(names)):
            fake.tree.put(f"/x/{KAZOOS.format(number)}", b"", owner=99)

    for _ in range(queue_view.FEW + 2):
        nursery.start_soon(hold, zk.read_lock("/x"))
        await until_quiet()
    fake.before(OpCode.MULTI, make_again)  # too late for the client to list the path first
    assert await is_waited_for(zk.read_lock("/x"))


async def test_timeouts_at_many_paths_take_few_listings_along(fake, other):
    paths = [f"/{number}" for number in range(4)]
    for path in paths:
        await other.put(f"{path}/{'x' * 60_000}", b"")
    links = []
    async with distant_clients(fake, 1, 0.01, links) as [far], other.lock_all(paths):
        async with trio.open_nursery() as nursery:
            for path in paths * 25:
                nursery.start_soon(is_taken, far.lock(path, timeout=1))
            await trio.sleep(0.999)
            links[0].received = 0
        assert links[0].received < 40 * 60_000


async def test_waiters_that_share_a_listing_ask_again_if_its_asker_is_cancelled(fake):
    async def ask_until(deadline):
        with trio.move_on_at(deadline):
            await Run(view.listed()).finish()
            answered.append(deadline)

    answered = []
    async with distant_clients(fake, 1, 0.1) as [far], far.lock("/x") as held:
        view = held._own.view
        now = trio.current_time()
        fake.requests.clear()
        async with trio.open_nursery() as nursery:
            for seconds in (0.05, 5, 5, 5):
                nursery.start_soon(ask_until, now + seconds)
                await trio.sleep(0.001)
        assert len(answered) == 3
        assert fake.requests[OpCode.GET_CHILDREN2] == 2
