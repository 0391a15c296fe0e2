"""The queue of contenders on which locks, elections and semaphores are built.

A contender is an ephemeral sequential znode; `order` says whom it waits for. It joins with one
round trip, because the listing travels behind the create. These rules keep the queue safe:

1. A znode is ours only if our current session owns it. A znode of an earlier session can look like
   ours until that session expires.
2. The name contains a unique marker. The client finds the znode by the marker when the reply to the
   create was lost. It deletes the znode by name, never by its position in the queue.
3. A client that stops waiting, for any reason, deletes its znode: see `leftovers`.
4. A reader upgrades by keeping its znode and joining a second time. It then waits for the other
   readers. A writer ahead of the second znode waits for the first one, which is a deadlock, so the
   upgrade raises WouldDeadlock. The upgrade cannot jump the queue: if that writer gave up, the
   readers behind it would enter beside the upgraded reader.
5. A waiter enters without a further read if it has seen the deletion of every blocker, and has
   watched its own znodes all the while on one connection: `resign_to` deletes waiters. It reads
   again after a blocker of another library, which may have left something behind. Curator's writer
   can leave a reader with the same number, and kazoo's lock a lease.
6. A waiter watches only the two nearest turns ahead, so a release wakes few clients. When one of
   them ends, it lists the queue while the other one runs.
7. A refusal rests on a listing behind a sync or behind our create, never on a replica that lags.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain

import trio

from coord import jute
from coord.client._pipeline import Pending
from coord.client._requests.calls import PAUSE_SECONDS, Calls
from coord.client._requests.steps import Flag, Run, Steps
from coord.client.errors import MultiFailed, ReplyLost, WouldBlock
from coord.client.recipes._locking import go_strays, rivals
from coord.client.recipes._locking.contender_requests import created, creates
from coord.client.recipes._locking.holding import Acquirer
from coord.client.recipes._locking.layouts import Contender, Kind, Layout, leaves_nothing
from coord.client.recipes._locking.leftovers import Place
from coord.client.recipes._locking.local_waiters import Turn
from coord.client.recipes._locking.order import Listing, nearest_turns
from coord.client.recipes._locking.presence import Presence
from coord.client.recipes._locking.queue_view import FEW, QueuePlace, persistent_among
from coord.client.recipes._writes import multi
from coord.client.session import Session
from coord.client.transactions import replies_of
from coord.client.znodes import read_stat
from coord.frozen import frozen
from coord.wire.errors import NodeExists, NoNode, NotReadOnly, SessionExpired, ThrottledOp
from coord.wire.multi import MultiOperation
from coord.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.wire.requests import (
    Create2Reply,
    CreateRequest,
    ExistsRequest,
    GetChildren2Reply,
    GetChildren2Request,
    SyncRequest,
)

_LAST = 1 << 62
"""The number of a contender that has not joined yet: above every real one."""

_SETBACKS = (NoNode, NodeExists, ReplyLost, ThrottledOp, NotReadOnly)
"""The errors of a create after which a contender can go on."""


class Displaced(Exception):  # noqa: N818  (nobody's error)
    """Our znode is gone, or must go. The caller joins the queue again, at the end."""


class _Misread(Displaced):
    """A contender of Curator's ahead takes our twin for an earlier one: see `layouts`."""


@frozen
class Queue(Acquirer):
    """Joins the contenders under one znode."""

    parent: str
    layout: Layout
    data: bytes
    """The data of our znodes, which tell others who we are."""
    kind: Kind = "write"
    base: Place | None = None
    """For an upgrade: the znode of the read lock."""
    purpose: str = "a lock"
    """What the user has asked for: "a lock", "a lease", or "" for the door of a semaphore."""

    async def acquire(self, *, wait: bool, until: float = math.inf) -> Place:
        """Join and wait for the lock. Without `wait`, list first: a failed try costs no write.

        One of many readers joins at once even so: a listing for each would cost their square.

        until: when, by Trio's clock, to stop waiting for others and raise WouldBlock.
        """
        return await Run(self.acquiring(wait=wait, until=until)).finish()

    def acquiring(self, *, wait: bool, until: float = math.inf) -> Steps[Place]:
        """Take the steps of `acquire`."""
        if self.base is not None:
            return (yield from self._acquire(None, wait=wait, until=until))
        alone = self.kind == "write"
        turn = yield from self.lines.taking(self.parent, alone=alone, wait=wait, until=until)
        try:
            place = yield from self._acquire(turn, wait=wait, until=until)
        except BaseException:
            turn.leave()
            raise
        place.turn = turn
        return place

    def releasing(self, place: Place) -> Steps[bool]:
        """Give a place up. The create of this client's next task travels behind the delete."""
        place.end_turn()
        return self.janitor.removing(place)

    async def contenders(self, session: Session | None = None) -> list[Contender]:
        """Return the contenders in their order: those that the layout's own library sees."""
        return await self.contenders_among(await self.calls.names(self.parent, session), session)

    async def contenders_among(
        self, names: Sequence[str], session: Session | None = None
    ) -> list[Contender]:
        """Return what `contenders` would, for children that are listed already."""
        unreal = await persistent_among(self.calls, self.parent, Listing(names), session)
        return [each for each in self.layout.contenders(names) if each.name not in unreal]

    def _acquire(self, turn: Turn | None, *, wait: bool, until: float) -> Steps[Place]:
        loop, layout, sweeps = self.calls.loop, self.layout, bool(self.layout.twins)
        while True:
            session = self.base.session if self.base else loop.attached_now or (yield loop.attached)
            is_one_of_many = self.kind == "read" and (
                self.queues.count(session, self.parent, sweeps=sweeps) >= FEW
            )
            if not (wait or is_one_of_many):
                yield partial(self._refuse_if_held, session)
            yield None  # a cancelled task sends nothing
            place = self.queues.new_place(
                session, self.parent, layout.marker(), self.kind, sweeps=sweeps
            )
            try:
                listing = yield from self._join(place, layout)
                if turn is not None:
                    turn.joined()
                yield from self._wait_for_turn(place, layout, listing, until if wait else -math.inf)
            except BaseException as error:
                yield from self.janitor.removing(place)
                is_over = self.base is not None and session.ended is not None  # nothing to upgrade
                if is_over or not isinstance(error, SessionExpired | Displaced):
                    raise
                layout = layout.exact() if isinstance(error, _Misread) else layout
                yield trio.lowlevel.checkpoint
            else:
                return place

    async def _refuse_if_held(self, session: Session) -> None:
        with suppress(SessionExpired):  # joining meets the same error, and starts over
            asked = Pending(OpCode.GET_CHILDREN2, GetChildren2Request(self.parent, watch=False))
            await self.calls.read_all([Pending(OpCode.SYNC, SyncRequest("/")), asked], session)
            if asked.error:
                return
            listing = Listing(jute.decode(GetChildren2Reply, asked.reply.body)[0].children)
            listing.leave_out(await persistent_among(self.calls, self.parent, listing, session))
            if self.layout.twins:
                listing.leave_out(go_strays.suspects(listing))
            if self._blockers(listing, Contender(_LAST, "", self.kind)):
                raise self._would_block()

    def _blockers(self, listing: Listing, own: Contender) -> list[Contender]:
        return listing.blockers(own, None if self.base is None else self.base.name)

    def _would_block(self) -> WouldBlock:
        return WouldBlock(
            f"{self.calls.user_path(self.parent)} is held by another client: try later, or pass a"
            " longer timeout"
        )

    def _join(self, place: QueuePlace, layout: Layout) -> Steps[Listing]:
        """Create the znodes of a place; return a listing with all contenders ahead of them."""
        calls, view = self.calls, place.view
        paths = layout.paths(self.parent, self.kind, place.marker, place.session.id)
        is_one_of_many = self.kind == "read" and len(view.places) > FEW
        is_listed = False
        while not place.path:
            if is_one_of_many:
                behind = Pending(OpCode.EXISTS, ExistsRequest(self.parent, watch=False))
            else:
                behind = view.question(is_busy=self.queues.busy == self.parent)
            write = creates(calls, paths, self.data)
            requests = [write, behind]
            if self.queues.may_be_missing(self.parent):
                requests.insert(0, parent_create(calls, self.parent, container=layout.container))
            try:
                yield from calls.exchanging(requests, place.session)
                made, place.token = created(calls, write, paths)
            except _SETBACKS as error:
                yield partial(_recover, calls, place, type(error), container=layout.container)
            else:
                place.path, place.twins = made[0], tuple(made[1:])
                is_listed = behind.error == 0 and (
                    not is_one_of_many or view.follows_on(place, read_stat(behind.reply.body).czxid)
                )
        if 1 + len(place.twins) < len(paths):
            raise Displaced  # the reply was lost, and somebody has deleted a part since
        clean = view.clean_listing() if is_listed else None
        listing = clean or (yield from view.listed(again=not is_listed))
        is_older = is_one_of_many and is_listed and listing.zxid < place.token
        if not (is_older or place.is_in(listing)):
            raise Displaced
        return listing

    def _wait_for_turn(
        self, place: QueuePlace, layout: Layout, listing: Listing, until: float
    ) -> Steps[None]:
        """Return when the place holds the lock, and its session has a recent proof."""
        view, wait = place.view, None
        try:
            while True:
                view.stay(place)
                if listing.others or not listing.has_order:
                    yield partial(self._check, place, listing)
                blockers = self._blockers(listing, place.contender)
                is_busy = len(blockers) > 2
                if wait is None:
                    self.queues.busy = self.parent if is_busy else None
                if not blockers:
                    break
                is_late = trio.current_time() >= until
                if is_late and place.is_in(listing):  # rule 7: else the listing is an older one
                    raise self._would_block()
                if listing.foreign and layout.misleads(self.kind, blockers):
                    raise _Misread
                # A sole blocker has probably left already. One listing costs less than its watches.
                is_outdated = wait is None and len(blockers) == 1 and place.has_seen_change
                wait = wait or _Wait(self.calls, place, is_syncing=self.prove == "sync")
                if not (is_late or is_outdated) and (yield from wait.for_all(blockers, until)):
                    break
                listing = yield from view.listed(again=True, is_busy=is_busy)
                if not place.is_in(listing):
                    # Also if only a twin is gone: the znode by which kazoo or Curator sees us.
                    raise Displaced
            yield from self._proving(place.session)
        finally:
            if wait is not None:
                wait.close()
        self._enter(place)

    def _proving(self, session: Session) -> Steps[None]:
        if not self._is_proved(session):
            yield partial(self._prove, session, is_kept=True)
        yield None  # a cancelled task does not begin the body

    def _enter(self, place: QueuePlace) -> None:
        if place.presence.gone:
            raise Displaced
        place.view.come_to_front()
        place.view.cover(place)

    async def _check(self, place: Place, listing: Listing) -> None:
        """Raise ValueError if this queue cannot give the exclusion that the user wants."""
        calls, path, others = self.calls, self.parent, listing.others
        if not listing.has_order:
            raise ValueError(
                f"ZooKeeper's sequence numbers for {calls.user_path(path)} have overflowed, so its"
                " contenders cannot be ordered: use another path, or delete this one while nobody"
                " uses it"
            )
        if others and self.purpose:
            if await rivals.semaphore_at(calls, path, others, place.session):
                raise rivals.refusal(calls, path, "a semaphore", self.purpose)
            if self.purpose != "a lease" and await rivals.has_lease(calls, path, others, place):
                raise rivals.refusal(calls, path, "a lease", self.purpose)


class _Wait:
    """The wait of one place for its blockers (rules 5 and 6)."""

    def __init__(self, calls: Calls, place: QueuePlace, *, is_syncing: bool) -> None:
        self._calls, self._place = calls, place
        self._ahead = Presence()
        self._ahead.then, place.presence.then = self._on_blocker, self._on_own
        self._turns: list[set[str]] = []
        """The watched blockers that are still there."""
        self._sees_all = False
        self._news = Flag()
        # The session's proofs are kept as fresh as a holder's, so that entering needs none.
        self._syncing = int(is_syncing)
        place.session.syncing += self._syncing

    def for_all(self, blockers: Sequence[Contender], until: float) -> Steps[bool]:
        """Wait for a change; return whether all blockers are gone, or False to list again."""
        place, own, ahead = self._place, self._place.presence, self._ahead
        turns = nearest_turns(blockers)
        paths = [[f"{place.parent}/{each.name}" for each in turn] for turn in turns]
        self._turns = [set(turn) - ahead.gone for turn in paths]
        self._sees_all = sum(map(len, turns)) == len(blockers)
        self._news = Flag()
        if self._sees_all:
            place.view.come_to_front()
        questions = own.questions(self._calls.watches, place.paths)
        questions += ahead.questions(self._calls.watches, chain.from_iterable(paths))
        if questions:
            yield from self._calls.reading(questions, place.session)
        if not (self._is_over or own.gone or own.is_blind or ahead.is_blind):
            yield self._news.until(until)
        if own.gone:
            raise Displaced
        is_sure = self._sees_all and not own.is_blind and all(map(leaves_nothing, blockers))
        return is_sure and self._is_over

    def close(self) -> None:
        """Stop watching the blockers."""
        self._ahead.close()
        self._place.presence.then = None
        self._place.session.syncing -= self._syncing

    @property
    def _is_over(self) -> bool:
        return not (any(self._turns) if self._sees_all else all(self._turns))

    def _on_own(self, _path: str) -> None:
        self._news.set()

    def _on_blocker(self, path: str) -> None:
        for turn in self._turns:
            turn.discard(path)
        if path:
            self._place.view.excuse_change()
        if not path or self._is_over:
            self._news.set()


async def wait_until_gone(calls: Calls, path: str, session: Session | None) -> None:
    """Wait until a znode is deleted."""
    waiter = calls.watches.wait_for(path, WatcherType.DATA)
    try:
        waiter.lower_flag()
        while await calls.find(path, watch=True, session=session):
            await waiter.wait()
            waiter.lower_flag()
    finally:
        calls.watches.forget(waiter)


def parent_create(calls: Calls, parent: str, *, container: bool) -> Pending:
    """Return the create of a place's parent, to be sent ahead in case it is missing."""
    opcode = OpCode.CREATE_CONTAINER if container else OpCode.CREATE
    flag = CreateFlag.CONTAINER if container else CreateFlag.PERSISTENT
    return Pending(opcode, CreateRequest(parent, b"", calls.default_acl, flag))


async def create(
    calls: Calls,
    place: Place,
    requests: Sequence[CreateRequest],
    *,
    also: Sequence[MultiOperation] = (),
    before: Sequence[Pending] = (),
    behind: Pending | None = None,
) -> None:
    """Create the znode of a place and its twins atomically, and note their paths and the token.

    also: further writes of the same multi. If one of them fails, this raises MultiFailed.
    before, behind: requests that travel along. Their errors are ignored.
    """
    main, *twins = requests
    writes = [MultiOperation(OpCode.CREATE2, main)]
    writes += [MultiOperation(OpCode.CREATE, each) for each in twins]
    writes += also
    is_multi = len(writes) > 1
    write = multi.pending(*writes) if is_multi else Pending(OpCode.CREATE2, main)
    await calls.exchange_all(
        [*before, write, behind] if behind else [*before, write], place.session
    )
    answer = write.decoded(None, calls.user_path)
    try:
        made, *others = replies_of(answer, writes, calls) if is_multi else [answer]
    except MultiFailed as failed:
        if failed.place < len(requests):
            raise failed.error from None
        raise
    place.path, place.twins = made.path, tuple([each.path for each in others[: len(twins)]])
    # In a multi, ZooKeeper before 3.8.3 returns no Stat (ZOOKEEPER-4026). A write's reply has the
    # write's own zxid.
    place.token = made.stat.czxid if isinstance(made, Create2Reply) else write.reply.zxid


async def join(
    calls: Calls, place: Place, create: Callable[[], Awaitable[None]], *, container: bool = False
) -> None:
    """Create the znode of a place exactly once, even if replies are lost (rules 1 and 2)."""
    while not place.path:
        try:
            await create()
        except _SETBACKS as error:
            await _recover(calls, place, type(error), container=container)


async def _recover(calls: Calls, place: Place, error: type[Exception], *, container: bool) -> None:
    """Prepare the next try of a create, or note the znode if the create was applied after all."""
    if issubclass(error, ThrottledOp | NotReadOnly):
        await trio.sleep(PAUSE_SECONDS)
    elif issubclass(error, NoNode):
        await calls.ensure(place.parent, container=container)
    elif (path := await place.find(calls)) and (
        stat := await calls.exists(path, session=place.session)
    ):
        if stat.ephemeral_owner != place.session.id:
            raise Displaced from None
        place.path, place.token = path, stat.czxid
