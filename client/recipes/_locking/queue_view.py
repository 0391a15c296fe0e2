"""What one client knows of one queue. All its contenders at that path share the knowledge.

1. Replies and events arrive in the server's order. So the latest listing is at least as new as any
   that a contender has asked for, and one listing serves all contenders that need one.
2. A listing sets a watch, unless the queue is known to be busy. Until that watch fires, the queue
   is as listed: a holder need not watch its own znodes, and no stray of Go's has come.
3. Each new child raises the parent's sequence number. If a reader's number follows directly on
   those of the client's previous contender, nobody has joined in between, and it needs no listing.
4. The client's last contender to leave sees to it that strays are deleted (see `go_strays`). It
   leaves them to its *heir*, the next contender behind it that sweeps, if it knows one. The release
   checks that the heir still exists. Otherwise, if the queue may have changed, it swaps its znode
   for a *sentry* and lists the queue. The sentry blocks no contender of ours, and makes Go fail
   until the sweep is done. Either way the lock passes with the first round trip.
"""

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from coord.client._pipeline import Pending
from coord.client._requests.calls import Calls
from coord.client._requests.steps import Steps
from coord.client._requests.watch_set import WatchSet
from coord.client.errors import ClientClosed
from coord.client.recipes._locking import go_strays
from coord.client.recipes._locking.contender_requests import deletes, read_children
from coord.client.recipes._locking.layouts import SWEEPS, Contender, Kind, is_doubtful
from coord.client.recipes._locking.leftovers import Janitor, Place
from coord.client.recipes._locking.order import Listing
from coord.client.recipes._writes import multi
from coord.client.session import Session
from coord.client.znodes import read_stat
from coord.wire.connection import Reply
from coord.wire.errors import NoNode, ZooKeeperError
from coord.wire.numbers import CreateFlag, EventType, OpCode, WatcherType
from coord.wire.requests import DeleteRequest, ExistsRequest, GetChildren2Request

PAUSE_SECONDS: Final = 0.1
"""The patrol waits this long before it watches an heir, and after a long listing or a sweep."""

REST_SECONDS: Final = 1.0
"""A holder that has an heir begins its patrol after this time. Most holds have ended by then."""

PATROLLED_PER_SECOND: Final = 100
"""The patrol pauses longer in a long queue, so that it lists this many contenders a second."""

FEW: Final = 8
"""With more contenders than this a listing is long: a client avoids asking for one each time."""

KNOWN_SECONDS: Final = 1.0
"""For this long after a join, the client assumes that the servers have not reaped the parent."""

_NO_LISTING: Final = Listing(())


class QueuePlace(Place):
    """A contender of this client."""

    def __init__(self, view: "QueueView", marker: str, kind: Kind) -> None:
        super().__init__(view.session, view.parent, marker)
        self.view = view
        self.kind: Kind = kind
        self._was_janitor_idle = view.janitor.is_idle
        """Whether the client was deleting no znode when this place joined: no change is its own."""
        self._contender: Contender | None = None
        self._has_looked = False
        """Whether it has done its duty by rule 4, or has none."""
        self._has_tried = False
        """Whether `usual_delete` was asked."""
        self._has_asked_heir = False

    @property
    def contender(self) -> Contender:
        """The contender as a listing shows it."""
        if self._contender is None or not self.path.endswith(self._contender.name):
            self._contender = Contender.named(self.name, self.kind)
        return self._contender

    @property
    def has_seen_change(self) -> bool:
        """Whether another client has changed the queue since the latest listing."""
        return self._was_janitor_idle and self.view.has_changed

    def is_in(self, listing: Listing) -> bool:
        """Whether a listing has its znode and all its twins."""
        return listing.has_all(self.parent, self.path, self.twins)

    def usual_delete(self) -> Pending | None:
        """Return the delete of a contender that need not sweep, or that has an heir (rule 4)."""
        view = self.view
        if self not in view.staying:
            return None
        self._has_tried = True
        view.begin_leaving(self)
        if view.sweeps and not view.staying:
            if heir := view.heir_of(self):
                self._has_asked_heir = self.kind != "read"
                return deletes(self.paths, heir) if self._has_asked_heir else None
            if view.may_have_strays:
                return None
            self._has_looked = True
        if not self.twins:
            return Pending(OpCode.DELETE, DeleteRequest(self.path, -1))
        return deletes(self.paths)

    async def take_away(self, calls: Calls) -> None:
        """Delete it (rule 4); raise NoNode when it is missing."""
        view = self.view
        if not (self._has_tried or self in view.staying) and len(view.places) > FEW:
            self._has_looked = True  # one of many that give up as they join: not a listing each
        view.begin_leaving(self)
        self.path = self.path or await self.find(calls)
        if not self.path:
            return
        if view.sweeps and not (view.staying or self._has_looked):
            self._has_looked = True
            if await self._leave_strays(calls):
                return
        await Place.take_away(self, calls)

    async def _marked(self, calls: Calls) -> list[str]:  # noqa: ARG002
        return await self.view.marked(self.marker)

    async def _leave_strays(self, calls: Calls) -> bool:
        """Leave the strays to the heir, or sweep them. Return whether our znodes are deleted."""
        view, before = self.view, []
        if self._has_asked_heir:
            pass  # in vain: the heir has left
        elif heir := view.heir_of(self):
            before = [deletes(self.paths, heir)]
            if self.kind != "read":  # a reader's heir may be leaving at the same moment
                await calls.exchange_all(before, self.session)
                if multi.is_applied(before.pop()):
                    return True
        elif not view.may_have_strays:
            return False
        twins, number = self.twins, self.contender.number
        sentry = f"{self.parent}/{self.marker}-{0:016x}-leaving-{number:010d}"
        create = multi.create(calls, sentry, b"", CreateFlag.EPHEMERAL)
        swap = multi.pending(multi.delete(self.path), create)
        after = [] if before else [view.question()]
        self.twins = (*twins, sentry)  # until the reply shows whether it exists
        await calls.exchange_all([*before, swap, *after], self.session)
        if before and multi.is_applied(before[0]):
            return True
        if multi.is_applied(swap):
            self.path = sentry
        self.twins = twins
        with suppress(ZooKeeperError):  # our znodes must go even if the sweep fails
            await view.listing(again=bool(before))
        if self.path != sentry or not view.heir_of(self):
            return False
        # The lock is taken again anyway, so the block need not wait for the rest.
        rest = Place(self.session, self.parent, self.marker, sentry)
        rest.twins = twins
        view.janitor.remove_soon(rest)
        return True

    def finish(self) -> None:
        """Record that it is gone, or that the janitor has given up."""
        Place.finish(self)
        self.view.leave(self)


class QueueView:
    """One queue, as one session sees it while it has contenders there."""

    def __init__(self, queues: "Queues", session: Session, parent: str, *, sweeps: bool) -> None:
        self._queues, self._calls, self.janitor = queues, queues.calls, queues.janitor
        self.session, self.parent = session, parent
        self.sweeps = sweeps
        self.places: dict[QueuePlace, None] = {}
        self.staying: dict[QueuePlace, None] = {}
        """The places that a listing has shown, and whose release has not begun."""
        self._covered: set[QueuePlace] = set()
        """The holders that rely on the watch of the listing (rule 2)."""
        self._is_at_front = False
        """Whether a place holds or is about to, so that strays are this client's concern."""
        self._changes = self._calls.watches.wait_for(parent, WatcherType.CHILDREN)
        self._changes.then = self._on_change
        self._has_watch = False
        self._is_current = False
        self._is_excused = False
        self._answers = 0
        self._reply: Reply | None = None
        """The latest listing, until somebody needs it decoded."""
        self._latest = _NO_LISTING
        self._cleaned: Listing | None = None
        self._czxid = 0
        self._next_number: int | None = None
        self._patrolling: trio.CancelScope | None = None
        self._is_resting = False
        """Whether a timer will start the patrol."""
        self._lock: trio.Lock | None = None

    @property
    def _looking(self) -> trio.Lock:
        """Held while a contender lists or sweeps for all. Most views never need it."""
        self._lock = self._lock or trio.Lock()
        return self._lock

    def question(self, *, is_busy: bool = False) -> Pending:
        """Return the request for a listing. In a busy queue, a watch would only fire at once."""
        self._has_watch = not is_busy
        watch = not is_busy and self._calls.watches.arms(self.parent, WatcherType.CHILDREN)
        request = GetChildren2Request(self.parent, watch)
        return Pending(OpCode.GET_CHILDREN2, request, partial(self._on_listing, is_busy))

    def listed(self, *, again: bool, is_busy: bool = False) -> Steps[Listing]:
        """Take the steps of `listing`."""
        if again and len(self.places) == 1:  # no other contender could share the reply
            yield from self._calls.reading([self.question(is_busy=is_busy)], self.session)
            again = False
        if not again and self._decoded() is self._cleaned:
            return self._latest
        listing: Listing = yield partial(self.listing, again=again, is_busy=is_busy)
        return listing

    async def listing(self, *, again: bool, is_busy: bool = False) -> Listing:
        """Return the latest listing, without strays. again: it must arrive after this call."""
        answers = self._answers
        async with self._looking:
            while True:
                if again and self._answers == answers:
                    await self._calls.read_all([self.question(is_busy=is_busy)], self.session)
                listing = self._decoded()
                if listing is self._cleaned or await self._clean(listing):
                    self._cleaned = listing
                    return listing
                again, answers = True, self._answers

    async def marked(self, marker: str) -> list[str]:
        """Return the names with a marker, from a listing that arrives after this call."""
        answers = self._answers
        async with self._looking:
            if self._answers == answers:
                await self._calls.read_all([self.question()], self.session)
        return list(self._decoded().marked(marker))

    def follows_on(self, place: QueuePlace, czxid: int) -> bool:
        """Whether the latest listing has all contenders ahead of a new place (rule 3).

        czxid: that of the parent after the place was created. The parent may be a new one.
        """
        self._decoded()
        return czxid == self._czxid and place.contender.number == self._next_number

    def stay(self, place: QueuePlace) -> None:
        """Record that all contenders ahead of a place are known."""
        if place not in self.staying:
            self.staying[place] = None
            self._next_number = place.contender.number + len(place.paths)

    def come_to_front(self) -> None:
        """Record that a place holds, or will be the next or the one after."""
        self._is_at_front = True
        self._plan_patrol()

    def excuse_change(self) -> None:
        """Record that a blocker's znode has just been deleted, which explains the next event."""
        self._is_excused = self._is_current

    def cover(self, place: QueuePlace) -> None:
        """Spare a new holder the watches on its znodes for as long as rule 2 allows."""
        if place.presence.is_blind and self._is_current and place.is_in(self._decoded()):
            place.presence.is_blind = False
            self._covered.add(place)

    @property
    def has_changed(self) -> bool:
        """Whether the watch of the latest listing has fired."""
        return self._has_watch and not self._is_current

    @property
    def may_have_strays(self) -> bool:
        """Whether the client has heard of a change that may be the arrival of a stray."""
        return self._decoded() is not self._cleaned or not (self._is_current or self._is_excused)

    def heir_of(self, place: QueuePlace) -> str | None:
        """Return the path of a place's heir, as of the latest listing."""
        listing = self._cleaned
        if listing is None or not listing.queue or listing.queue[-1].name == place.name:
            return None
        own = {each.name for each in self.places}
        for each in listing.behind(place.contender):
            if each.name.startswith(SWEEPS) and each.name not in own:
                return f"{self.parent}/{each.name}"
        return None

    def begin_leaving(self, place: QueuePlace) -> None:
        """Record that the release of a place has begun."""
        self.staying.pop(place, None)
        self._covered.discard(place)
        if not self.staying:
            self._is_at_front = False
            if self._patrolling is not None:
                self._patrolling.cancel()
                self._patrolling = None

    def leave(self, place: QueuePlace) -> None:
        """Forget a place. The view ends with its last one."""
        self.begin_leaving(place)
        del self.places[place]
        if not self.places:
            self._calls.watches.forget(self._changes)
            self._changes.then = None  # or only the garbage collector would free the view
            self._queues.forget(self)
            if self._is_resting:
                self.janitor.timers.discard(self._start_patrol)

    def _on_listing(self, is_busy: bool, reply: Reply) -> None:  # noqa: FBT001
        if reply.error in (0, NoNode.code):
            if not (is_busy or self._has_watch):  # a reconnect has cleared the record
                self._calls.watches.arms(self.parent, WatcherType.CHILDREN)
            self._answers += 1
            self._reply = reply
            self._is_excused = False
            was_current = self._is_current  # by an earlier watch, which still stands
            self._is_current = was_current or (self._has_watch and not (is_busy or reply.error))
            if self._is_current:
                self._changes.lower_flag()

    def _on_change(self, event: EventType | None) -> None:
        if event is None:  # the watch is lost, also that of a listing in flight
            self._has_watch = self._is_excused = False
        self._is_current = False
        while self._covered:
            self._covered.pop().presence.go_blind()
        self._plan_patrol()

    def _decoded(self) -> Listing:
        if (reply := self._reply) is not None:
            self._reply = None
            names, czxid, pzxid = ([], 0, 0) if reply.error else read_children(reply.body)
            if czxid != self._czxid:
                self._czxid, self._next_number = czxid, None
            listing = self._latest = Listing(names)
            if not reply.error:
                listing.zxid = pzxid
            if listing.is_all_ours or not self._needs_cleaning(listing):
                self._cleaned = listing
        return self._latest

    def _needs_cleaning(self, listing: Listing) -> bool:
        is_suspect = self.sweeps and go_strays.are_possible(listing)
        return is_suspect or any(map(is_doubtful, listing.foreign))

    async def _clean(self, listing: Listing) -> bool:
        """Take all that is no contender out of a listing; return False if it is outdated."""
        listing.leave_out(await persistent_among(self._calls, self.parent, listing, self.session))
        listed = [each for each in self.places if each.path and each.is_in(listing)]
        if not (self.sweeps and listed and go_strays.are_possible(listing)):
            return True
        first = min(listed, key=lambda each: each.contender)
        return await go_strays.Sweep(self._calls, first, first.contender).run(listing)

    @property
    def _needs_patrol(self) -> bool:
        return self.sweeps and self._is_at_front and not (self._is_current or self._patrolling)

    def _plan_patrol(self) -> None:
        if self._needs_patrol:
            if not (self.staying and self.heir_of(next(reversed(self.staying)))):
                self._start_patrol()
            elif not self._is_resting:
                self._is_resting = True
                self.janitor.timers.add(trio.current_time() + REST_SECONDS, self._start_patrol)

    def _start_patrol(self) -> None:
        """Start the patrol, if this client still has to look out for strays."""
        self._is_resting = False
        if self._needs_patrol:
            self._patrolling = trio.CancelScope()
            self._queues.nursery.start_soon(self._patrol, self._patrolling)

    async def _patrol(self, scope: trio.CancelScope) -> None:
        """Delete strays as they come: a holder that is killed cannot do it at its release."""
        with scope, suppress(ClientClosed, ZooKeeperError):
            while self.staying:
                if heir := self.heir_of(next(reversed(self.staying))):
                    await trio.sleep(PAUSE_SECONDS)
                    with WatchSet(self._calls.watches) as watched:
                        watched.expect(heir, WatcherType.DATA)
                        if await self._calls.exists(heir, watch=True, session=self.session):
                            await watched.wait()
                elif self._is_current and self._decoded() is self._cleaned:
                    await self._changes.wait()
                listing = await self.listing(again=True)
                if not 0 < len(listing.queue) <= FEW or go_strays.SHIELD in listing.names:
                    await trio.sleep(max(PAUSE_SECONDS, len(listing.queue) / PATROLLED_PER_SECOND))


async def persistent_among(
    calls: Calls, parent: str, listing: Listing, session: Session | None
) -> set[str]:
    """Return the names that only look like those of contenders, such as "block-0000000007"."""
    asked = {
        each.name: Pending(OpCode.EXISTS, ExistsRequest(f"{parent}/{each.name}", watch=False))
        for each in filter(is_doubtful, listing.foreign)
    }
    await calls.read_all(list(asked.values()), session)
    return {
        name
        for name, each in asked.items()
        if each.error or not read_stat(each.reply.body).ephemeral_owner
    }


class Queues:
    """The views of one client."""

    def __init__(self, calls: Calls, nursery: trio.Nursery, janitor: Janitor) -> None:
        self.calls, self.nursery, self.janitor = calls, nursery, janitor
        self._views: dict[tuple[Session, str, bool], QueueView] = {}
        self._known: set[str] = set()
        self._known_until = 0.0
        self.busy: str | None = None
        """The queue in which this client's latest join has found a long wait."""

    def new_place(
        self, session: Session, parent: str, marker: str, kind: Kind, *, sweeps: bool
    ) -> QueuePlace:
        """Return a place that is about to join a queue. It must be given to the janitor later."""
        key = session, parent, sweeps
        if (view := self._views.get(key)) is None:
            view = self._views[key] = QueueView(self, session, parent, sweeps=sweeps)
        place = QueuePlace(view, marker, kind)
        view.places[place] = None
        return place

    def forget(self, view: QueueView) -> None:
        """Drop a view that has no place left."""
        del self._views[view.session, view.parent, view.sweeps]

    def count(self, session: Session, parent: str, *, sweeps: bool) -> int:
        """Return how many places this client has in a queue."""
        view = self._views.get((session, parent, sweeps))
        return 0 if view is None else len(view.places)

    def may_be_missing(self, parent: str) -> bool:
        """Whether a join should bring the create of its parent along. Records the join."""
        if (now := trio.current_time()) > self._known_until:
            self._known, self._known_until = set(), now + KNOWN_SECONDS
        is_new = parent not in self._known
        self._known.add(parent)
        return is_new
