"""The disks of a configuration's voters, and which sets of those disks are a quorum."""

from collections.abc import Iterator, Set

import attrs

from coord.core.consensus.configuration import Configuration, MemberRole
from coord.core.quorums import QuorumSystem, parse
from coord.core.quorums.expression import mask_of

MemberDisk = tuple[int, int]
"""A replica's id, and the id that its disk got when it was created."""


@attrs.frozen
class VoterDisks:
    """Decides whether a set of disks is a quorum, independently of consensus's own counting."""

    system: QuorumSystem
    disks: frozenset[MemberDisk]

    @classmethod
    def of(cls, configuration: Configuration) -> VoterDisks:
        """Return the voters' disks and the quorum system of a configuration. Raises QuorumError."""
        voters = [m for m in configuration.members if m.role == MemberRole.VOTER]
        system = parse(configuration.quorums, [m.id for m in voters])
        return cls(system, frozenset((m.id, m.disk_id) for m in voters))

    def commits(self, disks: Set[MemberDisk]) -> bool:
        """Whether `disks` hold a replication quorum, or a quorum that commits without a leader."""
        voters, fast = {number for number, _ in self.disks & disks}, self.system.replicates_fast
        return self.replicates(disks) or (fast is not None and fast.holds(mask_of(voters)))

    def replicates(self, disks: Set[MemberDisk]) -> bool:
        return self.system.is_replication_quorum({number for number, _ in self.disks & disks})

    def elects(self, disks: Set[MemberDisk]) -> bool:
        return self.system.is_election_quorum({number for number, _ in self.disks & disks})


def differences(before: Configuration, after: Configuration) -> Iterator[str]:
    old, new = ({member.id: member for member in each.members} for each in (before, after))
    yield from ["change: one joins"] * len(new.keys() - old.keys())
    yield from ["change: one leaves"] * len(old.keys() - new.keys())
    if before.quorums != after.quorums:
        yield "change: other quorums"
    for number in old.keys() & new.keys():
        was, now = old[number], new[number]
        if was.role != now.role:
            yield f"change: {MemberRole(was.role).name} to {MemberRole(now.role).name}".lower()
        elif was.disk_id != now.disk_id:
            yield "change: another disk"
        if was.peer_address != now.peer_address:
            yield "change: another address"
