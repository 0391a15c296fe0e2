"""`describe_lock` lists the holders of a lock and the contenders that wait for it."""

import datetime
from functools import partial

import pytest
import trio

from coord.base.wire.numbers import OpCode
from coord.client import NoNode, testing
from coord.client._locks.description import describe
from coord.client._locks.queue.layouts import SEEN
from tests.client.conftest import at_real_servers, layouts
from tests.client.support.waiting import is_waited_for, until_quiet

STRANGER = 77
"""The owner of znodes that another client has created."""


async def test_a_description_has_a_holder_that_its_server_has_yet_to_apply(fake, zk):
    await zk.create("/x")
    fake.before(OpCode.SYNC, partial(fake.tree.put, "/x/a__lock__0000000000", b"late", STRANGER))
    assert [each.data for each in (await zk.describe_lock("/x")).holders] == [b"late"]


@pytest.mark.parametrize(("most", "waiting"), [(None, [b"2", b"3"]), (1, [b"2"]), (0, [])])
async def test_describe_lock_shows_the_next_waiter_as_holder_after_a_concurrent_release(
    fake, zk, most, waiting
):
    await zk.create("/x")
    for number in range(4):
        fake.tree.put(f"/x/a__lock__{number:010}", b"%d" % number, STRANGER)
    await until_quiet()  # the session introduces itself
    fake.refuse_next(OpCode.GET_DATA, NoNode.code)
    lock = await describe(zk._queue("/x", SEEN["coord"], b"", None), "/x", most)
    assert [each.data for each in lock.holders] == [b"1"]
    assert [each.data for each in lock.waiting] == waiting


async def test_a_writer_behind_a_single_reader_is_described_as_waiting(zk, other, nursery):
    async with zk.read_lock("/x"):
        nursery.start_soon(is_waited_for, other.write_lock("/x"))
        await until_quiet()
        lock = await zk.describe_lock("/x")
        await trio.sleep(2)
    assert [[each.kind for each in side] for side in (lock.holders, lock.waiting)] == [
        ["read"],
        ["write"],
    ]


async def test_an_upgrade_behind_a_writer_is_described_as_waiting(fake, zk):
    await zk.create("/x")
    names = ["a__rlock__0000000000", "b__lock__0000000001", "c-up__lock__0000000002"]
    for name in names:
        fake.tree.put(f"/x/{name}", b"")
    lock = await zk.describe_lock("/x", layout="kazoo")
    assert [[each.name for each in part] for part in (lock.holders, lock.waiting)] == [
        names[:1],
        names[1:],
    ]


# The lock as another client sees it.
@at_real_servers
async def test_a_description_lists_holders_and_waiters(fake, zk, other):
    async def stay(lock):
        async with lock:
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        for lock in (
            zk.read_lock("/x", b"reader"),
            other.read_lock("/x", b"another"),
            other.write_lock("/x", b"writer"),
            zk.read_lock("/x", b"late"),
        ):
            nursery.start_soon(stay, lock)
            await trio.sleep(1)
        lock = await other.describe_lock("/x")
        assert [(each.kind, each.data) for each in (*lock.holders, *lock.waiting)] == [
            ("read", b"reader"),
            ("read", b"another"),
            ("write", b"writer"),
            ("read", b"late"),
        ]
        assert len(lock.holders) == 2
        first = lock.holders[0]
        node = next(n for _, n in fake.tree.items() if n.data == b"reader")
        assert (first.session_id, first.token) == (zk.session.id, node.czxid)
        assert first.age_seconds(first.since + datetime.timedelta(seconds=5)) == 5
        nursery.cancel_scope.cancel()
    assert (await zk.describe_lock("/x")).holders == ()


async def test_an_upgraded_reader_is_seen_to_hold(zk, other, nursery):
    async def upgrade(path):
        async with other.read_lock(path) as reading, reading.upgrade():
            await trio.sleep_forever()

    async with zk.read_lock("/x"):
        for path in ("/x", "/y"):
            nursery.start_soon(upgrade, path)
        await trio.sleep(1)
        assert [each.kind for each in (await zk.describe_lock("/x")).waiting] == ["upgrade"]
        assert [each.kind for each in (await zk.describe_lock("/y")).holders] == ["read", "upgrade"]


@pytest.mark.parametrize("layout", ["kazoo", "curator", "zk"])
async def test_locks_of_other_layouts_can_be_seen(zk, layout):
    async with zk.lock("/x", b"me", layout=layout):
        (holder,) = (await zk.describe_lock("/x", layout=layout)).holders
        assert (holder.kind, holder.data) == ("write", b"me")


@at_real_servers
@layouts
async def test_describe_lock_lists_one_holder_for_each_taken_permit_of_a_semaphore(
    fake, zk, other, nursery, layout
):
    async with (
        zk.semaphore("/x", 2, b"a", layout=layout) as first,
        zk.semaphore("/x", 2, b"b", layout=layout) as second,
    ):
        nursery.start_soon(is_waited_for, other.semaphore("/x", 2, b"c", layout=layout))
        await until_quiet()
        for seen_as in ("coord", layout):
            lock = await zk.describe_lock("/x", layout=seen_as)
            assert [(each.data, each.token) for each in (*lock.holders, *lock.waiting)] == [
                (b"a", first.token),
                (b"b", second.token),
                (b"c", 0),
            ]
            assert len(lock.holders) == 2
        await trio.sleep(2)
    assert (await zk.describe_lock("/x")).holders == ()


async def test_describe_lock_shows_a_leases_holder_until_it_expires_by_the_servers_clock(
    autojump_clock,
):
    async with testing.ensemble(1) as servers, servers.connect() as zk:
        async with zk.lease("/x", 60, b"me") as lease:
            [holder] = (await zk.describe_lock("/x")).holders
            assert (holder.data, holder.token, holder.session_id) == (b"me", lease.token, 0)
        assert (await zk.describe_lock("/x")).holders == ()
        await zk.create(f"/x/term-{'0' * 32}", b"0.0\ndead")
        assert len((await zk.describe_lock("/x")).holders) == 1
        await trio.sleep(1.1)
        assert (await zk.describe_lock("/x")).holders == ()


@pytest.mark.parametrize(("year", "holders"), [(2001, []), (9001, [b"kazoo"])])
async def test_describe_lock_shows_the_holder_of_a_kazoo_lease_until_it_expires(zk, year, holders):
    record = f'{{"version": 1, "holder": "kazoo", "end": "{year}-01-01T00:00:00"}}'
    await zk.put("/x/lease_holder", record.encode())
    assert [each.data for each in (await zk.describe_lock("/x")).holders] == holders
