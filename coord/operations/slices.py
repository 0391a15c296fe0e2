"""What is too large to be done in one go: the loop has others to serve.

Writes have a `Budget`. Rules for reads:

1. A read of more than SLICE_NAMES names, or SLICE_PATHS paths, is answered by a generator, which
   stops after each so many, about 5 ms of work, and returns the parts of the reply's body.
2. Nothing is read before its first step. What it then lists is what was true at that moment, and
   that is the moment at which its watches are set: changes made later are not in the list.
3. Whoever does not want the rest closes it.
"""

from collections.abc import Generator
from contextlib import closing
from typing import Any, Final

from coord.frozen import frozen
from coord.state.paths import child_of
from coord.state.record import children_of, data_length_of
from coord.state.store import Store
from coord.wire.errors import MarshallingError

Slices = Generator[Any, None, list[bytes]]
"""One that gathers much yields how many bytes it holds by now; others yield None."""

SLICE_NAMES: Final = 5_000
"""Names that are listed in one go."""
SLICE_BYTES: Final = 2 << 20
"""Or fewer, where they have so many bytes: a name may be as long as a request."""
FEW_NAMES: Final = 16
"""So many are taken without a look at their lengths."""
SLICE_PATHS: Final = 500
"""Paths that are looked up in one go; each may have to be read from the disk."""
REPLY_BYTES_MAX: Final = 64 << 20
"""A longer list is refused: it waits in memory until its client has taken it.

ZooKeeper's clients refuse what is longer than 1 MiB, unless they are told otherwise, but that is
their limit (jute.maxbuffer), which no server knows: ZooKeeper sends what it has, and so does coord.
"""


@frozen
class Budget:
    """How many znodes one entry may touch beside those that it names, since format level 8.

    The numbers are among the rules of that level: replicas with different ones come to different
    states. A large znode counts as several: see `work_of`.
    """

    session: int = 2_000
    """So many ephemeral nodes of a session are deleted in one step."""
    entry: int = 250
    """An entry that has deleted so many deletes those of no further session."""
    counted: int = 2_000
    """So many znodes it looks at for quotas that begin."""


BUDGET: Final = Budget()
UNBOUNDED: Final = Budget(1 << 62, 1 << 62, 1 << 62)
"""For a state that serves nobody."""


def work_of(size: int) -> int:
    """Return for how many znodes one counts whose path and record have so many bytes."""
    return 1 + (size >> 14)


def descend(store: Store, top: bytes) -> Generator[tuple[bytes, bytes], None, None]:
    """Go through the paths and records at and below a path, for who may stop at any of them.

    It reads few names ahead: each may be as long as a request. Nothing changes until it is closed.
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


def tally(store: Store, path: bytes) -> Generator[tuple[int, int] | None, None, None]:
    """Count the znodes and the bytes of data at and below a path, as of the first step.

    Yields None after each slice, then both numbers.
    """
    nodes = size = work = 0
    with closing(store.subtree(path)) as records:
        for record in records:
            work += 1
            if record is not None:
                nodes += 1
                size += data_length_of(record)
                work += work_of(len(path) + len(record))
            if work >= 4 * SLICE_PATHS:
                work = 0
                yield None
    yield nodes, size


def check_size(size: int) -> None:
    """Raise MarshallingError when a reply has more bytes than a client may ask for."""
    if size > REPLY_BYTES_MAX:
        raise MarshallingError(f"a reply of more than {REPLY_BYTES_MAX} bytes")
