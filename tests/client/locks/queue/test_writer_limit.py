"""How many writers of one client may join a lock's queue, and which goes next at that limit."""

from contextlib import suppress
from itertools import count

import pytest
import trio

from coord import client
from coord.client._locks.queue.writer_limit import (
    JAM_SECONDS,
    JOINING_MAX,
    LISTING_BYTES_MAX,
    WRITERS_MAX,
    WriterLimit,
)
from tests.client.locks.crowds import Crowd, distant_clients
from tests.client.locks.holds import CONTENDING
from tests.client.locks.occupancy import Occupancy
from tests.client.support.waiting import contenders, enter, is_taken, until_quiet


async def fill_listing(zk, size):
    """Give the lock /x children that are no contenders, with a listing of about `size` bytes."""
    for number in range(size // 400):
        await zk.put(f"/x/{number:x<396}", b"")


async def set_quota(zk, znodes):
    await zk.create("/x")
    await zk.put("/zookeeper/quota/x/zookeeper_limits", b"countHardLimit=%d" % znodes)
    await zk.put("/zookeeper/quota/x/zookeeper_stats", b"")


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
async def test_a_client_that_is_alone_again_returns_to_one_contender(zk, other, layout):
    async def keep_locking():
        for _ in range(4):
            async with zk.lock("/x", layout=layout):
                await trio.sleep(0.01)
                waiting.append(len((await zk.describe_lock("/x", layout=layout)).waiting))

    waiting = []
    async with trio.open_nursery() as nursery, other.lock("/x", layout=layout):
        for _ in range(5):
            nursery.start_soon(keep_locking)
        await until_quiet()
    assert waiting[0] == 4
    assert waiting[10:] == [0] * 10


def test_a_jam_takes_two_wasted_turns_in_a_row_and_lowers_the_limit_for_a_while():
    limit = WriterLimit()
    limit.note_listing(1000, is_shared=True)
    assert not limit.note_wasted_turn(0)
    limit.note_entry()
    assert not limit.note_wasted_turn(0)
    assert limit.note_wasted_turn(0)
    limit.note_time(JAM_SECONDS - 1)
    assert limit.writers == 1
    limit.note_time(JAM_SECONDS)
    assert limit.writers == WRITERS_MAX


@pytest.mark.parametrize(
    ("writers", "bodies", "is_jam"),
    [
        (4, "cc", False),
        (4, "ccc", True),
        (4, "ccfcc", True),
        (4, "cf" * 20, False),
        (4, "f" * 20 + "c" * 18, False),
        (4, "f" * 20 + "c" * 19, True),
        (4, "cssssss", False),
        (4, "c" + "s" * 25, True),
        (1, "c" * 20, False),
        (100, "c" * 7, False),
        (100, "c" * 8, True),
    ],
)
def test_a_jam_takes_long_calls_whose_bodies_are_mostly_cancelled(writers, bodies, is_jam):
    """A client keeps only one writer in a lock's queue once enough of its calls are cancelled.

    That is a *jam*: under overload, callers get the lock just before their deadlines. A *call* is
    the wait for the lock plus its *body*, the code inside the `with` block. Each letter of `bodies`
    is one call, whose body is (f)inished or (c)ancelled. A (s)hort call is cancelled too, but lasts
    1 s instead of 2 s.
    """
    limit = WriterLimit()
    limit.note_listing(1000, is_shared=True)
    for body in bodies:
        limit.note_body(0, 1 if body == "s" else 2, writers, is_cancelled=body != "f")
    assert limit.writers == (1 if is_jam else WRITERS_MAX)


@pytest.mark.parametrize(("error", "joined"), [(TimeoutError, 1), (KeyError, 3)])
async def test_a_body_that_times_out_counts_as_cancelled(fake, zk, other, error, joined):
    async def fail():
        with suppress(error):
            async with zk.lock("/x"):
                raise error

    async with trio.open_nursery() as nursery:
        async with other.lock("/x"):
            for _ in range(4):
                nursery.start_soon(fail)
            await until_quiet()
            await Occupancy().line_up(nursery, [each.lock("/x") for each in (other, zk, zk, zk)], 2)
        await trio.sleep(1)
        assert len(contenders(fake, "/x")) == 1 + joined


@pytest.mark.parametrize("recipe", ["lock", "semaphore"])
@pytest.mark.parametrize("znodes", [10, 16, 40])
async def test_waiters_that_meet_a_quota_wait_locally_and_all_enter(zk, other, recipe, znodes):
    await set_quota(zk, znodes)
    take = CONTENDING[recipe]
    room = Occupancy()
    async with trio.open_nursery() as nursery, take(other):
        # A semaphore's inner lock has a contender only while somebody waits.
        if recipe == "semaphore":
            nursery.start_soon(enter, take(other))
            await until_quiet()
        names = await room.line_up(nursery, [take(zk) for _ in range(20)])
    assert room.came == names


async def test_readers_between_writers_that_meet_a_quota_all_enter(fake, other):
    await set_quota(other, 22)
    room = Occupancy()
    async with (
        distant_clients(fake, 1, 0.01) as [far],
        trio.open_nursery() as nursery,
        other.lock("/x"),
    ):
        for number, kind in enumerate("wrr" * 10):
            take = far.read_lock if kind == "r" else far.write_lock
            nursery.start_soon(room.stay, f"{kind}{number}", take("/x"), 0.1)
            await trio.sleep(0.001)
        await trio.sleep(1)
    assert len(room.came) == 30


async def test_waiters_for_one_lock_make_room_for_its_holders_next_lock(zk, other):
    await set_quota(zk, 20)
    room = Occupancy()
    async with trio.open_nursery() as nursery, other.lock("/x/a"):
        names = await room.line_up(nursery, [zk.lock_all(["/x/a", "/x/b"]) for _ in range(5)])
    assert room.came == names


@pytest.mark.coord_only  # ZooKeeper lets these creates exceed the quota
async def test_a_client_that_has_met_a_quota_leaves_room_for_other_writes(zk, other):
    await set_quota(zk, 28)
    async with trio.open_nursery() as nursery, other.lock("/x"):
        await Occupancy().line_up(nursery, [zk.lock("/x") for _ in range(20)])
        assert await other.get_all_children_number("/x") == 3 * (1 + 4)


async def test_waiters_at_a_semaphores_door_make_room_for_the_permit(zk, other):
    await set_quota(zk, 14)
    room = Occupancy()
    async with trio.open_nursery() as nursery, other.lock("/x/door", layout="kazoo"):
        names = await room.line_up(nursery, [zk.semaphore("/x", 1) for _ in range(11)])
    assert sorted(room.came) == sorted(names)


@pytest.mark.coord_only  # ZooKeeper lets these creates exceed the quota
async def test_a_quota_without_room_for_the_first_waiter_is_an_error(zk, other):
    await set_quota(zk, 5)
    async with other.lock("/x"):
        with pytest.raises(client.QuotaExceeded):
            await enter(zk.lock("/x"))


@pytest.mark.parametrize(("spare", "joined"), [(-400, 1), (2000, 1 + JOINING_MAX)])
async def test_a_long_listing_stops_all_but_the_first_waiter(fake, other, spare, joined):
    await fill_listing(other, LISTING_BYTES_MAX - spare)
    async with (
        distant_clients(fake, 1, 0.1) as [far],
        other.lock("/x"),
        trio.open_nursery() as nursery,
    ):
        await Occupancy().line_up(nursery, [far.lock("/x") for _ in range(50)])
        await trio.sleep(2)
        assert joined <= len((await other.describe_lock("/x")).waiting) < 2 * joined
        nursery.cancel_scope.cancel()


async def test_writers_that_join_without_a_listing_notice_that_it_has_grown_long(fake, zk, other):
    await fill_listing(other, LISTING_BYTES_MAX - 1000)
    async with other.lock("/x", layout="kazoo"), trio.open_nursery() as nursery:
        await Occupancy().line_up(nursery, [zk.lock("/x", layout="kazoo") for _ in range(40)])
        assert 10 < sum("__lock__" in each for each in fake.tree.names("/x")) < 25
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("timeout", "first"), [(1.1, "newest"), (60, "older"), (None, "older")])
async def test_at_the_limit_only_a_caller_that_runs_out_of_time_is_passed(
    zk, other, timeout, first
):
    async def call(name, timeout):
        if not await is_taken(zk.lock("/x", timeout=timeout)):
            came.append(name)

    came = []
    await fill_listing(other, LISTING_BYTES_MAX + 400)
    async with trio.open_nursery() as nursery, other.lock("/x"):
        for caller in (("joined", 1), ("older", timeout), ("newest", 1)):
            nursery.start_soon(call, *caller)
            await trio.sleep(0.4)
    assert came[0] == first


async def test_waiters_beyond_the_limit_stay_local_and_all_time_out_in_time(fake, other):
    async with distant_clients(fake, 1, 0.1) as [far], other.lock("/x"):
        crowd = Crowd([far], lambda zk, _number, timeout: zk.lock("/x", timeout=timeout), hold=0)
        async with trio.open_nursery() as nursery:
            for _ in range(2 * WRITERS_MAX):
                nursery.start_soon(crowd.call, far, 3)
            await trio.sleep(2.9)
            assert len(contenders(fake, "/x")) == 1 + WRITERS_MAX
        assert crowd.most_late < 0.5
        assert len(contenders(fake, "/x")) == 1


async def test_a_jam_ends_for_a_batch_that_gets_no_new_callers(fake, zk, other):
    entries = count(1)

    async def keep_locking():
        while True:
            async with other.lock("/x"):
                await trio.sleep(0.2)

    async def job():
        with suppress(TimeoutError):
            async with zk.lock("/x"):
                await trio.sleep(0.2)
                if next(entries) <= 10:
                    raise TimeoutError

    async with trio.open_nursery() as rivals:
        for _ in range(8):
            rivals.start_soon(keep_locking)
        await trio.sleep(1)
        with trio.fail_after(25):  # with one writer, each job takes 1.8 s
            async with trio.open_nursery() as batch:
                for _ in range(40):
                    batch.start_soon(job)
        rivals.cancel_scope.cancel()
