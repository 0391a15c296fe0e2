"""A transaction is applied whole or not at all, and a batch reports each request's outcome."""

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from tests.client.conftest import at_real_servers
from tests.client.support.waiting import until_quiet


# Transactions and batches.
@at_real_servers
async def test_a_transaction_is_applied_whole_or_not_at_all(fake, zk):
    both = zk.transaction()
    both.create("/a", b"1")
    both.create("/a/b", b"2")
    both.set_data("/a", b"3", 0)
    both.check("/a", 1)
    both.delete("/a/b")
    path, child, stat, checked, gone = await both.commit()
    assert (path, child, stat.version, checked, gone) == ("/a", "/a/b", 1, None, None)
    with pytest.raises(client.BadVersion) as caught:
        async with zk.transaction() as both:
            both.create("/b")
            both.set_data("/a", b"", 7)
            both.create("/c")
    assert "operation 2 of 3 (set_data /a)" in caught.value.__notes__[0]
    assert fake.tree.names("/") == ["a"]


@pytest.mark.parametrize("kind", ["transaction", "batch"])
async def test_a_transaction_or_batch_whose_block_raises_is_not_sent(fake, zk, kind):
    with pytest.raises(KeyError):
        async with getattr(zk, kind)() as several:
            several.create("/b")
            raise KeyError
    assert fake.requests[OpCode.MULTI] + fake.requests[OpCode.CREATE] == 0


@at_real_servers
async def test_a_batch_gives_each_request_its_outcome_once_it_was_sent(zk):
    await zk.create("/a", b"1")
    async with zk.batch() as batch:
        data = batch.get("/a")
        with pytest.raises(RuntimeError, match="sent"):
            data.result()
        made = batch.create("/a/n-", b"", sequence=True)
        stat = batch.set("/a", b"2", 0)
        stale = batch.set("/a", b"3", 0)
        there, missing = batch.exists("/a"), batch.exists("/b")
        none = batch.get("/b")
        names = batch.get_children("/a")
        gone = batch.delete("/a/n-0000000000")
        large = batch.create("/large", bytes(2**20))  # too large to send: only this one fails
    assert data.result().data == b"1"
    assert made.result() == "/a/n-0000000000"
    assert stat.result().version == there.result().version == 1
    assert missing.result() is None
    assert names.result() == ["n-0000000000"]
    assert gone.result() is None
    await batch.send()  # nothing is left to send
    for error, answer in ((client.BadVersion, stale), (client.NoNode, none), (ValueError, large)):
        with pytest.raises(error):
            answer.result()


async def test_a_batch_raises_the_first_failure_whose_answer_was_dropped(fake, zk):
    with pytest.raises(client.NoNode, match="/missing/0") as caught:
        async with zk.batch() as batch:
            kept = batch.set("/none", b"")
            batch.exists("/none")
            for number in range(10):
                batch.set(f"/missing/{number}", b"x")
            batch.create("/made")
            batch.create("/made")
    assert "10 NoNode, 1 NodeExists" in caught.value.__notes__[-1]
    assert "/made" in fake.tree, "the others were carried out"
    with pytest.raises(client.NoNode, match="/none"):
        kept.result()


async def test_a_batch_raises_for_a_dropped_create_delete_or_lost_write(fake, zk):
    await zk.create("/a")
    with pytest.raises(client.NodeExists):
        async with zk.batch() as batch:
            batch.create("/a", b"never stored")
    with pytest.raises(client.NoNode):
        async with zk.batch() as batch:
            batch.delete("/misspelt")
    fake.drop_reply(OpCode.SET_DATA)
    with pytest.raises(client.OutcomeUnknown, match="set /a"):
        async with zk.batch() as batch:
            batch.set("/a", b"1")


async def test_reads_of_a_batch_are_repeated_and_lost_writes_are_unknown(fake, zk):
    await zk.create("/a", b"1")
    fake.drop_reply(OpCode.SET_DATA)
    async with zk.batch() as batch:
        before = batch.get("/a")
        lost = batch.set("/a", b"2")
        after = batch.get("/a")
    assert before.result().data == b"1"
    assert after.result().data == b"2"
    with pytest.raises(client.OutcomeUnknown, match=r"^set /a:"):
        lost.result()
    assert fake.tree["/a"].version == 1


@pytest.mark.parametrize("in_flight", [1000, 3])
async def test_a_batch_that_was_never_handed_over_is_sent_again_in_its_order(fake, in_flight):
    async def open_stream(host, port):
        streams.append(await fake.open_stream(host, port))
        return streams[-1]

    streams = []
    options = {"open_stream": open_stream, "in_flight": in_flight}
    async with fake.connect(**options) as zk, trio.open_nursery() as nursery:
        await zk.create("/a")
        streams[0].send_stream.send_all_hook = trio.sleep_forever  # sending now blocks
        nursery.start_soon(zk.exists, "/")  # fills the connection
        await until_quiet()
        batch = zk.batch()
        changed = [batch.set("/a", b"") for _ in range(5)]
        nursery.start_soon(batch.send)
        await until_quiet()
        fake.cut()
    assert [each.result().version for each in changed] == [1, 2, 3, 4, 5]
