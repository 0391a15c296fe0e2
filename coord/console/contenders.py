"""Finds locks, elections and semaphores in the tree, by the names that recipes give their znodes.

This module reads the queues from a replica's store. `coord.wire.locks` has the rules for the names,
and decides who holds a lock.
"""

from bisect import bisect_right
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from itertools import accumulate
from typing import Final, NamedTuple

import attrs

from coord.console.scans import NAMES_AT_ONCE
from coord.console.tree import first_names
from coord.operations.queries import next_slice
from coord.state import record as znode
from coord.state.paths import child_of
from coord.state.reservations import ReservationTable
from coord.state.store import Store
from coord.wire.locks.holders import holds_when_first, roles_in
from coord.wire.locks.semaphores import ENDINGS, LIMIT_BYTES, guesses, is_permit_pending, limit_in
from coord.wire.locks.stored_names import (
    QueuedZnode,
    contender,
    is_kazoos_permit,
    is_latch,
    is_of_read_write_lock,
    is_twin,
    may_be_go,
)
from coord.wire.locks.strays import SHIELD, failed_among
from coord.wire.reservations import OWNERS

_SHIELD_BYTES_MAX: Final = 2000
_OF_SEMAPHORES: Final = tuple(each.encode() for both in ENDINGS.values() for each in both if each)
CURATORS_DOOR: Final = ENDINGS["curator"][0].encode()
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
    """False: there are too many children to list, so the order is unknown."""
    unlisted: tuple[int, int] = (0, 0)
    """How many further holders and waiters a long queue has."""
    failed: frozenset[bytes] = frozenset()
    """The names among `waiters` that were left behind by failed Lock calls of go-zookeeper."""

    @property
    def holder_count(self) -> int:
        """The number of all holders."""
        return len(self.holders) + self.unlisted[0]

    @property
    def waiter_count(self) -> int:
        """The number of all waiters."""
        return len(self.waiters) + self.unlisted[1]


class QueueHead(NamedTuple):
    """The beginning of a long queue."""

    names: list[bytes]
    contenders: int
    readers: int
    """The numbers of all contenders, and of the readers before the first writer."""


def may_be_semaphore(parent: bytes) -> bool:
    """Whether a znode has the name of a semaphore's door, or of the parent of its permits."""
    return parent.endswith(_OF_SEMAPHORES)


def semaphore_of(store: Store, parent: bytes) -> tuple[bytes, bytes, bytes] | None:
    """If `parent` belongs to a semaphore, return its path, its door and its permits' parent."""

    def children(path: str) -> list[str] | None:
        if store.get(path.encode()) is None:
            return None
        return [
            name.decode() for name in first_names(store, path.encode(), count=_TELLING_NAMES)[0]
        ]

    for guess in guesses(parent.decode()):
        if guess.is_there(children, limit_of(store.get(guess.path.encode()))):
            return guess.path.encode(), guess.door.encode(), guess.permits.encode()
    return None


def limit_of(record: bytes | None) -> int | None:
    """Return the limit that a semaphore's znode stores."""
    return None if record is None else limit_in(znode.data_of(record, LIMIT_BYTES))


def head_of(store: Store, parent: bytes) -> Generator[None, None, QueueHead | None]:
    """Read a long queue in steps; None if it is short enough for one step."""
    if _child_count(store, parent) <= HEAD_NAMES:
        return None
    first: list[tuple[int, bytes]] = []
    readers: list[int] = []
    count = 0
    first_writer = 10**19
    with closing(store.listing(parent)) as listing:
        while names := next_slice(listing, NAMES_AT_ONCE):
            for name in names:
                queued = contender(name) if name[-10:].isdigit() else None
                if queued and (queued.library or _is_ephemeral(store, parent, queued)):
                    count += 1
                    first.append((queued.number, name))
                    if queued.reads:
                        readers.append(queued.number)
                    else:
                        first_writer = min(first_writer, queued.number)
                elif twin := is_twin(name):  # it tells the recipe
                    first.append((int(name[twin.end(1) :]), name))
            first = sorted(first)[:HEAD_NAMES]
            yield
    ahead = sum(number < first_writer for number in readers)
    return QueueHead([name for _, name in first], count, ahead)


def queue_at(
    store: Store,
    parent: bytes,
    departures: Mapping[bytes, Sequence[Departure]],
    term: bytes = b"",
    head: QueueHead | None = None,
    reservations: ReservationTable | None = None,
) -> RecipeQueue:
    """Read the queue that has znodes below a parent.

    departures: by parent, oldest first.
    term: the name of the child that stands for a running lease.
    head: what `head_of` has returned. Without it, a long queue is not complete.
    reservations: without them, a reservation counts as the holder even before its grant.
    """
    if semaphore := semaphore_of(store, parent):
        return _semaphore(store, *semaphore, departures.get(semaphore[1], ()))
    names, is_complete = (head.names, True) if head else first_names(store, parent)
    queued = [each for each in _sorted(names) if each.library or _is_ephemeral(store, parent, each)]
    beyond = max(0, head.contenders - len(queued)) if head else 0
    failed = _failed(store, parent, queued)
    ungranted = () if reservations is None else _ungranted(store, parent, queued, reservations)
    roles = roles_in(queued, ungranted=ungranted, failed=failed, is_leased=bool(term))
    if term:
        holders = [QueueHolder(QueuedZnode(0, term, b"", b""))]
        return RecipeQueue(
            parent, "lease", holders, roles.waiting, parent, parent, is_complete, (0, beyond)
        )
    left = departures.get(parent, ())
    writers = [each for each in left if not each.reads]
    holders = [_holder(each, writers if each.reads else left) for each in roles.holders]
    readers = max(0, head.readers - len(holders)) if head else 0
    what = _kind(names, queued)
    unlisted = (readers, max(0, beyond - readers))
    waiters = sorted([*roles.waiting, *roles.failed])
    return RecipeQueue(
        parent, what, holders, waiters, parent, parent, is_complete, unlisted, failed
    )


def awaits_grant(reservations: ReservationTable, owner: int) -> bool:
    """Whether a znode's owner is a reservation that has not been granted the lock yet."""
    row = reservations.get(owner) if owner in OWNERS else None
    return row is not None and not holds_when_first(row.stage)


def _ungranted(
    store: Store, parent: bytes, queued: Sequence[QueuedZnode], reservations: ReservationTable
) -> list[bytes]:
    """Return a list with the first contender's name if it is a reservation that still waits."""
    record = store.get(child_of(parent, queued[0].name)) if queued else None
    waits = record is not None and awaits_grant(reservations, znode.owner_of(record))
    return [queued[0].name] if waits else []


def _sorted(names: Sequence[bytes]) -> list[QueuedZnode]:
    return sorted(filter(None, map(contender, names)))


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


def _failed(store: Store, parent: bytes, queued: Sequence[QueuedZnode]) -> frozenset[bytes]:
    """Return the names of the znodes that go-zookeeper's clients left when their Lock failed."""

    def owner(name: str) -> int:
        record = store.get(child_of(parent, name.encode()))
        return 0 if record is None else znode.stat_of(record).ephemeral_owner

    if not any(may_be_go(each.name) for each in queued):
        return frozenset()
    shield = store.get(child_of(parent, SHIELD.encode()))
    data = None if shield is None else znode.data_of(shield, _SHIELD_BYTES_MAX)
    names = (each.name.decode(errors="replace") for each in queued)
    return frozenset(name.encode() for name in failed_among(names, data, owner))


def _holder(holder: QueuedZnode, blockers: Sequence[Departure]) -> QueueHolder:
    """Pair a holder with the last departure of a contender that stood ahead and blocked it."""
    ahead = (each for each in reversed(blockers) if each.number < holder.number)
    return QueueHolder(holder, next(ahead, None))


def _semaphore(
    store: Store, path: bytes, door: bytes, permits: bytes, departures: Sequence[Departure]
) -> RecipeQueue:
    (in_door, has_waiters), (names, has_permits) = (first_names(store, p) for p in (door, permits))
    waiters = _sorted(in_door)
    if permits == path:
        holders = [QueueHolder(QueuedZnode(0, n, b"", n)) for n in names if is_kazoos_permit(n)]
    else:
        holders = [QueueHolder(each) for each in _sorted(names)]
    if door.endswith(CURATORS_DOOR):
        holders = _granted(store, door, permits, holders, waiters[:1], departures)
    unlisted = (
        0 if has_permits else _child_count(store, permits) - len(names),
        0 if has_waiters else _child_count(store, door) - len(in_door),
    )
    is_complete = has_waiters and has_permits
    return RecipeQueue(path, "semaphore", holders, waiters, permits, door, is_complete, unlisted)


def _child_count(store: Store, path: bytes) -> int:
    record = store.get(path)
    return 0 if record is None else znode.children_of(record)


def _granted(
    store: Store,
    door: bytes,
    leases: bytes,
    holders: Sequence[QueueHolder],
    in_door: Sequence[QueuedZnode],
    departures: Sequence[Departure],
) -> list[QueueHolder]:
    """Return the leases of Curator's semaphore that are held.

    A client takes the door lock, creates its lease, waits for room, and then releases the door. So
    the newest lease is not held yet if its creator is still in the door.
    """
    # At each place: the departure with the lowest number from there on.
    lowest = [*[*accumulate(reversed(departures), min)][::-1], None]
    granted = []
    for lease, _ in holders:
        stat = znode.stat_of(store.get(child_of(leases, lease.name)) or b"")
        cause = lowest[bisect_right(departures, stat.czxid, key=lambda each: each.zxid)]
        if lease is holders[-1].znode and in_door:
            head = znode.stat_of(store.get(child_of(door, in_door[0].name)) or b"")
            is_pending = is_permit_pending(
                (stat.ephemeral_owner, stat.czxid), (head.ephemeral_owner, head.czxid)
            )
            if is_pending and (cause is None or cause.number > in_door[0].number):
                break
        granted.append(QueueHolder(lease, cause))
    return granted
