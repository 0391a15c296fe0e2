"""Measures how far a replica is behind, in time, and decides what follows from that.

The *lag* is the age of the oldest committed entry that a replica lacks. Every replica notes when it
learns of each commit. It reads its own lag from what it has applied, so it needs nothing new from
its leader. The leader reads each member's lag from what that member has stored.

1. A replica is *nearly current* while its lag is under CURRENT_MS. A change of the ensemble counts
   only on such members. It cannot foresee the lag from a burst of writes that has only just begun.
2. A replica that has started becomes *ready* when it has a lease and is nearly current. It must
   also have applied all that was committed at its first lease: the age of those entries is unknown.
3. A replica *trails* from a lag of TRAILING_MS until the lag is under half of that. It then turns a
   resuming client away once (`lag_refusals`). If it is busy applying entries, it does so only while
   writes are quick: otherwise the other replicas may be just as busy.
4. A replica is *far behind* from a lag of FAR_MS until it is nearly current. While writes are
   quick, it sends all its clients away. Resuming a session is a write: behind slow writes, a holder
   would lose the lock that its pings keep here. A replica that is not nearly current does the same
   while its log has been stalled for STALLED_MS, because it gets no entry until its disk is back.
5. A replica that has sent its clients away is unready until it is nearly current. No other lag
   makes it unready, or an overload would make all replicas unready at once.
6. The leader's echoes say that writes are *quick* when for CALM_MS no write has waited CURRENT_MS
   there, and the leader has not been busy. Its quorum must also have been nearly current: without
   any write, nothing else shows that the next one would wait.
7. Lag never withholds the lease. But a follower gets its first lease of an epoch only when it has
   the leader's initial history. Until then it counts as behind, not as leaderless.
8. A ping proves a hold only at a replica that is nearly current, and has applied all that was
   committed when it last regained its lease. It may have learnt of those commits late.
"""

from bisect import bisect_right
from typing import Final

from coord.core.consensus.node import Node
from coord.core.consensus.role import PeerStatus

TRAILING_MS: Final = 500
CURRENT_MS: Final = 1000
FAR_MS: Final = 10_000
STALLED_MS: Final = 2500
"""A log write on a disk that is merely slow takes less. With the spread of `lag_refusals`, clients
then wait about as long as at a replica that hangs altogether."""
CALM_MS: Final = 5000
BUSY_MS: Final = 250
"""A leader with this lag is busy. It says so before an equally busy follower begins to trail."""
STEP_MS: Final = 100
STEPS_KEPT: Final = 3000
"""A lag can be told for at least five minutes of writes. A longer one reads too low."""


class CommitTimes:
    """When a replica has learnt of each commit, to within STEP_MS."""

    def __init__(self) -> None:
        self._indexes: list[int] = []
        self._times_ms: list[int] = []
        """For each step: the last commit index in it, and when it began."""

    def note(self, index: int, now_ms: int) -> None:
        """Take the newest commit index that is known."""
        indexes, times_ms = self._indexes, self._times_ms
        if index <= (indexes[-1] if indexes else 0):
            return
        if times_ms and now_ms - times_ms[-1] < STEP_MS:
            indexes[-1] = index
            return
        indexes.append(index)
        times_ms.append(now_ms)
        if len(indexes) > 2 * STEPS_KEPT:
            del indexes[:STEPS_KEPT]
            del times_ms[:STEPS_KEPT]

    def lag_ms(self, index: int, now_ms: int) -> int:
        """Return the lag of a replica that has the entries up to `index`."""
        if not self._indexes or index >= self._indexes[-1]:
            return 0
        return now_ms - self._times_ms[bisect_right(self._indexes, index)]

    def index_at(self, then_ms: int) -> int:
        """Return the commit index at a past time; 0 if none was known."""
        steps = bisect_right(self._times_ms, then_ms)
        return self._indexes[steps - 1] if steps else 0


class Lag:
    """One replica's lag, and the decisions of rules 1 to 5, 7 and 8."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._commits = CommitTimes()
        self.ms = 0
        self.is_ready = False
        self.are_writes_quick = False
        """What the leader's last echo has said (rule 6)."""
        self.turns_away = False
        """Whether a resuming client should try the other replicas first (rule 3)."""
        self.sends_away = False
        """Whether all clients should leave (rule 4)."""
        self._has_lease = False
        self._is_trailing = False
        self._is_far = False
        self._is_catching_up = False
        """Whether the replica lags while it has no lease, or awaits the lease after that."""
        self._first_commit = 0
        self._commit_at_lease = 0
        self._leaders_first_commit = 0
        self._lagged_ms = 0
        self._busy_until_ms = 0

    @property
    def is_behind(self) -> bool:
        """Whether status calls the replica behind: it has a leader, but is not fit for clients."""
        if self._has_lease:
            return self._is_far or not self.is_ready
        return self._is_catching_up and self._node.hears_leader

    def allows_proofs(self, applied: int, now_ms: int) -> bool:
        """Apply rule 8 now, which may be long after the last tick."""
        if not self._has_lease or applied < self._commit_at_lease:
            return False
        return self._commits.lag_ms(applied, now_ms) < CURRENT_MS

    def of_member_ms(self, member: PeerStatus, now_ms: int) -> int:
        """Return a member's lag, on the leader.

        Of a member without the initial history, the leader knows only that it lacks that history.
        """
        stored = max(member.stored, member.voted, self._leaders_first_commit - 1)
        return self._commits.lag_ms(stored, now_ms)

    def led_by(self) -> None:
        """Begin with a new leader, which has yet to say that writes are quick."""
        self.are_writes_quick = False
        self._leaders_first_commit = self._node.commit_index

    def tick(
        self, applied: int, now_ms: int, *, has_lease: bool, is_busy: bool, stalled_ms: int = 0
    ) -> None:
        """Measure and decide.

        is_busy: committed entries wait here to be applied. No log write begins meanwhile.
        stalled_ms: how long the log has waited for the disk without progress.
        """
        node = self._node
        committed = node.known_commit_index
        self._commits.note(committed, now_ms)
        self.ms = ms = self._commits.lag_ms(applied, now_ms)
        if node.leader == node.disk[0]:
            node.note_overdue(self._commits.index_at(now_ms - CURRENT_MS))  # rule 1
        if is_busy:
            self._busy_until_ms = now_ms + CURRENT_MS
        if not self._has_lease:
            self._commit_at_lease = committed
        self._has_lease = has_lease
        is_quick = has_lease and self.are_writes_quick
        self._is_trailing = ms >= (TRAILING_MS // 2 if self._is_trailing else TRAILING_MS)
        was_busy = now_ms < self._busy_until_ms
        may_be_alone = is_quick or not was_busy
        self.turns_away = self._is_trailing and may_be_alone and node.hears_leader
        self._is_far = ms >= (CURRENT_MS if self._is_far else FAR_MS)
        is_stuck = stalled_ms >= STALLED_MS and ms >= CURRENT_MS and not was_busy
        self.sends_away = (self._is_far or is_stuck) and is_quick
        self._judge_readiness(committed, applied)
        self._judge_catching_up(now_ms)

    def _judge_readiness(self, committed: int, applied: int) -> None:
        if self.sends_away:
            self.is_ready = False  # rule 5
        elif self._has_lease and not self.is_ready:
            self._first_commit = self._first_commit or committed  # rule 2
            self.is_ready = applied >= self._first_commit and self.ms < CURRENT_MS

    def _judge_catching_up(self, now_ms: int) -> None:
        """Apply rule 7. The lease follows the last entry by a round trip, so allow time for it."""
        if self.ms >= CURRENT_MS:
            self._lagged_ms = now_ms
            self._is_catching_up = True
        elif self._has_lease or now_ms - self._lagged_ms > CALM_MS:
            self._is_catching_up = False


class WritePace:
    """Tells the leader whether writes are quick (rule 6).

    It times an imaginary write, which joins the leader's queue whenever the last one is applied.
    That costs the real writes nothing.
    """

    def __init__(self, node: Node, now_ms: int) -> None:
        self._node = node
        self._slow_ms = now_ms
        self._joined_ms = now_ms
        self._place = 0
        """The imaginary write leaves the queue when this many writes have been taken from it."""
        self._index = 0
        """Its entry; -1 while it is in the queue."""

    def tick(self, taken: int, waiting: int, applied: int, now_ms: int, *, is_busy: bool) -> None:
        """Take the counts of the writes that have left the queue, and of those that wait in it."""
        if 0 <= self._index <= applied:
            self._joined_ms = now_ms
            self._place = taken + waiting
            self._index = -1
        if self._index < 0 and (taken >= self._place or not waiting):
            self._index = self._node.last_index
        is_waiting = not 0 <= self._index <= applied
        has_waited_long = is_waiting and now_ms - self._joined_ms >= CURRENT_MS
        if is_busy or has_waited_long or not self._node.has_current_quorum:
            self._slow_ms = now_ms

    def are_writes_quick(self, now_ms: int) -> bool:
        """Whether a client could resume its session at once at a nearly current replica."""
        return now_ms - self._slow_ms >= CALM_MS
