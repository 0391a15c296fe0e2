"""Quotas limit the number of znodes and the bytes of data at and below a path.

As in ZooKeeper, a quota consists of two znodes under /zookeeper/quota/PATH: `zookeeper_limits`
holds the limits and `zookeeper_stats` the usage.

Rules

1. A quota exists while its `zookeeper_limits` does. A znode counts only for the nearest quota at or
   above it.
2. Usage is counted once both znodes exist, and every write updates it. The update triggers no watch
   and changes only the length in the Stat.
3. Every replica refuses a write over a hard limit. A soft limit refuses nothing, and is ignored
   beside a hard one. Both are reported to the operator.
4. At format level 1, the first release's rules, both znodes are ordinary ones.
5. From level 8 on, one log entry reads at most `Budget.counted` znodes. A quota on a larger subtree
   is noted in the table UNCOUNTED. Its usage starts at 0 bytes, and at the tree's count of
   descendants if there is one. The leader then counts a snapshot of the subtree in short steps. It
   proposes the write COUNTED, which adds what the recorded usage lacked at that snapshot. Writes in
   between change the true and the recorded usage equally, so that correction stays right.
6. No quota counts a znode that a reader's account pays for: see `coord.core.state.report_accounts`.

Source: org/apache/zookeeper/server/DataTree.java, ZooKeeperServer.java (checkQuota),
StatsTrack.java.
"""

import re
from collections.abc import Generator
from contextlib import closing
from functools import lru_cache
from typing import Final

from coord.base.wire.errors import QuotaExceeded
from coord.core.operations.context import Context
from coord.core.operations.request_fields import Fields
from coord.core.operations.slices import descend, tally, work_of
from coord.core.state import record as znode
from coord.core.state.genesis import BOUNDED_ENTRIES_LEVEL, QUOTA_PATH, QUOTAS_LEVEL
from coord.core.state.rows import path_key
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

Counting = Generator[tuple[bytes, int, int, int] | None]
"""Yields None after each short step, and the fields of a COUNTED after each quota."""

TEXT_BYTES_MAX: Final = 1024
"""From level 8 on, only this much of a quota's znodes is parsed, since each write parses them."""
_ZXID_BYTES: Final = 8
LIMITS: Final = b"/zookeeper_limits"
USED: Final = b"/zookeeper_stats"
_WORDS: Final = (("znodes", b"count", b"countHardLimit"), ("bytes", b"bytes", b"byteHardLimit"))
"""For each resource: its name, the key for its soft limit and usage, the key for its hard limit."""


def begin(tree: DataTree, level: int) -> None:
    """Load the quotas of a tree that was just opened."""
    if level >= QUOTAS_LEVEL and tree.node_count:
        for path in _limited(tree):
            tree.limit(path, is_limited=True)


def count_all(context: Context) -> None:
    """Load the quotas and count their usage from scratch."""
    begin(context.tree, context.settings.format_level)
    for path in sorted(context.tree.quotas):
        _count_anew(context, path)


def can_define_quota(path: bytes, data: bytes) -> bool:
    """Return whether a znode can be a quota's limits or stats znode, or an ancestor of those."""
    is_related = path.startswith(QUOTA_PATH + b"/") or path in (b"/zookeeper", QUOTA_PATH)
    return is_related and len(data) <= TEXT_BYTES_MAX


def check(context: Context, path: bytes, nodes: int, size: int) -> None:
    """Raise QuotaExceeded if `nodes` znodes and `size` bytes more would exceed a hard limit."""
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
    """Add a change at a path to the usage of its quota."""
    limited = context.tree.nearest_quota(path)
    if limited is not None:
        _add(context, QUOTA_PATH + limited + USED, nodes, size)


def _add(context: Context, counter: bytes, nodes: int, size: int) -> None:
    used = _used(context, counter)
    if used is not None:
        context.tree.usage[counter] = used[0] + nodes, used[1] + size


def _used(context: Context, counter: bytes) -> tuple[int, int] | None:
    """Return the usage (znodes, bytes); None if the `zookeeper_stats` znode is missing."""
    used = context.tree.usage.get(counter)
    if used is None and (record := context.tree.store.get(counter)) is not None:
        found = _numbers_in(context, record)
        used = found.get(b"count", -1), found.get(b"bytes", -1)
    return used


def created(context: Context, path: bytes) -> None:
    """Handle a create below /zookeeper/quota, which may begin a quota (rules 1 and 2)."""
    if context.settings.format_level < QUOTAS_LEVEL:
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
    """Handle a delete: it may end a quota, and it lowers the usage of another."""
    if path.startswith(QUOTA_PATH) and path.endswith(LIMITS):
        context.tree.limit(path[len(QUOTA_PATH) : -len(LIMITS)], is_limited=False)
    count(context, path, -1, -size)


def _limited(tree: DataTree) -> list[bytes]:
    paths = [path for path, _ in descend(tree.store, QUOTA_PATH) if path.endswith(LIMITS)]
    return [limited for path in paths if (limited := path[len(QUOTA_PATH) : -len(LIMITS)])]


def _count_anew(context: Context, limited: bytes) -> None:
    """Count the znodes at and below a path, or leave that to the leader (rule 5)."""
    tree = context.tree
    key = path_key(limited)
    record = tree.store.get(limited)
    below = 0 if record is None else tree.descendants(limited, record)
    used = _count_below(context, limited, below or 0)
    if used is None:
        used = 0 if below is None else 1 + below, 0
        tree.put_row(Table.UNCOUNTED, key, tree.zxid.to_bytes(_ZXID_BYTES) + limited)
        context.has_uncounted = True
    else:
        tree.delete_row(Table.UNCOUNTED, key)
    tree.usage[QUOTA_PATH + limited + USED] = used


def _count_below(context: Context, limited: bytes, below: int) -> tuple[int, int] | None:
    """Return the znodes and bytes at and below a path; None if they exceed the entry's budget.

    `below` is a lower bound for the descendants. Stores list children in different orders, so
    neither the result nor the remaining budget may depend on the order.
    """
    store = context.tree.store
    most = context.budget.counted
    is_bounded = context.settings.format_level >= BOUNDED_ENTRIES_LEVEL
    visited = nodes = size = 0
    with closing(descend(store, limited)) as found:
        for path, record in found:
            context.counted += work_of(len(path) + len(record))
            left = max(below - visited, znode.children_of(record))
            if is_bounded and context.counted + left > most:
                context.counted = most
                return None
            visited += 1
            if not znode.account_of(record):
                nodes += 1
                size += znode.data_length_of(record)
    return nodes, size


def counting(context: Context) -> Counting:
    """On the leader: count each quota in UNCOUNTED (rule 5)."""
    tree = context.tree
    least = b""
    while found := next(tree.store.rows(Table.UNCOUNTED, b"", least), None):
        key, row = found
        least = key + b"\0"
        began = row[4 : 4 + _ZXID_BYTES]
        limited = row[4 + _ZXID_BYTES :]
        counter = QUOTA_PATH + limited + USED
        total = known = _used(context, counter) or (0, 0)
        with closing(tally(tree.store, limited, for_quota=True)) as slices:
            while tree.store.get(counter) and tree.store.row(Table.UNCOUNTED, key) == row:
                if (result := next(slices)) is not None:
                    total = result
                    break
                yield None
        yield limited, int.from_bytes(began), total[0] - known[0], total[1] - known[1]


def counted(context: Context, _needs: int, fields: Fields) -> bytes:
    """Add the leader's count to a quota, unless the quota was recreated since."""
    limited, began_zxid, nodes, size = fields
    tree = context.tree
    key = path_key(limited)
    if tree.row(Table.UNCOUNTED, key) == began_zxid.to_bytes(_ZXID_BYTES) + limited:
        tree.delete_row(Table.UNCOUNTED, key)
        _add(context, QUOTA_PATH + limited + USED, nodes, size)
    return b""


def _numbers_in(context: Context, record: bytes) -> dict[bytes, int]:
    is_bounded = context.settings.format_level >= BOUNDED_ENTRIES_LEVEL
    return _numbers(znode.data_of(record, TEXT_BYTES_MAX if is_bounded else len(record)))


@lru_cache(1024)
def _numbers(text: bytes) -> dict[bytes, int]:
    # A word without a number must match too, or the search would retry from each of its letters.
    found = re.findall(rb"(\w+)(?:=(-?\d{1,18}))?", text)
    return {name: int(value) for name, value in found if value}
