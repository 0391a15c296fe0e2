"""What lies in memory above LMDB: memtables with the changes, and a bounded cache of what was read.

Nodes and rows share one space of keys here: a path begins with `/` (47), a row's key with the
number of its table (0 to 7).
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from enum import Enum
from typing import Final

from coord.state.store import Table

TABLE_PREFIXES: Final = tuple(bytes([table]) for table in Table)
"""What the keys of a table's rows begin with here and in LMDB."""

PIECE_KEYS_MAX: Final = 1000
"""To move half of them takes less than to find the place."""
UNNAMED_MAX: Final = 32_000
"""Changed paths that the next listing may have to sort by parent, which takes 15 ms."""
ITEM_BYTES: Final = 220
"""What one record costs beside its key and its bytes: two headers, a place in a dictionary."""
_TRACE_BYTES: Final = 50
"""What is left of a node that is forgotten: its path, until the next flush."""


class Missing(Enum):
    """Not known here; None means known not to exist."""

    MISSING = "missing"


MISSING: Final = Missing.MISSING


class SortedKeys:
    """Keys in order, in short pieces: what is inserted into one long list moves all behind it.

    A hundred thousand ephemeral nodes that end at once would take seconds for that.
    """

    def __init__(self) -> None:
        self._pieces: list[list[bytes]] = []
        """None is empty."""
        self._lasts: list[bytes] = []
        """The last key of each."""

    def add(self, key: bytes) -> None:
        """Enter a key that is not there."""
        if not self._pieces:
            self._pieces.append([key])
            self._lasts.append(key)
            return
        at = min(bisect_left(self._lasts, key), len(self._lasts) - 1)
        piece = self._pieces[at]
        insort(piece, key)
        if len(piece) > PIECE_KEYS_MAX:
            half = len(piece) // 2
            self._pieces.insert(at + 1, piece[half:])
            del piece[half:]
            self._lasts.insert(at, piece[-1])
        self._lasts[-1] = self._pieces[-1][-1]

    def beginning(self, prefix: bytes) -> list[bytes]:
        """Return the keys that begin so."""
        found: list[bytes] = []
        for at in range(bisect_left(self._lasts, prefix), len(self._pieces)):
            piece = self._pieces[at]
            begin = end = 0 if found else bisect_left(piece, prefix)
            while end < len(piece) and piece[end].startswith(prefix):
                end += 1
            found += piece[begin:end]
            if end < len(piece):
                break
        return found

    def onward(self, least: bytes) -> Iterator[bytes]:
        """Go through the keys from this one on; none is added meanwhile."""
        for at in range(bisect_left(self._lasts, least), len(self._pieces)):
            piece = self._pieces[at]
            yield from piece[bisect_left(piece, least) :]


class Memtable:
    """Changes since a flush, the newest of each node and row."""

    def __init__(self) -> None:
        self.records: dict[bytes, bytes | None] = {}
        """The record, or None for what was deleted."""
        self.size = 0
        """Bytes of memory, about."""
        # Nodes that may stand below, in LMDB or the memtable before. Others can be forgotten.
        self._known_below: set[bytes] = set()
        # Paths that were put or deleted, and do not stand in `_names` yet: few memtables are asked.
        self._unnamed: list[bytes] = []
        # By parent: the names that were put (True) or deleted (False).
        self._names: dict[bytes, dict[bytes, bool]] = {}
        # By table: the keys of its changed rows.
        self._rows: list[SortedKeys] = [SortedKeys() for _ in Table]

    def add_node(self, path: bytes, record: bytes) -> None:
        """Put a node that is not there, but may have been."""
        records = self.records
        before = len(records)
        records[path] = record
        self._note(path)
        self.size += len(record)
        if len(records) > before:
            self.size += ITEM_BYTES + len(path)

    def change_node(self, path: bytes, record: bytes | None) -> bool:
        """Put or delete a node; whether that was done before.

        If it was, no cache holds it.
        """
        old = self.records.get(path, MISSING)
        self.records[path] = record
        if record is not None:
            self.size += len(record)
        if old is MISSING:
            self.size += ITEM_BYTES + len(path)
            self._note(path)
            self._known_below.add(path)
            return False
        self.size -= len(old) if old is not None else 0
        if (old is None) is not (record is None):
            self._note(path)
        return True

    def forget_node(self, path: bytes) -> bool:
        """Delete a node that was made since the flush, as a lock's; False when it is older."""
        record = self.records.get(path)
        if record is None or path in self._known_below:
            return False
        del self.records[path]
        self._note(path)
        self.size -= ITEM_BYTES + len(record) - _TRACE_BYTES
        return True

    def change_row(self, table: Table, row: bytes, value: bytes | None) -> bool:
        """Likewise a row; `row` is its key behind the table's prefix."""
        old = self.records.get(row, MISSING)
        self.records[row] = value
        if value is not None:
            self.size += len(value)
        if old is MISSING:
            self.size += ITEM_BYTES + len(row)
            self._rows[table].add(row)
            return False
        self.size -= len(old) if old is not None else 0
        return True

    def names_changed(self, parent: bytes) -> dict[bytes, bool]:
        """Return the names below a parent (the root is b"") that were put or deleted."""
        self._name()
        return self._names.get(parent, _NO_NAMES)

    def rows_changed(self, table: Table, prefix: bytes) -> list[bytes]:
        """Return the changed rows of a table whose keys begin so, sorted."""
        return self._rows[table].beginning(prefix)

    def rows_onward(
        self, table: Table, prefix: bytes, least: bytes
    ) -> Iterator[tuple[bytes, bytes | None]]:
        """Go through those rows from one on, one by one, with their values."""
        for row in self._rows[table].onward(least):
            if not row.startswith(prefix):
                return
            yield row, self.records[row]

    def _note(self, path: bytes) -> None:
        self._unnamed.append(path)
        if len(self._unnamed) > UNNAMED_MAX:
            self._name()

    def _name(self) -> None:
        """Enter the paths of the last changes under their parents."""
        for path in self._unnamed:
            parent, _, name = path.rpartition(b"/")
            if name:  # the root is nobody's child
                names = self._names.get(parent)
                if names is None:
                    names = self._names[parent] = {}
                    self.size += ITEM_BYTES + len(parent)
                names[name] = self.records.get(path) is not None
        self._unnamed.clear()


_NO_NAMES: Final[dict[bytes, bool]] = {}


class RecordCache:
    """Records read from LMDB, in two generations; bounded in bytes, each to half of it.

    What is used while it is in the old generation moves to the young one. When the young one is
    full it becomes the old one, and what was not used since is forgotten.
    """

    def __init__(self, bytes_max: int) -> None:
        self.young: dict[bytes, bytes | None] = {}
        """Looked into first, by the reader itself: most reads end there."""
        self._old: dict[bytes, bytes | None] = {}
        self._bytes_max = bytes_max
        self._young_bytes = 0

    def promoted(self, key: bytes) -> bytes | Missing | None:
        """Return what the old generation has, and make it young."""
        record = self._old.get(key, MISSING)
        if record is not MISSING:
            del self._old[key]
            self.add(key, record)
        return record

    def add(self, key: bytes, record: bytes | None) -> None:
        """Remember what was read; None that there is nothing."""
        self.young[key] = record
        self._young_bytes += ITEM_BYTES + len(key) + (len(record) if record is not None else 0)
        if self._young_bytes * 2 > self._bytes_max:
            self._old = self.young
            self.young = {}
            self._young_bytes = 0

    def forget(self, key: bytes) -> None:
        """Drop what has become stale."""
        self.young.pop(key, None)
        self._old.pop(key, None)
