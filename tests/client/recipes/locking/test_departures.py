"""Waiters abandoned by HTTP callers never block a free lock. Each client acts as a gateway."""

import random

import pytest
import trio

from coord.client import testing
from coord.client.recipes._locking.reserving import Reservations
from coord.state.genesis import WITHDRAWAL_LEVEL
from tests.support.reservations import stay_at_level


@pytest.fixture
async def gateways(autojump_clock):
    async with testing.ensemble() as servers, servers.connect() as one, servers.connect() as other:
        yield one, other


async def ask(zk, holder, wait, ttl=60):
    return await zk._reservations.take_for_caller("/x", holder, ttl, b"", wait=wait)


async def time_until_taken_again(gateways, seed, longest_wait):
    """Release a lock while callers keep arriving, each of which times out or hangs up."""
    rng = random.Random(seed)
    taken = trio.Event()

    async def call(holder):
        with trio.move_on_after(rng.uniform(0, 2 * longest_wait)):
            if await ask(rng.choice(gateways), holder, rng.uniform(0, longest_wait), ttl=1):
                taken.set()

    async def arrive():
        while True:
            callers.start_soon(call, str(rng.random()))
            await trio.sleep(rng.uniform(0, longest_wait / 2))

    async with trio.open_nursery() as callers:
        async with gateways[0].lock("/x"):
            callers.start_soon(arrive)
            await trio.sleep(3)
        released = trio.current_time()
        with trio.move_on_after(10):
            await taken.wait()
        callers.cancel_scope.cancel()
    return trio.current_time() - released


@pytest.mark.parametrize("longest_wait", [0.1, 2])
@pytest.mark.parametrize("seed", range(3))
async def test_a_released_lock_is_taken_again_within_two_seconds(gateways, seed, longest_wait):
    assert await time_until_taken_again(gateways, seed, longest_wait) < 2


async def test_abandoned_waiters_block_a_free_lock_if_they_are_not_withdrawn(gateways, monkeypatch):
    monkeypatch.setattr(Reservations, "take_for_caller", Reservations.take)
    assert await time_until_taken_again(gateways, 0, 2) > 9


async def test_a_lock_is_acquired_quickly_behind_hundreds_of_abandoned_waiters(gateways):
    async with gateways[0].lock("/x"), trio.open_nursery() as callers:
        for number in range(200):
            callers.start_soon(ask, gateways[number % 2], str(number), 0.1)
    async with gateways[0].lock("/x", timeout=1):
        pass
    await trio.sleep(6)
    assert not any(each._reservations._departures for each in gateways)


async def test_a_caller_that_disconnects_at_any_step_does_not_block_a_later_try(gateways):
    zk = gateways[0]
    async with zk.lock("/x"):
        for steps in range(60):
            async with trio.open_nursery() as request:
                request.start_soon(ask, zk, str(steps), 60)
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                request.cancel_scope.cancel()
    await trio.sleep(1)
    assert await ask(zk, "next", 0)


@pytest.mark.parametrize("again_at", [0, 1])
async def test_a_caller_that_retries_keeps_its_queue_position_while_abandoned_waiters_go(
    gateways, again_at
):
    zk = gateways[0]
    async with trio.open_nursery() as callers, zk.lock("/x"):
        await ask(zk, "gone", 0.1)
        await ask(zk, "back", 0.1)
        callers.start_soon(ask, zk, "later", 5)
        await trio.sleep(2)
        callers.start_soon(ask, gateways[again_at], "back", 1)
    assert await zk._reservations.leave("/x", "back")


async def test_an_abandoned_waiter_expires_on_servers_too_old_to_withdraw_it(
    autojump_clock, monkeypatch
):
    stay_at_level(monkeypatch, WITHDRAWAL_LEVEL - 1)
    async with testing.ensemble() as servers, servers.connect() as zk:
        async with zk.lock("/x"):
            await ask(zk, "gone", 0.1)
        assert not zk._reservations._departures
        assert await ask(zk, "next", 7)
