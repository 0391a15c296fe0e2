"""Finds locks, elections and semaphores in the tree, by the names that recipes give their znodes.

This module reads the queues from a replica's store. `coord.base.wire.locks.states` decides who
holds a lock.
"""

import math
from bisect import bisect_right
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from itertools import accumulate
from typing import Final, NamedTuple

import attrs

from coord.base.wire.locks.fetched import LockZnode
from coord.base.wire.locks.holders import holds_when_first
from coord.base.wire.locks.leases import Term
from coord.base.wire.locks.names import Contender
from coord.base.wire.locks.semaphores import ENDINGS, SemaphorePlace, recipe_path, semaphores_at
from coord.base.wire.locks.states import LockState, lock_states
from coord.base.wire.locks.stored_names import (
    QueuedZnode,
    contender,
    is_kazoos_permit,
    is_latch,
    is_of_read_write_lock,
    is_term,
    is_twin,
)
from coord.base.wire.locks.strays import SHIELD
from coord.base.wire.reservations import OWNERS
from coord.core.console.leases import KAZOOS
from coord.core.console.scans import NAMES_AT_ONCE
from coord.core.console.tree import first_names
from coord.core.operations.queries import next_slice
from coord.core.operations.slices import SLICE_NAMES
from coord.core.state import record as znode
from coord.core.state.paths import child_of
from coord.core.state.reservations import ReservationTable
from coord.core.state.store import Store

_DATA_BYTES_MAX: Final = 2000
_OF_SEMAPHORES: Final = tuple(each.encode() for both in ENDINGS.values() for each in both if each)
CURATORS_DOOR: Final = ENDINGS["curator"][0].encode()
_KAZOOS_DOOR: Final = ENDINGS["kazoo"][0].encode()
_TELLING_NAMES: Final = 10
"""This many children of a znode are enough to confirm a semaphore."""
HEAD_NAMES: Final = 2000
"""Of a queue with more children, only this many with the lowest numbers are parsed in one step."""


class Departure(NamedTuple):
    """A contender that has left its queue."""

    number: int
    reads: bool
    zxid: int
    time_ms: int


class QueueHolder(NamedTuple):
    """A contender that holds the lock, or a semaphore's permit."""

    znode: QueuedZnode
    cause: Departure | None = None
    """The departure that made it a holder, if that is known."""


class QueueHead(NamedTuple):
    """The children of one parent of a long queue, divided into those to parse and the rest."""

    names: list[bytes]
    contenders: int
    readers: int
    """The numbers of all contenders, and of the readers before the first writer."""
    first_writer: int
    beyond: int
    """How many contenders are not in `names`."""
    queued: list[tuple[int, bytes]]
    """The number and the name of each contender, unsorted."""


Heads = Mapping[bytes, QueueHead]
"""By parent."""


@attrs.frozen
class RecipeQueue:
    """The holders and waiters of one lock, election, semaphore or lease."""

    path: bytes
    what: str
    holders: list[QueueHolder]
    waiters: list[QueuedZnode]
    holders_at: bytes
    waiters_at: bytes
    """The parent znodes of the holders and of the waiters."""
    is_complete: bool
    """False: a parent without a head has too many children to list, so the order is unknown."""
    unlisted: tuple[int, int] = (0, 0)
    """How many further holders and waiters a long queue has."""
    failed: frozenset[bytes] = frozenset()
    """The names among `waiters` that were left behind by failed Lock calls of go-zookeeper."""
    terms: Mapping[str, Term] = {}
    limit: int | None = None
    expired: Sequence[QueuedZnode] = ()
    """The terms of a lease at `path` that have run out."""
    heads: Heads = attrs.field(factory=dict)

    def holds_beyond(self, parent: bytes, number: int) -> bool:
        """Whether a contender of a long queue holds, if it is in neither list."""
        if self.what == "semaphore":
            return parent == self.holders_at
        head = self.heads.get(parent)
        return head is not None and self.unlisted[0] > 0 and number < head.first_writer

    @property
    def holder_count(self) -> int:
        """The number of all holders."""
        return len(self.holders) + self.unlisted[0]

    @property
    def waiter_count(self) -> int:
        """The number of all waiters."""
        return len(self.waiters) + self.unlisted[1]


@attrs.frozen
class _StoredZnodes:
    """Shows a replica's store to `lock_states`, with at most `count` children of each znode."""

    store: Store
    count: int
    departures: Mapping[bytes, Sequence[Departure]] = {}
    reservations: ReservationTable | None = None
    listings: dict[bytes, tuple[list[bytes], bool]] = attrs.field(factory=dict)
    """The first names below each parent, and whether those are all that matter."""

    def listing(self, parent: bytes) -> tuple[list[bytes], bool]:
        if parent not in self.listings:
            self.listings[parent] = first_names(self.store, parent, count=self.count)
        return self.listings[parent]

    def unlisted(self, parent: bytes, heads: Heads) -> int:
        names, is_complete = self.listing(parent)
        if parent in heads:
            return heads[parent].beyond
        return 0 if is_complete else _child_count(self.store, parent) - len(names)

    def children(self, path: str) -> list[str] | None:
        if self.store.get(path.encode()) is None:
            return None
        return [name.decode() for name in self.listing(path.encode())[0]]

    def znode(self, path: str) -> LockZnode | None:
        if (record := self.store.get(path.encode())) is None:
            return None
        stat = znode.stat_of(record)
        data = znode.data_of(record, _DATA_BYTES_MAX)
        return LockZnode(data, stat.ephemeral_owner, stat.czxid, stat.mtime)

    def awaits_grant(self, path: str) -> bool:
        if self.reservations is None or (record := self.store.get(path.encode())) is None:
            return False
        return awaits_grant(self.reservations, znode.owner_of(record))

    def has_advanced(self, door: str, number: int, zxid: int) -> bool:
        left = self.departures.get(door.encode(), ())
        return any(each.zxid > zxid and each.number <= number for each in left)


def may_be_semaphore(parent: bytes) -> bool:
    """Whether a znode has the name of a semaphore's door, or of the parent of its permits."""
    return parent.endswith(_OF_SEMAPHORES)


def semaphore_of(store: Store, parent: bytes) -> bytes | None:
    """If `parent` belongs to a semaphore, return the semaphore's path."""
    place = _semaphore_place(store, parent)
    return place.path.encode() if place else None


def _semaphore_place(store: Store, parent: bytes) -> SemaphorePlace | None:
    znodes = _StoredZnodes(store, _TELLING_NAMES)
    places = semaphores_at(znodes, recipe_path(znodes, parent.decode()))
    return next((each for each in places if parent.decode() in (each.door, each.permits)), None)


def heads_of(store: Store, parent: bytes) -> Generator[None, None, Heads]:
    """Read, in steps, those parents of a queue that have too many children for one step."""
    is_long = _child_count(store, parent) > HEAD_NAMES
    may_have_two = may_be_semaphore(parent) or store.get(parent + _KAZOOS_DOOR) is not None
    place = _semaphore_place(store, parent) if is_long or may_have_two else None
    parents = (
        {place.door.encode(): False, place.permits.encode(): True} if place else {parent: False}
    )
    heads = {}
    for each, has_permits in parents.items():
        if _child_count(store, each) > HEAD_NAMES:
            heads[each] = yield from _head(store, each, has_permits=has_permits)
    return heads


def _head(store: Store, parent: bytes, *, has_permits: bool) -> Generator[None, None, QueueHead]:
    """Keep the oldest contenders. Of permits keep the newest, which may not be held yet."""
    first: list[tuple[int, bytes]] = []
    every: list[tuple[int, bytes]] = []
    telling: set[bytes] = set()
    readers: list[int] = []
    first_writer = 10**19
    with closing(store.listing(parent)) as listing:
        while names := next_slice(listing, NAMES_AT_ONCE):
            known = len(every)
            for name in names:
                queued = contender(name) if name[-10:].isdigit() else None
                if queued and (queued.library or _is_ephemeral(store, parent, queued)):
                    every.append((queued.number, name))
                    if queued.reads:
                        readers.append(queued.number)
                    else:
                        first_writer = min(first_writer, queued.number)
                elif has_permits:
                    every += [(0, name)] if is_kazoos_permit(name) else []
                elif (number := _telling_number(name)) is not None:
                    first.append((number, name))
                    telling.add(name)
            first = sorted(first + every[known:], reverse=has_permits)[:HEAD_NAMES]
            yield
    ahead = sum(number < first_writer for number in readers)
    beyond = len(every) - sum(name not in telling for _, name in first)
    return QueueHead([name for _, name in first], len(every), ahead, first_writer, beyond, every)


def _telling_number(name: bytes) -> int | None:
    """If a znode is no contender but tells the recipe, return its place in the queue."""
    if twin := is_twin(name):
        return int(name[twin.end(1) :])
    return -1 if is_term(name) or name in (KAZOOS, SHIELD.encode()) else None


def queue_at(
    store: Store,
    parent: bytes,
    departures: Mapping[bytes, Sequence[Departure]],
    now_ms: float = math.inf,
    heads: Heads | None = None,
    reservations: ReservationTable | None = None,
) -> RecipeQueue:
    """Read the queue that has znodes below a parent.

    departures: by parent, oldest first.
    now_ms: without it, every lease has expired.
    heads: what `heads_of` has returned. Without it, a long queue is not complete.
    reservations: without them, a reservation counts as the holder even before its grant.
    """
    znodes = _StoredZnodes(store, SLICE_NAMES, departures, reservations)
    heads = heads or {}
    znodes.listings.update({at: (head.names, True) for at, head in heads.items()})
    here = parent.decode()
    path = recipe_path(znodes, here)
    states = [e for e in lock_states(znodes, path, now_ms) if here in (e.holders_at, e.waiters_at)]
    state = states[0] if states else LockState("lock", here, here)
    holders_at, waiters_at = state.holders_at.encode(), state.waiters_at.encode()
    inside = [*map(_queued, state.holders)]
    waiters = [*map(_queued, sorted([*state.waiting, *state.failed]))]
    is_lock = state.recipe == "lock"
    unlisted = znodes.unlisted(holders_at, heads), znodes.unlisted(waiters_at, heads)
    if state.recipe != "semaphore":
        head = heads.get(parent)
        beyond = head.contenders - len(waiters) - len(inside) * is_lock if head else 0
        readers = max(0, head.readers - len(inside)) if head and is_lock else 0
        unlisted = readers, max(0, beyond - readers)
    return RecipeQueue(
        path.encode(),
        _kind(znodes.listing(parent)[0], [*inside, *waiters]) if is_lock else state.recipe,
        _with_causes(store, state, inside, departures.get(waiters_at, ())),
        waiters,
        holders_at,
        waiters_at,
        znodes.listing(holders_at)[1] and znodes.listing(waiters_at)[1],
        unlisted,
        frozenset(each.name.encode() for each in state.failed),
        {name: term for each in states for name, term in each.terms.items()},
        state.limit,
        [_queued(term) for each in states for term in each.expired],
        heads,
    )


def awaits_grant(reservations: ReservationTable, owner: int) -> bool:
    """Whether a znode's owner is a reservation that has not been granted the lock yet."""
    row = reservations.get(owner) if owner in OWNERS else None
    return row is not None and not holds_when_first(row.stage)


def parsed(number: int, name: bytes) -> QueuedZnode:
    """Parse the name of a contender, a permit or a term."""
    return contender(name) or QueuedZnode(number, name, b"", name)


def _queued(each: Contender) -> QueuedZnode:
    return parsed(each.number, each.name.encode())


def _is_ephemeral(store: Store, parent: bytes, queued: QueuedZnode) -> bool:
    """Tell a contender from an application's own znode, such as "block-0000000007"."""
    record = store.get(child_of(parent, queued.name))
    return record is not None and znode.stat_of(record).ephemeral_owner != 0


def _kind(names: Sequence[bytes], queued: Sequence[QueuedZnode]) -> str:
    """Name the recipe. kazoo's Election and Curator's LeaderSelector look exactly like locks."""
    if any(map(is_latch, names)):
        return "election"
    if any(map(is_of_read_write_lock, names)):
        return "read/write lock"
    is_clear = any(each.library in ("coord", "go-zookeeper") for each in queued)
    return "lock" if is_clear else "lock or election"


def _holder(holder: QueuedZnode, blockers: Sequence[Departure]) -> QueueHolder:
    """Pair a holder with the last departure of a contender that stood ahead and blocked it."""
    ahead = (each for each in reversed(blockers) if each.number < holder.number)
    return QueueHolder(holder, next(ahead, None))


def _child_count(store: Store, path: bytes) -> int:
    record = store.get(path)
    return 0 if record is None else znode.children_of(record)


def _with_causes(
    store: Store, state: LockState, holders: list[QueuedZnode], departures: Sequence[Departure]
) -> list[QueueHolder]:
    """Pair each holder with the departure that made it one.

    A client of Curator's semaphore creates its permit inside the door, and holds it from when it
    leaves the door. The znodes of other permits, and of terms, are created when they are granted.
    """
    if state.recipe == "lock":
        writers = [each for each in departures if not each.reads]
        return [_holder(each, writers if each.reads else departures) for each in holders]
    if state.recipe == "lease" or not state.waiters_at.encode().endswith(CURATORS_DOOR):
        return [*map(QueueHolder, holders)]
    # At each place: the departure with the lowest number from there on.
    lowest = [*[*accumulate(reversed(departures), min)][::-1], None]
    granted = []
    for permit in holders:
        stat = znode.stat_of(store.get(child_of(state.holders_at.encode(), permit.name)) or b"")
        cause = lowest[bisect_right(departures, stat.czxid, key=lambda each: each.zxid)]
        granted.append(QueueHolder(permit, cause))
    return granted
