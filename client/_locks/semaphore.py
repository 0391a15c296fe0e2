"""Semaphores: at most `limit` clients hold a permit, an ephemeral znode, at once.

Clients pass one by one through a fair lock, the *door*. The client that holds the door waits until
there are fewer permits than the limit. So only one client watches the permits, however many wait.
It takes a free permit at once, and respects a lowered limit. That makes three round trips: to join
the door, to count, and to take the permit.

One multi creates the permit and deletes the client's znode in the door, so a client that has lost
the door creates no permit. The multi also checks the version of the limit, so a new limit counts
from the moment when it is set.

The first caller stores its limit, and may be an outdated program. So that limit never overrides a
lower one that a later caller passes. A limit that somebody has set on purpose does. The znode's
version tells them apart, because kazoo must be able to read the data: see `_is_callers`.

Other libraries may use the same path. kazoo takes every child of the path for a permit. We create
one such child, a twin, for each of our permits, and the parents of the door and of the permits
are children too. So kazoo counts too many, and never exceeds the limit. We do not count kazoo's
permits: we raise ValueError while kazoo holds or waits for one. One client of ours may have passed
that check just before; kazoo's overcount leaves room for its permit. We also raise ValueError if we
find Curator's permits, but Curator does not see ours and may exceed the limit.
"""

import logging
from contextlib import suppress
from typing import NamedTuple

import trio

from coord.base.frozen import record
from coord.base.wire.errors import BadVersion, NoNode, QuotaExceeded, SessionExpired
from coord.base.wire.locks.names import BARE_KAZOO
from coord.base.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.base.wire.requests import (
    CreateRequest,
    ExistsRequest,
    GetChildren2Request,
    GetDataRequest,
    SyncRequest,
)
from coord.client._base.errors import MultiFailed, ReplyLost, Taken
from coord.client._base.session import Session
from coord.client._base.znodes import Stat, Znode, read_stat, read_znode, stat_ending
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue import rivals
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.joining import Displaced, create, join, parent_create
from coord.client._locks.queue.layouts import SemaphoreLayout
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.queue_view import persistent_among
from coord.client._requests.waiting import Deadlines, WaitOver
from coord.client._requests.watch_set import WatchSet
from coord.client._znodes import multi

DOOR_SECONDS = 1.0
"""How long a client that does not want to wait gives others to pass the door."""

CALLERS_VERSION = 1
"""The version of a semaphore's znode after its first caller has stored the limit."""

WARNINGS_MAX = 1000
"""The most warnings that a client logs about semaphore limits that differ from the stored ones."""

_log = logging.getLogger("coord.client.recipes.semaphore")


class OtherLimitError(ValueError):
    """The znode of a strict semaphore stores another limit."""

    def __init__(self, stored: int | None) -> None:
        super().__init__(stored)
        self.stored = stored
        """None if the znode's data are not a number."""


class _Count(NamedTuple):
    """What one round trip shows of a semaphore."""

    root: Znode | None
    permits: Stat | None
    """Of the parent of the permits."""
    is_kazoo_waiting: bool

    @property
    def taken(self) -> int:
        return 0 if self.permits is None else self.permits.num_children


def _children_ever(stat: Stat) -> int:
    """Return how many children a znode has had. Its cversion counts creates and deletes."""
    return (stat.cversion + stat.num_children) // 2


def _is_callers(root: Znode) -> bool:
    """Whether a caller of the semaphore may have stored the limit, and nobody has changed it.

    Callers of all libraries write it once into a new, empty znode. Ours append a blank if the znode
    was emptied later. `set_limit` leaves neither.
    """
    return root.stat.version == CALLERS_VERSION or root.data.endswith(b" ")


@record
class Semaphore(Acquirer):
    """Takes permits of one semaphore."""

    door: LockQueue
    root: str
    layout: SemaphoreLayout
    limit: int | None
    """The caller's limit, which is stored if the root has none yet; None: it must have one."""
    is_strict: bool = False
    """Whether to raise OtherLimitError instead of accepting a stored limit, as `coord lock` does.
    Each count compares the limits, and the multi checks that the limit has not changed since."""

    @property
    def permits(self) -> str:
        """The parent of the permits."""
        return self.layout.permits.format(path=self.root)

    async def acquire(self, deadlines: Deadlines) -> OwnZnode:
        """Pass the door and take a permit."""
        door_deadlines = await self._approach(deadlines)
        while True:
            try:
                door_znode = await self.door.acquire(door_deadlines)
            except WaitOver:
                if deadlines.waits:
                    raise WaitOver from None  # no Taken: a permit may be free behind a slow door
                raise trio.WouldBlock(
                    f"could not check the semaphore {self.calls.user_path(self.root)} for a free"
                    f" permit within {DOOR_SECONDS:g} s, because other clients were ahead: try"
                    " again, or pass a longer timeout"
                ) from None
            try:
                return await self._enter(door_znode, deadlines)
            except trio.Cancelled:
                if door_znode.reports_to is not None:
                    door_znode.reports_to.end_turn(is_cancelled=True)
                raise
            except SessionExpired, Displaced:
                continue
            except QuotaExceeded:
                if not self.local_queues.make_room(self.door.parent):
                    raise
            finally:
                await self.door.release(door_znode, deadlines.cleanup)

    async def _approach(self, deadlines: Deadlines) -> Deadlines:
        """Do what comes before the door; return the deadlines for the wait at the door."""
        door_deadlines = deadlines
        if deadlines.waits and self.calls.loop.is_starting:
            # Connecting may use up the timeout. The callers that have waited for the session then
            # reach the door together, and need time to pass it one by one.
            await self.attached(deadlines)
            halfway = (trio.current_time() + deadlines.cancel_at) / 2
            door_deadlines = deadlines._replace(waiting=max(deadlines.waiting, halfway))
        await self._refuse_early(deadlines)
        if not deadlines.waits:
            await self._refuse_if_full()
            door_deadlines = Deadlines(trio.current_time() + DOOR_SECONDS)
        return door_deadlines

    async def is_taken(self, deadlines: Deadlines) -> bool:
        """Whether a new count shows no free permit."""
        with suppress(ValueError):  # it has no limit
            subject = self.permits, self.limit
            return await self.queues.inquiries.confirm(subject, self._is_full, deadlines)
        return False

    async def _refuse_early(self, deadlines: Deadlines) -> None:
        """If strict, raise ValueError now: a full semaphore would put that off, or hide it."""
        if not self.is_strict:
            return
        session = await self.attached(deadlines)
        with suppress(SessionExpired):  # the door meets the same error, and starts over
            count = await self._count(session, is_synced=True)
            if count.root is not None and count.root.stat.num_children:
                await self._listing_without_lock(session)
            self._limit(count)

    async def _enter(self, door_znode: OwnZnode, deadlines: Deadlines) -> OwnZnode:
        session = door_znode.session
        count = await self._count(session)
        with WatchSet(self.calls.watches) as watched:
            is_watched = False
            while True:
                await self._refuse_rivals(door_znode, count)
                limit = self._limit(count)
                if limit is None:
                    await self._store_limit(count, session)
                elif count.taken < limit:
                    break
                elif not deadlines.waits:
                    raise self._would_block()
                elif is_watched:
                    # No permit is free, so a cancellation now wastes no turn.
                    waiter, door_znode.reports_to = door_znode.reports_to, None
                    await deadlines.wait(watched.wait)
                    door_znode.reports_to = waiter
                is_watched = limit is not None and not is_watched  # news are mostly a free permit
                count = await self._count(session, watched if is_watched else None)
        own = OwnZnode(session, self.permits, self.door.layout.marker())
        own.reports_to = door_znode.reports_to
        if self.layout.twin is not None:
            name = self.layout.name(own.marker, session.id)
            own.twins = (f"{self.root}/{self.layout.twin.format(name=name)}",)
        async with self._attempt(own, deadlines.cleanup):
            await self._take(own, door_znode, count)
        return own

    async def _refuse_if_full(self) -> None:
        """Raise Taken when no permit is free, without a write."""
        with suppress(SessionExpired):  # the door meets the same error, and starts over
            if await self._is_full():
                raise self._would_block()

    async def _is_full(self) -> bool:
        await self.janitor.wait_below(self.permits)
        count = await self._count(await self.calls.loop.attached(), is_synced=True)
        limit = self._limit(count)
        return limit is not None and count.taken >= limit

    def _would_block(self) -> Taken:
        return Taken(
            f"the semaphore {self.calls.user_path(self.root)} has no permit left: try later, or"
            " pass a longer timeout"
        )

    async def _count(
        self, session: Session, watched: WatchSet | None = None, *, is_synced: bool = False
    ) -> _Count:
        """Read the root and then the permits. Only a watch needs their names."""
        watches = self.calls.watches
        watch = False
        permits = Pending(OpCode.EXISTS, ExistsRequest(self.permits, watch=False))
        if watched is not None:
            watched.expect(self.root, WatcherType.DATA)
            watched.expect(self.permits, WatcherType.CHILDREN)
            watch = watches.arms(self.root, WatcherType.DATA)
            listing = GetChildren2Request(
                self.permits, watches.arms(self.permits, WatcherType.CHILDREN)
            )
            permits = Pending(OpCode.GET_CHILDREN2, listing)
        root = Pending(OpCode.GET_DATA, GetDataRequest(self.root, watch))
        reads = [Pending(OpCode.SYNC, SyncRequest("/"))] if is_synced else []
        kazoos = Pending(OpCode.EXISTS, ExistsRequest(f"{self.root}-__lock__", watch=False))
        reads += [root, permits, kazoos] if self.layout.twin else [root, permits]
        await self.calls.read_all(reads, session)
        return _Count(
            None if root.error else read_znode(root.reply.body),
            None if permits.error else stat_ending(permits.reply.body),
            kazoos.error == 0 and read_stat(kazoos.reply.body).num_children > 0,
        )

    def _limit(self, count: _Count) -> int | None:
        """Return the limit that counts; None if ours must be stored first."""
        data = b"" if count.root is None else count.root.data
        stored = int(data) if self.layout.stores_limit and data.strip().isdigit() else None
        if self.is_strict and data and stored != self.limit:
            raise OtherLimitError(stored)
        if stored is not None:
            assert count.root is not None
            if self.limit is None or self.limit == stored:
                return stored
            limit = min(stored, self.limit) if _is_callers(count.root) else stored
            self._warn_of_mismatch(stored, limit)
            return limit
        if self.limit is None:
            raise ValueError(
                f"the semaphore {self.calls.user_path(self.root)} has no limit yet, because its"
                " data are not a number: pass limit, or call zk.set_limit()"
            )
        # Foreign data stay, as with kazoo.
        return self.limit if data or not self.layout.stores_limit else None

    def _warn_of_mismatch(self, stored: int, limit: int) -> None:
        case = (self.root, self.limit, stored)
        warned = self.queues.mismatched_limits
        if case in warned or len(warned) >= WARNINGS_MAX:
            return
        warned.add(case)
        path = self.calls.user_path(self.root)
        mismatch = (
            f"not the {self.limit} that this program passes: its stored limit takes precedence"
            if limit == stored
            else f"as this program passes, and not the {stored} that an earlier caller has stored"
        )
        _log.warning(
            "the semaphore %s admits %d holders, %s. To change the stored limit, call"
            " zk.set_limit(%r, %d); to accept it, pass no limit",
            *(path, limit, mismatch, path, self.limit),
        )

    async def _store_limit(self, count: _Count, session: Session) -> None:
        if count.root is None:
            await self.calls.ensure(self.root)
            return
        data = b"%d" % (self.limit or 0) + (b" " if count.root.stat.version else b"")
        with suppress(BadVersion, NoNode, ReplyLost):  # the next read shows what is there
            await self.calls.set(self.root, data, count.root.stat.version, session)

    async def _refuse_rivals(self, own: OwnZnode, count: _Count | None = None) -> None:
        """Raise ValueError while another recipe or library has holders at this path.

        count: taken in the door. It spares the listing if it accounts for all children of the root.
        """
        calls = self.calls
        layout = self.layout
        session = own.session
        if count is not None and not count.is_kazoo_waiting and self.permits != self.root:
            ours = 1 + (count.permits is not None) + (count.taken if layout.twin else 0)
            if count.root is None or count.root.stat.num_children <= ours:
                return
        listing = await self._listing_without_lock(session)
        if await rivals.has_lease(calls, self.root, listing.others, own):
            raise rivals.refusal(calls, self.root, "a lease", "a semaphore")
        if library := await self._other_library(listing, session, count):
            path = calls.user_path(self.root)
            raise ValueError(
                f"{library} clients use a semaphore at {path}, and would not count this permit:"
                f' pass layout="{library}"'
            )

    async def _listing_without_lock(self, session: Session) -> Listing:
        """List the root; raise ValueError if a lock or an election has a contender there."""
        calls = self.calls
        listing = Listing(await calls.names(self.root, session))
        listing.leave_out(await persistent_among(calls, self.root, listing, session))
        if listing.queue:
            raise rivals.refusal(calls, self.root, "a lock or an election", "a semaphore")
        return listing

    async def _other_library(
        self, listing: Listing, session: Session, count: _Count | None
    ) -> str | None:
        names = listing.others
        library = self.layout.library
        if library == "coord" and (
            (count and count.is_kazoo_waiting) or any(map(BARE_KAZOO.fullmatch, names))
        ):
            return "kazoo"
        if library != "curator" and "leases" in names:
            return "curator"
        if library == "curator":
            return await rivals.semaphore_at(self.calls, self.root, names, session, but=library)
        return None

    async def _take(self, own: OwnZnode, door_znode: OwnZnode, count: _Count) -> None:
        """Create the permit and leave the door; raise Displaced if door or limit changed."""
        calls = self.calls
        layout = self.layout
        acl = self.calls.default_acl
        name = layout.name(own.marker, own.session.id)
        flag = CreateFlag.EPHEMERAL_SEQUENTIAL if layout.sequential else CreateFlag.EPHEMERAL
        wanted = [(f"{self.permits}/{name}", flag)]
        wanted += [(twin, CreateFlag.EPHEMERAL) for twin in own.twins]
        requests = [CreateRequest(path, self.door.data, acl, each) for path, each in wanted]
        also = [multi.delete(door_znode.path)]
        if layout.stores_limit and count.root is not None:
            also.append(multi.check(self.root, count.root.stat.version))
        is_container = self.permits != self.root
        after = Pending(OpCode.EXISTS, ExistsRequest(self.root, watch=False))

        async def make() -> None:
            after.renew()
            parent = parent_create(calls, self.permits, container=is_container)
            before = [] if count.permits else [parent]
            await create(calls, own, requests, also=also, before=before, behind=after)

        # Admit this client's next task: its create is ordered after our multi.
        door_znode.leave_local_queue()
        try:
            await join(calls, own, make, container=is_container)
        except MultiFailed as failed:
            failed.raise_unless(NoNode, BadVersion)
            raise Displaced from failed
        door_znode.finish()
        # A lock or a lease that has come since the count did not see the permit.
        ours = (count.permits is None) + (bool(layout.twin) or not is_container)
        if (
            after.error != 0
            or count.root is None
            or (
                _children_ever(read_stat(after.reply.body))
                != _children_ever(count.root.stat) + ours
            )
        ):
            await self._refuse_rivals(own)
