"""Compare coord with the published results on flexible quorums.

    python -m benchmarks papers B1 B3 --plot slides

The comparisons are named B1 to B9. The real replica code runs with simulated time, links and disks,
so those figures are the same on every machine. B5, B6 and B9 run once more with real processes.
"""

import argparse
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks import plot
from benchmarks.papers import failures, fast_path, links, processes, slides, synchronous_clients
from benchmarks.papers.findings import Finding

BENCHMARKS: dict[str, tuple[Callable[[], Finding], ...]] = {
    "B1": (links.more_replicas,),
    "B2": (links.smaller_quorums,),
    "B3": (links.variable_links,),
    "B4": (links.slow_followers,),
    "B5": (synchronous_clients.contended_znode, processes.seven_clients),
    "B6": (synchronous_clients.one_disk_less, processes.one_client),
    "B7": (synchronous_clients.columns,),
    "B8": (failures.leader_killed,),
    "B9": (fast_path.without_the_leader, processes.sites_apart),
}


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks papers",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="B1", help="only these; all without it")
    parser.add_argument("--plot", type=Path, metavar="DIR", help="also draw slides there")
    options = parser.parse_args(arguments)
    unknown = sorted({*options.names} - {*BENCHMARKS})
    if unknown:
        parser.error(f"there is no {unknown[0]}; there are {', '.join(BENCHMARKS)}")
    if options.plot and plot.MISSING:
        parser.error(plot.MISSING)
    if options.plot and not options.plot.is_dir():
        parser.error(f"there is no folder {options.plot}")
    return options


def main(arguments: Sequence[str]) -> int:
    """Run the benchmarks."""
    options = parse(arguments)
    found = []
    for name in options.names or BENCHMARKS:
        for run in BENCHMARKS[name]:
            found.append(run())
            print(f"{name}: {found[-1]}\n", flush=True)
    if options.plot:
        slides.draw(found, options.plot)
    return 0
