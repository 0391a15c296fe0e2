"""A client's contenders in one lock's queue, and the listing that they share.

1. Replies and events arrive in the server's order. So the latest listing is at least as new as any
   that a contender has asked for, and one listing serves all contenders that need one.
2. A listing sets a watch, unless the queue is known to be busy. Until that watch fires, the queue
   is as listed: a holder need not watch its own znodes.
3. Each new child raises the parent's sequence number. If a reader's number follows directly on
   those of the client's previous contender, nobody has joined in between, and it needs no listing.
4. Each listing tells the local queue whether other clients contend too: see `writer_limit`.
"""

from functools import partial
from typing import Final

import trio

from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoNode
from coord.base.wire.locks.names import Contender, Kind, contender_named, is_doubtful, number_of
from coord.base.wire.numbers import EventType, OpCode, WatcherType
from coord.base.wire.requests import DeleteRequest, ExistsRequest, GetChildren2Request
from coord.client._base.session import Session
from coord.client._base.znodes import read_stat
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.contender_requests import deletes, is_applied, read_children
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.layouts import Layout
from coord.client._locks.queue.local_waiters import LocalQueue
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._requests.calls import ANSWERS, Calls
from coord.client._requests.steps import Flag, Steps
from coord.client._requests.waiting import StillTaken, note_wait

FEW: Final = 8
"""With more contenders than this a listing is long: a client avoids asking for one each time."""

_NO_LISTING: Final = Listing(())

Views = dict[tuple[Session, str], "QueueView"]
"""The views of one client, by their session and path."""


class OwnContender(OwnZnode):
    """A contender of this client."""

    def __init__(self, view: QueueView, marker: str, kind: Kind) -> None:
        OwnZnode.__init__(self, view.session, view.parent, marker)
        self.view = view
        self.kind: Kind = kind
        self.layout: Layout | None = None
        """How its znodes are named, once they exist."""
        self._was_janitor_idle = view.janitor.is_idle
        """Whether this client had no deletes pending when the contender joined. If so, changes of
        the queue come from other clients."""

    @property
    def contender(self) -> Contender:
        """The contender as a listing shows it."""
        return contender_named(self.path[len(self.parent) + 1 :], self.kind)

    @property
    def has_seen_change(self) -> bool:
        """Whether another client has changed the queue since the latest listing."""
        return self._was_janitor_idle and self.view.has_changed

    def is_in(self, listing: Listing) -> bool:
        """Whether a listing has its znode and all its twins."""
        return listing.has_all(self.parent, self.path, self.twins)

    def own_writers_ahead(self, count: int) -> list[Contender]:
        """Return the client's `count` latest writers ahead that have the same layout, or fewer."""
        found: list[Contender] = []
        for each in reversed(self.view.own_contenders):
            # Only the token tells the order: a create that was lost is repeated behind later ones.
            is_ahead = each.token < self.token and not each.is_unwanted
            if is_ahead and isinstance(each, OwnContender) and self._is_like(each):
                found.append(each.contender)
                if len(found) == count:
                    break
        return found

    def _is_like(self, other: OwnContender) -> bool:
        return other.kind == self.kind and other.layout == self.layout

    def usual_delete(self) -> Pending | None:
        """Return one request that releases the lock; None if the release needs more than that."""
        if self not in self.view.staying:
            return None
        self.view.begin_leaving(self)
        if self.twins:
            return deletes(self.paths)
        return Pending(OpCode.DELETE, DeleteRequest(self.path, -1))

    async def take_away(self, calls: Calls) -> None:
        """Delete the contender's znodes; raise NoNode if they are gone."""
        self.view.begin_leaving(self)
        self.path = self.path or await self.find(calls)
        if self.path:
            await OwnZnode.take_away(self, calls)

    async def withdraw(self, calls: Calls, witness: str, *, may_list: bool) -> Listing:
        """Send the requests of `Queues.withdraw`. may_list: a listing may follow the delete."""
        behind = [self.view.question(is_busy=True)] if may_list else []
        delete = deletes(self.paths, witness)
        await calls.exchange_all([delete, *behind], self.session)
        if not is_applied(delete):
            return await self._stay_without(witness, is_listed=may_list and behind[0].error == 0)
        self.finish()
        raise StillTaken

    async def _stay_without(self, witness: str, *, is_listed: bool) -> Listing:
        """After a failed withdrawal, return a listing which shows that the witness has left."""
        self.view.withdrawing.discard(self)
        listing = await self.view.listing(again=not is_listed, is_busy=True)
        if witness.rpartition("/")[2] in listing.names:
            raise StillTaken  # the servers have refused for another reason
        return listing

    async def _marked(self, calls: Calls) -> list[str]:  # noqa: ARG002
        return await self.view.marked(self.marker)

    def leftover(self) -> OwnZnode:
        """Return a record that only deletes the znodes, and needs no view of the queue."""
        own = OwnZnode(self.session, self.parent, self.marker, self.path)
        own.twins, own.existence = self.twins, self.existence
        return own

    def finish(self) -> None:
        """End the release, and stop tracking this contender in the client's state of the queue."""
        OwnZnode.finish(self)
        self.view.leave(self)


class QueueView:
    """One queue, as one session sees it while it has contenders there."""

    def __init__(self, views: Views, janitor: Janitor, session: Session, parent: str) -> None:
        self._views = views
        self.janitor = janitor
        self._calls = janitor.calls
        self._sender = janitor.sender
        self._watches = janitor.sender.watches
        self.session = session
        self.parent = parent
        self.local_queue: LocalQueue | None = None
        self.own_contenders: dict[OwnZnode, None] = {}
        self.staying: dict[OwnZnode, None] = {}
        """The own contenders that have joined, and whose release has not begun."""
        self.withdrawing: set[OwnZnode] = set()
        """Those of `staying` whose withdrawal is under way. They will probably be gone."""
        self._covered: dict[OwnZnode, None] = {}
        """The holders that rely on the watch of the listing (rule 2)."""
        self._changes = self._watches.wait_for(parent, WatcherType.CHILDREN)
        self._changes.then = self._on_change
        self._has_watch = False
        self._is_current = False
        self._arrivals = 0
        """How many listings have arrived."""
        self._reply: Reply | None = None
        """The latest listing, until somebody needs it decoded."""
        self._listed_bytes = 0
        self.expected_bytes = 0
        """The probable size of the next listing."""
        self._listed_own: list[OwnZnode] = []
        """The own contenders at the arrival of the latest listing, which may be decoded later."""
        self._latest = _NO_LISTING
        self._cleaned: Listing | None = None
        self._czxid = 0
        self._next_number: int | None = None
        self._made_mutex: trio.Lock | None = None
        self._sharers: list[Flag] | None = None
        """The contenders that wait for the request of `_asking`; None while there is none."""

    # This client's contenders.

    def new_contender(self, marker: str, kind: Kind) -> OwnContender:
        """Return a contender that is about to join. It must be given to the janitor later."""
        own = OwnContender(self, marker, kind)
        self.own_contenders[own] = None
        self._sender.queued.add(own)
        return own

    def stay_unlisted(self, own: OwnZnode) -> None:
        """Record our contender as queued behind unknown ones. No reader follows on it (rule 3)."""
        self.staying[own] = None

    def stay(self, own: OwnZnode) -> None:
        """Record our contender as queued, once all contenders ahead of it are known."""
        if own not in self.staying:
            self.staying[own] = None
            self._next_number = number_of(own.path) + 1 + len(own.twins)

    def cover(self, own: OwnZnode) -> None:
        """Let a new holder rely on the parent's child watch, instead of watching its own znodes."""
        if (
            own.presence.is_blind
            and self._is_current
            and self._decoded().has_all(self.parent, own.path, own.twins)
        ):
            own.presence.is_blind = False
            self._covered[own] = None

    def begin_leaving(self, own: OwnZnode) -> None:
        """Stop counting a contender as queued."""
        self.staying.pop(own, None)
        self.withdrawing.discard(own)
        self._covered.pop(own, None)

    def leave(self, own: OwnZnode) -> None:
        """Forget an own contender. The view ends with its last one."""
        self.begin_leaving(own)
        del self.own_contenders[own]
        self._sender.queued.discard(own)
        if not self.own_contenders:
            self._watches.forget(self._changes)
            self._changes.then = None  # or only the garbage collector would free the view
            self._listed_own.clear()
            del self._views[self.session, self.parent]

    # What the latest listing shows.

    def follows_on(self, own: OwnZnode, czxid: int) -> bool:
        """Whether the latest listing has all contenders ahead of a new one (rule 3).

        czxid: that of the parent after `own` was created. The parent may be a new one.
        """
        self._decoded()
        return czxid == self._czxid and number_of(own.path) == self._next_number

    def note_children(self, count: int, own: OwnZnode) -> None:
        """Estimate a listing of `count` names. New names count as the longest of `own`."""
        name_bytes = 4 + max(map(len, own.paths)) - len(self.parent)
        self.expected_bytes = self._listed_bytes + (count - len(self._decoded().names)) * name_bytes

    @property
    def has_changed(self) -> bool:
        """Whether the watch of the latest listing has fired."""
        return self._has_watch and not self._is_current

    def clean_listing(self) -> Listing | None:
        """Return the latest listing, unless it may have names that are no contenders."""
        return self._latest if self._decoded() is self._cleaned else None

    def _on_listing(self, is_busy: bool, reply: Reply) -> None:  # noqa: FBT001
        if reply.error in (0, NoNode.code):
            if not (is_busy or self._has_watch):  # a reconnect has cleared the record
                self._watches.arms(self.parent, WatcherType.CHILDREN)
            self._arrivals += 1
            self._reply = reply
            self._listed_bytes = self.expected_bytes = len(reply.body)
            self._listed_own = list(self.own_contenders)
            was_current = self._is_current  # by an earlier watch, which still stands
            self._is_current = was_current or (self._has_watch and not (is_busy or reply.error))
            if self._is_current:
                self._changes.lower_flag()

    def _on_change(self, event: EventType | None) -> None:
        has_one_contender = len(self.own_contenders) == len(self.staying) == 1
        if event is not None and self.local_queue is not None and has_one_contender:
            self.local_queue.writer_limit.note_change()  # nobody will list the queue for rule 4
            self.local_queue.move_up()
        if event is None:  # the watch is lost, also that of a listing in flight
            self._has_watch = False
        self._is_current = False
        while self._covered:
            own, _ = self._covered.popitem()
            own.presence.go_blind()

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
            if listing.is_all_ours or not any(map(is_doubtful, listing.foreign)):
                self._note_clean(listing)
        return self._latest

    def _note_clean(self, listing: Listing) -> None:
        """Record a listing that has only real contenders, and tell the local queue (rule 4)."""
        if listing is not self._cleaned and self.local_queue is not None:
            self.local_queue.writer_limit.note_listing(
                self._listed_bytes, is_shared=self._has_others(listing)
            )
            self.local_queue.move_up()
        self._cleaned = listing

    def _has_others(self, listing: Listing) -> bool:
        count = len(listing.queue)
        if count > len(self._listed_own):
            return True
        return count > 1 and not listing.has_only({each.marker for each in self._listed_own})

    # Requests.

    def question(self, *, is_busy: bool = False) -> Pending:
        """Return the request for a listing. In a busy queue, a watch would only fire at once."""
        self._has_watch = not is_busy
        watch = not is_busy and self._watches.arms(self.parent, WatcherType.CHILDREN)
        request = GetChildren2Request(self.parent, watch)
        return Pending(OpCode.GET_CHILDREN2, request, partial(self._on_listing, is_busy))

    @property
    def _mutex(self) -> trio.Lock:
        """Held while a contender lists for all. Most views never need it."""
        self._made_mutex = self._made_mutex or trio.Lock()
        return self._made_mutex

    def exchanging(self, requests: list[Pending]) -> Steps[None]:
        """Send requests together and wait for their replies: `Calls.exchange_all` as steps."""
        if (connection := self._sender.ready_for(len(requests), self.session)) is not None:
            connection.post_together(requests)
            try:
                for each in reversed(requests):  # replies come in order, so one wait suffices
                    if not each.is_settled:
                        yield each
            except trio.Cancelled as cancelled:
                note_wait(
                    cancelled, f"a server to answer {len(requests)} requests", self._calls.loop
                )
                raise
            if requests[-1].error is not None and not requests[-1].is_lost:
                return
            # A request that the server has refused counts as unsent, even before lost ones.
            requests = [each for each in requests if each.is_unsent]
            for each in requests:
                each.renew()
        if requests:
            yield partial(self._calls.exchange_all, requests, self.session)

    def reading(self, reads: list[Pending]) -> Steps[None]:
        """Send reads together, and retry the lost ones: `Calls.read_all` as steps."""
        yield from self.exchanging(reads)
        if not all(each.error in ANSWERS for each in reads):
            yield partial(self._calls.read_again, reads, self.session)

    def listed(self, *, is_busy: bool = False) -> Steps[Listing]:
        """Return a new listing, as `listing` does, but usually without a task."""
        is_task_listing = self._made_mutex is not None and self._made_mutex.locked()
        if not is_task_listing:
            arrivals = self._arrivals
            while self._arrivals == arrivals:
                yield from self._asking(is_busy=is_busy)
            if (clean := self.clean_listing()) is not None:
                return clean
        listing: Listing = yield partial(self.listing, again=is_task_listing, is_busy=is_busy)
        return listing

    def _asking(self, *, is_busy: bool) -> Steps[None]:
        """Fetch a listing, or wait until the contender that does so has succeeded or given up."""
        if self._sharers is not None:
            self._sharers.append(ended := Flag())
            yield ended
            return
        sharers: list[Flag] = []
        self._sharers = sharers
        try:
            yield from self.reading([self.question(is_busy=is_busy)])
        finally:
            self._sharers = None
            for each in sharers:
                each.set()

    async def listing(self, *, again: bool, is_busy: bool = False) -> Listing:
        """Return the latest listing, cleaned. again: it must arrive after this call."""
        arrivals = self._arrivals
        await self._mutex.acquire()
        try:
            if again and self._arrivals == arrivals:
                await self._calls.read_all([self.question(is_busy=is_busy)], self.session)
            listing = self._decoded()
            if listing is not self._cleaned:
                others = await persistent_among(self._calls, self.parent, listing, self.session)
                listing.leave_out(others)
            self._note_clean(listing)
            return listing
        finally:
            self._mutex.release()

    async def marked(self, marker: str) -> list[str]:
        """Return the names with a marker, from a listing that arrives after this call."""
        arrivals = self._arrivals
        await self._mutex.acquire()
        try:
            if self._arrivals == arrivals:
                await self._calls.read_all([self.question()], self.session)
        finally:
            self._mutex.release()
        return list(self._decoded().marked(marker))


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
