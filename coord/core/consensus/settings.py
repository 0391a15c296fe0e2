"""What a node is started with: its settings, and what its disk held."""

from typing import Final

import attrs
from attrs.validators import and_, ge, gt, le

from coord.base.frozen import frozen
from coord.core.consensus.configuration import Configuration, EnsembleMember
from coord.core.consensus.epochs import REPLICA_MAX
from coord.core.consensus.log import NOTHING_STORED, HardState

IDLE_HEARTBEATS: Final = 4
"""The leader of an idle ensemble may stretch its heartbeat interval by this factor."""


@frozen(kw_only=True)
class Limits:
    """The bounds on a node's memory, all in bytes of entries."""

    message: int = 1 << 20
    """Entries in one message: large enough to be cheap, small enough to share a link."""
    in_flight: int = 4 << 20
    """In flight to one member: more than a fast link and disk take in during a round trip."""
    tail: int = 8 << 20
    """Stored entries that stay in memory for members that are a little behind."""
    uncommitted: int = 16 << 20
    """Proposed but not yet committed or stored. Beyond this, the driver holds back its clients.

    So it also bounds the entries that a follower stores in one transaction for a new leader.
    """
    history: int = 32 << 20
    """Fetched by a candidate. A candidate that lacks more asks another voter to stand."""
    apply: int = 4 << 20
    """Handed to the driver at once for applying; the limit matters only after a restart."""


@frozen(kw_only=True)
class NodeSettings:
    """What a replica is started with."""

    id: int = attrs.field(validator=and_(ge(1), le(REPLICA_MAX)))
    disk_id: int = attrs.field(validator=gt(0))
    """Identifies the data folder: random, and durable before the first message is sent."""
    members: tuple[EnsembleMember, ...]
    quorums: str
    """`members` (with disk ids 0) and `quorums` apply only until the log has a configuration."""
    heartbeat_ms: int = attrs.field(default=100, validator=gt(1))
    election_ms: int = attrs.field(default=1000, validator=gt(1))
    """The election timeout: the silence after which a follower holds a pre-vote."""
    pause_ms: int = 60_000
    """The longest time for which the fast path stays off because writes keep colliding."""
    limits: Limits = attrs.field(factory=Limits)
    may_found: bool = True
    """Whether this replica may stand for the first election. It may vote in it either way."""
    may_have_grown: bool = False
    """Whether the ensemble may have members that `members` lacks, and that will dial this one."""
    has_met_ensemble: bool = False
    """Whether an earlier start on this empty disk has met a peer with the data of an ensemble."""
    genesis: bytes = b""
    """`Configuration.settings` of the first entry, if this replica founds the ensemble."""
    new_ensemble: int = 0
    """The number of the ensemble that it founds; 0 to draw one."""


@frozen
class Recovered:
    """What the disk held at the start."""

    hard: HardState = NOTHING_STORED
    applied_index: int = 0
    """The tree is the state after this entry."""
    configuration: Configuration | None = None
    """The configuration in force in the tree; None when the tree has none."""
