"""Measure the time to the first read, and the memory, after a restart with many znodes.

    python -m benchmarks restart --znodes 1000000 --reading 60
    python -m benchmarks restart --znodes 100000 --value-bytes 100000 --reading 60

The benchmark also reports how much of the tree a replica has touched before that read, judged by
the resident part of the tree's memory-mapped file. A replica checks a large tree for damage in the
background, which takes some seconds for a million znodes. After the first read, random znodes are
read for the seconds of --reading.
"""

import re
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import attrs

from benchmarks.bulk_znodes import read_znodes, write_znodes
from benchmarks.workloads import VALUE_BYTES
from tests.support.probe import ClosedError, Probe
from tests.support.processes import wait_for
from tests.support.runs import ensemble_of, options
from tests.support.servers import ProcessEnsemble


@attrs.frozen
class Restart:
    """The measurements of one restart of all replicas."""

    first_read_s: float
    """Seconds from the start of the processes until one of them had answered a read."""
    looked_at: float
    """The largest share of a tree's file that was resident before the first read, from 0 to 1."""
    fresh_mb: float
    """The anonymous memory of the largest replica, as soon as all replicas serve."""
    used_mb: float
    reads: float


def tree_file(ensemble: ProcessEnsemble, replica: int) -> Path:
    """Return the path of the LMDB file in which a replica keeps its tree."""
    (file,) = (ensemble.folder / str(replica) / "data").glob("tree.*/data.mdb")
    return file


def looked_at(ensemble: ProcessEnsemble) -> float:
    """Return the largest share of its tree's file that a replica has resident in one mapping."""
    shares = [0.0]
    for replica, process in ensemble.processes.items():
        file = tree_file(ensemble, replica)
        maps = Path(f"/proc/{process.pid}/smaps").read_text()
        found = re.findall(rf" {re.escape(str(file.resolve()))}\n(?:.*\n){{3}}Rss: +(\d+) kB", maps)
        shares += [int(kb) * 1024 / file.stat().st_size for kb in found]
    return max(shares)


def answers(ensemble: ProcessEnsemble, size: int = VALUE_BYTES) -> bool:
    """Return whether the first replica that answers a read returns a value of `size` bytes."""
    for replica in ensemble.ids:
        try:
            with Probe(ensemble.address(replica)) as probe:
                return len(probe.get("/bulk0/n000000007")[0] or b"") == size
        except ClosedError, OSError:
            continue
    return False


def restart(
    ensemble: ProcessEnsemble, znodes: int, size: int = VALUE_BYTES, *, reading_s: float
) -> Restart:
    """Kill and start all replicas, time the first read, then read random znodes for a while."""
    ensemble.stop()
    began = time.monotonic()
    for process in ensemble.processes.values():
        process.start()
    shares: list[float] = []

    def is_answered() -> bool:
        # Sample repeatedly, because a replica unmaps the file after scanning it.
        shares.append(looked_at(ensemble))
        return reading.done()

    with ThreadPoolExecutor() as threads:
        reading = threads.submit(wait_for, lambda: answers(ensemble, size), "an answer to a read")
        wait_for(is_answered, "the end of the wait")
        reading.result()
    first_read_s = time.monotonic() - began
    ensemble.wait_until_serving(ensemble.ids)
    fresh_mb = ensemble.anonymous_mb()
    result = read_znodes(ensemble, 1, znodes, size, seconds=reading_s, depth=10)
    return Restart(
        first_read_s=first_read_s,
        looked_at=max(shares),
        fresh_mb=fresh_mb,
        used_mb=ensemble.anonymous_mb(),
        reads=result.operations / result.seconds,
    )


def main(arguments: Sequence[str]) -> None:
    """Run the benchmark."""
    given = options(
        __doc__, arguments, znodes=1_000_000, value_bytes=VALUE_BYTES, replicas=1, reading=60.0
    )
    with ensemble_of(size=given.replicas, tick_ms=2000) as ensemble:
        began = time.monotonic()
        write_znodes(ensemble, ensemble.leader(), given.znodes, given.value_bytes)
        print(f"{given.znodes} znodes written in {time.monotonic() - began:.1f} s", flush=True)
        result = restart(ensemble, given.znodes, given.value_bytes, reading_s=given.reading)
    print(
        f"first read {result.first_read_s:.2f} s after the start, when at most "
        f"{result.looked_at:.1%} of the tree was mapped; anonymous memory "
        f"{result.fresh_mb:.0f} MB then, {result.used_mb:.0f} MB after {given.reading:.0f} s "
        f"of {result.reads:,.0f} random reads a second"
    )
