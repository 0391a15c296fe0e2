"""Which containers and TTL nodes may go; the leader asks, and each is checked again at apply."""

import itertools
from collections.abc import Callable, Iterator
from typing import Final

from coord.state import record as znode
from coord.state import rows
from coord.state.record import KIND_AT, NodeKind
from coord.state.store import Store, Table
from coord.state.tree import due_of

ROWS_MAX: Final = 10_000
"""Looked at in one go, which takes some 15 ms."""

LOOK_MS: Final = 1000
"""Between two looks."""
TURN_MS: Final = 10_000
"""Between two looks that go further than the first rows: to many more, which takes its time."""

AgeOf = Callable[[int, int], int]
"""For how many ms a znode has been as it is, by the zxid and the time of its last change."""


def reapable(
    store: Store,
    latest_ms: int,
    limit: int,
    age_of: AgeOf | None = None,
    *,
    emptied: bool = True,
) -> list[tuple[bytes, int, int]]:
    """Return (path, mzxid, pzxid) of at most `limit` nodes that may go, the longest due first.

    Reads no more nodes than that: those with children are not listed. But where a clock was set,
    many may only seem to be due, and come first: then a part of the others has its turn, too, now
    and then, by the time of day.

    latest_ms: the time of day; a later one, if some were written while the clock was ahead.
    age_of: tells the age of a node; the time of day does where it is left out.
    emptied: with the containers whose last child has gone; they are due at any time.
    """
    found: list[tuple[bytes, int, int]] = []
    for _key, value in _seem_due(store, latest_ms, limit, emptied=emptied):
        path = value[4:]
        record = store.get(path)
        assert record is not None, path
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
    """Go through the first rows that are due, and now and then through as many further on."""
    least = b"" if emptied else rows.due_key(1)  # emptied containers are due from 0 on
    asked = itertools.islice(store.rows(Table.REAPABLE, b"", least), ROWS_MAX)
    due = itertools.takewhile(lambda row: rows.due_of(row[0]) < latest_ms, asked)
    yield from itertools.islice(due, limit)
    turn, since_ms = divmod(latest_ms, TURN_MS)
    if since_ms < LOOK_MS:
        passed = turn % max(1, ROWS_MAX // limit) * limit
        yield from itertools.islice(due, passed, passed + limit)


def is_reapable(record: bytes, seen: tuple[int, int], time_ms: int | None) -> bool:
    """Tell whether a node is as it was seen (mzxid, pzxid), still childless, and due.

    time_ms: the time of day; None where another clock was asked whether it is due.
    """
    if record[KIND_AT] not in (NodeKind.CONTAINER, NodeKind.TTL) or znode.children_of(record):
        return False
    stat = znode.stat_of(record)
    return (stat.mzxid, stat.pzxid) == seen and (time_ms is None or due_of(record) < time_ms)
