"""A change of a counter or a value is applied exactly once, even if its reply is lost.

If the client cannot find out whether it was applied, it raises OutcomeUnknown.
"""

import os
from functools import partial

import pytest
import trio

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._base.znodes import new_marker
from coord.client._znodes import exactly_once
from tests.client.support import fault_injection
from tests.client.support.waiting import until_quiet

pytestmark = pytest.mark.short

WHILE_ADDING = (OpCode.MULTI, OpCode.GET_DATA, OpCode.SYNC, OpCode.EXISTS)


@pytest.fixture
def counter(zk):
    return zk.counter("/c")


async def test_a_client_that_closes_or_gives_up_leaves_no_mark(fake):
    async with fake.connect() as zk:
        await zk.counter("/c").add()
    assert fake.tree.names("/c") == []
    async with fake.connect() as zk, trio.open_nursery() as nursery:
        nursery.start_soon(zk.counter("/c").add)
        await until_quiet()
        nursery.cancel_scope.cancel()
    async with fake.connect() as zk:
        await zk.counter("/c").add()
    assert fake.tree.names("/c") == []


@pytest.mark.parametrize(
    ("kind", "disturbed", "expires"),
    [
        ("drop_reply", False, False),
        ("drop_reply", True, False),
        ("drop_reply", True, True),
        ("defer_request", True, False),
    ],
    ids=["alone", "among others", "and the session expires", "and the change comes late"],
)
async def test_a_lost_reply_never_counts_twice(fake, zk, counter, kind, disturbed, expires):
    others = 0

    def add_by_another_hand():
        nonlocal others
        others += 1
        fake.tree.put("/c", b"%d" % (int(fake.tree["/c"].data or b"0") + 1))

    for number, (name, mishap) in enumerate(fault_injection.everywhere(WHILE_ADDING, kind), 1):
        mishap(fake)
        if expires:
            fake.before(OpCode.SYNC, lambda: fake.expire(zk.session.id))
        # Another client increments in between, and so writes the same bytes as we would.
        if disturbed:
            fake.before(OpCode.SYNC, add_by_another_hand)
        await counter.add()
        fake.forget_mishaps()
        await zk.sync()
        assert fake.tree["/c"].data == b"%d" % (number + others), name
    assert others > 2 or not disturbed


async def test_a_mark_distinguishes_this_clients_change_from_anothers(fake, zk, counter):
    # Without the mark znode, both clients would find the version and the bytes that they expect.
    await zk.create("/c", b"1")
    fake.drop_request(OpCode.MULTI, then=lambda: fake.tree.put("/c", b"2"))
    assert await counter.add() == 3
    fake.drop_reply(OpCode.MULTI, then=lambda: fake.tree.put("/c", b"theirs"))
    assert await zk.value("/c").compare_and_set(b"3", b"4")
    assert await zk.value("/c").get() == b"theirs"


async def test_deleting_the_counter_meanwhile_makes_the_outcome_unknown(fake, zk, counter):
    def delete_and_make_anew():
        for name in fake.tree.names("/c"):
            fake.tree.delete(f"/c/{name}")
        fake.tree.delete("/c")
        fake.tree.put("/c", b"1")

    await zk.create("/c", b"1")
    fake.drop_reply(OpCode.MULTI, then=delete_and_make_anew)
    with pytest.raises(client.OutcomeUnknown, match="update /c"):
        await counter.add()


async def test_an_outcome_that_was_in_doubt_for_too_long_is_unknown(fake):
    # Other clients delete old mark znodes, so after that long a missing mark proves nothing.
    asleep: list[float] = []

    def fall_asleep():
        asleep.append(exactly_once.MARK_SECONDS_MAX)
        fake.tree.delete(f"/c/{fake.tree.names('/c')[0]}")

    async with fake.connect(clock=lambda: trio.current_time() + sum(asleep)) as zk:
        await zk.create("/c", b"1")
        fake.drop_reply(OpCode.MULTI, then=fall_asleep)
        with pytest.raises(client.OutcomeUnknown):
            await zk.counter("/c").add()


@pytest.fixture
async def littered(fake, counter):
    """A counter with many mark znodes that dead clients have left, and one unrelated child.

    A mark is a child that a change creates, to show after a lost reply that it was applied.
    """
    await counter.add()
    for number in range(exactly_once.MARKS_MAX):
        fake.tree.put(f"/c/op-{number}", b"")
    fake.tree.put("/c/mine", b"")
    return counter


async def test_marks_of_dead_clients_are_swept_when_there_are_many(fake, zk, littered):
    await littered.add()
    for _ in range(2):
        assert len(fake.tree.names("/c")) > exactly_once.MARKS_MAX
        fake.tree.pass_time(3600)
        await littered.add()
        await zk.sync()
    assert fake.tree.names("/c") == ["mine"]


async def test_a_clock_that_jumps_ahead_makes_no_mark_old(fake, littered):
    async with fake.connect("one:1") as zk, trio.open_nursery() as nursery:
        fake.drop_reply(OpCode.MULTI, then=lambda: fake.down.add(1))
        nursery.start_soon(zk.counter("/c").add)
        await trio.sleep(1)
        fake.tree.pass_time(7200)
        for _ in range(3):
            await littered.add()
        fake.down = set()
    assert await littered.get() == 5


@pytest.mark.parametrize("error", [client.NoAuth.code, client.NoNode.code])
async def test_a_failed_sweep_of_marks_does_not_fail_the_change(fake, littered, error):
    fake.refuse_next(OpCode.GET_CHILDREN2, error)
    assert await littered.add() == 2
    fake.before(OpCode.GET_CHILDREN2, lambda: fake.refuse_next(OpCode.EXISTS, error))
    assert await littered.add() == 3
    fake.drop_request(OpCode.GET_CHILDREN2, then=lambda: fake.down.add(-1))
    with trio.fail_after(1):  # nor does it wait for a connection
        assert await littered.add() == 4


@pytest.mark.parametrize(
    "add_one",
    [lambda zk: zk.counter("/n").add(1), lambda zk: zk.typed("/n", int).update(lambda n: n + 1)],
    ids=["counter", "typed"],
)
async def test_a_change_returns_the_value_of_the_attempt_that_was_applied(
    fake, zk, monkeypatch, add_one
):
    """A retried increment returns the result of the attempt whose marker it finds on the server.

    The test drops the first attempt (from 1 to 2), and lets the retry read 10. It then plants the
    first attempt's marker, as if that attempt had been applied. The result must be 2, not 11.
    """
    monkeypatch.setattr(os, "urandom", bytes)  # every marker is the same
    # Except the marker of the typed znode's pin.
    monkeypatch.setattr("coord.client._settings.typed.new_marker", lambda: "f" * 32)
    marker = new_marker()
    await zk.create("/n", b"1")
    fake.drop_request(OpCode.MULTI, then=partial(fake.tree.put, "/n", b"10"))
    fake.before(OpCode.MULTI, partial(fake.tree.put, f"/n/op-once-{marker}", b"1"))
    assert await add_one(zk) == 2


async def test_an_attempt_that_arrives_just_after_the_check_for_it_counts_once(
    fake, zk, monkeypatch
):
    def arrive():
        fake.tree.put(f"/n/op-once-{new_marker()}", b"1")
        fake.tree.put("/n", b"2")

    monkeypatch.setattr(os, "urandom", bytes)  # every marker is the same
    await zk.create("/n", b"1")
    fake.drop_request(OpCode.MULTI)
    fake.before(OpCode.EXISTS, arrive)
    assert (await zk.counter("/n").add(1), fake.tree["/n"].data) == (2, b"2")
