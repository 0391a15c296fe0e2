"""Tests of reservations (locks with a TTL), with a real client and three replicas in memory."""

import itertools
import pickle
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.cli.locks.hold import Holding
from coord.client import testing
from coord.client._flavours.bridge import HOME
from tests.client.flavours.trio_adapter import InterruptAt, TrioAdapter, interrupting, through, way
from tests.client.support.acls import PRIVATE
from tests.client.support.cancelling import cancelled_at

LATE = 1.5


@pytest.fixture
async def servers(autojump_clock):
    async with testing.ensemble() as made:
        yield made


async def connected(servers):
    async with servers.connect() as zk:
        yield zk


zk = pytest.fixture(connected, name="zk")
other = pytest.fixture(connected, name="other")


async def seconds_until_free(zk, path="/x"):
    began = trio.current_time()
    async with zk.lock(path):
        return trio.current_time() - began


async def guarded_write(zk, guard):
    async with zk.transaction() as both:
        both.add(guard)
        both.create("/written-", sequence=True)


async def waiters(zk, count):
    while len(found := (await zk.describe_lock("/x")).waiting) != count:  # noqa: ASYNC110
        await trio.sleep(0.05)
    return found


@pytest.mark.parametrize("seconds", [1, 7.5, 120])
async def test_a_reservation_outlives_its_client_and_expires_after_its_ttl(servers, other, seconds):
    async with servers.connect() as zk:
        began = trio.current_time()
        ticket = await zk.reserve("/a/b/x", seconds)
    async with other.lock("/a/b/x") as held:
        assert seconds <= trio.current_time() - began < seconds + LATE
        assert held.token > ticket.token
    assert await other.get_children("/a/b/x") == []


async def test_a_reservation_expires_on_time_despite_ten_leader_changes(servers, zk):
    began = trio.current_time()
    await zk.reserve("/x", 60)
    for _ in range(10):
        await trio.sleep(2.9)
        await servers.restart(await servers.elected())
    await seconds_until_free(zk)
    assert 60 <= trio.current_time() - began < 63


async def test_a_reservation_keeps_its_remaining_ttl_across_a_restart_of_all_replicas(servers, zk):
    await zk.reserve("/x", 60)
    await trio.sleep(40)
    for each in servers.replicas:
        servers.stop(each)
    await trio.sleep(100)
    for each in servers.replicas:
        servers.start(each)
    await servers.elected()
    assert 18 < await seconds_until_free(zk) < 23


async def test_no_log_entries_are_written_after_the_last_reservation_expires(zk):
    await zk.reserve("/x", 1)
    await trio.sleep(7)  # by now the session has introduced itself
    before = (await zk.set("/", b"")).mzxid
    await trio.sleep(10)
    assert (await zk.set("/", b"")).mzxid == before + 1


async def test_locks_leaders_and_reservations_share_one_queue(zk, other, nursery):
    tokens = []

    async def reserve():
        tokens.append((await other.reserve("/x", 2)).token)

    async def lead():
        async with other.lead("/x") as term:
            tokens.append(term.token)

    async with zk.lock("/x"):
        for count, join in enumerate((reserve, reserve, lead, reserve), 1):
            nursery.start_soon(join)
            queue = await waiters(zk, count)
        await trio.sleep(30)
        assert not tokens
    assert 6 <= await seconds_until_free(zk) < 6 + 3 * LATE
    assert tokens == [each.token for each in queue] == sorted(tokens)


@pytest.mark.parametrize("timeout", [0, 3])
async def test_a_reserve_that_times_out_leaves_no_znode(zk, other, timeout):
    async with zk.lock("/x"):
        before = await zk.get_children("/x")
        with pytest.raises(TimeoutError, match="/x"):
            await other.reserve("/x", 600, timeout=timeout)
        assert await other.get_children("/x") == before


async def test_reserve_without_waiting_ignores_children_that_are_not_contenders(zk):
    await zk.ensure_path("/x/block-0000000007")
    await zk.reserve("/x", 20, timeout=0)
    assert await seconds_until_free(zk) > 19


async def test_a_partitioned_waiter_blocks_the_queue_only_for_a_few_seconds(
    servers, zk, other, nursery
):
    async with zk.lock("/x"):
        nursery.start_soon(other.reserve, "/x", 86400)
        await waiters(zk, 1)
        servers.partition(other)
    assert await seconds_until_free(zk) < 5 + LATE
    servers.heal()
    await trio.sleep(15)  # the reconnected waiter joins the queue again
    assert (await zk.describe_lock("/x")).holders[0].seconds_left > 86000


async def test_a_lost_reply_neither_duplicates_a_reservation_nor_raises_lock_lost(servers, zk):
    dropped = servers.drop_next_reply(zk, OpCode.RESERVE)
    ticket = await zk.reserve("/x", 600, timeout=0)
    assert dropped.is_set()
    servers.drop_next_reply(zk, OpCode.CHANGE_RESERVATION)
    async with zk.reservation("/x", ticket.id):
        dropped = servers.drop_next_reply(zk, OpCode.CHANGE_RESERVATION)
    await dropped.wait()
    assert await zk.get_children("/x") == []


async def test_a_reservation_is_renewed_and_released_despite_session_expiry(servers, zk, other):
    ticket = pickle.loads(pickle.dumps(await zk.reserve("/x", 6)))
    async with other.reservation("/x", ticket.id) as held:
        await servers.expire(other)
        await trio.sleep(30)
        assert held.token == ticket.token
        await held.client.create("/done")
        await guarded_write(zk, ticket.guard())
    assert await seconds_until_free(zk) < 0.1
    with pytest.raises(client.NoNode):
        await guarded_write(zk, ticket.guard())


async def test_entering_an_expired_ticket_raises_lock_lost(zk):
    ticket = await zk.reserve("/x", 1)
    await trio.sleep(1 + LATE)
    with pytest.raises(client.LockLost, match="its time ran out"):
        async with zk.reservation("/x", ticket.id):
            pytest.fail("entered")
    assert not (await zk.describe_lock("/x")).holders


async def test_a_ticket_cannot_be_entered_while_another_block_uses_it(zk, other):
    ticket = await zk.reserve("/x", 600)
    async with zk.reservation("/x", ticket.id) as held:
        for second, timeout in ((zk, 0), (other, 0), (other, 70)):
            with pytest.raises(TimeoutError):
                async with second.reservation("/x", ticket.id, timeout=timeout):
                    pytest.fail("entered")
        await guarded_write(zk, held.guard())


@pytest.mark.parametrize("seconds", [4, 600], ids=["the next holder", "the next block"])
async def test_a_partitioned_holder_loses_its_reservation_before_the_next_one_enters(
    servers, zk, other, nursery, seconds
):
    ticket = await zk.reserve("/x", seconds)

    async def work(task_status):
        with pytest.raises(client.LockLost):
            async with zk.reservation("/x", ticket.id) as held:
                task_status.started(held)
                await trio.sleep_forever()

    first = await nursery.start(work)
    # A copy has no local state, so only the servers can reject it.
    guard = pickle.loads(pickle.dumps(first.guard()))
    servers.partition(zk)
    block = other.lock("/x") if seconds == 4 else other.reservation("/x", ticket.id, timeout=35)
    async with block as second:
        assert first.lost
        with pytest.raises(client.NoNode):
            await guarded_write(other, guard)
        servers.heal()
        await trio.sleep(20)  # the old holder's late release must not end the new hold
        await guarded_write(other, second.guard())


async def test_a_retry_can_enter_the_ticket_after_a_partitioned_holder_gave_up(servers, zk, other):
    ticket = await zk.reserve("/x", 9000)
    with pytest.raises(client.LockLost):
        async with zk.reservation("/x", ticket.id):
            servers.partition(zk)
            await trio.sleep_forever()
    servers.heal()
    await trio.sleep(20)
    async with other.reservation("/x", ticket.id) as held:
        assert held.token == ticket.token


async def fail_and_retry(zk):
    ticket = await zk.reserve("/x", 86400)
    with pytest.raises(ConnectionResetError):
        async with zk.reservation("/x", ticket.id, takeover=86400) as first:
            first.keep()
            raise ConnectionResetError
    with pytest.raises(TimeoutError):
        await zk.reserve("/x", 1, timeout=0)
    with pytest.raises(ConnectionResetError):
        async with zk.reservation("/x", ticket.id, takeover=86400) as second:
            assert second.token == ticket.token
            raise ConnectionResetError
    with pytest.raises(client.LockLost):
        second.keep()
    with pytest.raises(client.LockLost, match=r"held\.keep\(\)"):
        async with zk.reservation("/x", ticket.id):
            pytest.fail("entered")


async def test_an_exception_in_the_with_block_releases_a_reservation_unless_keep_was_called(zk):
    await fail_and_retry(zk)


@pytest.mark.parametrize("flavour", ["threads", "asyncio"])
async def test_keep_preserves_a_reservation_for_a_retry_with_threads_and_asyncio(
    zk, beside_threads, flavour
):
    async with way(flavour) as taken:
        await fail_and_retry(through(taken, zk))


async def test_a_kept_reservation_expires_and_its_old_block_cannot_write(zk):
    ticket = await zk.reserve("/x", 60)
    async with zk.reservation("/x", ticket.id) as held:
        held.keep()
        await trio.sleep(105)
    with pytest.raises(client.LockLost):
        await held.client.create("/late")
    assert 50 <= await seconds_until_free(zk) < 60 + LATE


async def test_keep_raises_no_lock_lost_if_another_client_resumes_the_ticket_after_a_lost_reply(
    servers, zk, other
):
    async def retry(dropped):
        await dropped.wait()
        servers.partition(zk)
        async with other.reservation("/x", ticket.id):
            servers.heal()
            await trio.sleep(20)

    ticket = await zk.reserve("/x", 600)
    async with trio.open_nursery() as nursery, zk.reservation("/x", ticket.id) as held:
        held.keep()
        nursery.start_soon(retry, servers.drop_next_reply(zk, OpCode.CHANGE_RESERVATION))


async def test_renewals_continue_after_a_reported_loss_while_the_body_still_runs(
    servers, zk, other
):
    ticket = await zk.reserve("/x", 60)
    with pytest.raises(client.LockLost):
        async with zk.reservation("/x", ticket.id, takeover=6) as held:
            with trio.CancelScope(shield=True):  # like a thread, this body cannot be cancelled
                servers.partition(zk)
                await trio.sleep(7)
                servers.heal()
                await trio.sleep(120)
                left = held.seconds_left()
                holders = (await other.describe_lock("/x")).holders
    assert (left, len(holders)) == (0, 1)


@pytest.mark.parametrize("which", range(5))
async def test_deleting_any_znode_of_a_reservation_ends_it_and_raises_lock_lost(zk, other, which):
    await zk.ensure_path("/x")
    ticket = await zk.reserve("/x", 600)
    began = trio.current_time()
    with pytest.raises(client.LockLost):
        async with zk.reservation("/x", ticket.id):
            await zk.delete(f"/x/{sorted(await zk.get_children('/x'))[which]}")
            await trio.sleep_forever()
    await trio.sleep(0.5)
    assert trio.current_time() - began < LATE
    assert await other.get_children("/x") == []


async def test_describe_lock_shows_a_reservations_data_and_ttl_but_not_its_secret_id(zk, other):
    ticket = await zk.reserve("/x", 60, b"web-1")
    await trio.sleep(20)
    [holder] = (await other.describe_lock("/x")).holders
    assert (holder.data, holder.token, holder.session_id) == (b"web-1", ticket.token, 0)
    assert 40 <= holder.seconds_left < 42
    assert ticket.id not in f"{ticket} {holder} {await other.get_children('/x')}"


@pytest.mark.parametrize("rival", ["semaphore", "lease"])
async def test_reserve_rejects_a_path_in_use_as_a_semaphore_or_lease(zk, other, rival):
    async with getattr(zk, rival)("/x", 30):
        before = await zk.get_children("/x")
        with pytest.raises(ValueError, match=f"in use as a {rival}"):
            await other.reserve("/x", 5)
        assert await other.get_children("/x") == before


async def test_a_semaphore_or_lease_cannot_be_acquired_at_a_path_that_a_reservation_holds(zk):
    await zk.reserve("/x", 60)
    async with AsyncExitStack() as stack:
        with pytest.raises(ValueError, match="in use as"):
            await stack.enter_async_context(zk.semaphore("/x", 2))
        with pytest.raises(TimeoutError):
            await stack.enter_async_context(zk.lease("/x", 2, timeout=1))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("/x", 0.5), "from 1 s to a week"),
        (("/x", 604801), "from 1 s to a week"),
        (("/x", float("nan")), "nan"),
        (("/x", "5"), "seconds"),
        (("/x", 5, bytes(16385)), "16384 bytes"),
        (("/" + "x" * 4096, 5), "4096 bytes"),
        (("/", 5), "root"),
    ],
)
async def test_reserve_raises_value_error_for_arguments_outside_their_limits(
    zk, arguments, message
):
    with pytest.raises(ValueError, match=message):
        await zk.reserve(*arguments)


async def test_a_waiter_keeps_its_queue_position_when_it_retries_through_another_client(zk, other):
    async with zk.lock("/x"):
        assert not await zk._reservations.take("/x", "first", 60, b"", wait=1)
        [first] = await waiters(zk, 1)
        for _ in range(10):
            assert not await zk._reservations.take("/x", "second", 60, b"", wait=1)
            assert not await other._reservations.take("/x", "first", 60, b"", wait=0)
    assert (await other._reservations.take("/x", "first", 60, b"", wait=1)).token == first.token
    assert await zk._reservations.leave("/x", "first") == first.token
    assert not await zk._reservations.release("/x", "first", 0)
    assert await zk._reservations.release("/x", "first", first.token)
    assert not await zk._reservations.renew("/x", "first", first.token, 60)


@pytest.mark.parametrize("mishap", ["none", "a lost reply", "another is first"])
async def test_a_reserve_cancelled_at_any_checkpoint_leaves_no_reservation(servers, zk, mishap):
    tickets = []

    @asynccontextmanager
    async def reserving():
        tickets.append(await zk.reserve("/x", 600))
        yield

    await zk.ensure_path("/x")
    for number in itertools.count(1):
        if mishap == "a lost reply":
            servers.drop_next_reply(zk, OpCode.RESERVE)
        elif mishap == "another is first":
            await zk.reserve("/x", 1)
        await cancelled_at(number, reserving())
        if tickets:
            break
        assert await seconds_until_free(zk) < 1 + LATE
    assert number > 1


@pytest.mark.parametrize("flavour", ["threads", "asyncio"])
async def test_an_interrupted_reserve_leaves_no_reservation(zk, beside_threads, flavour):
    async with way(flavour) as taken:
        for number in itertools.count(1):
            with suppress(taken.interruption), interrupting(taken, number):
                await through(taken, zk).reserve("/x", 600)
                break
            assert await seconds_until_free(zk) < 300
    assert number > 1


@pytest.mark.parametrize("timeout", [0, None])
async def test_a_ticket_stays_usable_if_its_block_is_cancelled_before_the_body(zk, timeout):
    bodies = []

    @asynccontextmanager
    async def working(ticket):
        async with zk.reservation("/x", ticket.id, timeout=timeout) as held:
            bodies.append(held)
            yield

    for number in itertools.count(1):
        ticket = await zk.reserve("/x", 600, timeout=0)
        await cancelled_at(number, working(ticket))
        if bodies:
            break
        async with zk.reservation("/x", ticket.id) as held:
            await guarded_write(zk, held.guard())
    assert number > 1
    assert await seconds_until_free(zk) < 0.1


@pytest.mark.parametrize("flavour", ["threads", "asyncio"])
async def test_a_ticket_stays_usable_if_its_block_is_interrupted_while_entering(
    zk, beside_threads, flavour
):
    @asynccontextmanager
    async def interrupted():
        async with zk.reservation("/x", ticket.id, takeover=86400) as held:
            InterruptAt(taken, 1)._count(HOME.get())
            yield held

    ticket = await zk.reserve("/x", 86400)
    async with way(flavour) as taken:
        with pytest.raises(taken.interruption):
            async with TrioAdapter(taken.flavour._block(taken.thread, interrupted), taken):
                pytest.fail("entered")
    async with zk.reservation("/x", ticket.id) as held:
        assert held.token == ticket.token


async def test_entering_a_ticket_succeeds_even_if_the_reply_takes_longer_than_takeover(
    servers, nursery
):
    async def resume():
        await trio.sleep(1.1)
        servers.resume(replica)

    replica = servers.leader % 3 + 1
    async with servers.connect(replica) as zk:
        ticket = await zk.reserve("/x", 600)
        servers.pause(replica)
        nursery.start_soon(resume)
        async with zk.reservation("/x", ticket.id, takeover=1) as held:
            held.check()


async def test_reserve_rejects_invalid_arguments_even_while_disconnected(servers, zk):
    servers.partition(zk)
    for arguments in ((0,), (5, bytes(20_000))):
        with pytest.raises(ValueError, match="of a reservation"):
            await zk.reserve("/x", *arguments, timeout=5)


async def test_a_ticket_works_in_a_client_with_a_different_chroot(servers, other):
    await other.create("/app")
    async with servers.connect(chroot="/app") as zk:
        ticket = await zk.reserve("/a/x", 600)
        await guarded_write(zk, ticket.guard())
        async with other.reservation("/app/a/x", ticket.id):
            with pytest.raises(TimeoutError, match=" /a/x"):
                async with zk.reservation(ticket.path, ticket.id):
                    pytest.fail("entered")


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
@pytest.mark.parametrize("recipe", ["lock", "read_lock", "write_lock", "lead"])
async def test_a_reservation_and_each_kind_of_lock_exclude_each_other(zk, other, recipe, layout):
    began = trio.current_time()
    await zk.reserve("/x", 2)
    async with getattr(other, recipe)("/x", layout=layout):
        assert trio.current_time() - began >= 2
        for timeout in (0, 3):
            with pytest.raises(TimeoutError):
                await zk.reserve("/x", 2, timeout=timeout)


async def test_a_leader_can_resign_to_a_waiter_behind_a_reservation(zk, other, nursery):
    order = []

    async def reserve():
        order.append(await other.reserve("/x", 2))

    async def lead():
        async with other.lead("/x", b"heir"):
            order.append("heir")
            await trio.sleep(10)
            assert order == ["heir"]

    async with zk.lead("/x") as term:
        for count, join in enumerate((reserve, lead), 1):
            nursery.start_soon(join)
            await waiters(zk, count)
        await term.resign_to(b"heir")
    await trio.sleep(12)
    assert len(order) == 2


@pytest.mark.parametrize("refusal", ["NoAuth", "NoChildrenForEphemerals", "QuotaExceeded"])
async def test_a_rejected_reserve_names_the_path_and_leaves_no_znode(zk, caplog, refusal):
    acl = PRIVATE if refusal == "NoAuth" else client.OPEN_ACL
    await zk.create("/x", acl=acl, ephemeral=refusal == "NoChildrenForEphemerals")
    await zk.put("/zookeeper/quota/x/zookeeper_limits", b"countHardLimit=4")
    await zk.put("/zookeeper/quota/x/zookeeper_stats", b"")
    znodes = await zk.get_all_children_number("/")
    for path in ("/x", "/x/y"):
        with pytest.raises(getattr(client, refusal), match=path):
            await zk.reserve(path, 600)
    assert (await zk.get_all_children_number("/"), caplog.messages) == (znodes, [])


async def test_entering_a_ticket_needs_its_id_but_no_acl_permission(servers, other):
    await other.create("/x")
    async with servers.connect(default_acl=PRIVATE) as zk:
        ticket = await zk.reserve("/x", 6)
    with pytest.raises(client.NoAuth):
        await other.reserve("/x", 6)
    async with other.reservation("/x", ticket.id):
        await trio.sleep(20)
    assert await other.get_children("/x") == []


async def test_a_reservation_stays_held_when_renewals_are_throttled(servers, zk):
    ticket = await zk.reserve("/x", 6)
    async with zk.reservation("/x", ticket.id) as held:
        for _ in range(4):
            await servers.refuse_next(client.ThrottledOp.code, zk).wait()
        await trio.sleep(10)
        held.check()


def at_least(seconds):
    options = {"data": "", "layout": "coord", "wait": True, "session_timeout": None}
    return Holding(hosts="", path="/x", command=("true",), what="lock", at_least=seconds, **options)


async def test_lock_at_least_frees_the_lock_if_cancelled_before_the_job_starts(zk):
    number = 1
    while await cancelled_at(number, at_least(300)._hold(zk, 0, trio.CancelScope())):
        assert await seconds_until_free(zk) < 0.1
        number += 1
    assert number > 5


async def test_lock_at_least_frees_the_lock_if_it_is_lost_before_the_job_starts(servers, zk, other):
    with pytest.raises(client.LockLost):
        async with at_least(300)._hold(zk, 0, trio.CancelScope()):
            servers.partition(zk)
            await trio.sleep_forever()
    servers.heal()
    assert await seconds_until_free(other) < 20


async def test_lock_at_least_counts_from_the_jobs_start_even_if_the_host_is_cut_off(
    servers, zk, other
):
    with pytest.raises(client.LockLost):
        async with at_least(60)._hold(zk, 0, trio.CancelScope()) as held:
            await trio.sleep(3)
            began = trio.current_time()
            held._stay(60)
            await trio.sleep(5)
            servers.partition(zk)
            await trio.sleep_forever()
    await seconds_until_free(other)
    assert 60 <= trio.current_time() - began < 60 + LATE


async def test_lock_at_least_prints_no_waiting_message_once_it_holds_the_lock(zk, nursery, capsys):
    holding = at_least(300)
    waiting = trio.CancelScope()
    nursery.start_soon(holding._tell_of_wait, zk, waiting)
    async with holding._hold(zk, None, waiting):
        await trio.sleep(5)
    assert capsys.readouterr().err == ""


async def test_a_write_of_a_block_whose_ticket_was_entered_again_raises_lock_lost(zk, other):
    ticket = await zk.reserve("/x", 600)
    async with zk.reservation("/x", ticket.id) as held:
        await other.set(held.guard().path, b"")  # as another block does when it enters
        with pytest.raises(client.LockLost, match="nothing was written"):
            await held.client.create("/late")
    assert await zk.exists("/late") is None


async def test_an_http_caller_cannot_release_a_ticket_that_a_block_uses(zk, other):
    ticket = await zk.reserve("/x", 600)
    async with zk.reservation("/x", ticket.id) as held:
        with pytest.raises(client.TimedOut):
            await other._reservations.release("/x", ticket.id, ticket.token)
        await guarded_write(zk, held.guard())
