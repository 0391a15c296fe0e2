"""What the log says of tasks of Trio that wait for each other."""

import pytest
import trio

from tests.client.waiting import is_waited_for


@pytest.mark.parametrize(
    ("outer", "inner"), [("lock", "lock"), ("read_lock", "write_lock"), ("write_lock", "read_lock")]
)
async def test_a_child_that_waits_for_its_parent_is_named_once(zk, caplog, outer, inner):
    async with getattr(zk, outer)("/x"), trio.open_nursery() as nursery:
        nursery.start_soon(is_waited_for, getattr(zk, inner)("/x"), 10, name="child")
    (line,) = caplog.messages
    assert line.startswith("the task child")
    assert "waits for /x behind the task" in line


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
