"""When a call that gives up raises `Taken`, and when it raises a plain timeout.

`Taken` says that the client knows of a holder or waiter ahead of the call. The tests check that the
client does not say so when it cannot tell, as in an outage.
"""

import copy
import pickle
import re
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.errors import ThrottledOp
from coord.base.wire.numbers import OpCode
from coord.client import testing
from coord.client._locks.queue.inquiries import LOOKS_MAX
from coord.client._locks.queue.layouts import LOCKS
from coord.client._requests.waiting import SINGLE_TRY, TRY_SECONDS
from tests.client.flavours.clients import in_asyncio
from tests.client.support.slow_line import SlowLine, far_away
from tests.client.support.waiting import enter, leave, until_quiet


@pytest.fixture
async def servers(autojump_clock):
    async with testing.ensemble(latency=0.002) as made:
        yield made


@pytest.fixture
async def pair(servers):
    async with servers.connect(session_timeout=30) as one, servers.connect() as two:
        yield one, two


@asynccontextmanager
async def reserved(zk, **limit):
    ticket = await zk.reserve("/a", 600, **limit)
    async with zk.reservation("/a", ticket.id):
        yield


@asynccontextmanager
async def upgraded(zk, **limit):
    async with zk.read_lock("/a", **limit) as reading, reading.upgrade(**limit):
        yield


def block(name, /, *arguments, **options):
    return lambda zk, **limit: getattr(zk, name)(*arguments, **options, **limit)


EXCLUSIVE = {
    "lock": block("lock", "/a"),
    "write_lock": block("write_lock", "/a"),
    "lock_all": block("lock_all", ["/0", "/a"]),
    "lead": block("lead", "/a"),
    "semaphore": block("semaphore", "/a", 1),
    "lease": block("lease", "/a", 60),
    "reserve": reserved,
}
CONFLICTS = {
    **{name: (each, each) for name, each in EXCLUSIVE.items()},
    "last of lock_all": (EXCLUSIVE["lock"], EXCLUSIVE["lock_all"]),
    "read_lock": (EXCLUSIVE["write_lock"], block("read_lock", "/a")),
    "upgrade": (block("read_lock", "/a"), upgraded),
    "lease behind a lock": (EXCLUSIVE["lock"], EXCLUSIVE["lease"]),
    "member": (block("member", "/a", name="one"),) * 2,
}
"""Pairs of blocks that conflict: the holder's, and the one that must wait for it."""

exclusive = pytest.mark.parametrize("take", EXCLUSIVE.values(), ids=EXCLUSIVE)
conflicts = pytest.mark.parametrize(("hold", "take"), CONFLICTS.values(), ids=CONFLICTS)
timeouts = pytest.mark.parametrize("timeout", [0, 2])


async def refusal_of(entry):
    with pytest.raises(client.TimedOut) as caught:
        await enter(entry)
    return caught.value


async def refusals_of(count, take, zk, timeout):
    """Let `count` tasks of one client try to enter at once, and return the `TimedOut` errors.

    A task that gets in stays until the other tasks have timed out.
    """
    errors = []

    async def ask():
        try:
            async with take(zk, timeout=timeout):
                await trio.sleep(timeout + 2)
        except client.TimedOut as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(ask)
    return errors


def taken(errors):
    return [isinstance(each, client.Taken) for each in errors]


def stop_all(servers):
    for replica in servers.replicas:
        servers.stop(replica)


def pause_all(servers):
    for replica in servers.replicas:
        servers.pause(replica)


outages = pytest.mark.parametrize("outage", [stop_all, pause_all])


@asynccontextmanager
async def in_background(entry):
    """During a block, a background task holds or waits for `entry`, such as `zk.lock(...)`.

    The task ignores LockLost.
    """

    async def stay():
        with suppress(client.LockLost):
            async with entry:
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stay)
        await trio.sleep(0.5)
        yield
        nursery.cancel_scope.cancel()


@conflicts
async def test_a_caller_behind_another_client_gets_taken(pair, hold, take):
    zk, other = pair
    async with hold(other):
        for timeout in (0, 0.001, 2):
            error = await refusal_of(take(zk, timeout=timeout))
            assert isinstance(error, client.Taken)
            assert isinstance(error, client.TimedOut)
            assert re.search("/[0a]", str(error))


@exclusive
@timeouts
async def test_all_tasks_of_a_client_get_taken_behind_another_client(pair, take, timeout):
    zk, other = pair
    async with take(other):
        assert taken(await refusals_of(20, take, zk, timeout)) == [True] * 20


@exclusive
@timeouts
async def test_tasks_that_race_for_a_free_hold_get_taken_but_for_one(pair, take, timeout):
    assert taken(await refusals_of(5, take, pair[0], timeout)) == [True] * 4


@exclusive
@timeouts
async def test_a_caller_behind_a_waiter_of_its_own_client_gets_taken(pair, take, timeout):
    zk, other = pair
    async with take(other), in_background(take(zk)):
        assert isinstance(await refusal_of(take(zk, timeout=timeout)), client.Taken)


@pytest.mark.parametrize("recipe", ["lock", "semaphore", "lease", "reserve"])
async def test_each_caller_that_gives_up_at_a_busy_hold_gets_taken(pair, recipe):
    errors = []

    async def ask_often(zk):
        for _ in range(5):
            try:
                async with EXCLUSIVE[recipe](zk, timeout=0.3):
                    await trio.sleep(0.1)
            except client.TimedOut as error:
                errors.append(error)

    async with trio.open_nursery() as nursery:
        for zk in pair * 5:
            nursery.start_soon(ask_often, zk)
    assert len(errors) > 10
    assert all(taken(errors))


@conflicts
@timeouts
@outages
async def test_an_outage_is_not_taken(servers, pair, hold, take, timeout, outage):
    zk, other = pair
    async with in_background(hold(other)):
        outage(servers)
        assert taken([await refusal_of(take(zk, timeout=timeout))]) == [False]


@conflicts
@outages
async def test_an_outage_that_begins_during_the_wait_is_not_taken(
    servers, pair, hold, take, outage
):
    zk, other = pair

    async def fail_soon():
        await trio.sleep(1.9)
        outage(servers)

    async with in_background(hold(other)), trio.open_nursery() as nursery:
        nursery.start_soon(fail_soon)
        began = trio.current_time()
        assert taken([await refusal_of(take(zk, timeout=2))]) == [False]
        if take is not upgraded:  # an upgrade also has to release its read lock
            assert trio.current_time() - began <= 3


@exclusive
@timeouts
@outages
@pytest.mark.parametrize("has_queued", [False, True])
async def test_a_task_of_the_same_client_that_waits_for_a_server_proves_nothing(
    servers, pair, take, timeout, outage, has_queued
):
    zk, other = pair
    async with in_background(take(other)):
        if not has_queued:
            outage(servers)
        async with in_background(take(zk)):
            if has_queued:
                outage(servers)
            began = trio.current_time()
            assert taken(await refusals_of(3, take, zk, timeout)) == [False] * 3
            assert trio.current_time() - began <= (timeout or TRY_SECONDS) + 1.01


def connect_slowly(servers, seconds, **options):
    """Return the `connect` block of a client whose every new connection takes `seconds`."""

    async def dial(host, port):
        await trio.sleep(seconds)
        return await servers.open_stream(host, port)

    here = {"open_stream": dial, "clock": trio.current_time, "session_timeout": 30}
    return client.connect(servers.hosts, **here, **options)


@exclusive
@pytest.mark.parametrize("timeout", [0, 0.1])
async def test_one_of_a_new_clients_tasks_enters_and_the_others_get_taken(servers, take, timeout):
    async with connect_slowly(servers, 0.2, wait=False) as zk:
        assert taken(await refusals_of(3, take, zk, timeout)) == [True] * 2


@pytest.mark.parametrize("take", [block("semaphore", "/a", 3), block("member", "/a")])
async def test_all_of_a_new_clients_tasks_enter_where_there_is_room(servers, take):
    async with connect_slowly(servers, 0.2, wait=False) as zk:
        assert await refusals_of(3, take, zk, 0.1) == []


@pytest.mark.parametrize("recipe", ["lock", "semaphore", "lease", "reserve", "member"])
async def test_the_first_session_makes_a_call_at_most_one_second_late(servers, recipe):
    async with connect_slowly(servers, 5, wait=False) as zk:
        with trio.fail_after(1.1):
            assert taken([await refusal_of(CONFLICTS[recipe][1](zk, timeout=0.1))]) == [False]


@exclusive
async def test_all_single_tries_wait_for_a_reconnect(servers, take):
    async with connect_slowly(servers, 2) as zk:
        servers.disconnect()
        await trio.sleep(0.1)
        assert taken(await refusals_of(3, take, zk, 0)) == [True] * 2


@pytest.mark.parametrize("recipe", ["lock", "lease"])
async def test_a_single_try_enters_if_the_task_ahead_of_it_is_cancelled(servers, recipe):
    async with connect_slowly(servers, 2, wait=False) as zk, trio.open_nursery() as nursery:
        async with in_background(EXCLUSIVE[recipe](zk)):
            nursery.start_soon(enter, EXCLUSIVE[recipe](zk, timeout=0))
            await until_quiet()


async def test_a_lease_is_taken_only_if_the_task_ahead_gets_it_in_time(servers):
    async with far_away(servers, 0.08) as connect, connect() as zk:
        assert taken(await refusals_of(3, EXCLUSIVE["lease"], zk, 0.05)) == [False] * 3
        assert taken(await refusals_of(3, EXCLUSIVE["lease"], zk, 0)) == [True] * 2


@conflicts
async def test_a_clients_own_unsent_release_is_no_holder(servers, hold, take):
    async with connect_slowly(servers, 3) as zk:
        async with hold(zk):
            servers.disconnect()
            await trio.sleep(0.1)
        await enter(take(zk, timeout=0))


@pytest.mark.parametrize("recipe", ["lock", "reserve"])
@pytest.mark.parametrize("timeout", [0, 0.001])
async def test_a_clients_own_throttled_release_is_no_holder(servers, pair, recipe, timeout):
    zk = pair[0]
    ticket = await zk.reserve("/a", 600)
    refused = servers.refuse_next(ThrottledOp.code, zk)
    zk._take_back(ticket)
    await refused.wait()
    await enter(EXCLUSIVE[recipe](zk, timeout=timeout))


async def test_a_ticket_is_not_taken_by_an_own_block_that_has_ended(servers, pair):
    zk = pair[0]
    ticket = await zk.reserve("/a", 600)

    async def retry(refused):
        await refused.wait()
        await enter(zk.reservation("/a", ticket.id))

    async with trio.open_nursery() as nursery, zk.reservation("/a", ticket.id) as held:
        held.keep()
        await trio.sleep(0.1)
        nursery.start_soon(retry, servers.refuse_next(ThrottledOp.code, zk))


async def test_a_reply_from_before_the_call_is_no_proof(servers, pair):
    line = SlowLine(servers)
    async with line.connect() as zk, trio.open_nursery() as nursery:
        async with pair[0].lock("/a"):
            line.delay = 0.2
            nursery.start_soon(refusal_of, zk.lock("/a", timeout=0))
            await trio.sleep(0.1)
        await enter(zk.lock("/a", timeout=0))


async def test_a_web_framework_finds_the_handler_for_taken_before_that_for_timed_out(zk):
    async with zk.lock("/a"):
        classes = type(await refusal_of(zk.lock("/a", timeout=0))).__mro__
    assert classes.index(client.Taken) < classes.index(client.TimedOut)


async def test_a_holder_of_the_same_client_is_proof_without_a_request(fake, zk):
    async with zk.lock("/a"):
        before = fake.requests.total()
        assert isinstance(await refusal_of(zk.lock("/a", timeout=0)), client.Taken)
        assert fake.requests.total() == before
        leave(fake)
        await until_quiet()
        with trio.fail_after(0.01):
            assert taken([await refusal_of(zk.lock("/a", timeout=0))]) == [False]
        fake.down = set()


async def test_a_holder_of_the_same_client_is_proof_at_the_moment_of_the_refusal(zk):
    """If the same client holds the lock, an attempt without waiting is refused with `Taken`.

    The refusal itself must say so. If the caller's thread looked for a holder only afterwards, the
    holder might already have left.
    """
    async with zk.lock("/a"):
        (name,) = zk._local_queues._by_path
        with pytest.raises(client.Taken):
            await zk._local_queues.take(name, alone=True, wait=False)


async def test_an_inquiry_finds_the_holder_although_its_local_queue_has_already_ended(pair):
    zk, other = pair
    async with other.lock("/a"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(refusal_of, zk.lock("/a", timeout=0))
            await trio.testing.wait_all_tasks_blocked()
            inquiry = zk._queue("/a", LOCKS["coord"], b"", None).inquiry(SINGLE_TRY)
        assert await inquiry()


async def test_a_task_that_runs_on_after_losing_its_lock_is_no_holder(zk, other):
    with pytest.raises(client.LockLost):
        async with zk.lock("/a"):
            with trio.CancelScope(shield=True):
                await other.delete("/a", recursive=True)
                await until_quiet()
                error = await refusal_of(zk.lock("/a", timeout=0))
    assert not isinstance(error, client.Taken)


@pytest.mark.parametrize("loss", ["drop_reply", "drop_request"])
async def test_a_withdrawal_without_a_reply_is_not_taken(fake, zk, other, loss):
    async def lose_it():
        await trio.sleep(1)
        getattr(fake, loss)(OpCode.MULTI)

    async with other.lock("/a"), trio.open_nursery() as nursery:
        nursery.start_soon(lose_it)
        assert taken([await refusal_of(zk.lock("/a", timeout=2))]) == [False]


@timeouts
async def test_a_slow_door_is_taken_only_if_no_permit_is_free(zk, other, timeout):
    async with other.semaphore("/a", 2), other.lock("/a/door"):
        assert taken([await refusal_of(zk.semaphore("/a", timeout=timeout))]) == [False]
        await other.set_limit("/a", 1)
        assert taken([await refusal_of(zk.semaphore("/a", timeout=timeout))]) == [True]


async def test_callers_that_give_up_together_share_their_requests(fake, zk, other):
    take = EXCLUSIVE["lock"]
    async with take(other), in_background(take(zk)):
        before = fake.requests[OpCode.SYNC]
        assert all(taken(await refusals_of(100, take, zk, 0)))
        assert fake.requests[OpCode.SYNC] - before <= LOOKS_MAX


@timeouts
async def test_a_ticket_is_taken_while_another_block_uses_it(servers, pair, timeout):
    zk, other = pair
    ticket = await zk.reserve("/a", 600)
    async with in_background(other.reservation("/a", ticket.id)):
        again = zk.reservation("/a", ticket.id, timeout=timeout)
        assert isinstance(await refusal_of(again), client.Taken)
        pause_all(servers)
        again = zk.reservation("/a", ticket.id, timeout=timeout)
        assert taken([await refusal_of(again)]) == [False]


@timeouts
async def test_what_has_no_holder_is_never_taken(zk, timeout):
    claim = zk.queue("/jobs").claim(timeout=timeout)
    barrier = zk.double_barrier("/a", 2, timeout=timeout)
    assert taken([await refusal_of(claim), await refusal_of(barrier)]) == [False, False]


@pytest.mark.parametrize("limit", [{"timeout": 0}, {"timeout": 1}])
async def test_taken_survives_pickling_and_copying(zk, other, limit):
    async with other.lock("/a"):
        error = await refusal_of(zk.lock("/a", **limit))
    assert isinstance(error, client.Taken)
    for again in (pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)):
        assert (type(again), str(again)) == (type(error), str(error))


LIMITS = ({"timeout": 0}, {"timeout": 0.05})


def test_threads_get_taken():
    with (
        client.blocking.entered(testing.ensemble(1)) as servers,
        servers.connect(session_timeout=40) as zk,
        servers.connect(session_timeout=40) as other,
        other.lock("/a"),
    ):
        for caller, limit in [*((zk, each) for each in LIMITS), (other, {"timeout": 0})]:
            with pytest.raises(client.Taken) as caught, caller.lock("/a", **limit):
                pass
            assert isinstance(caught.value, TimeoutError)


def test_asyncio_gets_taken():
    async def program(zk):
        async with zk.semaphore("/a", 1):
            for limit in LIMITS:
                with pytest.raises(client.Taken) as caught:
                    await enter(zk.semaphore("/a", **limit))
                assert isinstance(caught.value, TimeoutError)

    in_asyncio(program)


async def test_a_reader_behind_a_writer_of_its_client_can_get_taken_beside_readers(pair):
    zk, _other = pair

    async def write():
        async with zk.write_lock("/a"):
            pass

    async def read():
        with pytest.raises(client.Taken):
            async with zk.read_lock("/a", timeout=0):
                pass

    async with trio.open_nursery() as tasks, zk.read_lock("/a"):
        tasks.start_soon(write)
        await trio.testing.wait_all_tasks_blocked()
        tasks.start_soon(read)
        await trio.sleep(5)
