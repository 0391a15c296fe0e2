"""Compare locks, failover and watches with other systems, through their usual clients.

    python -m benchmarks uses
    python -m benchmarks uses --rows one two --peers zookeeper --seconds 1
    python -m benchmarks uses --rows http
    python -m benchmarks uses --secure --rows costs one two sixteen
    python -m benchmarks uses --secure --rows watchers --samples 100
    python -m benchmarks uses --secure --rows overload --plot overload.svg
    python -m benchmarks uses --rows curator16 --rounds 5

coord, ZooKeeper and etcd have three servers each. One PostgreSQL and one Redis, which replicate
nothing, are there for orientation. A system that is not installed is skipped. A rate is the median
of several rounds, which alternate between the systems. Most rates also have a baseline ("plain
calls": one or two ordinary writes in place of each lock). The exit status is 1 when a measurement
fails, as for two holders or a lost lock. --secure skips etcd, PostgreSQL, Redis, Curator and HTTP.

ZooKeeper and Curator are Debian's, unless you select those of Maven Central:

    export COORD_TEST_ZOOKEEPER=$(python -m tests.support.maven zookeeper)
    python -m benchmarks uses --curator $(python -m tests.support.maven curator)
"""

import argparse
import importlib.util
import json
import resource
import statistics
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import attrs

from benchmarks import ensemble, etcd
from benchmarks.uses import curator, rates, servers
from benchmarks.uses.client_processes import Failed
from benchmarks.uses.java_client import RECIPES, JavaClient, curator_jars, curator_missing
from benchmarks.uses.libraries import Coord, Kazoo, Library, PeerLibrary
from benchmarks.uses.measurement import Figure, Measure, Setup
from benchmarks.uses.rows import GROUPS, PLAIN, RATE, ROWS, TIMES, UseRow, comparison
from tests.support.machine import NotCompiled
from tests.support.postgres import PostgresServer, postgres_missing
from tests.support.servers import ProcessEnsemble, zookeeper_missing

MISSING = {
    "zookeeper": zookeeper_missing,
    "etcd": etcd.etcd_missing,
    "postgres": postgres_missing,
    "redis": servers.redis_missing,
}
"""For each other system, a function that returns why its server cannot be started, or None."""

Standing = Mapping[str, ProcessEnsemble]


def why_skipped(library: type[Library], options: argparse.Namespace) -> str | None:
    """Return why a client library cannot be measured here, or None if it can."""
    if options.secure and not library.can_log_in:
        return "--secure does not set up TLS for it"
    if library.server == "etcd" and options.disk_ms:
        return "--disk-ms cannot slow etcd: Go flushes without the C library"
    if issubclass(library, PeerLibrary):
        try:
            importlib.import_module(library.module)
        except ImportError:
            return f"its client {library.module} is missing: pip install -e '.[dev,benchmarks]'"
    elif reason := curator_missing(options.curator):
        return reason
    return None if library.server == "coord" else MISSING[library.server]()


def start_servers(stack: ExitStack, options: argparse.Namespace) -> Standing:
    """Start the servers that the chosen rows need."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.data)))
    rows = [ROWS[name] for name in options.rows]
    needed = {library.label: library for row in rows for library in row.libraries}
    connections = 100 + 2 * options.scale * max(options.samples, *(row.count for row in rows))
    standing: dict[str, ProcessEnsemble] = {}
    for library in needed.values():
        kind = library.server
        if kind not in ("coord", *options.peers):
            continue
        if reason := why_skipped(library, options):
            print(f"{library.label} is skipped: {reason}", flush=True)
        elif kind in standing:
            continue
        elif kind in ("postgres", "redis"):
            single = PostgresServer if kind == "postgres" else servers.RedisServer
            standing[kind] = stack.enter_context(single(folder / kind, connections))
        else:
            described = ensemble.ensemble_of(kind, folder, options)
            standing[kind] = stack.enter_context(ensemble.standing(described, options))
    return standing


def available(row: UseRow, standing: Standing, options: argparse.Namespace) -> list[type[Library]]:
    """Return those of a row's libraries that can be measured."""
    served = [each for each in row.libraries if each.server in standing]
    return [each for each in served if not why_skipped(each, options)]


def start_java(
    stack: ExitStack, standing: Standing, options: argparse.Namespace
) -> JavaClient | None:
    """Start Curator's process if the chosen rows need it, and warm it up on each kind of server."""
    needed = {each for name in options.rows for each in available(ROWS[name], standing, options)}
    curators = [each for each in curator.CURATORS if each in needed]
    if not curators:
        return None
    java = stack.enter_context(JavaClient(curator_jars(options.curator)))
    print("Curator", java.version, flush=True)
    for library in curators if options.warm_up > 0 else ():
        for locks, count in ((curator.own_locks, 100), (curator.one_lock, 16)):
            with suppress(Failed):  # the rows report what fails
                locks(Setup(standing[library.server], library, options.warm_up / 4, 1, java), count)
    return java


def warm_up(zookeeper: ProcessEnsemble, seconds: float) -> None:
    """Warm up ZooKeeper's JIT compiler, first with the load generator, then with kazoo's locks."""
    ensemble.prepare(zookeeper)
    for load in ("create", "mixed"):
        ensemble.measure(zookeeper, ensemble.Row(load, 8, 100), warm_up=0, seconds=seconds / 6)
    for locks, count in ((rates.own_locks, 100), (rates.one_lock, 4)):
        with suppress(Failed):  # the rows report what fails
            locks(Setup(zookeeper, Kazoo, seconds / 3, 1), count)


def measure(
    row: UseRow, standing: Standing, java: JavaClient | None, options: argparse.Namespace
) -> dict[str, Figure | str]:
    """Measure a row's baselines and available libraries, by label. A string explains a failure."""
    bare = {PLAIN: row.plain, **row.bounds}
    ways: dict[str, tuple[Measure, type[Library]]]
    ways = {label: (way, Coord) for label, way in bare.items() if way is not None}
    ways |= {each.label: (row.measure, each) for each in available(row, standing, options)}
    rounds: dict[str, list[Figure]] = {label: [] for label in ways}
    failures: dict[str, str] = {}
    for _ in range(options.rounds if row.unit == RATE else 1):
        for label, (way, library) in ways.items():
            stage = Setup(standing[library.server], library, options.seconds, options.samples, java)
            try:
                if label not in failures:
                    rounds[label].append(way(stage, count_of(row, options)))
            except (Failed, NotCompiled) as failure:
                failures[label] = str(failure)
                print_logs(stage.servers)
    return {label: failures.get(label) or median(found) for label, found in rounds.items()}


def print_logs(failed: ProcessEnsemble) -> None:
    """Show the end of each server's log, which is deleted with its data after the run."""
    for number, process in failed.processes.items():
        print(f"\nThe log of server {number} ends:", *process.output.splitlines()[-40:], sep="\n")


def count_of(row: UseRow, options: argparse.Namespace) -> int:
    """Return how many processes, threads, tasks or watchers a row has, after --scale."""
    return 1 if row.count == 1 else int(row.count * options.scale)


def median(rounds: Sequence[Figure]) -> Figure:
    """Return the median of the rounds, computed separately for the value and for each detail."""
    details = {
        label: statistics.median(each.details[label] for each in rounds)
        for label in rounds[0].details
    }
    values = [each.value for each in rounds]
    return attrs.evolve(rounds[-1], value=statistics.median(values), details=details, rounds=values)


def reported(name: str, count: int, found: Mapping[str, Figure | str]) -> dict[str, object]:
    """Print a row; return it for JSON."""
    row = ROWS[name]
    print(f"\n{name}: {row.title.format(f'{count:,}')}")
    for label, figure in found.items():
        if isinstance(figure, str):
            print(f"  {label:<25}FAILED: {figure}")
        else:
            details = "".join(f"{value:>9,.0f} {what}" for what, value in figure.details.items())
            digits = {RATE: 0, TIMES: 2}.get(row.unit, 1)
            print(f"  {label:<25}{figure.value:>9,.{digits}f} {row.unit}{details}")
            if len(figure.rounds) > 1:
                print("    rounds:", *(f"{each:,.{digits}f}" for each in figure.rounds))
            for note in figure.notes:
                print(f"    {note}")
    figures = {label: each for label, each in found.items() if isinstance(each, Figure)}
    values = {label: each.value for label, each in figures.items()}
    failures = {label: each for label, each in found.items() if isinstance(each, str)}
    if line := comparison(row, values):
        print(f"  {line}")
    sys.stdout.flush()
    return {
        "row": name,
        "count": count,
        "unit": row.unit,
        "figures": {label: attrs.asdict(each) for label, each in figures.items()},
        "failures": failures,
        "verdict": line,
        "met": not failures,
    }


def draw(table: Sequence[Mapping[str, Any]], file: Path) -> None:
    """Plot the lock acquisitions a second of the row named `overload` to an SVG file."""
    # Imported late: matplotlib starts threads, and the clients are forks of this process.
    from benchmarks import plot

    [figures] = (row["figures"] for row in table if row["row"] == "overload")
    plot.draw_goodput({label: each["curve"] for label, each in figures.items()}, file)


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Read the command line."""
    listed = "".join(f"\n  {name:<11}{row.title.format(row.count)}" for name, row in ROWS.items())
    listed += "".join(f"\n  {word:<11}{', '.join(names)}" for word, names in GROUPS.items())
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks uses",
        description=__doc__,
        epilog=f"rows:{listed}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--rows", nargs="+", choices=[*ROWS, *GROUPS], default=[*ROWS], metavar="ROW")
    add("--peers", nargs="*", choices=[*MISSING], default=[*MISSING], help="only these, or none")
    add("--secure", action="store_true", help=ensemble.SECURE_HELP)
    add("--rounds", type=int, default=3, metavar="N", help="of each rate")
    add("--seconds", type=float, default=2.0, help="of each round")
    add("--samples", type=int, default=5, metavar="N", help="of the other rows")
    add("--warm-up", type=float, default=45.0, metavar="SECONDS", help="of Java's compiler")
    add("--curator", type=Path, metavar="FOLDER", help="with Curator's jars, instead of Debian's")
    add("--scale", type=int, default=1, metavar="N", help="times the holders and waiters")
    for option in ("--disk-ms", "--delay-ms"):
        add(option, type=ensemble.delay_ms, default=0.0, metavar="MS", help=ensemble.SLOWER[option])
    add("--data", type=Path, help="where the servers keep their data while it runs")
    add("--json", type=Path, metavar="FILE", help="also write the table there")
    add("--plot", type=Path, metavar="FILE", help="draw the row overload there, as SVG")
    parser.set_defaults(replicas=3, quorums="majority", jitter_ms=0.0)
    options = parser.parse_args(arguments)
    for name in ("rounds", "seconds", "samples", "scale"):
        if not 0 < getattr(options, name) <= 1000:
            parser.error(f"--{name} must be above 0, and at most 1000")
    files = filter(None, (options.json, options.plot))
    for folder in filter(None, (options.data, *(each.parent for each in files))):
        if not folder.is_dir():
            parser.error(f"there is no folder {folder}")
    if options.curator and len([*options.curator.glob(RECIPES)]) != 1:
        parser.error(f"{options.curator} must have one {RECIPES}")
    options.rows = [*dict.fromkeys(n for word in options.rows for n in GROUPS.get(word, [word]))]
    if options.plot and "overload" not in options.rows:
        parser.error("--plot draws the row overload: add it to --rows")
    if options.plot and importlib.util.find_spec("matplotlib") is None:
        parser.error("--plot needs matplotlib: pip install -e '.[benchmarks]'")
    return options


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    options = parse(arguments)
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    table = []
    with ExitStack() as stack:
        try:
            standing = start_servers(stack, options)
        except NotCompiled as reason:
            sys.exit(str(reason))
        if "zookeeper" in standing and options.warm_up > 0:
            warm_up(standing["zookeeper"], options.warm_up)
        java = start_java(stack, standing, options)
        for name in options.rows:
            found = measure(ROWS[name], standing, java, options)
            # The result is empty if every library of this row was skipped.
            if found:
                count = count_of(ROWS[name], options)
                table.append(reported(name, count, found))
    if options.plot:
        draw(table, options.plot)
    if options.json:
        options.json.write_text(json.dumps({"options": vars(options), "table": table}, default=str))
    return int(any(row["failures"] for row in table))
