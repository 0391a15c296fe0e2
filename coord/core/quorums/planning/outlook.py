"""Outlook: what an ensemble can do while replicas are down, and what the next failure means."""

from collections.abc import Iterable

import attrs

from coord.core.quorums.expression import mask_of
from coord.core.quorums.system import QuorumSystem, lack


@attrs.frozen
class Ability:
    """What the replicas that are up can do."""

    commits: bool
    """A live leader can commit: a replication quorum is up."""
    reads: bool
    """A live leader can also confirm reads: no election quorum consists of down replicas only."""
    elects: bool
    """A candidate can win an election: an election quorum is up."""

    @property
    def replaces(self) -> bool:
        """Whether a new leader can be elected and can then commit."""
        return self.elects and self.commits


@attrs.frozen
class NextFailure:
    """The effect of one more failed replica."""

    replica: int
    stops: tuple[str, ...]
    """What its failure stops: "commits", "reads", "elections"."""


@attrs.frozen
class Outlook:
    """A system with some replicas down."""

    text: str
    down: tuple[int, ...]
    now: Ability
    missing_for_commits: str
    """The replicas that a commit lacks, in words; "" for none."""
    missing_for_elections: str
    next_failures: tuple[NextFailure, ...]
    """One for each replica that is up and whose loss stops something."""


def look_ahead(system: QuorumSystem, down: Iterable[int]) -> Outlook:
    """Say what works while these replicas are down; raise ValueError if one is not a voter."""
    gone = set(down)
    if strangers := gone - set(system.members):
        raise ValueError(
            f"replica {min(strangers)} is not among the voters: name only voters as down"
        )
    up = set(system.members) - gone
    now = _ability(system, up)
    following = [_following(system, up, replica, now) for replica in sorted(up)]
    return Outlook(
        text=system.text,
        down=tuple(sorted(gone)),
        now=now,
        missing_for_commits=lack(system.replicates, mask_of(up)),
        missing_for_elections=lack(system.elects, mask_of(up)),
        next_failures=tuple(failure for failure in following if failure.stops),
    )


def _following(system: QuorumSystem, up: set[int], replica: int, now: Ability) -> NextFailure:
    then = _ability(system, up - {replica})
    stops = (
        ("commits", now.commits and not then.commits),
        ("reads", now.reads and not then.reads),
        ("elections", now.elects and not then.elects),
    )
    return NextFailure(replica, tuple(name for name, is_so in stops if is_so))


def _ability(system: QuorumSystem, up: set[int]) -> Ability:
    commits = system.is_replication_quorum(up)
    return Ability(
        commits=commits,
        reads=commits and system.meets_every_election_quorum(up),
        elects=system.is_election_quorum(up),
    )
