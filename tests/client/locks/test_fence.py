"""A fence refuses a token below the highest that it has admitted, such as a former holder's."""

from functools import partial

import pytest

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.locks.holds import zk

__all__ = ["zk"]


async def test_a_stored_fence_sees_a_token_that_its_server_has_yet_to_apply(fake, zk):
    await zk.fence("/f").admit(5)
    fake.before(OpCode.SYNC, partial(fake.tree.put, "/f", b"9"))
    with pytest.raises(client.StaleToken):
        await zk.fence("/f").admit(5)


async def test_a_stored_fence_keeps_a_higher_token_that_comes_just_before_its_write(fake, zk):
    await zk.fence("/f").admit(5)
    fake.before(OpCode.SET_DATA, partial(fake.tree.put, "/f", b"9"))
    with pytest.raises(client.StaleToken):
        await zk.fence("/f").admit(6)
    assert await zk.fence("/f").highest() == 9


async def test_a_transaction_with_a_new_highest_token_commits(zk):
    for token in (5, 6):
        async with zk.transaction() as order:
            await zk.fence("/f").admit(token, order)
            order.create(f"/order-{token}")
    assert await zk.exists("/order-6")


async def test_a_stored_fence_reads_again_when_the_outcome_of_its_write_is_unknown(fake, zk):
    await zk.fence("/f").admit(5)
    fake.drop_reply(OpCode.SET_DATA, then=partial(fake.tree.put, "/f", b"9"))
    with pytest.raises(client.StaleToken):
        await zk.fence("/f").admit(6)


async def test_a_transaction_with_a_known_token_fails_once_a_higher_one_is_admitted(zk):
    await zk.fence("/f").admit(5)
    with pytest.raises(client.BadVersion):
        async with zk.transaction() as order:
            await zk.fence("/f").admit(5, order)
            order.create("/order")
            await zk.fence("/f").admit(6)


# Fences.
def test_a_fence_refuses_a_token_below_one_that_it_has_seen():
    fence = client.Fence(5)
    fence.admit(5)
    fence.admit(7)
    with pytest.raises(client.StaleToken) as caught:
        fence.admit(6)
    assert (caught.value.token, caught.value.highest) == (6, 7)


@pytest.mark.parametrize("mishap", [None, "drop_reply", "drop_request"])
async def test_a_stored_fence_is_for_all_clients_and_outlives_lost_replies(fake, zk, other, mishap):
    for opcode in (OpCode.CREATE2, OpCode.SET_DATA) if mishap else ():
        getattr(fake, mishap)(opcode)
    await zk.fence("/fences/a").admit(5)
    await other.fence("/fences/a").admit(7)
    with pytest.raises(client.StaleToken, match="7"):
        await zk.fence("/fences/a").admit(6)
    assert await zk.fence("/fences/a").highest() == 7


async def test_a_fence_refuses_an_admitted_write_that_arrives_late(zk):
    fence = zk.fence("/fence")
    with pytest.raises(client.BadVersion):
        async with zk.transaction() as order:
            await fence.admit(5, order)
            order.set_data("/state", b"5")
            async with zk.transaction() as next_one:
                await fence.admit(6, next_one)
                next_one.set_data("/state", b"6")
    assert (await zk.get("/state")).data == b"6"
