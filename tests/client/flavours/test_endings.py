"""How holds (locks, leases, leadership) end, in several ways, with Trio, asyncio or threads.

A program for all three is written once, with `async`. With threads its calls block, so it never
suspends.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Any

import attrs
import pytest
import trio

from coord import client
from coord.client import LockLost, testing
from coord.client._flavours.threads import THREADS
from coord.client.blocking import Ended
from tests.client.conftest import THREADS_GRACE_SECONDS
from tests.client.flavours.trio_adapter import Detour, Way, way
from tests.client.support.waiting import is_taken

SECONDS = 4
"""The timeout of sessions, leases and reservations."""


@asynccontextmanager
async def reservation(zk, **how):
    ticket = await zk.reserve("/x", SECONDS, **how)
    async with zk.reservation("/x", ticket.id) as held:
        yield held


KINDS = {
    "lock": lambda zk, **how: zk.lock("/x", **how),
    "read lock": lambda zk, **how: zk.read_lock("/x", **how),
    "permit": lambda zk, **how: zk.semaphore("/x", 1, **how),
    "term": lambda zk, **how: zk.lead("/x", **how),
    "term with a timeout": lambda zk, timeout=600: zk.lead("/x", timeout=timeout),
    "round": lambda zk, **how: zk.double_barrier("/x", 1, **how),
    "claim": lambda zk, **how: zk.queue("/x").claim(**how),
    "lease": lambda zk, **how: zk.lease("/x", SECONDS, **how),
    "reservation": reservation,
}
TERMS = ("term", "term with a timeout")
WITHOUT_SESSION = ("lease", "reservation")
SHARED = ("read lock", "round")


@attrs.define
class Stage:
    """A test's setup: the servers, the holder's and a rival's client, and how the holder runs.

    The holder's program runs in a Trio task, in an asyncio task, or in a thread.
    """

    servers: testing.Ensemble
    zk: client.Client
    rival: client.Client
    closing: trio.CancelScope
    nursery: trio.Nursery
    clock: trio.testing.MockClock
    detour: Detour | None
    """Runs the program in a thread or an asyncio loop. None if the program runs in Trio."""
    token: trio.lowlevel.TrioToken = attrs.field(factory=trio.lowlevel.current_trio_token)

    @property
    def has_threads(self) -> bool:
        return self.detour is not None and self.detour.flavour is THREADS

    async def run(self, program: Callable[[Any], Awaitable[Any]]) -> Any:
        """Call `program` with the holder's client, in Trio, in asyncio or in a thread."""
        if self.detour is None:
            return await program(self.zk)
        zk = self.detour.flavour.wrap(self.zk, self.detour.thread)
        if self.has_threads:
            return await self.detour.go(lambda: result_of(program(Way(THREADS).wrap(zk))))
        return await self.detour.go(partial(program, zk))

    async def outside(self, action: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        """Run `action` in the test's Trio loop, while the holder's program waits for it.

        The end of the hold does not cancel the action.
        """
        if self.detour is not None:
            return trio.from_thread.run(action, *arguments, trio_token=self.token)
        with trio.CancelScope(shield=True):
            return await action(*arguments)

    async def work(self, zk: Any) -> None:
        """Do work that a hold's end must interrupt: a thread's request, or a task's sleep."""
        if self.has_threads:
            await zk.sync()
        else:
            await (asyncio if self.detour else trio).sleep(60)

    async def pass_time(self, seconds: float) -> None:
        self.clock.autojump_threshold = 0  # the program waits for this call
        await trio.sleep(seconds)
        self.clock.autojump_threshold = THREADS_GRACE_SECONDS


def result_of(coroutine):
    with pytest.raises(StopIteration) as stop:
        coroutine.send(None)
    return stop.value.value


@asynccontextmanager
async def staged(flavour, clock):
    async def connect(task_status):
        with closing:
            async with servers.connect(session_timeout=SECONDS) as zk:
                task_status.started(zk)
                await trio.sleep_forever()

    clock.autojump_threshold = 0
    async with AsyncExitStack() as stack:
        servers = await stack.enter_async_context(testing.ensemble(replicas=1))
        rival = await stack.enter_async_context(servers.connect())
        detour = None if flavour == "trio" else await stack.enter_async_context(way(flavour))
        nursery = await stack.enter_async_context(trio.open_nursery())
        stack.callback(nursery.cancel_scope.cancel)
        closing = trio.CancelScope()
        zk = await nursery.start(connect)
        clock.autojump_threshold = THREADS_GRACE_SECONDS
        yield Stage(servers, zk, rival, closing, nursery, clock, detour)
        clock.autojump_threshold = 0


flavours = pytest.mark.parametrize("flavour", ["threads", "asyncio", "trio"])


class Interrupt(BaseException):
    """Stands in for KeyboardInterrupt, because a real one would end the test's event loop."""


# The ways in which a hold ends. Each runs inside the body.


async def returns(_stage, _term):
    pass


async def fails(_stage, _term):
    raise ZeroDivisionError


async def is_interrupted(_stage, _term):
    raise Interrupt


async def is_deleted(stage, _term):
    await stage.outside(partial(stage.rival.delete, "/x", recursive=True))
    await stage.outside(stage.pass_time, SECONDS / 2)  # a lease learns of it by its next renewal


async def expires(stage, _term):
    await stage.outside(stage.servers.expire, stage.zk)
    await stage.outside(stage.pass_time, 1)


async def is_cut_off(stage, _term):
    async def outage():
        stage.servers.partition(stage.zk)
        await stage.pass_time(SECONDS)
        stage.servers.heal()

    await stage.outside(outage)


async def is_closed(stage, _term):
    async def close():
        stage.closing.cancel()
        await stage.pass_time(0.1)

    await stage.outside(close)


async def resigns(_stage, term):
    term.resign()


async def is_resigned(stage, term):
    """End a leadership by calling `term.resign()`: from another thread, or directly with Trio."""
    if stage.detour is None:
        term.resign()
    else:
        (thread := threading.Thread(target=term.resign)).start()
        thread.join()


async def resigns_to(stage, term):
    async def stand_by():
        stage.nursery.start_soon(is_taken, stage.rival.lead(term.path, b"next"))
        await stage.pass_time(0.1)

    await stage.outside(stand_by)
    await term.resign_to(b"next")


@attrs.frozen
class Seen:
    """The exception classes that a program has seen at the end of its hold; None for no error.

    They come from the code inside the hold's `with` block, from `held.check()`, and from the `with`
    statement itself.
    """

    stopped_by: type | None = None
    """The class of the exception that ended the code inside the hold's `with` block."""
    check: type | None = None
    block: type | None = None


@asynccontextmanager
async def noting(seen, name):
    try:
        yield
    except BaseException as error:
        seen[name] = type(error)
        raise


CANCELLED = {"asyncio": asyncio.CancelledError, "trio": trio.Cancelled}
LOSSES = (is_deleted, expires, is_cut_off, is_closed)
RESIGNATIONS = (resigns, is_resigned, resigns_to)
BY_THE_BODY = {returns: None, fails: ZeroDivisionError, is_interrupted: Interrupt}


def expected(kind, ending, flavour):
    if ending is expires and kind in WITHOUT_SESSION:
        return Seen()
    if ending is is_closed and kind in WITHOUT_SESSION and flavour == "threads":
        return Seen(client.ClientClosed, check=LockLost, block=LockLost)  # closing does not wait
    if ending in LOSSES:
        return Seen(CANCELLED.get(flavour, LockLost), check=LockLost, block=LockLost)
    if ending in RESIGNATIONS:  # a task still holds during its cleanup, so `check()` passes
        return Seen(Ended, check=Ended) if flavour == "threads" else Seen(CANCELLED[flavour])
    return Seen(BY_THE_BODY[ending], block=BY_THE_BODY[ending])


@pytest.mark.costly
@flavours
@pytest.mark.parametrize("ending", [*BY_THE_BODY, *LOSSES, *RESIGNATIONS])
@pytest.mark.parametrize("kind", KINDS)
async def test_a_hold_ends_as_the_table_says(autojump_clock, kind, ending, flavour):
    """Each ending of each kind of hold raises the errors that `expected` lists, and frees the hold.

    Only a leader can resign, so for a resignation any other hold is nested inside `zk.lead`.
    """
    take, wanted, seen = KINDS[kind], expected(kind, ending, flavour), {}

    async def body(zk, term, held):
        held.check()
        try:
            async with noting(seen, "stopped_by"):
                await ending(stage, term or held)
                if wanted.stopped_by:
                    await stage.work(zk)
        finally:
            if wanted.block is not LockLost and kind not in SHARED:
                assert await stage.outside(is_taken, take(stage.rival, timeout=0))
            async with noting(seen, "check"):
                held.check()

    async def program(zk):
        with suppress(LockLost, Ended, ZeroDivisionError, Interrupt):
            async with noting(seen, "block"), AsyncExitStack() as around:
                is_inside = ending in RESIGNATIONS and kind not in TERMS
                term = await around.enter_async_context(zk.lead("/term")) if is_inside else None
                async with take(zk) as held:
                    await body(zk, term, held)
        with pytest.raises(LockLost):
            held.check()

    async with staged(flavour, autojump_clock) as stage:
        if kind == "claim":
            await stage.rival.queue("/x").put(b"")
        await stage.run(program)
        assert Seen(**seen) == wanted
        if kind == "claim":  # the first entry may be finished or deleted
            await stage.rival.queue("/x").put(b"")
        autojump_clock.autojump_threshold = 0
        assert not await is_taken(take(stage.rival, timeout=2 * SECONDS))


@flavours
@pytest.mark.parametrize("ending", [is_resigned, is_deleted, expires, is_cut_off])
async def test_run_leader_stands_again_after_its_work_was_stopped(autojump_clock, ending, flavour):
    """`run_leader` rejoins the election and calls the work again after its term was ended.

    In a thread, the work returns when its `on_lost` callback is called, as in the README.
    """
    tokens = []

    async def work(term):
        tokens.append(term.token)
        if len(tokens) == 2:
            return "second"
        if stage.has_threads:
            term.on_lost((stop := threading.Event()).set)
        await ending(stage, term)
        if stage.has_threads:
            assert stop.wait(60)
        else:
            await stage.work(None)
        return "first"

    async with staged(flavour, autojump_clock) as stage:
        assert await run_leader(stage, work) == "second"


@flavours
@pytest.mark.parametrize("ending", [resigns, resigns_to])
async def test_work_that_resigns_and_returns_ends_run_leader(autojump_clock, ending, flavour):
    results = iter(["first", "second"])

    async def work(term):
        if (result := next(results)) == "first":
            await ending(stage, term)
        return result

    async with staged(flavour, autojump_clock) as stage:
        assert await run_leader(stage, work) == "first"


async def run_leader(stage, work):
    def in_thread(term):
        return result_of(work(Way(THREADS).wrap(term)))

    return await stage.run(lambda zk: zk.run_leader("/x", in_thread if stage.has_threads else work))


async def test_a_resignation_stops_the_trio_worker_for_which_the_body_waits(fake, autojump_clock):
    async with fake.connect(clock=autojump_clock.current_time) as zk, zk.lead("/x") as term:

        def work():
            trio.from_thread.run_sync(term.resign)
            trio.from_thread.run_sync(trio.current_time)  # by now, Trio has told the waiting task
            term.check()
            pytest.fail("the worker went on")

        autojump_clock.autojump_threshold = float("inf")
        try:
            await trio.to_thread.run_sync(work)
        finally:
            autojump_clock.autojump_threshold = 0
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(term.check)  # a cleanup's worker is not cancelled
