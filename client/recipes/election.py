"""Elections: who leads, as everybody can see it; and leading again and again.

Leading itself is a hold, as a lock is: `client.recipes.locks`.
"""

import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, suppress
from inspect import isawaitable
from typing import Any, TypeVar, cast

import attrs
import trio
from attrs.validators import ge, gt

from coord.client.errors import ClientClosed, LockLost, ReplyLost
from coord.client.logs import LibraryLog
from coord.client.recipes import multi
from coord.client.recipes.layouts import ELECTIONS
from coord.client.recipes.locks import Held
from coord.client.recipes.multi import MultiFailed
from coord.client.recipes.queue import Queue
from coord.client.watch_registry import Waiter
from coord.client.watches import Iteration
from coord.frozen import define, frozen
from coord.wire.connection import Reply
from coord.wire.errors import NoNode
from coord.wire.multi import MultiOperation
from coord.wire.numbers import OpCode, WatcherType
from coord.wire.requests import SetDataRequest


@frozen
class Backoff:
    """How long to wait before each further attempt.

            await zk.run_leader("/svc", serve, restart=Backoff(first=0.5, longest=60))

    `Backoff(first=0.5, longest=60)` waits about 0.5 s, 1 s, 2 s, ... up to a minute.

    first: the first pause at most, in seconds.
    longest: the longest at most, in seconds.
    factor: by how much each is longer than the one before.
    times: after how many to give up; None: never.

    Raises ValueError for what is not above 0, or a factor below 1.
    """

    first: float = attrs.field(default=0.1, validator=gt(0))
    """The first pause at most, in seconds."""
    longest: float = attrs.field(default=30.0, validator=gt(0))
    """The longest pause at most, in seconds."""
    factor: float = attrs.field(default=2.0, validator=ge(1))
    """By how much each pause is longer than the one before."""
    times: int | None = attrs.field(default=None, validator=attrs.validators.optional(ge(0)))
    """After how many pauses to give up; None: never."""

    def pauses(self) -> Iterator[float]:
        """Yield the pauses in seconds, each between half of what it may be and all of it.

        for pause in Backoff(times=3).pauses():
            await trio.sleep(pause)
        """
        number = 0
        most = self.first
        while self.times is None or number < self.times:
            yield min(most, self.longest) * random.uniform(0.5, 1)
            most = min(most * self.factor, self.longest)
            number += 1


Result = TypeVar("Result")

RESIGNED_SECONDS = 1.0
"""How long one that has resigned stays away, so that another one can lead."""

_log = LibraryLog("recipes.election")


@define(eq=False)
class Term(Held):
    """A leadership while its block runs.

    async with zk.lead("/svc", b"host:80") as term:
        await serve(term)
    """

    _source: Queue = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _value: bytes = attrs.field(init=False)

    @_value.default
    def _first_value(self) -> bytes:
        return self._source.data

    @property
    def value(self) -> bytes:
        """What this leader says of itself: those who `observe` see it as `Leader.data`.

        async with zk.lead("/svc", b"host:80") as term:
            print(term.value)
        """
        return self._value

    async def update(self, data: bytes) -> None:
        """Say something else from now on; return when it is written.

            async with zk.lead("/svc", b"starting") as term:
                await warm_up()
                await term.update(b"host:80")

        data: what those who `observe` see from now on.

        Raises LockLost when the znode of the term has gone, SessionChanged when its session has
        ended. When it is cancelled it may have been written: `value` says so once the server has
        answered.
        """
        self._demand_block()

        def take(reply: Reply) -> None:
            if not reply.error:
                self._value = data

        await self._write(self._place.path, data, take)
        for alias in self._place.leftover.aliases:
            await self._write(alias, data)

    async def _write(
        self, path: str, data: bytes, take: Callable[[Reply], None] | None = None
    ) -> None:
        request = SetDataRequest(path, data, -1)
        while True:
            with suppress(ReplyLost):  # what is written twice is the same
                try:
                    await self._calls.loop.call(OpCode.SET_DATA, request, self.session, take)
                except NoNode:
                    raise self._error("its znode was deleted") from None
                return

    def resign(self) -> None:
        """Give it up: the body is cancelled, and the block ends without an error.

            async with zk.lead("/svc") as term, trio.open_nursery() as nursery:
                nursery.start_soon(serve)
                await drain_requested.wait()
                term.resign()

        Whoever is next leads once all tasks of the body have ended.
        """
        self._scope.cancel()

    async def resign_to(self, data: bytes) -> None:
        """Resign, so that the first contender with these data leads next, as a drained host does.

            async with zk.lead("/svc", b"host-7") as term, trio.open_nursery() as nursery:
                nursery.start_soon(serve)
                await drain_requested.wait()
                await term.resign_to(b"host-8")

        Those that stood before it stand at the end of the queue then. Should it leave before it
        leads, another one does. Raises LookupError, and goes on leading, when nobody waits with
        these data; LockLost when the term has ended; ValueError in layouts of other libraries,
        whose clients would not stand again.
        """
        self._demand_block()
        if self._source.layout is not ELECTIONS["coord"]:
            raise ValueError("in the layout of another library nobody can say who leads next")
        still_leads = multi.check(self._place.path)
        # The contenders in between lose their znodes, and so join again at the end.
        while True:
            deletes = await self._deletes_before(data)
            try:
                await multi.commit(self._calls, still_leads, *deletes, session=self.session)
                break
            except ReplyLost:
                continue
            except MultiFailed as failed:
                if failed.place == 0:
                    raise self._error("its znode was deleted") from None
                failed.raise_unless(NoNode)  # a contender has left meanwhile
        self.resign()

    async def _deletes_before(self, data: bytes) -> list[MultiOperation]:
        """Return the deletes of all that wait ahead of the first contender with these data."""
        deletes: list[MultiOperation] = []
        for each in await self._source.contenders(self.session):
            path = f"{self._source.parent}/{each.name}"
            if path != self._place.path:
                with suppress(NoNode):
                    if (await self._calls.get(path, session=self.session)).data == data:
                        return deletes
                    deletes.append(multi.delete(path))
        raise LookupError(f"nobody with the data {data!r} waits to lead {self.path}")


@frozen
class Leader:
    """Who leads.

    async for leader in zk.observe("/svc"):
        if leader is not None:
            print(leader.data, leader.token)
    """

    data: bytes
    """What the leader says of itself."""
    token: int
    """The fencing token of its term."""


class Observation(Iteration[Leader | None]):
    """Who leads, from now on; None while nobody does.

    One znode is watched at a time: that of the leader, or the queue while it is empty. So those who
    join or leave further back wake nobody.
    """

    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._watches = queue.calls.watches
        self._node: str | None = None
        self._waiter: Waiter = self._watches.wait_for(queue.parent, WatcherType.CHILDREN)
        self._last: Leader | None = None
        self._has_last = False
        super().__init__(queue.calls, queue.parent)

    async def _next(self) -> Leader | None:
        while True:
            await self._waiter.wait()
            self._waiter.lower_flag()
            try:
                leader = await self._look()
            except BaseException:
                self._waiter.raise_flag()  # whoever goes on has yet to learn of the change
                raise
            if not self._has_last or leader != self._last:
                self._has_last, self._last = True, leader
                return leader

    async def _look(self) -> Leader | None:
        calls, parent = self._queue.calls, self._queue.parent
        while True:
            if self._node is not None:
                try:
                    znode = await calls.get(self._node, watch=True)
                    return Leader(znode.data, znode.stat.czxid)
                except NoNode:
                    self._node = None
            contenders = await self._queue.contenders()
            if contenders:
                self._node = f"{parent}/{contenders[0].name}"
                self._turn_to(self._node, WatcherType.DATA)
            else:
                self._turn_to(parent, WatcherType.CHILDREN)
                if not await self._queue.contenders(watch=True):
                    return None

    def _turn_to(self, path: str, kind: WatcherType) -> None:
        """Watch another znode, of which nothing has been read yet."""
        self._watches.leave(self._waiter)
        self._waiter = self._watches.wait_for(path, kind)
        self._waiter.lower_flag()

    def _leave(self) -> None:
        self._watches.leave(self._waiter)


async def run_leader(
    lead: Callable[[], AbstractAsyncContextManager[Term]],
    work: Callable[[Term], Awaitable[Result]],
    restart: Backoff | None,
) -> Result:
    """Lead and work, again after each loss, until the work is done; return what it returned.

    A term that the work resigns is followed by another one, too. An error of the work is raised,
    or, with `restart`, logged, and the work begins anew in another term, after a pause that grows
    from error to error. When `restart` has no pause left, or the client is closed, it is raised.
    """
    pauses = None if restart is None else restart.pauses()
    while True:
        term: Term | None = None
        try:
            async with lead() as term:
                result: Any = work(term)  # of one that is not async it is there already
                return cast("Result", await result if isawaitable(result) else result)
        except Exception as error:
            if isinstance(error, LockLost) and term is not None and error.token == term.token:
                _log.warning("leadership lost: %s", error)
                continue
            pause = None if pauses is None else next(pauses, None)
            if pause is None or (term is None and isinstance(error, ClientClosed)):
                raise
            _log.warning("leader failed, again in %.1f s: %r", pause, error)
            await trio.sleep(pause)
        else:
            await trio.sleep(RESIGNED_SECONDS)  # it resigned: let others come first
