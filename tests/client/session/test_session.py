"""Sessions: resuming, expiry, pings, export, and how long a client may rely on one being alive."""

import copy
import inspect
import pickle
import time
from contextlib import nullcontext

import pytest
import trio
import trio.testing

from coord import client
from coord.base.host import clock
from coord.base.wire.numbers import OpCode
from coord.client._base.runtime.proofs import DRIFT, MARGIN, Proofs
from coord.client._base.session import Session, Watchdog, boottime
from tests.client.conftest import at_real_servers
from tests.client.support.stub_hold import StubHold
from tests.client.support.waiting import leave


@at_real_servers
async def test_a_session_outlives_its_connection(fake, zk):
    before = zk.session
    await trio.sleep(2)
    await zk.sync()  # the zxid of this reply later shows the client that nothing was created
    fake.cut()
    await zk.create("/a")
    assert zk.session is before
    assert fake.requests[OpCode.CREATE_SESSION] == len(set(fake.dialled)) == 2


@pytest.mark.parametrize(
    "ask",
    [
        lambda zk: zk.exists("/"),
        lambda zk: zk.sync(),
        lambda zk: zk.create("/a"),
        lambda zk: zk.counter("/n").add(1),
        lambda zk: zk.watch("/").__anext__(),
    ],
)
async def test_a_request_that_is_tied_to_no_session_goes_on_in_the_next(fake, zk, ask):
    before = zk.session
    fake.expire(before.id, quietly=True)  # the client learns of it from the next reply
    await ask(zk)
    assert before.ended is not None
    assert zk.session is not before


async def test_pings_keep_an_idle_session_and_a_silent_server_is_left_in_time(fake, zk):
    await trio.sleep(100)
    assert zk.session.id in fake.sessions
    assert fake.requests[OpCode.CREATE_SESSION] == 1
    assert fake.requests[OpCode.PING] <= 35
    fake.mute = {OpCode.PING}
    await trio.sleep(zk.session.timeout * 2 / 3 + 0.1)
    assert fake.requests[OpCode.CREATE_SESSION] == 2


async def test_credentials_are_sent_on_every_connection_before_anything_else(fake):
    async with fake.connect(auth=[("digest", "a:1")]) as zk:
        with pytest.raises(ValueError, match="AuthRequest"):
            await zk.add_auth("digest", {"b": 2})
        await zk.add_auth("digest", b"b:2")
        expected = [("digest", "a"), ("digest", "b"), ("ip", "127.0.0.1")]
        assert sorted(await zk.who_am_i()) == expected
        with pytest.raises(client.AuthFailed):
            await zk.add_auth("nonsense", "x")  # the client forgets this login
        fake.cut()
        assert sorted(await zk.who_am_i()) == expected


# An exported session may outlive its client.
async def test_an_exported_session_is_resumed_with_all_that_it_has(fake):
    async with fake.connect() as zk:
        await zk.create("/mine", ephemeral=True)
        exported = zk.export_session()
    assert fake.requests[OpCode.CLOSE_SESSION] == 0
    assert str(exported.password) not in repr(exported)
    async with fake.connect(session=exported) as zk, zk.lock("/l") as held:
        assert zk.session.id == exported.id
        assert await zk.get_ephemerals("/mine") == ["/mine"]
        assert held.seconds_left() > 0
    assert fake.sessions == {}


async def test_a_client_that_exports_its_session_releases_its_holds(fake):
    # Both holders leave their blocks while there is no connection, so neither waits for its
    # release.
    left = trio.Event()

    async def hold(zk, path):
        async with zk.lock(path):
            await left.wait()

    async with fake.connect(close_timeout=5) as zk:
        exported = zk.export_session()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hold, zk, "/a")
            nursery.start_soon(hold, zk, "/b")
            await trio.sleep(1)
            leave(fake, 1.2)
            left.set()
    assert exported.id in fake.sessions
    assert fake.tree.names("/a") == fake.tree.names("/b") == []


@pytest.mark.parametrize("silently", [False, True])
async def test_resuming_an_expired_session_opens_a_new_one(fake, silently):
    """The client also gets a new session if the server replaces the old one without an error."""
    async with fake.connect() as zk:
        exported = zk.export_session()
        if not silently:
            fake.expire(exported.id)
            await zk.sync()
    assert silently or fake.sessions == {}  # the client's next session was closed
    fake.greet_with_new_session = silently
    async with fake.connect(session=exported) as zk:
        assert zk.session.id != exported.id


# How long the client knows that its session is alive. `test_pipeline.py` tests that a reply counts
# from when its request was sent.


def test_the_deadline_counts_from_the_latest_answered_request():
    proofs = Proofs(timeout=10.0, heard=100.0, ordered=100.0)
    proofs.add(105.0, ordered=False)
    proofs.add(103.0, ordered=False)
    assert proofs.deadline("ping") == pytest.approx(105 + 10 * (1 - DRIFT - MARGIN))
    assert proofs.deadline("sync") == pytest.approx(100 + 10 * (1 - DRIFT - MARGIN - 1 / 3))
    proofs.add(106.0, ordered=True)
    assert proofs.latest("ping") == proofs.latest("sync") == 106.0


def test_the_clock_runs_on_while_the_machine_sleeps():
    """On Linux, the client's default clock is CLOCK_BOOTTIME, which counts the time of a suspend.

    The monotonic clock stands still then, so by that clock a lock that has passed to another client
    would still count as held.
    """
    assert inspect.signature(client.connect).parameters["clock"].default is boottime
    assert getattr(time, "CLOCK_BOOTTIME", 7) == clock.BOOT  # Linux's number
    assert 0 < boottime() <= boottime()


@pytest.mark.fake_only("pings that are never proofs")
async def test_a_reply_proves_that_a_session_lived_if_the_leader_had_to_decide(fake):
    """Which replies count as proof that the session was alive.

    Replies to reads prove nothing. The fake's replies to pings only advance the time in
    `proofs.heard`. Replies that the leader must have decided, including errors such as NoNode, also
    advance `proofs.ordered`.
    """

    async def proved_by(request, error=None):
        await trio.sleep(1)
        with pytest.raises(error) if error else nullcontext():
            await request
        return zk.session.proofs.heard, zk.session.proofs.ordered

    async with fake.connect(session_timeout=40) as zk:
        for read in (zk.get("/"), zk.exists("/"), zk.get_children("/"), zk.who_am_i()):
            assert await proved_by(read) == (0, 0)
        assert await proved_by(zk.create("/a")) == (5, 5)
        assert await proved_by(zk.sync()) == (6, 6)
        assert await proved_by(zk.delete("/missing"), client.NoNode) == (7, 7)
        fake.refuse_next(OpCode.CREATE2, client.NoAuth.code)
        assert await proved_by(zk.create("/b"), client.NoAuth) == (7, 7)
        fake.cut()
        assert await proved_by(zk.exists("/")) == (8, 8)  # the handshake is the proof
        await trio.sleep(30)
        assert zk.session.proofs.heard > zk.session.proofs.ordered == 8


async def test_requests_that_prove_nothing_do_not_replace_pings(fake, zk):
    async with zk.lock("/l") as held:
        for _ in range(40):
            fake.refuse_next(OpCode.CREATE2, client.NoAuth.code)
            with pytest.raises(client.NoAuth):
                await zk.create("/a")
            await trio.sleep(0.5)
            held.check()


async def test_a_hold_is_proved_by_sync_beside_one_that_needs_only_pings(zk):
    async with zk.lock("/a", prove="ping"), zk.lock("/b", prove="sync") as held:
        await trio.sleep(30)
        held.check()


async def test_a_new_hold_is_lost_at_its_own_deadline(autojump_clock, nursery):
    """A lock is lost on time, even if its deadline comes before that of an older lock.

    The watchdog, the task that ends locks at their deadlines, must then wake earlier than planned.
    """
    session = Session(1, b"", Proofs(timeout=10.0, heard=0.0, ordered=0.0))
    watchdog = Watchdog(trio.current_time)
    first = StubHold("ping")
    second = StubHold("sync")
    nursery.start_soon(watchdog.run)
    await trio.sleep(0.5)
    watchdog.hold(first, session)
    await trio.sleep(5.1)
    watchdog.hold(second, session)
    await trio.sleep(10)
    assert second.lost_at == pytest.approx(session.proofs.deadline("sync"), abs=0.001)
    assert first.lost_at == pytest.approx(session.proofs.deadline("ping"), abs=0.001)


def another_session():
    return client.ExportedSession(1, bytes(16), 10, 0)._resumable()


def test_a_late_reply_does_not_move_the_proof_back():
    proofs = Proofs(10, heard=7, ordered=7)
    proofs.add(5, ordered=True)
    assert (proofs.latest("ping"), proofs.latest("sync")) == (7, 7)


def test_a_session_keeps_the_first_reason_for_its_end():
    session = another_session()
    session.end("expired")
    session.end("closed")
    assert session.ended == "expired"


async def test_a_hold_is_lost_at_once_if_its_session_has_just_ended():
    class ListedLosses(list):
        _lose = list.append

    session = another_session()
    hold = ListedLosses()
    session.end("expired")
    Watchdog(trio.current_time).hold(hold, session)
    assert (hold, session.holds) == (["expired"], {})


async def test_a_lock_of_a_later_session_is_lost_in_time_too(fake, zk):
    for _ in range(2):
        with pytest.raises(client.LockLost, match="no server confirmed in time"):
            async with zk.lock("/x"):
                leave(fake, 2 * zk.session.timeout)
                await trio.sleep(zk.session.timeout)
                pytest.fail("the session has expired, and the body goes on")


class JumpingClock:
    """A client's clock that jumps while no task runs, as in a process that stands still."""

    ahead = 0.0

    def __call__(self):
        return trio.current_time() + self.ahead


@pytest.mark.parametrize("is_checked", [True, False])
@pytest.mark.parametrize("held_for", [0, 2.5])
async def test_a_loss_after_a_stall_says_how_long_the_process_stood_still(
    fake, held_for, is_checked
):
    """LockLost says for how long the holder's process stood still.

    With `held_for=0`, the stall begins before the task that watches the deadlines of locks has seen
    this lock.
    """
    async with fake.connect(clock=(jumping := JumpingClock())) as zk:
        with pytest.raises(client.LockLost, match=r"alive, and .* still for at least (19|20)\."):
            async with zk.lock("/x") as held:
                if held_for:
                    await trio.sleep(held_for)
                jumping.ahead = 20
                if is_checked:
                    held.check()
                leave(fake, 5)
                await trio.sleep_forever()


async def test_the_loss_of_a_lease_after_a_stall_says_so_too(fake):
    async with fake.connect(clock=(jumping := JumpingClock())) as zk:
        with pytest.raises(client.LockLost, match="renewals in time, and this process stood still"):
            async with zk.lease("/x", 10):
                jumping.ahead = 20
                await trio.sleep_forever()


@pytest.mark.parametrize("stall", [0, 1])
async def test_an_outage_without_a_long_stall_does_not_blame_the_process(fake, stall):
    async with fake.connect(clock=(jumping := JumpingClock())) as zk:
        with pytest.raises(client.LockLost) as lost:
            async with zk.lock("/x"):
                leave(fake, 20)
                await trio.sleep(5.5)
                jumping.ahead = stall
                await trio.sleep_forever()
    assert lost.value.reason == "no server confirmed in time that the session is still alive"


def test_a_session_can_be_copied_and_pickled():
    session = Session(1, b"", Proofs(10.0, 2.0, 1.0))
    assert copy.deepcopy(session).proofs == pickle.loads(pickle.dumps(session)).proofs
    assert "heard=2.0" in repr(copy.deepcopy(session))
