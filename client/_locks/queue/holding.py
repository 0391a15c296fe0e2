"""The life of a hold: a client's possession of a lock, permit, leadership, lease or the like.

An `Acquirer` creates a znode, the `OwnZnode`, and waits until it may hold. `HoldBlock` runs the
user's `async with` body, and then deletes the znode. A hold is certain only until its deadline. A
*proof* moves the deadline: a reply which shows that the session, or the lease, was still alive.

1. The body runs in a cancel scope. The client cancels it when the session ends, when the deadline
   passes, or when somebody deletes the znode. The block then raises LockLost.
2. The client deletes the znode only after the body and all its child tasks have ended. The next
   holder therefore never runs beside them.
3. A hold reports that it has ended from the moment its release begins. A task that outlives the
   block therefore cannot act beside the next holder.

Cancellation is not enough, because a suspended process does not notice it. A write under a lock
should carry `held.token` for its receiver to check (`Fence`). A write to the same ensemble should
go through `held.client` or `held.transaction()`, which add a *guard*: a check of the znode.
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from types import TracebackType
from typing import Self

import attrs
import trio

from coord.base.frozen import define, record
from coord.client._base.diagnosis.completion import Curated
from coord.client._base.diagnosis.pickling import Unpicklable
from coord.client._base.diagnosis.standstill import watch_end
from coord.client._base.diagnosis.usage_errors import OF_A_HOLD
from coord.client._base.errors import (
    BLOCK_ENDED,
    LockLost,
    NothingToGuard,
    SessionChanged,
)
from coord.client._base.instruments import State
from coord.client._base.session import Prove, Session
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.local_waiters import LocalQueues
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.queues import Queues
from coord.client._requests.calls import Calls
from coord.client._requests.steps import Run, Steps, TaskStep
from coord.client._requests.waiting import NO_LIMIT, Deadlines, time_limit
from coord.client._znodes.transactions import Guard

_TIMEOUTS = (TimeoutError, trio.TooSlowError)
"""How a deadline ends a body that it does not cancel from outside, such as a thread's."""

HOLD_STAYS = (
    "a hold cannot be pickled, because it stays with its block: pass held.token or held.guard() to"
    " the other process"
)


@record
class Acquirer:
    """Acquires and releases one kind of hold, such as a lock or a lease, for a client."""

    calls: Calls
    janitor: Janitor
    local_queues: LocalQueues
    queues: Queues
    nursery: trio.Nursery
    prove: Prove
    """Which replies count as proofs: see `client._base.runtime.proofs`."""

    async def acquire(self, deadlines: Deadlines) -> OwnZnode:
        """Wait until a znode can hold. Raise WaitOver at the timeout, or WouldBlock for a try.

        A cancellation at any point leaves nothing behind.
        """
        raise NotImplementedError

    def acquiring(self, deadlines: Deadlines) -> Steps[OwnZnode]:
        """Run `acquire` as a generator of steps. This default delegates to a Trio task."""
        own: OwnZnode = yield partial(self.acquire, deadlines)
        return own

    async def is_taken(self, deadlines: Deadlines) -> bool:  # noqa: ARG002
        """Whether a refusal of `acquire` that is no Taken deserves to be one: see `inquiries`."""
        return False

    def inquiry(self, deadlines: Deadlines) -> Callable[[], Awaitable[bool]]:
        """Return `is_taken` for a refusal of this moment. For a thread, it runs a step later."""
        return partial(self.is_taken, deadlines)

    def cleanup_if_unused(self, deadlines: Deadlines) -> float:
        """Return until when to wait for the delete of a hold that fails before its body."""
        return deadlines.cleanup

    async def release(self, own: OwnZnode, cleanup_by: float) -> bool:
        """Give a znode up; return whether it is known to be gone. Cannot be cancelled."""
        return await Run(self.releasing(own, cleanup_by)).finish()

    def releasing(self, own: OwnZnode, cleanup_by: float) -> Steps[bool]:
        """Delete the znode, then admit this client's next waiting task (generator of steps)."""
        try:
            return (yield from self.janitor.removing(own, cleanup_by))
        finally:
            own.leave_local_queue()

    async def attached(self, deadlines: Deadlines) -> Session:
        """Return the session once it has a connection. In an outage, a call does not run late."""
        loop = self.calls.loop
        if loop.state is State.CONNECTED or loop.is_starting or deadlines.cleanup == math.inf:
            return await loop.attached()
        return await deadlines.wait(loop.attached)

    @asynccontextmanager
    async def _attempt(self, own: OwnZnode, cleanup_by: float = math.inf) -> AsyncIterator[None]:
        """Create a znode in the block, then prove its session. Delete the znode if either fails."""
        try:
            yield
            await self._prove(own.session)
        except BaseException:
            await self.janitor.remove(own, cleanup_by)
            raise

    async def _prove(self, session: Session, *, is_kept: bool = False) -> None:
        """Get a fresh proof unless there is a recent one, so that the deadline lies ahead.

        The body must begin right afterwards: during another wait the hold could pass to others.

        is_kept: the connection has asked for proofs all along, as it does for a holder.
        """
        loop = self.calls.loop
        how = self.prove
        if is_kept:
            is_recent = loop.is_proved(session, how)
        else:
            is_recent = loop.clock() - session.proofs.latest(how) <= session.timeout / 6
        if not is_recent:
            await loop.prove(session, how)
        while session.proofs.deadline(how) <= loop.clock():
            await loop.prove(session, how)  # the process was suspended while the reply travelled
        if session.ended is not None:
            raise SessionChanged(session.ended)
        if loop.life.is_ending:
            # Do not enter the `with` body: a closing client could not interrupt it if the lock is
            # lost.
            raise loop.closed()
        await trio.lowlevel.checkpoint_if_cancelled()


@define(eq=False)
class BaseHold(Curated, Unpicklable):
    """A hold of any kind, from the start of its block to its release."""

    _slips = OF_A_HOLD
    _pickling_error = HOLD_STAYS

    path: str
    """The path, as the caller gave it."""
    token: int
    """The fencing token: greater than that of every earlier holder that it excludes."""
    _source: Acquirer = attrs.field(kw_only=True, repr=False)
    _own: OwnZnode = attrs.field(kw_only=True, repr=False)
    _made_scope: trio.CancelScope | None = attrs.field(default=None, init=False, repr=False)
    _body: trio.lowlevel.Task | None = attrs.field(default=None, init=False, repr=False)
    _on_cancel: Callable[[], object] | None = attrs.field(default=None, init=False, repr=False)
    """Called when the body has to end: it is in no scope if it runs in another thread."""
    _reason: str | None = attrs.field(default=None, init=False)
    _has_resigned: bool = attrs.field(default=False, init=False, repr=False)
    """Whether the body has to end although the hold is valid. Any thread may read this."""

    def guard(self) -> Guard:
        """Return a guard: it makes a transaction fail with NoNode unless this is still held.

            async with zk.transaction() as both:
                both.add(held.guard())
                both.set_data("/state", b"...")

        Raises LockLost when the block has ended.
        """
        if self._is_released:
            raise NothingToGuard(self.path, self.token, self._reason or BLOCK_ENDED)
        return self._guard()

    def check(self) -> None:
        """Raise LockLost unless the hold is certain to be valid now. Call it before side effects.

            held.check()
            await pay(invoice)

        It sends no request: it compares the clock with the hold's deadline. The process can be
        suspended right afterwards; only a token or a guard protects against that. After the block
        it always raises. After `term.resign()` it also ends a thread's work: see there.
        """
        if self.seconds_left() <= 0:
            raise self._error(self.lost or self._overdue())
        if self._has_resigned:
            # The body may wait for a worker thread of Trio, which no cancellation interrupts.
            with suppress(RuntimeError):  # the caller is no such thread
                trio.from_thread.check_cancelled()

    def seconds_left(self) -> float:
        """Return how long the hold lasts if no server answers any more; 0 once lost or ended."""
        return 0.0 if self._own.is_unwanted else self._seconds_proved()

    @property
    def lost(self) -> str | None:
        """Why the hold has ended, by a loss or with its block; None while it is held.

        After a loss the block raises LockLost.
        """
        return self._reason or (BLOCK_ENDED if self._is_released else None)

    def _lose(self, reason: str) -> None:
        """Cancel the body."""
        if self._reason is None:
            self._reason = reason
            self._cancel_body()
            if self._body is not None:
                watch_end(self.path, self._body, lambda: self._is_released)

    def _cancel_body(self) -> None:
        self._scope.cancel()
        if self._on_cancel is not None:
            self._on_cancel()

    async def _given_back(self) -> None:
        """Wait until the body has ended and the znode is gone."""
        await self._own.done()

    def _block(self, deadlines: Deadlines = NO_LIMIT) -> HoldBlock[Self]:
        """Return the block that runs the body, releases the znode, and reports any loss."""
        return HoldBlock(self._entering(deadlines))

    def _entering(self, deadlines: Deadlines) -> Steps[Self]:
        try:
            self._start_watching()
        except BaseException as error:
            cleanup_by = self._source.cleanup_if_unused(deadlines)
            yield from self._leaving(error, cleanup_by, has_begun=False)
            raise
        if (waiter := self._own.waiter) is not None:
            waiter.note_hold(self.seconds_left)
        return self

    def _begin_in_task(self) -> None:
        """Put the current task, which runs the body, into the body's scope."""
        self._body = trio.lowlevel.current_task()
        self._scope.__enter__()

    def _leaving(
        self, error: BaseException | None, cleanup_by: float = math.inf, *, has_begun: bool = True
    ) -> Steps[None]:
        """Release the znode after a body that has raised `error`; raise LockLost after a loss."""
        is_orderly = has_begun and (error is None or isinstance(error, Exception))
        if is_orderly and self._seconds_proved() <= 0:
            self._lose(self._overdue())
        self._own.is_unwanted = True  # rule 3
        if (waiter := self._own.reports_to) is not None:
            waiter.end_turn(is_cancelled=not is_orderly or isinstance(error, _TIMEOUTS))
        if (stopping := self._stop_watching()) is not None:
            yield stopping
        is_gone = yield from self._source.releasing(self._own, cleanup_by)
        self._released(was_missing=is_orderly and is_gone and self._own.was_missing)
        if is_orderly and self._reason is not None:
            lost = self._error(self._reason)
            if error is not None:
                lost.add_note(f"the code in the block also raised {error!r}")
            elif not self._scope.cancelled_caught:
                lost.add_note(
                    "the code in the block ran to its end, so its last steps may have overlapped"
                    " with the next holder's: check their effects"
                )
            raise lost from error

    def _deadline(self) -> float:
        """Return until when the hold is certain, by the client's clock."""
        raise NotImplementedError

    def _start_watching(self) -> None:
        """Start the tasks that move the deadline, and that call `_lose`."""
        raise NotImplementedError

    def _stop_watching(self) -> TaskStep | None:
        """End those tasks; return a wait for their end that cannot be cancelled, if needed."""
        raise NotImplementedError

    def _released(self, *, was_missing: bool) -> None:
        """Hook, called after the release. was_missing: somebody else had deleted the znode."""

    def _guard(self) -> Guard:
        return Guard(self._own.path, is_over=lambda: self._is_released)

    def _overdue(self) -> str:
        """Return the reason to report when the deadline has passed."""
        return self._calls.loop.too_old()

    def _seconds_proved(self) -> float:
        loop = self._source.calls.loop
        if self._reason is not None or loop.is_forked:
            return 0.0  # a forked child has no connection that would tell it of a loss
        return max(0.0, self._deadline() - loop.clock())

    @property
    def _scope(self) -> trio.CancelScope:
        """The scope of the body. A thread's body usually needs none."""
        scope = self._made_scope = self._made_scope or trio.CancelScope()
        return scope

    @property
    def _must_end(self) -> bool:
        return self._made_scope is not None and self._made_scope.cancel_called

    @property
    def _calls(self) -> Calls:
        return self._source.calls

    @property
    def _is_released(self) -> bool:
        return self._own.is_unwanted

    def _demand_block(self) -> None:
        if self._is_released:
            raise self._error(self._reason or BLOCK_ENDED)

    def _error(self, reason: str) -> LockLost:
        return LockLost(self.path, self.token, reason)


class HoldBlock[AnyHold: BaseHold]:
    """The `async with` block of a hold: the steps into it, the body's scope, and the steps out.

    Ctrl-C arrives only where the steps wait. Between two steps it would leave them unfinished.
    """

    __slots__ = ("_held", "cleanup_by", "deadlines", "entry", "limit")

    def __init__(
        self,
        entering: Steps[AnyHold],
        limit: float | None = None,
        deadlines: Deadlines = NO_LIMIT,
    ) -> None:
        self.entry = Run(entering)
        self.limit = limit
        """The user's `timeout`. `LockBlock` clears it when it begins the body without a task."""
        self.deadlines = deadlines
        self.cleanup_by = math.inf
        """Until when the exit may wait for the delete. A `lock_all` that fails sets this."""
        self._held: AnyHold | None = None

    @trio.lowlevel.enable_ki_protection
    async def __aenter__(self) -> AnyHold:
        entering = self.entry.finish() if self.limit is None else self._enter_within(self.limit)
        held = self._held = await entering
        held._begin_in_task()
        return held

    async def _enter_within(self, seconds: float) -> AnyHold:
        with time_limit(seconds, self.deadlines.cancel_at) as scope:
            held = await self.entry.finish()
            if scope.cancel_called:  # the limit has just passed: do not begin the body
                cleanup_by = self.deadlines.cleanup_from_now()
                await Run(held._leaving(None, cleanup_by, has_begun=False)).finish()
                await trio.lowlevel.checkpoint()
        return held

    @trio.lowlevel.enable_ki_protection
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        held, self._held, left = self._held, None, error
        if held is None:
            return False  # it was left before, or never entered
        try:
            if held._scope.__exit__(kind, error, trace):
                left = None
        except BaseException as others:  # noqa: BLE001  (a group without the scope's cancellations)
            left = others
        await Run(held._leaving(left, self.cleanup_by)).finish()
        if left is not None and left is not error:
            raise left
        return left is None
