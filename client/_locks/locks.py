"""Locks, as the body of `async with zk.lock(...)` sees them.

A *hold* is a client's possession of a lock or the like. `Held` is the base class of all holds that
end with their session. The module `acquiring` decides which client gets a lock, and `holding` runs
the body and cancels it when the hold is lost.
"""

import math
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from datetime import timedelta
from functools import partial

import attrs
import trio

from coord.base.frozen import define
from coord.base.wire.errors import SessionExpired, ZooKeeperError
from coord.client._base.diagnosis.scopes import Scope, scope
from coord.client._base.errors import DELETED, ClientClosed, Taken
from coord.client._base.instruments import Instrument
from coord.client._base.runtime.spawning import spawn
from coord.client._base.session import Prove, Session
from coord.client._locks.missing_guard import look_at, unless_parent_holds
from coord.client._locks.queue.holding import Acquirer, BaseHold, HoldBlock
from coord.client._locks.queue.inquiries import TryAgain
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.pinned_client import PinnedCalls
from coord.client._process.interception import noticing_use
from coord.client._process.lineage import is_importing_script
from coord.client._requests.steps import Run, Steps
from coord.client._requests.waiting import (
    INTERRUPTIONS,
    Deadlines,
    as_taken,
    deadlines_of,
    note_wait,
    seconds_to_wait,
)
from coord.client._znodes.operations import Operations
from coord.client._znodes.transactions import Transaction


@define(eq=False)
class Held(BaseHold):
    """A lock, a permit or a leadership while its block runs.

    async with zk.lock("/locks/nightly") as held:
        print(held.token, held.seconds_left(), held.session.timeout)
        held.check()
        await work(held.token)
    print(held.lost)
    """

    prove: Prove = attrs.field(init=False)
    """Which replies prove that the session still lives: "ping" or "sync"."""
    _since: float = attrs.field(init=False, repr=False)
    _watching: trio.CancelScope | None = attrs.field(default=None, init=False, repr=False)
    """The scope of the task that sets the watches on its znodes, while that task runs."""

    def __attrs_post_init__(self) -> None:
        self.prove = self._source.prove
        self._since = self._source.calls.loop.clock()

    @property
    def session(self) -> Session:
        """The session with which the hold ends."""
        return self._own.session

    @property
    def client(self) -> Operations:
        """The client's operations, bound to this hold.

            await held.client.set("/jobs/nightly/state", b"running")

        The servers apply each write only while this is held; otherwise the write raises LockLost.
        Once the session has ended, every request raises SessionChanged. A write that cannot be part
        of a transaction, such as `set_acls`, raises ValueError.
        """
        loop = self._calls.loop
        watches = self._calls.watches
        return Operations(
            PinnedCalls(loop, watches, session=self.session, guard=self._guard(), lost=self._error)
        )

    def transaction(self) -> Transaction:
        """Begin a transaction that the servers apply only while this is held.

            async with held.transaction() as both:
                both.set_data("/a", b"1")
                both.delete("/b")

        Raises LockLost, as `held.client` does. The transaction begins with a check of the hold's
        znode, which has no entry among the results.
        """
        return self.client.transaction()

    async def suspended(self) -> None:
        """Wait until the connection is lost: an early warning that the hold may be lost soon.

            async with zk.lock("/locks/nightly") as held:
                await held.suspended()
                print(held.is_suspended, held.seconds_left())

        The body goes on for `seconds_left()`. If the client reconnects within that time, the hold
        is not lost. Raises LockLost when the block has ended.
        """
        self._demand_block()
        await self.session.detached.wait()

    @property
    def is_suspended(self) -> bool:
        """Whether the hold is not being renewed now, because there is no connection."""
        return self.session.detached.is_set() or self._is_released

    def _lose(self, reason: str) -> None:
        """Cancel the body."""
        if self._reason is None:
            super()._lose(reason)
            loop = self._calls.loop
            try:
                loop.instruments.tell(Instrument.lock_lost, self.path, self.token, reason)
            except BaseException as error:  # noqa: BLE001  (the caller has other holders to tell)
                loop.raise_soon(error)

    def _deadline(self) -> float:
        return self._own.session.proofs.deadline(self.prove)

    def _start_watching(self) -> None:
        self._source.calls.loop.watchdog.hold(self, self._own.session)
        self._watch_presence()

    def _begin_in_task(self) -> None:
        super()._begin_in_task()
        if self in self._own.session.holds:
            self._source.calls.loop.watchdog.lookout.switch(is_needed=True)

    def _watch_presence(self) -> None:
        self._own.presence.then = self._on_presence
        self._on_presence("")

    def _stop_watching(self) -> None:
        self._ignore_presence()
        self._own.session.holds.pop(self, None)

    def _ignore_presence(self) -> None:
        self._own.presence.then = None
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None
            self._own.presence.ask_again()

    def _released(self, *, was_missing: bool) -> None:
        if was_missing:
            self._lose("the holder's znode was already gone at the release")
        if self._reason is None and (loop := self._source.calls.loop).instruments:
            seconds = loop.clock() - self._since
            loop.instruments.tell(Instrument.lock_held, self.path, self.token, seconds)

    def _on_presence(self, _path: str) -> None:
        presence = self._own.presence
        if presence.gone:
            self._lose(DELETED)
        elif presence.is_blind and self._watching is None and self._reason is None:
            self._watching = trio.CancelScope()
            spawn(self._source.nursery, self._watch_znodes, self._watching)

    async def _watch_znodes(self, watching: trio.CancelScope) -> None:
        calls = self._calls
        own = self._own
        with watching:
            try:
                while own.presence.is_blind and not watching.cancel_called:
                    # With a later czxid, another worker has claimed the same entry of a work queue.
                    questions = own.presence.questions(calls.watches, own.paths, self.token)
                    await calls.read_all(questions, self.session)
                if self._watching is watching:
                    self._watching = None
            except SessionExpired:
                self._lose("the session has expired")
            except (ClientClosed, ZooKeeperError) as error:
                self._lose(f"the holder's znode cannot be watched: {error!r}")


@define(eq=False)
class ReadHeld(Held):
    """A lock that is shared with other readers, while its block runs.

    async with zk.read_lock("/locks/table") as reading:
        print(reading.token, await zk.get_children("/jobs"))
    """

    _source: LockQueue = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]

    def upgrade(
        self, *, timeout: float | timedelta | None = None
    ) -> AbstractAsyncContextManager[Held]:
        """Hold the lock exclusively for an inner block, without releasing it in between.

            async with zk.read_lock("/table") as reading:
                if await is_outdated():
                    async with reading.upgrade() as alone:
                        await rewrite(alone.token)

        Waits until the other readers have left: see `Client.lock` for `timeout`.
        Raises WouldDeadlock when a writer or another upgrade is waiting already, and LockLost when
        the block has ended.
        """
        self._demand_block()
        queue = attrs.evolve(self._source, kind="upgrade", base=self._own)
        return noticing_use(hold(Held, self.path, queue, timeout), queue.calls.loop)


def hold[AnyHeld: Held](
    cls: type[AnyHeld], path: str, source: Acquirer, timeout: object = None
) -> Scope[AnyHeld]:
    """Acquire a lock, a permit or a leadership, and hold it while the body runs.

    timeout: as the user has passed it to `Client.lock`.
    """
    seconds = seconds_to_wait(timeout)
    limit = None if seconds == math.inf else seconds

    def block() -> HoldBlock[AnyHeld]:
        deadlines = deadlines_of(seconds)
        return HoldBlock(_entering(cls, path, source, deadlines), limit, deadlines)

    return Scope(block)


def _entering[AnyHeld: Held](
    cls: type[AnyHeld], path: str, source: Acquirer, deadlines: Deadlines
) -> Steps[AnyHeld]:
    loop = source.calls.loop
    try:
        while True:
            try:
                if loop.instruments:
                    steps = _acquiring_observed(path, source, deadlines)
                else:
                    steps = source.acquiring(deadlines)
                if is_importing_script():  # else the steps need no task
                    steps = _acquiring_in_import(steps, path, source, deadlines)
                own = yield from steps
                break
            except trio.WouldBlock as refusal:
                with suppress(TryAgain):
                    if not isinstance(refusal, Taken) and (yield source.inquiry(deadlines)):
                        raise as_taken(refusal) from None
                    raise
    except INTERRUPTIONS as interruption:
        note_wait(interruption, f"its turn to acquire {path}", loop)
        raise
    held = cls(path, own.token, source=source, own=own)
    return (yield from held._entering(deadlines))


def _acquiring_in_import(
    steps: Steps[OwnZnode], path: str, source: Acquirer, deadlines: Deadlines
) -> Steps[OwnZnode]:
    wait, look = Run(steps).finish, look_at(source, path)
    own: OwnZnode = yield partial(unless_parent_holds, wait, path, look, deadlines.waiting)
    return own


def _acquiring_observed(path: str, source: Acquirer, deadlines: Deadlines) -> Steps[OwnZnode]:
    loop = source.calls.loop
    began = loop.clock()
    own: OwnZnode | None = None
    try:
        with loop.instruments.waiting(path, "lock", loop.clock):
            own = yield from source.acquiring(deadlines)
        loop.instruments.tell(Instrument.lock_waited, path, own.token, loop.clock() - began)
    except BaseException:
        if own is not None:  # an instrument has raised SystemExit, and `__exit__` will not run
            yield from source.releasing(own, source.cleanup_if_unused(deadlines))
        raise
    return own


@scope
async def hold_all(
    queues: Sequence[tuple[str, LockQueue]], deadlines: Deadlines
) -> AsyncIterator[tuple[Held, ...]]:
    """Hold several locks, acquired in the order given: all of them, or none.

    If one is lost before all are held, the others are released and LockLost is raised.
    """
    holds: dict[HoldBlock[Held], Held] = {}
    abandoned: list[OwnZnode] = []
    async with AsyncExitStack() as stack:
        stack.push_async_callback(_await_deletes, abandoned, deadlines.cleanup)
        try:
            for path, queue in queues:
                block = HoldBlock(_entering(Held, path, queue, deadlines))
                holds[block] = await stack.enter_async_context(block)
        except BaseException:
            # After the timeout there is no time for a round trip for each lock.
            is_late = deadlines.waits and trio.current_time() >= deadlines.waiting
            for block, held in holds.items():
                block.cleanup_by = -math.inf if is_late else deadlines.cleanup
                if is_late:
                    abandoned.append(held._own)  # noqa: SLF001
            raise
        yield tuple(holds.values())


async def _await_deletes(own_znodes: list[OwnZnode], until: float) -> None:
    """Wait for the janitor, which deletes these znodes side by side."""
    if own_znodes:
        with trio.CancelScope(deadline=until, shield=True):
            for own in own_znodes:
                await own.done()
