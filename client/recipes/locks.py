"""Locks: a queue of contenders, holding as a scope, and what tells others who holds.

The queue lies under locks, elections and semaphores. A contender is an ephemeral znode with a
number; the lowest number is first. Who wants to be alone waits for all before it, who reads for
those before it that do not. Each watches one other only, so that nobody is woken in vain. The rules
that keep it safe:

1. A znode is ours only if its owner is our present session. What an earlier session left behind may
   look like ours for a while.
2. The name contains a marker that nobody else has, so that the znode can be found when the reply to
   its creation was lost, and is deleted by that name, never by its place in the queue.
3. Whoever stops waiting, for whatever reason, takes its znode away: see `client.recipes.leftovers`.
4. A reader that upgrades keeps its znode and joins a second time, and waits for the other readers
   before it. Somebody who wants to be alone and came before that second znode waits for the first
   one: the two would wait for each other, so the reader is told. It cannot go first: those that
   read behind the other one would come in beside it as soon as the other one gives up.
5. The body of a hold runs in a cancel scope. It is cancelled when the session has ended, when no
   server proved in time that it lives, or when somebody deleted the znode of the hold; then
   `LockLost` comes out of the block. The znode is deleted after the body has ended, with all the
   tasks it started, so the next holder never runs beside it.
6. From the moment its release begins, a hold says that it has ended, whoever asks: a task that has
   outlived the block does not act beside the next holder.

Cancelling is the best a client can do and not enough: a process that stands still does not notice.
What is written under a lock should carry `held.token`, for whoever takes it to compare (`Fence`),
or, when it is written to the same ensemble, go by `held.client` or in a `held.transaction()`.
"""

import datetime
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from functools import partial
from typing import Any, Protocol, TypeVar

import attrs
import trio

from coord import jute
from coord.client.arguments import refuse_fraction
from coord.client.calls import OPEN_ACL, Calls
from coord.client.connection import Decode, Pending
from coord.client.errors import (
    BLOCK_ENDED,
    CLOSED,
    ClientClosed,
    LockLost,
    NothingToGuard,
    OutcomeUnknown,
    ReplyLost,
    SessionChanged,
    StaleToken,
    WouldDeadlock,
)
from coord.client.operations import Operations
from coord.client.recipes import multi
from coord.client.recipes.layouts import Contender, Kind, Layout
from coord.client.recipes.leftovers import Janitor, Leftover
from coord.client.recipes.lines import Lines, Turn
from coord.client.recipes.multi import MultiFailed
from coord.client.recipes.strays import Sweeping, may_hold
from coord.client.refusals import refusal
from coord.client.scopes import scope
from coord.client.session import Prove, Session
from coord.client.standstill import watch_end
from coord.client.transactions import Guard, Transaction
from coord.client.waiting import patiently, waiting_for
from coord.client.watch_registry import WatchSet
from coord.client.znodes import Stat, Znode
from coord.clock import time_of_day
from coord.frozen import define, frozen
from coord.wire.errors import BadVersion, NodeExists, NoNode, SessionExpired, ZooKeeperError
from coord.wire.multi import WRITES, MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.wire.records import Acl
from coord.wire.requests import (
    Create2Reply,
    CreateReply,
    CreateRequest,
    ErrorReply,
    ExistsRequest,
)

# The queue.


_LAST = 1 << 62
"""A number that none reaches: for a contender that has not joined yet."""

_ZOOKEEPERS_LAST = (1 << 31) - 1
"""ZooKeeper gives this number again and again once it is reached, and some below zero."""


class Displaced(Exception):  # noqa: N818  (nobody's error)
    """Our znode is gone though we did not delete it: join again, at the end."""


@define(eq=False)
class Place:
    """A place in the queue."""

    session: Session
    """Its owner."""
    leftover: Leftover
    """What takes the znode away."""
    path: str = ""
    """The znode."""
    token: int = 0
    """czxid of the znode: greater than that of every contender before it."""
    turn: Turn | None = None
    """The turn among the tasks of this client; None for what does not stand in line there."""

    @property
    def name(self) -> str:
        """The znode's name."""
        return self.path.rpartition("/")[2]

    @property
    def names(self) -> set[str]:
        """Its name, and those by which other libraries know it."""
        return {path.rpartition("/")[2] for path in (self.path, *self.leftover.aliases)}

    def end_turn(self) -> None:
        """Let the next task of this client come, after the znode was given up."""
        if self.turn is not None:
            self.turn.leave()
            self.turn = None


def blocker(contenders: Sequence[Contender], own: Contender, base: str | None) -> Contender | None:
    """Return whom a contender waits for, None when it holds. `contenders` are in order.

    `base` is the name of the znode that an upgrading reader has already.
    """
    ahead = [each for each in contenders if each < own]
    if own.kind == "write":
        return ahead[-1] if ahead else None
    if own.kind == "read":
        return next((each for each in reversed(ahead) if each.kind != "read"), None)
    if any(each.kind != "read" for each in ahead):
        raise WouldDeadlock("somebody who wants to be alone waits for this reader to leave")
    return next((each for each in reversed(ahead) if each.name != base), None)


def have_order(contenders: Sequence[Contender]) -> bool:
    """Tell whether the numbers of contenders say who came first. `contenders` are in order."""
    if len(contenders) < 2:
        return True
    is_last_twice = contenders[-2].number == contenders[-1].number == _ZOOKEEPERS_LAST
    return contenders[0].number >= 0 and not is_last_twice


@frozen
class Queue:
    """The contenders under one znode."""

    calls: Calls
    """The requests of the client."""
    janitor: Janitor
    """Takes znodes away."""
    parent: str
    """The znode they are under."""
    layout: Layout
    """How they are named."""
    data: bytes
    """What our own znodes hold: who we are."""
    prove: Prove
    """Which replies prove that our session lives."""
    lines: Lines
    """The lines of this client's tasks."""
    kind: Kind = "write"
    """What we want."""
    base: Place | None = None
    """The place that an upgrading reader has already; None for all others."""
    acl: tuple[Acl, ...] = OPEN_ACL
    """Who may do what with our own znodes."""

    async def acquire(self, *, wait: bool = True) -> Place:
        """Join and wait until it is our turn. Without `wait`, raise WouldBlock if it is not.

        Without `wait` it looks before it joins: trying in vain costs a read and no write. Cancelled
        at any point, it leaves nothing behind.
        """
        turn = None
        if self.base is None:
            turn = await self.lines.take(self.parent, alone=self.kind == "write", wait=wait)
        try:
            place = await self._acquire(wait=wait)
        except BaseException:
            if turn is not None:
                turn.leave()
            raise
        place.turn = turn
        return place

    async def release(self, place: Place) -> bool:
        """Leave; return whether the znode is known to be gone. Cannot be cancelled."""
        try:
            return await self.janitor.remove(place.leftover)
        finally:
            place.end_turn()

    async def contenders(
        self, session: Session | None = None, *, watch: bool = False
    ) -> list[Contender]:
        """Return all contenders, the first one first."""
        return self.layout.contenders(await self._names(session, watch=watch))

    async def _names(self, session: Session | None, *, watch: bool = False) -> list[str]:
        while True:
            try:
                names, _ = await self.calls.children(self.parent, watch=watch, session=session)
            except NoNode:
                if not watch or await self.calls.exists(self.parent, watch=True) is None:
                    return []
            else:
                return names

    async def put_next(self, place: Place, data: bytes) -> bool:
        """Bring the first contender with these data right behind the place that holds.

        Those between the two lose their places, and join again at the end, as whoever finds its
        znode gone does. False: nobody waits with these data. Raise Displaced where nothing is held.
        """
        while True:
            deletes = []
            names = [each.name for each in await self.contenders(place.session)]
            for path in (f"{self.parent}/{name}" for name in names if name != place.name):
                with suppress(NoNode):
                    if (await self.calls.get(path, session=place.session)).data == data:
                        break
                    deletes.append(multi.delete(path))
            else:
                return False
            try:
                await multi.commit(
                    self.calls, multi.check(place.path), *deletes, session=place.session
                )
            except ReplyLost:
                continue
            except MultiFailed as failed:
                if failed.place == 0:
                    raise Displaced from None
                if not isinstance(failed.error, NoNode):
                    raise failed.error from None
                continue  # somebody has left meanwhile
            return True

    async def wait_until_gone(self, path: str, session: Session | None = None) -> None:
        """Wait until a znode is deleted."""
        watches = self.calls.watches
        waiter = watches.wait_for(path, WatcherType.DATA)
        try:
            while True:
                waiter.lower_flag()
                await self.calls.get(path, watch=True, session=session)
                await waiter.wait()
        except NoNode:
            return
        finally:
            watches.leave(waiter)

    async def _acquire(self, *, wait: bool) -> Place:
        while True:
            session = await self._session()
            if not wait:
                await self._look(session)
            place = Place(session, self._leftover(session))
            try:
                await self._join(place)
                await self._wait_for_turn(place, wait=wait)
                await prove(self.calls, session, self.prove)
            except (SessionExpired, Displaced):
                await self.janitor.remove(place.leftover)
                if self.base is not None and session.ended is not None:
                    raise  # what was to be upgraded is lost
                continue
            except BaseException:
                await self.janitor.remove(place.leftover)
                raise
            return place

    def _leftover(self, session: Session) -> Leftover:
        if not self.layout.aliases:
            return Leftover(session, self.parent, self.layout.marker())
        changes = self.calls.watches.wait_for(self.parent, WatcherType.CHILDREN)
        marker = self.layout.marker()
        return Sweeping(session, self.parent, marker, layout=self.layout, changes=changes)

    async def _session(self) -> Session:
        if self.base is not None:
            return self.base.session
        return await self.calls.loop.attached()

    async def _look(self, session: Session) -> None:
        """Raise WouldBlock when somebody is before us already."""
        with suppress(SessionExpired):  # who joins then finds out, and begins anew
            names = await self._names(session)
            contenders = self.layout.contenders(names)
            if self.layout.aliases:
                contenders = may_hold(contenders, names)
            if self._blocker(contenders, Contender(_LAST, "", self.kind)) is not None:
                raise self._would_block()

    def _would_block(self) -> trio.WouldBlock:
        return trio.WouldBlock(f"{self.calls.user_path(self.parent)} is held by somebody else")

    def _blocker(self, contenders: Sequence[Contender], own: Contender) -> Contender | None:
        return blocker(contenders, own, None if self.base is None else self.base.name)

    async def _join(self, place: Place) -> None:
        create = partial(self._create, place.leftover)
        await join(self.calls, place, create, container=self.layout.container)

    async def _create(self, leftover: Leftover) -> tuple[str, Stat]:
        names = self.layout.names(self.kind, leftover.marker, leftover.session.id)
        flag = CreateFlag.EPHEMERAL_SEQUENTIAL
        paths = (f"{self.parent}/{name}" for name in names)
        requests = [CreateRequest(path, self.data, self.acl, flag) for path in paths]
        return await create(self.calls, leftover, requests)

    async def _wait_for_turn(self, place: Place, *, wait: bool) -> None:
        while True:
            if isinstance(place.leftover, Sweeping):
                names, contenders = await place.leftover.look(self.calls)
            else:
                names = await self._names(place.session)
                contenders = self.layout.contenders(names)
            if not place.names.issubset(names):
                raise Displaced  # also without one alias: that library would let others pass us
            if not have_order(contenders):
                path = self.calls.user_path(self.parent)
                raise ValueError(
                    f"ZooKeeper has no more numbers for {path}, so nobody knows who is next there:"
                    " take another path, or delete this one while nobody uses it"
                )
            ours = next(each for each in contenders if each.name == place.name)
            before = self._blocker(contenders, ours)
            if before is None:
                return
            if not wait:
                raise self._would_block()
            await self.wait_until_gone(f"{self.parent}/{before.name}", place.session)


async def create(
    calls: Calls, leftover: Leftover, requests: Sequence[CreateRequest]
) -> tuple[str, Stat]:
    """Create a znode and its aliases at once; return the path that it got, and its Stat."""
    session = leftover.session
    if len(requests) == 1:
        reply = await calls.write(OpCode.CREATE2, requests[0], session)
        return reply.path, Stat.of(reply.stat)
    creates = [MultiOperation(OpCode.CREATE2, each) for each in requests]
    try:
        results = await multi.commit(calls, *creates, session=session)
    except MultiFailed as failed:
        raise failed.error from None
    replies: list[Any] = [result.reply for result in results]
    leftover.path, *aliases = (reply.path for reply in replies)
    leftover.aliases = tuple(aliases)
    if isinstance(replies[0], Create2Reply):
        return replies[0].path, Stat.of(replies[0].stat)
    # ZooKeeper before 3.8.3 tells the path only: ZOOKEEPER-4026.
    stat = await calls.exists(replies[0].path, session=session)
    if stat is None:
        raise Displaced
    return replies[0].path, stat


async def join(
    calls: Calls,
    place: Place,
    create: Callable[[], Awaitable[tuple[str, Stat]]],
    *,
    container: bool = False,
) -> None:
    """Create the znode of a place, once, whatever replies are lost.

    Raises Displaced where another session owns it.
    """
    found: tuple[str, Stat] | None = None
    while found is None:
        try:
            found = await create()
        except NoNode:
            await calls.ensure(place.leftover.parent, container=container)
        except (ReplyLost, NodeExists):
            path = await place.leftover.find(calls)
            stat = None if path is None else await calls.exists(path, session=place.session)
            found = None if path is None or stat is None else (path, stat)
    path, stat = found
    if stat.ephemeral_owner != place.session.id:
        raise Displaced
    place.path = place.leftover.path = path
    place.token = stat.czxid


async def prove(calls: Calls, session: Session, how: Prove) -> None:
    """Make sure that a session has some time to live before anything rests on it.

    What rests on it begins without another wait, or a body could begin beside the next holder's.
    """
    loop = calls.loop
    if loop.settings.clock() - session.proofs.latest(how) > session.timeout / 6:
        await loop.prove(session, how)
    while session.proofs.deadline(how) <= loop.settings.clock():
        await loop.prove(session, how)  # this process stood still while the reply was on its way
    if session.ended is not None:
        raise SessionChanged(session.ended)
    if loop.is_ending:
        raise ClientClosed(CLOSED)  # nobody would be left to end the body when it is lost
    await trio.lowlevel.checkpoint_if_cancelled()


# The requests of a hold: none is sent in another session, and every write goes as a transaction
# with a check of the znode of the hold. So it is carried out while the hold lasts, as the servers
# see it, or not at all.


@frozen
class PinnedCalls(Calls):
    """The requests of one client while it holds something."""

    session: Session = attrs.field(kw_only=True)
    """The session of the hold."""
    guard: Guard = attrs.field(kw_only=True)
    """The znode of the hold."""
    lost: Callable[[str], LockLost] = attrs.field(kw_only=True)
    """Makes the error to raise when that znode has gone; it is told how that is known."""

    @property
    def plain(self) -> Calls:
        """The same requests without pin and guard: to find out what became of a write."""
        return Calls(self.loop, self.watches, self.waits)

    async def read(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,  # noqa: ARG002  (it has its own)
        decode: Decode | None = None,
    ) -> Any:
        """Send a request that changes nothing, in this session only."""
        return await self._pin(super().read, opcode, request, decode)

    async def write(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,  # noqa: ARG002  (it has its own)
        decode: Decode | None = None,
    ) -> Any:
        """Send a write together with the guard, in this session only."""
        if opcode == OpCode.REMOVE_WATCHES:
            return await self._pin(super().write, opcode, request, decode)
        if isinstance(request, MultiRequest):
            operations = request.operations
        elif opcode in WRITES:
            operations = (MultiOperation(opcode, request),)
        else:
            raise ValueError(f"{opcode.name.lower()} is a request that can carry no guard")
        checks = self.guard.checks
        guarded = MultiRequest((*checks, *operations))
        reply: MultiReply = await self._pin(super().write, OpCode.MULTI, guarded, None)
        verdicts, results = reply.results[: len(checks)], reply.results[len(checks) :]
        if any(_has_failed(each) for each in verdicts):
            raise self.lost("its znode has gone, so nothing was written")
        if isinstance(request, MultiRequest):
            return MultiReply(results)
        answer = await self._answer(opcode, request, results[0])
        return answer if decode is None else decode(jute.encode(answer))

    async def exchange_all(self, requests: Sequence[Pending]) -> None:  # noqa: ARG002
        """Refuse a batch: it is no transaction, so nothing in it can carry a guard."""
        raise ValueError("a batch can carry no guard: use a transaction")

    async def _pin(
        self, send: Callable[..., Any], opcode: OpCode, request: object, decode: Decode | None
    ) -> Any:
        if self.guard.is_over() and self.session.ended is None:
            raise self.lost(BLOCK_ENDED)
        try:
            return await send(opcode, request, self.session, decode)
        except SessionChanged:
            raise
        except SessionExpired as error:
            raise SessionChanged(f"session {self.session.id:#x}", *error.args) from error

    async def _answer(self, opcode: OpCode, request: Any, result: MultiResult) -> Any:
        reply = result.reply
        if isinstance(reply, ErrorReply):
            raise refusal(reply.code, request, self.user_path)
        if isinstance(reply, CreateReply) and opcode != OpCode.CREATE:
            # ZooKeeper before 3.8.3 tells the path only: ZOOKEEPER-4026.
            found = await self.read(OpCode.EXISTS, ExistsRequest(reply.path, watch=False))
            return Create2Reply(reply.path, found.stat)
        return reply


def _has_failed(check: MultiResult) -> bool:
    """Tell the check of a guard that failed from one that stands before a write that did."""
    reply = check.reply
    return isinstance(reply, ErrorReply) and reply.code in (NoNode.code, BadVersion.code)


# Holding.


class Acquirable(Protocol):
    """What can be held once it was acquired."""

    @property
    def calls(self) -> Calls:
        """The requests of the client."""

    @property
    def janitor(self) -> Janitor:
        """Takes znodes away."""

    @property
    def prove(self) -> Prove:
        """Which replies prove a hold."""

    async def acquire(self, *, wait: bool) -> Place:
        """Wait until it can be held; without `wait` raise WouldBlock instead.

        Cancelled at any point, it leaves nothing behind.
        """


@define(eq=False)
class Held:
    """A lock, a permit or a leadership while its block runs.

    async with zk.lock("/locks/nightly") as held:
        print(held.token, held.seconds_left(), held.session.timeout)
        held.check()
        await work(held.token)
    print(held.lost)
    """

    path: str
    """The lock, as it was asked for."""
    token: int
    """The fencing token: greater than that of every holder before."""
    prove: Prove
    """Which replies prove it."""
    _place: Place = attrs.field(repr=False)
    _calls: Calls = attrs.field(repr=False)
    _scope: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False, repr=False)
    _watching: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False, repr=False)
    _body: trio.lowlevel.Task = attrs.field(
        factory=trio.lowlevel.current_task, init=False, repr=False
    )
    _reason: str | None = attrs.field(default=None, init=False)
    _since: float = attrs.field(init=False, repr=False)

    @_since.default
    def _now(self) -> float:
        return self._calls.loop.settings.clock()

    @property
    def session(self) -> Session:
        """The session that it ends with."""
        return self._place.session

    def guard(self) -> Guard:
        """Return what lets a transaction fail, with NoNode, unless this is held still.

            async with zk.transaction() as both:
                both.add(held.guard())
                both.set_data("/state", b"...")

        `held.transaction()` is the same in short. Raises LockLost when the block has ended.
        """
        if self._is_released:
            raise NothingToGuard(self.path, self.token, self._reason or BLOCK_ENDED)
        return self._guard()

    def _guard(self) -> Guard:
        return Guard(self._place.path, is_over=lambda: self._is_released)

    def check(self) -> None:
        """Raise LockLost unless this can be proved now: cheap enough before each side effect.

            held.check()
            await pay(invoice)

        It asks nobody, but compares the clock with the time until which the session is known to
        live. A process may be stopped right after it: only a token or a guard helps against that.
        Once the block has ended, it raises for good.
        """
        if self.seconds_left() <= 0:
            raise self._error(self.lost or self._calls.loop.too_old())

    def seconds_left(self) -> float:
        """Return for how long the hold is proved already; 0 when it is lost or has ended."""
        return 0.0 if self._is_released else self._seconds_proved()

    def _seconds_proved(self) -> float:
        if self._reason is not None or self._calls.loop.is_forked:
            return 0.0  # a fork does not hear of the end
        deadline = self.session.proofs.deadline(self.prove)
        return max(0.0, deadline - self._calls.loop.settings.clock())

    @property
    def client(self) -> Operations:
        """The client's operations, bound to this hold.

            await held.client.set("/jobs/nightly/state", b"running")

        Every write is carried out only while this is held, as the servers see it, and raises
        LockLost otherwise. Nothing is sent in another session: SessionChanged. What no transaction
        can hold, as `set_acls`, raises ValueError.
        """
        loop, watches = self._calls.loop, self._calls.watches
        pinned = PinnedCalls(
            loop, watches, session=self.session, guard=self._guard(), lost=self._error
        )
        return Operations(pinned)

    def transaction(self) -> Transaction:
        """Begin a transaction that is carried out only while this is held.

            async with held.transaction() as both:
                both.set_data("/a", b"1")
                both.delete("/b")

        Raises LockLost, as `held.client` does. The results are those of its writes, without the
        guard's.
        """
        return self.client.transaction()

    async def suspended(self) -> None:
        """Wait until the connection is lost, and with it, soon, the hold.

            async with zk.lock("/locks/nightly") as held:
                await held.suspended()
                print(held.is_suspended, held.seconds_left())

        A warning: the body goes on until the hold cannot be proved any longer, and goes on for good
        if the connection comes back before that. Afterwards `seconds_left` tells how much is left.
        Raises LockLost when the block has ended.
        """
        self._demand_block()
        await self.session.detached.wait()

    @property
    def is_suspended(self) -> bool:
        """Whether there is no connection now, so that the hold is not being renewed."""
        return self.session.detached.is_set() or self._is_released

    def lose(self, reason: str) -> None:
        """End it: the body is cancelled. For the client's own use."""
        if self._reason is None:
            self._reason = reason
            self._scope.cancel()
            watch_end(self.path, self._body, lambda: self._is_released)
            self._calls.loop.instruments.lock_lost(self.path, self.token, reason)

    async def given_back(self) -> None:
        """Wait until its body has ended, and its znode has gone. For the client's own use."""
        await self._place.leftover.done.wait()

    @property
    def lost(self) -> str | None:
        """Why it is not held any more, if only since its block has ended; None while it is held.

        A loss comes out of the block as LockLost.
        """
        return self._reason or (BLOCK_ENDED if self._is_released else None)

    @property
    def _is_released(self) -> bool:
        return self._place.leftover.is_unwanted

    def _demand_block(self) -> None:
        if self._is_released:
            raise self._error(self._reason or BLOCK_ENDED)

    def _error(self, reason: str) -> LockLost:
        return LockLost(self.path, self.token, reason)


@define(eq=False)
class ReadHeld(Held):
    """A lock that is shared with others that read, while its block runs.

    async with zk.read_lock("/locks/table") as reading:
        print(reading.token, await zk.get_children("/jobs"))
    """

    _queue: Queue = attrs.field(kw_only=True, repr=False)
    _nursery: trio.Nursery = attrs.field(kw_only=True, repr=False)

    def upgrade(self, *, wait: bool | float = True) -> AbstractAsyncContextManager[Held]:
        """Be alone for a while, without giving the lock back in between.

            async with zk.read_lock("/table") as reading:
                if await is_outdated():
                    async with reading.upgrade() as alone:
                        await rewrite(alone.token)

        Waits until the other readers have left. Raises WouldDeadlock when somebody waits to be
        alone already, to write or for an upgrade: that one waits for this reader to leave, and this
        one would wait for that one. Leave the lock then, and take a write lock. Raises
        trio.WouldBlock, without `wait`, when other readers are inside; LockLost when the block has
        ended.
        """
        self._demand_block()
        queue = attrs.evolve(self._queue, kind="upgrade", base=self._place)
        return patiently(wait, partial(hold, Held, self.path, queue, self._nursery))


AnyHeld = TypeVar("AnyHeld", bound=Held)


@scope
async def hold(
    make: Callable[[str, int, Prove, Place, Calls], AnyHeld],
    path: str,
    source: Acquirable,
    nursery: trio.Nursery,
    *,
    wait: bool = True,
) -> AsyncIterator[AnyHeld]:
    """Acquire something, then hold it while the body runs."""
    began = source.calls.loop.settings.clock()
    with waiting_for(f"its turn at {path}", source.calls.loop):
        place = await source.acquire(wait=wait)
    held = make(path, place.token, source.prove, place, source.calls)
    waited = held._since - began  # noqa: SLF001
    source.calls.loop.instruments.lock_waited(path, place.token, waited)
    try:
        async with holding(held, nursery, source.janitor):
            yield held
    finally:
        place.end_turn()


@scope
async def holding(held: Held, nursery: trio.Nursery, janitor: Janitor) -> AsyncIterator[None]:
    """Hold a place that was taken while the body runs, then give it back: for holds of every kind.

    The body is cancelled, and LockLost raised, when the hold can no longer be proved.
    """
    place, calls = held._place, held._calls  # noqa: SLF001
    error: Exception | None = None
    patrolling = trio.CancelScope()
    try:
        calls.loop.hold(held, place.session)
        nursery.start_soon(watch_own_znode, held, held._watching)  # noqa: SLF001
        if isinstance(place.leftover, Sweeping):
            nursery.start_soon(place.leftover.patrol, calls, patrolling)
        try:
            with held._scope:  # noqa: SLF001
                yield
        except Exception as raised:  # noqa: BLE001  (it is raised again when all is known)
            error = raised
        if held._seconds_proved() <= 0:  # noqa: SLF001
            held.lose(calls.loop.too_old())
    finally:
        held._watching.cancel()  # noqa: SLF001
        patrolling.cancel()
        place.session.holds.discard(held)
        gone = await janitor.remove(place.leftover)
    if gone and place.leftover.was_missing:
        held.lose("its znode had gone before it was released")
    if held._reason is None:  # noqa: SLF001
        seconds = calls.loop.settings.clock() - held._since  # noqa: SLF001
        calls.loop.instruments.lock_held(held.path, held.token, seconds)
    _report(held, error)


@scope
async def hold_all(
    queues: Sequence[tuple[str, Queue]], nursery: trio.Nursery, *, wait: bool
) -> AsyncIterator[tuple[Held, ...]]:
    """Hold several locks, acquired in the order given: all of them, or none.

    When one is lost before all are held, those held already are given back. LockLost then tells
    the caller, who has not begun with anything, as it tells of any loss.
    """
    locks = (hold(Held, *each, nursery, wait=wait) for each in queues)
    async with AsyncExitStack() as stack:
        yield tuple([await stack.enter_async_context(each) for each in locks])


def _report(held: Held, error: Exception | None) -> None:
    """Raise what the block shall raise: a loss is never passed over in silence."""
    if held._reason is None:  # noqa: SLF001
        if error is not None:
            raise error
        return
    lost = LockLost(held.path, held.token, held._reason)  # noqa: SLF001
    if error is not None:
        lost.add_note(f"meanwhile the body raised {error!r}")
    elif not held._scope.cancelled_caught:  # noqa: SLF001
        lost.add_note("the body ran to its end all the same")
    raise lost from error


async def watch_own_znode(held: Held, scope: trio.CancelScope) -> None:
    """Lose the hold when one of its znodes is deleted, until the scope is cancelled."""
    place, calls = held._place, held._calls  # noqa: SLF001
    with scope, WatchSet(calls.watches) as watched:
        try:
            while True:
                for path in (place.path, *place.leftover.aliases):
                    watched.expect(path, WatcherType.DATA)
                    stat = await calls.exists(path, watch=True, session=place.session)
                    # That of the next claim of an entry is called the same.
                    if stat is None or stat.czxid > held.token:
                        held.lose("its znode was deleted")
                        return
                await watched.wait()
        except SessionExpired:
            held.lose("the session has expired")
        except (ClientClosed, ZooKeeperError) as error:
            held.lose(f"its znode cannot be watched: {error!r}")


# Who holds a lock and who waits for it, as everybody can see it.


@frozen
class Contending:
    """One that holds a lock, or waits for it.

    lock = await zk.describe_lock("/locks/nightly")
    for each in lock.holders:
        print(each.data, each.token, each.age_seconds())
    """

    name: str
    """The name of its znode."""
    kind: Kind
    """Whether it wants to be alone ("write"), to share ("read"), or to upgrade ("upgrade")."""
    data: bytes
    """What it says of itself."""
    session_id: int
    """Its session, which ends it when it ends."""
    token: int
    """Its fencing token, present or future."""
    since: datetime.datetime
    """When it came, by the clock of the servers' leader."""

    def age_seconds(self, now: datetime.datetime | None = None) -> float:
        """Return for how long it has been there, as right as `now` agrees with the leader's clock.

        now: with a time zone; None: this machine's clock.
        """
        now = now or datetime.datetime.fromtimestamp(time_of_day(), datetime.UTC)
        return (now - self.since).total_seconds()


@frozen
class LockDescription:
    """A lock at one moment.

    lock = await zk.describe_lock("/locks/nightly")
    print(len(lock.holders), "inside,", [each.data for each in lock.waiting])
    """

    path: str
    """The lock."""
    holders: tuple[Contending, ...]
    """Who holds it: nobody, one that is alone, or all that share it."""
    waiting: tuple[Contending, ...]
    """Who waits for it, in order."""


async def describe(queue: Queue, path: str) -> LockDescription:
    """Return who stands in a queue. Those that leave meanwhile are left out."""
    await queue.calls.sync()
    contenders = await queue.contenders()
    holders: list[Contending] = []
    waiting: list[Contending] = []
    for each in contenders:
        try:
            znode = await queue.calls.get(f"{queue.parent}/{each.name}")
        except NoNode:
            continue
        where = holders if _holds(contenders, each) else waiting
        where.append(_contending(each, znode))
    return LockDescription(path, tuple(holders), tuple(waiting))


def _holds(contenders: list[Contender], each: Contender) -> bool:
    if each.kind != "upgrade":
        return blocker(contenders, each, None) is None
    # It is inside as a reader, under a name of its own: it holds when that is the only other one.
    try:
        other = blocker(contenders, each, None)
        return other is None or blocker(contenders, each, other.name) is None
    except WouldDeadlock:
        return False


def _contending(contender: Contender, znode: Znode) -> Contending:
    stat: Stat = znode.stat
    return Contending(
        contender.name,
        contender.kind,
        znode.data,
        stat.ephemeral_owner,
        stat.czxid,
        stat.ctime,
    )


# Fences. A holder sends `held.token` with each order. Tokens grow from holder to holder, so an
# order with a lower token than the highest one seen comes from somebody who was stopped for so long
# that another holds the lock by now, and who has not noticed.


class Fence:
    """The highest token seen, in memory: for a process that alone guards what it guards.

    fence = Fence()

    def write(token: int, row: Row) -> None:
        fence.admit(token)
        table.put(row)
    """

    def __init__(self, highest: int = 0) -> None:
        self.highest = highest
        """The highest token seen; to be kept with what is guarded, if that outlives the process."""

    def admit(self, token: int) -> None:
        """Let a token through, or raise StaleToken when a higher one has been seen."""
        refuse_fraction("token", token)
        if token < self.highest:
            raise StaleToken(token, self.highest)
        self.highest = token


class StoredFence:
    """The highest token seen, kept in a znode: for processes that guard something together.

    fence = zk.fence("/fences/printer")
    await fence.admit(held.token)
    print(await fence.highest())
    """

    def __init__(self, operations: Operations, path: str) -> None:
        self._operations = operations
        self._path = path

    async def admit(self, token: int, transaction: Transaction | None = None) -> None:
        """Let a token through, or raise StaleToken when a higher one has been seen.

            async with zk.transaction() as order:
                await fence.admit(token, order)
                order.set_data("/state", b"...")

        What is done after it was let through may come late. With a transaction there is no such
        gap: it fails with BadVersion when a higher token has been let through before its commit.
        """
        refuse_fraction("token", token)
        while True:
            version, highest = await self._look()
            if token < highest:
                raise StaleToken(token, highest)
            if token > highest:
                try:
                    stat = await self._operations.set(self._path, b"%d" % token, version)
                except (BadVersion, NoNode, OutcomeUnknown):
                    continue  # reading again tells, whoever has written it
                version = stat.version
            if transaction is not None:
                transaction.check(self._path, version)
            return

    async def highest(self) -> int:
        """Return the highest token that was let through by anybody; 0 when none was."""
        return (await self._look())[1]

    async def _look(self) -> tuple[int, int]:
        """Return the version and the token of the znode, which is created where it is missing."""
        while True:
            await self._operations.sync(self._path)
            try:
                data, stat = await self._operations.get(self._path)
            except NoNode:
                try:
                    await self._operations.create(self._path, b"0", makepath=True, idempotent=True)
                except (NodeExists, OutcomeUnknown):
                    continue
            else:
                return stat.version, int(data or b"0")
