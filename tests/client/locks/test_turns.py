"""How often a lock serves processes with unequal demands, compared with an ideal FIFO lock.

The tests set lower bounds for the throughput and for a process's share: within the lock's capacity,
under overload, and with cancelled callers.
"""

from contextlib import asynccontextmanager

import attrs
import pytest

from coord import client
from tests.client.locks.fairness import Demand, Processes, fairness_of
from tests.client.locks.holds import CONTENDING

pytestmark = [pytest.mark.costly, pytest.mark.fake_only("the speed for crowds")]

WORKERS = Processes(3, hold=0.2, loops=1)
WEB = Processes(1, hold=0.005, timeout=3, rate=10)
CANCELLED_WEB = attrs.evolve(WEB, timeout=None, cancelled=1, patience=3)
FAR = 0.04


def lock(zk, path, timeout):
    return zk.lock(path, timeout=timeout)


def semaphore(zk, path, timeout):
    return zk.semaphore(path, 1, timeout=timeout)


def beside_workers(web, first_hold=4):
    return Demand([web, WORKERS], first_hold + 2, 8, first_hold=first_hold)


def flood(rate, neighbours, their_rate, counted, **limits):
    """Return a load of one busy process and `neighbours` quiet ones, for a lock.

    The hold time and the write latency are such that the lock can serve 12.5 calls/s.
    """
    busy = Processes(1, FAR, rate=rate, **limits)
    quiet = Processes(neighbours, FAR, rate=their_rate, **limits)
    return Demand([busy, quiet], 1.5, counted, write=FAR)


WITHIN_CAPACITY = {
    "web": beside_workers(WEB),
    "no timeout": beside_workers(attrs.evolve(WEB, timeout=None), first_hold=0),
    "cancelled, after a long stall": beside_workers(CANCELLED_WEB, first_hold=8),
    "batches": Demand([Processes(2, 0.02, loops=20), Processes(1, 0.02, 30, rate=2)], 1, 3),
}

OVERLOADED = {
    "twice": (flood(16, 7, 1.3, 10, timeout=1), 0.75, 0.6),
    "tenfold": (flood(65, 15, 4, 3, timeout=1), 0.7, 0.3),
    "beyond the bound": (
        Demand([Processes(1, 0.001, 5, rate=80), Processes(3, 1, loops=1)], 8, 8),
        0.7,
        0.3,
    ),
}


@pytest.mark.parametrize("demand", WITHIN_CAPACITY.values(), ids=WITHIN_CAPACITY)
async def test_within_its_capacity_a_lock_serves_each_process_as_the_ideal_does(fake, demand):
    found = await fairness_of(fake, lock, demand)
    assert found.goodput >= 0.95
    assert found.worst_share >= 0.95
    assert found.worst_wait <= 1.1
    assert found.requests_per_hold <= 10.5


@pytest.mark.parametrize("recipe", ["lock_all", "lead", "semaphore", "reservation"])
async def test_a_busy_process_gets_its_turns_at_the_other_recipes(fake, recipe):
    @asynccontextmanager
    async def reserved(zk, timeout):
        ticket = await zk.reserve("/x", 60, timeout=timeout)
        async with zk.reservation("/x", ticket.id):
            yield

    take = CONTENDING.get(recipe, reserved)
    demand = Demand([WEB, WORKERS], 1, 5)
    found = await fairness_of(fake, lambda zk, _path, timeout: take(zk, timeout=timeout), demand)
    assert found.worst_share >= 0.75


@pytest.mark.parametrize(("demand", "goodput", "share"), OVERLOADED.values(), ids=OVERLOADED)
async def test_an_overloaded_lock_stays_in_use_and_starves_no_process(fake, demand, goodput, share):
    found = await fairness_of(fake, lock, demand)
    assert found.goodput >= goodput
    assert found.worst_share >= share


async def test_a_client_that_overloads_a_lock_alone_needs_three_requests_for_a_hold(fake):
    found = await fairness_of(fake, lock, flood(125, 0, 0, 3, timeout=1))
    assert found.goodput >= 0.95
    assert found.requests_per_hold < 3.2


async def test_callers_that_are_cancelled_from_outside_do_not_jam_an_overloaded_lock(fake):
    found = await fairness_of(fake, lock, flood(65, 15, 4, 3, cancelled=1, patience=1))
    assert found.goodput >= 0.5


@pytest.mark.parametrize("patience", [0.05, 0.5])
async def test_some_cancelled_callers_cost_the_others_no_turns(fake, patience):
    web = attrs.evolve(WEB, cancelled=0.3, patience=patience)
    found = await fairness_of(fake, lock, beside_workers(web, first_hold=0))
    assert found.worst_share >= 0.9


async def test_cancelled_callers_do_not_jam_a_lock_whose_clients_have_instruments(fake):
    demand = flood(65, 15, 4, 3, cancelled=1, patience=1)
    observed = attrs.evolve(demand, options={"instruments": [client.Instrument()]})
    found = await fairness_of(fake, lock, observed)
    assert found.goodput >= 0.5


@pytest.mark.parametrize("timeout", [None, 3], ids=["patient", "timing out together"])
async def test_a_batch_on_many_locks_and_a_slow_line_advances_and_costs_no_hold(fake, timeout):
    batch = Processes(4, hold=1, timeout=timeout, loops=120, paths=6)
    demand = Demand([batch], 0, 6, write=0.02, bytes_a_second=500e3, options={"session_timeout": 4})
    found = await fairness_of(fake, lock, demand)
    assert found.lost_holds == 0
    assert found.goodput >= (0.65 if timeout else 0.9)
    assert found.bytes_per_hold <= (300e3 if timeout else 80e3)


@pytest.mark.parametrize("block", [lock, semaphore])
async def test_most_work_finishes_under_overload_with_a_deadline_around_wait_and_body(fake, block):
    web = Processes(4, hold=0.1, rate=5, deadline=2)
    found = await fairness_of(fake, block, Demand([web], 6, 12))
    assert found.finished >= 0.65


@pytest.mark.parametrize("rate", [10, 40])
async def test_a_third_of_the_bodies_may_be_cancelled_without_a_loss_of_turns(fake, rate):
    web = attrs.evolve(WEB, rate=rate, aborted=1 / 3)
    found = await fairness_of(fake, lock, beside_workers(web, first_hold=0))
    assert found.worst_share >= 0.9
