"""Semaphores: how many holders enter, the stored limit and its changes, and lost replies."""

from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.conftest import at_real_servers, layouts
from tests.client.locks.occupancy import Occupancy
from tests.client.support.cancelling import ephemerals
from tests.client.support.waiting import is_taken, is_waited_for


async def test_of_two_first_limits_of_a_semaphore_the_earlier_one_stays(fake, zk):
    fake.before(OpCode.SET_DATA, partial(fake.tree.put, "/x", b"1"))
    async with zk.semaphore("/x", 5):
        assert fake.tree["/x"].data == b"1"


async def test_a_semaphore_refuses_the_path_of_curators(zk, other):
    async with other.semaphore("/s", 2, layout="curator"):
        with pytest.raises(ValueError, match='pass layout="curator"'):
            await is_taken(zk.semaphore("/s", 2))


@pytest.mark.parametrize(
    ("waiter", "error", "why"),
    [
        (
            f"/s/door/{0:032x}-{0:016x}-",
            trio.WouldBlock,
            "semaphore /s for a free permit within 1 s",
        ),
        ("/s-__lock__/a__lock__", ValueError, 'pass layout="kazoo"'),
    ],
    ids=["ours", "kazoo"],
)
async def test_a_try_takes_no_permit_while_another_client_waits_at_a_door(zk, waiter, error, why):
    await zk.create(waiter, sequence=True, makepath=True)
    with pytest.raises(error, match=why):
        async with zk.semaphore("/s", 2, timeout=0):
            pass


async def test_a_semaphore_leaves_foreign_data_and_uses_its_own_limit(fake, zk, other):
    await zk.create("/s", b"exports")
    async with zk.semaphore("/s", 1):
        assert await is_taken(other.semaphore("/s", 1, timeout=0))
    assert fake.tree["/s"].data == b"exports"


async def test_a_try_does_not_wait_for_a_permit_that_goes_while_it_passes_the_door(fake, zk):
    await zk.set_limit("/s", 1)
    await zk.create("/s/permits")
    fake.before(OpCode.CREATE2, partial(fake.tree.put, "/s/permits/theirs", b""))
    assert await is_taken(zk.semaphore("/s", timeout=0))


async def test_the_limit_0_closes_a_semaphore(zk):
    await zk.set_limit("/s", 0)
    assert await is_waited_for(zk.semaphore("/s", 3))


# Semaphores.
@at_real_servers
@layouts
async def test_a_semaphore_admits_as_many_holders_as_its_limit(fake, zk, other, layout):
    room = Occupancy()
    async with trio.open_nursery() as nursery:
        for number in range(8):
            permit = (zk, other)[number % 2].semaphore("/s", 3, layout=layout)
            nursery.start_soon(room.stay, str(number), permit)
            await trio.sleep(0.01)
        await trio.sleep(0.1)
        assert len(room.inside) == 3
    assert room.most == 3
    assert sorted(room.came) == [str(number) for number in range(8)]
    assert room.came[:3] == ["0", "1", "2"]
    assert 3 < trio.current_time() < 3.7
    assert ephemerals(fake) == []


async def test_any_permit_that_comes_back_is_taken_at_once(zk, nursery):
    # Any released permit counts, not only that of the holder `limit` places ahead.
    room = Occupancy()
    for name, seconds in (("a", 100), ("b", 1), ("c", 1)):
        nursery.start_soon(room.stay, name, zk.semaphore("/s", 2), seconds)
        await trio.sleep(0.1)
    await trio.sleep(1.5)
    assert room.came == ["a", "b", "c"]


async def test_a_raised_limit_lets_more_in_and_a_lowered_one_takes_none_away(zk, other, nursery):
    room = Occupancy()
    for number in range(4):
        nursery.start_soon(room.stay, str(number), zk.semaphore("/s", 1), 10 * (number + 1))
        await trio.sleep(0.1)
    assert len(room.inside) == 1
    await other.set_limit("/s", 4)
    await trio.sleep(1)
    assert len(room.inside) == 4
    await other.set_limit("/s", 2)
    nursery.start_soon(room.stay, "late", zk.semaphore("/s"), 1)
    await trio.sleep(25)
    assert len(room.inside) == 2
    assert "late" not in room.came
    await trio.sleep(6)
    assert room.came[-1] == "late"


async def test_the_stored_limit_overrides_the_argument(fake, zk):
    with pytest.raises(ValueError, match="no limit yet"):
        await zk.semaphore("/s").__aenter__()
    async with zk.semaphore("/s", 1):
        assert await is_taken(zk.semaphore("/s", 5, timeout=0))
    assert (await zk.get("/s")).data == b"1"
    # After the client has read the limit.
    fake.before(OpCode.MULTI, lambda: fake.tree.put("/s", b"0"))
    assert await is_waited_for(zk.semaphore("/s"))
    assert ephemerals(fake) == []


async def test_a_contender_that_has_lost_its_place_at_the_door_takes_no_permit(fake, zk):
    # Its znode in the semaphore's inner lock is deleted after it has listed the permits, and before
    # it creates its own.
    async with zk.semaphore("/s", 1):
        pass
    deleted: list[str] = []

    def delete_entry():
        deleted.extend(ephemerals(fake))
        fake.tree.delete(*deleted)

    fake.before(OpCode.MULTI, delete_entry)
    async with zk.semaphore("/s", 1):
        assert "/door/" in deleted[0]
        _twin, permit = ephemerals(fake)
        assert "/permits/" in permit


async def test_a_semaphore_survives_the_loss_of_any_reply(fake, zk):
    for opcode in (OpCode.SET_DATA, OpCode.MULTI):
        fake.drop_reply(opcode)
        async with zk.semaphore(f"/s{opcode}", 2):
            assert len(ephemerals(fake)) == 2
        assert ephemerals(fake) == []


async def admitted(zk, limit):
    """Return how many callers with this limit hold a permit at once."""
    count = 0
    async with AsyncExitStack() as permits:
        with suppress(client.Taken):
            while count < 10:
                await permits.enter_async_context(zk.semaphore("/s", limit, timeout=0))
                count += 1
    return count


@pytest.mark.parametrize("was_emptied", [False, True])
@pytest.mark.parametrize(("passed", "expected"), [(2, 2), (5, 4), (None, 4)])
async def test_an_earlier_callers_limit_does_not_override_a_lower_one(
    zk, other, caplog, passed, expected, was_emptied
):
    if was_emptied:
        await other.set_limit("/s", 9)
        await other.set("/s", b"")
    async with other.semaphore("/s", 4):
        pass
    assert await admitted(zk, passed) == expected
    assert len(caplog.messages) == (passed is not None)


@pytest.mark.parametrize("has_callers_limit", [False, True])
async def test_a_limit_that_was_set_on_purpose_takes_precedence(zk, other, has_callers_limit):
    if has_callers_limit:
        async with other.semaphore("/s", 2):
            pass
    await other.set_limit("/s", 4)
    assert (await admitted(zk, 2), await admitted(zk, 5)) == (4, 4)


async def test_a_limit_that_differs_from_the_stored_one_is_warned_of_once(zk, caplog):
    await zk.set_limit("/s", 5)
    for limit in (5, None, 2, 2):
        async with zk.semaphore("/s", limit):
            pass
    [line] = caplog.messages
    assert "/s admits 5 holders, not the 2" in line
    assert "zk.set_limit('/s', 2)" in line
