"""Says what hung disks stop, and what an operator can safely do about them.

A replica whose disk hangs still runs, and its clients keep their locks. It could neither start
again nor vote in an election, so a restart or a move of the leader can cost holders their locks.
"""

from collections.abc import Sequence
from typing import Final

from coord.core.quorums import QuorumSystem
from coord.core.quorums.tolerance import Pairs, named, possible_leaders, remedy
from coord.core.status.report import Report

KEEP_RUNNING: Final = (
    "Keep every running replica running, and do not move the leader: holders could lose their"
    " locks. A replica recovers by itself when its disk returns"
)
CAN_BE_SPARED: Final = (
    "A replica recovers by itself when its disk returns. The other replicas form the quorums, so"
    ' keep those running. To replace a disk that is lost for good, see "A disk is lost" in'
    " docs/operating/failures.md"
)
NO_COMMITS: Final = "writes stop: none has been committed for 10 s"
ASK_ALL: Final = "To see whether a disk hangs, name all replicas in --hosts or COORD_HOSTS"


class HungDisks:
    """The hung disks among the replicas that have answered."""

    def __init__(self, told: Sequence[Report], system: QuorumSystem, up: set[int]) -> None:
        """`up` has the voters that count, and are not known to have a hung disk."""
        self._system = system
        self._up = up
        self._answering = {row.replica for row in told}
        hung = [row for row in told if row.disk_hangs and row.mode != "observer"]
        self._voters = {row.replica for row in hung}.intersection(system.members)
        self._logs = self._voters.intersection(row.replica for row in hung if row.log_hangs)
        self._storing = up | (self._voters - self._logs)
        self._commits_stall = any(row.commits_stall for row in told)

    @property
    def unexplained_stall(self) -> str:
        """Say that commits stall although a replication quorum seems to work; else ""."""
        if not (self._commits_stall and self._system.is_replication_quorum(self._up)):
            return ""
        return NO_COMMITS if self._up <= self._answering else f"{NO_COMMITS}. {ASK_ALL}"

    @property
    def is_stalled(self) -> bool:
        """Whether writes stop, unless hung checkpoints alone explain that."""
        replicates = self._system.is_replication_quorum
        if self._commits_stall:
            return replicates(self._up) or not replicates(self._storing & self._answering)
        return bool(self._logs) and not replicates(self._storing)

    def can_be_spared(self, current: set[int], unlinked: Pairs) -> bool:
        """Whether those of the `current` voters whose disks are known to work form both quorums."""
        working = current & self._up & self._answering
        return not self._commits_stall and bool(possible_leaders(self._system, working, unlinked))

    def shortage(self, stopped: set[int], voteless: set[int], *, is_led: bool) -> str:
        """Say what stops and what helps; "" unless a quorum is missing beside a hung disk."""
        if not self._voters or self._suffice(self._up):
            return ""
        disks = "disks" if len(self._voters) > 1 else "disk"
        cure = f"bring back the {disks} of {named(sorted(self._voters))}"
        if self._suffice(self._up | stopped):
            cure = f"start {named(sorted(stopped))}, or {cure}"
        elif more := remedy(self._system, (self._up | self._answering) - voteless, voteless):
            cure = f"{cure}, and {more}"
        return f"{self._effect(is_led=is_led)}: {cure}"

    def _effect(self, *, is_led: bool) -> str:
        replicates = self._system.is_replication_quorum
        if self._commits_stall or not (is_led and replicates(self._storing)):
            return "writes stop"
        if replicates(self._up):
            return "writes go on, but an election may fail"
        return "writes go on, but only while their changes fit into memory"

    def _suffice(self, voters: set[int]) -> bool:
        return self._system.is_election_quorum(voters) and self._system.is_replication_quorum(
            voters
        )


def hung_disk_findings(told: Sequence[Report], *, can_be_spared: bool) -> list[str]:
    """Name the hung disks. The last finding has the advice for all of them."""
    logs = {row.replica for row in told if row.log_hangs}
    trees = {row.replica for row in told if row.disk_hangs} - logs
    found = [
        f"the disk hangs at {named(sorted(replicas))}: no {what} is stored there"
        for replicas, what in ((logs, "write"), (trees, "checkpoint"))
        if replicas
    ]
    if not found and any(row.commits_stall for row in told):
        found.append("writes wait to be committed: check the voters' disks, links and MTU")
    if found:
        found[-1] += f". {CAN_BE_SPARED if can_be_spared else KEEP_RUNNING}"
    return found
