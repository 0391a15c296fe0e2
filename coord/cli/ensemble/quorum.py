"""`coord quorum`: checks, compares and explains quorum systems."""

import json
import re
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import attrs
import click

from coord.base.text.textfile import read_text
from coord.cli.ensemble import quorum_figures
from coord.cli.ensemble.quorum_layout import Layout, read_sites
from coord.cli.ensemble.quorum_sites import print_sites
from coord.cli.ensemble.registers import outcome, print_scene, read_scene, table_record
from coord.cli.options import (
    EXISTING_FILE,
    REPLICA_ID,
    Group,
    combined,
    duration_option,
    flag,
    json_option,
    option,
    quorum_text,
)
from coord.core.quorums import QuorumError, QuorumSystem, excerpt, greatest_id, parse
from coord.core.quorums.decisions import client_table, decided, decision_table
from coord.core.quorums.planning import (
    Assumptions,
    Delays,
    Objective,
    TooLargeError,
    analyse,
    look_ahead,
)
from coord.core.quorums.planning.candidates import VOTERS_MAX, baselines, plan_for
from coord.core.quorums.planning.migration import Step, migration
from coord.core.quorums.site_loss import site_verdicts
from coord.core.quorums.tolerance import LiveVoters, named, tolerance
lazy from coord.cli.ensemble.quorum_measured import ask_layout
lazy from coord.cli.ensemble.settings_and_leader import set_command

ROWS = 12
"""How many quorum systems `plan` prints without --all, in addition to the baselines."""


class _Commands(Group):
    """Imports `set` only when it is called: the others need no client."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted([*super().list_commands(ctx), "set"])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name != "set":
            return super().get_command(ctx, cmd_name)
        return set_command


@click.group(cls=_Commands)
def quorum() -> None:
    """Check, compare and change quorum systems."""


_replicas = option(
    "--replicas",
    type=REPLICA_ID,
    help="The number of voters. Default: the greatest id in TEXT, or 3.",
)
_down = partial(click.option, "--down", metavar="IDS", help="The replicas that are down: 2,5.")
_PROBABILITY = click.FloatRange(0, 1, min_open=True, max_open=True)
_assumption_options = combined(
    option("--p", default=0.01, type=_PROBABILITY, help="The probability that a replica is down."),
    duration_option("--mttf", unit="h", default="30d", help="Mean time to failure: 30d, 12h."),
    duration_option("--mttr", unit="h", default="1h", help="Mean time to repair."),
    option(
        "--delays",
        type=EXISTING_FILE,
        help="A matrix of one-way delays in ms, with each replica's disk on the diagonal.",
    ),
    click.option(
        "--site",
        "sites",
        multiple=True,
        metavar="NAME=IDS",
        help="A site and its voters: fra=1,2. Repeat it for each site.",
    ),
    click.option(
        "--hosts",
        metavar="HOSTS",
        help="Ask this ensemble for its voters, sites and round trips. COORD_HOSTS is not used.",
    ),
)


@quorum.command()
@click.argument("text", callback=quorum_text)
@_replicas
@_assumption_options
@json_option()
def check(text: str, replicas: int | None, *, as_json: bool, **given: Any) -> None:
    """Check that TEXT is a safe quorum system, and show its fault tolerance, load and latency.

    Exit status 1: TEXT is refused.
    """
    try:
        layout = _layout(replicas, given, greatest_id(text), default=3)
        system = parse(text, layout.voters)
    except QuorumError as error:
        refusal = {"accepted": False, "reason": str(error)}
        print(json.dumps(refusal) if as_json else f"refused: {error}")
        sys.exit(1)
    assumptions = _assumptions(layout, given)
    try:
        analysis = analyse(system, assumptions)
    except TooLargeError:
        print(
            f"accepted: {system.text} over {len(system.members)} replicas; it is safe, but has too"
            " many quorums for figures"
        )
        print_sites([], layout)
        for verdict in site_verdicts(system, layout.site_of):
            print(verdict)
        return
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    if as_json:
        figures = quorum_figures.record(analysis, sites_inferred=layout.is_inferred)
        print(json.dumps({"accepted": True, **figures}, indent=2))
        return
    print(f"accepted: {system.text} over {len(system.members)} replicas")
    quorum_figures.print_analysis(system, analysis, assumptions)
    print_sites([analysis], layout)


@quorum.command(name="plan")
@option(
    "--replicas",
    type=click.IntRange(1, VOTERS_MAX),
    help="The number of voters, if --hosts, --delays or --site does not tell it.",
)
@_assumption_options
@option(
    "--objective",
    default="availability",
    type=click.Choice([objective.value for objective in Objective]),
    help="What the table is sorted by.",
)
@flag("--all", "show_all", help=f"Show more than {ROWS} rows.")
@json_option()
def plan_command(
    *, replicas: int | None, objective: str, show_all: bool, as_json: bool, **given: Any
) -> None:
    """Compare quorum systems. Omits those that another beats in every way.

    With --hosts or --delays, also show the write latency of each site's clients, what the loss of
    each site does, and the command that sets each system. Only --hosts connects to servers.
    """
    layout = _layout(replicas, given)
    if len(layout.voters) > VOTERS_MAX:
        raise click.UsageError(
            f"a plan compares at most {VOTERS_MAX} voters, not {len(layout.voters)}: try single"
            " quorum systems with `coord quorum check`"
        )
    assumptions = _assumptions(layout, given)
    found = plan_for(layout.voters, assumptions, Objective(objective), layout.quorums)
    if as_json:
        records = [quorum_figures.record(one, sites_inferred=layout.is_inferred) for one in found]
        print(json.dumps(records, indent=2))
        return
    kept = baselines(layout.voters, layout.site_of, layout.quorums)
    shown = [one for row, one in enumerate(found) if show_all or row < ROWS or one.text in kept]
    quorum_figures.print_plan(shown, len(found), assumptions)
    print_sites(shown, layout)


@quorum.command()
@click.argument("text", callback=quorum_text)
@_down(required=True)
@_replicas
@json_option()
def whatif(text: str, down: str, replicas: int | None, *, as_json: bool) -> None:
    """Show what the quorum system TEXT can do with some replicas down, and what could fail next.

    Exit status 1: nothing can be committed.
    """
    gone = _read_ids(down)
    try:
        outlook = look_ahead(_system(text, replicas), gone)
    except ValueError as error:
        print(f"refused: {error}", file=sys.stderr)
        sys.exit(2)
    if as_json:
        print(json.dumps(attrs.asdict(outlook), indent=2))
    else:
        quorum_figures.print_outlook(outlook)
    sys.exit(0 if outlook.now.commits else 1)


def _system(text: str, replicas: int | None) -> QuorumSystem:
    return parse(text, range(1, (replicas or greatest_id(text) or 3) + 1))


def _layout(
    replicas: int | None, given: dict[str, Any], named_id: int = 0, default: int = 0
) -> Layout:
    """Build the planner's layout from the options. --delays and --site override measured values."""
    site_of = read_sites(given["sites"])
    delays = None if given["delays"] is None else read_delays(given["delays"])
    if given["hosts"] is not None:
        layout = ask_layout(given["hosts"])
        if replicas not in (None, len(layout.voters)):
            raise click.UsageError(
                f"the ensemble has {len(layout.voters)} voters, not {replicas}: omit --replicas"
            )
    else:
        count = replicas or max(named_id, delays.count if delays else 0, *site_of) or default
        if not count:
            raise click.UsageError(
                "the number of voters is not known: give --replicas, --hosts, --delays or --site"
            )
        layout = Layout(tuple(range(1, count + 1)))
    if strangers := sorted(site_of.keys() - layout.voters):
        raise click.UsageError(f"--site must name only voters: remove {named(strangers)}")
    layout = attrs.evolve(layout, delays=delays or layout.delays, site_of=site_of or layout.site_of)
    return layout.completed()


def _assumptions(layout: Layout, given: dict[str, Any]) -> Assumptions:
    return Assumptions(
        p=given["p"],
        mttf_h=given["mttf"] / 3600,
        mttr_h=given["mttr"] / 3600,
        delays=layout.delays,
        site_of=layout.site_of,
    )


def read_delays(path: Path) -> Delays:
    """Read a matrix: one line per replica, numbers separated by spaces or commas, # comments.

    Also accepts what spreadsheets write: semicolons, quotes, and a separator at the end.
    """
    try:
        lines = [line.partition("#")[0].strip(" \t,;") for line in read_text(path).splitlines()]
        rows = [_delays_of(line, number) for number, line in enumerate(lines, 1) if line]
        return Delays(tuple(rows))
    except (OSError, ValueError) as error:
        raise click.UsageError(f"cannot use the --delays file {path}: {error}") from None


def _delays_of(line: str, number: int) -> tuple[float, ...]:
    cells = line.split(";") if ";" in line else re.split(r"[\s,]+", line)
    found = []
    for cell in (cell.strip(" \t\"'") for cell in cells):
        try:
            found.append(float(cell))
        except ValueError:
            raise ValueError(
                f"line {number}: a delay must be a number of ms, not {excerpt(cell)}"
            ) from None
    return tuple(found)


@quorum.command()
@click.argument("old", callback=quorum_text)
@click.argument("new", callback=quorum_text)
@option(
    "--replicas",
    type=REPLICA_ID,
    help="The number of voters now. Default: the greatest id in OLD, or in NEW, or 3.",
)
@option(
    "--new-replicas",
    type=REPLICA_ID,
    help="The number of voters at the end. Default: the greatest id in NEW, or as now.",
)
@_down(default="")
@json_option()
def migrate(
    old: str, new: str, replicas: int | None, new_replicas: int | None, down: str, *, as_json: bool
) -> None:
    """List the commands that take an ensemble from the quorum system OLD to NEW.

    For each step, show how many replicas may fail during and after it, and which would block it.

    Exit status: 0 every step is possible; 1 replicas that are down block a step; 2 OLD or NEW is
    not a quorum system.
    """
    gone = _read_ids(down)
    count = replicas or greatest_id(old) or greatest_id(new) or 3
    try:
        first = parse(old, range(1, count + 1))
        last = parse(new, range(1, (new_replicas or greatest_id(new) or count) + 1))
    except QuorumError as error:
        print(f"refused: {error}", file=sys.stderr)
        sys.exit(2)
    steps = migration(first, last, gone)
    if as_json:
        print(json.dumps([_record(step) for step in steps], indent=2))
    else:
        _print_steps(first, steps, gone)
    sys.exit(1 if any(step.obstacle for step in steps) else 0)


def _read_ids(down: str) -> frozenset[int]:
    if not re.fullmatch(r"\s*|\d{1,3}(\s*,\s*\d{1,3})*", down):
        raise click.UsageError(
            f"--down must be replica ids with commas between them, such as 2,5, not {excerpt(down)}"
        )
    return frozenset(map(int, re.findall(r"\d+", down)))


def _print_steps(first: QuorumSystem, steps: Sequence[Step], gone: frozenset[int]) -> None:
    voters = named(first.members).replace("replica", "voter", 1)
    now = tolerance(LiveVoters(first, frozenset(first.members) - gone))
    print(f"{voters}, {first.text}: {now}")
    if not steps:
        print("nothing is to be changed: OLD and NEW are the same quorum system")
    for number, step in enumerate(steps, 1):
        print(f"{number}. {_command(step)}")
        print(f"   during: {step.obstacle or step.during}")
        print(f"   after:  {step.after}")
        print(f"   blocked while these are down: {quorum_figures.examples(step.stops_with)}")


def _command(step: Step) -> str:
    also = f' --quorums "{step.quorums}"' if step.is_other_system else ""
    if step.joins:
        return f"coord member add {step.joins} PEER CLIENT{also}"
    if step.leaves:
        return f"coord member remove {step.leaves}{also}"
    return quorum_figures.set_command(step.quorums)


def _record(step: Step) -> dict[str, object]:
    return {
        "command": _command(step),
        "quorums": step.quorums,
        "during": attrs.asdict(step.during),
        "after": attrs.asdict(step.after),
        "obstacle": step.obstacle,
    }


@quorum.command()
@click.argument("file", type=EXISTING_FILE)
@json_option()
def explain(file: Path, *, as_json: bool) -> None:
    """Show what a table of write-once registers decides, given their quorums.

    FILE is TOML. [registers] has rows such as R0 = "- A _ ?", with one word per server: a value, -
    for nil, _ for unwritten, ? for not read. In [quorums], R0 = "0*1 + 2*3" applies from that
    register set on. owned = ["R0"] names the register sets in which a single client writes a single
    value; with it, the output also shows what a client that read the table may conclude.

    Exit status 1: two values are decided.
    """
    states, quorums, owned = read_scene(file)
    tables = {"contents": decision_table(states, quorums)}
    if owned:
        tables["conclusions"] = client_table(states, quorums, owned)
    if as_json:
        print(json.dumps({name: table_record(states, tables[name]) for name in tables}, indent=2))
    else:
        for name, table in tables.items():
            print(
                "what the registers decide:"
                if name == "contents"
                else ("what a client that read them may conclude:")
            )
            print_scene(states, table)
            print(outcome(table))
    sys.exit(1 if len(decided(tables["contents"])) > 1 else 0)
