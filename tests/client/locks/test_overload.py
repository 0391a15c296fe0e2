"""Recipes with a queue keep serving when callers with `timeout=` exceed their capacity."""

import logging
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest
import trio

from coord import client
from coord.base.wire.errors import NoAuth
from coord.base.wire.numbers import OpCode
from tests.client.locks.crowds import Crowd, distant_clients
from tests.client.support.waiting import enter, until_quiet

BACKLOG = 16
"""The number of entries in the work queue in the tests of claims. Claimed ones are replaced."""


@asynccontextmanager
async def reserved(zk, _number, timeout):
    ticket = await zk.reserve("/x", 60, timeout=timeout)
    async with zk.reservation("/x", ticket.id):
        yield


def read_or_write(zk, number, timeout):
    return (zk.read_lock if number % 3 else zk.write_lock)("/x", timeout=timeout)


RECIPES = {
    "lock": lambda zk, _number, timeout: zk.lock("/x", timeout=timeout),
    "read/write lock": read_or_write,
    "lock_all": lambda zk, _number, timeout: zk.lock_all(["/x", "/y"], timeout=timeout),
    "election": lambda zk, _number, timeout: zk.lead("/x", timeout=timeout),
    "semaphore": lambda zk, _number, timeout: zk.semaphore("/x", 1, timeout=timeout),
    "lease": lambda zk, _number, timeout: zk.lease("/x", 60, timeout=timeout),
    "reservation": reserved,
    "claim": lambda zk, _number, timeout: zk.queue("/x", attempts=1).claim(timeout=timeout),
}
SHARED = ("read/write lock", "claim")
each_recipe = pytest.mark.parametrize("recipe", RECIPES)


class Setting(NamedTuple):
    """In seconds: a network round trip, a caller's timeout, and how long a caller holds a lock."""

    trip: float
    timeout: float
    hold: float


SETTINGS = {"regions": Setting(0.04, 1, 0.04), "one site": Setting(0.002, 0.15, 0.02)}


@pytest.fixture
async def zk(fake, zk):
    fake.tree.now_ms = lambda: round((trio.current_time() + 3600) * 1000)
    return zk


async def with_supply(zk, recipe):
    """Return a function that gives the `async with` block of the named recipe.

    For "claim", `zk` first fills the work queue, and then adds an entry for each one claimed.
    """

    @asynccontextmanager
    async def claimed(*call):
        async with RECIPES["claim"](*call):
            await zk.queue("/x").put(b"")
            yield

    if recipe != "claim":
        return RECIPES[recipe]
    for _ in range(BACKLOG):
        await zk.queue("/x").put(b"")
    return claimed


def leftovers(fake):
    """Return the names of the znodes that waiters and holders have left below /x and /y."""
    folders = ("/x", "/y", "/x/door", "/x/permits", "/x/taken")
    names = [name for each in folders if each in fake.tree for name in fake.tree.names(each)]
    return [name for name in names if len(name) > 32]


@pytest.mark.costly
@pytest.mark.fake_only("the speed for crowds")
@each_recipe
@pytest.mark.parametrize("setting", SETTINGS.values(), ids=SETTINGS)
@pytest.mark.parametrize(("clients", "share"), [(1, 0.8), (6, 0.4)], ids=["one", "many"])
async def test_a_recipe_stays_in_use_at_any_load_and_a_backlog_of_retries_drains(
    fake, zk, recipe, setting, clients, share
):
    trip, timeout, hold = setting
    async with distant_clients(fake, clients, trip) as callers:
        crowd = Crowd(callers, await with_supply(zk, recipe), hold)
        capacity = await crowd.capacity(callers=6, entries=12)
        # Test_turns.py covers these, which share one kind of queue.
        is_in_test_turns = recipe in ("lock", "election") and clients > 1
        for load in () if is_in_test_turns else (0.5, 2, 10):
            possible = min(load, 1) * capacity
            served = await crowd.goodput(timeout, load * capacity, 8 / possible)
            assert served > share * possible, f"at {load} times {capacity:.1f} a second"
        began = trio.current_time()
        await crowd.arrive(crowd.insist, timeout, 3 * capacity, timeout)
        assert trio.current_time() - began < 3 * timeout / share + timeout
        assert leftovers(fake) == []
    assert crowd.most_late < 1
    assert crowd.most_inside == 1 or recipe in SHARED
    assert recipe != "claim" or await zk.queue("/x").dead() == []


@each_recipe
async def test_a_caller_that_nobody_blocks_enters_after_its_timeout(fake, zk, recipe):
    block = await with_supply(zk, recipe)
    async with distant_clients(fake, 1, 0.02) as [far]:
        await enter(block(far, 0, 0.001))


@pytest.mark.parametrize("recipe", ["lock", "election", "semaphore", "reservation"])
async def test_a_waiter_enters_if_the_holder_leaves_while_it_withdraws(fake, zk, nursery, recipe):
    async def hold(seconds):
        async with RECIPES["lock" if recipe == "reservation" else recipe](zk, 0, None):
            await trio.sleep(seconds)

    async with distant_clients(fake, 1, 0.1) as [far]:
        if recipe == "semaphore":  # its waiters queue at an inner lock
            nursery.start_soon(hold, 1.05)
            await until_quiet()
        nursery.start_soon(hold, 0 if recipe == "semaphore" else 1.05)
        await until_quiet()
        await enter(RECIPES[recipe](far, 0, 1))


@pytest.mark.parametrize("recipe", ["lock", "reservation"])
@pytest.mark.parametrize("mishap", ["refused", "request lost", "reply lost"])
async def test_a_waiter_whose_withdrawal_fails_leaves_at_once(fake, zk, other, recipe, mishap):
    async def spoil():
        await trio.sleep(0.5)
        fake.requests.clear()
        if mishap == "refused":
            fake.refuse_next(OpCode.MULTI, NoAuth.code)
        else:
            (fake.drop_reply if mishap == "reply lost" else fake.drop_request)(OpCode.MULTI)

    async with other.lock("/x"):
        holders = leftovers(fake)
        fake.start_soon(spoil)
        with pytest.raises(client.TimedOut, match=r"^timed out after 1 s: waited for its turn"):
            await enter(RECIPES[recipe](zk, 0, 1))
        assert fake.requests[OpCode.MULTI] <= 3
        assert leftovers(fake) == holders


@pytest.mark.parametrize("recipe", ["read/write lock", "reservation"])
@pytest.mark.parametrize("holder_leaves", [False, True])
async def test_many_waiters_of_one_client_that_time_out_together_share_their_listings(
    fake, zk, nursery, recipe, holder_leaves
):
    async def hold():
        async with zk.lock("/x"):
            await trio.sleep(1.01 if holder_leaves else 2)

    async def forget_the_joins():
        await trio.sleep(0.9)
        fake.requests.clear()

    async with distant_clients(fake, 1, 0.02) as [far]:
        crowd = Crowd([far], lambda zk, _number, timeout: RECIPES[recipe](zk, 1, timeout), hold=0)
        nursery.start_soon(hold)
        await until_quiet()
        async with trio.open_nursery() as waiters:
            waiters.start_soon(forget_the_joins)
            for _ in range(100):
                waiters.start_soon(crowd.call, far, 1)
        assert fake.requests[OpCode.GET_CHILDREN2] < 50
        assert bool(crowd.entries) == holder_leaves
        await trio.sleep(1)
        assert leftovers(fake) == []


async def test_lock_all_releases_many_locks_together_at_its_timeout(fake, zk):
    paths = [f"/many/{number}" for number in range(40)]
    async with distant_clients(fake, 1, 0.04) as [far], zk.lock("/x"):
        began = trio.current_time()
        with pytest.raises(client.TimedOut, match="acquire /x"):
            await enter(far.lock_all([*paths, "/x"], timeout=3))
        assert trio.current_time() - began < 3.2
        assert not any(fake.tree.names(each) for each in paths if each in fake.tree)


@each_recipe
async def test_a_call_ends_within_a_second_of_its_timeout_wherever_the_server_falls_silent(
    fake, zk, recipe
):
    """A recipe's call ends within 1 s of its timeout, even if its connection stalls for 3 s.

    The test repeats the call, and each time the stall begins one send later. The client must delete
    the call's leftover znodes afterwards.
    """

    async def is_entered(far):
        began = trio.current_time()
        try:
            if recipe == "reservation":
                far._take_back(await far.reserve("/x", 60, timeout=0.05))
            else:
                async with RECIPES[recipe](far, 0, 0.05):
                    assert trio.current_time() - began < 1.05
        except client.TimedOut:
            assert trio.current_time() - began < 1.05
            return False
        return True

    await with_supply(zk, recipe)
    links = []
    async with distant_clients(fake, 1, 0.02, links) as [far]:
        for answered in range(30):
            links[-1].stall_after(answered, 3)
            has_entered = await is_entered(far)
            await trio.sleep(4)
            assert leftovers(fake) == []
            if has_entered:
                break
    assert has_entered
    assert answered > 0


@pytest.mark.parametrize("trip", [0.002, 0.04, 0.1, 0.3])
async def test_timeouts_use_up_no_attempt_of_an_entry(fake, zk, trip):
    queue = zk.queue("/x", attempts=1)
    async with distant_clients(fake, 1, trip) as [far]:
        crowd = Crowd([far], RECIPES["claim"], hold=0)
        await queue.put(b"")
        for steps in range(1, 16):
            if await crowd.call(far, steps * trip / 2):
                await queue.put(b"")
    assert crowd.entries
    assert await queue.dead() == []
    await enter(queue.claim(timeout=0))


async def test_the_log_says_when_a_cancelled_claim_may_have_used_an_attempt(fake, zk, caplog):
    queue = zk.queue("/x", attempts=2)
    await queue.put(b"")
    with trio.CancelScope() as outside, caplog.at_level(logging.WARNING):
        fake.before(OpCode.MULTI, outside.cancel)
        await enter(queue.claim())
    assert "It may have used up attempt 1 of 2 of the entry /x/entries/" in caplog.text
    async with queue.claim(timeout=0) as claim:
        assert claim.attempt == 2


async def test_a_cancellation_from_outside_does_not_wait_for_a_late_turn(fake, zk):
    async with distant_clients(fake, 1, 0.1) as [far]:
        with trio.move_on_after(0.05) as outside:
            async with far.lock("/x", timeout=0.01):
                pytest.fail("the body has begun")
        assert outside.cancelled_caught
        assert leftovers(fake) == []
