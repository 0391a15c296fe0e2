"""Finds the containers and TTL nodes that are due for deletion.

The table REAPABLE lists them by due time. The leader scans it and proposes the deletions. Each
replica checks a znode again before it deletes it.
"""

import itertools
from collections.abc import Callable, Iterator
from typing import Final

from coord.core.state import record as znode
from coord.core.state import rows
from coord.core.state.record import KIND_AT, NodeKind
from coord.core.state.store import Store, Table
from coord.core.state.tree import due_of

ROWS_MAX: Final = 10_000
"""Rows that one scan may read, which takes about 15 ms."""

LOOK_MS: Final = 1000
"""The interval between two scans."""
TURN_MS: Final = 10_000
"""The interval between two long scans, which also read beyond the first rows."""

AgeOf = Callable[[int, int], int]
"""(zxid, time of a znode's last change) -> the znode's age in ms."""


def reapable(
    store: Store,
    latest_ms: int,
    limit: int,
    age_of: AgeOf | None = None,
    *,
    emptied: bool = True,
) -> list[tuple[bytes, int, int]]:
    """Return (path, mzxid, pzxid) of at most `limit` znodes that are due, the oldest first.

    After a clock was set, the first rows may only seem to be due, and would hide the rest. So every
    TURN_MS the scan also reads `limit` later rows, different ones each time.

        latest_ms: the time of day; later, if znodes were written while the clock was ahead.
        age_of: gives a znode's age. Without it, `latest_ms` alone decides.
        emptied: include containers whose last child is gone, which are always due.
    """
    found: list[tuple[bytes, int, int]] = []
    for _key, value in _seem_due(store, latest_ms, limit, emptied=emptied):
        path = value[4:]
        record = store.get(path)
        if record is None:
            assert store.may_be_stale(), path
            continue
        stat = znode.stat_of(record)
        due_ms = due_of(record)
        if due_ms and age_of is not None and age_of(stat.mzxid, stat.mtime) <= due_ms - stat.mtime:
            continue
        found.append((path, stat.mzxid, stat.pzxid))
        if len(found) == limit:
            break
    return found


def _seem_due(
    store: Store, latest_ms: int, limit: int, *, emptied: bool
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the first rows that are due and, in a long scan, as many later ones."""
    least = b"" if emptied else rows.number_key(1)  # emptied containers are due from 0 on
    asked = itertools.islice(store.rows(Table.REAPABLE, b"", least), ROWS_MAX)
    due = itertools.takewhile(lambda row: rows.number_in(row[0]) < latest_ms, asked)
    yield from itertools.islice(due, limit)
    turn, since_ms = divmod(latest_ms, TURN_MS)
    if since_ms < LOOK_MS:
        passed = turn % max(1, ROWS_MAX // limit) * limit
        yield from itertools.islice(due, passed, passed + limit)


def is_reapable(record: bytes, seen: tuple[int, int], time_ms: int | None) -> bool:
    """Tell whether a znode is unchanged since `seen` (mzxid, pzxid), childless and due.

    `time_ms` is the time of day, or None if the leader has already judged the age.
    """
    if record[KIND_AT] not in (NodeKind.CONTAINER, NodeKind.TTL) or znode.children_of(record):
        return False
    stat = znode.stat_of(record)
    return (stat.mzxid, stat.pzxid) == seen and (time_ms is None or due_of(record) < time_ms)
