"""Infers sites from measured delays, and computes each site's latency and effect of failure."""

from collections.abc import Mapping, Sequence
from itertools import combinations, pairwise
from statistics import fmean
from string import ascii_uppercase

import attrs

from coord.core.quorums.planning.latency import Delays, fast_write_ms, write_ms
from coord.core.quorums.site_loss import (
    SiteLoss,
    matters_only_with_leader,
    site_losses,
    voters_by_site,
)
from coord.core.quorums.system import QuorumSystem

NOISE_MS = 0.3
"""Shorter round trips count as this long, so that their jitter does not split a site."""
GAP = 3
"""Round trips between sites are at least this many times as long as those within a site."""
WITHIN_SITE_MS = 5.0
"""The longest round trip within a site, if no jump by the factor `GAP` separates the delays."""
WITHIN_SITE_MAX_MS = 10.0
"""The longest round trip within a site, even if a jump by the factor `GAP` comes above it."""


@attrs.frozen
class SiteFigures:
    """One site's write latencies under a quorum system, and the effect of losing the site."""

    name: str
    voters: tuple[int, ...]
    loss: SiteLoss
    loss_needs_leader: bool
    """Whether losing this site is harmless as long as the leader is in another site."""
    write_ms: dict[str, float]
    """The leader's site -> the mean write latency of clients in this site. Empty if the network
    delays are unknown."""
    fast_write_ms: float | None
    """The mean write latency on the fast path; None without known delays or fast quorums."""


def site_figures(
    system: QuorumSystem, site_of: Mapping[int, str], delays: Delays | None
) -> tuple[SiteFigures, ...]:
    """Analyse each site, assuming that its clients are spread evenly over its voters."""
    sites = voters_by_site(system.members, site_of)
    rows = {name: [system.members.index(voter) for voter in sites[name]] for name in sites}
    found = []
    for name, loss in site_losses(system, site_of).items():
        waits = {}
        fast_wait = None
        if delays is not None:
            for leader_site, leaders in rows.items():
                waits[leader_site] = fmean(
                    write_ms(system, delays, at, leader) for at in rows[name] for leader in leaders
                )
            if fast := system.replicates_fast:
                fast_wait = fmean(fast_write_ms(system, delays, at, fast) for at in rows[name])
        needs_leader = matters_only_with_leader(system, sites[name])
        found.append(SiteFigures(name, tuple(sites[name]), loss, needs_leader, waits, fast_wait))
    return tuple(found)


def infer_sites(voters: Sequence[int], delays: Delays) -> dict[int, str]:
    """Put voters that short round trips connect into one site. The sites are named A, B, ..."""
    trips = {
        (one, other): delays.ms[one][other] + delays.ms[other][one]
        for one, other in combinations(range(len(voters)), 2)
    }
    limit_ms = _longest_within_site(list(trips.values()))
    groups = list(range(len(voters)))
    for (one, other), trip_ms in trips.items():
        if trip_ms <= limit_ms:
            groups = [groups[one] if group == groups[other] else group for group in groups]
    names = {group: _name(number) for number, group in enumerate(dict.fromkeys(groups))}
    return {voter: names[group] for voter, group in zip(voters, groups, strict=True)}


def _longest_within_site(trips: Sequence[float]) -> float:
    """Return the longest round trip that still counts as within one site.

    The threshold is at the largest relative jump in the sorted round trips, so it works for nearby
    zones as well as for distant regions.
    """
    steps = pairwise(sorted(max(trip, NOISE_MS) for trip in trips))
    gaps = [
        (longer / shorter, shorter)
        for shorter, longer in steps
        if shorter <= WITHIN_SITE_MAX_MS and longer >= GAP * shorter
    ]
    return max(gaps)[1] if gaps else WITHIN_SITE_MS


def _name(number: int) -> str:
    rounds, letter = divmod(number, len(ascii_uppercase))
    return ascii_uppercase[letter] * (rounds + 1)
