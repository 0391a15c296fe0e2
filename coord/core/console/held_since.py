"""Finds out since when a lock is held: since the last contender that blocked it was deleted.

A contender is a client's znode in the lock's queue, and its deletion a departure. The tree does not
store that time. So the replica appends each delete to a ring buffer, from which `collect` takes the
departures. They are unknown from before the replica started, loaded a snapshot or overran the
buffer; a hold that old gets an earliest and a latest time.
"""

from typing import Final

from coord.base.wire.locks.stored_names import CURATOR_PERMIT_TAG, contender
from coord.core.console.contenders import (
    CURATORS_DOOR,
    Departure,
    Heads,
    QueueHolder,
    RecipeQueue,
    queue_at,
)
from coord.core.console.failovers import ALIVE
from coord.core.console.leases import KnownLeases
from coord.core.replica.replica import Replica
from coord.core.state import record as znode
from coord.core.state.paths import ROOT

COLLECT_EVERY_S: Final = 0.25
PARENTS_MAX: Final = 1000
PARENT_BYTES_MAX: Final = 4096
DEPARTURES_MAX: Final = 64
"""Above this many departures, a parent keeps only those that began its current holds."""


class HoldDates:
    """The departures from the queues in one replica's tree."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._machine = machine = replica.machine
        replica.replies.deletions.clear()
        self._departures: dict[bytes, list[Departure]] = {}
        """By parent; the parent with the newest departure comes last."""
        self._horizon = machine.zxid, machine.time_ms
        """Departures up to this zxid and time may be unknown."""
        self.leases = KnownLeases()
        """A departure may be that of a client that has begun a lease."""

    def collect(self) -> float:
        """Move the departures out of the ring buffer. Return the seconds until the next call."""
        machine = self._replica.machine
        deletions = self._replica.replies.deletions
        if machine is not self._machine or self._replica.reload.is_needed:
            self._machine = machine
            self._horizon = (machine.zxid, machine.time_ms)
            deletions.clear()
        elif deletions and len(deletions) == deletions.maxlen:
            self._horizon = deletions[0][1:]
        parents = set()
        for path, zxid, time_ms in deletions:
            parent, _, name = path.rpartition(b"/")
            if not (name[-10:].isdigit() and (left := contender(name))):
                continue
            if len(parent) > PARENT_BYTES_MAX:
                self._horizon = max(self._horizon, (zxid, time_ms))
            else:
                parents.add(parent := parent or ROOT)
                self._departures[parent] = known = self._departures.pop(parent, [])
                known.append(Departure(left.number, left.reads, zxid, time_ms))
        deletions.clear()
        for parent in parents:
            self._prune(parent)
            self.leases.check(machine.store, parent)
            group, _, name = parent.rpartition(b"/")
            if name == ALIVE:  # a sidecar has gone, perhaps its group's last
                self.leases.check_failover(machine.store, group or ROOT)
        while len(self._departures) > PARENTS_MAX:
            newest = self._departures.pop(next(iter(self._departures)))[-1]
            self._horizon = max(self._horizon, (newest.zxid, newest.time_ms))
        return COLLECT_EVERY_S

    def _prune(self, parent: bytes) -> None:
        store = self._machine.store
        known = self._departures[parent]
        record = store.get(parent)
        is_empty = record is None or not znode.children_of(record)
        if is_empty and not parent.endswith(CURATORS_DOOR):
            known.clear()
        elif is_empty or len(known) > DEPARTURES_MAX:
            queue = queue_at(store, parent, self._departures)
            if not queue.is_complete:
                self._horizon = max(self._horizon, (known[-1].zxid, known[-1].time_ms))
            causes = {holder.cause for holder in queue.holders}
            known[:] = [each for each in known if each in causes]
        if not known:
            del self._departures[parent]

    def queue_at(self, parent: bytes, now_ms: int, heads: Heads) -> RecipeQueue:
        """Read the queue that has znodes below a parent; see `contenders.queue_at`."""
        self.collect()
        machine = self._machine
        return queue_at(
            machine.store, parent, self._departures, now_ms, heads, machine.reservations
        )

    def began(
        self, queue: RecipeQueue, holder: QueueHolder, record: bytes
    ) -> tuple[int, int | None]:
        """Return the earliest and the latest time at which a hold began; None: unknown."""
        stat = znode.stat_of(record)
        cause = holder.cause
        known_zxid, known_ms = self._horizon
        is_lease_of_curator = holder.znode.tag == CURATOR_PERMIT_TAG
        if queue.what in ("semaphore", "lease") and not is_lease_of_curator:
            return stat.ctime, stat.ctime  # the znode is created when the hold is granted
        at_ms = cause.time_ms if cause and cause.zxid > stat.czxid else stat.ctime
        if stat.czxid > known_zxid:
            return at_ms, at_ms
        latest_ms = max(at_ms, known_ms) if known_ms >= stat.ctime else None
        if is_lease_of_curator:  # the departure may be that of a later client
            return stat.ctime, latest_ms
        parent = self._machine.store.get(queue.holders_at) or b""
        is_certain = (
            (cause is not None and cause.zxid > known_zxid)
            or holder.znode.number == 0
            or znode.pzxid_of(parent) == stat.czxid
            or znode.creates_of(parent) == znode.children_of(parent)  # nobody has ever left
        )
        return at_ms, at_ms if is_certain else latest_ms
