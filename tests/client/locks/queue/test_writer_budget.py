"""A client's budget for extra writer znodes over all its locks, and how the locks share it.

A *local queue* has the client's callers at one lock. A *writer* wants the lock exclusively. Only
the *further* writers of a local queue, those beyond the first, need budget for their znodes.
"""

import trio

from coord.client._locks.queue.writer_budget import (
    BYTES_MAX,
    PERIOD_SECONDS,
    SHARED_BYTES,
    WriterBudget,
)
from tests.client.support.waiting import contenders, enter, until_quiet

LONG = "/" + "x" * 2000
"""A path so long that ten writers at it use up the client's budget for paths' bytes."""


def fill(budget, path, *, is_moving=False):
    """Add writers at a new lock `path` while the budget has room, and return their number."""
    further = 0
    while budget.has_room(path, is_moving=is_moving):
        further += 1
        budget.note_writers(path, further, is_moving=is_moving)
    return further


def test_a_local_queue_gets_an_equal_share_although_earlier_ones_have_everything():
    budget = WriterBudget()
    first, second, third = (fill(budget, path) for path in ("/a", "/b", "/c"))
    assert (second, third) == (first // 2, first // 3)


def test_hundreds_of_stuck_local_queues_take_nothing_from_one_that_moves():
    budget = WriterBudget()
    for number in range(500):
        if budget.has_room(f"/{number}", is_moving=False):
            budget.note_writers(f"/{number}", 1, is_moving=False)
    assert fill(budget, "/x", is_moving=True) == fill(WriterBudget(), "/x")


def test_the_shares_of_local_queues_that_come_one_by_one_have_a_bounded_sum():
    budget = WriterBudget()
    writers = sum(fill(budget, f"/{number:019}", is_moving=number > 300) for number in range(600))
    assert SHARED_BYTES < writers * 3 * (20 + 80) <= BYTES_MAX


async def test_a_batch_joins_every_queue_with_few_bytes_of_paths_and_all_enter(fake, zk, other):
    paths = [f"{LONG}/{number}" for number in range(15)]
    async with trio.open_nursery() as nursery, other.lock_all(paths):
        for path in paths * 4:
            nursery.start_soon(enter, zk.lock(path))
        await until_quiet()
        further = [len(contenders(fake, path)) - 2 for path in paths]
        assert min(further) == 0
        assert SHARED_BYTES / 2 < sum(further) * 3 * len(LONG) < 2 * SHARED_BYTES


async def test_writers_that_leave_give_their_budget_back(fake, zk, other):
    for path in (f"{LONG}/first", f"{LONG}/second"):
        async with trio.open_nursery() as nursery, other.lock(path):
            for _ in range(15):
                nursery.start_soon(enter, zk.lock(path))
            await until_quiet()
            assert len(contenders(fake, path)) == 2 + 10


async def test_a_lock_has_further_writers_beside_stuck_ones_after_its_first_turn(fake, zk, other):
    async def keep_locking(client):
        while True:
            async with client.lock(LONG):
                await trio.sleep(0.1)

    stuck = [f"{LONG}-{number}" for number in range(12)]
    async with other.lock_all(stuck), trio.open_nursery() as nursery:
        for path in stuck * 2:
            nursery.start_soon(enter, zk.lock(path))
        nursery.start_soon(keep_locking, other)
        await until_quiet()
        for _ in range(5):
            nursery.start_soon(keep_locking, zk)
        await trio.sleep(0.55)
        assert len(contenders(fake, LONG)) == 1 + 5
        nursery.cancel_scope.cancel()


def test_local_queues_that_have_stopped_moving_no_longer_count_as_sharers():
    budget = WriterBudget()
    for number in range(300):
        budget.note_writers(f"/{number}", 1, is_moving=True)
    budget.note_time(PERIOD_SECONDS)
    assert not budget.has_room("/x", is_moving=True)
    budget.note_time(2 * PERIOD_SECONDS)
    assert fill(budget, "/x", is_moving=True) == fill(WriterBudget(), "/x")


def test_stuck_local_queues_that_fill_one_by_one_leave_room_for_several_that_move():
    budget = WriterBudget()
    for number in range(300):
        fill(budget, f"/{number}")
    assert min(fill(budget, path, is_moving=True) for path in ("/a", "/b", "/c")) > 80
