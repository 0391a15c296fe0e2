"""Prints the figures of `coord quorum` as tables, and converts them to JSON records."""

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from math import isinf
from typing import Any

import attrs
from rich.table import Table

from coord.cli.output import table_console
from coord.core.quorums import QuorumSystem
from coord.core.quorums.expression import Expression, Single, all_of, replicas_of
from coord.core.quorums.intersection import TooManyQuorumsError, minimal_quorums, missing_triple
from coord.core.quorums.planning import Analysis, Assumptions, Outlook
from coord.core.quorums.text import Counting

SETS_SHOWN = 4
_SYNC_NOTE = "each sync closes the fast path for a while"
_NOTES = (
    "min/year: minutes without service if replicas fail independently; lost sites are not counted",
    "may fail: how many replicas, whichever they are, may be down while commits / elections still"
    " work",
    "F: the size of a fast quorum, which commits without the leader (all voters: All Aboard)",
    _SYNC_NOTE,
)
_MODEL_NOTES = (
    "x: times are multiples of a reply's mean delay; for ms, give your delays with --delays FILE",
    *_NOTES,
    "a fast quorum speeds up writes between distant sites: --delays FILE shows by how much",
)
_MEASURED_NOTES = (
    *_NOTES,
    "write: a client's wait for a write through the leader; fast: its wait with a fast quorum",
)


def set_command(text: str) -> str:
    """Return the command that gives a running ensemble this quorum system."""
    return f'coord quorum set "{text}"'


def record(analysis: Analysis, *, sites_inferred: bool) -> dict[str, Any]:
    """Return all figures by name. Infinity becomes null."""
    figures = attrs.asdict(analysis)
    for side, of in (("election", analysis.election), ("replication", analysis.replication)):
        figures[side]["capacity"] = of.capacity
    figures["copies"] = analysis.copies
    figures["command"] = set_command(analysis.text)
    figures["sites_inferred"] = sites_inferred
    return {key: None if value == float("inf") else value for key, value in figures.items()}


def print_analysis(system: QuorumSystem, analysis: Analysis, assumptions: Assumptions) -> None:
    """Print election and replication side by side, then the figures for both."""
    table = Table("", "election", "replication", box=None)
    expressions = (system.elects, system.replicates)
    sides = (analysis.election, analysis.replication)
    table.add_row("minimal quorums", *(str(side.quorums) for side in sides))
    table.add_row("for example", *(examples(side) for side in expressions))
    table.add_row("smallest", *(str(side.smallest) for side in sides))
    table.add_row("failures tolerated", *(str(side.resilience) for side in sides))
    table.add_row("stops when these are down", *(examples(side.dual()) for side in expressions))
    table.add_row("load of the busiest replica", *(f"{side.load:.3f}" for side in sides))
    table.add_row("capacity", *(f"{side.capacity:.2f}" for side in sides))
    table.add_row(f"unavailable, p={assumptions.p:g}", *(f"{s.unavailable:.2g}" for s in sides))
    console = table_console()
    console.print(table)
    unit = "mean reply delays" if assumptions.delays is None else "ms"
    console.print(f"copies at commit: {analysis.copies}")
    console.print(
        f"slack: {analysis.slack} (this many disks may lose their data, and the quorums still"
        " overlap)"
    )
    if system.replicates_fast is not None:
        console.print("the slack does not cover writes that a fast quorum has committed")
    for line in _without_leader(system, analysis):
        console.print(line)
    failover = (
        f"a new leader takes over {analysis.failover_wait:.3g} {unit} after the election timeout"
    )
    if isinf(analysis.failover_wait):
        failover = "some leaders cannot be replaced while they are down"
    console.print(f"commit waits {analysis.commit_wait:.3g} {unit}, {failover}")
    console.print(
        f"without service {analysis.downtime_min:.3g} minutes a year, on average, if replicas fail"
        " independently and no site is lost"
    )


def print_plan(found: Sequence[Analysis], total: int, assumptions: Assumptions) -> None:
    """Print one row per quorum system."""
    is_measured = assumptions.delays is not None
    columns = _columns(is_measured=is_measured)
    table = Table(box=None)
    table.add_column("quorums", min_width=24, max_width=44, overflow="fold")
    for heading in columns:
        table.add_column(heading, justify="right")
    for analysis in found:
        table.add_row(analysis.text, *(cell(analysis) for cell in columns.values()))
    console = table_console()
    console.print(table)
    if len(found) < total:
        console.print(f"{total - len(found)} more quorum systems are shown with --all")
    console.print(*(_MEASURED_NOTES if is_measured else _MODEL_NOTES), sep="\n")


def _columns(*, is_measured: bool) -> dict[str, Callable[[Analysis], str]]:
    unit = "ms" if is_measured else "x"
    columns: dict[str, Callable[[Analysis], str]] = {
        "no\ncommit": lambda a: f"{a.replication.unavailable:.1e}",
        "no\nelection": lambda a: f"{a.election.unavailable:.1e}",
        "min/year": lambda a: f"{a.downtime_min:.3g}",
        f"commit\n{unit}": lambda a: f"{a.commit_wait:.3g}",
        f"fail-over\n{unit}": lambda a: (
            "not always" if isinf(a.failover_wait) else f"{a.failover_wait:.3g}"
        ),
        "load": lambda a: f"{a.replication.load:.3f}",
    }
    if not is_measured:
        columns["capacity"] = lambda a: f"{a.replication.capacity:.2f}"
    columns["may\nfail"] = lambda a: f"{a.replication.resilience}/{a.election.resilience}"
    columns["F"] = lambda a: str(a.fast)
    if is_measured:
        columns["write\nms"] = lambda a: f"{a.client_wait:.3g}"
        columns["fast\nms"] = lambda a: f"{a.fast_wait:.3g}"
    return columns


def print_outlook(outlook: Outlook) -> None:
    """Print what still works, what is missing, and what each further failure would stop."""
    now = outlook.now
    for_commits = outlook.missing_for_commits
    for_elections = outlook.missing_for_elections
    console = table_console()
    rows = [
        ("a leader that is up commits", now.commits, for_commits),
        ("it confirms reads", now.reads, for_commits),
        ("a candidate is elected", now.elects, for_elections),
        ("a leader that is down is replaced", now.replaces, for_elections or for_commits),
    ]
    listed = ", ".join(map(str, outlook.down)) or "nobody"
    console.print(f"{outlook.text}, down: {listed}")
    table = Table(box=None, show_header=False)
    for name, is_possible, missing in rows:
        table.add_row(name, "yes" if is_possible else f"no, it needs {missing}")
    console.print(table)
    if not outlook.next_failures:
        console.print("one more failure stops nothing that still works")
    for failure in outlook.next_failures:
        console.print(f"if {failure.replica} fails too, this stops: {', '.join(failure.stops)}")


def examples(expression: Expression) -> str:
    """List the first few minimal quorums."""
    try:
        masks = list(islice(minimal_quorums(expression), SETS_SHOWN + 1))
    except TooManyQuorumsError:
        return "too many to list"
    sets = [f"{{{','.join(map(str, replicas_of(mask)))}}}" for mask in masks[:SETS_SHOWN]]
    return " ".join(sets) + (" …" if len(masks) > SETS_SHOWN else "")


def _without_leader(system: QuorumSystem, analysis: Analysis) -> Iterator[str]:
    fast = system.replicates_fast
    voters = len(system.members)
    aboard = " (All Aboard)" if analysis.fast == voters else ""
    yield f"legal fast quorums: any {analysis.fast} voters or more{aboard}"
    if fast is None:
        who = f"any {analysis.fast} voters"
    else:
        who = f"a fast quorum, such as {examples(fast).partition(' ')[0]},"
        yield (
            f"fast quorums here: {examples(fast)}; writes go through the leader while these are "
            f"down: {examples(fast.dual())}"
        )
    if analysis.client_wait is None or analysis.fast_wait is None:
        yield (
            "committing without the leader is faster between distant sites, if writes rarely"
            " collide and the replication quorum R is 3 or more; --delays FILE computes the gain"
        )
    else:
        does_pay = analysis.fast_wait < analysis.client_wait
        yield (
            f"a client's write waits {analysis.client_wait:.3g} ms through the leader, and would "
            f"wait {analysis.fast_wait:.3g} ms if {who} committed without it: that "
            f"{'pays' if does_pay else 'does not pay'}"
        )
        if does_pay and isinstance(system, Counting) and fast is None:
            sizes = f"L={system.election} R={system.replication} F={analysis.fast}"
            yield f'to commit without the leader, run: coord quorum set "simple {sizes}"'
    yield _SYNC_NOTE
    if fast is not None and _needs_every_voter(system.members, fast):
        yield (
            "a voter that dies while writes collide may stop all writes until it is back: a larger "
            "fast quorum avoids that"
        )


def _needs_every_voter(voters: Sequence[int], fast: Expression) -> bool:
    """Return True if recovering from colliding writes can need the answer of every voter."""
    try:
        return len(voters) > 1 and any(
            missing_triple(all_of([Single(other) for other in voters if other != voter]), fast)
            for voter in voters
        )
    except TooManyQuorumsError:
        return False
