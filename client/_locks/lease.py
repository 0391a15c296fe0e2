"""Leases: exclusive holds that last a fixed number of seconds per renewal, by the servers' clock.

A lock ends with its session; a lease does not. The holder can lose its session, change networks or
sleep, and keeps the lease for the agreed time. A *term* is one holder's time with the lease.

The lease's znode holds the name of the current term, or nothing. Its children:

    term-MARKER   a term, with a random id. Its mtime is the last renewal. Its data is the duration
                  in seconds, a line break, and the holder's own data
    alive-MARKER  ephemeral: the holder of that term has a session
    clock         written to read the servers' time from its mtime
    lease_holder  shows the term to kazoo: see `kazoo_lease`

1. A term is over when its last renewal is older than its duration. An arriving contender takes that
   age from the servers' clock: it compares the term's mtime with that of a fresh write. After that
   it counts on its own monotonic clock, from the moment when it hears of each renewal. An mtime in
   the future means that the servers' clock was set back, and counts as age 0. So does any mtime
   while the holder has a session, because that clock may have jumped ahead.
2. One multi begins a term and deletes the previous term's znode, conditional on the version that
   the contender read. If the holder has renewed meanwhile, the multi fails.
3. The holder counts from the moment before it sent the last answered renewal. Its `async with` body
   is therefore cancelled before the term is over, provided that its clock runs at the right speed.
4. Each term's znode has a unique name, so a transaction that checks it (a guard) fails in any later
   term.
5. A term begins under the lock at the same path, as in kazoo. So a lease waits for a lock's holder.

Limits: the servers' clocks may differ by 1 s, since a new leader brings its own. If the clock
jumps further ahead while the holder has no session, a contender that arrives takes over a running
term; a guard or the fencing token then stops the former holder. A holder that dies blocks others
until its term is over, and single tries also until its session is. It leaves two small znodes until
the next term. A renewal costs a read and a write, three times per duration.
"""

import math
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial

import attrs
import trio

from coord.base.frozen import define, record
from coord.base.lazy import lazy_pattern
from coord.base.wire.errors import (
    BadVersion,
    NoAuth,
    NodeExists,
    NoNode,
    QuotaExceeded,
    ZooKeeperError,
)
from coord.base.wire.locks.leases import alive_beside
from coord.base.wire.locks.names import TERM
from coord.base.wire.multi import MultiOperation
from coord.base.wire.numbers import CreateFlag, WatcherType
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import LockLost, MultiFailed, ReplyLost, Taken
from coord.client._base.session import Session
from coord.client._base.znodes import Znode
from coord.client._locks.missing_guard import look_at, unless_parent_holds
from coord.client._locks.queue import kazoo_lease
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.inquiries import TryAgain
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.own_znodes import Existence, OwnZnode
from coord.client._locks.queue.renewing import RenewedHold
from coord.client._process.lineage import new_hold_marker
from coord.client._requests.calls import Calls, once_permitted, until_answered
from coord.client._requests.steps import TaskStep
from coord.client._requests.waiting import Deadlines, WaitOver, as_taken
from coord.client._requests.watch_set import WatchSet
from coord.client._znodes import multi

_TERM_NAME = lazy_pattern(rb"term-\w+")

PAUSE_SECONDS_MAX = 60.0
"""A waiter checks at least this often: kazoo's lease ends by wall time, which can jump."""

LOOK_SECONDS = 0.05
"""How long an inquiry waits for the task ahead to get the lease, before it asks the servers again.
That task may have lost the race to another client, and then waits without telling anybody."""


class LeaseTerm(OwnZnode):
    """The znodes of a term. They are persistent, so the client must delete them."""

    sent_at = 0.0
    """When the write that acquired the lease was sent, by the client's clock."""
    clock_offset = 0.0
    """By how many seconds the servers' clock was ahead of the client's at the last renewal."""
    alive_in: Session | None = None
    """The latest session that has created the term's ephemeral znode, or was refused that."""

    async def show_alive(self, calls: Calls) -> None:
        """Create the term's ephemeral znode again if the client has a new session."""
        session = calls.loop.session
        if session is None or session is self.alive_in:
            return
        path = alive_beside(self.path)
        try:
            await calls.create(path, b"", CreateFlag.EPHEMERAL, session=session)
        except NodeExists:
            stat = await calls.exists(path, session=session)
            if stat is None or stat.ephemeral_owner != session.id:
                return  # the servers have yet to expire the previous session
        except NoAuth, NoNode, QuotaExceeded:
            pass  # asking each second would not help
        self.alive_in = session

    async def take_away(self, calls: Calls) -> None:
        """Release the lease; raise NoNode when this term is not the current one."""
        if self.alive_in is not None:
            with suppress(NoNode, NoAuth):  # it may have ended with its session
                await calls.delete(alive_beside(self.path))
        await calls.sync()
        while True:
            try:
                root = await calls.get(self.parent)
            except NoAuth:
                if self.existence is Existence.CREATED or self.sent_at:
                    raise
                return  # the lease was refused before this client wrote anything
            if root.data != self.name.encode():
                raise NoNode(self.path)
            ends = [multi.set_data(self.parent, b"", root.stat.version), multi.delete(self.path)]
            version = await kazoo_lease.version(calls, self.parent, self.marker)
            if version is not None:
                ends.append(multi.delete(kazoo_lease.path_below(self.parent), version))
            try:
                await multi.commit(calls, *ends)
            except MultiFailed as failed:
                if failed.index != 2:  # kazoo may have deleted `lease_holder` meanwhile
                    failed.raise_unless(BadVersion)
            else:
                return


@define(eq=False)
class Lease(RenewedHold):
    """A lease, while its block runs.

    async with zk.lease("/leases/report", 60) as lease:
        print(lease.token, lease.seconds_left())
        lease.check()
        await work(lease.token)
    print(lease.lost)
    """

    _kind = "lease"

    seconds: float
    """How long each renewal lasts."""
    _own: LeaseTerm = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]
    _source: LeaseContender = attrs.field(kw_only=True, repr=False)  # type: ignore[mutable-override]

    @property
    def scope(self) -> trio.CancelScope:
        """The body's cancel scope.

        async with zk.lease("/leases/report", 60) as lease:
            lease.scope.cancel()
        """
        return self._scope

    def _stop_watching(self) -> TaskStep | None:
        # The task stays in its local queue during the release. A single try should wait for that.
        if (waiter := self._own.waiter) is not None:
            waiter.seconds_left = None
        return super()._stop_watching()

    async def _pause(self, seconds: float) -> None:
        with trio.move_on_after(seconds):
            with suppress(ZooKeeperError):  # the next pause tries again
                await self._own.show_alive(self._calls)
            await trio.sleep_forever()

    async def _write(self) -> bool:
        """Renew the term once; return False if the renewal is not confirmed."""
        term = self._own
        version = await kazoo_lease.version(self._calls, term.parent, term.marker)
        if version is None:
            raise NoNode(term.path)
        end = self._calls.loop.clock() + term.clock_offset + self.seconds
        twin = kazoo_lease.path_below(term.parent)
        # BadVersion: an earlier attempt arrived late, or kazoo has taken the lease.
        with suppress(ReplyLost, BadVersion):
            renewed, _ = await multi.apply(
                self._calls,
                multi.set_data(term.path, self._source.record),
                multi.set_data(twin, kazoo_lease.record(term.marker, end), version),
            )
            term.clock_offset = renewed.stat.mtime / 1000 - self._calls.loop.clock()
            return True
        return False


@record
class LeaseContender(Acquirer):
    """Takes one lease."""

    door: LockQueue
    """The lock under which kazoo takes the lease. It also stores the lease's path and our data."""
    seconds: float
    _expiries: dict[int, float] = attrs.field(factory=dict, init=False)
    """When another holder's term ends by our clock; the key is the zxid of its last renewal."""

    def __attrs_post_init__(self) -> None:
        if not 0 < self.seconds < math.inf:
            raise ValueError(f"seconds must be finite and above 0, not {self.seconds}")

    @property
    def parent(self) -> str:
        """The znode of the lease."""
        return self.door.parent

    @property
    def record(self) -> bytes:
        """The data of our term's znode."""
        return f"{self.seconds!r}\n".encode() + self.door.data

    async def acquire(self, deadlines: Deadlines) -> LeaseTerm:
        """Begin a term once no other term is running."""
        waiter = await self.local_queues.take(
            self._local_queue_name, alone=True, wait=deadlines.waits, until=deadlines.waiting
        )
        try:
            term = await self._acquire(deadlines)
        except BaseException:
            waiter.give_up()
            raise
        term.keep_waiter(waiter)
        return term

    async def is_taken(self, deadlines: Deadlines) -> bool:
        """Whether a term is running, or a contender is in the lock at this path (rule 5)."""
        name = self._local_queue_name
        local_queue = self.local_queues.find(name)
        return await self.queues.inquiries.confirm(name, self._look, deadlines, local_queue)

    @property
    def _local_queue_name(self) -> str:
        return f"{self.parent} (lease)"

    async def _look(self) -> bool:
        if await self._shows_rival():
            # A task of this client that is just passing the lock may still run out of time. If its
            # znodes counted, all others would skip a job that nobody runs.
            door_queue = self.local_queues.find(self.parent)
            if door_queue is None or not door_queue.is_joining:
                return True
        if (
            local_queue := self.local_queues.find(self._local_queue_name)
        ) is not None and local_queue.is_joining:
            with trio.move_on_after(LOOK_SECONDS):
                await local_queue.next_outcome().wait()
        return False

    async def _shows_rival(self) -> bool:
        await self.janitor.wait_below(self.parent)
        root = await self.calls.synced(sync=True).find(self.parent)
        if root is None:
            return False
        left, _ = await self._term_before(root, None)
        if left > 0 or await self._kazoo_seconds_left() > 0:
            return True
        return bool(await self.door.contenders())

    async def _acquire(self, deadlines: Deadlines) -> LeaseTerm:
        self._expiries.clear()  # a decorated function reuses this object for each call
        session = await self.attached(deadlines)
        await self.janitor.wait_below(self.parent)
        marker = new_hold_marker()
        path = f"{self.parent}/term-{marker}"
        term = LeaseTerm(session, self.parent, marker, path, is_owned=False)
        try:
            with WatchSet(self.calls.watches) as watched:
                begin = partial(self._begin, term, watched, deadlines)
                while (token := await once_permitted(begin)) is None:
                    pass
            await trio.lowlevel.checkpoint_if_cancelled()  # leaving the door cannot be cancelled
        except WaitOver:
            raise  # the latest read has shown that our term has not begun
        except BaseException:
            await self.janitor.remove(term, deadlines.cleanup)
            raise
        term.note_created()
        term.token = token
        return term

    async def _begin(self, term: LeaseTerm, watched: WatchSet, deadlines: Deadlines) -> int | None:
        """Begin the term and return its token; or return None, maybe after a wait, for a retry."""
        if not deadlines.waits:
            await self.calls.sync()  # a replica that lags may show a term that has ended
        watched.begin()
        watched.expect(self.parent, WatcherType.DATA)
        root = await self.calls.get_or_create(self.parent, watch=True)
        if root.data == term.name.encode():
            return root.stat.mzxid  # it has begun, but the reply was lost
        left, ends = await self._term_before(root, watched)
        if left <= 0:
            left = await self._kazoo_seconds_left()
        if left <= 0:
            return await self._replace_in_door(term, root, ends, deadlines)
        if not deadlines.waits:
            path = self.calls.user_path(self.parent)
            raise Taken(
                f"another client holds the lease {path} for {left:.1f} s more: try later, or pass"
                " a longer timeout"
            )
        with trio.move_on_after(min(left, PAUSE_SECONDS_MAX)):
            await deadlines.wait(watched.wait)
        return None

    async def _term_before(
        self, root: Znode, watched: WatchSet | None
    ) -> tuple[float, list[MultiOperation]]:
        """Return the seconds that the current term has left, and the delete that ends it then."""
        if _TERM_NAME.fullmatch(root.data):
            path = f"{self.parent}/{root.data.decode()}"
            if watched is not None:
                watched.expect(path, WatcherType.DATA)
            if standing := await self.calls.find(path, watch=watched is not None):
                end = multi.delete(path, standing.stat.version)
                return await self._seconds_left(standing, path), [end]
        return 0.0, []

    async def _kazoo_seconds_left(self) -> float:
        theirs = await self.calls.find(kazoo_lease.path_below(self.parent))
        return kazoo_lease.seconds_left(theirs, await self._now_ms() / 1000) if theirs else 0.0

    async def _replace_in_door(
        self, term: LeaseTerm, root: Znode, ends: list[MultiOperation], deadlines: Deadlines
    ) -> int | None:
        """Begin the term under the lock (rule 5), unless kazoo has taken the lease meanwhile."""
        door_znode = await self.door.acquire(deadlines)
        try:
            # Only now, because the door has a better message if a semaphore is held here.
            if root.data and not (ends or TERM.fullmatch(root.data.decode("latin-1"))):
                raise ValueError(
                    f"{self.calls.user_path(self.parent)} has data, which a lease would erase: give"
                    " the lease a path of its own"
                )
            path = kazoo_lease.path_below(self.parent)
            if theirs := await self.calls.find(path):
                if kazoo_lease.seconds_left(theirs, await self._now_ms() / 1000) > 0:
                    return None
                ends = [*ends, multi.delete(path, theirs.stat.version)]
            return await self._replace(term, root, [*ends, multi.check(door_znode.path)])
        finally:
            await self.door.release(door_znode, deadlines.cleanup)

    async def _replace(
        self, term: LeaseTerm, root: Znode, ends: list[MultiOperation]
    ) -> int | None:
        clock = self.calls.loop.clock
        term.clock_offset = await self._now_ms() / 1000 - clock()
        begin = multi.set_data(self.parent, term.name.encode(), root.stat.version)
        term.sent_at = clock()
        twin = kazoo_lease.record(term.marker, term.sent_at + term.clock_offset + self.seconds)
        creates = [multi.create(self.calls, term.path, self.record)]
        term.alive_in = self.calls.loop.session
        creates.append(multi.create(self.calls, alive_beside(term.path), flag=CreateFlag.EPHEMERAL))
        creates += kazoo_lease.creation(self.calls, self.parent, twin)
        try:
            with suppress(BadVersion, NoNode, NodeExists):  # another client was faster
                begun, *_ = await multi.apply(self.calls, begin, *ends, *creates)
                return int(begun.stat.mzxid)
        except ReplyLost:
            await self.calls.sync()
        return None

    async def _seconds_left(self, standing: Znode, path: str) -> float:
        """Return how long a term lasts without another renewal (rule 1)."""
        clock = self.calls.loop.clock
        renewal = standing.stat.mzxid
        if renewal not in self._expiries:
            # Ignore the servers' clock if it was renewed while we waited, or its session lives.
            is_new = bool(self._expiries) or await self._is_alive(path)
            age = 0 if is_new else max(0, await self._now_ms() - standing.stat.mtime_ms) / 1000
            self._expiries.clear()
            self._expiries[renewal] = clock() + kazoo_lease.lasts(standing, self.seconds) - age
        return self._expiries[renewal] - clock()

    async def _is_alive(self, term: str) -> bool:
        # The sync is for a replica that has not seen the holder's new session yet.
        return await self.calls.synced(sync=True).exists(alive_beside(term)) is not None

    async def _now_ms(self) -> int:
        clock = f"{self.parent}/clock"
        while True:
            try:
                return (await until_answered(partial(self.calls.set, clock, b""))).mtime_ms
            except NoNode:
                await self.calls.ensure(clock)


async def _term_of(source: LeaseContender, path: str, deadlines: Deadlines) -> LeaseTerm:
    """Begin a term. A refusal becomes a Taken if there is evidence for it."""
    loop = source.calls.loop
    while True:
        try:
            with loop.instruments.waiting(path, "lease", loop.clock):
                return await source.acquire(deadlines)
        except trio.WouldBlock as refusal:
            with suppress(TryAgain):
                if not isinstance(refusal, Taken) and await source.is_taken(deadlines):
                    raise as_taken(refusal) from None
                raise


@scope
async def leased(source: LeaseContender, path: str, deadlines: Deadlines) -> AsyncIterator[Lease]:
    """Take a lease, and hold it while the body runs."""
    with source.calls.waiting_for("the lease", source.parent):
        wait = partial(_term_of, source, path, deadlines)
        own = await unless_parent_holds(wait, path, look_at(source, path), deadlines.waiting)
    lease = Lease(
        path,
        own.token,
        source.seconds,
        source=source,
        own=own,
        sent_at=own.sent_at,
        lasts=source.seconds,
    )
    if lease.seconds_left() <= 0:  # another client may have it by now
        await source.release(own, deadlines.cleanup)
        raise LockLost(
            path,
            lease.token,
            "the servers granted the lease too late to use it: try again, or pass more seconds",
        )
    async with lease._block(deadlines):
        yield lease
