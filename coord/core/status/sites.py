"""Formats the sites and round trips for `coord status`, from the replicas' replies to `tell`."""

import math
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from coord.core.quorums import QuorumError, QuorumSystem
from coord.core.quorums.site_loss import site_verdicts, voters_by_site
from coord.core.replica.peers.placement.leader_choice import LARGE_MS, commit_times
from coord.core.status.diagnosis import (
    Harmless,
    comparable_to,
    counting,
    leader_of,
    named_pairs,
    needed,
    newest_of,
    pairs_in,
    unlinked,
)
from coord.core.status.report import Report

NEAR_MS: Final = 5
"""If all round trips are at most this long, the output has one summary line instead of a list."""


def sites_of(rows: Sequence[Report]) -> dict[int, str]:
    """Return the site of each member that has one, as the replica with the newest log lists it."""
    return _newest(rows).sites


def round_trips_of(rows: Sequence[Report]) -> dict[tuple[int, int], float]:
    """Return the known round trips in ms. Each pair of members appears in both orders."""
    found: dict[tuple[int, int], float] = {}
    for row in comparable_to(_newest(rows), rows):
        for (a, b), ms in row.round_trips_ms.items():
            if row.replica == a or (a, b) not in found:  # a replica's own figure is the newest
                found[a, b] = found[b, a] = ms
    return found


def layout(rows: Sequence[Report]) -> Iterator[str]:
    """Yield the lines that list the sites and the round trips."""
    site_of = sites_of(rows)
    if sites := voters_by_site(tuple(sorted(site_of)), site_of):
        listed = (f"{site} ({', '.join(map(str, members))})" for site, members in sites.items())
        yield f"sites: {', '.join(listed)}"
    if preferred := leader_sites_of(rows):
        yield f"leader sites: {', '.join(preferred)}"
    round_trips = sorted((a, b, ms) for (a, b), ms in round_trips_of(rows).items() if a < b)
    longest_ms = max((ms for _, _, ms in round_trips), default=0)
    if longest_ms > NEAR_MS or not _are_all_voters_measured(rows):
        for one in sorted({a for a, _, _ in round_trips}):
            times = (f"{ms:.0f} ms to {b}" for a, b, ms in round_trips if a == one)
            yield f"round trips from replica {one}: {', '.join(times)}"
    elif round_trips:
        yield f"round trips between replicas: at most {max(1, longest_ms):.0f} ms"


def _are_all_voters_measured(rows: Sequence[Report]) -> bool:
    """Return whether every pair of voters has a round trip. An unmeasured voter may be far away."""
    return set(combinations(_newest(rows).voters, 2)).issubset(round_trips_of(rows))


def leader_sites_of(rows: Sequence[Report]) -> list[str]:
    """Return the sites that the leader should be in, the most preferred first."""
    return [site for site in _newest(rows).leader_sites if site]


def loss_verdicts(rows: Sequence[Report]) -> list[str]:
    """Describe what happens to the ensemble if each site fails; [] if no sites are configured."""
    system = _system(rows)
    if system is None:
        return []
    verdicts = site_verdicts(system, sites_of(rows), unlinked(rows))
    if verdicts and not leader_of(rows):
        return ["writes have stopped already, because no replica leads"]
    if verdicts and not counting(rows).issuperset(system.members):
        verdicts.append("while a voter is missing, the loss of a site may stop writes in any case")
    return verdicts


def leader_notes(rows: Sequence[Report]) -> Iterator[str]:
    """Yield notes on lossy links, and on a leader with slow links or one that was pinned."""
    system = _system(rows)
    if system is not None and (lossy := pairs_in(rows, lambda row: row.lossy)):
        yield (
            f"more than about 5 % of the packets are lost between {named_pairs(lossy)}: check the"
            " network"
        )
    is_pinned = any(row.is_pinned for row in rows)
    round_trips = round_trips_of(rows)
    if system is None or not (is_pinned or round_trips):
        return
    leader = leader_of(rows)
    times = commit_times(system, counting(rows), lambda a, b: round_trips.get((a, b)))
    if math.isfinite(times.get(leader, math.inf)):
        best = min(sorted(times), key=times.__getitem__)
        if times[leader] > times[best] + max(LARGE_MS, times[best]):
            slow = (
                f"the leader's links are slow: replica {leader} reaches a replication quorum in"
                f" {times[leader]:.0f} ms, and replica {best} in {times[best]:.0f} ms. Unless that"
                f" is the usual distance, check the network of replica {leader}, and whether"
                " writes fill it"
            )
            is_leader_chosen = is_pinned or leader_sites_of(rows)
            yield Harmless(slow) if is_leader_chosen else slow
    if leader and is_pinned:
        yield Harmless(
            f"automatic hand-overs are suspended while replica {leader} leads, because `coord"
            " leader move` chose it"
        )


def _system(rows: Sequence[Report]) -> QuorumSystem | None:
    """Return the quorums in force; None if they are unknown, or the ensembles differ."""
    newest = _newest(rows)
    if not newest.replica or len(comparable_to(newest, rows)) < len(rows):
        return None
    try:
        return needed(newest)
    except QuorumError:
        return None


def _newest(rows: Sequence[Report]) -> Report:
    answers = [row for row in rows if row.replica]
    return newest_of(answers) if answers else Report({})
