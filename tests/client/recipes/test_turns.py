"""Every process gets the turns that an ideal lock would give it, however unequal the processes."""

from contextlib import asynccontextmanager

import attrs
import pytest

from tests.client.recipes.holds import CONTENDING
from tests.client.recipes.turns import Demand, Processes, fairness_of

pytestmark = pytest.mark.costly

WORKERS = Processes(3, hold=0.2, loops=1)
WEB = Processes(1, hold=0.005, timeout=3, rate=10)
CANCELLED_WEB = attrs.evolve(WEB, timeout=None, cancelled=1, patience=3)
FAR = 0.04


def lock(zk, timeout):
    return zk.lock("/x", timeout=timeout)


def beside_workers(web, first_hold=4):
    return Demand([web, WORKERS], first_hold + 2, 8, first_hold=first_hold)


def flood(rate, neighbours, their_rate, counted, **limits):
    """One busy process and some quiet ones, at a lock that can serve 12.5 calls a second."""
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
    found = await fairness_of(fake, lambda zk, timeout: take(zk, timeout=timeout), demand)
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
