"""Tells where the *remains* of ended sessions are: their ephemeral znodes that are not deleted yet.

No answer takes long, however many znodes remain. Where an exact answer would, the answer is yes.
Every answer follows from the replicated state alone, so a write's result may depend on it.
"""

from typing import Final

from coord.core.state import rows
from coord.core.state.paths import child_of, parent_of
from coord.core.state.record import children_of, owner_of
from coord.core.state.store import Table
from coord.core.state.tree import DataTree

PARENTS_MAX: Final = 100
"""The parents of a session's remains are known up to this number."""
FEW_MAX: Final = 100
"""Where they are not known, this many descendants of a znode are looked at. Both numbers are part
of the rules of format level 10."""


class Remains:
    """The remains of some ended sessions."""

    def __init__(self, tree: DataTree) -> None:
        self.tree = tree
        self.sessions: dict[int, bytes] = {}
        """Session -> the key in EPHEMERALS from which its rows remain."""
        self._parents: dict[int, set[bytes] | None] = {}

    def put(self, session_id: int, least: bytes | None) -> None:
        """Note that a session's rows remain from the key `least` on; None: forget the session."""
        self._parents.pop(session_id, None)
        if least is None:
            self.sessions.pop(session_id, None)
        else:
            self.sessions[session_id] = least

    def include(self, path: bytes) -> bool:
        """Tell whether a znode is one of the remains."""
        record = self.tree.node(path)
        return record is not None and owner_of(record) in self.sessions

    def are_children_of(self, path: bytes) -> bool:
        """Tell whether a child of a znode may be one of the remains."""
        record = self.tree.node(path)
        if record is None or not children_of(record):
            return False
        return any(self._has_child(session_id, path, record) for session_id in self.sessions)

    def are_below(self, path: bytes) -> bool:
        """Tell whether a descendant of a znode may be one of the remains."""
        record = self.tree.node(path)
        if record is None or not children_of(record):
            return False
        below = child_of(path, b"")
        for session_id in self.sessions:
            parents = self._parents_of(session_id)
            if parents is None:
                return self._may_be_below(path, record)
            if path in parents or any(each.startswith(below) for each in parents):
                return True
        return False

    def parents(self) -> set[bytes] | None:
        """Return the parents of the remains; None if they are too many to be known."""
        known: set[bytes] = set()
        for session_id in self.sessions:
            if (parents := self._parents_of(session_id)) is None:
                return None
            known |= parents
        return known

    def _may_be_below(self, path: bytes, record: bytes) -> bool:
        """Look at a znode's descendants, if they are few."""
        count = self.tree.descendants(path, record)
        if count is None or count > FEW_MAX:
            return True
        paths = [path]
        for each in paths:
            paths += [child_of(each, name) for name in self.tree.store.children(each)]
        return any(map(self.include, paths[1:]))

    def _has_child(self, session_id: int, path: bytes, record: bytes) -> bool:
        parents = self._parents_of(session_id)
        if parents is not None:
            return path in parents
        if self.tree.may_have_hashed_keys(session_id):
            return self._may_be_below(path, record)
        siblings = rows.siblings_prefix(rows.listed_key(session_id, child_of(path, b"")))
        return self._first_row(siblings, self.sessions[session_id]) is not None

    def _parents_of(self, session_id: int) -> set[bytes] | None:
        if session_id not in self._parents:
            self._parents[session_id] = self._find_parents(session_id)
        return self._parents[session_id]

    def _find_parents(self, session_id: int) -> set[bytes] | None:
        """Read one row for each parent, since siblings are adjacent; None if they are too many."""
        parents: set[bytes] = set()
        own, least = rows.number_key(session_id), self.sessions[session_id]
        for _ in range(PARENTS_MAX + 1):
            found = self._first_row(own, least)
            if found is None:
                return parents
            parents.add(parent_of(found[1][4:]))
            least = rows.siblings_prefix(found[0]) + b"\xff"
        return None

    def _first_row(self, prefix: bytes, least: bytes) -> tuple[bytes, bytes] | None:
        return next(self.tree.store.rows(Table.EPHEMERALS, prefix, least), None)
