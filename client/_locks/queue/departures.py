"""Decides when a gateway refuses its callers at a lock, and when it withdraws their waiters.

A *take* is an HTTP request that waits for the lock. Its waiter is *live* while the take is open.
The caller *departs* when the take is refused or its connection closes. The waiter then stays in the
queue for some seconds, because the caller may ask again. Nobody may overtake that waiter, since
another gateway could be granting it. So each gateway watches the head of the queue, in *rounds* of
one round trip each:

1. While the lock has a holder, every waiter keeps its place. A take whose `wait` has ended is
   refused by the next round, which names the holder.
2. While the lock is free, the gateway's first live waiter *lingers*: it is not refused when its
   `wait` ends, but only when `ALLOWANCE_SHARE` of its caller's timeout has passed too.
3. When the lock has been free for `FREE_SECONDS`, each round withdraws all departed waiters ahead
   of the gateway's first live waiter. It withdraws those behind after `RETURN_SECONDS`.
4. Each round at a free lock ends with a listing. A live waiter that heads it asks for the grant.

Why a free lock is granted at any rate of callers, with any number of gateways. Let the holder leave
at time 0, and let a round trip take r:

a. A gateway refuses a take only after a round. A round that ends after r finds no holder, so from
   r on, rule 2 holds at every gateway.
b. Let W be the oldest waiter that is live at r. It is the first at its gateway, so it stays. Later
   callers join behind it. Each waiter ahead of W has departed, and is ahead of its own gateway's
   first live waiter.
c. A gateway with such a waiter watches the holder, and pauses for `POLL_SECONDS` at most. So it
   counts the lock as free by r + `POLL_SECONDS`.
d. By rule 3, it withdraws all those waiters in one round, which begins at most r + `POLL_SECONDS`
   after `FREE_SECONDS` have passed. No gateway waits for another, however many waiters there are.
e. That round takes r. W's gateway needs one more to see the result, and the grant takes r.

So W holds the lock after about 5 r + 0.5 s: 1.5 s if r is 200 ms. This needs a `ttl` that lets W
linger for so long. Without rule 2, W would have only the gap between two callers for all of this.

Mutual exclusion does not depend on these rules. The servers reject the withdrawal of a waiter that
has got the lock, or whose caller has asked again.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import attrs
import trio

from coord.base.frozen import define, frozen
from coord.base.wire.errors import SessionExpired, ThrottledOp, ZooKeeperError
from coord.base.wire.locks.holders import has_left, holds_when_first, is_reserved
from coord.base.wire.numbers import OpCode, WatcherType
from coord.base.wire.requests import GetChildren2Request, GetDataRequest
from coord.base.wire.reservations import (
    ChangeReservationRequest,
    GetReservationRequest,
    owner_named,
)
from coord.client._base.errors import ClientClosed
from coord.client._base.znodes import read_znode
from coord.client._connection.pipeline import Pending
from coord.client._locks.queue.order import Listing
from coord.client._locks.queue.queue_view import persistent_among
from coord.client._requests.calls import Calls
from coord.client._session.watch_registry import Waiter

FREE_SECONDS: Final = 0.3
RETURN_SECONDS: Final = 0.5
POLL_SECONDS: Final = 0.1
"""The pause between two listings of a lock that is free, or that changes hands quickly."""
FORGET_SECONDS: Final = 5.0
"""How often to list a held lock's queue, to stop tracking abandoned waiters past their TTL."""
ALLOWANCE_SHARE: Final = 0.8
"""The share of `allowance_of` that a late answer may use. The rest is for the caller's network."""


def allowance_of(ttl: float) -> float:
    """Return how long after its `wait` the manual's Go and Node clients still await an answer.

    Programs have copied those files, so this limit cannot grow.
    """
    return min(3.0, ttl / 5)


@frozen
class Holder:
    """The first contender of a lock that is held."""

    token: int
    data: bytes
    seconds_left: float | None
    """None unless it is a reservation."""


@frozen
class Refused:
    """The outcome of a take whose `wait` has ended."""

    holder: Holder | None
    """None if the lock was free."""


@define(eq=False)
class OpenTake:
    """A take whose waiter is in the queue. `Departures` ends its wait by cancelling `scope`."""

    token: int
    znode: str
    until: float
    """When its `wait` ends."""
    ttl: float
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    has_turn: bool = False
    """Whether a listing has shown its waiter at the head of the queue."""
    refusal: Refused | None = None
    """Its outcome unless it has its turn; None if the queue cannot be read."""

    @property
    def is_live(self) -> bool:
        """Whether it may still get the lock."""
        return self.has_turn or not self.scope.cancel_called


@frozen
class Departed:
    """An entry in a lock's queue whose HTTP caller has timed out or disconnected."""

    withdrawal: ChangeReservationRequest
    """It names the waiter's request count when its caller left. A later request voids it."""
    at: float


class Departures:
    """The open takes and the departed waiters of one gateway at one lock."""

    def __init__(self, calls: Calls, path: str) -> None:
        self._calls = calls
        self._path = path
        self._takes: set[OpenTake] = set()
        self._departed: dict[str, Departed] = {}
        """The abandoned waiters, by the paths of their znodes."""
        self._head: Waiter | None = None
        """The watch on the first contender. Its flag is raised until a round has read it."""
        self._holder: Holder | None = None
        self._free_since = math.inf
        self._list_at = -math.inf
        """When the next listing is due, even if the lock stays held."""
        self._pause = trio.CancelScope()

    @contextmanager
    def serving(self, take: OpenTake) -> Iterator[None]:
        """Count a take as open during the block."""
        self._takes.add(take)
        self._pause.deadline = min(self._pause.deadline, take.until)
        try:
            yield
        finally:
            self._takes.remove(take)
            if not (self._takes or self._departed):
                self._pause.cancel()

    def add(self, znode: str, waiter: Departed) -> None:
        """Record that a waiter's caller has left, unless a later request is recorded already."""
        if waiter.withdrawal.block >= self._departed.get(znode, waiter).withdrawal.block:
            self._departed[znode] = waiter
        if self._holder is None:
            self._pause.cancel()

    def discard(self, znode: str) -> None:
        """Forget a waiter whose caller has asked again."""
        self._departed.pop(znode, None)

    async def run(self) -> None:
        """Follow the rules until no open take and no departed waiter is left."""
        try:
            while self._takes or self._departed:
                self._pause = trio.CancelScope()
                if self._departed or self._is_free or self._overdue():
                    await self._serve_round()
                else:
                    self._forget_queue()
                    with self._until_next_timeout():
                        await trio.sleep_forever()
        finally:
            self._forget_queue()

    @property
    def _is_free(self) -> bool:
        """Whether the last contender that was read did not hold the lock, or had left."""
        return self._free_since < math.inf

    def _overdue(self) -> list[OpenTake]:
        now = trio.current_time()
        return [each for each in self._takes if each.until <= now and not each.scope.cancel_called]

    def _first_live_token(self) -> float:
        return min((each.token for each in self._takes if each.is_live), default=math.inf)

    def _forget_queue(self) -> None:
        self._watch("")
        self._free_since = math.inf

    def _watch(self, head: str) -> None:
        if self._head is not None:
            self._calls.watches.leave(self._head)
        self._head = self._calls.watches.wait_for(head, WatcherType.DATA) if head else None
        self._holder = None

    def _until_next_timeout(self) -> trio.CancelScope:
        """Return the scope for a pause, which ends when the `wait` of another take does."""
        undecided = (each for each in self._takes if each.scope.deadline == math.inf)
        times = (each.until for each in undecided if not each.scope.cancel_called)
        self._pause.deadline = min(times, default=math.inf)
        return self._pause

    async def _serve_round(self) -> None:
        began = trio.current_time()
        try:
            with suppress(SessionExpired):
                await self._exchange()
        except ZooKeeperError, ClientClosed:  # without access, the waiters just expire
            self._departed.clear()
            self._forget_queue()
            for take in self._overdue():
                take.scope.cancel()
            return
        self._answer_overdue(trio.current_time() - began)
        head = self._head
        if self._holder is not None and head is not None:
            with self._until_next_timeout(), trio.move_on_at(self._list_at):
                await trio.sleep(POLL_SECONDS)
                await head.wait()
        elif self._is_free:
            with self._until_next_timeout(), trio.move_on_after(POLL_SECONDS):
                await (trio.Event() if head is None else head).wait()

    def _answer_overdue(self, round_trip: float) -> None:
        """Refuse the takes whose `wait` has ended, or let one linger: rules 1 and 2."""
        if self._holder is None and not self._is_free:
            return  # the next round will tell
        first = self._first_live_token()
        for take in self._overdue():
            take.refusal = Refused(self._holder)
            if self._is_free and take.token == first:
                late = allowance_of(take.ttl) * ALLOWANCE_SHARE - round_trip  # for the grant
                take.scope.deadline = take.until + late
            else:
                take.scope.cancel()

    async def _exchange(self) -> None:
        """Send the withdrawals that are due, read the head, and list the queue: one round trip."""
        began = trio.current_time()
        head = self._head
        due = self._due_withdrawals()
        writes = [Pending(OpCode.CHANGE_RESERVATION, each.withdrawal) for each in due.values()]
        must_list = head is None or self._is_free or began >= self._list_at
        must_list = must_list or bool(self._holder and head and head.is_raised)
        children = Pending(OpCode.GET_CHILDREN2, GetChildren2Request(self._path, watch=False))
        head_reads = [] if head is None else self._reads_of(head)
        reads = [*head_reads, children] if must_list else head_reads
        known = set(self._departed)  # waiters that depart later may be missing from the listing
        await self._calls.exchange_all([*writes, *reads])
        await self._calls.read_again(reads, None)
        for (znode, waiter), write in zip(due.items(), writes, strict=True):
            is_answered = not write.is_lost and write.error != ThrottledOp.code
            if is_answered and self._departed.get(znode) is waiter:
                self.discard(znode)
        if head_reads:
            self._holder = self._holder_in(*head_reads)
            self._free_since = math.inf if self._holder else min(self._free_since, began)
            if self._holder is None and not must_list and head is not None:
                head.raise_flag()  # list at once
        if must_list:
            await self._note_listing(children, known, began)

    def _due_withdrawals(self) -> dict[str, Departed]:
        """Return the departed waiters that rule 3 withdraws now."""
        now = trio.current_time()
        if now < self._free_since + FREE_SECONDS:
            return {}
        first = self._first_live_token()
        live = {each.znode for each in self._takes if each.is_live}
        return {
            znode: each
            for znode, each in self._departed.items()
            if znode not in live
            and (each.withdrawal.token < first or each.at + RETURN_SECONDS <= now)
        }

    def _reads_of(self, head: Waiter) -> list[Pending]:
        """Return the requests that watch the first contender and tell whether it holds the lock."""
        head.lower_flag()
        watch = self._calls.watches.arms(head.path, WatcherType.DATA)
        reads = [Pending(OpCode.GET_DATA, GetDataRequest(head.path, watch))]
        if owner := owner_named(head.path):
            reads.append(Pending(OpCode.GET_RESERVATION, GetReservationRequest(self._path, owner)))
        return reads

    def _holder_in(self, data: Pending, reservation: Pending | None = None) -> Holder | None:
        if data.error or (reservation is not None and reservation.error):
            return None
        znode = read_znode(data.reply.body)
        token = znode.stat.czxid
        if reservation is None or not is_reserved(data.path, znode.stat.ephemeral_owner):
            return Holder(token, znode.data, None)
        reply = reservation.decoded(None, self._calls.user_path)
        if has_left(reply, token) or not holds_when_first(reply.stage):
            return None
        return Holder(token, znode.data, reply.left_ms / 1000)

    async def _note_listing(self, children: Pending, known: set[str], began: float) -> None:
        """Forget the departed waiters that have gone, follow the head, and apply rule 4."""
        names = [] if children.error else children.decoded(None, self._calls.user_path).children
        listing = Listing(names)
        listing.leave_out(await persistent_among(self._calls, self._path, listing, None))
        self._list_at = began + FORGET_SECONDS
        queue = [f"{self._path}/{each.name}" for each in listing.queue]
        for znode in known.difference(queue):
            self.discard(znode)
        head = queue[0] if queue else ""
        if self._head is None or head != self._head.path:
            self._watch(head)
        if not head:
            self._free_since = min(self._free_since, began)
        elif not owner_named(head):  # it needs no grant, so it holds the lock
            self._free_since = math.inf
        elif not listing.others:  # or the waiter must check
            for take in self._takes:
                if take.znode == head and take.is_live:
                    take.has_turn = True
                    take.scope.cancel()
