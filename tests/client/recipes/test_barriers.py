"""Barriers and double barriers, also with lost messages, expired sessions and lagging servers."""

from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._locks.queue.janitor import PATIENCE_SECONDS
from tests.client.conftest import at_real_servers
from tests.client.support import fault_injection
from tests.client.support.cancelling import leaving_soon
from tests.client.support.waiting import is_waited_for, leave, until_quiet

STRANGER = 77
"""The owner of znodes that another client has created."""


@at_real_servers
async def test_a_closed_barrier_blocks_all_waiters_until_it_opens(zk, other):
    barrier = zk.barrier("/gates/b")
    await barrier.wait()
    assert not await barrier.open()
    assert await barrier.close()
    assert not await barrier.close()
    assert await barrier.is_closed()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(zk.barrier("/gates/b").wait)
        nursery.start_soon(other.barrier("/gates/b").wait)
        await trio.sleep(60)
        assert len(nursery.child_tasks) == 2
        assert await barrier.open()
    assert not await barrier.is_closed()


async def test_a_block_keeps_the_barrier_closed_and_opens_it_however_it_ends(zk):
    barrier = zk.barrier("/b")
    with pytest.raises(ZeroDivisionError):
        async with barrier.closed():
            with pytest.raises(client.NodeExists):
                await barrier.closed().__aenter__()
            assert await barrier.is_closed()
            raise ZeroDivisionError
    assert not await barrier.is_closed()
    with trio.move_on_after(1):
        async with barrier.closed():
            await trio.sleep_forever()
    assert not await barrier.is_closed()
    async with barrier.closed():
        await barrier.open()
        await barrier.close()
    assert await barrier.is_closed()  # a block does not open a barrier that another call has closed


@pytest.mark.parametrize("quietly", [False, True])
async def test_a_barrier_stays_closed_when_its_closers_session_expires(fake, zk, quietly):
    async with zk.barrier("/b").closed():
        fake.expire(zk.session.id, quietly=quietly)
        if not quietly:
            await trio.sleep(20)
            assert await zk.barrier("/b").is_closed()
    await trio.sleep(2)
    assert fake.tree.names("/") == []


@pytest.mark.parametrize("is_alone", [False, True])
async def test_a_barrier_is_opened_later_if_no_server_is_available(fake, nursery, is_alone):
    async with fake.connect(read_only=True) as zk:
        async with zk.barrier("/b").closed():
            if is_alone:
                fake.alone = {1, 2, 3}
                fake.cut()
            else:
                leave(fake)
            await trio.sleep(2)
        assert fake.tree.names("/") == ["b"]
        nursery.start_soon(zk.barrier("/b").wait)
        await until_quiet()
        fake.alone, fake.down = set(), set()
        await trio.sleep(5)
        assert fake.tree.names("/") == []


@pytest.mark.parametrize("kind", ["barrier", "lease"])
async def test_a_closing_client_opens_its_barrier_if_it_reconnects_in_time(fake, kind):
    """A client that is closing waits out a short outage, to open its barrier or end its lease.

    A barrier's znode is persistent, so the barrier would otherwise stay closed.
    """
    async with fake.connect(close_timeout=3) as zk:
        async with zk.barrier("/b").closed() if kind == "barrier" else zk.lease("/b", 10):
            leave(fake, 2.5)
    assert "b" not in fake.tree.names("/") or fake.tree["/b"].data == b""
    assert fake.sessions == {}


async def test_a_client_that_ends_without_servers_gives_up_in_time_and_says_so(fake, caplog):
    async with fake.connect(close_timeout=3) as zk, zk.barrier("/b").closed():
        leave(fake)
    assert trio.current_time() <= PATIENCE_SECONDS + 3.1
    assert "/b stays behind" in caplog.text
    assert fake.tree.names("/") == ["b"]


@pytest.mark.parametrize("kind", fault_injection.KINDS)
async def test_no_lost_message_lets_a_waiter_pass_a_closed_barrier(fake, zk, kind):
    for name, mishap in fault_injection.everywhere((OpCode.EXISTS, OpCode.SYNC), kind):
        await zk.barrier("/b").close()
        mishap(fake)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(zk.barrier("/b").wait)
            await trio.sleep(1)
            fake.cut()
            await trio.sleep(1)
            fake.expire(zk.session.id)
            await trio.sleep(3)
            assert nursery.child_tasks, name
            fake.forget_mishaps()
            fake.tree.delete("/b")


async def test_a_lagging_server_lets_no_waiter_pass_a_closed_barrier(fake, zk):
    # The server applies the barrier's create only at the sync, as a lagging one would.
    fake.before(OpCode.SYNC, lambda: fake.tree.put("/b", b""))
    with pytest.raises(trio.TooSlowError), trio.fail_after(5):
        await zk.barrier("/b").wait()


# Double barriers.
class Party:
    """The members of one test's double barrier. It records each member that has entered."""

    def __init__(self, count, ended=0):
        self.count = count
        self.inside: list[tuple[int, int]] = []
        self.ended = ended

    async def take_part(self, zk, seconds):
        async with zk.double_barrier("/d", self.count) as together:
            assert together.count == self.count
            self.inside.append((together.token, together.number))
            await trio.sleep(seconds)
            self.ended += 1
        assert self.ended >= self.count

    @property
    def rounds(self):
        return len({token for token, _ in self.inside})


@at_real_servers
async def test_members_of_a_double_barrier_enter_and_leave_together(fake, zk, other):
    party = Party(3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(party.take_part, zk, 1)
        nursery.start_soon(party.take_part, other, 2)
        await trio.sleep(30)
        assert party.inside == []
        nursery.start_soon(party.take_part, zk, 3)
        await until_quiet()
        assert party.rounds == 1
        assert sorted(number for _, number in party.inside) == [0, 1, 2]
    assert fake.tree.names("/d/members") == []
    assert fake.tree["/d/round"].data == b""


async def test_a_late_member_waits_for_the_next_round(zk):
    party = Party(2)
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(party.take_part, zk, 5)
            await trio.sleep(1)
        assert len(party.inside) == 2
    tokens = [token for token, _ in party.inside]
    assert tokens[0] == tokens[1] < tokens[2] == tokens[3]


async def test_a_member_that_loses_its_znode_before_the_round_joins_again(fake, zk, other):
    def first():
        return f"/d/members/{fake.tree.names('/d/members')[0]}"

    party = Party(2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(party.take_part, zk, 1)
        await until_quiet()
        fake.expire(zk.session.id)
        await trio.sleep(1)
        fake.tree.delete(first())
        await trio.sleep(1)
        assert len(fake.tree.names("/d/members")) == 1
        # Delete the znode again, between the listing of the members and the multi, which must check
        # it.
        again = first()
        fake.before(OpCode.MULTI, lambda: fake.tree.delete(again))
        nursery.start_soon(party.take_part, other, 1)
    assert len(party.inside) == 2
    assert party.rounds == 1


@pytest.mark.parametrize("error", [client.LockLost, ZeroDivisionError])
async def test_a_member_that_fails_inside_does_not_block_the_others(fake, zk, other, error):
    party = Party(2, ended=2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(party.take_part, other, 60)
        with pytest.raises(error):
            async with zk.double_barrier("/d", 2):
                if error is ZeroDivisionError:
                    raise error
                fake.expire(zk.session.id)
                await trio.sleep_forever()
        assert trio.current_time() < 10
    assert fake.tree["/d/round"].data == b""


async def test_a_round_whose_members_all_died_does_not_stop_the_next(fake, zk):
    leaving_soon(fake, "/d/members/x-0000000000")
    fake.tree.put("/d/round", b"x-0000000000")
    party = Party(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(party.take_part, zk, 1)
        await trio.sleep(0.9)
        assert party.inside == []
    assert len(party.inside) == 1


@pytest.mark.parametrize("kind", fault_injection.KINDS)
async def test_a_round_keeps_its_members_whatever_message_is_lost(fake, zk, other, kind):
    requests = (OpCode.MULTI, OpCode.CREATE2, OpCode.GET_DATA, OpCode.GET_CHILDREN2)
    for name, mishap in fault_injection.everywhere(requests, kind):
        party = Party(2)
        mishap(fake)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(party.take_part, zk, 1)
            nursery.start_soon(party.take_part, other, 1)
        fake.forget_mishaps()
        assert party.rounds == 1, name
        assert fake.tree["/d/round"].data == b"", name


async def test_after_a_lost_message_a_barrier_says_who_has_closed_or_opened_it(fake, zk):
    fake.drop_request(OpCode.CREATE2, then=partial(fake.tree.put, "/b", b"theirs"))
    assert await zk.barrier("/b").close() is False
    fake.drop_reply(OpCode.DELETE)
    assert await zk.barrier("/b").open() is True


async def test_a_barrier_goes_by_writes_that_its_server_has_yet_to_apply(fake, zk):
    fake.before(OpCode.SYNC, partial(fake.tree.put, "/a", b""))
    assert await zk.barrier("/a").is_closed()
    fake.defer_request(OpCode.CREATE2)
    gate = zk.barrier("/b")
    assert [await gate.close(), await gate.open(), await gate.is_closed()] == [True, True, False]


async def test_a_barrier_opens_though_its_znode_is_rewritten_just_before(fake, zk):
    async with zk.barrier("/b").closed():
        fake.before(OpCode.DELETE, partial(fake.tree.put, "/b", fake.tree["/b"].data))
    assert "/b" not in fake.tree


async def test_a_round_has_only_the_first_of_more_members_than_it_needs(fake, zk):
    await zk.ensure_path("/b/members")
    for name in ("b-0000000000", "a-0000000001"):
        fake.tree.put(f"/b/members/{name}", b"", STRANGER)
    assert await is_waited_for(zk.double_barrier("/b", 2))
    assert fake.tree["/b/round"].data == b"b-0000000000\na-0000000001"


@pytest.mark.parametrize("leaving", range(3))
async def test_no_round_begins_with_a_member_that_has_just_left(fake, zk, leaving):
    await zk.ensure_path("/b/members")
    for number in range(3):
        fake.tree.put(f"/b/members/m-{number:010d}", b"", STRANGER)
    fake.before(OpCode.MULTI, partial(fake.tree.delete, f"/b/members/m-{leaving:010d}"))
    assert await is_waited_for(zk.double_barrier("/b", 4))
    assert fake.tree["/b/round"].data == b""


async def test_a_member_that_leaves_late_does_not_empty_the_next_round(fake, zk):
    async with zk.double_barrier("/b", 1):
        fake.before(OpCode.SET_DATA, partial(fake.tree.put, "/b/round", b"next-0000000001"))
    assert fake.tree["/b/round"].data == b"next-0000000001"


@pytest.mark.parametrize("count", [0, 1001])
async def test_a_round_has_1_to_1000_members(zk, count):
    with pytest.raises(ValueError, match=f"from 1 to 1000, not {count}"):
        zk.double_barrier("/b", count)
    assert await is_waited_for(zk.double_barrier("/b", 1000))
