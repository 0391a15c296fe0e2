"""Shared counters and values: adding, replacing, updating, and compare-and-set."""

import pickle
import random
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import NoNode, testing
from coord.client._znodes import exactly_once
from tests.client.support.round_trips import RoundTrips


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


async def test_a_change_whose_guard_fails_is_not_retried(zk):
    async with zk.lock("/lock") as held:
        guard = pickle.loads(pickle.dumps(held.guard()))  # only the servers know that it has ended
    values = [b"1"]
    with pytest.raises(NoNode):
        await zk.value("/v").update(lambda _: values.pop(), guard=guard)


async def add_to_counter(zk):
    return await zk.counter("/c").add()


async def add_to_typed(zk):
    return await zk.typed("/c", int).update(lambda number: number + 1)


@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize(("add", "most"), [(add_to_counter, 14), (add_to_typed, 30)])
async def test_32_writers_each_add_exactly_once_with_few_requests(add, most):
    numbers = []

    async def write(zk):
        numbers.extend([await add(zk) for _ in range(5)])

    async with testing.ensemble(1, latency=0.001) as servers, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(servers.connect()) for _ in range(32)]
        await clients[0].create("/c", b"0")
        servers.requests.clear()
        async with trio.open_nursery() as nursery:
            for zk in clients:
                nursery.start_soon(write, zk)
        assert sorted(numbers) == [*range(1, 161)]
        assert servers.requests.total() / 160 <= most


@pytest.mark.usefixtures("autojump_clock")
async def test_four_writers_that_leave_the_counter_idle_at_times_never_stall():
    seconds = []

    async def add(zk):
        began = trio.current_time()
        await add_to_counter(zk)
        seconds.append(trio.current_time() - began)

    async def write(chance):
        async with servers.connect() as zk, trio.open_nursery() as additions:
            for _ in range(150):
                await trio.sleep(chance.expovariate(40))
                additions.start_soon(add, zk)

    async with (
        testing.ensemble(1, seed=1, latency=0.001) as servers,
        trio.open_nursery() as writers,
    ):
        for seed in range(4):
            writers.start_soon(write, random.Random(seed))
    assert len(seconds) == 600
    assert max(seconds) < 0.06


async def test_an_addition_counts_once_if_replies_are_lost_between_its_conflicts(fake, zk, counter):
    await counter.set(0)
    for number in (10, 20, 30):
        fake.before(OpCode.MULTI, partial(fake.tree.put, "/c", b"%d" % number))
        fake.drop_request(OpCode.MULTI)
    fake.drop_reply(OpCode.MULTI, partial(fake.tree.put, "/c", b"41"))
    assert await counter.add() == 31
    assert await counter.get() == 41


async def test_abandoned_marks_are_read_in_one_round_trip(fake, zk):
    await zk.put_many({f"/c/op-once-{number}": b"" for number in range(exactly_once.MARKS_MAX)})
    async with fake.connect(instruments=[trips := RoundTrips()]) as adding:
        await adding.sync()
        trips.count = 0
        assert await adding.counter("/c").add() == 1
        assert trips.count <= 5
