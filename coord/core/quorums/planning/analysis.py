"""Computes the availability, load, latency and downtime of one quorum system."""

from collections.abc import Mapping
from math import ceil

import attrs

from coord.core.quorums.expression import Expression, count_of
from coord.core.quorums.planning.classes import Classes, State, TooLargeError, ways
from coord.core.quorums.planning.downtime import share_without_service
from coord.core.quorums.planning.latency import Delays, client_waits, measured_waits, random_waits
from coord.core.quorums.planning.load import load
from coord.core.quorums.planning.sites import SiteFigures, site_figures
from coord.core.quorums.system import QuorumSystem

MINUTES_A_YEAR = 365.25 * 24 * 60

__all__ = ["Analysis", "Assumptions", "Side", "TooLargeError", "analyse"]


@attrs.frozen
class Assumptions:
    """The inputs of the figures, besides the quorum system."""

    p: float = 0.01
    """Probability that a replica is down at a given moment, independently of the others."""
    mttf_h: float = 720.0
    mttr_h: float = 1.0
    election_s: float = 1.5
    """Mean time from the loss of the leader until a new one serves, if one can be elected."""
    delays: Delays | None = None
    """The delays between the voters. With None, replies take random times with a mean of 1."""
    site_of: Mapping[int, str] = attrs.Factory(dict)
    """The site of each voter; empty if the sites are not known."""


@attrs.frozen
class Side:
    """The figures of one kind of quorum: those that elect, or those that commit."""

    quorums: int
    """The number of minimal quorums."""
    smallest: int
    resilience: int
    """How many replicas may be down, whichever they are, with a quorum left."""
    load: float
    """The probability that the busiest replica is in a well-chosen quorum; see `load`."""
    unavailable: float
    """Probability that no quorum is up."""

    @property
    def capacity(self) -> float:
        """The throughput of the quorums, as a multiple of one replica's."""
        return 1 / self.load


@attrs.frozen
class Analysis:
    """The figures of a system under some assumptions."""

    text: str
    voters: int
    election: Side
    replication: Side
    """Its load ignores that the leader stores every entry."""
    slack: int
    """How many disks may be wiped unnoticed while the quorums still meet in an intact one."""
    fast: int
    """The least size F of a Fast Paxos quorum: 2 F > 2 N - L, for N voters of which L can elect."""
    client_wait: float | None
    """The mean wait of a client at any replica for a write, in ms; None without delays."""
    fast_wait: float | None
    """That wait on the fast path without collisions; a system without fast quorums uses `fast`."""
    commit_wait: float
    """Mean wait of a commit for its quorum: ms, or units of a reply's mean delay."""
    failover_wait: float
    """Mean wait of a new leader for its quorums, in the same unit; infinite if they may be down."""
    downtime_min: float
    """Minutes a year without service, if replicas fail independently and no site is lost."""
    sites: tuple[SiteFigures, ...] = ()
    fast_copies: int | None = None
    """The size of the system's smallest fast quorum; None without the fast path."""

    @property
    def copies(self) -> int:
        """The least number of replicas that hold an entry when it is committed."""
        return min(self.replication.smallest, self.fast_copies or self.voters)


def analyse(system: QuorumSystem, assumptions: Assumptions) -> Analysis:
    """Compute the figures of a system; raise TooLargeError if that would take minutes.

    Raises ValueError if the delays are for another number of replicas.
    """
    delays = assumptions.delays
    if delays is not None and delays.count != len(system.members):
        raise ValueError(
            f"the delays of {delays.count} replicas do not fit {len(system.members)} voters: give"
            " the table one row and one column for each voter"
        )
    classes = Classes(system)
    elects = classes.sufficient(system.elects)
    commits = classes.sufficient(system.replicates)
    commit_wait, failover_wait = (
        random_waits(classes, elects, commits) if delays is None else measured_waits(system, delays)
    )
    election = _side(classes, system.elects, assumptions.p)
    fast = len(system.members) - ceil(election.smallest / 2) + 1
    client_wait = fast_wait = None
    if delays is not None:
        quorums = system.replicates_fast or count_of(fast, system.members)
        client_wait, fast_wait = client_waits(system, delays, quorums)
    down = share_without_service(
        classes,
        commits,
        elects,
        fails=1 / assumptions.mttf_h,
        repairs=1 / assumptions.mttr_h,
        leads=3600 / assumptions.election_s,
    )
    return Analysis(
        text=system.text,
        voters=len(system.members),
        election=election,
        replication=_side(classes, system.replicates, assumptions.p),
        slack=_least_common(classes, system) - 1,
        fast=fast,
        client_wait=client_wait,
        fast_wait=fast_wait,
        commit_wait=commit_wait,
        failover_wait=failover_wait,
        downtime_min=down * MINUTES_A_YEAR,
        sites=site_figures(system, assumptions.site_of, delays),
        fast_copies=_smallest_fast_quorum(system),
    )


def _smallest_fast_quorum(system: QuorumSystem) -> int | None:
    fast = system.replicates_fast
    if fast is None:
        return None
    return min(map(sum, Classes(system, (fast,)).sufficient(fast)))


def _side(classes: Classes, expression: Expression, p: float) -> Side:
    minimal = classes.minimal(expression)
    lacking = [state for state in classes.states() if not expression.holds(classes.mask(state))]
    return Side(
        quorums=sum(ways(classes.sizes, state) for state in minimal),
        smallest=min(map(sum, minimal)),
        resilience=min(map(sum, classes.minimal(expression.dual()))) - 1,
        load=load(minimal, classes.sizes),
        # Summing the failures, not subtracting the successes, keeps a small result exact.
        unavailable=sum(classes.probability(state, 1 - p, p) for state in lacking),
    )


def _least_common(classes: Classes, system: QuorumSystem) -> int:
    """Return the fewest replicas that an election and a replication quorum share."""

    def common(one: State, other: State) -> int:
        together = zip(one, other, classes.sizes, strict=True)
        return sum(max(0, a + b - size) for a, b, size in together)

    elects = classes.minimal(system.elects)
    replicates = classes.minimal(system.replicates)
    return min(common(one, other) for one in elects for other in replicates)
