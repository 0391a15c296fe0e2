"""Combining `commit`, `send` and `async with` does not apply a transaction or a batch twice."""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode


async def version(zk):
    return (await zk.exists("/a")).version


@pytest.fixture
async def zk(fake):
    async with fake.connect() as zk:
        await zk.create("/a")
        yield zk


async def test_a_commit_inside_the_block_and_after_it_applies_the_writes_once(zk):
    await zk.queue("/jobs").put(b"")
    async with zk.lock("/lock") as held, zk.queue("/jobs").claim() as claim:
        for number, begin in enumerate((zk.transaction, held.transaction, claim.finish), 1):
            async with begin() as both:
                both.set_data("/a", b"")
                results = await both.commit()
            assert await both.commit() == both.results == results
            assert await version(zk) == number


async def test_a_batch_that_is_sent_inside_its_block_is_sent_once(zk):
    async with zk.batch() as batch:
        batch.set("/a", b"")
        await batch.send()
    await batch.send()
    assert await version(zk) == 1


async def test_later_writes_form_a_new_transaction_under_the_same_guard(fake, zk):
    both = zk.transaction()
    async with zk.lock("/lock") as held:
        both.add(client.Guard(held.guard().path))
        for _ in range(2):
            both.set_data("/a", b"")
            await both.commit()
    both.set_data("/a", b"")
    with pytest.raises(client.NoNode):
        await both.commit()
    assert await version(zk) == 2


async def test_the_end_of_the_block_does_not_repeat_a_commit_whose_reply_was_lost(fake, zk):
    async with zk.transaction() as both:
        both.set_data("/a", b"")
        fake.drop_reply(OpCode.MULTI)
        with pytest.raises(client.OutcomeUnknown):
            await both.commit()
    assert await version(zk) == 1


async def test_a_commit_that_failed_may_be_repeated(zk):
    both = zk.transaction()
    both.create("/b/c")
    with pytest.raises(client.NoNode):
        await both.commit()
    await zk.create("/b")
    assert await both.commit() == ["/b/c"]


async def test_two_tasks_cannot_commit_at_once(zk):
    both = zk.transaction()
    both.set_data("/a", b"")
    with pytest.RaisesGroup(pytest.RaisesExc(RuntimeError, match="being committed")):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(both.commit)
            nursery.start_soon(both.commit)
    assert await version(zk) <= 1
