"""How a gateway withdraws waiters that HTTP callers have abandoned, so that a free lock is taken.

The tests' clients act as HTTP gateways. On older servers, such a waiter expires instead.
"""

import math
import random
from contextlib import AsyncExitStack, asynccontextmanager

import attrs
import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import Acl, Id, NoAuth, Permission, testing
from coord.client._locks.queue.reserving import Granted, Reservations
from coord.core.state.genesis import WITHDRAWAL_LEVEL
from tests.support.reservations import stay_at_level


@pytest.fixture
async def gateways(autojump_clock):
    async with testing.ensemble() as servers, servers.connect() as one, servers.connect() as other:
        yield one, other


async def ask(zk, holder, wait, ttl=60):
    """Request /x as an HTTP gateway does; return the reservation (a lock with a TTL), or None."""
    outcome = await zk._reservations.take_for_caller("/x", holder, ttl, b"", wait=wait)
    return outcome if isinstance(outcome, Granted) else None


@asynccontextmanager
async def slow_gateways(count, write_s, *, are_reads_slow=True, jitter=0.0):
    """Yield `count` clients whose writes are slowed by delays of up to `write_s / 2` each way.

    With `are_reads_slow` the delays are on the clients' links, and otherwise between the replicas.
    """

    def delay(sender, receiver, _data):
        is_between_replicas = isinstance(sender, int) and isinstance(receiver, int)
        return (
            write_s / 2 * random.uniform(1 - jitter, 1)
            if is_between_replicas != are_reads_slow
            else 0.0
        )

    replicas = 1 if are_reads_slow else 3
    async with testing.ensemble(replicas) as servers, AsyncExitStack() as stack:
        leader = await servers.elected()
        clients = [await stack.enter_async_context(servers.connect(leader)) for _ in range(count)]
        for zk in clients:
            await zk._reservations.key("/x", "learns the servers' abilities")
        servers.network.delay = delay
        yield clients


@attrs.define
class Take:
    began: float
    wait: float
    ended: float = math.inf
    granted: Granted | None = None


@attrs.define
class Traffic:
    """Simulated HTTP callers that each ask once for a lock, and release it at once if granted."""

    gateways: list
    rng: random.Random
    rate: float
    waits: tuple[float, ...]
    ttl: float
    takes: list[Take] = attrs.Factory(list)
    freed: list[float] = attrs.Factory(list)

    async def arrive(self, callers):
        is_steady = self.rng.random() < 0.5
        while True:
            callers.start_soon(self.call, 0 if self.rng.random() < 0.05 else None)
            await trio.sleep(1 / self.rate if is_steady else self.rng.expovariate(self.rate))

    async def call(self, wait):
        zk, holder = self.rng.choice(self.gateways), str(self.rng.random())
        take = Take(trio.current_time(), self.rng.choice(self.waits) if wait is None else wait)
        self.takes.append(take)
        take.granted = await ask(zk, holder, take.wait, self.ttl)
        take.ended = trio.current_time()
        if take.granted:
            await self.release(zk, holder, take.granted)

    async def release(self, zk, holder, granted):
        self.freed.append(trio.current_time())
        await zk._reservations.release("/x", holder, granted.token)

    async def run(self, held_s, then_s):
        """Hold the lock for `held_s` while callers arrive; release it, and go on for `then_s`."""
        first = await ask(self.gateways[0], "slow", 0)
        async with trio.open_nursery() as callers:
            callers.start_soon(self.arrive, callers)
            await trio.sleep(held_s)
            await self.release(self.gateways[0], "slow", first)
            await trio.sleep(then_s)
            callers.cancel_scope.cancel()
        for take in self.takes:
            take.ended = min(take.ended, trio.current_time())

    def longest_jam(self):
        """Return the longest time for which the lock stayed free although a caller was waiting."""
        jams = []
        for freed in self.freed:
            waiting = [each for each in self.takes if each.wait and each.ended > freed]
            granted = [each.ended for each in self.takes if each.granted and each.ended > freed]
            if waiting:
                end = min(granted, default=max(each.ended for each in waiting))
                jams.append(end - max(freed, waiting[0].began))
        return max(jams)

    def overtaken(self, write_s):
        """Return the calls that still waited when a later call sent its winning request.

        A call counts as later only if it began more than `write_s` seconds after the waiting one.
        """
        return [
            earlier
            for later in self.takes
            if later.granted
            for earlier in self.takes
            if earlier.wait and earlier.began + write_s < later.began
            if earlier.ended > later.granted.sent_at
        ]


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize(("write_s", "rates"), [(0.04, (8, 40)), (0.1, (1, 10)), (0.2, (10, 30))])
async def test_steady_callers_get_a_free_lock_within_two_seconds_in_order_and_in_time(
    autojump_clock, count, write_s, rates
):
    rng = random.Random(f"{random.random()} {count} {write_s}")
    write_s *= rng.choice((1, rng.uniform(0.5, 1)))
    # Equal waits cause the worst jams.
    waits = (1, 1.5, 3) if rng.random() < 0.2 else (rng.choice((1, 2)),)
    ttl = rng.choice((10, 15, 60) if write_s > 0.04 else (5, 15, 60))
    network = {"are_reads_slow": rng.random() < 0.7, "jitter": rng.choice((0, 0.5))}
    async with slow_gateways(count, write_s, **network) as gateways:
        traffic = Traffic(gateways, rng, rng.uniform(*rates), waits, ttl)
        await traffic.run(held_s=max(waits) + rng.uniform(1, 2), then_s=2.5)
    assert traffic.longest_jam() < 2
    assert not traffic.overtaken(write_s)
    for take in traffic.takes:
        # The released Go and Node clients wait `allowed` seconds beyond the requested wait. A try
        # without a wait sends up to six requests.
        allowed = min(3, ttl / 5) if take.wait else 6 * write_s + 0.01
        assert take.ended - take.began < take.wait + allowed


@pytest.mark.parametrize("ttl", [1, 5, 15, 3600])
async def test_a_take_at_a_blocked_free_lock_lingers_but_ends_before_go_and_node_give_up(
    autojump_clock, ttl
):
    async with slow_gateways(2, 0.02) as (zk, other):
        async with zk.lock("/x"):
            await other._reservations.take("/x", "never withdrawn", 60, b"", wait=0.1)
        began = trio.current_time()
        assert not await ask(zk, "try", 0, ttl)
        assert trio.current_time() - began < 0.1
        began = trio.current_time()
        assert not await ask(zk, "waits", 1, ttl)
        allowed = 0.8 * min(3, ttl / 5)
        assert allowed - 0.1 < trio.current_time() - began - 1 < allowed


async def test_a_take_at_a_held_lock_is_refused_on_time_and_learns_the_holder(autojump_clock):
    async with slow_gateways(1, 0.04) as [zk], zk.lock("/x", b"host 7") as held:
        began = trio.current_time()
        refused = await zk._reservations.take_for_caller("/x", "a", 60, b"", wait=1)
        assert 1 <= trio.current_time() - began < 1.1
    assert (refused.holder.token, refused.holder.data) == (held.token, b"host 7")


async def time_until_taken_again(gateways, seed, longest_wait):
    """Release a lock; return the seconds until a caller gets it, or 10 if none does by then.

    Callers keep arriving, and each times out or hangs up after a random time.
    """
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
        await trio.sleep(0.1)
        assert not zk._reservations._departures
        assert await ask(zk, "next", 7)


async def test_the_request_of_a_caller_that_has_left_is_not_sent_again(autojump_clock):
    async with testing.ensemble() as servers, servers.connect() as zk:
        await zk._reservations.key("/x", "learns the servers' abilities")
        async with trio.open_nursery() as caller:
            dropped = servers.drop_next_request(zk, OpCode.RESERVE)
            caller.start_soon(ask, zk, "impatient", 5)
            await dropped.wait()
            caller.cancel_scope.cancel()
        await zk._reservations.settle("/x", "impatient")
        assert await ask(zk, "next", 0)


async def test_a_refused_caller_gets_the_error_and_no_place_in_the_queue(gateways):
    one, _other = gateways
    await one.create("/x", acl=[Acl(Permission.READ, Id("world", "anyone"))])
    with pytest.raises(NoAuth):
        await ask(one, "a" * 32, wait=5)
    assert await one.get_children("/x") == []
