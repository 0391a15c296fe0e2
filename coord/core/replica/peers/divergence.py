"""Detects a replica whose state differs from the others', and reloads its state.

Each replica regularly reports a checksum of its state, the *digest*. The leader compares it with
its own digest after the same entry. A wrong state stays wrong, so the newest comparison counts.

D1. The leader reloads its own state when more replicas differ from it than agree, itself included.
    So one replica alone cannot outvote the leader.
D2. Otherwise the leader tells the replicas that differ, and they reload.
D3. The leader judges only when it has compared all replicas in contact at or after the first
    differing entry, or after WAIT_MS. Else a wrong leader would send its state to the first replica
    that differs, which would then confirm it.

A replica also reloads when its tree is damaged. Its log is intact, so it still votes, stores and
acknowledges. But it serves no client, applies nothing, writes no checkpoint and is no candidate. It
asks the leader for a snapshot until it has one:

D4. The replica trusts a complete snapshot if its log holds the snapshot's last entry, committed and
    flushed, and all entries after that. The replica then durably switches to the new tree, and
    applies the later entries to it. The entries and the promises are not touched.
D5. If the log ends before the snapshot, the replica is simply far behind, and
    `Node.snapshot_received` decides.

A *stale* tree has records that do not add up to its digest. A replica does not reload for that by
itself, because every tree may be stale. The digests differ only once a write changes an outdated
record.

D6. A stale tree never outvotes another. A stale leader tells only stale replicas to reload. It
    reloads itself when it differs from a voter whose sum is right. A tree whose sum is still
    being checked, as after a start, outvotes no other either.
D7. A stale leader sends no snapshot while a voter other than the receiver reports a right sum, or
    is still checking its sum. A voter that needs a snapshot itself does not count: two of them
    would wait for each other. Otherwise the leader's tree is the best there is. The receiver's
    scrub then finds it stale too.
D8. A leader whose own sum is right tells stale replicas to reload. It tells a voter only while no
    other voter reloads, or its own failure could leave no voter with a tree. A voter that is away
    counts by its last report, and a new leader waits WAIT_MS for the first reports.
"""

from collections.abc import Collection, Mapping
from collections.abc import Set as AbstractSet
from typing import Final

from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.node import Node
from coord.core.replica.messages import Report, TreeRequest, encode
from coord.core.replica.peers.links import Links
from coord.core.replica.peers.snapshot_transfers import SnapshotStore
from coord.core.state.store import SumCheck

WAIT_MS: Final = 2000
"""The longest wait of rule D3; reports arrive every 100 ms."""
ASK_EVERY_MS: Final = 500
"""How often to ask for a snapshot; the leader may have to write a checkpoint first."""


class StateDiffersError(Exception):
    """This replica's state differs from the ensemble's, and must not be served."""


class DivergenceCheck:
    """The comparisons that a leader has made in its epoch."""

    def __init__(self) -> None:
        self._agreed: dict[int, int] = {}
        """By replica: the newest entry after which its state equalled the leader's."""
        self._differs: dict[int, int] = {}
        """By replica: the entry after which its state was first seen to differ."""
        self._since_ms = -1
        """Since when some replica has differed; -1: none does."""
        self.wrong: dict[int, int] = {}
        """The part of `_differs` that was judged wrong (D2)."""
        self.sums: dict[int, int] = {}
        """By replica: the `SumCheck` that it has reported last."""
        self._told_stale = 0
        """The voter that was last told to reload its stale tree (D8)."""

    def compared(self, replica: int, index: int, *, agrees: bool) -> None:
        """Take the result of comparing a replica's digest after entry `index`."""
        if agrees:
            self._agreed[replica] = index
            self._differs.pop(replica, None)
        else:
            self._differs.setdefault(replica, index)

    def forget(self, replica: int) -> None:
        """Forget a replica that has another state now, or none."""
        for known in (self._agreed, self._differs, self.wrong, self.sums):
            known.pop(replica, None)

    def judge(
        self,
        in_contact: AbstractSet[int],
        now_ms: int,
        *,
        own: SumCheck = SumCheck.UNKNOWN,
        voters: Collection[int] = (),
    ) -> int:
        """Update `wrong`; if the leader is outvoted, return the first differing entry, else 0.

        `in_contact` are the other replicas that have reported a state recently. `own` is about
        the leader's own tree.
        """
        differ = {replica: at for replica, at in self._differs.items() if replica in in_contact}
        if not differ:
            self._since_ms = -1
            self.wrong.clear()
            return 0
        if self._since_ms < 0:
            self._since_ms = now_ms
        first = min(differ.values())
        others = in_contact - differ.keys()
        agree = {replica for replica in others if self._agreed.get(replica, 0) >= first}
        if others - agree and now_ms - self._since_ms < WAIT_MS:
            return 0
        stale = {each: at for each, at in differ.items() if self.sums.get(each) == SumCheck.WRONG}
        is_refuted = any(self.sums.get(each) == SumCheck.RIGHT for each in differ if each in voters)
        pending = [each for each in differ if self.sums.get(each) == SumCheck.PENDING]
        margin = len(differ) - len(stale) - (len(agree) + 1)
        if margin > len(pending) or (own is SumCheck.WRONG and is_refuted):
            return first
        is_in_doubt = margin > 0 or own in (SumCheck.PENDING, SumCheck.WRONG)
        self.wrong = stale if is_in_doubt else differ
        return 0

    def take_turn(self, voter: int, others: Mapping[int, Report | None], led_ms: int) -> bool:
        """Return whether a stale voter may reload now (D8), and if so, let the others wait.

        `others` has the newest report of each further voter, if there is one.
        """
        for other, report in others.items():
            if report is None:
                is_reloading = led_ms < WAIT_MS
            else:
                is_told = other == self._told_stale and report.sum_check != SumCheck.RIGHT
                is_reloading = is_told or not report.index
            if is_reloading:
                return False
        self._told_stale = voter
        return True


class Reload:
    """Fetches a snapshot for a replica without a trusted state."""

    def __init__(self, node: Node, links: Links, trees: SnapshotStore, *, is_needed: bool) -> None:
        self._node = node
        self._links = links
        self._trees = trees
        self.is_needed = self.was_needed = is_needed
        self._received: InstalledSnapshot | None = None
        self._asked_ms = -ASK_EVERY_MS
        if is_needed:
            node.abstain(abstains=True)

    def end(self) -> None:
        """Note that a trusted state is in place."""
        self.is_needed = False
        self._received = None
        self._node.abstain(abstains=False)

    def tick(self, now_ms: int, leader: int, *, is_receiving: bool) -> InstalledSnapshot | None:
        """Ask the leader, if there is one; return a snapshot once it can be trusted (D4)."""
        received = self._received
        if received is not None:
            if self._node.has_stored(received):
                return received
            if not self._node.holds(received):
                self._received = None  # the log has changed
                self._trees.discard(received.name)
            return None
        is_due = now_ms - self._asked_ms >= ASK_EVERY_MS
        if leader and is_due and not is_receiving:
            self._asked_ms = now_ms
            self._links.send(leader, encode(TreeRequest(self._node.base_index)))
        return None

    def snapshot_received(self, snapshot: InstalledSnapshot) -> None:
        """Keep a complete snapshot for the reload (D4), or leave it to consensus (D5)."""
        if not (self.is_needed and self._node.holds(snapshot)):
            self._node.snapshot_received(snapshot)
            return
        if self._received is not None:
            self._trees.discard(self._received.name)
        self._received = snapshot
