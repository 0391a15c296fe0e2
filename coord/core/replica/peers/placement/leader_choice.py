"""Which voters would lead better than the present leader, by their sites and round trips.

A voter's *commit time* is its round trip to the nearest replication quorum. Its *usual* commit time
comes from the shortest round trips ever measured. The leader hands over:

1. to a voter in a more preferred site;
2. to a voter with a much shorter commit time. If that voter's site is less preferred, the leader's
   commit time must also be much longer than usual: a site that was always far keeps the lead;
3. to a voter that reaches a replication quorum over clean links, if the leader reaches none without
   a faulty link (`loss_evidence`). That voter's site must not be less preferred.

No rule chooses a voter that is even halfway to losing the lead to a less preferred site by
rule 2. So the rules never undo each other while the round trips stay about the same.

The leader also passes over every voter that `with_lossy_links` names.
"""

import math
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from typing import Final

from coord.base.frozen import frozen
from coord.core.quorums import QuorumSystem
from coord.core.state.genesis import Settings

LARGE_MS: Final = 50
"""A commit time counts as much longer than another if it is more than twice as long, and also more
than this many milliseconds longer."""

RoundTrip = Callable[[int, int], float | None]
"""Returns the round trip between two replicas in ms; None if it is unknown."""


class Advantage(Enum):
    """What makes a voter a better leader: rules 1 to 3, in this order."""

    PREFERRED_SITE = auto()
    FASTER_LINKS = auto()
    CLEAN_LINKS = auto()


@frozen
class Successor:
    """A voter that would be a better leader than the current one, and the reason to log."""

    id: int
    reason: str
    advantage: Advantage
    may_be_load: bool
    """Whether the voter may only seem better because writes fill the leader's links."""

    @property
    def is_for_links(self) -> bool:
        """Whether the voter is better by its links, and not by its site."""
        return self.advantage is not Advantage.PREFERRED_SITE


def site_rank(settings: Settings, replica: int) -> int:
    """Return 0 for the most preferred site. All sites that are not preferred rank last."""
    preferred = settings.leader_sites
    site = settings.site_of.get(replica, "")
    return preferred.index(site) if site in preferred else len(preferred)


def can_risk_election(system: QuorumSystem, present: AbstractSet[int]) -> bool:
    """Return whether a leader transfer is safe with only these voters available.

    They must form both quorums. They must also remain an election quorum after any single failure
    that would leave a replication quorum.
    """
    if not (system.is_election_quorum(present) and system.is_replication_quorum(present)):
        return False
    remainders = (present - {lost} for lost in present)
    return all(
        system.is_election_quorum(rest) for rest in remainders if system.is_replication_quorum(rest)
    )


def commit_times(
    system: QuorumSystem, present: AbstractSet[int], round_trip: RoundTrip
) -> dict[int, float]:
    """Return each voter's round trip to its nearest replication quorum, in ms.

    The time is infinite if any of the voter's round trips is unknown. A voter that is a quorum by
    itself gets the round trip to its nearest peer, because it would serve that peer's clients.
    """
    times = dict.fromkeys(present, math.inf)
    for voter in present:
        measured = [(round_trip(voter, peer), peer) for peer in present - {voter}]
        if any(ms is None for ms, _peer in measured):
            continue
        reached = {voter}
        for ms, peer in sorted((ms, peer) for ms, peer in measured if ms is not None):
            reached.add(peer)
            if system.is_replication_quorum(reached):
                times[voter] = ms
                break
    return times


def with_lossy_links(
    system: QuorumSystem, present: AbstractSet[int], is_lossy: Callable[[int, int], bool]
) -> set[int]:
    """Return the voters that must not become the leader, because their links lose packets.

    A voter that reaches no replication quorum over clean links is such a voter. It also takes the
    blame for its links, so that one bad site does not bar all others. Any other lossy link bars
    both its ends.
    """
    lossy = {voter: {peer for peer in present if is_lossy(voter, peer)} for voter in present}
    blamed = {
        voter for voter in present if not system.is_replication_quorum(present - lossy[voter])
    }
    return {voter for voter in present if voter in blamed or lossy[voter] - blamed}


def with_clean_quorum(
    system: QuorumSystem, present: AbstractSet[int], is_clean: Callable[[int, int], bool]
) -> set[int]:
    """Return the voters that reach a replication quorum over clean links.

    A voter that is a quorum by itself needs one clean link too, or else loss everywhere would move
    the leader.
    """
    clean = {voter: {peer for peer in present if is_clean(voter, peer)} for voter in present}
    return {
        voter
        for voter in present
        if clean[voter] and system.is_replication_quorum({voter} | clean[voter])
    }


def has_slowed(ms: float, usual_ms: float) -> bool:
    """Return whether a commit time is at least halfway to being much longer than usual."""
    return _is_much_longer(ms, usual_ms, share=0.5)


def successors(
    leader: int,
    settings: Settings,
    times: dict[int, float],
    usual: dict[int, float],
    cleaner: AbstractSet[int] = frozenset(),
    *,
    may_load_explain_loss: bool = False,
) -> list[Successor]:
    """Return the better leaders, the best first, given the present and the usual commit times.

    `cleaner` has the voters whose links qualify them by rule 3.
    """
    ranks = {voter: site_rank(settings, voter) for voter in times}
    fastest_ms = min(times.values())
    own_ms = times[leader]
    has_worsened = _is_much_longer(own_ms, usual[leader])
    may_be_load = settings.leader_by_links and has_slowed(own_ms, usual[leader])
    found = []
    for voter in sorted(times, key=lambda each: (ranks[each], times[each], each)):
        ms = times[voter]
        has_bad_links = has_slowed(ms, max(usual[voter], fastest_ms))
        if settings.leader_by_links and has_bad_links:
            continue
        is_faster = math.isfinite(own_ms) and _is_much_longer(own_ms, ms)
        may_go_there = ranks[voter] == ranks[leader] or has_worsened
        if voter in cleaner and ranks[voter] <= ranks[leader]:
            reason = (
                f"this leader's links lose packets, and replica {voter} reaches a replication"
                " quorum over clean links. Check the network of this host"
            )
            found.append(Successor(voter, reason, Advantage.CLEAN_LINKS, may_load_explain_loss))
        elif ranks[voter] < ranks[leader]:
            reason = f"its site {settings.site_of[voter]} is preferred (leader_sites)"
            found.append(Successor(voter, reason, Advantage.PREFERRED_SITE, may_be_load))
        elif settings.leader_by_links and is_faster and may_go_there:
            reason = (
                f"this leader's links are slow. It reaches a replication quorum in {own_ms:.0f}"
                f" ms, and replica {voter} in {ms:.0f} ms"
            )
            found.append(Successor(voter, reason, Advantage.FASTER_LINKS, may_be_load=True))
    return found


def _is_much_longer(ms: float, other_ms: float, share: float = 1.0) -> bool:
    return ms > other_ms + share * max(LARGE_MS, other_ms)
