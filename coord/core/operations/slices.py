"""Splits large jobs into slices, so that the replica serves other clients in between.

A slice of a write is what one log entry may do: see `Budget`. Rules for reads:

1. A generator answers a read of more than SLICE_NAMES names or SLICE_PATHS paths. It yields after
   each slice, about 5 ms of work, and returns the parts of the reply's body.
2. The generator's first step takes a snapshot and sets the watches. The reply shows no later
   change.
3. A caller that gives up must close the generator.
"""

from collections.abc import Generator
from contextlib import closing
from typing import Any, Final

from coord.base.frozen import frozen
from coord.core.state.paths import child_of
from coord.core.state.record import account_of, children_of, data_length_of
from coord.core.state.store import Store

Slices = Generator[Any, None, list[bytes]]
"""Yields the reply's size so far, if the reply may grow large; else None."""

SLICE_NAMES: Final = 5_000
SLICE_BYTES: Final = 2 << 20
"""A slice also ends at this size: a name may be as long as a request."""
FEW_NAMES: Final = 16
"""So many names are taken from a listing between two checks of the slice's size."""
SLICE_PATHS: Final = 500
"""The most lookups in one slice; each may read from the disk."""
REPLY_BYTES_MAX: Final = 64 << 20
"""A longer listing or multiRead is refused, because it stays in memory until it is read.

ZooKeeper's clients refuse replies over 1 MiB by default (jute.maxbuffer). No server knows that
limit, so coord sends longer replies, as ZooKeeper does.
"""


@frozen
class Budget:
    """How many znodes one entry may touch besides those that it names, from format level 8 on.

    The numbers are part of that level's rules: replicas with different numbers would diverge. A
    large znode counts as several: see `work_of`.
    """

    session: int = 2_000
    """Ephemeral znodes that the end of a session deletes at once."""
    entry: int = 250
    """After deleting this many, an entry deletes none for further sessions."""
    counted: int = 2_000
    """Znodes that an entry reads to count new quotas."""


BUDGET: Final = Budget()
UNBOUNDED: Final = Budget(1 << 62, 1 << 62, 1 << 62)
"""For a state that is changed offline, where no client waits."""


def work_of(size: int) -> int:
    """Return how many znodes a path and record of this size count as."""
    return 1 + (size >> 14)


def descend(store: Store, top: bytes) -> Generator[tuple[bytes, bytes]]:
    """Yield the paths and records at and below a path. The caller may stop at any of them.

    It reads few names ahead, since each may be as long as a request. The store must not change
    until the generator is closed.
    """
    record = store.get(top)
    if record is None:
        return
    yield top, record
    parents = [top] if children_of(record) else []
    while parents:
        parent = parents.pop()
        with closing(store.listing(parent)) as listing:
            while names := listing.take(FEW_NAMES):
                for name in names:
                    path = child_of(parent, name)
                    record = store.get(path)
                    assert record is not None, path
                    yield path, record
                    if children_of(record):
                        parents.append(path)


def tally(
    store: Store, path: bytes, *, for_quota: bool = False
) -> Generator[tuple[int, int] | None]:
    """Count the znodes and the bytes of data in a subtree, as of the first iteration.

    Yields None after each batch of work, then both numbers. With `for_quota`, it leaves out the
    status reports that have their own limits: see `coord.core.state.report_accounts`.
    """
    nodes = size = work = 0
    with closing(store.subtree(path)) as records:
        for record in records:
            work += 1
            if record is not None:
                if not (for_quota and account_of(record)):
                    nodes += 1
                    size += data_length_of(record)
                work += work_of(len(path) + len(record))
            if work >= 4 * SLICE_PATHS:
                work = 0
                yield None
    yield nodes, size
