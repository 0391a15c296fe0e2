"""Read/write locks: readers share, writers exclude, both in order of arrival; and upgrades."""

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode, WatcherType
from tests.client.conftest import at_real_servers, layouts
from tests.client.locks.occupancy import Occupancy
from tests.client.support.waiting import contenders, is_taken, is_waited_for, until_quiet


@at_real_servers
@layouts
async def test_readers_share_and_writers_are_alone_in_the_order_they_came(fake, zk, other, layout):
    room = Occupancy()
    async with fake.connect() as third, trio.open_nursery() as nursery:
        for number, name in enumerate(["r1", "r2", "w1", "r3", "w2", "r4", "r5"]):
            who = (zk, other, third)[number % 3]
            take = who.read_lock if name.startswith("r") else who.write_lock
            nursery.start_soon(room.stay, name, take("/x", layout=layout))
            await trio.sleep(0.01)
            await until_quiet()
        await trio.sleep(0.5)
        assert room.inside == {"r1", "r2"}
    assert room.came[:5] == ["r1", "r2", "w1", "r3", "w2"]
    assert sorted(room.came[5:]) == ["r4", "r5"]
    assert 5 < trio.current_time() < 5.5
    assert fake.tree.names("/x") == []


async def test_a_lock_waits_for_readers_in_every_layout(zk):
    async with zk.read_lock("/x"), zk.read_lock("/k", layout="kazoo"):
        assert await is_taken(zk.lock("/x", timeout=0))
        assert await is_taken(zk.lock("/k", layout="kazoo", timeout=0))


async def test_a_reader_is_woken_by_nobody_but_the_writer_before_it(fake, zk, other):
    # Neither readers that leave nor contenders that arrive later wake it.
    room = Occupancy()
    async with trio.open_nursery() as nursery:
        for name, lock, seconds in (
            ("r1", other.read_lock("/x"), 1),
            ("r2", other.read_lock("/x"), 20),
            ("w", other.write_lock("/x"), 1),
            ("r3", zk.read_lock("/x"), 1),
        ):
            nursery.start_soon(room.stay, name, lock, seconds)
            await trio.sleep(0.1)
        ours = next(c for c in fake.connections if c.session.id == zk.session.id)
        watched = ours.watched(WatcherType.DATA)
        (ahead,) = (path for path in watched if f"{zk.session.id:016x}" not in path)
        assert ahead == "/x/" + contenders(fake, "/x")[2]
        await trio.sleep(10)
        assert ours.watched(WatcherType.DATA) == watched
    assert room.came[-2:] == ["w", "r3"]


# Upgrades.
@at_real_servers
@layouts
async def test_an_upgrade_waits_for_readers_and_is_not_given_up_between(fake, zk, other, layout):
    came = []

    def note(what):
        came.append((what, trio.current_time()))

    async def upgrade():
        async with zk.read_lock("/x", layout=layout) as reading:
            await trio.sleep(0.3)
            async with reading.upgrade() as alone:
                note("upgraded")
                assert alone.token > reading.token
                await trio.sleep(5)
            note("reads again")
            await trio.sleep(1)

    async def read():
        async with other.read_lock("/x", layout=layout):
            await trio.sleep(2)
            note("reader leaves")

    async def write():
        async with other.write_lock("/x", layout=layout):
            note("writer")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(upgrade)
        nursery.start_soon(read)
        await trio.sleep(0.5)
        nursery.start_soon(write)
    assert [what for what, _ in came] == ["reader leaves", "upgraded", "reads again", "writer"]
    assert came[3][1] - came[2][1] >= 1
    await until_quiet()  # the release's placeholder znode is deleted in the background
    assert fake.tree.names("/x") == []


@layouts
@pytest.mark.parametrize("first", ["upgrades", "writes"])
async def test_an_upgrade_behind_a_waiting_writer_is_refused_as_a_deadlock(
    zk, other, layout, first
):
    """The upgrade and the writer would deadlock. The writer enters once the reader has left."""
    alone = trio.Event()

    async def want(who):
        if first == "writes":
            async with who.write_lock("/x", layout=layout):
                alone.set()
        else:
            async with who.read_lock("/x", layout=layout) as reading, reading.upgrade():
                alone.set()

    async with trio.open_nursery() as nursery:
        async with zk.read_lock("/x", layout=layout) as reading:
            nursery.start_soon(want, other)
            await trio.sleep(1)
            with pytest.raises(client.WouldDeadlock):
                await reading.upgrade().__aenter__()
            reading.check()
            assert not alone.is_set()
        with trio.fail_after(1):
            await alone.wait()


async def test_an_upgrade_that_is_tried_would_block_beside_readers(fake, zk, other):
    async with zk.read_lock("/x") as reading:
        async with other.read_lock("/x"):
            await until_quiet()  # let the holders' INTRODUCE writes finish before noting the zxid
            zxid = fake.tree.zxid
            assert await is_taken(reading.upgrade(timeout=0))
            assert fake.tree.zxid == zxid
        async with reading.upgrade(timeout=0):
            assert await is_taken(other.read_lock("/x", timeout=0))
        reading.check()


async def test_an_upgrade_ends_with_its_read_lock(fake, zk, other):
    async with other.read_lock("/x"):
        with pytest.raises(client.LockLost, match="/x"):
            async with zk.read_lock("/x") as reading:
                fake.before(OpCode.EXISTS, lambda: fake.expire(zk.session.id))  # while it waits
                async with reading.upgrade():
                    raise AssertionError
        await trio.sleep(1)
        assert len(contenders(fake, "/x")) == 1


async def test_an_upgrade_that_another_task_waits_for_ends_with_the_session(fake, zk, other):
    async def upgrade(reading):
        with pytest.raises(client.SessionExpired):
            async with reading.upgrade():
                pytest.fail("another reader is inside")

    async with other.read_lock("/x"), trio.open_nursery() as outside:
        with pytest.raises(client.LockLost):
            async with zk.read_lock("/x") as reading:
                outside.start_soon(upgrade, reading)
                await until_quiet()
                fake.expire(zk.session.id)
                await trio.sleep_forever()


async def test_an_upgrade_whose_reply_was_lost_tells_its_znode_from_its_aliases(fake, zk):
    async with zk.read_lock("/x") as reading:
        fake.drop_reply(OpCode.MULTI)
        assert not await is_waited_for(reading.upgrade(), 5)
    assert fake.tree.names("/x") == []
