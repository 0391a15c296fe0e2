"""What the recipes cost: round trips, and work that grows with the number of holds."""

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._locks.queue import order
from tests.client.support.slow_line import far_away
from tests.client.support.waiting import until_quiet

TRIP = 0.05


@pytest.fixture
async def connect(autojump_clock):
    async with testing.ensemble(1) as servers, far_away(servers, TRIP) as connect:
        yield connect


@pytest.fixture
async def near(connect):
    async with connect() as zk:
        await zk.create("/locks")
        yield zk


def trips_since(began):
    return pytest.approx((trio.current_time() - began) / TRIP, abs=0.25)


async def trips_to_enter(hold):
    began = trio.current_time()
    async with hold:
        return trips_since(began)


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
@pytest.mark.parametrize("name", ["lock", "read_lock", "lead"])
async def test_a_free_lock_is_entered_in_one_trip_also_on_a_new_path(near, name, layout):
    for _ in range(2):
        assert await trips_to_enter(getattr(near, name)("/locks/x", layout=layout)) == 1
    assert await trips_to_enter(getattr(near, name)("/locks/y", layout=layout, timeout=0)) == 2


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
async def test_a_free_permit_is_taken_in_three_trips(near, layout):
    await trips_to_enter(near.semaphore("/s", 3, layout=layout))
    trips = await trips_to_enter(near.semaphore("/s", 3, layout=layout))
    assert trips == (4 if layout == "kazoo" else 3)  # kazoo's permits must be listed


async def passes(connect, takes, body_seconds, wait_seconds=1):
    """Queue several clients for one lock; return the round trips that each handover took.

    `takes` has a function for each client, which returns that client's `async with` block.
    """
    ended, gaps, go = [], [], trio.Event()

    async def contend(take, task_status):
        async with connect() as zk:
            task_status.started()
            async with take(zk):
                gaps.extend(round((trio.current_time() - each) / TRIP, 1) for each in ended[-1:])
                await go.wait()
                await trio.sleep(body_seconds)
                ended.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        for take in takes:
            await nursery.start(contend, take)
            await trio.sleep(3 * TRIP)
        await trio.sleep(wait_seconds)
        go.set()
    return gaps


@pytest.mark.parametrize("body_seconds", [0, TRIP / 2, 1.5 * TRIP, 1])
@pytest.mark.parametrize("name", ["lock", "lead"])
async def test_a_long_queue_moves_up_in_one_trip_each(connect, name, body_seconds):
    takes = 12 * [lambda zk: getattr(zk, name)("/x")]
    assert await passes(connect, takes, body_seconds) == 11 * [1]


@pytest.mark.parametrize("prove", ["sync", "ping"])
@pytest.mark.parametrize("wait_seconds", [3, 4.9, 7, 60])
async def test_a_waiter_needs_no_proof_after_a_long_wait(connect, prove, wait_seconds):
    takes = 2 * [lambda zk: zk.lock("/x", prove=prove)]
    assert await passes(connect, takes, 0, wait_seconds) == [1]


@pytest.mark.parametrize("layout", ["kazoo", "curator"])
async def test_a_lock_passes_in_one_trip_in_the_layouts_of_others(connect, layout):
    assert await passes(connect, 4 * [lambda zk: zk.lock("/x", layout=layout)], 1) == 3 * [1]


async def test_a_writer_enters_one_trip_after_the_last_of_many_readers(connect):
    takes = [*8 * [lambda zk: zk.read_lock("/x")], lambda zk: zk.write_lock("/x")]
    assert await passes(connect, takes, 1) == [1]


@pytest.mark.parametrize("body_seconds", [TRIP, 1.5 * TRIP, 2.2 * TRIP, 5 * TRIP])
@pytest.mark.parametrize("clients", [2, 3])
async def test_clients_that_take_turns_pass_the_lock_in_one_trip(connect, clients, body_seconds):
    ended, gaps = [], []

    async def contend(delay):
        async with connect() as zk:
            await trio.sleep(delay)
            for _ in range(8):
                async with zk.lock("/x"):
                    gaps.extend(
                        round((trio.current_time() - each) / TRIP, 1) for each in ended[-1:]
                    )
                    await trio.sleep(body_seconds)
                    ended.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        for number in range(clients):
            nursery.start_soon(contend, number * TRIP / 5)
    assert max(gaps[4:-clients]) == 1  # at first a client may arrive just as the holder leaves


async def test_tasks_of_one_client_pass_a_lock_in_one_trip(near):
    async def contend():
        async with near.lock("/locks/x"):
            pass

    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(contend)
    assert trips_since(began) == 21


async def test_a_hundred_tasks_take_and_release_a_lock_each_in_two_trips(near):
    async def contend(number):
        async with near.lock(f"/locks/{number}"):
            pass

    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        for number in range(100):
            nursery.start_soon(contend, number)
    assert trips_since(began) == 2
    assert await near.get_ephemerals() == []


async def test_a_lock_that_nobody_else_wants_costs_three_requests(fake, zk):
    async with zk.lock("/x"):
        pass
    fake.requests.clear()
    async with zk.lock("/x"):
        await until_quiet()
    assert fake.requests == {OpCode.MULTI: 2, OpCode.GET_CHILDREN2: 1}


MANY = {
    "readers": lambda zk, _count: zk.read_lock("/x"),
    "tries": lambda zk, _count: zk.read_lock("/x", timeout=0),
    "permits": lambda zk, count: zk.semaphore("/x", count),
    "members of a round": lambda zk, count: zk.double_barrier("/x", count),
    "claims": lambda zk, _count: zk.queue("/x").claim(),
}


@pytest.mark.parametrize(
    ("recipe", "pause"),
    [*((each, 0) for each in MANY), *((each, 0.001) for each in ("readers", "tries", "permits"))],
)
async def test_many_holds_of_one_client_cost_requests_and_names_in_proportion(
    fake, zk, monkeypatch, recipe, pause
):
    count, names, inside = 120, [], []
    kept = order.Listing.__init__

    def listed(listing, given):
        names.extend(given)
        kept(listing, given)

    async def hold():
        async with MANY[recipe](zk, count):
            inside.append(1)
            await trio.sleep(5)

    if recipe == "claims":
        for _ in range(count):
            await zk.queue("/x").put(b"")
    monkeypatch.setattr(order.Listing, "__init__", listed)
    fake.requests.clear()
    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(hold)
            await trio.sleep(pause)
        await trio.sleep(4)
        assert len(inside) == count
    assert fake.requests.total() < 20 * count
    assert len(names) < 20 * count
    lists_the_door = recipe in ("permits", "members of a round")
    lists_first = (recipe, pause) == ("tries", 0)  # each try lists the queue before it joins
    assert fake.requests[OpCode.GET_CHILDREN2] < 30 + (lists_the_door + lists_first) * (count + 10)


async def test_persistent_children_that_look_like_contenders_cost_one_trip_together(near):
    for number in range(20):
        await near.create(f"/locks/x/block-{number:010d}", makepath=True)
    assert await trips_to_enter(near.lock("/locks/x")) == 2
