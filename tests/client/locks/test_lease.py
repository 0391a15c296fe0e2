"""Leases (locks for a fixed time): renewal, takeover, expired sessions, and clocks that jump."""

from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._base.runtime.proofs import DRIFT, MARGIN
from coord.client._locks.queue.kazoo_lease import SKEW_SECONDS
from tests.client.support import fault_injection
from tests.client.support.waiting import is_taken, is_waited_for, leave

TERM = 10.0
DAY_MS = 86_400_000


@pytest.fixture
def timed(fake):
    """The fake ensemble, with a clock that runs with Trio's but an hour ahead of it."""
    fake.tree.now_ms = lambda: round((trio.current_time() + 3600) * 1000)
    return fake


def terms(fake):
    return [name for name in fake.tree.names("/l") if name.startswith("term-")]


@pytest.fixture
def suspensions():
    """A list to which a test appends seconds, to simulate a process suspended for that long.

    Only the clock of the client `sleeper` jumps ahead by those seconds.
    """
    return []


@pytest.fixture
async def sleeper(fake, suspensions):
    async with fake.connect(clock=lambda: trio.current_time() + sum(suspensions)) as zk:
        yield zk


async def test_a_lease_has_one_holder_and_the_next_has_a_greater_token(timed, zk, other):
    # The lease waits out read-only mode, as a lock does.
    timed.refuse_next(OpCode.SET_DATA, client.NotReadOnly.code)
    async with zk.lease("/l", TERM, b"me") as lease:
        (name,) = terms(timed)
        assert timed.tree[f"/l/{name}"].data == b"10.0\nme"
        assert await is_taken(zk.lease("/l", TERM, timeout=0))
        assert 9 < lease.seconds_left() < TERM
        assert await is_waited_for(other.lease("/l", TERM), 5 * TERM)  # it is renewed
    async with zk.lease("/l", TERM, timeout=0) as second:
        assert second.token > lease.token
    assert terms(timed) == []


async def test_cancelling_its_scope_ends_the_body_and_the_term(timed, zk):
    async with zk.lease("/l", TERM) as lease:
        lease.scope.cancel()
        await trio.sleep_forever()
    assert terms(timed) == []


@pytest.mark.parametrize("quietly", [False, True])
async def test_a_lease_outlives_its_session(timed, zk, quietly):
    """A lease (a lock for a fixed time, which is renewed) stays held when its session expires.

    With `quietly`, the client learns of the expiry only from a later request, such as a renewal.
    """
    async with zk.lease("/l", TERM) as lease:
        for _ in range(3):
            timed.expire(zk.session.id, quietly=quietly)
            await trio.sleep(TERM)
        lease.check()


async def test_a_renewed_lease_outlives_slow_answers_and_a_read_only_period(timed):
    async def open_stream(host, port):
        stream = await timed.open_stream(host, port)
        stream.receive_stream.receive_some_hook = partial(trio.sleep, 1.5)
        return stream

    async with timed.connect(open_stream=open_stream, read_only=True) as zk:
        async with zk.lease("/l", 6 * TERM) as lease, zk.keep("/k", b"", TERM):
            for alone in (set(), {1, 2, 3}, set()):
                timed.alone = alone
                timed.cut()
                await trio.sleep(3 * TERM)
            lease.check()


async def test_a_waiter_gets_a_released_lease_at_once(timed, zk, other):
    got_at = []

    async def wait_for_it():
        async with other.lease("/l", 100):
            got_at.append(trio.current_time())

    async with trio.open_nursery() as nursery, zk.lease("/l", 100):
        nursery.start_soon(wait_for_it)
        await trio.sleep(5)
        given_back_at = trio.current_time()
    assert got_at[0] - given_back_at < 1


async def test_a_standby_remembers_only_the_last_renewal(timed, zk, other, nursery):
    async def hold(task_status):
        async with other.lease("/l", TERM):
            task_status.started()
            await trio.sleep(3 * TERM)

    await nursery.start(hold)
    async with zk.lease("/l", TERM) as lease:
        assert len(lease._source._expiries) == 1


async def test_other_tasks_see_a_lease_as_ended_as_soon_as_its_body_has_ended(timed, zk):
    async def look(lease):
        assert lease.seconds_left() == 0

    async with trio.open_nursery() as nursery, zk.lease("/l", TERM) as lease:
        assert [*zk._calls.loop.leases] == [lease]  # so that the process's exit handler finds it
        nursery.start_soon(look, lease)


async def test_a_term_that_begins_after_its_task_has_given_up_is_ended(timed, zk):
    timed.defer_request(OpCode.MULTI)
    timed.down = {-1}
    assert await is_waited_for(zk.lease("/l", TERM))
    timed.down = set()
    await trio.sleep(3)
    await zk.sync()
    assert terms(timed) == []


async def test_a_holder_without_servers_is_cancelled_before_another_can_have_it(timed):
    times: list[float] = []

    async def follow():
        async with other.lease("/l", TERM):
            times.append(trio.current_time())

    async with (
        timed.connect("one:1", session_timeout=30) as zk,
        timed.connect("two:2") as other,
        trio.open_nursery() as nursery,
    ):
        with pytest.raises(client.LockLost, match="in time"):
            async with zk.lease("/l", TERM):
                nursery.start_soon(follow)
                await trio.sleep(4)
                timed.cut_off.add(1)
                try:
                    await trio.sleep_forever()
                finally:
                    times.append(trio.current_time())
        await trio.sleep(2 * TERM)
    lost_at, began_at = times
    assert lost_at < began_at <= lost_at + 2 * SKEW_SECONDS + TERM / 10


async def test_no_body_begins_when_its_term_is_over_by_then(timed, zk):
    timed.drop_reply(OpCode.MULTI, lambda: leave(timed, TERM))
    with pytest.raises(client.LockLost, match=r"in time|too late"):
        async with zk.lease("/l", TERM):
            raise AssertionError
    assert terms(timed) == []


async def test_a_renewal_that_comes_in_between_wins(timed, zk):
    # The term looks expired, but its holder renews it just before the multi that would replace it.
    timed.tree.put("/l", b"term-x")
    timed.tree.put("/l/term-x", b"10.0\n")
    await trio.sleep(TERM + 2)
    timed.before(OpCode.MULTI, lambda: timed.tree.put("/l/term-x", b"10.0\n"))
    began = trio.current_time()
    async with zk.lease("/l", TERM):
        assert trio.current_time() - began >= TERM


async def test_a_term_that_was_taken_over_is_lost_and_its_guard_fails(timed, zk):
    with pytest.raises(client.LockLost, match="deleted or taken over"):
        async with zk.lease("/l", TERM) as lease:
            timed.tree.delete(lease.guard().path)
            with pytest.raises(client.NoNode):
                await zk.counter("/c").add(guard=lease.guard())
            await trio.sleep_forever()
    with pytest.raises(
        client.LockLost, match="deleted or taken over"
    ):  # kazoo goes by its own clock
        async with zk.lease("/l", TERM):
            timed.tree.delete("/l/lease_holder")
            timed.tree.put("/l/lease_holder", b'{"version": 1, "holder": "theirs", "end": ""}')
            await trio.sleep(TERM / 2)
    assert b"theirs" in timed.tree["/l/lease_holder"].data


@pytest.mark.parametrize("kind", fault_injection.KINDS)
async def test_a_lease_is_taken_once_whatever_gets_lost(timed, zk, kind):
    requests = (OpCode.MULTI, OpCode.SET_DATA, OpCode.GET_DATA, OpCode.SYNC)
    for name, mishap in fault_injection.everywhere(requests, kind):
        mishap(timed)
        async with zk.lease("/l", TERM) as lease:
            assert len(terms(timed)) == 1, name
            assert lease.token == timed.tree[f"/l/{terms(timed)[0]}"].czxid, name
            await trio.sleep(TERM / 2)
        timed.forget_mishaps()
        await zk.sync()
        assert terms(timed) == [], name


@pytest.mark.parametrize("at", [1, 10.5])  # 10.5 is just before the waiter reads again
async def test_a_clock_that_jumps_ahead_does_not_shorten_a_waiters_wait(
    timed, zk, other, nursery, at
):
    right = timed.tree.now_ms
    async with zk.lease("/l", TERM) as lease:
        nursery.start_soon(is_waited_for, other.lease("/l", TERM), 6 * TERM)
        await trio.sleep(at)
        timed.tree.now_ms = lambda: right() + DAY_MS
        await trio.sleep(5 * TERM)
        lease.check()
        assert b'"end": "1970-01-02T01:0' in timed.tree["/l/lease_holder"].data  # for kazoo


@pytest.mark.parametrize("has_new_session", [False, True])
async def test_a_clock_that_jumps_ahead_lets_nobody_in_beside_a_connected_holder(
    timed, zk, other, has_new_session
):
    right = timed.tree.now_ms
    async with zk.lease("/l", 600) as lease:
        if has_new_session:
            timed.expire(zk.session.id)
            await trio.sleep(5)
        timed.tree.now_ms = lambda: right() + DAY_MS
        assert await is_taken(other.lease("/l", TERM, timeout=0))
        assert await is_waited_for(other.lease("/l", TERM), 3 * TERM)
        for rival in (other.lock("/l"), other.semaphore("/l", 2)):
            with pytest.raises(ValueError, match="in use as a lease"):
                async with rival:
                    pytest.fail("two holders")
        assert (await other.describe_lock("/l")).holders
        lease.check()
    assert {*timed.tree.names("/l")} <= {"clock", "door"}
    assert not await is_taken(other.lease("/l", TERM, timeout=0))


@pytest.mark.parametrize("data", [b"settings", b"term-limits", b"term-\xff/"])
async def test_a_lease_does_not_replace_other_data(timed, zk, data):
    await zk.create("/l", data)
    with pytest.raises(ValueError, match="/l has data, which a lease would erase"):
        async with zk.lease("/l", TERM):
            pytest.fail("entered")
    assert (timed.tree["/l"].data, timed.tree.names("/l")) == (data, [])


async def test_a_term_from_while_the_clock_was_ahead_ends_in_time(timed, zk):
    right = timed.tree.now_ms
    timed.tree.now_ms = lambda: right() + DAY_MS
    timed.tree.put("/l", b"term-x")
    timed.tree.put("/l/term-x", b"10.0\n")
    timed.tree.now_ms = right
    began = trio.current_time()
    async with zk.lease("/l", TERM):
        assert TERM <= trio.current_time() - began <= TERM + 2 * SKEW_SECONDS


async def test_a_term_counts_from_when_its_beginning_was_sent(fake, sleeper, suspensions):
    fake.before(OpCode.MULTI, partial(suspensions.append, 15))
    async with sleeper.lease("/x", 60) as lease:
        assert lease.seconds_left() < 45


async def test_a_beginning_that_is_still_under_way_is_not_sent_again(fake, zk):
    fake.defer_request(OpCode.MULTI)
    async with zk.lease("/x", 60):
        assert fake.requests[OpCode.MULTI] == 1


async def test_a_renewal_that_meets_an_earlier_attempt_is_repeated(fake, zk):
    async with zk.lease("/x", 60) as lease:
        ours = fake.tree["/x/lease_holder"].data
        fake.before(OpCode.MULTI, partial(fake.tree.put, "/x/lease_holder", ours))
        await trio.sleep(21)
        assert lease.seconds_left() > 50


async def test_a_renewal_counts_from_when_it_was_sent(fake, sleeper, suspensions):
    async with sleeper.lease("/x", 60) as lease:
        full = lease.seconds_left()
        fake.before(OpCode.MULTI, partial(suspensions.append, 15))
        await trio.sleep(21)
        assert suspensions == [15]
        assert full - 17 < lease.seconds_left() <= full - 15


@pytest.mark.parametrize("drop", ["drop_request", "drop_reply"])
async def test_a_renewal_without_an_answer_does_not_count(fake, zk, drop):
    async with zk.lease("/x", 60) as lease:
        full = lease.seconds_left()
        getattr(fake, drop)(OpCode.MULTI, partial(leave, fake, 2))
        await trio.sleep(21)
        assert lease.seconds_left() == pytest.approx(full - 21)
        await trio.sleep(9)
        assert lease.seconds_left() > full - 11


async def test_a_contender_waits_a_second_longer_than_a_term_lasts(fake, zk):
    now_ms = fake.tree.now_ms()
    fake.tree.now_ms = lambda: now_ms
    fake.tree.put("/x", b"term-theirs")
    fake.tree.put("/x/term-theirs", b"6\n")
    began = trio.current_time()
    async with zk.lease("/x", 60):
        assert trio.current_time() - began == pytest.approx(7, abs=0.1)


async def test_a_lease_ends_for_its_holder_before_its_time(zk):
    async with zk.lease("/x", 60) as lease:
        assert lease.seconds_left() == pytest.approx(60 * (1 - DRIFT - MARGIN))


async def test_a_renewal_during_the_wait_counts_as_new_whatever_the_servers_clock_says(fake, zk):
    async def renew_and_jump():
        await trio.sleep(3)
        fake.tree.put("/x/term-theirs", b"6\n")
        fake.tree.pass_time(100)

    now_ms = fake.tree.now_ms()
    fake.tree.now_ms = lambda: now_ms
    fake.tree.put("/x", b"term-theirs")
    fake.tree.put("/x/term-theirs", b"6\n")
    fake.start_soon(renew_and_jump)
    assert await is_waited_for(zk.lease("/x", 60), 9)


async def test_a_holder_notices_a_suspension_within_a_second(fake, sleeper, suspensions):
    with trio.fail_after(4), pytest.raises(client.LockLost, match=r"in time|too late"):
        async with sleeper.lease("/x", 60):
            await trio.sleep(0.5)
            leave(fake, 5)
            suspensions.append(100)
            await trio.sleep_forever()


async def test_a_release_leaves_the_name_of_another_term_alone(fake, zk):
    async with zk.lease("/x", 60):
        fake.tree.put("/x", b"term-theirs")
    assert fake.tree["/x"].data == b"term-theirs"


async def test_a_lease_whose_renewal_is_refused_is_lost_at_once(fake, zk):
    with pytest.raises(client.LockLost, match="cannot be renewed: NoAuth"):
        async with zk.lease("/x", 60):
            fake.refuse_next(OpCode.MULTI, client.NoAuth.code)
            await trio.sleep(22)


async def test_a_term_with_foreign_data_lasts_as_long_as_ours(fake, zk):
    now_ms = fake.tree.now_ms()
    fake.tree.now_ms = lambda: now_ms
    fake.tree.put("/x", b"term-theirs")
    fake.tree.put("/x/term-theirs", b"no number")
    began = trio.current_time()
    async with zk.lease("/x", 9):
        assert trio.current_time() - began == pytest.approx(10, abs=0.1)
