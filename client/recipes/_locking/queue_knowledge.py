"""What one client knows of one queue. All its contenders at that path share the knowledge.

1. Replies and events arrive in the server's order. So the latest listing is at least as new as any
   that a contender has asked for, and one listing serves all contenders that need one.
2. A listing sets a watch, unless the queue is known to be busy. Until that watch fires, the queue
   is as listed: a holder need not watch its own znodes, and no stray of Go's has come.
3. Each new child raises the parent's sequence number. If a reader's number follows directly on
   those of the client's previous contender, nobody has joined in between, and it needs no listing.
4. The client's last contender to leave makes sure that strays are deleted (see `go_strays`). If it
   knows a *sweeper*, a contender behind it that deletes strays too, it leaves them to that one. The
   release checks that the sweeper still exists. Otherwise, if the queue may have changed, it swaps
   its znode for a *stand-in* and lists the queue. The stand-in blocks no contender of ours, and
   makes Go fail until the sweep is done. Either way the lock passes with the first round trip.
   A waiter that withdraws leaves the strays to its witness, if that is another client's sweeper.
5. Each listing tells the client's line whether other clients are in the queue: see `line_bound`.
"""

from functools import partial
from typing import Final

import trio

from coord.client._network.pipeline import Pending
from coord.client._session.watch_registry import WatchRegistry
from coord.client.recipes._locking import go_strays
from coord.client.recipes._locking.contender_requests import read_children
from coord.client.recipes._locking.leftovers import Place
from coord.client.recipes._locking.local_waiters import Line
from coord.client.recipes._locking.order import Listing
from coord.client.session import Session
from coord.wire.connection import Reply
from coord.wire.errors import NoNode
from coord.wire.locks.names import SWEEPS, is_doubtful, number_of
from coord.wire.numbers import EventType, OpCode, WatcherType
from coord.wire.requests import GetChildren2Request

_NO_LISTING: Final = Listing(())


def _name_of(place: Place) -> str:
    return place.path.rpartition("/")[2]


class QueueKnowledge:
    """One queue, as one session sees it while it has contenders there. `QueueView` acts on it."""

    def __init__(
        self, watches: WatchRegistry, session: Session, parent: str, *, sweeps: bool
    ) -> None:
        self._watches = watches
        self.session = session
        self.parent = parent
        self.sweeps = sweeps
        self.line: Line | None = None
        self.places: dict[Place, None] = {}
        self.staying: dict[Place, None] = {}
        """The places that have joined, and whose release has not begun."""
        self.withdrawing: set[Place] = set()
        """Those of `staying` whose withdrawal is under way. They will probably be gone."""
        self._covered: set[Place] = set()
        """The holders that rely on the watch of the listing (rule 2)."""
        self._is_at_front = False
        """Whether this client holds the lock or is about to, and so must delete the znodes that
        failed Go clients leave behind."""
        self._changes = self._watches.wait_for(parent, WatcherType.CHILDREN)
        self._changes.then = self._on_change
        self._has_watch = False
        self._is_current = False
        self._is_excused = False
        self._answers = 0
        self._reply: Reply | None = None
        """The latest listing, until somebody needs it decoded."""
        self._listed_bytes = 0
        self.expected_bytes = 0
        """The probable size of the next listing."""
        self._listed_places: list[Place] = []
        """The places when the latest listing arrived. Some may leave before it is decoded."""
        self._latest = _NO_LISTING
        self._cleaned: Listing | None = None
        self._czxid = 0
        self._next_number: int | None = None
        self._patrolling: trio.CancelScope | None = None

    def question(self, *, is_busy: bool = False) -> Pending:
        """Return the request for a listing. In a busy queue, a watch would only fire at once."""
        self._has_watch = not is_busy
        watch = not is_busy and self._watches.arms(self.parent, WatcherType.CHILDREN)
        request = GetChildren2Request(self.parent, watch)
        return Pending(OpCode.GET_CHILDREN2, request, partial(self._on_listing, is_busy))

    def follows_on(self, place: Place, czxid: int) -> bool:
        """Whether the latest listing has all contenders ahead of a new place (rule 3).

        czxid: that of the parent after the place was created. The parent may be a new one.
        """
        self._decoded()
        return czxid == self._czxid and number_of(place.path) == self._next_number

    def note_children(self, count: int, place: Place) -> None:
        """Estimate a listing of `count` names. New names count as the longest of this place."""
        name_bytes = 4 + max(map(len, place.paths)) - len(self.parent)
        self.expected_bytes = self._listed_bytes + (count - len(self._decoded().names)) * name_bytes

    def stay_unlisted(self, place: Place) -> None:
        """Record our contender as queued behind unknown ones. No reader follows on it (rule 3)."""
        self.staying[place] = None

    def stay(self, place: Place) -> None:
        """Record our contender as queued, once all contenders ahead of it are known."""
        if place not in self.staying:
            self.staying[place] = None
            self._next_number = number_of(place.path) + 1 + len(place.twins)

    def come_to_front(self) -> None:
        """Start checking for znodes left by failed Go clients, as our contender is nearly first."""
        self._is_at_front = True
        self._plan_patrol()

    def excuse_change(self) -> None:
        """Assume that the next child event is a predecessor's release, not a new Go znode."""
        self._is_excused = self._is_current

    def cover(self, place: Place) -> None:
        """Let a new holder rely on the parent's child watch, instead of watching its own znodes."""
        if (
            place.presence.is_blind
            and self._is_current
            and self._decoded().has_all(self.parent, place.path, place.twins)
        ):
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

    def clean_listing(self) -> Listing | None:
        """Return the latest listing, unless it may have strays or names that are no contenders."""
        return self._latest if self._decoded() is self._cleaned else None

    def sweeper_behind(self, place: Place) -> str | None:
        """Return another client's contender behind `place` that also cleans up after Go clients."""
        listing = self._cleaned
        if listing is None or not listing.queue or listing.queue[-1].name == _name_of(place):
            return None
        own = {_name_of(each) for each in self.places}
        for each in listing.behind(number_of(place.path)):
            if each.name.startswith(SWEEPS) and each.name not in own:
                return f"{self.parent}/{each.name}"
        return None

    @property
    def will_stay(self) -> bool:
        """Whether this client has a contender left that is neither leaving nor withdrawing."""
        return len(self.staying) > len(self.withdrawing)

    def must_sweep_despite(self, witness: str) -> bool:
        """Whether a waiter that leaves while `witness` exists has to look for strays (rule 4)."""
        if not self.sweeps or self.will_stay:
            return False
        is_own = any(each.path == witness for each in self.places)
        return is_own or not witness.rpartition("/")[2].startswith(SWEEPS)

    def begin_leaving(self, place: Place) -> None:
        """Stop counting a contender as queued. After the last one, stop the cleanup task."""
        self.staying.pop(place, None)
        self.withdrawing.discard(place)
        self._covered.discard(place)
        if not self.staying:
            self._is_at_front = False
            if self._patrolling is not None:
                self._patrolling.cancel()
                self._patrolling = None

    def leave(self, place: Place) -> None:
        """Forget a place. The view ends with its last one."""
        self.begin_leaving(place)
        del self.places[place]
        if not self.places:
            self._watches.forget(self._changes)
            self._changes.then = None  # or only the garbage collector would free the view
            self._listed_places.clear()
            self._end()

    def _on_listing(self, is_busy: bool, reply: Reply) -> None:  # noqa: FBT001
        if reply.error in (0, NoNode.code):
            if not (is_busy or self._has_watch):  # a reconnect has cleared the record
                self._watches.arms(self.parent, WatcherType.CHILDREN)
            self._answers += 1
            self._reply = reply
            self._listed_bytes = self.expected_bytes = len(reply.body)
            self._listed_places = list(self.places)
            self._is_excused = False
            was_current = self._is_current  # by an earlier watch, which still stands
            self._is_current = was_current or (self._has_watch and not (is_busy or reply.error))
            if self._is_current:
                self._changes.lower_flag()

    def _on_change(self, event: EventType | None) -> None:
        if event is None:  # the watch is lost, also that of a listing in flight
            self._has_watch = self._is_excused = False
        elif (
            self.line is not None and not self.sweeps and len(self.places) == len(self.staying) == 1
        ):
            self.line.bound.note_change()  # in this layout no patrol lists the queue
            self.line.move_up()
        self._is_current = False
        while self._covered:
            self._covered.pop().presence.go_blind()
        self._plan_patrol()

    def _decoded(self) -> Listing:
        if (reply := self._reply) is not None:
            self._reply = None
            names, czxid, pzxid = ([], 0, 0) if reply.error else read_children(reply.body)
            if czxid != self._czxid:
                self._czxid = czxid
                self._next_number = None
            listing = self._latest = Listing(names)
            if not reply.error:
                listing.zxid = pzxid
            if listing.is_all_ours or not self._needs_cleaning(listing):
                self._note_clean(listing)
        return self._latest

    def _note_clean(self, listing: Listing) -> None:
        """Record a listing whose queue has only real contenders, and tell the line (rule 5)."""
        if listing is not self._cleaned and self.line is not None:
            self.line.bound.note_listing(self._listed_bytes, is_shared=self._has_others(listing))
            self.line.move_up()
        self._cleaned = listing

    def _has_others(self, listing: Listing) -> bool:
        count = len(listing.queue)
        if count > len(self._listed_places):
            return True
        return count > 1 and not listing.has_only({each.marker for each in self._listed_places})

    def _needs_cleaning(self, listing: Listing) -> bool:
        is_suspect = self.sweeps and go_strays.are_possible(listing)
        return is_suspect or any(map(is_doubtful, listing.foreign))

    @property
    def _needs_patrol(self) -> bool:
        return self.sweeps and self._is_at_front and not (self._is_current or self._patrolling)

    def _plan_patrol(self) -> None:
        if self._needs_patrol:
            self._want_patrol()

    def _want_patrol(self) -> None:
        """Have a task look out for strays, now or soon."""
        raise NotImplementedError

    def _end(self) -> None:
        """Called when the last place has left."""
        raise NotImplementedError
