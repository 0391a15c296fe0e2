"""Sites in the planner: finds them in a table of delays, and computes the figures of each."""

from collections.abc import Mapping, Sequence
from itertools import combinations, pairwise
from statistics import fmean
from string import ascii_uppercase

import attrs

from coord.quorums.planning.latency import Delays, fast_write_ms, write_ms
from coord.quorums.site_loss import SiteLoss, matters_only_with_leader, site_losses, voters_by_site
from coord.quorums.system import QuorumSystem

NOISE_MS = 0.3
"""Shorter round trips count as this long, so that their jitter does not split a site."""
GAP = 3
"""Round trips between sites are at least this many times as long as those within a site."""
WITHIN_SITE_MS = 5.0
"""The longest round trip within a site, if the delays have no such gap."""
WITHIN_SITE_MAX_MS = 10.0
"""The longest round trip within a site, if they have one."""


@attrs.frozen
class SiteFigures:
    """What a quorum system means for one site."""

    name: str
    voters: tuple[int, ...]
    loss: SiteLoss
    loss_needs_leader: bool
    """The loss does its harm only if the leader is in this site."""
    write_ms: dict[str, float]
    """The leader's site -> the mean wait of this site's clients. Empty without delays."""
    fast_write_ms: float | None
    """Their wait on the fast path; None without delays or without fast quorums."""


def site_figures(
    system: QuorumSystem, site_of: Mapping[int, str], delays: Delays | None
) -> tuple[SiteFigures, ...]:
    """Return the figures of each site. Its clients are spread evenly over its voters."""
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
    """Return the round trip below the widest gap, so that zones are found as well as regions."""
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
