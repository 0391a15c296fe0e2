"""Lists the holders of a lock, a semaphore or a lease, and the contenders that wait for it."""

import datetime
from contextlib import suppress
from functools import partial

import attrs

from coord.base.frozen import frozen
from coord.base.host.clock import time_of_day
from coord.base.wire.errors import NoAuth, NoNode, NotReadOnly, QuotaExceeded
from coord.base.wire.locks.fetched import Fetched, LockZnode
from coord.base.wire.locks.holders import has_left, holds_when_first, is_reserved
from coord.base.wire.locks.names import Contender, Kind
from coord.base.wire.locks.states import LockState, lock_states
from coord.base.wire.locks.strays import SHIELD
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import GetDataRequest
from coord.base.wire.reservations import GetReservationRequest
from coord.client._base.znodes import Znode, child_of, parent_of, read_znode
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._requests.calls import until_answered


@frozen
class Contending:
    """A client that holds a lock or waits for it.

    lock = await zk.describe_lock("/locks/nightly")
    for each in lock.holders:
        print(each.data, each.token, each.age_seconds())
    """

    name: str
    """The name of its znode."""
    kind: Kind
    """Whether it wants the lock alone ("write"), shared ("read"), or upgraded ("upgrade")."""
    data: bytes
    """The data that it passed to identify itself."""
    session_id: int
    """The session that owns its znode; 0 for a lease or a reservation."""
    token: int
    """The client's fencing token, which a waiter for a lock already knows. It is 0 while the client
    waits for a semaphore or a lease."""
    since: datetime.datetime
    """When it joined the queue, by the clock of the ensemble's leader."""
    seconds_left: float | None = None
    """The approximate time until a reservation expires; None if this is not a reservation."""

    def age_seconds(self, now: datetime.datetime | None = None) -> float:
        """Return how long ago it joined, assuming that `now` agrees with the leader's clock.

        now: a time with a time zone; None: this machine's clock.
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
    """The holders: none, one writer, all readers that share the lock, or one for each permit."""
    waiting: tuple[Contending, ...]
    """The contenders that wait, in their order."""


async def describe(queue: LockQueue, path: str, most: int | None = None) -> LockDescription:
    """Return the holders and waiters of the lock, semaphore or lease at a path.

    Contenders whose znodes are deleted during the call are omitted.

    most: the maximum number of a lock's waiters to read; None reads all.
    """
    await queue.calls.sync()
    reader = _Reader(queue, most)
    states = await reader.states(time_of_day() * 1000)
    # The local clock is asked first, because reading the servers' clock takes a write.
    has_expired = any(each.expired and not each.holders for each in states)
    if has_expired and (now_ms := await _servers_time_ms(queue)):
        states = await reader.states(now_ms)
    if not states:
        return LockDescription(path, (), ())
    state = states[0]
    holders = [reader.contending(state, state.holders_at, each) for each in state.holders]
    waiting = [reader.contending(state, state.waiters_at, each) for each in state.waiting[:most]]
    if state.recipe != "lock":
        waiting = [attrs.evolve(each, token=0) for each in waiting]
    return LockDescription(path, tuple(holders), tuple(waiting))


async def _servers_time_ms(lease: LockQueue) -> int | None:
    with suppress(NoNode, NoAuth, NotReadOnly, QuotaExceeded):
        stat = await until_answered(partial(lease.calls.set, f"{lease.parent}/clock", b""))
        return stat.mtime_ms
    return None


class _Reader:
    """Fetches the znodes that `lock_states` asks for."""

    def __init__(self, queue: LockQueue, most: int | None) -> None:
        self._queue = queue
        self._calls = queue.calls
        self._most = most
        self._fetched = Fetched()
        self._znodes: dict[str, Znode] = {}
        self._seconds_left: dict[str, float] = {}

    async def states(self, now_ms: float) -> list[LockState]:
        fetched, root = self._fetched, self._queue.parent
        layout = self._queue.layout
        await self._list(root)
        while True:
            states = lock_states(fetched, root, now_ms, None if layout.twins else layout.contenders)
            for state in states[:1]:
                for path in state.paths(self._most):
                    fetched.znode(path)
            unlisted, unread = fetched.take_wanted()
            if not unlisted and not unread:
                return states
            for path in unlisted:
                await self._list(path)
            await self._read([path for path in unread if not path.endswith(SHIELD)])
            with suppress(NoAuth):
                await self._read([path for path in unread if path.endswith(SHIELD)])

    async def _list(self, path: str) -> None:
        try:
            self._fetched.listings[path] = dict.fromkeys((await self._calls.children(path))[0])
        except NoNode:
            self._fetched.listings[path] = None
        except NoAuth:
            # The door of kazoo's semaphore is a sibling, which a grant for the path does not cover.
            if f"{path}/".startswith(f"{self._queue.parent}/"):
                raise
            self._fetched.listings[path] = {}

    async def _read(self, paths: list[str]) -> None:
        """Read znodes in one round trip, and the reservations among them in a second."""
        reads = {e: Pending(OpCode.GET_DATA, GetDataRequest(e, watch=False)) for e in paths}
        await self._calls.read_all([*reads.values()])
        reservations = {}
        for path, read in reads.items():
            if read.error:
                self._fetched.forget(path)
                continue
            data, stat = self._znodes[path] = read_znode(read.reply.body)
            owner = stat.ephemeral_owner
            self._fetched.znodes[path] = LockZnode(data, owner, stat.czxid, stat.mtime_ms)
            if is_reserved(path, owner):
                request = GetReservationRequest(parent_of(path), owner)
                reservations[path] = Pending(OpCode.GET_RESERVATION, request)
        await self._calls.read_all([*reservations.values()])
        for path, read in reservations.items():
            reply = None if read.error else read.decoded(None, self._calls.user_path)
            if reply is None or has_left(reply, self._znodes[path].stat.czxid):
                self._fetched.forget(path)
                continue
            self._seconds_left[path] = reply.left_ms / 1000
            if not holds_when_first(reply.stage):
                self._fetched.ungranted.add(path)

    def contending(self, state: LockState, parent: str, each: Contender) -> Contending:
        path = child_of(parent, each.name)
        data, stat = self._znodes[path]
        if term := state.terms.get(each.name):
            data = term.holder
        left = self._seconds_left.get(path)
        session = stat.ephemeral_owner if left is None else 0
        return Contending(each.name, each.kind, data, session, stat.czxid, stat.ctime, left)
