"""Tasks of one client that want the same lock: their order, and warnings of likely deadlocks.

The tests also cover a task that has lost the lock but is still inside its `with` block.
"""

from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from coord import client
from coord.client._locks.queue.local_waiters import LocalQueues
from coord.client._requests.steps import Run, Timers
from tests.client.locks.crowds import distant_clients
from tests.client.locks.occupancy import Occupancy
from tests.client.support.waiting import contenders, enter, is_taken, is_waited_for, until_quiet

QUEUEING = {
    "lock": lambda zk: zk.lock("/x"),
    "kazoo's lock": lambda zk: zk.lock("/x", layout="kazoo"),
    "Curator's write lock": lambda zk: zk.write_lock("/x", layout="curator"),
    "lock_all": lambda zk: zk.lock_all(["/x", "/y"]),
    "election": lambda zk: zk.lead("/x"),
    "semaphore": lambda zk: zk.semaphore("/x", 1),
}


@pytest.mark.parametrize(
    ("outer", "inner"), [("lock", "lock"), ("read_lock", "write_lock"), ("write_lock", "read_lock")]
)
async def test_a_child_that_waits_for_its_parent_is_named_once(zk, caplog, outer, inner):
    async with getattr(zk, outer)("/x"), trio.open_nursery() as nursery:
        nursery.start_soon(is_waited_for, getattr(zk, inner)("/x"), 10, name="child")
    (line,) = caplog.messages
    assert line.startswith("possible deadlock: the task child")
    assert "waits for /x, which is held by the task" in line


async def test_tasks_that_take_turns_and_readers_beside_their_parent_are_not_named(zk, caplog):
    async def work(hold):
        async with hold:
            await trio.sleep(3)

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(work, zk.lock("/x"))
    async with zk.read_lock("/x"), trio.open_nursery() as nursery:
        nursery.start_soon(work, zk.read_lock("/x"))
    assert caplog.messages == []


async def test_a_task_that_gives_up_locally_admits_nobody_beside_the_holder(fake, zk, nursery):
    async with zk.lock("/x"):
        nursery.start_soon(is_waited_for, zk.lock("/x"), 1)
        nursery.start_soon(is_waited_for, zk.lock("/x"), 3)
        await trio.sleep(2)
        assert len(contenders(fake, "/x")) == 1
        await trio.sleep(2)


async def test_a_reader_that_leaves_admits_no_second_writer_of_its_client(fake, zk):
    async def write():
        async with zk.write_lock("/x"):
            await until_quiet()
            queued.append(len(contenders(fake, "/x")))

    queued = []
    async with trio.open_nursery() as nursery, zk.read_lock("/x"):
        for _ in range(2):
            nursery.start_soon(write)
        await until_quiet()
    assert queued == [1, 1]


@pytest.mark.parametrize("recipe", QUEUEING)
async def test_callers_of_two_clients_enter_in_the_order_in_which_they_asked(zk, other, recipe):
    room = Occupancy()
    names = [f"w{number}" for number in range(9)]
    clients = [zk, zk, zk, other, zk, other, zk, zk, other]
    async with trio.open_nursery() as nursery:
        for name, who in zip(names, clients, strict=True):
            nursery.start_soon(room.stay, name, QUEUEING[recipe](who))
            await trio.sleep(0.01)
    # The first caller of `other` passes those that `zk` has kept local while it was alone.
    assert [each for each in room.came if each != "w3"] == [*names[:3], *names[4:]]
    assert zk._local_queues._by_path == {}


async def test_readers_and_writers_that_ask_within_one_round_trip_keep_their_order(fake, other):
    room = Occupancy()
    names = [f"{'wrw'[number % 3]}{number}" for number in range(45)]
    async with (
        distant_clients(fake, 1, 0.1) as [far],
        trio.open_nursery() as nursery,
        other.lock("/x"),
    ):
        for name in names:
            take = far.read_lock if name.startswith("r") else far.write_lock
            nursery.start_soon(room.stay, name, take("/x"), 0)
            await trio.sleep(0.001)
        await trio.sleep(1)
        assert len(contenders(fake, "/x")) == 46
    assert room.came == names


async def test_waiters_keep_their_order_when_their_session_expires(fake, zk, other):
    room = Occupancy()
    async with trio.open_nursery() as nursery, other.lock("/x"):
        names = await room.line_up(nursery, [zk.lock("/x") for _ in range(8)])
        fake.expire(zk.session.id)
        await trio.sleep(3)
    assert room.came == names


async def test_waiters_keep_their_order_when_they_rejoin_for_curators_sake(fake, other):
    name = "_c_12345678-1234-4234-8234-123456789012-__WRIT__"
    curators = await other.create(f"/x/{name}", ephemeral=True, sequence=True, makepath=True)
    room = Occupancy()
    async with distant_clients(fake, 1, 0.02) as [far], trio.open_nursery() as nursery:
        names = await room.line_up(nursery, [far.lock("/x") for _ in range(30)])
        await trio.sleep(1)
        assert len((await other.describe_lock("/x")).waiting) == 30
        await other.delete(curators)
    assert room.came == names


@asynccontextmanager
async def upgraded(zk):
    async with zk.read_lock("/x") as reading, reading.upgrade() as alone:
        yield alone


@pytest.mark.parametrize("first", [QUEUEING["lock"], upgraded], ids=["writer", "upgrade"])
@pytest.mark.parametrize("second", ["lock", "read_lock", "lead"])
async def test_a_lost_block_that_runs_on_keeps_out_its_own_client_and_no_other(
    fake, zk, other, first, second
):
    async def outstay(task_status):
        with suppress(client.LockLost):
            async with first(zk):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(20)

    room = Occupancy()
    async with trio.open_nursery() as nursery:
        await nursery.start(outstay)
        holders = fake.tree.names("/x")
        nursery.start_soon(enter, other.lock("/x"))
        await until_quiet()
        names = await room.line_up(nursery, [getattr(zk, second)("/x"), zk.lock("/x")])
        async with other.transaction() as unlocking:
            for name in holders:
                unlocking.delete(f"/x/{name}")
        await trio.sleep(5)
        assert room.came == []
        assert not await is_taken(other.lock("/x", timeout=0))
    assert room.came == names


async def test_no_upgrade_begins_while_a_lost_upgrade_runs_on(fake, zk, other):
    async def outstay(task_status):
        with suppress(client.LockLost):
            async with reading.upgrade():
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(5)

    async with zk.read_lock("/x") as reading, trio.open_nursery() as nursery:
        readers = set(fake.tree.names("/x"))
        await nursery.start(outstay)
        for name in set(fake.tree.names("/x")) - readers:
            await other.delete(f"/x/{name}")
        with pytest.raises(client.WouldDeadlock, match="still runs"):
            await enter(reading.upgrade())
        assert set(fake.tree.names("/x")) == readers


async def test_a_single_try_behind_a_waiter_of_its_client_fails_without_a_request(zk, other):
    async with trio.open_nursery() as nursery, other.lock("/x"):
        await Occupancy().line_up(nursery, [zk.lock("/x")])
        with pytest.raises(client.TimedOut, match="another thread or task of this client"):
            await enter(zk.lock("/x", timeout=0))


async def test_a_parent_that_only_waits_ahead_of_its_child_is_not_named(zk, other, caplog):
    async def child():
        await trio.sleep(0.1)
        await enter(zk.lock("/x"))

    await enter(zk.lock("/x"))
    async with trio.open_nursery() as nursery, other.lock("/x"):
        nursery.start_soon(child)
        assert await is_waited_for(zk.lock("/x"), 10)
    assert caplog.messages == []


async def test_a_task_that_gives_up_locally_lets_the_others_through(fake, zk):
    async with trio.open_nursery() as nursery, zk.lock("/x"):
        nursery.start_soon(is_waited_for, zk.lock("/x"))
        await trio.sleep(2)
    assert await is_waited_for(zk.lock("/x"), 0)
    assert not await is_taken(zk.lock("/x", timeout=0))
    assert zk._local_queues._by_path == {}


async def test_a_busy_local_queue_keeps_nothing_of_the_tasks_that_have_left_it(nursery):
    async def pass_through():
        (await local_queues.take("/x", alone=False, wait=False)).leave()

    local_queues = LocalQueues(Timers(nursery), lambda: True)
    staying = await local_queues.take("/x", alone=False, wait=False)
    async with trio.open_nursery() as tasks:
        tasks.start_soon(pass_through)
    assert list(local_queues._by_path["/x"].by_asker.values()) == [[staying]]


async def test_a_writer_that_is_recalled_at_its_turn_enters_only_after_it_has_returned(nursery):
    timers = Timers(nursery)
    writer = await Run(
        LocalQueues(timers, lambda: True).taking("/x", alone=True, until=float("inf"))
    ).finish()
    writer.local_queue.recall()
    assert not writer.enter()
    await Run(writer.returning(timers)).finish()
    assert writer.enter()


async def test_a_turn_that_was_taken_without_waiting_keeps_the_next_out(nursery):
    local_queues = LocalQueues(Timers(nursery), lambda: True)
    await local_queues.take("/x", alone=True, wait=False)
    with pytest.raises(trio.WouldBlock):
        await local_queues.take("/x", alone=True, wait=False)
