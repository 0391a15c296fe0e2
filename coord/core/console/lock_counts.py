"""Counts the holders and waiters of all locks, elections, semaphores and leases, in short steps.

Most queues have one holder, so the number of contenders also gives the number of waiters. A scan of
the ephemeral znodes counts them. Only shared locks, semaphores, leases and the locks for which a
reservation waits are read from the tree.
"""

from collections.abc import Generator, Sequence
from functools import partial
from itertools import filterfalse
from typing import Final

import attrs

from coord.base.wire.locks.shard_groups import MEMBERS
from coord.base.wire.locks.stored_names import (
    CURATOR_PERMIT_TAG,
    contender,
    is_kazoos_permit,
    is_latch,
    may_be_go,
)
from coord.base.wire.locks.strays import SHIELD
from coord.core.console.contenders import (
    RecipeQueue,
    awaits_grant,
    heads_of,
    may_be_semaphore,
    semaphore_of,
)
from coord.core.console.failovers import MEMBER
from coord.core.console.held_since import HoldDates
from coord.core.console.scans import NAMES_AT_ONCE, ReusedScan, scan
from coord.core.console.sidecar_locks import is_sidecars_lock
from coord.core.replica.replica import Replica
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of
from coord.core.state.reservations import ReservationTable
from coord.core.state.store import Store

KINDS: Final = ("election", "lease", "semaphore", "lock")
"""In the order of the page: a few elections must not be lost among many locks."""
READ_WORK: Final = 25
"""Reading a short queue from the tree takes as long as scanning this many paths."""
LONG_QUEUE: Final = 200
_MEMBERS: Final = f"/{MEMBERS}".encode()

Tally = tuple[bytes, bytes, str, int, int]
"""A queue's path, a parent of its znodes, its kind, and the numbers of its holders and waiters.

A plain tuple: the garbage collector stops tracking those, so many do not lengthen its pauses.
"""


@attrs.frozen
class QueueReader:
    """Reads queues of any length."""

    store: Store
    dates: HoldDates
    now_ms: int
    """By the leader's clock, as the times of znodes are."""
    long_queues: ReusedScan[RecipeQueue]

    def read(self, parent: bytes) -> Generator[None, None, RecipeQueue]:
        """Read the queue that has znodes below a parent. A long one is reused until it changes."""
        record = self.store.get(parent)
        if record is None or znode.children_of(record) < LONG_QUEUE or may_be_semaphore(parent):
            return self._read(parent)
        return self.long_queues.result(self._read(parent), (parent, znode.pzxid_of(record)))

    def _read(self, parent: bytes) -> Generator[None, None, RecipeQueue]:
        heads = yield from heads_of(self.store, parent)
        return self.dates.queue_at(parent, self.now_ms, heads)


@attrs.frozen
class Census:
    """All queues of the tree."""

    tallies: list[Tally]
    is_complete: bool
    now_ms: int
    holders: dict[bytes, tuple[int, bytes]]
    """For each plain lock, the number and the name of its holder's znode."""
    groups: set[bytes]
    """The paths at which there may be a group of `run_shards`."""
    sidecars: set[bytes]
    """The paths at which sidecars of `coord failover` may be running."""


class _Names:
    """What the names of the ephemeral znodes say about their parents."""

    def __init__(self, reservations: ReservationTable) -> None:
        self._reservations = reservations
        self.with_waiting_reservation: set[bytes] = set()
        self.contenders: dict[bytes, int] = {}
        self.first: dict[bytes, tuple[int, bytes]] = {}
        self.shared: set[bytes] = set()
        self.elections: set[bytes] = set()
        self.with_go: set[bytes] = set()
        self.groups: set[bytes] = set()
        self.sidecars: set[bytes] = set()

    def visit(self, owner: int, paths: Sequence[bytes]) -> None:
        for path in paths:
            parent, _, name = path.rpartition(b"/")
            parent = parent or ROOT
            self._note_group(parent, name)
            if is_kazoos_permit(name):
                self.contenders.setdefault(parent, 0)
                self.shared.add(parent)
            elif name[-10:].isdigit():
                queued = contender(name)
                if queued and (queued.tag != CURATOR_PERMIT_TAG or may_be_semaphore(parent)):
                    self.contenders[parent] = self.contenders.get(parent, 0) + 1
                    place = queued.number, name
                    self.first[parent] = min(place, self.first.get(parent, place))
                    if queued.reads:
                        self.shared.add(parent)
                    elif may_be_go(name):
                        self.with_go.add(parent)
                    elif awaits_grant(self._reservations, owner):
                        self.with_waiting_reservation.add(parent)
                if is_latch(name):
                    self.elections.add(parent)

    def _note_group(self, parent: bytes, name: bytes) -> None:
        if parent.endswith(_MEMBERS):
            self.groups.add(parent.removesuffix(_MEMBERS) or ROOT)
        if name.startswith(MEMBER):
            self.sidecars.add(parent)

    def is_plain(self, store: Store, parent: bytes) -> bool:
        """Whether the first contender below a parent is its only holder, and all others wait."""
        if parent in self.shared or parent in self.with_waiting_reservation:
            return False
        if parent in self.with_go and store.get(child_of(parent, SHIELD.encode())) is not None:
            return False
        return not may_be_semaphore(parent)


def census(replica: Replica, reader: QueueReader) -> Generator[None, None, Census]:
    """Count all queues. The tree may change between two steps, so this is no snapshot."""
    names = _Names(replica.machine.reservations)
    store, leases = reader.store, reader.dates.leases
    is_complete = yield from scan(replica, names.visit)
    reader.dates.collect()
    yield from leases.search_on(store, reader.now_ms)
    tallies: dict[bytes, Tally] = {}
    holders: dict[bytes, tuple[int, bytes]] = {}
    work = 0
    for parent in filterfalse(partial(is_sidecars_lock, store), [*leases.paths, *names.contenders]):
        count = names.contenders.get(parent, 0)
        if parent in leases.paths or not names.is_plain(store, parent):
            if parent in leases.paths:
                leases.check(store, parent)
            semaphore = semaphore_of(store, parent)
            if (semaphore or parent) not in tallies:
                queue = yield from reader.read(parent)
                if queue.holder_count or queue.waiter_count or queue.expired:
                    kind = queue.what if queue.what in KINDS else "lock"
                    held, waiting = queue.holder_count, queue.waiter_count
                    tallies[queue.path] = (queue.path, parent, kind, held, waiting)
                    if kind == "lock" and held == 1 and queue.what != "read/write lock":
                        holder = queue.holders[0].znode
                        holders[queue.path] = holder.number, holder.name
                work += len(queue.holders) + len(queue.waiters)
            work += READ_WORK
        elif count:
            kind = "election" if parent in names.elections else "lock"
            tallies.setdefault(parent, (parent, parent, kind, 1, count - 1))
            if tallies[parent][2] == "lock":
                holders[parent] = names.first[parent]
        work += 1
        if work >= NAMES_AT_ONCE:
            work = 0
            yield
    groups = names.groups | leases.definitions
    return Census([*tallies.values()], is_complete, reader.now_ms, holders, groups, names.sidecars)
