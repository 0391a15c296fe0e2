"""Lists quorum systems for a number of replicas, and keeps those that are Pareto-optimal.

If delays are known, the replicas are ordered with the best connected first. Groups, rows and
subsets are made of neighbours in that order. If sites are known, they are groups too.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum

from coord.core.quorums.planning.analysis import Analysis, Assumptions, analyse
from coord.core.quorums.planning.classes import TooLargeError
from coord.core.quorums.planning.latency import Delays
from coord.core.quorums.site_loss import SiteLoss, voters_by_site
from coord.core.quorums.system import QuorumError
from coord.core.quorums.text import parse

VOTERS_MAX = 12
"""With more voters, the comparison would take minutes."""
CLOSE = 1e-9
"""Figures whose relative difference is smaller count as equal."""


class Objective(Enum):
    """What the table is sorted by."""

    LATENCY = "latency"
    AVAILABILITY = "availability"
    LOAD = "load"


def plan(count: int, assumptions: Assumptions, objective: Objective) -> list[Analysis]:
    """Return the Pareto-optimal systems for voters 1 to `count`, as `plan_for` does."""
    return plan_for(range(1, count + 1), assumptions, objective)


def plan_for(
    voters: Sequence[int], assumptions: Assumptions, objective: Objective, current: str = ""
) -> list[Analysis]:
    """Return the Pareto-optimal systems and the `baselines`, the best for the objective first."""
    kept = baselines(voters, assumptions.site_of, current)
    candidates = [*kept, *texts(_order(voters, assumptions.delays))]
    if sites := voters_by_site(voters, assumptions.site_of):
        candidates.append(_by_sites(sites))
    found: list[Analysis] = []
    for text in dict.fromkeys(candidates):
        try:
            analysis = analyse(parse(text, voters), assumptions)
        except QuorumError, TooLargeError:
            continue
        is_new = all(_leads(analysis, other) or _leads(other, analysis) for other in found)
        if is_new or text in kept:
            found.append(analysis)
    best = [
        one for one in found if one.text in kept or not any(_beats(other, one) for other in found)
    ]
    return sorted(best, key=lambda analysis: _rank(analysis, objective))


def baselines(voters: Sequence[int], site_of: Mapping[int, str], current: str) -> list[str]:
    """Return the quorum systems that a plan always lists for comparison, even if not optimal."""
    found = [current] if current else []
    if two_sites := any_two_sites(voters, site_of):
        found += ["majority", two_sites]
    return found


def any_two_sites(voters: Sequence[int], site_of: Mapping[int, str]) -> str:
    """Return the simplest quorum specification that commits once any two sites have a write.

    Return "" if there are fewer than two sites.
    """
    sites = voters_by_site(voters, site_of)
    if len(sites) < 2:
        return ""
    if len(sites) < len(voters):
        return f"{_by_sites(sites)} groups=2 members=1"
    return {3: "majority", 4: "majority even"}.get(len(voters), f"simple L={len(voters) - 1} R=2")


def _by_sites(sites: Mapping[str, Sequence[int]]) -> str:
    return f"hierarchical {' '.join(map(_listed, sites.values()))}"


def texts(order: Sequence[int]) -> Iterator[str]:
    """Yield the text of each candidate system; some are equivalent, and some unsafe."""
    count = len(order)
    yield "majority"
    if count % 2 == 0:
        yield "majority even"
    for size in range(1, count + 1):
        yield f"simple L={count - size + 1} R={size}"
    for rows in range(2, count // 2 + 1):
        if count % rows == 0:
            yield from _rectangles(order, rows)
    for among in range(2, count):
        listed = ", ".join(map(str, sorted(order[:among])))
        for size in range(1, among + 1):
            yield f"replication=choose({size}, {listed})"
    for heavy in (2, 3):
        weights = " ".join(f"{r}={heavy if r == order[0] else 1}" for r in sorted(order))
        for weight in range(1, count + heavy):
            yield f"weighted {weights} R={weight}"


def _rectangles(order: Sequence[int], rows: int) -> Iterator[str]:
    columns = len(order) // rows
    yield f"grid [{','.join(_listed(order[n::rows]) for n in range(rows))}]"
    groups = " ".join(_listed(order[n : n + columns]) for n in range(0, len(order), columns))
    yield f"hierarchical {groups}"
    for some in range(1, rows + 1):
        for members in range(1, columns + 1):
            yield f"hierarchical {groups} groups={some} members={members}"


def _listed(replicas: Sequence[int]) -> str:
    return f"[{','.join(map(str, replicas))}]"


def _order(voters: Sequence[int], delays: Delays | None) -> list[int]:
    """Return the voters, sorted by how soon their replies reach the others."""
    count = len(voters)
    if delays is None or delays.count != count:
        return list(voters)
    remoteness = [
        (sum(delays.reply_ms(asker, other) for asker in range(count)), voters[other])
        for other in range(count)
    ]
    return [voter for _, voter in sorted(remoteness)]


def _figures(analysis: Analysis) -> tuple[float, ...]:
    """Return the figures to compare; for each, less is better."""
    return (
        analysis.replication.unavailable,
        analysis.election.unavailable,
        analysis.downtime_min,
        analysis.commit_wait,
        analysis.failover_wait,
        analysis.replication.load,
        *_fatal_sites(analysis),
    )


def _fatal_sites(analysis: Analysis) -> tuple[int, int]:
    """Count the sites whose loss can stop writes, and those whose loss can lose writes."""
    losses = [site.loss for site in analysis.sites]
    return len(losses) - losses.count(SiteLoss.NOTHING), losses.count(SiteLoss.WRITES_LOST)


def _leads(one: Analysis, other: Analysis) -> bool:
    """Tell whether a system is better than the other in at least one figure."""
    return any(a < b * (1 - CLOSE) for a, b in zip(_figures(one), _figures(other), strict=True))


def _beats(one: Analysis, other: Analysis) -> bool:
    return _leads(one, other) and not _leads(other, one)


def _rank(analysis: Analysis, objective: Objective) -> tuple[float, ...]:
    commit = (analysis.commit_wait, analysis.failover_wait)
    match objective:
        case Objective.LATENCY:
            return (*commit, analysis.downtime_min)
        case Objective.AVAILABILITY:
            return (*_fatal_sites(analysis), analysis.downtime_min, *commit)
        case Objective.LOAD:
            return (analysis.replication.load, analysis.downtime_min, *commit)
