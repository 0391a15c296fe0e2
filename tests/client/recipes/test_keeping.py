"""A znode of `zk.keep` outlives sessions while it is renewed.

The end of the block deletes the znode, unless another client has written it last.
"""

from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode


async def test_a_kept_znode_stays_when_another_has_written_the_same_data(fake, zk):
    async with zk.keep("/x", b"same"):
        fake.tree.put("/x", b"same")
    assert fake.tree["/x"].data == b"same"


async def test_a_kept_znode_stays_when_another_writes_it_just_before_its_delete(fake, zk):
    async with zk.keep("/k", b"ours"):
        fake.before(OpCode.DELETE, partial(fake.tree.put, "/k", b"theirs"))
    assert fake.tree["/k"].data == b"theirs"


async def test_a_kept_znode_goes_though_its_last_write_was_cancelled(fake, zk):
    with trio.CancelScope() as writing:
        async with zk.keep("/x") as kept:
            fake.before(OpCode.SET_DATA, writing.cancel)
            await kept.update(b"last")
    assert (writing.cancelled_caught, fake.tree.get("/x")) == (True, None)


async def test_a_kept_znode_goes_though_its_first_write_was_cancelled(fake, zk):
    with trio.CancelScope() as writing:
        fake.before(OpCode.CREATE_TTL, writing.cancel)
        async with zk.keep("/x", b"first"):
            pytest.fail("it was cancelled before")
    assert (writing.cancelled_caught, fake.tree.get("/x")) == (True, None)


async def test_a_kept_znode_stays_when_another_writes_behind_a_cancelled_write(fake, zk):
    with trio.CancelScope() as writing:
        async with zk.keep("/x") as kept:
            fake.before(OpCode.SET_DATA, writing.cancel)
            fake.before(OpCode.SYNC, partial(fake.tree.put, "/x", b"theirs"))
            await kept.update(b"last")
    assert fake.tree["/x"].data == b"theirs"


async def test_a_refused_renewal_ends_the_block_of_a_kept_znode_with_its_error(fake, zk):
    with pytest.raises(client.NoAuth):
        async with zk.keep("/k", b"", 30):
            fake.refuse_next(OpCode.SET_DATA, client.NoAuth.code)
            await trio.sleep(11)


# Renewal and expiry.
async def test_a_kept_znode_outlives_sessions_and_goes_when_nobody_renews_it(servers):
    async with servers.connect() as other, servers.connect() as zk:
        async with zk.keep("/tasks/7", b"1", 12) as kept:
            await servers.expire(zk)
            assert (await other.get("/tasks/7")).data == b"1"
            await trio.sleep(60)
            await kept.update(b"2")
            assert (await other.get("/tasks/7")).stat.version > 9
            servers.partition(zk)
            await trio.sleep(60)
            assert await other.exists("/tasks/7") is None
            servers.heal(zk)
            await trio.sleep(10)
            assert (await other.get("/tasks/7")).data == b"2"
        assert await other.exists("/tasks/7") is None
        with pytest.raises(client.LockLost, match="ended"):
            await kept.update(b"3")
        async with zk.keep("/a", b"1", 60):
            await other.set("/a", b"theirs")
        assert (await other.get("/a")).data == b"theirs"  # another client's data stays


async def test_a_keeper_that_leaves_does_not_delete_another_clients_data(fake, zk, caplog):
    async with zk.keep("/a", b"1", 60):
        fake.before(OpCode.DELETE, lambda: fake.tree.put("/a", b"theirs"))
    assert (fake.tree["/a"].data, caplog.text) == (b"theirs", "")
