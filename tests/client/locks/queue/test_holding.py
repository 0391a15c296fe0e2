"""Locks and other holds: when their blocks begin, how a loss is reported, and what a release ends.

A task may outlive the block of a hold, and the next holder may have entered by then. So once its
block has ended, methods such as `check` and `guard` raise LockLost.
"""

import copy
import pickle
import sys
import threading
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from coord import client
from coord.base.wire.numbers import OpCode
from coord.client._locks.queue.janitor import PATIENCE_SECONDS
from coord.client._process.exit_and_fork import ProcessClients
from coord.client._requests.waiting import LATE_SECONDS, with_wait_limit
from tests.client.locks.holds import KINDS, PROVED, Take, held_once, zk
from tests.client.recipes.attempts import OURS
from tests.client.support.cancelling import CancelAt, leaving_soon, left_by_holds
from tests.client.support.waiting import compute_until, is_taken, is_waited_for, leave, until_quiet

__all__ = ["zk"]

MEMBER: Take = lambda zk: zk.member("/x", name="me")  # noqa: E731

kinds = pytest.mark.parametrize("take", KINDS.values(), ids=KINDS)
all_kinds = pytest.mark.parametrize("take", [*KINDS.values(), MEMBER], ids=[*KINDS, "member"])

holds = pytest.mark.parametrize(
    "take", [lambda zk: zk.lock("/x"), lambda zk: zk.lease("/x", 60)], ids=["lock", "lease"]
)


@pytest.fixture
def suspensions():
    """A list to which a test appends seconds, to simulate a process suspended for that long.

    Only the clock of the client `sleeper` jumps ahead by those seconds.
    """
    return []


@pytest.fixture
async def sleeper(fake, suspensions):
    async with fake.connect(clock=lambda: trio.current_time() + sum(suspensions)) as zk:
        yield zk


# While it is held.
@pytest.mark.parametrize(
    "take", [*KINDS.values(), MEMBER, lambda zk: zk.keep("/x"), lambda zk: zk.cache("/x")]
)
@pytest.mark.parametrize("away", [0, 7], ids=["", "after a loss"])
async def test_a_hold_that_outlives_its_client_is_lost(fake, zk, other, take, away):
    async def work(task_status):
        with pytest.raises((client.LockLost, client.ClientClosed), match=r"is closed|in time"):
            async with take(short):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(away + 5)
                    assert take is not KINDS["lock"] or await is_taken(other.lock("/x", timeout=0))
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery, fake.connect() as short:
        await nursery.start(work)
        if away:  # long enough for the loss, and not for the end of the session
            leave(fake, away)
            await trio.sleep(away + 1)


@pytest.mark.parametrize("take", [*KINDS.values(), lambda zk: zk.member("/x")])
async def test_holds_of_a_killed_program_are_released_when_its_session_is_resumed(fake, zk, take):
    async with fake.connect(close_timeout=0.1) as killed:
        exported = killed.export_session()
        mine = f"/taken/{exported.password.hex()}-0000000000"  # stays, whatever its name
        await killed.create(mine, ephemeral=True, makepath=True)
        with pytest.raises(ZeroDivisionError):
            async with take(killed):
                leave(fake)
                raise ZeroDivisionError
    fake.down = set()
    fake.drop_reply(OpCode.DELETE)
    resumed_at = trio.current_time()
    async with fake.connect(session=exported) as successor:
        async with successor.lock("/new"):
            assert trio.current_time() < resumed_at + 1
        await trio.sleep_until(resumed_at + exported.timeout - 1)
        # The earlier client may only be cut off, so its holds stay for a timeout.
        assert take is KINDS["lease"] or await successor.get_ephemerals() != [mine]
        await trio.sleep(2 * exported.timeout)  # a lost connection restarts that delay
        assert await successor.get_ephemerals() == [mine]


@kinds
async def test_a_body_that_goes_on_after_a_loss_is_named(zk, take, caplog, beside_threads):
    def work():
        trio.from_thread.run_sync(held._lose, "somebody says so")
        compute_until(lambda: "goes on" in caplog.text)

    with pytest.raises(client.LockLost):
        async with take(zk) as held:
            await trio.to_thread.run_sync(work)
    assert f"{held.path} is no longer held" in caplog.text
    assert "await trio.to_thread.run_sync(work)" in caplog.text


async def test_a_body_that_only_waits_for_its_release_is_not_named(fake, zk, caplog):
    with pytest.raises(client.LockLost):
        async with zk.lock("/x"), zk.lock("/y"), zk.lock("/z"):
            leave(fake)
            await trio.sleep_forever()
    assert trio.current_time() < zk.session.timeout * 2 / 3 + 1  # not a second for each
    await trio.sleep(5)
    assert "goes on" not in caplog.text


async def test_a_holder_hears_of_a_lost_connection_before_the_hold_ends(fake, zk):
    async with zk.lock("/x") as held:
        assert not held.is_suspended
        leave(fake)
        await held.suspended()
        assert held.is_suspended
        assert held.seconds_left() > 5
        fake.down = set()
        await trio.sleep(5)
        assert not held.is_suspended
        with pytest.raises(trio.TooSlowError), trio.fail_after(20):
            await held.suspended()
        held.check()


@pytest.mark.parametrize("name", ["lock", "lease"])
async def test_a_sleep_of_the_machine_ends_the_hold_within_seconds(fake, zk, name):
    # The clock of the deadline runs on while Trio's stands still.
    asleep = 0.0
    async with fake.connect(clock=lambda: trio.current_time() + asleep) as sleeper:
        with pytest.raises(client.LockLost):
            async with KINDS[name](sleeper) as held:
                await trio.sleep(1.5)
                asleep = 3600.0
                fake.mute = {OpCode.SYNC, OpCode.PING}
                began = trio.current_time()
                assert held.seconds_left() == 0
                with pytest.raises(client.LockLost):
                    held.check()
                await trio.sleep_forever()
        assert trio.current_time() - began <= 2.1
        fake.mute = set()


@pytest.mark.parametrize(
    ("name", "last"), [("lock", OpCode.GET_CHILDREN2), ("semaphore", OpCode.MULTI)]
)
async def test_no_body_begins_on_a_proof_from_before_a_standstill(fake, name, last):
    asleep: list[int] = []
    async with fake.connect(clock=lambda: trio.current_time() + sum(asleep)) as sleeper:
        # So that the client needs a new proof that its session lives.
        fake.before(last, lambda: asleep.append(4))
        # The process is suspended again before it reads the reply.
        fake.before(OpCode.SYNC, lambda: asleep.append(60))
        async with KINDS[name](sleeper) as held:
            held.check()
    assert asleep == [4, 60]


async def test_a_closing_client_acquires_nothing(fake, nursery):
    acquired = []

    async def hold(zk, path):
        with pytest.raises((client.LockLost, client.ClientClosed)):
            async with zk.lock(path):
                acquired.append(path)
                with trio.CancelScope(shield=True):
                    await trio.sleep(2)

    async with fake.connect(close_timeout=3) as zk:
        leaving_soon(fake, f"/x/{OURS}")
        for path in ("/x", "/y"):
            nursery.start_soon(hold, zk, path)
        await until_quiet()
    assert acquired == ["/y"]


# After the release.
@kinds
@pytest.mark.parametrize("is_cancelled", [False, True], ids=["ends", "is cancelled"])
async def test_a_hold_reports_its_end_as_soon_as_its_release_begins(fake, zk, take, is_cancelled):
    """A lock or similar hold counts as ended once its block ends, even if no server is reachable.

    A task that outlives the block keeps checking the hold. The client deletes the hold's znode once
    it has a connection again.
    """
    heard: list[str] = []

    async def ask(held):
        while True:
            heard.append("ended" if held.seconds_left() == 0 else "held")
            await trio.sleep(0.01)

    async with trio.open_nursery() as outlives:
        with trio.move_on_after(0.2) as scope:
            async with take(zk) as held:
                outlives.start_soon(ask, held)
                await trio.sleep(0.1)
                leave(fake)
                heard.append("the block ends")
                if is_cancelled:
                    scope.cancel()
                    await trio.sleep_forever()
        await trio.sleep(0.1)
        outlives.cancel_scope.cancel()
    for each in (held, copy.copy(held)):
        for asked in (each.check, each.guard):
            with pytest.raises(client.LockLost, match="block has ended"):
                asked()
        assert each.seconds_left() == 0
        assert each.lost == "its block has ended"
    place = heard.index("the block ends")
    assert set(heard[:place]) == {"held"}
    assert set(heard[place + 1 :]) == {"ended"}
    fake.down = set()
    await trio.sleep(2)
    assert left_by_holds(fake) == []


@all_kinds
async def test_a_guard_fails_after_the_release_of_its_hold(zk, other, take):
    """A guard from a released hold fails, even if the next holder's znode has the same name."""
    guards: list[client.Guard] = []

    def keep(held):
        guards.extend([held.guard(), pickle.loads(pickle.dumps(held.guard()))])

    await held_once(zk, take, keep)
    async with take(other) as theirs:
        for guard in guards if take is not MEMBER else guards[:1]:
            for write in (
                commit(zk, guard),
                zk.counter("/c").add(guard=guard),
                zk.queue("/other").put(b"", guard=guard),
                zk.typed("/number", int).update(abs, guard=guard),
            ):
                with pytest.raises(client.NoNode):
                    await write
        assert (await zk.get("/state"))[1].version == 0
        assert await commit(other, theirs.guard()) == 2


async def commit(zk, guard):
    both = zk.transaction()
    both.add(guard)
    both.set_data("/state", b"1")
    return len(await both.commit())


async def test_a_term_a_read_lock_and_a_claim_refuse_their_methods_after_the_release(zk):
    async with zk.lead("/t", b"me") as term, zk.read_lock("/r") as reading:
        pass
    queue = zk.queue("/q")
    await queue.put(b"")
    with suppress(ZeroDivisionError):
        async with queue.claim() as claim:
            settling = claim.finish()
            raise ZeroDivisionError
    for ask in (term.update(b"still me"), term.resign_to(b"you"), settling.commit()):
        with pytest.raises(client.LockLost):
            await ask
    for begin in (reading.upgrade, claim.finish):
        with pytest.raises(client.LockLost):
            begin()
    assert await queue.size() == 1


async def test_a_member_that_has_left_refuses_updates(fake, zk):
    told: list[str] = []

    async def update(member):
        with pytest.raises(client.LockLost, match="block has ended"):
            await member.update(b"busy")
        told.append("told")

    async with trio.open_nursery() as outlives:
        async with zk.member("/x", name="me") as member:
            assert member.is_registered
            leave(fake)
            outlives.start_soon(update, member)
            await trio.sleep(0.1)
        await until_quiet()
        assert told
    fake.down = set()
    assert not member.is_registered
    for ask in (member.update(b"busy"), member.registered()):
        with pytest.raises(client.LockLost):
            await ask


@holds
async def test_a_body_that_ends_right_after_a_suspension_is_told_of_the_loss(
    sleeper, suspensions, take
):
    with pytest.raises(client.LockLost, match=r"confirmed in time|too old"):
        async with take(sleeper):
            suspensions.append(100)


@holds
async def test_the_error_of_a_body_does_not_hide_the_loss(sleeper, suspensions, take):
    with pytest.raises(client.LockLost, match=r"confirmed in time|too old") as lost:
        async with take(sleeper):
            suspensions.append(100)
            raise ZeroDivisionError
    assert isinstance(lost.value.__cause__, ZeroDivisionError)


@holds
async def test_the_first_task_to_run_after_a_block_finds_the_hold_ended(zk, take):
    ended = trio.Event()
    seen = []

    async def ask(held):
        await ended.wait()
        seen.append(held.seconds_left())

    async with trio.open_nursery() as nursery, take(zk) as held:
        nursery.start_soon(ask, held)
        await until_quiet()
        ended.set()
    assert seen == [0]


async def test_no_body_begins_in_a_session_that_ended_while_the_reply_travelled(fake, zk):
    def end_session():
        first.end("it has expired")
        fake.start_soon(expire)

    async def expire():
        for _ in range(50):
            await trio.lowlevel.checkpoint()
        fake.expire(first.id)

    first = zk.session
    sessions = []
    fake.before(OpCode.GET_CHILDREN2, end_session)
    async with zk.lock("/x", layout="kazoo") as held:
        sessions.append(held.session)
    assert sessions == [zk.session] != [first]


async def test_a_release_without_a_server_takes_a_third_of_a_short_session_at_most(fake):
    async with fake.connect(session_timeout=2.1) as zk:
        async with zk.lock("/x"):
            leave(fake, 1.5)
            began = trio.current_time()
        assert trio.current_time() - began == pytest.approx(0.7)


async def test_no_body_begins_in_a_task_that_is_cancelled_as_it_leaves_the_door(fake, zk):
    with trio.CancelScope() as taking:
        fake.before(OpCode.MULTI, taking.cancel)
        async with zk.semaphore("/x", 1):
            pytest.fail("it was cancelled before")
    assert fake.tree.names("/x/permits") == []


@pytest.mark.parametrize("lost", [OpCode.MULTI, OpCode.CREATE, OpCode.CREATE2, OpCode.SET_DATA])
@pytest.mark.parametrize("drop", ["drop_request", "drop_reply"])
@pytest.mark.parametrize(
    "hold",
    [
        lambda zk: zk.lock("/x", timeout=0),
        lambda zk: zk.semaphore("/x", 1, timeout=0),
        lambda zk: zk.lease("/x", 60, timeout=0),
        lambda zk: zk.queue("/q").claim(timeout=0),
    ],
    ids=["lock", "semaphore", "lease", "claim"],
)
async def test_a_lost_message_does_not_make_a_free_recipe_look_taken(fake, zk, hold, drop, lost):
    await zk.queue("/q").put(b"")
    getattr(fake, drop)(lost)
    assert not await is_taken(hold(zk))


async def test_a_release_that_finds_the_session_expired_reports_the_loss(fake, zk):
    with pytest.raises(client.LockLost, match="was already gone at the release"):
        async with zk.lock("/x"):
            await until_quiet()
            fake.expire(zk.session.id, quietly=True)


async def test_a_closing_client_does_not_wait_to_release_the_holds_of_an_earlier_one(fake):
    async with fake.connect() as earlier:
        exported = earlier.export_session()
    fake.mute = {OpCode.SYNC}
    async with fake.connect(session=exported):
        leave(fake)
        await until_quiet()
        began = trio.current_time()
    assert trio.current_time() == began


async def test_no_body_begins_while_its_client_is_closing(fake, other):
    async def delay_the_close(task_status):
        with pytest.raises(client.LockLost):
            async with zk.lock("/x"):
                task_status.started()
                with trio.CancelScope(shield=True):
                    await trio.sleep(0.8)

    async def release_meanwhile(task_status):
        async with other.lock("/y"):
            task_status.started()
            await trio.sleep(0.4)

    async def wait_in_vain():
        with pytest.raises(client.ClientClosed):
            async with zk.lock("/y"):
                pytest.fail("nobody would cancel this body")

    async with trio.open_nursery() as tasks, fake.connect() as zk:
        await tasks.start(delay_the_close)
        await tasks.start(release_meanwhile)
        tasks.start_soon(wait_in_vain)
        await until_quiet()


@pytest.mark.parametrize("step", ["_end_bodies", "_close_if_free"])
async def test_no_body_begins_once_the_process_is_ending(zk, step):
    process = ProcessClients()
    process.ended_by = threading.current_thread()
    async with zk.lock("/x"):  # the ending thread keeps this hold, so the session stays
        await getattr(process, step)(zk._calls.loop, process.ended_by)
        assert zk.state is client.State.CONNECTED
        with pytest.raises(client.ClientClosed):
            async with zk.lock("/y"):
                pass


@pytest.mark.parametrize("hold", PROVED.values(), ids=PROVED)
@pytest.mark.parametrize("prove", [None, "sync"])
async def test_a_hold_is_proved_as_its_call_says_or_else_as_its_client_does(fake, hold, prove):
    async with fake.connect(prove="ping") as zk:
        await zk.queue("/jobs").put(b"")
        async with hold(zk, prove=prove):
            assert {each.prove for each in zk.session.holds} == {prove or "ping"}


async def test_a_hold_that_comes_just_after_its_time_limit_begins_no_body(autojump_clock):
    class LateHold:
        async def __aenter__(self):
            with trio.CancelScope(shield=True):
                await trio.sleep(3)

        async def __aexit__(self, *exception):
            pass

    with pytest.raises(trio.WouldBlock, match="timed out after 2 s"):
        async with with_wait_limit(lambda wait: LateHold(), 2):
            pytest.fail("the body has begun")


async def test_a_release_that_finds_the_znode_gone_reports_the_loss_at_once(fake, zk):
    with pytest.raises(client.LockLost, match="already gone at the release"):
        async with zk.lock("/x", layout="kazoo") as held:
            fake.before(OpCode.DELETE, partial(fake.tree.delete, held.guard().path))
            fake.drop_reply(OpCode.DELETE)  # after that, a retry could not tell who deleted it


async def test_leaving_a_block_that_is_not_open_does_nothing(zk, other):
    async with (left := zk.lock("/x")):
        with pytest.raises(trio.WouldBlock):
            await (refused := other.lock("/x", timeout=0)).__aenter__()
    for block in (refused, left):
        assert not await block.__aexit__(None, None, None)


async def test_ctrl_c_at_any_call_of_the_library_leaves_no_lock_held(fake, zk):
    def interrupt(frame, _event, _argument):
        nonlocal left
        is_ours = trio.lowlevel.in_trio_task() and trio.lowlevel.current_task() is task
        if is_ours and frame.f_code.co_filename.startswith(library) and frame not in begun:
            begun.add(frame)
            left -= 1
            if not left and not trio.lowlevel.currently_ki_protected():
                raise KeyboardInterrupt  # as Trio's signal handler does; else at a checkpoint

    library = str(Path(client.__file__).parent)
    number = 0
    left = 0
    task = trio.lowlevel.current_task()
    tracer = sys.gettrace()
    while left <= 0:
        left = number = number + 1
        begun = set()
        block = zk.lock("/x")
        block._reminder = None  # it may never be entered
        with suppress(KeyboardInterrupt):
            sys.settrace(interrupt)
            try:
                async with block:
                    pass
            finally:
                sys.settrace(tracer)
        await until_quiet()
        assert (left_by_holds(fake), zk.session.holds) == ([], {}), number


@pytest.mark.parametrize("name", ["lock", "double_barrier"])
async def test_no_body_begins_in_a_task_that_is_cancelled_as_the_last_reply_comes(zk, name):
    number = 0
    has_begun = False
    while not has_begun:
        number += 1
        with trio.CancelScope() as scope:
            trio.lowlevel.add_instrument(instrument := CancelAt(number, scope, None))
            async with PROVED[name](zk):
                assert not scope.cancel_called, number
                has_begun = True
        trio.lowlevel.remove_instrument(instrument)
        await until_quiet()


@holds
async def test_a_task_that_gives_up_keeps_no_other_task_of_its_client_waiting(zk, other, take):
    async with take(other):
        assert await is_waited_for(take(zk))
    assert not await is_waited_for(take(zk))


async def test_a_lock_that_comes_as_the_limit_passes_is_released_unused(fake, autojump_clock):
    class Slow(client.Instrument):
        def lock_waited(self, *_):
            autojump_clock.jump(2)

    async with fake.connect(instruments=[Slow()]) as zk:
        with pytest.raises(TimeoutError):
            async with zk.lock("/x", timeout=0.1):
                pytest.fail("entered")
        assert fake.tree.names("/x") == []


LOCK_ENDS = 0.5 + PATIENCE_SECONDS
CALL_ENDS = 0.1 + LATE_SECONDS
UNUSED = {
    "lock": (lambda zk: zk.lock("/x", timeout=0.1), LOCK_ENDS),
    "permit": (lambda zk: zk.semaphore("/x", 1, timeout=0.1), CALL_ENDS),
    "lease": (lambda zk: zk.lease("/x", 60, timeout=0.1), CALL_ENDS),
    "claim": (lambda zk: zk.queue("/jobs").claim(timeout=0.1), CALL_ENDS),
}
"""For each recipe: a call with `timeout=0.1`, and the seconds after which it must return.

In these tests the call acquires the hold but fails after 0.5 s, and no server is left to delete its
znode.
"""


async def seconds_until_exit(fake, block):
    began = trio.current_time()
    with pytest.raises(SystemExit):
        async with block:
            pytest.fail("entered")
    fake.down = set()
    return trio.current_time() - began


@pytest.fixture
def exit_in_an_outage(fake, autojump_clock):
    def fail(*_):
        autojump_clock.jump(0.5)
        leave(fake)
        raise SystemExit

    return fail


@pytest.mark.parametrize("name", ["lock", "permit"])
async def test_only_a_lock_outlasts_its_timeout_to_be_deleted_after_an_instruments_exit(
    fake, exit_in_an_outage, name
):
    take, seconds = UNUSED[name]
    exiting = type("Exiting", (client.Instrument,), {"lock_waited": exit_in_an_outage})
    async with fake.connect(instruments=[exiting()]) as zk:
        assert await seconds_until_exit(fake, take(zk)) == pytest.approx(seconds)


@pytest.mark.parametrize(("take", "seconds"), UNUSED.values(), ids=UNUSED)
async def test_only_a_lock_outlasts_its_timeout_to_be_deleted_if_it_cannot_be_watched(
    fake, zk, exit_in_an_outage, monkeypatch, take, seconds
):
    monkeypatch.setattr(client.Held, "_start_watching", exit_in_an_outage)
    monkeypatch.setattr(client.Lease, "_start_watching", exit_in_an_outage)
    assert await seconds_until_exit(fake, take(zk)) == pytest.approx(seconds)
