"""Who belongs to the ensemble: the configurations that the log carries, and which are in force.

A member is a disk: the id of a replica, and the number that its data folder was born with. A
replica that comes with another disk under its old id is another member.

Rules

G1. A configuration is proposed only when the one before it is committed. So each one in a log
    proves that its predecessor is committed.
G2. In force are the newest configuration that is known to be committed, and the one after it, if
    there is one. Whatever needs a quorum needs one of each of them.
G3. While the log holds none, the ensemble is to be founded by the members that each replica was
    started with.

A change of who counts travels as two entries: the first one joins the old and the new quorums until
it is committed; the second one, equal to it, proves that to whoever holds it, and ends the change.
"""

from enum import IntEnum
from typing import Final

import attrs

from coord import jute
from coord.frozen import frozen

CHANCE_BITS: Final = 20
"""Of an ensemble's number. The time of its founding stands before them, and behind them one bit:
whether it began with the state of another one."""


class MemberRole(IntEnum):
    """What a member does."""

    VOTER = 1
    OBSERVER = 2
    LEARNER = 3
    """An observer that is to become a voter when it has caught up."""


@frozen
class EnsembleMember:
    """One replica of an ensemble."""

    id: jute.Int
    """1..255; never used twice in an ensemble."""
    disk_id: jute.Long
    """The number its disk was born with; 0 for one that does not vote and was not heard yet."""
    role: jute.Int
    """A MemberRole."""
    peer_address: jute.Name
    """host:port at which replicas reach it."""
    client_address: jute.Name
    """host:port at which clients reach it."""


@frozen
class Succession:
    """How a configuration follows the one before it."""

    index: jute.Long
    """Where it stands in the log."""
    before: jute.Long
    """Where the one before it stands."""
    replaced: jute.Bytes
    """The one before it; with its own succession only where this one ends the change it began."""
    is_joint: jute.Bool
    """The quorums of the one before it are needed, too, until this one is committed."""


@frozen
class Configuration:
    """The contents of a configuration entry."""

    ensemble: jute.Long
    """The ensemble's own number, see `ensemble_number`; never 0."""
    settings: jute.Bytes
    """The driver's: keys and replicated settings, opaque here."""
    quorums: jute.Name
    """Text form of the quorum system over the voters."""
    members: jute.Items[EnsembleMember]
    """All members, ids ascending."""
    follows: jute.Rest = b""
    """An encoded Succession; b"" for the first one."""

    def encode(self) -> bytes:
        """Return the payload of a configuration entry."""
        return jute.encode(self)

    @classmethod
    def decode(cls, payload: bytes) -> "Configuration":
        """Read the payload of a configuration entry."""
        return jute.decode_all(cls, payload)

    @property
    def succession(self) -> Succession | None:
        """How it follows another one; None for the first, which founds the ensemble."""
        return jute.decode_all(Succession, self.follows) if self.follows else None

    @property
    def index(self) -> int:
        """Where it stands in the log."""
        succession = self.succession
        return 1 if succession is None else succession.index

    @property
    def is_joint(self) -> bool:
        """Whether it begins a change of who counts, which another entry is to end."""
        succession = self.succession
        return succession is not None and succession.is_joint

    @property
    def ends_change(self) -> bool:
        """Whether it says nothing new: it proves that the one before it is committed."""
        before = predecessor(self)
        return before is not None and before.alone == self.alone

    @property
    def alone(self) -> "Configuration":
        """What it says, wherever it stands."""
        return attrs.evolve(self, follows=b"")

    def after(self, before: "Configuration", index: int) -> "Configuration":
        """Return this as it stands at an index of the log, as the next one after `before`."""
        is_joint = before.electorate != self.electorate
        replaced = before if before.is_joint and before.alone == self else before.alone
        follows = Succession(index, before.index, replaced.encode(), is_joint)
        return attrs.evolve(self, follows=jute.encode(follows))

    @property
    def electorate(self) -> tuple[str, tuple[tuple[int, int], ...]]:
        """What quorums are made of: their system, and the disks of the voters."""
        disks = tuple((m.id, m.disk_id) for m in self.members if m.role == MemberRole.VOTER)
        return self.quorums, disks

    def voters(self) -> tuple[int, ...]:
        """Return the ids of the voters, ascending."""
        return tuple(m.id for m in self.members if m.role == MemberRole.VOTER)

    def member(self, replica: int) -> EnsembleMember | None:
        """Return the member with this id, or None."""
        return next((m for m in self.members if m.id == replica), None)


def ensemble_number(founded_ms: int, chance: int, before: int | None = None) -> int:
    """Return a number for an ensemble that is founded at this time of day.

    `before`: that of the ensemble whose state it begins with; then it is later, whatever the clocks
    say. It is negative: the positive ones of older releases say nothing of the time.
    """
    if before is not None and before < 0:
        before_ms = before + (1 << 63) >> CHANCE_BITS + 1
        founded_ms = max(founded_ms, before_ms + 1)
    return (founded_ms << CHANCE_BITS | chance) * 2 + (before is not None) - (1 << 63)


def shown_number(ensemble: int) -> str:
    """Return an ensemble's number as files, status and people have it."""
    return f"{ensemble & (1 << 64) - 1:016x}"


def has_replaced(ensemble: int, other: int) -> bool:
    """Tell whether an ensemble is known to have taken the place of another one.

    One that began with nothing takes that of none: the data of the other may be the last there are.
    """
    return ensemble < 0 and ensemble % 2 == 1 and (other > 0 or ensemble > other)


def predecessor(newest: Configuration) -> Configuration | None:
    """Return the one before it; how that one follows others is not known any more."""
    succession = newest.succession
    if succession is None or not succession.replaced:
        return None
    before = Configuration.decode(succession.replaced)
    if succession.before == before.index:
        return before
    follows = Succession(succession.before, 0, b"", is_joint=False)
    return attrs.evolve(before, follows=jute.encode(follows))
