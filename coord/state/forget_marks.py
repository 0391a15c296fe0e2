"""The marks of `coord history forget`: replicated orders to remove past values.

Rules

1. A mark covers the changes up to its zxid, of a path or a subtree. A value is erased if its ACL at
   that time gave the mark's author ADMIN, or if it belongs to the znode that was at the path when
   the mark was set.
2. There are at most `MARKS_MAX`. Beyond that, the oldest mark is evicted, and the next becomes the
   *floor*: a mark on the whole tree. Each replica applies a mark to its history only once, so the
   floor affects only a replica that has missed a mark.
"""

from typing import Final

import attrs

from coord import jute
from coord.frozen import frozen
from coord.jute import Bool, Bytes, Long
from coord.state import record as znode
from coord.state.paths import ROOT, child_of
from coord.state.permissions import SUPER, encode_identities, identities_of, permits
from coord.state.rows import number_key
from coord.state.store import Table
from coord.state.tree import DataTree
from coord.wire.numbers import Permission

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

    def covers(self, zxid: int, path: bytes, record: bytes) -> bool:
        """Return whether this mark erases the data of a znode record in the change at `zxid`."""
        if zxid > self.zxid or not self.names(path):
            return False
        if path == self.path and znode.czxid_of(record) == self.czxid:
            return True
        return permits(znode.acl_of(record), identities_of(self.identities), int(Permission.ADMIN))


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
