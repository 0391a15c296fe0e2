"""Configurations: the log entries that say who the members are and what the quorums are.

A member is a replica's id together with its disk id. A replica that returns with a new disk under
its old id is a different member.

G1. The leader proposes a configuration only when the previous one is committed. So each
    configuration in a log proves that its predecessor is committed.
G2. Two configurations can be *in force*: the newest one known to be committed, and its successor.
    Whatever needs a quorum needs a quorum of each.
G3. While the log holds no configuration, the members given at the start found the ensemble.

A change of voters or quorums takes two entries. The first is *joint*: the old and the new quorums
are both needed until it is committed. The second, *final* entry repeats the configuration. By G1, a
replica that has the final entry knows that the joint one is committed.
"""

from enum import IntEnum
from typing import Final

import attrs

from coord.base import jute
from coord.base.frozen import frozen

CHANCE_BITS: Final = 20
"""Random bits in an ensemble's number. The bits above them hold the time of the founding; the one
bit below says whether the ensemble began with the state of another."""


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
    """The id of its data folder; 0 for a non-voter that has not connected yet."""
    role: jute.Int
    peer_address: jute.Name
    """host:port at which replicas reach it."""
    client_address: jute.Name
    """host:port at which clients reach it."""


@frozen
class Succession:
    """How a configuration follows its predecessor."""

    index: jute.Long
    """Its own index in the log."""
    before: jute.Long
    """The predecessor's index."""
    replaced: jute.Bytes
    """The encoded predecessor; without its own Succession, unless this is a final entry."""
    is_joint: jute.Bool
    """Whether the predecessor's quorums are needed too, until this configuration is committed."""


@frozen
class Configuration:
    """The contents of a configuration entry."""

    ensemble: jute.Long
    """The ensemble's number, see `ensemble_number`; never 0."""
    settings: jute.Bytes
    """The ensemble's secret keys and replicated settings, which consensus does not read."""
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
    def decode(cls, payload: bytes) -> Configuration:
        """Read the payload of a configuration entry."""
        return jute.decode_all(cls, payload)

    @property
    def succession(self) -> Succession | None:
        """How it follows its predecessor; None for the configuration that founds the ensemble."""
        return jute.decode_all(Succession, self.follows) if self.follows else None

    @property
    def index(self) -> int:
        """Its index in the log."""
        succession = self.succession
        return 1 if succession is None else succession.index

    @property
    def is_joint(self) -> bool:
        """Whether it begins a change of voters or quorums, which a final entry must end."""
        succession = self.succession
        return succession is not None and succession.is_joint

    @property
    def ends_change(self) -> bool:
        """Whether it is a final entry: it only repeats its predecessor."""
        before = predecessor(self)
        return before is not None and before.alone == self.alone

    @property
    def alone(self) -> Configuration:
        """The configuration without its succession."""
        return attrs.evolve(self, follows=b"")

    def after(self, before: Configuration, index: int) -> Configuration:
        """Return this configuration as the successor of `before`, at an index of the log."""
        is_joint = before.electorate != self.electorate
        replaced = before if before.is_joint and before.alone == self else before.alone
        follows = Succession(index, before.index, replaced.encode(), is_joint)
        return attrs.evolve(self, follows=jute.encode(follows))

    @property
    def electorate(self) -> tuple[str, tuple[tuple[int, int], ...]]:
        """The quorum system and the voters' disks. A change of either is joint."""
        disks = tuple((m.id, m.disk_id) for m in self.members if m.role == MemberRole.VOTER)
        return self.quorums, disks

    def voters(self) -> tuple[int, ...]:
        """Return the ids of the voters, ascending."""
        return tuple(m.id for m in self.members if m.role == MemberRole.VOTER)

    def member(self, replica: int) -> EnsembleMember | None:
        """Return the member with this id, or None."""
        return next((m for m in self.members if m.id == replica), None)


def ensemble_number(founded_ms: int, chance: int, before: int | None = None) -> int:
    """Return the number for an ensemble that is founded at this time of day.

    After a restore, `before` is the number of the ensemble that the state comes from. The new
    number then has a later time than `before`, whatever the clocks say. Numbers are negative; the
    positive ones of older releases hold no time.
    """
    if founded_ms >= 1 << 62 - CHANCE_BITS:  # a clock beyond the year 2109 does not fit
        founded_ms = 0
    if before is not None and before < 0:
        before_ms = before + (1 << 63) >> CHANCE_BITS + 1
        founded_ms = max(founded_ms, before_ms + 1)
    return (founded_ms << CHANCE_BITS | chance) * 2 + (before is not None) - (1 << 63)


def shown_number(ensemble: int) -> str:
    """Return an ensemble's number as files and status show it."""
    return f"{ensemble & (1 << 64) - 1:016x}"


def has_replaced(ensemble: int, other: int) -> bool:
    """Tell whether an ensemble was founded after another, from a restored or rescued state.

    An ensemble that began empty replaces none, because the other's data may be the last copy.
    """
    return ensemble < 0 and ensemble % 2 == 1 and (other > 0 or ensemble > other)


def predecessor(newest: Configuration) -> Configuration | None:
    """Return the previous configuration, which knows its index but usually not its predecessor."""
    succession = newest.succession
    if succession is None or not succession.replaced:
        return None
    before = Configuration.decode(succession.replaced)
    if succession.before == before.index:
        return before
    follows = Succession(succession.before, 0, b"", is_joint=False)
    return attrs.evolve(before, follows=jute.encode(follows))
