"""Tests of `zk.lock` blocks: order, tokens, loss, release, and several locks at once.

`test_cancellation.py` cancels at every checkpoint, amid lost requests and replies. Some tests here
name a bug that other libraries' locks are known to have.
"""

from contextlib import AsyncExitStack, suppress

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._locks.queue.layouts import LOCKS
from tests.client.conftest import at_real_servers, layouts
from tests.client.support.waiting import contenders, is_taken, is_waited_for, leave, until_quiet

# Order.


@pytest.mark.parametrize(
    ("take", "reads_max"),
    [
        (lambda zk: zk.lock("/x"), 2),
        # The waiter that holds the semaphore's inner lock reads kazoo's permits, the limit and our
        # permits. Then the next waiter takes the inner lock and reads too.
        (lambda zk: zk.semaphore("/x", 1), 8),
    ],
    ids=["lock", "semaphore"],
)
async def test_a_release_wakes_only_one_waiter(fake, zk, nursery, take, reads_max):
    async def contend():
        async with fake.connect() as own, take(own):
            await trio.sleep(1)

    def reads():
        return fake.requests[OpCode.GET_CHILDREN2] + fake.requests[OpCode.GET_DATA]

    async with take(zk):
        for _ in range(20):
            nursery.start_soon(contend)
        await until_quiet()
        before = reads()
    await until_quiet()
    assert reads() - before <= reads_max


async def test_a_lock_costs_one_read_and_two_writes_and_a_failed_try_writes_nothing(fake, zk):
    await zk.ensure_path("/x")
    before = fake.requests.copy()
    async with zk.lock("/x", b"me") as held:
        total = fake.requests.total()
        assert await is_taken(zk.lock("/x", timeout=0))
        assert fake.requests.total() == total
        (name,) = contenders(fake, "/x")
        node = fake.tree[f"/x/{name}"]
        assert (node.czxid, node.owner, node.data) == (held.token, zk.session.id, b"me")
    sent = fake.requests - before
    assert sent[OpCode.MULTI] == 2
    assert sent[OpCode.GET_CHILDREN2] == 1


async def test_a_path_that_was_made_for_a_lock_goes_when_nobody_uses_it(fake, zk):
    for hold in (zk.lock("/a"), zk.read_lock("/b"), zk.lead("/c")):
        async with hold:
            pass
    assert fake.requests[OpCode.CREATE_CONTAINER] == 3


KAZOO = {"layout": "kazoo"}
TRIES = {
    "lock": (lambda zk: zk.lock("/x"), lambda zk: zk.lock("/x", timeout=0)),
    "kazoo's": (lambda zk: zk.lock("/x", **KAZOO), lambda zk: zk.lock("/x", **KAZOO, timeout=0)),
    "write": (lambda zk: zk.read_lock("/x"), lambda zk: zk.write_lock("/x", timeout=0)),
    "read": (lambda zk: zk.lock("/x"), lambda zk: zk.read_lock("/x", timeout=0)),
    "permit": (lambda zk: zk.semaphore("/x", 1), lambda zk: zk.semaphore("/x", 1, timeout=0)),
}


@pytest.mark.parametrize(("hold", "attempt"), TRIES.values(), ids=TRIES)
async def test_a_try_reads_first_and_writes_nothing_if_the_lock_is_held(
    fake, zk, other, hold, attempt
):
    async with hold(other):
        await until_quiet()  # let the holder's INTRODUCE write finish before noting the zxid
        zxid = fake.tree.zxid
        assert await is_taken(attempt(zk))
        assert fake.tree.zxid == zxid
    assert not await is_taken(attempt(zk))
    fake.before(OpCode.GET_CHILDREN2, lambda: fake.expire(zk.session.id))
    assert not await is_taken(attempt(zk))  # the try reads again in the new session


async def test_a_task_does_not_wait_for_itself(zk):
    async with zk.read_lock("/x"), zk.lock("/y"), zk.lease("/z", 9):
        for lock in (zk.write_lock("/x"), zk.read_lock("/x"), zk.lock("/y"), zk.lease("/z", 9)):
            with pytest.raises(RuntimeError, match="itself"):
                await lock.__aenter__()
    assert not await is_taken(zk.lock("/y", timeout=0))


# Loss.
@at_real_servers
async def test_expiry_cancels_the_body_and_raises(fake, zk):
    with pytest.raises(client.LockLost, match="expired") as caught:
        async with zk.lock("/x") as held:
            fake.expire(zk.session.id)
            await trio.sleep_forever()
    assert (caught.value.path, caught.value.token) == ("/x", held.token)
    assert trio.current_time() < 1
    async with zk.lock("/x") as again:
        assert again.token > held.token


@pytest.mark.parametrize(
    ("prove", "syncs", "pings"),
    [("ping", range(1), range(110, 125)), ("sync", range(50, 99), None)],
)
@pytest.mark.fake_only("pings that are never proofs")
async def test_a_hold_is_proved_again_and_again(fake, prove, syncs, pings):
    async with fake.connect(prove=prove) as zk:
        async with zk.lock("/x") as held:
            await trio.sleep(100)
            held.check()
        assert fake.requests[OpCode.SYNC] in syncs
        assert pings is None or fake.requests[OpCode.PING] in pings


async def test_a_loss_is_not_passed_over_when_the_body_ends_by_itself(fake, zk):
    with pytest.raises(client.LockLost, match="gone") as caught:
        async with zk.lock("/x") as held:
            fake.tree.delete(held.guard().path)
    assert ["ran to its end" in note for note in caught.value.__notes__] == [True]


async def test_an_error_of_the_body_comes_out_and_is_kept_when_the_lock_is_lost_too(fake, zk):
    with pytest.raises(KeyError):
        async with zk.lock("/x"):
            raise KeyError("mine")
    assert fake.tree.names("/x") == []
    with pytest.raises(client.LockLost) as caught:
        async with zk.lock("/x"):
            try:
                fake.expire(zk.session.id)
                await trio.sleep_forever()
            finally:
                raise KeyError("mine")
    assert isinstance(caught.value.__cause__, KeyError)


@pytest.mark.parametrize("quietly", [False, True])
async def test_a_waiter_whose_session_expires_joins_the_queue_again(fake, zk, other, quietly):
    """A waiter whose session expires still gets the lock, with a znode of its new session.

    With `quietly`, the holder leaves before the waiter has learned that its session expired.
    """
    owners = []

    async def wait_for_it():
        async with zk.lock("/x"):
            (name,) = contenders(fake, "/x")
            owners.append((fake.tree[f"/x/{name}"].owner, zk.session.id))

    async with trio.open_nursery() as nursery, other.lock("/x"):
        nursery.start_soon(wait_for_it)
        await trio.sleep(1)
        expired = zk.session.id
        fake.expire(expired, quietly=quietly)
        await trio.sleep(0 if quietly else 1)
    assert owners == [(zk.session.id, zk.session.id)]
    assert zk.session.id != expired


async def test_a_znode_of_an_earlier_session_is_not_taken_for_ours(fake, zk):
    """A lagging server still lists the expired session's znode. Adopting it would give two holders.

    Some other libraries have that bug.
    """
    await zk.ensure_path("/x")
    old = zk.session.id

    def expire_and_lag():
        (name,) = contenders(fake, "/x")
        fake.expire(old)
        fake.tree.put(f"/x/{name}", b"", owner=old)

    fake.drop_reply(OpCode.MULTI, then=expire_and_lag)
    assert await is_waited_for(zk.lock("/x"), 5)
    (name,) = contenders(fake, "/x")
    assert fake.tree[f"/x/{name}"].owner == old != zk.session.id


@pytest.mark.parametrize(
    ("deleted", "expected"),
    [
        (0, [("first", 0), ("second", 5), ("third", 5)]),
        (1, [("first", 5), ("third", 5), ("second", 5)]),
    ],
    ids=["of the holder", "of one that waits"],
)
async def test_a_lock_of_which_a_znode_is_deleted_has_one_holder(fake, deleted, expected):
    """If a contender's znode is deleted, the lock still has only one holder at a time.

    In some other libraries, both the deleted znode's owner and the next contender hold the lock.
    """
    stays: list[tuple[str, int]] = []

    async def hold(name):
        async with fake.connect() as who:
            with suppress(client.LockLost):
                async with who.lock("/x"):
                    came_at = trio.current_time()
                    try:
                        await trio.sleep(5)
                    finally:
                        stays.append((name, round(trio.current_time() - came_at)))

    joined: list[str] = []
    async with trio.open_nursery() as nursery:
        for name in ("first", "second", "third"):
            nursery.start_soon(hold, name)
            await trio.sleep(0.1)
            joined += set(contenders(fake, "/x")) - set(joined)
        fake.tree.delete(f"/x/{joined[deleted]}")
        began = trio.current_time()
    assert trio.current_time() - began == pytest.approx(sum(stay for _, stay in stays), abs=0.5)
    assert stays == expected


async def test_a_waiter_that_has_lost_an_alias_does_not_enter_beside_a_kazoo_holder(
    fake, zk, other
):
    came: list[tuple[str, float]] = []

    async def stay(who, layout):
        async with who.lock("/x", layout=layout):
            came.append((layout, round(trio.current_time() - began)))
            await trio.sleep(5)

    async with fake.connect() as first, trio.open_nursery() as nursery, first.lock("/x"):
        for who, layout in ((zk, "coord"), (other, "kazoo")):
            nursery.start_soon(stay, who, layout)
            await trio.sleep(0.1)
        known = [name for name in fake.tree.names("/x") if "__lock__" in name]
        _, of_the_next, _ = sorted(known, key=lambda name: name[-10:])
        fake.tree.delete(f"/x/{of_the_next}")
        began = trio.current_time()
    assert came == [("kazoo", 0), ("coord", 5)]


@layouts
@pytest.mark.parametrize(
    ("numbers", "has_order"),
    [(["2147483647"], True), (["2147483647"] * 2, False), (["-2147483648"], False)],
)
async def test_a_lock_is_refused_once_sequence_numbers_have_overflowed(
    fake, zk, layout, numbers, has_order
):
    """After the sequence counter overflows, the last contender may look like the first."""
    await zk.ensure_path("/x")
    for owner, number in enumerate(numbers):
        name = LOCKS[layout].paths("", "write", f"{owner:032x}", owner)[0][1:]
        fake.tree.put(f"/x/{name}{number}", b"", owner=99)
    before = fake.tree.names("/x")
    if has_order:
        async with zk.lock("/x", layout=layout):
            pass
    else:
        with pytest.raises(ValueError, match="numbers for /x have overflowed"):
            await zk.lock("/x", layout=layout).__aenter__()
    assert fake.tree.names("/x") == before


# Release.
async def test_a_failed_try_whose_connection_breaks_leaves_no_znode(fake, zk):
    # The lock looked free, another client was quicker, and the delete of our znode meets a dead
    # connection.
    await zk.ensure_path("/x")
    quicker = "0" * 32 + "-" + "0" * 15 + "9-0000000000"
    fake.before(OpCode.MULTI, lambda: fake.tree.put(f"/x/{quicker}", b"", owner=99))
    fake.drop_request(OpCode.MULTI, lambda: fake.down.add(-1))
    assert await is_taken(zk.lock("/x", timeout=0))
    assert len(contenders(fake, "/x")) == 2
    fake.down = set()
    await trio.sleep(2)
    assert fake.tree.names("/x") == [quicker]


async def test_giving_up_while_no_server_answers_takes_a_second_at_most(fake, zk, other):
    async with zk.lock("/x"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(other.lock("/x").__aenter__)
            await trio.sleep(1)
            leave(fake)
            gave_up_at = trio.current_time()
            nursery.cancel_scope.cancel()
        assert trio.current_time() - gave_up_at <= 1.001
        fake.down = set()
        await trio.sleep(2)
        assert len(contenders(fake, "/x")) == 1
    assert not await is_taken(other.lock("/x", timeout=0))


# Several locks at once.
async def test_lock_all_takes_its_locks_in_the_order_of_their_paths(fake, zk):
    async with zk.lock_all(["/b", "/a", "/c"], b"me") as helds:
        assert [each.path for each in helds] == ["/a", "/b", "/c"]
        assert all(len(contenders(fake, each.path)) == 1 for each in helds)
        async with zk.transaction() as guarded:
            for each in helds:
                guarded.add(each.guard())
    assert [fake.tree.names(path) for path in ("/a", "/b", "/c")] == [[], [], []]


async def test_lock_all_keeps_no_lock_if_one_is_taken_or_lost(fake, zk, other):
    async with other.lock("/b"):
        assert await is_taken(zk.lock_all(["/a", "/b"], timeout=0))
        assert fake.tree.names("/a") == []
        assert await is_waited_for(zk.lock_all(["/a", "/b"]))
        assert fake.tree.names("/a") == []
    with pytest.raises(client.LockLost, match="/a"):
        async with zk.lock_all(["/a", "/b"]) as (first, _):
            fake.tree.delete(first.guard().path)
            await trio.sleep_forever()
    assert fake.tree.names("/b") == []


async def test_a_lock_is_lost_with_any_of_its_aliases(fake, zk):
    with trio.fail_after(1), pytest.raises(client.LockLost, match="deleted"):
        async with zk.lock("/x"):
            await until_quiet()
            fake.tree.delete(f"/x/{next(n for n in fake.tree.names('/x') if '__lock__' in n)}")
            await trio.sleep_forever()
    assert fake.tree.names("/x") == []


async def test_a_lock_whose_znode_cannot_be_watched_is_lost(fake, zk):
    fake.refuse_next(OpCode.EXISTS, client.NoAuth.code)
    with pytest.raises(client.LockLost, match="cannot be watched: NoAuth"):
        async with zk.lock("/x"):
            await zk.create("/x/news")  # until the queue changes, the listing's watch suffices
            await trio.sleep(1)


async def test_a_lock_is_released_though_its_queue_can_no_longer_be_listed(fake, zk):
    async with zk.lock("/x"):
        for _ in ("the patrol", "the release"):
            fake.refuse_next(OpCode.GET_CHILDREN2, client.NoAuth.code)
        fake.tree.put("/x/other", b"")
        await until_quiet()
    assert fake.tree.names("/x") == ["other"]


async def test_lock_all_as_a_decorator_holds_its_locks_at_each_call(zk):
    @zk.lock_all(["/a", "/b"])
    async def holders():
        return len((await zk.describe_lock("/b")).holders)

    assert [await holders(), await holders()] == [1, 1]


@at_real_servers
async def test_every_write_of_the_bound_client_carries_the_guard(fake, zk):
    async with zk.lock("/x") as held:
        before = fake.requests.copy()
        assert await held.client.create("/a/b", b"1", makepath=True) == "/a/b"
        stat = await held.client.set("/a/b", b"2")
        assert (await held.client.get("/a/b")) == (b"2", stat)
        path, stat = await held.client.create("/a/n-", sequence=True, include_data=True)
        assert (path, stat.ephemeral_owner) == ("/a/n-0000000001", 0)
        await held.client.delete("/a", recursive=True)
        sent = fake.requests - before
    assert sent[OpCode.MULTI] >= 6
    assert not sent[OpCode.SET_DATA] + sent[OpCode.CREATE2] + sent[OpCode.DELETE]


@pytest.mark.parametrize("readers", [1, 40])
@pytest.mark.parametrize("order", ["rw", "wr", "wwrr", "rwrw"])
async def test_a_single_try_for_a_read_lock_enters_beside_readers_and_refused_writers(
    zk, other, readers, order
):
    async def try_once(kind):
        take = zk.read_lock if kind == "r" else zk.write_lock
        if not await is_taken(take("/x", timeout=0)):
            entered.append(kind)

    entered = []
    async with AsyncExitStack() as stack:
        for _ in range(readers):
            await stack.enter_async_context(other.read_lock("/x", timeout=0))
        for _ in range(10):  # Trio starts the tasks in a random order
            async with trio.open_nursery() as nursery:
                for kind in order:
                    nursery.start_soon(try_once, kind)
    assert entered == ["r"] * order.count("r") * 10
