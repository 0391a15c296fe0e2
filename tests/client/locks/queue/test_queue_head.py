"""A reservation that is first in its queue is shown as the holder only after its grant."""

import pytest
import trio

from coord.base.wire.locks.holders import GRANT_POLL_SECONDS
from coord.base.wire.reservations import Act
from coord.client import testing
from coord.client._locks.queue.queue_head import head_holds
from tests.support.reservations import (
    HOUR_MS,
    first_and_waiting,
    stay_at_level,
    waiting_reservation,
)

LATENCY = 0.001


@pytest.fixture(params=[12, 13])
def level(request, monkeypatch):
    stay_at_level(monkeypatch, request.param)
    return request.param


@pytest.fixture
async def zk(autojump_clock, level):
    async with testing.ensemble(latency=LATENCY) as servers, servers.connect() as zk:
        yield zk


async def described(zk):
    lock = await zk.describe_lock("/x")
    return [each.data for each in lock.holders], [each.data for each in lock.waiting]


async def test_describe_lock_shows_a_reservation_as_holder_from_grant_until_it_frees_the_lock(zk):
    key = await first_and_waiting(zk, "/x", "a")
    await waiting_reservation(zk, "/x", "b")
    assert await described(zk) == ([], [b"a", b"b"])
    await key.change(Act.GRANT, HOUR_MS)
    assert await described(zk) == ([b"a"], [b"b"])
    await key.change(Act.RELEASE, HOUR_MS)
    assert await described(zk) == ([b"a"], [b"b"])


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
async def test_an_election_observer_reports_a_reservation_as_leader_only_once_granted(
    zk, level, layout
):
    refused = await first_and_waiting(zk, "/x", "refused")
    elected = await waiting_reservation(zk, "/x", "elected")
    leaders = zk.observe("/x", layout=layout)
    assert await anext(leaders) is None
    await refused.change(Act.LEAVE)
    with trio.move_on_after(2.1):
        pytest.fail(f"nobody leads, but the observer yields {await anext(leaders)}")
    await elected.change(Act.GRANT, HOUR_MS)
    has_event = level >= 13 and layout == "coord"
    with trio.fail_after(GRANT_POLL_SECONDS * (0.2 if has_event else 1.2)):
        assert (await anext(leaders)).data == b"elected"


async def test_a_waiter_cancelled_after_its_znode_was_read_is_not_reported_as_the_holder(zk):
    key = await first_and_waiting(zk, "/x", "a")
    path = key.paths[0]
    stat = await zk.exists(path)
    await key.change(Act.LEAVE)
    assert not await head_holds(zk._calls, path, stat)
    assert await zk._reservations.take("/x", "a", 60, b"the same id again", wait=0)
    assert not await head_holds(zk._calls, path, stat)


async def test_describe_lock_never_shows_a_concurrently_leaving_waiter_as_holder(zk):
    async def leave(key, after):
        await trio.sleep(after)
        await key.change(Act.LEAVE)

    for step in range(20):
        key = await first_and_waiting(zk, "/x", "a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leave, key, step * LATENCY)
            assert await described(zk) in (([], [b"a"]), ([], []))


async def test_describe_lock_needs_no_more_round_trips_for_100_waiters_than_for_one(zk):
    async def seconds():
        began = trio.current_time()
        await described(zk)
        return trio.current_time() - began

    await first_and_waiting(zk, "/x", "a")
    for_one = await seconds()
    for number in range(100):
        await waiting_reservation(zk, "/x", str(number))
    assert await seconds() < 1.5 * for_one


async def test_a_grant_bumps_the_znode_version_from_format_level_13_and_guards_still_pass(
    zk, level
):
    key = await first_and_waiting(zk, "/x", "a")
    await key.change(Act.GRANT, HOUR_MS)
    await key.change(Act.GRANT, HOUR_MS)  # as after a lost reply
    assert (await zk.exists(key.paths[0])).version == (1 if level >= 13 else 0)
    async with zk.transaction() as both:
        both.add(await zk._reservations.guard("/x", "a", key.token))
        both.create("/by-ticket")
    async with zk.reservation("/x", "a") as held:
        await held.client.create("/by-block")
