"""Names the replicas that are starved of processor time or have very slow disks, with advice."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from coord.core.quorums import QuorumSystem
from coord.core.quorums.tolerance import Pairs, named, possible_leaders
from coord.core.status.report import Report

MORE_PROCESSOR_TIME: Final = (
    "Give it more processor time: raise its CPU quota or limit, or take other load off its host"
)
PINS: Final = (
    "That pins the leader there: it no longer hands over to a preferred site, or because of"
    " latency or packet loss"
)
MOVE_THE_LEADER: Final = (
    "It leads, and so slows all writes. If `coord status` with all addresses names an unstarved"
    f" voter, run `coord leader move` to that one. {PINS}"
)


def helpful_successors(
    system: QuorumSystem, current: set[int], unlinked: Pairs, leader: int
) -> list[int]:
    """Return the `current` voters that could lead, unless commits would still need this leader."""
    if not system.is_replication_quorum(current - {leader}):
        return []
    return possible_leaders(system, current, unlinked)


def slow_host_findings(
    told: Sequence[Report], leader: int, successors: Sequence[int]
) -> Iterator[str]:
    """Yield the findings. `successors` is the result of `helpful_successors`."""
    if starved := sorted({row.replica for row in told if row.is_starved}):
        found = f"starved: {named(starved)}. Such a replica keeps waiting to run"
        move = _move_advice(told, leader, successors) if leader in starved else ""
        yield ". ".join(filter(None, (found, MORE_PROCESSOR_TIME, move)))
    if slow := sorted({row.replica for row in told if row.is_disk_slow and not row.disk_hangs}):
        yield (
            f"the disk is very slow at {named(slow)}: flushes of the log keep taking over 0.1 s."
            " Check the disk, its limits, and what else uses it"
        )


def _move_advice(told: Sequence[Report], leader: int, successors: Sequence[int]) -> str:
    """Say where to move a starved leader; "" if a move would not help, or could cost locks."""
    if any(row.disk_hangs or row.commits_stall for row in told):
        return ""
    fit = [row for row in told if row.replica in successors and _is_fit_to_lead(row)]
    if not fit:
        unasked = set(successors).difference(row.replica for row in told)
        return MOVE_THE_LEADER if unasked else ""
    best = min(fit, key=_rank_as_leader).replica
    return (
        f"Replica {leader} leads, and so slows all writes. Meanwhile, run `coord leader move"
        f" {best}`, because replica {best} reports no starvation. {PINS}"
    )


def _is_fit_to_lead(row: Report) -> bool:
    has_lossy_link = any(row.replica in pair and row.leader not in pair for pair in row.lossy or ())
    may_be_starved = row.is_starved is not False  # an older release does not tell
    is_slow = may_be_starved or row.is_disk_slow or has_lossy_link
    is_at_risk = row.is_stale or row.has_lost_files or row.is_disk_short
    return row.serves and not (is_slow or is_at_risk)


def _rank_as_leader(row: Report) -> tuple[bool, int, float, int]:
    """Prefer a clean link to the present leader, then a preferred site, then nearness."""
    link = min(row.replica, row.leader), max(row.replica, row.leader)
    preferred, site = row.leader_sites, row.sites.get(row.replica, "")
    site_rank = preferred.index(site) if site in preferred else len(preferred)
    return link in (row.lossy or ()), site_rank, row.round_trips_ms.get(link, math.inf), row.replica
