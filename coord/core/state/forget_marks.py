"""The marks of `coord history forget`: replicated orders to remove past values.

Rules

1. A mark covers the changes up to its zxid, of a path or a subtree. A value is erased if its ACL at
   that time gave the mark's author ADMIN, or if it belongs to the znode that was at the path when
   the mark was set.
2. A reader's report may quote a value, and its reader may replace it late. So a mark also covers
   each report that was written up to its zxid about its path, an ancestor, or a part of its
   subtree, whatever the report's ACL.
3. There are at most `MARKS_MAX`. Beyond that, the oldest mark is evicted, and the next becomes the
   *floor*: a mark on the whole tree. Each replica applies a mark to its history only once, so the
   floor affects only a replica that has missed a mark.
"""

from typing import Final

import attrs

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.jute import Bool, Bytes, Long
from coord.base.wire.numbers import Permission
from coord.core.state import record as znode
from coord.core.state.access import REPORTS
from coord.core.state.paths import ROOT, child_of
from coord.core.state.permissions import SUPER, encode_identities, identities_of, permits
from coord.core.state.record import KIND_AT, NodeKind
from coord.core.state.rows import number_key
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

MARKS_MAX: Final = 256


@frozen
class ForgetMark:
    """A replicated instruction to erase the past values of a path or subtree, up to `zxid`."""

    zxid: Long
    time_ms: Long
    path: Bytes
    is_recursive: Bool
    czxid: Long
    """The czxid of the znode that was at `path` when the mark was set; -1 if there was none."""
    identities: Bytes

    def names(self, path: bytes) -> bool:
        """Whether a path equals the mark's path, or lies below it if the mark is recursive."""
        return path == self.path or (
            self.is_recursive and path.startswith(child_of(self.path, b""))
        )

    def names_report(self, path: bytes) -> bool:
        """Whether a path is that of a report which may quote a forgotten value (rule 2)."""
        read, is_report, _name = path.partition(REPORTS + b"/")
        is_above = child_of(self.path, b"").startswith(child_of(read, b""))
        return bool(is_report) and (is_above or self.names(read))

    def covers(self, zxid: int, path: bytes, record: bytes) -> bool:
        """Return whether this mark erases the data of a znode record in the change at `zxid`."""
        if REPORTS in path and self.names_report(path) and record[KIND_AT] == NodeKind.EPHEMERAL:
            return znode.mzxid_of(record) <= self.zxid
        if zxid > self.zxid or not self.names(path):
            return False
        return self.may_erase(path, znode.czxid_of(record), znode.acl_of(record))

    def may_erase(self, path: bytes, czxid: int, acl: bytes) -> bool:
        """Whether the mark's author had the right to erase a version of a znode (rule 1)."""
        if path == self.path and czxid == self.czxid:
            return True
        return permits(acl, identities_of(self.identities), int(Permission.ADMIN))


class ForgetMarks:
    """The stored marks of `coord history forget`, cached in memory."""

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree
        rows = tree.store.rows(Table.FORGOTTEN)
        self.all = [jute.decode_all(ForgetMark, value[4:]) for _key, value in rows]
        """All forget marks, oldest first."""

    def add(self, mark: ForgetMark) -> None:
        """Store a mark. If the table is full, merge the two oldest into one for the whole tree."""
        self.all.append(mark)
        self._put(mark)
        if len(self.all) > MARKS_MAX:
            self._tree.delete_row(Table.FORGOTTEN, number_key(self.all.pop(0).zxid))
            oldest = self.all[0]
            everybody = encode_identities((SUPER,))
            self.all[0] = attrs.evolve(oldest, path=ROOT, is_recursive=True, identities=everybody)
            self._put(self.all[0])

    def _put(self, mark: ForgetMark) -> None:
        self._tree.put_row(Table.FORGOTTEN, number_key(mark.zxid), jute.encode(mark))
