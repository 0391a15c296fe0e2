"""The tree's part in memory: memtables with recent changes, and a cache of what was read.

A memtable collects changes until a checkpoint writes them to LMDB; meanwhile it is *frozen*, and a
new one takes over. Znodes and the rows of other tables, such as sessions, share one key space here.
A path begins with `/` (47), and a row's key with its table's number (0 to 7).
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from enum import Enum
from typing import Final

from coord.core.state.paths import last_slash
from coord.core.state.store import Table

TABLE_PREFIXES: Final = tuple(bytes([table]) for table in Table)
"""What the keys of a table's rows begin with here and in LMDB."""

PIECE_KEYS_MAX: Final = 1000
"""The most keys in one piece of `SortedKeys`; an insert moves half of them on average."""
UNNAMED_MAX: Final = 32_000
"""At most so many changed paths wait to be grouped by parent, which takes a listing 15 ms."""
UNSORTED_MAX: Final = 4000
"""At most so many new rows of a table wait to be sorted, which takes 4 ms."""
ITEM_BYTES: Final = 220
"""The memory of one record beside its key and bytes: two object headers and a dictionary slot."""
_TRACE_BYTES: Final = 50
"""The most memory that a forgotten or reverted znode leaves in use, beside the path."""


class Missing(Enum):
    """A key that is not in memory. None, by contrast, means that the key does not exist."""

    MISSING = "missing"


MISSING: Final = Missing.MISSING


class SortedKeys:
    """A sorted list of keys, kept in short pieces so that an insert moves few of them.

    With one long list, deleting 100,000 ephemeral znodes at once would take seconds.
    """

    def __init__(self) -> None:
        self._pieces: list[list[bytes]] = []
        """No piece is empty."""
        self._lasts: list[bytes] = []

    def add(self, key: bytes) -> None:
        """Insert a new key."""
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

    def remove(self, key: bytes) -> None:
        """Remove a key that is there."""
        at = bisect_left(self._lasts, key)
        piece = self._pieces[at]
        del piece[bisect_left(piece, key)]
        if piece:
            self._lasts[at] = piece[-1]
        else:
            del self._pieces[at]
            del self._lasts[at]

    def onward(self, least: bytes) -> Iterator[bytes]:
        """Yield the keys from `least` on. No key may be added meanwhile."""
        for at in range(bisect_left(self._lasts, least), len(self._pieces)):
            piece = self._pieces[at]
            yield from piece[bisect_left(piece, least) :]


class Memtable:
    """The newest change of each znode and row since a checkpoint began."""

    def __init__(self) -> None:
        self.records: dict[bytes, bytes | None] = {}
        """None marks a deletion."""
        self.size = 0
        """The approximate memory use, in bytes."""
        # Znodes that LMDB or the frozen memtable may have. Only their deletion must be recorded.
        self._known_below: set[bytes] = set()
        # Changed paths that are not in `_names` yet; most memtables are never asked for names.
        self._unnamed: list[bytes] = []
        # By parent: the names that were put (True) or deleted (False).
        self._names: dict[bytes, dict[bytes, bool]] = {}
        # By table: the keys of its changed rows.
        self._rows: list[SortedKeys] = [SortedKeys() for _ in Table]
        # By table: new rows that are not in `_rows` yet. Those of a lock are deleted before that.
        self._unsorted: list[dict[bytes, None]] = [{} for _ in Table]

    def add_node(self, path: bytes, record: bytes) -> None:
        """Put a znode that does not exist, though it may have been deleted here."""
        records = self.records
        before = len(records)
        records[path] = record
        self._note(path)
        self.size += len(record)
        if len(records) > before:
            self.size += ITEM_BYTES + len(path)

    def change_node(self, path: bytes, record: bytes | None) -> bool:
        """Put or delete a znode; return True if it had changed before, and so is in no cache."""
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
        """Forget a znode that was created in this memtable; return False for any other."""
        record = self.records.get(path)
        if record is None or path in self._known_below:
            return False
        del self.records[path]
        self._note(path)
        self.size -= ITEM_BYTES + len(record) - _TRACE_BYTES
        return True

    def revert_node(self, path: bytes) -> None:
        """Drop a znode's change, if any, so that its older record counts again."""
        if path in self.records:
            self.size -= ITEM_BYTES + len(self.records.pop(path) or b"") - _TRACE_BYTES
            self._known_below.discard(path)
            self._note(path)

    def add_row(self, table: Table, row: bytes, value: bytes) -> None:
        """Put a row that does not exist, though it may have been deleted here."""
        if row in self.records:
            self.change_row(table, row, value)
            return
        self.records[row] = value
        self.size += ITEM_BYTES + len(row) + len(value)
        unsorted = self._unsorted[table]
        unsorted[row] = None
        if len(unsorted) > UNSORTED_MAX:
            self._sort(table)

    def forget_row(self, table: Table, row: bytes) -> bool:
        """Forget a row that was added lately; return False for any other."""
        unsorted = self._unsorted[table]
        if row not in unsorted:
            return False
        del unsorted[row]
        self.size -= ITEM_BYTES + len(row) + len(self.records.pop(row) or b"")
        return True

    def revert_row(self, table: Table, row: bytes) -> None:
        """Like `revert_node`, for a row."""
        if row in self.records and not self.forget_row(table, row):
            self.size -= ITEM_BYTES + len(row) + len(self.records.pop(row) or b"")
            self._rows[table].remove(row)

    def change_row(self, table: Table, row: bytes, value: bytes | None) -> bool:
        """Like `change_node`, for a row. `row` includes the table's prefix."""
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

    def copy_of_nodes(self) -> Memtable:
        """Return a copy that answers `records` and `names_changed` as this memtable does now."""
        copy = Memtable()
        copy.records = self.records.copy()
        self._name()
        copy._names = {parent: names.copy() for parent, names in self._names.items()}
        return copy

    def rows_onward(
        self, table: Table, prefix: bytes, least: bytes
    ) -> Iterator[tuple[bytes, bytes | None]]:
        """Yield the changed rows with this prefix and their values, from `least` on."""
        self._sort(table)
        for row in self._rows[table].onward(least):
            if not row.startswith(prefix):
                return
            yield row, self.records[row]

    def _sort(self, table: Table) -> None:
        unsorted, keys = self._unsorted[table], self._rows[table]
        for row in unsorted:
            keys.add(row)
        unsorted.clear()

    def _note(self, path: bytes) -> None:
        self._unnamed.append(path)
        if len(self._unnamed) > UNNAMED_MAX:
            self._name()

    def _name(self) -> None:
        for path in self._unnamed:
            cut = last_slash(path)
            parent, name = path[:cut], path[cut + 1 :]
            if name:  # the root is nobody's child
                names = self._names.get(parent)
                if names is None:
                    names = self._names[parent] = {}
                    self.size += ITEM_BYTES + len(parent)
                record = self.records.get(path, MISSING)
                if record is MISSING:  # forgotten; else a lock's listing meets all past contenders
                    names.pop(name, None)
                else:
                    names[name] = record is not None
        self._unnamed.clear()


_NO_NAMES: Final[dict[bytes, bool]] = {}


class RecordCache:
    """Caches records read from LMDB, in two generations of half the size limit each.

    A hit in the old generation moves the record to the young one. When the young generation is
    full, it replaces the old one.
    """

    def __init__(self, bytes_max: int) -> None:
        self.young: dict[bytes, bytes | None] = {}
        """Readers look here directly, because most reads end here."""
        self._old: dict[bytes, bytes | None] = {}
        self._bytes_max = bytes_max
        self._young_bytes = 0

    def promoted(self, key: bytes) -> bytes | Missing | None:
        """Move a record from the old generation to the young one, and return it."""
        record = self._old.get(key, MISSING)
        if record is not MISSING:
            del self._old[key]
            self.add(key, record)
        return record

    def add(self, key: bytes, record: bytes | None) -> None:
        """Cache a record; None caches that there is none."""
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
