"""Tasks of one client line up for a lock, and the log names those that wait for each other."""

import pytest
import trio
import trio.testing

from coord.client._requests.steps import Timers
from coord.client.recipes._locking.local_waiters import Lines
from tests.client.waiting import contenders, is_taken, is_waited_for, until_quiet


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


async def test_a_task_that_gives_up_in_line_admits_nobody_beside_the_holder(fake, zk, nursery):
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


async def test_tasks_of_one_client_stand_in_line_with_one_znode(fake, zk, other):
    order = []

    async def contend(who, name):
        async with who.lock("/x"):
            order.append(name)
            assert len(contenders(fake, "/x")) <= 2
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        for number in range(10):
            nursery.start_soon(contend, zk, number)
            await trio.sleep(0.01)
        nursery.start_soon(contend, other, 99)
    assert order == [0, 99, *range(1, 10)], "clients take turns, however many tasks they have"
    assert zk._lines._lines == {}


async def test_a_task_that_gives_up_in_line_lets_the_others_through(fake, zk):
    async with trio.open_nursery() as nursery, zk.lock("/x"):
        nursery.start_soon(is_waited_for, zk.lock("/x"))
        await trio.sleep(2)
    assert await is_waited_for(zk.lock("/x"), 0)
    assert not await is_taken(zk.lock("/x", wait=False))
    assert zk._lines._lines == {}


async def test_a_busy_line_keeps_nothing_of_the_tasks_that_have_left_it(nursery):
    async def pass_through():
        (await lines.take("/x", alone=False, wait=False)).leave()

    lines = Lines(Timers(nursery))
    staying = await lines.take("/x", alone=False, wait=False)
    async with trio.open_nursery() as tasks:
        tasks.start_soon(pass_through)
    assert list(lines._lines["/x"].by_asker.values()) == [[staying]]


async def test_a_turn_that_was_taken_without_waiting_keeps_the_next_out(nursery):
    lines = Lines(Timers(nursery))
    await lines.take("/x", alone=True, wait=False)
    with pytest.raises(trio.WouldBlock):
        await lines.take("/x", alone=True, wait=False)
