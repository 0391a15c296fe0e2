"""The queue of contenders: which contender enters, which is refused, and in which order."""

import random
from contextlib import suppress
from functools import partial
from uuid import UUID

import pytest
import trio

from coord import client
from coord.base.wire.locks.names import number_of
from coord.base.wire.numbers import OpCode
from coord.client import testing
from tests.client.locks.occupancy import Occupancy
from tests.client.recipes.attempts import KAZOOS
from tests.client.support.exclusive_recipes import OURS
from tests.client.support.fake import FakeConnection
from tests.client.support.waiting import contenders, is_taken, is_waited_for, until_quiet

STRANGER = 77
"""The owner of znodes that another client has created."""


async def stay(hold, name, came, seconds):
    async with hold:
        came.append(name)
        await trio.sleep(seconds)


# A waiter may enter without reading the queue again only if it knows that no blocker is left.


async def test_a_waiter_goes_on_waiting_when_the_one_ahead_gives_up(fake, zk, other, nursery):
    async with zk.lock("/x"), fake.connect() as third, fake.connect() as fourth:
        for each in (third, fourth):
            nursery.start_soon(is_waited_for, each.lock("/x"), 2)
            await until_quiet()
        assert await is_waited_for(other.lock("/x"), 10)


async def test_a_writer_waits_for_all_readers_whichever_leaves_first(zk, other, nursery):
    for seconds in (3, 9, 1, 2):
        nursery.start_soon(stay, zk.read_lock("/x"), "", [], seconds)
        await until_quiet()
    began = trio.current_time()
    async with other.write_lock("/x"):
        assert trio.current_time() - began == 9


@pytest.mark.parametrize("part", range(3))
async def test_a_waiter_that_has_lost_a_znode_joins_again_at_the_end(fake, zk, other, part):
    came = []
    async with fake.connect() as third, trio.open_nursery() as nursery, zk.lock("/x"):
        for name, each in (("second", other), ("third", third)):
            nursery.start_soon(stay, each.lock("/x"), name, came, 1)
            await until_quiet()
        await zk.delete(sorted(await other.get_ephemerals(), key=lambda it: it[-10:])[part])
    assert came == ["third", "second"]


async def test_a_waiter_reads_again_behind_curators_writer_which_may_go_on_as_a_reader(zk, other):
    async def downgrade():
        await trio.sleep(1)
        await other.create(writer.replace("WRIT", "READ"), ephemeral=True)
        await other.delete(writer)

    writer = await other.create("/x/_c_a-__WRIT__", ephemeral=True, sequence=True, makepath=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(downgrade)
        assert await is_waited_for(zk.write_lock("/x"), 5)


# Order.


async def test_a_reader_does_not_overtake_a_waiting_writer_of_its_client(zk):
    came = []
    async with trio.open_nursery() as nursery:
        for name in ("write 1", "write 2", "read 3", "read 4", "write 5", "read 6"):
            hold = zk.read_lock("/x") if name.startswith("read") else zk.write_lock("/x")
            nursery.start_soon(stay, hold, name[0], came, 1)
            await until_quiet()
        assert await is_taken(zk.read_lock("/x", timeout=0))
    assert "".join(came) == "wwrrwr"


@pytest.mark.parametrize("name", ["block-", "lock-", "deadlock-", "latch-"])
async def test_a_persistent_child_is_no_contender(fake, zk, name):
    await zk.create(f"/x/{name}", b"data", sequence=True, makepath=True)
    assert (await zk.describe_lock("/x")).holders == ()
    assert not await is_taken(zk.lock("/x", timeout=0))
    async with zk.lead("/x", b"me"), zk.observe("/x") as leaders:
        assert (await anext(leaders)).data == b"me"
    assert not await is_taken(zk.semaphore("/x", 1, timeout=0))


async def test_an_ephemeral_child_with_such_a_name_is_a_contender(zk, other):
    await other.create("/x/lock-", ephemeral=True, sequence=True, makepath=True)
    assert await is_taken(zk.lock("/x", timeout=0))
    assert await is_waited_for(zk.lock("/x"))


async def test_a_waiter_whose_reply_is_lost_takes_no_alias_for_its_znode(fake, zk):
    await zk.create("/x")
    fake.drop_reply(OpCode.MULTI, lambda: fake.tree.delete("/x/" + contenders(fake, "/x")[0]))
    async with zk.lock("/x"):
        assert (len(contenders(fake, "/x")), len(fake.tree.names("/x"))) == (1, 3)


# A try is refused only if another client really held the lock, or was ahead in the queue.


@pytest.fixture
async def lagging(autojump_clock):
    """Yield a client at the leader, one at a follower, and a function that makes that one lag.

    The function cuts the follower off from the other replicas for 0.3 s.
    """
    async with testing.ensemble(3) as servers, trio.open_nursery() as nursery:
        leader = await servers.elected()
        follower = leader % 3 + 1

        async def heal():
            await trio.sleep(0.3)
            servers.heal()

        async def lag():
            await behind.sync()
            servers.cut(follower, *(each for each in servers.replicas if each != follower))
            nursery.start_soon(heal)

        async with servers.connect(leader) as ahead, servers.connect(follower) as behind:
            yield ahead, behind, lag


@pytest.mark.parametrize("name", sorted(OURS.keys() - {"read_lock"}))
async def test_a_replica_that_lags_refuses_no_client(lagging, name):
    ahead, behind, lag = lagging
    if name == "semaphore":
        await ahead.set_limit("/x", 1)
    async with OURS[name](ahead, "/x"):
        await lag()
    assert not await is_taken(OURS[name](behind, "/x", timeout=0))


async def test_a_replica_that_lags_fails_no_compare_and_set_and_hides_no_entry(lagging):
    ahead, behind, lag = lagging
    await ahead.value("/v").set(b"1")
    await lag()
    await ahead.value("/v").set(b"2")
    assert await behind.value("/v").compare_and_set(b"2", b"3")
    assert await is_taken(behind.queue("/q").claim(timeout=0))
    await lag()
    await ahead.queue("/q").put(b"work")
    assert not await is_taken(behind.queue("/q").claim(timeout=0))


@pytest.mark.parametrize(("limit", "clients"), [(100, 1), (100, 10), (4, 10)])
async def test_tries_that_come_together_get_all_free_permits(autojump_clock, limit, clients):
    came = []

    async def ask(zk):
        with suppress(trio.WouldBlock):
            await stay(zk.semaphore("/s", limit, timeout=0), "", came, 5)

    async def connect_and_ask():
        async with servers.connect() as zk, trio.open_nursery() as tasks:
            for _ in range(10 // clients):
                tasks.start_soon(ask, zk)

    async with testing.ensemble(1, latency=0.005) as servers, trio.open_nursery() as nursery:
        for _ in range(clients):
            nursery.start_soon(connect_and_ask)
    assert len(came) == min(limit, 10)


async def test_a_slow_network_is_no_reason_to_refuse_a_permit(autojump_clock):
    async with testing.ensemble(1, latency=0.3) as servers, servers.connect() as zk:
        assert not await is_taken(zk.semaphore("/s", 1, timeout=0))


# Random contention under faults.


@pytest.mark.parametrize("seed", range(3))
async def test_readers_and_writers_exclude_each_other_through_all_mishaps(autojump_clock, seed):
    chance = random.Random(seed)
    inside = []
    entries = []

    async def contend(zk):
        while True:
            is_writer = chance.random() < 0.15
            take = zk.write_lock if is_writer else zk.read_lock
            with suppress(client.LockLost, trio.WouldBlock):
                async with take("/x", timeout=chance.choice([None, None, 0, 0.03, 0.3])):
                    entries.append(bool(inside) if is_writer else any(inside))
                    inside.append(is_writer)
                    try:
                        await trio.sleep(chance.choice([0, 0.01, 0.1]))
                    finally:
                        inside.remove(is_writer)
            await trio.sleep(chance.random() / 3)

    async def disturb(tasks):
        async with servers.connect() as zk:
            with trio.move_on_after(4):
                async with trio.open_nursery() as own:
                    for _ in range(tasks):
                        own.start_soon(contend, zk)
                    while True:
                        await trio.sleep(chance.random() * 2)
                        chance.choice([servers.disconnect, servers.drop_next_reply])(zk)
            await trio.sleep(3)
            assert await zk.get_ephemerals() == []

    async with (
        testing.ensemble(1, seed=seed, latency=0.002) as servers,
        trio.open_nursery() as nursery,
    ):
        for tasks in (1, 2, 16):
            nursery.start_soon(disturb, tasks)
    assert len(entries) > 30
    assert not any(entries)


async def test_a_znode_with_our_marker_and_another_owner_is_not_held(fake, zk):
    def change_owner():
        (name,) = fake.tree.names("/x")
        fake.tree.delete(f"/x/{name}")
        fake.tree.put(f"/x/{name}", b"", STRANGER)

    await zk.create("/x")
    fake.drop_reply(OpCode.CREATE2, then=change_owner)
    async with zk.lock("/x", layout="kazoo"):
        assert [fake.tree[f"/x/{name}"].owner for name in fake.tree.names("/x")] == [zk.session.id]


async def test_a_waiter_reads_the_znode_ahead_once_for_each_write(fake, zk, nursery):
    await zk.create("/x")
    fake.tree.put(ahead := "/x/a__lock__0000000000", b"", STRANGER)
    nursery.start_soon(is_waited_for, zk.lock("/x"))
    await until_quiet()
    reads = fake.requests[OpCode.GET_DATA]
    # Stop answering, so that a faulty busy loop cannot hang the test.
    fake.before(OpCode.GET_DATA, partial(fake.mute.add, OpCode.GET_DATA))
    fake.tree.put(ahead, b"new")
    await until_quiet()
    assert fake.requests[OpCode.GET_DATA] == reads + 1
    await trio.sleep(2)


@pytest.mark.parametrize("error", [client.SessionMoved, client.SessionExpired])
@pytest.mark.parametrize("opcode", [OpCode.MULTI, OpCode.EXISTS], ids=["create", "watch"])
async def test_a_contender_goes_on_if_its_session_is_refused_amid_a_pipeline(
    fake, zk, other, nursery, opcode, error
):
    """A waiter still gets the lock if one of its pipelined requests fails with a session error.

    The refused request has not run, and the replies to those behind it are lost.
    """
    came = []
    async with other.lock("/x"):
        fake.cut()  # so that the holder sets its own watches now
        await trio.sleep(1)
        fake.refuse_next(opcode, error.code)
        nursery.start_soon(stay, zk.lock("/x"), "next", came, 0)
        await trio.sleep(1)
    await trio.sleep(20)
    assert came == ["next"]


async def test_a_contender_takes_exact_twins_behind_a_writer_of_curators(fake, zk, nursery):
    """Behind a writer of Curator's, a contender creates five znodes instead of three.

    A twin is an extra znode that makes our contender visible to another library. Curator's writer
    would misread our usual twin as the queue's head, and wait for us. So the contender creates a
    separate twin for each of Curator's recipes.
    """
    fake.tree.put("/x", b"")
    fake.tree.put(f"/x/{KAZOOS.format(0)}", b"", owner=STRANGER)
    fake.tree.put(f"/x/_c_{UUID(int=1)}-__WRIT__{1:010d}", b"", owner=STRANGER)
    nursery.start_soon(stay, zk.lock("/x"), "", [], 0)
    await trio.sleep(1)
    assert len(fake.tree.names("/x")) == 2 + 5


@pytest.mark.parametrize(
    ("layout", "when"),
    [("coord", "unnoticed, before its last listing"), ("kazoo", "just after that listing")],
)
@pytest.mark.fake_only("connections that a test can patch")
async def test_a_waiter_that_loses_a_znode_joins_again_before_it_enters(
    fake, zk, nursery, monkeypatch, layout, when
):
    fake.tree.put("/x", b"")
    fake.tree.put(holder := f"/x/{KAZOOS.format(0)}", b"", owner=STRANGER)
    came: list[str] = []
    nursery.start_soon(stay, zk.lock("/x", layout=layout), "waiter", came, 60)
    await until_quiet()
    _, *before = sorted(fake.tree.names("/x"), key=number_of)
    send = FakeConnection.send

    def send_and_delete(connection, frame):
        send(connection, frame)
        if before[0].encode() in frame:
            monkeypatch.setattr(FakeConnection, "send", send)
            fake.tree.delete(f"/x/{before[-1]}")

    if when.startswith("unnoticed"):
        fake.cut()
        fake.tree.delete(f"/x/{before[-1]}")
    else:
        monkeypatch.setattr(FakeConnection, "send", send_and_delete)
    fake.tree.delete(holder)
    await trio.sleep(2)
    after = fake.tree.names("/x")
    assert (came, len(after)) == (["waiter"], len(before))
    assert not {*before} & {*after}


@pytest.mark.parametrize("layout", ["coord", "kazoo", "curator"])
async def test_writers_behind_two_of_their_client_join_without_a_listing(fake, zk, other, layout):
    room = Occupancy()
    async with trio.open_nursery() as nursery, other.lock("/x", layout="kazoo"):
        names = await room.line_up(nursery, [zk.lock("/x", layout=layout) for _ in range(30)])
        assert len(contenders(fake, "/x")) == 1 + 30
        assert fake.requests[OpCode.GET_CHILDREN2] < 15
    assert room.came == names


async def test_a_resting_writer_waits_for_the_contenders_that_it_has_not_seen(zk, other):
    room = Occupancy()
    async with trio.open_nursery() as nursery, other.lock("/x", layout="kazoo"):
        holds = [each.lock("/x", layout="kazoo") for each in (zk, zk, other, zk, other, zk)]
        names = await room.line_up(nursery, holds)
    assert room.came == names


@pytest.mark.parametrize("mishap", ["drop_request", "defer_request", "drop_reply"])
async def test_resting_writers_all_enter_after_a_lost_create(fake, zk, other, mishap):
    room = Occupancy()
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery, other.lock("/x"):
            await room.line_up(nursery, [zk.lock("/x") for _ in range(3)])
            getattr(fake, mishap)(OpCode.MULTI)
            for number in range(8):
                nursery.start_soon(room.stay, f"w{number}", zk.lock("/x"), 0.01)
            await trio.sleep(2)
    assert len(room.came) == 3 + 8


async def test_a_resting_writer_rejoins_when_its_znode_is_deleted(fake, zk, other):
    async with trio.open_nursery() as nursery, other.lock("/x"):
        await Occupancy().line_up(nursery, [zk.lock("/x") for _ in range(5)])
        await other.delete(f"/x/{contenders(fake, '/x')[-1]}")
        await until_quiet()
        assert len(contenders(fake, "/x")) == 1 + 5


async def test_no_writer_rests_for_ever_while_curator_takes_it_for_the_first(fake, zk, other):
    """A waiter far back in the queue still replaces a znode that Curator would take for the head.

    That znode is a twin, an extra znode that makes our contender visible to another library.
    Curator's read/write lock misreads the twin of `lock`, but not that of `write_lock`.
    """
    name = "_c_12345678-1234-4234-8234-123456789012-__WRIT__"
    room = Occupancy()
    async with trio.open_nursery() as nursery:
        async with other.lock("/x"):
            await room.line_up(nursery, [other.write_lock("/x") for _ in range(2)])
            await room.line_up(nursery, [zk.write_lock("/x") for _ in range(2)])
            curators = await other.create(f"/x/{name}", ephemeral=True, sequence=True)
            await room.line_up(nursery, [zk.write_lock("/x"), zk.write_lock("/x"), zk.lock("/x")])
        await trio.sleep(1)
        assert [each for each in fake.tree.names("/x") if "__WRIT__-" in each] == []
        await other.delete(curators)
