"""Writes many znodes with the load generator, and reads them back."""

from benchmarks import workloads
from benchmarks.load import Load, LoadSession, Measurement, Pipeline, close
from tests.support.servers import ProcessEnsemble

PARENTS = [b"/bulk%d" % number for number in range(4)]
DEPTH = 250
UNDER_WAY_BYTES = 1 << 20
"""Roughly the most bytes in flight on a connection. Large values get fewer requests in flight."""


def write_znodes(
    ensemble: ProcessEnsemble, replica: int, count: int, size: int = workloads.VALUE_BYTES
) -> None:
    """Create `count` znodes (rounded down to a multiple of 4) of `size` bytes, via one replica."""
    connections = [LoadSession(ensemble.address(replica)) for _ in PARENTS]
    for connection, path in zip(connections, PARENTS, strict=True):
        Load([Pipeline(connection, workloads.parent(path), 1)]).run_out()
    each = count // len(PARENTS)
    loads = [workloads.some(workloads.creates(path, size), each) for path in PARENTS]
    depth = min(DEPTH, UNDER_WAY_BYTES // size + 1)
    pairs = zip(connections, loads, strict=True)
    Load([Pipeline(connection, load, depth) for connection, load in pairs]).run_out()
    close(connections)


def read_znodes(
    ensemble: ProcessEnsemble,
    replica: int,
    count: int,
    size: int = workloads.VALUE_BYTES,
    *,
    seconds: float,
    depth: int,
) -> Measurement:
    """Read random znodes of those that `write_znodes` created, and check each reply."""
    connections = [LoadSession(ensemble.address(replica)) for _ in range(8)]
    loads = [
        workloads.random_reads(PARENTS, count // len(PARENTS), seed, size)
        for seed in range(len(connections))
    ]
    pairs = zip(connections, loads, strict=True)
    result = Load([Pipeline(connection, load, depth) for connection, load in pairs]).run(
        warm_up=0, seconds=seconds, at_start=lambda: None, at_end=lambda: None
    )
    close(connections)
    return result
