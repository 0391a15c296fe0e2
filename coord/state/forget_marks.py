"""The marks of `coord history forget`: replicated orders to remove past values.

Rules

1. A mark covers the changes up to its zxid, of a path or a subtree. Of those it covers the ones
   whose ACL of that time gave its author ADMIN, and all of the znode that had the path then.
2. There are at most `MARKS_MAX`. The oldest makes room, and becomes the *floor*: a mark on
   everything. A history applies each mark once, so the floor hits only one that has missed a mark.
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
    """One order to forget."""

    zxid: Long
    time_ms: Long
    path: Bytes
    is_recursive: Bool
    czxid: Long
    """Of the znode at the path when the mark was set; -1 if there was none."""
    identities: Bytes

    def names(self, path: bytes) -> bool:
        """Tell whether a path is the mark's, or in its subtree."""
        return path == self.path or (
            self.is_recursive and path.startswith(child_of(self.path, b""))
        )

    def covers(self, zxid: int, path: bytes, record: bytes) -> bool:
        """Tell whether a record in the change with this zxid must lose its data (rule 1)."""
        if zxid > self.zxid or not self.names(path):
            return False
        if path == self.path and znode.czxid_of(record) == self.czxid:
            return True
        return permits(znode.acl_of(record), identities_of(self.identities), int(Permission.ADMIN))


class ForgetMarks:
    """The table FORGOTTEN, with a copy in memory."""

    def __init__(self, tree: DataTree) -> None:
        self._tree = tree
        rows = tree.store.rows(Table.FORGOTTEN)
        self.all = [jute.decode_all(ForgetMark, value[4:]) for _key, value in rows]
        """Oldest first."""

    def add(self, mark: ForgetMark) -> None:
        """Store the newest mark."""
        self.all.append(mark)
        self._put(mark)
        if len(self.all) > MARKS_MAX:
            self._tree.delete_row(Table.FORGOTTEN, number_key(self.all.pop(0).zxid))
            oldest, everybody = self.all[0], encode_identities((SUPER,))
            self.all[0] = attrs.evolve(oldest, path=ROOT, is_recursive=True, identities=everybody)
            self._put(self.all[0])

    def _put(self, mark: ForgetMark) -> None:
        self._tree.put_row(Table.FORGOTTEN, number_key(mark.zxid), jute.encode(mark))
