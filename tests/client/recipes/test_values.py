"""Shared counters and values: adding, replacing, updating, and compare-and-set."""

from functools import partial

import pytest
import trio

from coord.wire.numbers import OpCode


@pytest.fixture
def counter(zk):
    return zk.counter("/c")


async def test_a_counter_that_is_deleted_just_before_a_change_begins_anew(fake, zk):
    await zk.create("/n", b"5")
    fake.before(OpCode.MULTI, partial(fake.tree.delete, "/n"))
    assert await zk.counter("/n").add(1) == 1


@pytest.mark.parametrize("data", [b"", b"new"])
async def test_compare_and_set_tells_that_it_wrote_whatever_the_data_are(zk, data):
    value = zk.value("/v")
    await value.set(b"old")
    assert [await value.compare_and_set(b"old", data) for _ in range(2)] == [True, False]
    assert await value.get() == data


async def test_a_counter_counts(zk):
    counter = zk.counter("/stats/served")
    assert await counter.get() == 0
    assert [await counter.add(), await counter.add(10), await counter.add(-4)] == [1, 11, 7]
    assert (await zk.get("/stats/served")).data == b"7"
    await counter.set(3)
    assert await counter.get() == 3
    await zk.set("/stats/served", b"many")
    with pytest.raises(ValueError, match="/stats/served is not a counter"):
        await counter.add()
    assert (await zk.get("/stats/served")).data == b"many"


async def test_a_value_is_replaced_updated_and_compared(zk):
    value = zk.value("/v")
    assert await value.get() == b""
    await value.set(b"1")
    assert await value.update(lambda data: data + b"2") == b"12"
    assert not await value.compare_and_set(b"1", b"3")
    assert await value.compare_and_set(b"12", b"3")
    assert await value.get() == b"3"


async def test_tasks_of_one_client_take_turns(fake, zk, counter):
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(zk.counter("/c").add)
    assert await counter.get() == 20
    assert fake.requests[OpCode.MULTI] == 20
