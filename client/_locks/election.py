"""Leader election: leading, observing the leader, and rejoining the election after a loss.

Each candidate has a znode in a queue (`acquiring`), and the first one leads. A `Term` is one
client's time as the leader; it has nothing to do with the epochs of the servers.
"""

import logging
import math
import random
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager
from datetime import timedelta
from functools import partial
from inspect import isawaitable
from itertools import takewhile
from traceback import format_exception
from typing import Any, Protocol, cast

import attrs
import trio
from attrs.validators import ge, gt

from coord.base.frozen import define, frozen
from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoNode, SessionExpired
from coord.base.wire.locks.names import Contender
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import OpCode, WatcherType
from coord.base.wire.requests import SetDataRequest
from coord.client._base.errors import (
    DELETED,
    Away,
    ClientClosed,
    LockLost,
    MultiFailed,
    ReplyLost,
    TimedOut,
)
from coord.client._base.inputs.arguments import seconds_in
from coord.client._base.runtime.spawning import spawn, without
from coord.client._locks.locks import Held
from coord.client._locks.missing_guard import MissingGuardError
from coord.client._locks.queue.layouts import ELECTIONS, leaves_nothing
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.queue_head import head_holds, until_event_or_poll
from coord.client._process.interception import notice_call
from coord.client._requests.calls import until_answered
from coord.client._watches.watches import ZnodeWatch
from coord.client._znodes import multi


def _pause(duration: float | timedelta) -> float:
    return seconds_in("a pause", duration)


@frozen
class Backoff:
    """How long to wait before each retry.

        await zk.run_leader("/svc", serve, restart=Backoff(first=0.5, longest=60))

    That waits about 0.5 s, 1 s, 2 s, ... up to a minute.

    first: the limit of the first pause, in seconds.
    longest: the limit of every pause, in seconds.
    factor: each limit is this many times the one before.
    times: after how many pauses to give up; None: never.

    `run_leader` starts over with the first pause after a term that has lasted `longest` seconds.

    Raises ValueError for a pause that is not above 0, or a factor below 1.
    """

    first: float = attrs.field(default=0.1, converter=_pause, validator=gt(0))
    longest: float = attrs.field(default=30.0, converter=_pause, validator=gt(0))
    factor: float = attrs.field(default=2.0, validator=ge(1))
    times: int | None = attrs.field(default=None, validator=attrs.validators.optional(ge(0)))

    def pauses(self) -> Iterator[float]:
        """Yield the pauses in seconds. Each is random, between half its limit and the limit.

        for pause in Backoff(times=3).pauses():
            print(f"next try in {pause:.1f} s")
        """
        number = 0
        most = self.first
        while self.times is None or number < self.times:
            yield min(most, self.longest) * random.uniform(0.5, 1)
            most = min(most * self.factor, self.longest)
            number += 1


class Flag(Protocol):
    """An event of `threading`, asyncio or Trio."""

    def is_set(self) -> bool:
        """Whether the event has happened."""


RESIGNED_SECONDS = 1.0
"""How long a leader that has resigned waits before it rejoins the election."""

STOP_POLL_SECONDS = 0.05
"""How often a recipe looks at `stop`. No single way to wait suits the events of all flavours, and a
signal handler can safely set an event only if nobody waits for it."""

SUCCESSORS_TRIED = 2
"""An observer lists the queue again after it has found this many contenders gone."""

_REJOINS = "leadership lost, so run_leader joins the election again: %s"
_ENDS = "leadership lost after stop was set, so run_leader ends: %s"
_log = logging.getLogger("coord.client.recipes.election")


@define(eq=False)
class Term(Held):
    """A leadership while its block runs.

    async with zk.lead("/svc", b"host:80") as term:
        print(term.value)
        await serve(term)
    """

    _source: LockQueue = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _value: bytes = attrs.field(init=False)

    @_value.default
    def _first_value(self) -> bytes:
        return self._source.data

    @property
    def value(self) -> bytes:
        """The data that this leader publishes. `observe` yields it as `Leader.data`."""
        return self._value

    async def update(self, data: bytes) -> None:
        """Publish other `data` to observers; return when they are written.

            async with zk.lead("/svc", b"starting") as term:
                await warm_up()
                await term.update(b"host:80")

        Raises LockLost when the term's znode is gone, and SessionChanged when its session has
        ended. A cancelled call may still write: `value` shows the new data once the server has
        answered.
        """
        self._demand_block()
        notice_call(self._calls.loop)

        def take(reply: Reply) -> None:
            if not reply.error:
                self._value = data

        await self._write(self._own.path, data, take)
        for twin in self._own.twins:
            await self._write(twin, data)

    async def _write(
        self, path: str, data: bytes, take: Callable[[Reply], None] | None = None
    ) -> None:
        call = self._calls.loop.call
        request = SetDataRequest(path, data, -1)
        try:
            await until_answered(partial(call, OpCode.SET_DATA, request, self.session, take))
        except NoNode:
            raise self._error(DELETED) from None

    def resign(self) -> None:
        """Give up the leadership: the body is cancelled, and the block ends without an error.

            async with zk.lead("/svc") as term:
                await drain_requested.wait()
                term.resign()

        The next contender leads once all tasks of the body have ended. Until then the term is held,
        and `lost` is None. A thread cannot be cancelled: with `client.blocking`, `check()` and the
        body's requests raise Ended, and the `on_lost` functions run. Let Ended leave the block.
        """
        self._has_resigned = True
        self._cancel_body()

    async def resign_to(self, data: bytes) -> None:
        """Resign, and let the first contender with these data lead next.

            async with zk.lead("/svc", b"host-7") as term:
                await drain_requested.wait()
                await term.resign_to(b"host-8")

        The contenders ahead of that one move to the end of the queue. If it leaves before it leads,
        another contender leads. Raises LookupError, and keeps leading, when no contender has these
        data. Raises LockLost when the term has ended. Raises ValueError in the layout of another
        library, whose clients would not rejoin the queue.
        """
        notice_call(self._calls.loop)
        await self._make_way_for(data)
        self.resign()

    async def _make_way_for(self, data: bytes) -> None:
        """Make the first contender with these data the next in the queue."""
        self._demand_block()
        if self._source.layout is not ELECTIONS["coord"]:
            raise ValueError(
                'resign_to() needs layout="coord", because contenders of other libraries cannot'
                " be reordered: call resign() instead"
            )
        still_leads = multi.check(self._own.path)
        # The contenders in between lose their znodes, and so join again at the end.
        while True:
            deletes = await self._deletes_before(data)
            try:
                await multi.commit(self._calls, still_leads, *deletes, session=self.session)
                break
            except ReplyLost:
                continue
            except MultiFailed as failed:
                if failed.index == 0:
                    raise self._error(DELETED) from None
                failed.raise_unless(NoNode)  # a contender has left meanwhile

    async def _deletes_before(self, data: bytes) -> list[MultiOperation]:
        """Return deletes for the contenders between us and the first one with these data."""
        deletes: list[MultiOperation] = []
        for each in await self._source.contenders(self.session):
            path = f"{self._source.parent}/{each.name}"
            if path != self._own.path and (
                znode := await self._calls.find(path, session=self.session)
            ):
                if znode.data == data:
                    return deletes
                deletes.append(multi.delete(path))
        raise LookupError(
            f"no contender with the data {data!r} waits to lead {self.path}, so this client still"
            " leads: zk.describe_lock() lists the contenders"
        )


@frozen
class Leader:
    """The leader of an election.

    async for leader in zk.observe("/svc"):
        if leader is not None:
            print(leader.data, leader.token)
    """

    data: bytes
    """The data that the leader publishes."""
    token: int
    """The fencing token of its term."""


class Observation(ZnodeWatch[Leader]):
    """Yields the leader after each change; None while there is none.

    It watches one znode at a time: the first contender's, or the parent while the queue is empty.
    Contenders that join or leave further back therefore wake nobody. When the leader has gone, it
    tries the next contenders of its last listing before it lists the queue again.
    """

    _kind = WatcherType.CHILDREN

    def __init__(self, queue: LockQueue) -> None:
        super().__init__(queue.calls, queue.parent)
        self._queue = queue
        self._node: str | None = None
        self._successors: deque[Contender] = deque()
        """The contenders that are certain to come first next, if they are still there."""
        self._awaits_grant = False

    async def _until_changed(self) -> None:
        if self._awaits_grant:
            await until_event_or_poll(self._waiter)
        else:
            await super()._until_changed()

    async def _read(self) -> tuple[Leader | None, object]:
        self._awaits_grant = False
        tries = SUCCESSORS_TRIED
        while True:
            if self._node and (znode := await self._calls.find(self._node, watch=True)):
                if await head_holds(self._calls, self._node, znode.stat):
                    leader = Leader(znode.data, znode.stat.czxid)
                    return leader, leader
                # The first contender does not hold the lock. Either it is a reservation that still
                # waits, or it was just deleted and the next contender may be the leader.
                if await self._calls.exists(self._node):
                    self._awaits_grant = True
                    return None, ()
            self._node = None
            tries -= 1
            if tries < 0 or not self._successors:
                self._successors = _succession(await self._queue.contenders())
            if self._successors:
                self._node = f"{self._path}/{self._successors.popleft().name}"
                self._turn_to(self._node, WatcherType.DATA)
                continue
            self._turn_to(self._path, WatcherType.CHILDREN)
            names, _ = await self._calls.children(self._path, watch=True)
            if not await self._queue.contenders_among(names):
                return None, ()

    def _turn_to(self, path: str, kind: WatcherType) -> None:
        self._leave()
        self._waiter = self._calls.watches.wait_for(path, kind)
        self._waiter.lower_flag()
        self._leave = partial(self._calls.watches.leave, self._waiter)


def _succession(contenders: list[Contender]) -> deque[Contender]:
    """Return the contenders up to the first one of another library.

    That one may leave a new znode ahead of the rest, as Curator's writer does when it downgrades.
    """
    ours = sum(1 for _ in takewhile(leaves_nothing, contenders))
    return deque(contenders[: ours + 1])


class Candidate[Result]:
    """One call of `run_leader`.

    1. After a loss or a resignation, the candidate rejoins the election and runs the work again.
    2. After an error it pauses first. It raises the error if `restart` has no pause left, the
       client is closed or has given up connecting, or the candidacy times out or can never win.
    3. `stop` cancels each wait outside a term, and never the work.
    4. No work begins once `stop` is set. An error of the last work is therefore raised, even if
       its term was lost.
    """

    def __init__(
        self,
        path: str,
        lead: Callable[[], AbstractAsyncContextManager[Term]],
        work: Callable[[Term], Awaitable[Result]],
        restart: Backoff | None,
        stop: Flag | None,
    ) -> None:
        refuse_odd_restart(restart)
        refuse_odd_stop(stop)
        self._path = path
        self._lead = lead
        self._work = work
        self._restart = restart
        self._stop = stop
        self._pauses = None if restart is None else restart.pauses()
        self._logged: set[str] = set()  # an error that is raised again repeats its frames
        self._term: Term | None = None
        """Set from a win until that term has been released, and its outcome judged."""

    async def run(self) -> Result | None:
        """Return the result of the work; None if `stop` has come first."""
        if self._stop is None:
            return await self._stand()
        polling = trio.CancelScope(shield=True)  # its Cancelled would hide an error of the work
        try:
            async with trio.open_nursery(strict_exception_groups=True) as nursery:
                spawn(nursery, self._await_stop, polling, nursery.cancel_scope)
                try:
                    return await self._stand()
                finally:
                    polling.cancel()
        except BaseExceptionGroup as group:
            error = group.exceptions[0]
        else:
            return None
        raise error  # as itself, and outside the `except`, which would replace its context

    def _is_stopped(self) -> bool:
        return self._stop is not None and self._stop.is_set()

    async def _await_stop(self, polling: trio.CancelScope, standing: trio.CancelScope) -> None:
        with polling:
            while self._term is not None or not self._is_stopped():  # noqa: ASYNC110  (rule 3)
                await trio.sleep(STOP_POLL_SECONDS)
            standing.cancel()

    async def _stand(self) -> Result | None:
        failure: BaseException | None = None  # of the work in a lost term
        while not self._is_stopped():
            self._term, began, failure = None, math.inf, None
            try:
                async with self._lead() as self._term:
                    if self._is_stopped():  # rule 4: it may have been set since the last poll
                        break
                    began = trio.current_time()
                    result: Any = self._work(self._term)  # a plain function has run already
                    return cast("Result", await result if isawaitable(result) else result)
            except Exception as error:
                self._pauses = renewed_pauses(self._pauses, self._restart, began)
                if self._is_loss(error):
                    _log.warning(_ENDS if self._is_stopped() else _REJOINS, error)
                    failure = error.__cause__
                    continue
                if (pause := self._pause_after(error)) is None:
                    raise
            else:
                self._pauses = renewed_pauses(self._pauses, self._restart, began)
                pause = RESIGNED_SECONDS  # it resigned: let others go first
            self._term = None
            await trio.sleep(pause)
        if failure is not None and without(failure, LockLost, SessionExpired) is not None:
            raise failure  # rule 4; those two errors only report the loss
        return None

    def _is_loss(self, error: Exception) -> bool:
        term = self._term
        return isinstance(error, LockLost) and term is not None and error.token == term.token

    def _pause_after(self, error: Exception) -> float | None:
        """Log an error, and return the seconds until the next candidacy; None to raise it."""
        term = self._term
        if self._is_stopped():  # a program may close a standby's client right after `stop.set()`
            return 0 if term is None else None
        pause = None if self._pauses is None else next(self._pauses, None)
        is_final = isinstance(error, Away | ClientClosed | TimedOut | MissingGuardError)
        if pause is None or (term is None and is_final):
            return None
        trace = self._logged if term is None else set(format_exception(error))
        _log.warning(
            "the leader's work failed, so run_leader joins the election %s again in %.1f s: %r",
            self._path,
            pause,
            error,
            exc_info=None if trace == self._logged else error,
        )
        self._logged = trace
        return pause


def refuse_odd_restart(restart: object) -> None:
    """Raise ValueError unless `restart` is None, or has pauses as a Backoff does."""
    if restart is Backoff or not (restart is None or hasattr(restart, "pauses")):
        raise ValueError(f"restart must be a client.Backoff() or None, not {restart!r:.40}")


def refuse_odd_stop(stop: object) -> None:
    """Raise ValueError unless `stop` is None or a `Flag`."""
    is_event = callable(getattr(stop, "is_set", None)) and not isinstance(stop, type)
    if stop is not None and not is_event:
        raise ValueError(f"stop must be an Event of threading, asyncio or Trio, not {stop!r:.40}")


def renewed_pauses(
    pauses: Iterator[float] | None, restart: Backoff | None, began: float
) -> Iterator[float] | None:
    """Start the pauses over after a term that has lasted: the earlier errors are forgiven."""
    if restart is None or trio.current_time() - began < restart.longest:
        return pauses
    return restart.pauses()
