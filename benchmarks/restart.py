"""A restart with many znodes: when the first read is answered, and how much memory it takes.

python -m benchmarks restart --znodes 1000000 --reading 60
python -m benchmarks restart --znodes 100000 --value-bytes 100000 --reading 60

How much of the tree was looked at until then is seen from outside: by what the kernel has mapped of
its file. Afterwards a replica looks at the rest, some seconds for a million znodes. Then random
nodes are read for the seconds of --reading.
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
    """What was seen of a restart of all replicas."""

    first_read_s: float
    """From the start of the processes until one of them had answered a read."""
    looked_at: float
    """The largest share of a tree's file that was mapped at once until then, 0 to 1."""
    fresh_mb: float
    """Anonymous memory of the largest replica just then."""
    used_mb: float
    reads: float


def tree_file(ensemble: ProcessEnsemble, replica: int) -> Path:
    """Where a replica keeps its only tree."""
    (file,) = (ensemble.folder / str(replica) / "data").glob("tree.*/data.mdb")
    return file


def looked_at(ensemble: ProcessEnsemble) -> float:
    """The largest share of a tree's file that is mapped, once or over again, by its replica."""
    shares = [0.0]
    for replica, process in ensemble.processes.items():
        file = tree_file(ensemble, replica)
        maps = Path(f"/proc/{process.pid}/smaps").read_text()
        found = re.findall(rf" {re.escape(str(file.resolve()))}\n(?:.*\n){{3}}Rss: +(\d+) kB", maps)
        shares += [int(kb) * 1024 / file.stat().st_size for kb in found]
    return max(shares)


def answers(ensemble: ProcessEnsemble, size: int = VALUE_BYTES) -> bool:
    """Whether a replica takes a client and answers it a read of a node."""
    for replica in ensemble.ids:
        try:
            with Probe(ensemble.address(replica)) as probe:
                return len(probe.get("/bulk0/n000000007")[0] or b"") == size
        except (ClosedError, OSError):
            continue
    return False


def restart(
    ensemble: ProcessEnsemble, znodes: int, size: int = VALUE_BYTES, *, reading_s: float
) -> Restart:
    """Kill and start everybody; read from one; then read random nodes for a time."""
    ensemble.stop()
    began = time.monotonic()
    for process in ensemble.processes.values():
        process.start()
    shares: list[float] = []

    def is_answered() -> bool:
        # Again and again, for what is looked at in one go is not mapped any longer afterwards.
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
