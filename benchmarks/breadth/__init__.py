"""Time features other than locks at a small and a large size, beside kazoo on ZooKeeper.

    python -m benchmarks breadth
    python -m benchmarks breadth --rows rm counter --secure
    python -m benchmarks breadth --rows delete --sizes 300 30000 --peers

Each system has three servers, and the clients are blocking ones. A line shows the median cost of
one use: its duration, the processor time of the client and of all servers, and the requests that
the servers have received. A command's figures include its start. kazoo runs only where it has the
feature. The exit status is 1 if a use gives a wrong result.
"""

import argparse
import json
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import attrs

from benchmarks import ensemble, uses
from benchmarks.breadth import changes, counter, walks
from benchmarks.breadth.meter import Meter, Use
from benchmarks.uses.client_processes import Failed
from benchmarks.uses.libraries import Coord, Kazoo
from benchmarks.uses.measurement import Setup
from tests.support.servers import ProcessEnsemble, zookeeper_missing


class Row(NamedTuple):
    """One use, and the sizes at which it is measured."""

    title: str
    sizes: tuple[int, int]
    coord: Use
    kazoo: Use | None = None


ROWS = {
    "config": Row("zk.config on N YAML files, when one changes", (3, 300), changes.config),
    "discover": Row("one more joins N instances, then a pick", (10, 1000), changes.discover),
    "states": Row("a change in a loop over a cache of N znodes", (1000, 100_000), changes.states),
    "children": Row(
        "a change in a cache of N znodes, then children()",
        (1000, 100_000),
        changes.children,
        changes.kazoo_children,
    ),
    "rm": Row("coord rm -r on N znodes", (3, 50_000), walks.rm),
    "locks": Row("coord locks on N znodes, with one lock", (3, 50_000), walks.locks),
    "delete": Row("delete(recursive=True) on N znodes", (3, 5000), walks.delete, walks.delete),
    "dead": Row("queue.dead() with N entries", (1, 300), walks.dead),
    "size": Row("queue.size() with N buckets", (1, 40), walks.size),
    "follow": Row(
        "config fetch --follow of N files, when one changes", (3, 10_000), changes.follow
    ),
    "counter": Row("counter.add with N writers", (1, 32), counter.add, counter.add),
}
HEADINGS = f"{'N':>9}{'':<21}{'ms':>10}{'client ms':>11}{'servers ms':>12}{'requests':>11}"


def measure(
    name: str, standing: Mapping[str, ProcessEnsemble], options: argparse.Namespace
) -> list[dict[str, object]]:
    """Measure and print a row at each size, and return its lines for JSON."""
    row = ROWS[name]
    print(f"\n{name}: {row.title}\n{HEADINGS}")
    lines: list[dict[str, object]] = []
    for size in options.sizes or row.sizes:
        for library, use in ((Coord, row.coord), (Kazoo, row.kazoo)):
            if use is None or library.server not in standing:
                continue
            stage = Setup(standing[library.server], library, options.seconds, options.samples)
            lines.append({"row": name, "size": size, "client": library.label})
            try:
                cost = use(Meter(stage), size)
            except Failed as failure:
                lines[-1]["failure"] = str(failure)
                shown = f"FAILED: {failure}"
            else:
                lines[-1] |= attrs.asdict(cost)
                shown = (
                    f"{cost.ms:>10,.2f}{cost.client_ms:>11,.2f}{cost.servers_ms:>12,.2f}"
                    f"{cost.requests:>11,.1f}  {cost.remark}"
                )
            print(f"{size:>9,}  {library.label:<19}{shown}".rstrip(), flush=True)
    return lines


def systems(options: argparse.Namespace) -> list[str]:
    """Return the systems whose servers the chosen rows need."""
    if not options.peers or not any(ROWS[name].kazoo for name in options.rows):
        return ["coord"]
    if reason := zookeeper_missing():
        print(f"{Kazoo.label} is skipped: {reason}")
        return ["coord"]
    return ["coord", "zookeeper"]


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Read the command line."""
    listed = "".join(f"\n  {name:<10}{row.title}; N = {row.sizes}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks breadth",
        description=__doc__,
        epilog=f"rows:{listed}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--rows", nargs="+", choices=ROWS, default=[*ROWS], metavar="ROW")
    add("--sizes", nargs="+", type=int, metavar="N", help="instead of each row's own")
    add("--peers", nargs="*", choices=["zookeeper"], default=["zookeeper"], help="this, or none")
    add("--secure", action="store_true", help=ensemble.SECURE_HELP)
    add("--samples", type=int, default=50, metavar="N", help="of each line, at most")
    add("--seconds", type=float, default=3.0, help="after which a line takes no further sample")
    add("--warm-up", type=float, default=30.0, metavar="SECONDS", help="of Java's compiler")
    add("--data", type=Path, help="where the servers keep their data while it runs")
    add("--json", type=Path, metavar="FILE", help="also write the table there")
    parser.set_defaults(replicas=3, quorums="majority", disk_ms=0, delay_ms=0, jitter_ms=0)
    options = parser.parse_args(arguments)
    if not (options.samples > 0 and options.seconds > 0):
        parser.error("--samples and --seconds must be above 0")
    least = min(2, max(ROWS[name].sizes[0] for name in options.rows))
    if options.sizes and min(options.sizes) < least:
        parser.error(f"--sizes must be at least {least} for these rows")
    for folder in filter(None, (options.data, options.json and options.json.parent)):
        if not folder.is_dir():
            parser.error(f"there is no folder {folder}")
    return options


def main(arguments: Sequence[str]) -> int:
    """Run the benchmark."""
    options = parse(arguments)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.data)))
        standing = {}
        for kind in systems(options):
            described = ensemble.ensemble_of(kind, folder, options)
            standing[kind] = stack.enter_context(ensemble.standing(described, options))
        if "zookeeper" in standing and options.warm_up > 0:
            uses.warm_up(standing["zookeeper"], options.warm_up)
        table = [line for name in options.rows for line in measure(name, standing, options)]
    if options.json:
        options.json.write_text(json.dumps({"options": vars(options), "table": table}, default=str))
    return int(any("failure" in line for line in table))
