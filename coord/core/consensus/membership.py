"""Membership: which disks count in quorums, by the configurations in force.

Promises, answers and stored entries are counted by *disk*: a replica's id with the random id of its
data folder. A configuration counts only the disks that it names, because a replica that lost its
disk has forgotten its promises and entries. That replica neither votes nor stands until a
configuration names its new disk.
"""

from collections.abc import Iterable

from coord.core.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.core.consensus.settings import NodeSettings
from coord.core.quorums import parse
from coord.core.quorums.expression import Threshold

Disk = tuple[int, int]


class Electorate:
    """The voters and the quorum system of one configuration."""

    def __init__(
        self, members: Iterable[EnsembleMember], quorums: str, *, is_founding: bool
    ) -> None:
        disk_ids = {m.id: m.disk_id for m in members if m.role == MemberRole.VOTER}
        self.voters = tuple(sorted(disk_ids))
        self.system = parse(quorums, self.voters)
        self._disk_ids = None if is_founding else disk_ids
        replicates = self.system.replicates
        self._any_of = 0
        """If any so many voters are a replication quorum, and no fewer: that number; else 0."""
        if isinstance(replicates, Threshold) and not is_founding:
            self._any_of = replicates.need if set(replicates.counted) == set(self.voters) else 0

    def counts(self, disk: Disk) -> bool:
        """Tell whether a disk votes here. Before the founding, the replica's id is enough."""
        if self._disk_ids is None:
            return disk[0] in self.voters
        return self._disk_ids.get(disk[0]) == disk[1]

    def among(self, disks: Iterable[Disk]) -> set[int]:
        """Return the voters whose disks are among these."""
        return {disk[0] for disk in disks if self.counts(disk)}

    def highest_replicated(self, positions: dict[Disk, int]) -> int:
        """Return the greatest position that a replication quorum has reached, or -1."""
        if not self._any_of:
            return self.system.highest_replicated(self.positions(positions))
        if len(positions) < self._any_of:
            return -1
        reached = [at if self.counts(disk) else -1 for disk, at in positions.items()]
        reached.sort()
        return reached[-self._any_of]

    def positions(self, positions: dict[Disk, int]) -> dict[int, int]:
        """Key the positions by voter, and leave out the disks that do not count."""
        return {disk[0]: at for disk, at in positions.items() if self.counts(disk)}


class Membership:
    """The members and the quorum systems in force at one replica."""

    def __init__(
        self,
        in_force: tuple[Configuration, ...],
        settings: NodeSettings,
        leaving: Configuration | None = None,
    ) -> None:
        """`leaving` is the configuration that an unfinished change has replaced."""
        self.in_force = in_force
        self.leaving = leaving
        self.is_founding = not in_force
        self.electorates = tuple(
            Electorate(c.members, c.quorums, is_founding=False) for c in in_force
        ) or (Electorate(settings.members, settings.quorums, is_founding=True),)
        named = in_force if leaving is None else (*in_force, leaving)
        members = [member for c in named for member in c.members] or [*settings.members]
        self.ensemble = in_force[-1].ensemble if in_force else 0
        self.voters = tuple(sorted({v for each in self.electorates for v in each.voters}))
        self.others = tuple(sorted({m.id for m in members} - {settings.id}))
        self.other_voters = tuple(v for v in self.voters if v != settings.id)
        self.system = self.electorates[-1].system
        """The quorum system of the newest configuration."""
        own = (settings.id, settings.disk_id)
        self.is_voter = self.counts(*own)
        listed = in_force[-1].member(settings.id) if in_force else None
        self.may_stand = self.electorates[0].counts(own) or (
            leaving is not None
            and own in leaving.electorate[1]
            and (listed is None or listed.disk_id in (0, settings.disk_id))
        )
        """Whether this disk may stand for election: a committed configuration makes it a voter. A
        voter that an unfinished change removes may stand too, since it may have the only log with
        the change's last entry. A new disk may not until its configuration is committed: it has
        forgotten the epochs that its id has used. Nor may a replaced disk: it and the new one would
        use the same epochs."""

    def counts(self, replica: int, disk_id: int) -> bool:
        """Tell whether a replica with this disk votes."""
        return any(electorate.counts((replica, disk_id)) for electorate in self.electorates)

    def knows(self, ensemble: int) -> bool:
        """Tell whether a message may come from this ensemble; 0 is an unknown ensemble."""
        return ensemble == 0 or self.ensemble in (0, ensemble)
