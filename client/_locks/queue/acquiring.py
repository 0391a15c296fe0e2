"""The queue of contenders on which locks, elections and semaphores are built.

A contender is an ephemeral sequential znode; `order` says whom it waits for. It joins with one
round trip, because the listing travels behind the create. These rules keep the queue safe:

1. A znode is ours only if our current session owns it. A znode of an earlier session can look like
   ours until that session expires.
2. The name contains a unique marker. The client finds the znode by the marker when the reply to the
   create was lost. It deletes the znode by name, never by its rank in the queue.
3. A client that stops waiting, for any reason, deletes its znode: see `janitor`.
4. A reader upgrades by keeping its znode and joining a second time. It then waits for the other
   readers. A writer ahead of the second znode waits for the first one, which is a deadlock, so the
   upgrade raises WouldDeadlock. The upgrade cannot jump the queue: if that writer gave up, the
   readers behind it would enter beside the upgraded reader.
5. A waiter enters without a further read if it has seen the deletion of every blocker, and has
   watched its own znodes all the while on one connection: `resign_to` deletes waiters. It reads
   again after a blocker of another library, which may have left something behind. Curator's writer
   can leave a reader with the same number, and kazoo's lock a lease.
6. A waiter watches only the two nearest groups ahead, so a release wakes few clients. A group is
   one writer or a run of readers. When one group ends, the waiter lists while the other holds.
7. A refusal needs a listing that was sent behind a sync or our create, because a replica may lag.
   A znode that this client has released is no reason for a refusal: the caller awaits its delete.
8. At its timeout a waiter *withdraws*: one multi deletes its znodes and checks that a blocker, the
   *witness*, still exists. A waiter therefore never leaves while it is first, and an overloaded
   lock stays in use. If the witness is gone, the waiter enters or withdraws with another witness.
9. A waiter joins and enters only when its client's local queue allows it: see `local_waiters`.
10. A writer behind two of its own client joins without a listing, and *rests*: it watches those two
    until one leaves, or for half of its timeout. Only a listing lets it enter. The two must have
    its layout, so that they leave if a contender of Curator's misreads them all (see `layouts`).
"""

import math
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from coord.base import jute
from coord.base.wire.connection import Reply
from coord.base.wire.errors import (
    NoAuth,
    QuotaExceeded,
    SessionClosedRequireSaslAuth,
    SessionExpired,
)
from coord.base.wire.locks.names import Contender, Kind
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import (
    ExistsRequest,
    GetChildren2Reply,
    GetChildren2Request,
    SyncRequest,
)
from coord.client._base.errors import Taken
from coord.client._base.session import Prove, Session
from coord.client._base.znodes import read_stat
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue import rivals
from coord.client._locks.queue.contender_requests import created, read_children
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.joining import (
    SETBACKS,
    Displaced,
    Misread,
    parent_create,
    recover,
)
from coord.client._locks.queue.layouts import Layout, leaves_nothing
from coord.client._locks.queue.local_waiters import LocalQueue, LocalWaiter
from coord.client._locks.queue.observed import live_connection
from coord.client._locks.queue.order import Listing, nearest_groups
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._locks.queue.presence import Presence
from coord.client._locks.queue.queue_view import FEW, OwnContender, persistent_among
from coord.client._locks.queue.queues import Queues
from coord.client._locks.queue.writer_limit import LISTING_BYTES_MAX
from coord.client._requests.steps import Flag, Steps
from coord.client._requests.waiting import Deadlines
from coord.client._session.sender import AnySender
from coord.client._session.watch_registry import WatchRegistry

_LAST: Final = 1 << 62
"""The number of a contender that has not joined yet: above every real one."""

_RESTS_BEHIND: Final = 2
"""When one of two writers ahead leaves, there is time to list while the other holds (rule 10)."""


class Acquisition:
    """Joins a queue for one call, and waits for the lock. See `LockQueue` for the arguments."""

    def __init__(  # noqa: PLR0913
        self,
        source: Acquirer,
        parent: str,
        layout: Layout,
        data: bytes,
        kind: Kind,
        base: OwnZnode | None,
        purpose: str,
        deadlines: Deadlines,
    ) -> None:
        self._source = source
        self._queues: Queues = source.queues
        self._sender: AnySender = self._queues.sender
        self._parent = parent
        self._layout = layout
        self._data = data
        self._kind: Kind = kind
        self._base = base
        self._purpose = purpose
        self._deadlines = deadlines
        self._until: float = deadlines.waiting
        self._waits = self._until > -math.inf
        self._waiter: LocalWaiter | None = None
        """None for an upgrade, which bypasses the local queue."""

    def steps(self) -> Steps[OwnZnode]:
        """Wait for this client's other tasks, and then for the other clients.

        The task stays in the local queue until the returned znode is released.
        """
        if self._base is not None:
            self._sender.check_use()
            return (yield from self._acquire())
        local_queues = self._source.local_queues
        alone = self._kind == "write"
        waiter = yield from local_queues.taking(self._parent, alone=alone, until=self._until)
        self._waiter = waiter
        try:
            own = yield from self._acquire()
        except BaseException:
            waiter.give_up()
            raise
        own.keep_waiter(waiter)
        return own

    def _acquire(self) -> Steps[OwnZnode]:
        queues = self._queues
        base = self._base
        waiter = self._waiter
        while True:
            session = base.session if base else self._sender.attached_now
            if session is None:
                session = yield partial(self._source.attached, self._deadlines)
            if not self._waits:
                yield from self._refusing_if_held(session)
            yield None  # a cancelled task sends nothing
            marker = self._layout.marker()
            own = queues.view(session, self._parent).new_contender(marker, self._kind)
            if waiter is not None:
                own.view.local_queue = waiter.local_queue
            failure: BaseException | None = None
            try:
                listing = yield from self._join(own)
                if waiter is not None:
                    waiter.note_joined()
                yield from self._wait_for_blockers(own, listing)
            except BaseException as error:  # noqa: BLE001  (no step may wait in here)
                failure = error
            if failure is None:
                return own
            must_return = self._kind == "write" or isinstance(failure, QuotaExceeded)
            try:
                if not (yield from self._leaving(own, failure)):
                    raise failure
            finally:
                failure = None  # its traceback refers to this frame
            yield trio.lowlevel.checkpoint
            if waiter is not None and (must_return or waiter.local_queue.has_lost_holder):
                yield from waiter.returning(queues.janitor.timers)

    def _leaving(self, own: OwnContender, failure: BaseException) -> Steps[bool]:
        """Delete the znodes of a waiter that has failed; return whether it joins again."""
        waiter = self._waiter
        may_rejoin = isinstance(failure, (SessionExpired, Displaced))
        if isinstance(failure, Misread):
            self._layout = self._layout.exact()
        if waiter is not None:
            if isinstance(failure, Misread) and waiter.is_writer:
                waiter.local_queue.recall(keep=waiter.local_queue.writers.index(waiter))
            elif isinstance(failure, QuotaExceeded):
                may_rejoin = waiter.make_room()
            elif isinstance(failure, SessionExpired) and waiter.is_writer:
                waiter.local_queue.recall()
            elif isinstance(failure, trio.Cancelled):
                self._check_for_waste(own, waiter.local_queue)
        if not isinstance(failure, (NoAuth, SessionClosedRequireSaslAuth)):
            own.note_unseen_reply()  # the caller may have given up before its create's reply
        yield from self._queues.janitor.removing(own, self._deadlines.cleanup_from_now())
        is_over = self._base is not None and own.session.ended is not None  # nothing to upgrade
        return may_rejoin and not is_over

    def _check_for_waste(self, own: OwnContender, local_queue: LocalQueue) -> None:
        """List the queue ahead of a cancelled waiter's delete (rule 4 of `writer_limit`)."""
        is_checking = local_queue.waste_check is not None and not local_queue.waste_check.is_settled
        connection = live_connection(self._queues.calls, own.session)
        if is_checking or connection is None or not own.path or len(local_queue.writers) < 2:
            return
        name = own.name

        def on_reply(reply: Reply) -> None:
            if not reply.error:
                queue = Listing(read_children(reply.body)[0]).queue
                if queue and queue[0].name == name:
                    local_queue.note_wasted_turn()

        request = GetChildren2Request(self._parent, watch=False)
        local_queue.waste_check = Pending(OpCode.GET_CHILDREN2, request, on_reply)
        connection.post(local_queue.waste_check)

    def _refusing_if_held(self, session: Session) -> Steps[None]:
        """Raise Taken for a single try that would have to wait, before it writes anything."""
        queues = self._queues
        if released := [it for it in queues.janitor.leaving(self._parent) if self._waits_for(it)]:
            yield partial(queues.janitor.wait_for, released)
        if self._kind == "read" and queues.count(session, self._parent) >= FEW:
            return  # a listing for each of many readers would take quadratic time
        is_blocked: bool = yield partial(self.is_blocked, session)
        if is_blocked:
            raise self._would_block()

    def _waits_for(self, other: OwnZnode) -> bool:
        return not (
            self._kind == "read" and isinstance(other, OwnContender) and other.kind == "read"
        )

    async def is_blocked(self, session: Session) -> bool:
        """Whether the servers show a contender for which this call would have to wait."""
        calls = self._queues.calls
        parent = self._parent
        with suppress(SessionExpired):  # joining meets the same error, and starts over
            asked = Pending(OpCode.GET_CHILDREN2, GetChildren2Request(parent, watch=False))
            await calls.read_all([Pending(OpCode.SYNC, SyncRequest("/")), asked], session)
            if asked.error:
                return False
            listing = Listing(jute.decode(GetChildren2Reply, asked.reply.body)[0].children)
            listing.leave_out(await persistent_among(calls, parent, listing, session))
            return bool(self._blockers(listing, Contender(_LAST, "", self._kind)))
        return False

    def _blockers(self, listing: Listing, contender: Contender) -> list[Contender]:
        return listing.blockers(contender, None if self._base is None else self._base.name)

    def _would_block(self) -> Taken:
        return Taken(
            f"{self._queues.calls.user_path(self._parent)} is held by another client: try later, or"
            " pass a longer timeout"
        )

    def _join(self, own: OwnContender) -> Steps[Listing | None]:
        """Create a contender's znodes; return a listing with all ahead of it, or None to rest."""
        view = own.view
        is_one_of_many = self._joins_without_listing(own)
        answer = yield from self._creating(own, is_one_of_many=is_one_of_many)
        is_listed = answer is not None
        if answer is not None and is_one_of_many:
            stat = read_stat(answer.body)
            if self._kind == "write" and self._may_rest(own, stat.num_children):
                return None
            is_listed = self._kind == "read" and view.follows_on(own, stat.czxid)
        listing: Listing
        if is_listed and (clean := view.clean_listing()) is not None:
            listing = clean
        else:
            listing = yield partial(view.listing, again=not is_listed)
        is_older = is_one_of_many and is_listed and listing.zxid < own.token
        if not (is_older or own.is_in(listing)):
            raise Displaced
        return listing

    def _creating(self, own: OwnContender, *, is_one_of_many: bool) -> Steps[Reply | None]:
        """Create a contender's znodes; return the reply to the read behind, unless that failed."""
        queues = self._queues
        parent = self._parent
        layout = self._layout
        calls = queues.calls
        paths = layout.paths(parent, self._kind, own.marker, own.session.id)
        answer: Reply | None = None
        while not own.path:
            behind = self._read_behind_create(own, is_one_of_many=is_one_of_many)
            write = queues.creates.of(paths, self._data)
            requests = [write, behind]
            if queues.may_be_missing(parent):
                requests.insert(0, parent_create(calls, parent, container=layout.container))
            setback: type[Exception] | None = None
            try:
                yield from self._sending_create(own, requests)
                made, own.token = created(calls, write, paths)
                own.note_created()
                own.path = made[0]
                own.twins = tuple(made[1:])
            except SETBACKS as error:
                setback = type(error)
            if setback is not None:
                yield partial(recover, calls, own, setback, container=layout.container)
            elif behind.error == 0:
                answer = behind.reply
        if 1 + len(own.twins) < len(paths):
            raise Displaced  # the reply was lost, and somebody has deleted a part since
        own.layout = layout
        return answer

    def _joins_without_listing(self, own: OwnContender) -> bool:
        if self._kind == "read":
            return len(own.view.own_contenders) > FEW
        return self._waiter is not None and len(self._waiter.local_queue.writers) > _RESTS_BEHIND

    def _may_rest(self, own: OwnContender, children: int) -> bool:
        """Whether a writer can put off its listing. The writer limit and Curator may need one."""
        view = own.view
        view.note_children(children, own)
        listing = view.clean_listing()
        if listing is None or view.expected_bytes > LISTING_BYTES_MAX:
            return False
        return not (listing.foreign and self._layout.misleads(self._kind, listing.foreign))

    def _sending_create(self, own: OwnContender, requests: list[Pending]) -> Steps[None]:
        session = own.session
        live = self._sender.connection_of(session) or live_connection(self._queues.calls, session)
        if self._waiter is not None and live is not None and live.room >= len(requests):
            self._waiter.note_sent()  # the next task runs only after these requests have left
        return own.view.exchanging(requests)

    def _read_behind_create(self, own: OwnContender, *, is_one_of_many: bool) -> Pending:
        """Build the read that is pipelined after our create: a listing of the lock's queue.

        If the client has many contenders here, read only the parent's Stat, which is cheaper.
        """
        if is_one_of_many:
            return Pending(OpCode.EXISTS, ExistsRequest(self._parent, watch=False))
        return own.view.question(is_busy=self._queues.busy == self._parent)

    def _resting(self, own: OwnContender, wait: _Wait) -> Steps[Listing]:
        """Wait behind the client's own writers (rule 10); return a listing that shows `own`."""
        view = own.view
        view.stay_unlisted(own)
        ahead = own.own_writers_ahead(_RESTS_BEHIND)
        if len(ahead) == _RESTS_BEHIND:
            halfway = (self._sender.now() + self._until) / 2
            yield from wait.for_all(ahead, halfway, are_all=False)
        listing = view.clean_listing()
        if listing is None or own.presence.is_blind or not own.is_in(listing):
            return (yield from self._listed_again(own, wait, [], is_busy=True))
        return listing

    def _wait_for_blockers(self, own: OwnContender, listing: Listing | None) -> Steps[None]:
        """Return when the contender holds the lock, and its session has a recent proof."""
        view = own.view
        queues = self._queues
        prove = self._source.prove
        wait: _Wait | None = None
        try:
            if listing is None:
                wait = _Wait(self._sender.watches, own, self._waiter, prove)
                listing = yield from self._resting(own, wait)
            while True:
                view.stay(own)
                if listing.others or not listing.has_order:
                    yield partial(self._check, own, listing)
                blockers = self._blockers(listing, own.contender)
                is_busy = len(blockers) > 2
                if wait is None:
                    queues.busy = self._parent if is_busy else None
                if not blockers:
                    break
                if not self._waits and own.is_in(listing):  # rule 7: else it is an older one
                    raise self._would_block()
                is_late = self._sender.now() >= self._until
                if listing.foreign and not is_late and self._layout.misleads(self._kind, blockers):
                    raise Misread
                # A sole blocker has probably left already. One listing costs less than its watches.
                is_outdated = wait is None and len(blockers) == 1 and own.has_seen_change
                wait = wait or _Wait(self._sender.watches, own, self._waiter, prove)
                if not (is_late or is_outdated) and (
                    yield from wait.for_all(blockers, self._until)
                ):
                    break
                listing = yield from self._listed_again(own, wait, blockers, is_busy=is_busy)
            yield from self._proving(own.session)
        finally:
            if wait is not None:
                wait.close()
        self._enter(own)

    def _listed_again(
        self, own: OwnContender, wait: _Wait, blockers: list[Contender], *, is_busy: bool
    ) -> Steps[Listing]:
        """Return a new listing. After the timeout, withdraw instead if a blocker still exists."""
        listing: Listing
        if self._waits and self._sender.now() >= self._until:
            listing = yield partial(self._withdraw, own, wait, blockers)
        else:
            listing = yield from own.view.listed(is_busy=is_busy)
        if not own.is_in(listing):
            # Also if only a twin is gone: the znode by which kazoo or Curator sees us.
            raise Displaced
        return listing

    async def _withdraw(self, own: OwnContender, wait: _Wait, blockers: list[Contender]) -> Listing:
        """Leave the queue while a blocker exists (rule 8), or else return a new listing."""
        janitor = self._queues.janitor
        witness = wait.witness_among(blockers)
        released = [each for each in janitor.leaving(self._parent) if each.marker in witness]
        if witness and not released:
            return await self._queues.withdraw(own, witness)
        listing = await own.view.listing(again=True, is_busy=True)
        await janitor.wait_for(released)  # a delete that was sent before the listing has ended
        return listing

    def _proving(self, session: Session) -> Steps[None]:
        if not self._sender.is_proved(session, self._source.prove):
            yield partial(self._source._prove, session, is_kept=True)  # noqa: SLF001
        yield None  # a cancelled task does not begin the body

    def _enter(self, own: OwnContender) -> None:
        if own.presence.gone:
            raise Displaced
        if self._waiter is not None and not self._waiter.enter():
            raise Displaced
        if self._base is not None and self._base.waiter is not None:
            own.waiter = self._base.waiter.upgraded()
        own.view.cover(own)

    async def _check(self, own: OwnZnode, listing: Listing) -> None:
        """Raise ValueError if this queue cannot give the exclusion that the user wants."""
        calls = self._queues.calls
        path = self._parent
        others = listing.others
        purpose = self._purpose
        if not listing.has_order:
            raise ValueError(
                f"ZooKeeper's sequence numbers for {calls.user_path(path)} have overflowed, so its"
                " contenders cannot be ordered: use another path, or delete this one while nobody"
                " uses it"
            )
        if others and purpose:
            await rivals.refuse(calls, own, others, purpose)


class _Wait:
    """Watches the znodes ahead of one contender in a lock's queue, until they are deleted."""

    def __init__(
        self, watches: WatchRegistry, own: OwnContender, waiter: LocalWaiter | None, prove: Prove
    ) -> None:
        self._waiter = waiter
        self._watches = watches
        self._own = own
        self._ahead = Presence()
        self._ahead.then = self._on_blocker
        own.presence.then = self._on_own
        self._groups: list[set[str]] = []
        """The watched blockers that are still there."""
        self._sees_all = False
        self._news = Flag()
        # The session's proofs are kept as fresh as a holder's, so that entering needs none.
        self._syncing = int(prove == "sync")
        own.session.syncing += self._syncing

    def for_all(
        self, blockers: Sequence[Contender], until: float, *, are_all: bool = True
    ) -> Steps[bool]:
        """Wait for a change; return whether all blockers are gone, or False to list again.

        are_all: whether the contender has no blockers but these.
        """
        own = self._own
        presence = self._own.presence
        ahead = self._ahead
        groups = nearest_groups(blockers)
        paths = [[f"{own.parent}/{each.name}" for each in group] for group in groups]
        self._groups = [set(group) - ahead.gone for group in paths]
        self._sees_all = are_all and sum(map(len, groups)) == len(blockers)
        self._news = Flag()
        questions = presence.questions(self._watches, own.paths)
        theirs = [path for group in paths for path in group]
        questions += ahead.questions(self._watches, theirs, are_own=False)
        if questions:
            yield from own.view.reading(questions)
        if not (self._is_over or self._is_displaced or presence.is_blind or ahead.is_blind):
            if self._waiter is not None:
                self._waiter.news = self._news
            yield from own.view.janitor.timers.waiting(self._news, until)
        if self._is_displaced:
            raise Displaced
        is_sure = (
            self._sees_all and not presence.is_blind and all(leaves_nothing(it) for it in blockers)
        )
        return is_sure and self._is_over

    def witness_among(self, blockers: Sequence[Contender]) -> str:
        """Return the path of a blocker that is not known to be gone; "" for none.

        It is the nearest writer, if any. A reader ahead withdraws sooner, so with that witness only
        writers would stay beyond their timeouts, and would crowd the readers out. If many writers
        of a client withdraw, they avoid each other, or only half would leave in each round trip.
        """
        own = self._own
        is_one_of_many = own.kind != "read" and len(own.view.withdrawing) > FEW
        leaving = {each.path for each in own.view.withdrawing} if is_one_of_many else set()
        second_best = ""
        for each in reversed(blockers):
            path = f"{own.parent}/{each.name}"
            if path not in self._ahead.gone:
                if each.kind != "read" and path not in leaving:
                    return path
                second_best = second_best or path
        return second_best

    def close(self) -> None:
        """Stop watching the blockers."""
        self._ahead.close()
        self._own.presence.then = None
        self._own.session.syncing -= self._syncing

    @property
    def _is_displaced(self) -> bool:
        is_recalled = self._waiter is not None and self._waiter.is_recalled
        return is_recalled or bool(self._own.presence.gone)

    @property
    def _is_over(self) -> bool:
        return not (any(self._groups) if self._sees_all else all(self._groups))

    def _on_own(self, _path: str) -> None:
        self._news.set()

    def _on_blocker(self, path: str) -> None:
        for group in self._groups:
            group.discard(path)
        if not path or self._is_over:
            self._news.set()
