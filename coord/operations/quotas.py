"""Quotas: how many znodes, and how many bytes of data, there may be at and below a path.

They are znodes, as ZooKeeper and its tools know them. Below /zookeeper/quota, at the path that is
limited, `zookeeper_limits` holds the limits and `zookeeper_stats` what is used.

Rules

1. A quota begins with its `zookeeper_limits` and ends with it. The nearest one above a znode, or at
   it, counts that znode; those further up do not.
2. What is used is counted as soon as both are there, and kept from then on, whoever writes. That is
   no change of the znode: its Stat stays as it is but for the length, and nobody is told.
3. What would go over a hard limit is refused, the same at every replica. Over a soft one it is
   done, unless a hard one stands beside it. The operator is told of both.
4. At format level 1 all these are znodes like any other.
5. Since format level 8 an entry looks at `Budget.counted` znodes at most. A quota over more begins
   with their number, where the tree keeps that, and with no bytes; it stands in the table
   UNCOUNTED. The leader counts in slices what was there at one moment, and proposes COUNTED with
   what the quota lacked at that moment. Writes since then have changed both by the same amounts.

Source: org/apache/zookeeper/server/DataTree.java, ZooKeeperServer.java (checkQuota),
StatsTrack.java.
"""

import re
from collections.abc import Generator
from contextlib import closing
from functools import lru_cache
from typing import Final

from coord.operations.context import Context
from coord.operations.layout import Fields
from coord.operations.slices import descend, tally, work_of
from coord.state import record as znode
from coord.state.genesis import EIGHTH_RULES, QUOTA_PATH, SEVENTH_RULES
from coord.state.rows import path_key
from coord.state.store import Table
from coord.state.tree import DataTree
from coord.wire.errors import QuotaExceeded

Counting = Generator[tuple[bytes, int, int, int] | None, None, None]
"""None after each slice, and the fields of a COUNTED after each quota."""

TEXT_BYTES_MAX: Final = 1024
"""Each write reads the limits and what is used: since format level 8, so much of either."""
_ZXID_BYTES: Final = 8
LIMITS: Final = b"/zookeeper_limits"
USED: Final = b"/zookeeper_stats"
_WORDS: Final = (("znodes", b"count", b"countHardLimit"), ("bytes", b"bytes", b"byteHardLimit"))
"""What is limited, and the names of both its limits; the first is that of what is used, too."""


def begin(tree: DataTree, level: int) -> None:
    """Find the quotas of a tree that is opened, by the rules of this format level."""
    if level >= SEVENTH_RULES and tree.node_count:
        for path in _limited(tree):
            tree.limit(path, is_limited=True)


def count_all(context: Context) -> None:
    """The same for a tree whose znodes nobody counted so far."""
    begin(context.tree, context.settings.format_level)
    for path in sorted(context.tree.quotas):
        _count_anew(context, path)


def check(context: Context, path: bytes, nodes: int, size: int) -> None:
    """Raise QuotaExceeded if so many znodes and bytes more at a path would go over a hard limit."""
    tree = context.tree
    limited = tree.nearest_quota(path)
    limits = None if limited is None else tree.store.get(QUOTA_PATH + limited + LIMITS)
    used = None if limited is None else _used(context, QUOTA_PATH + limited + USED)
    if limited is None or limits is None or used is None:
        return
    allowed = _numbers_in(context, limits)
    for (what, soft, hard), more, now in zip(_WORDS, (nodes, size), used, strict=True):
        limit = allowed.get(hard, -1)
        is_hard = limit > -1
        if not is_hard:
            limit = allowed.get(soft, -1)
        if not more or limit < 0 or now + more <= limit:
            continue
        context.audience.over_quota(limited, what, limit, is_refused=is_hard)
        if is_hard:
            raise QuotaExceeded


def count(context: Context, path: bytes, nodes: int, size: int) -> None:
    """Add what a change at a path has brought to what its quota knows."""
    limited = context.tree.nearest_quota(path)
    if limited is not None:
        _add(context, QUOTA_PATH + limited + USED, nodes, size)


def _add(context: Context, counter: bytes, nodes: int, size: int) -> None:
    used = _used(context, counter)
    if used is not None:
        context.tree.usage[counter] = used[0] + nodes, used[1] + size


def _used(context: Context, counter: bytes) -> tuple[int, int] | None:
    """Return how many znodes and bytes a quota knows of; None where no znode counts them."""
    used = context.tree.usage.get(counter)
    if used is None and (record := context.tree.store.get(counter)) is not None:
        found = _numbers_in(context, record)
        used = found.get(b"count", -1), found.get(b"bytes", -1)
    return used


def created(context: Context, path: bytes) -> None:
    """A znode was created below /zookeeper/quota: it may begin a quota (rules 1 and 2)."""
    if context.settings.format_level < SEVENTH_RULES:
        return
    tree = context.tree
    limited, _, name = path[len(QUOTA_PATH) :].rpartition(b"/")
    if not limited.startswith(b"/"):
        return  # the root has no quota
    if b"/" + name == LIMITS:
        tree.limit(limited, is_limited=True)
    elif b"/" + name != USED:
        return
    if tree.store.get(QUOTA_PATH + limited + USED) is not None:
        tree.write_deferred()
        _count_anew(context, limited)


def deleted(context: Context, path: bytes, size: int) -> None:
    """A znode was deleted: a quota may end with it, and another counts one less."""
    if path.startswith(QUOTA_PATH) and path.endswith(LIMITS):
        context.tree.limit(path[len(QUOTA_PATH) : -len(LIMITS)], is_limited=False)
    count(context, path, -1, -size)


def _limited(tree: DataTree) -> list[bytes]:
    """Return the paths that have limits."""
    paths = [path for path, _ in descend(tree.store, QUOTA_PATH) if path.endswith(LIMITS)]
    return [limited for path in paths if (limited := path[len(QUOTA_PATH) : -len(LIMITS)])]


def _count_anew(context: Context, limited: bytes) -> None:
    """Count the znodes at and below a path, or leave that to the leader (rule 5)."""
    tree, key = context.tree, path_key(limited)
    record = tree.store.get(limited)
    below = 0 if record is None else tree.descendants(limited, record)
    used = _look_at_all(context, limited, below or 0)
    if used is None:
        used = 0 if below is None else 1 + below, 0
        tree.put_row(Table.UNCOUNTED, key, tree.zxid.to_bytes(_ZXID_BYTES) + limited)
        context.has_uncounted = True
    else:
        tree.delete_row(Table.UNCOUNTED, key)
    tree.usage[QUOTA_PATH + limited + USED] = used


def _look_at_all(context: Context, limited: bytes, below: int) -> tuple[int, int] | None:
    """Return the znodes and bytes at and below a path; None if that is too much for this entry.

    `below`: so many descendants it has at least. Stores list children in different orders, and
    neither the result nor what is left of the budget depends on that.
    """
    store, most = context.tree.store, context.budget.counted
    is_bounded = context.settings.format_level >= EIGHTH_RULES
    nodes = size = 0
    with closing(descend(store, limited)) as found:
        for path, record in found:
            context.counted += work_of(len(path) + len(record))
            left = max(below - nodes, znode.children_of(record))
            if is_bounded and context.counted + left > most:
                context.counted = most
                return None
            nodes += 1
            size += znode.data_length_of(record)
    return nodes, size


def counting(context: Context) -> Counting:
    """Leader: count what the quotas in UNCOUNTED lack, one after the other (rule 5)."""
    tree = context.tree
    least = b""
    while found := next(tree.store.rows(Table.UNCOUNTED, b"", least), None):
        key, row = found
        least = key + b"\0"
        began, limited = row[4 : 4 + _ZXID_BYTES], row[4 + _ZXID_BYTES :]
        counter = QUOTA_PATH + limited + USED
        total = known = _used(context, counter) or (0, 0)
        with closing(tally(tree.store, limited)) as slices:
            while tree.store.get(counter) and tree.store.row(Table.UNCOUNTED, key) == row:
                if (result := next(slices)) is not None:
                    total = result
                    break
                yield None
        yield limited, int.from_bytes(began), total[0] - known[0], total[1] - known[1]


def counted(context: Context, _needs: int, fields: Fields) -> bytes:
    """Add to a quota what the leader has counted, unless the quota has begun anew since."""
    limited, began_zxid, nodes, size = fields
    tree, key = context.tree, path_key(limited)
    if tree.row(Table.UNCOUNTED, key) == began_zxid.to_bytes(_ZXID_BYTES) + limited:
        tree.delete_row(Table.UNCOUNTED, key)
        _add(context, QUOTA_PATH + limited + USED, nodes, size)
    return b""


def _numbers_in(context: Context, record: bytes) -> dict[bytes, int]:
    is_bounded = context.settings.format_level >= EIGHTH_RULES
    return _numbers(znode.data_of(record, TEXT_BYTES_MAX if is_bounded else len(record)))


@lru_cache(1024)
def _numbers(text: bytes) -> dict[bytes, int]:
    """Read limits, or what is used; what is missing, or no number, is no limit."""
    # A word without a number matches, too: else it is tried again from each of its letters.
    found = re.findall(rb"(\w+)(?:=(-?\d{1,18}))?", text)
    return {name: int(value) for name, value in found if value}
