"""Notices that writes wait and none is committed, although there is a leader.

This is all that a replica notices of the hung disks of others, or of links that drop long packets.
Over such links, one leader after another is elected, and fails at the first long write.

1. Only a committed write is progress. The entry with which a leader begins its epoch is none.
   A replica that lags by more than that one entry takes every commit for a write.
2. Only the time in which this replica serves counts, because a replica that is cut off knows
   nothing of the commits.
3. While a replica cannot tell whether writes wait, as around an election, its count stands still.
   The count starts over if that lasts for STALL_S, and no new leader is heard. While leaders keep
   failing, a replica may have to wait longer for its turn to serve.
4. It also starts over if a follower serves again under the same leader. That leader has kept its
   quorum, so the fault is probably this follower's alone. If it is not, the leader's count goes on.
"""

from collections.abc import Iterator
from typing import Final

from coord.core.replica.replica import Replica
from coord.core.status.event_log import Level, Line

STALL_S: Final = 10.0
BEGINS: Final = (
    "writes wait: the leader commits none, as when the disks of a quorum hang. Keep all replicas"
    " running, and run `coord status`"
)
ENDS: Final = "the stall of commits has ended"


class CommitStall:
    """Measures how long writes have waited since the last progress."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._zxid = self._committed = self._led_epoch = self._served_epoch = 0
        self._looked = self._seen_trouble = self._waited_s = 0.0
        self._were_waiting = self._was_serving = False
        self.is_there = False

    def look(self, now: float) -> Iterator[Line]:
        """Yield a line if the stall has begun or ended. `now` excludes pauses of this process."""
        replica = self._replica
        are_waiting = replica.serves and self._are_writes_waiting()
        has_new_leader = self._take_new_leader()
        if are_waiting or has_new_leader:
            self._seen_trouble = now
        is_idle = replica.serves and not (are_waiting or self._lags())
        has_progress = self._take_progress()
        has_rejoined = self._take_rejoin()
        if has_progress or has_rejoined or is_idle or now - self._seen_trouble > STALL_S:
            self._waited_s = 0.0
        elif are_waiting and self._were_waiting:
            self._waited_s += now - self._looked
        self._looked = now
        self._were_waiting = are_waiting
        if self.is_there != (self._waited_s > STALL_S):
            self.is_there = not self.is_there
            yield Line(Level.WARNING, BEGINS) if self.is_there else Line(Level.INFO, ENDS)

    def _are_writes_waiting(self) -> bool:
        replica = self._replica
        in_log = replica.node.last_index > replica.node.known_commit_index
        # A leader whose unstored entries fill its memory appends no more.
        in_queue = replica.writes.proposals.operations > 0
        # At a replica that lags, pending writes may be committed already.
        at_origin = bool(replica.origin.pending) and not self._lags()
        return in_log or in_queue or at_origin

    def _lags(self) -> bool:
        return self._replica.applied.index < self._replica.node.known_commit_index

    def _take_progress(self) -> bool:
        """Return whether a write may have been committed since the last call."""
        replica = self._replica
        committed = replica.node.known_commit_index
        has_applied_writes = replica.machine.zxid != self._zxid
        has_unapplied_commits = committed > max(self._committed, replica.applied.index + 1)
        self._zxid = replica.machine.zxid
        self._committed = committed
        return has_applied_writes or has_unapplied_commits

    def _take_new_leader(self) -> bool:
        """Return whether the leader of a new epoch has been heard since the last call."""
        node = self._replica.node
        if node.leader is None:  # a candidate raises the epoch too, but tells of no commits
            return False
        epoch, self._led_epoch = self._led_epoch, node.epoch
        return epoch != self._led_epoch

    def _take_rejoin(self) -> bool:
        """Return whether rule 4 has applied since the last call."""
        was_serving, self._was_serving = self._was_serving, self._replica.serves
        if not self._was_serving:
            return False
        epoch, self._served_epoch = self._served_epoch, self._replica.node.epoch
        follows = self._replica.node.leader != self._replica.id
        return follows and not was_serving and epoch == self._served_epoch
