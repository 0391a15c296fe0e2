"""Finds the folders of many locks, and counts their locks by holder, in short steps."""

from collections.abc import Generator
from typing import Final, NamedTuple

import attrs

from coord.base.wire.locks.holders import MANY_LOCKS, is_worth_summary
from coord.base.wire.reservations import OWNERS
from coord.core.console.lock_counts import Census
from coord.core.console.paging import descending
from coord.core.console.scans import LONG_PATH_BYTES, NAMES_AT_ONCE
from coord.core.console.tree import VisibleTree
from coord.core.state import record as znode
from coord.core.state.paths import ROOT, child_of

LOCKS_MAX: Final = 10_000
"""One answer summarises at most this many locks, because it checks the ACL of each holder."""
DATA_BYTES_MAX: Final = 200
LOOKUP_WORK: Final = 5
"""Reading a znode takes as long as summing up this many queues."""


@attrs.define
class Share:
    """The locks that one client holds in a folder."""

    session: int
    """0 for reservations, and for znodes that the user may not read."""
    data: bytes | None
    """The data of its znodes, or b"" if they differ; None if the user may not read them."""
    since_ms: int
    locks: int = 0

    @property
    def key(self) -> bytes:
        """Its place in a list: the largest comes first."""
        data = b"unreadable" if self.data is None else self.data.hex().encode()
        return b"%b%b %x" % (descending(self.locks), data, self.session)


class LockFolder(NamedTuple):
    """A folder of many locks."""

    path: bytes
    locks: list[bytes]
    shares: list[Share]


def lock_folders(tree: VisibleTree, census: Census) -> Generator[None, None, list[LockFolder]]:
    """Return the folders that are worth a summary, as far as the user may see them."""
    folders: dict[bytes, list[bytes]] = {}
    work = 0
    for path in census.holders:
        if tree.is_granted(path):
            folders.setdefault(path.rpartition(b"/")[0] or ROOT, []).append(path)
        work += 1 + len(path) // LONG_PATH_BYTES
        if work >= NAMES_AT_ONCE:
            work = 0
            yield
    found = []
    room = LOCKS_MAX
    for folder, locks in folders.items():
        if MANY_LOCKS <= len(locks) <= room:
            room -= len(locks)
            shares = yield from _shares(tree, census, locks)
            if is_worth_summary(len(locks), len(shares)):
                found.append(LockFolder(folder, locks, shares))
    return sorted(found, key=lambda each: each.path)


def _shares(
    tree: VisibleTree, census: Census, locks: list[bytes]
) -> Generator[None, None, list[Share]]:
    shares: dict[int | bytes | None, Share] = {}
    for count, path in enumerate(locks):
        if count % max(1, NAMES_AT_ONCE // LOOKUP_WORK) == 0:
            yield
        holder = child_of(path, census.holders[path][1])
        if (record := tree.readable(holder)) is not None:
            stat = znode.stat_of(record)
            session = 0 if stat.ephemeral_owner in OWNERS else stat.ephemeral_owner
            data = znode.data_of(record, DATA_BYTES_MAX)
            share = shares.setdefault(session or data, Share(session, data, stat.ctime))
            share.since_ms = min(share.since_ms, stat.ctime)
            if share.data != data:
                share.data = b""
        elif tree.store.get(holder) is not None:
            share = shares.setdefault(None, Share(0, None, 0))
        else:
            continue  # it was released after the census
        share.locks += 1
    return [*shares.values()]
