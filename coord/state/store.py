"""The interface between the state machine and the storage of its state.

Rules

1. Keys and values are immutable bytes.
2. A store has no transactions. It may take a snapshot only between two calls of
   `StateMachine.apply`.
3. The first put into an empty store is the row (META, PATH_KEY), and no znode is read before it. A
   store that hashes paths takes its key from that row.
4. A parent is put before its children and deleted after them, so `children` need not scan deeper.
5. Every path begins with `/`; the caller checks a path that a client sent. Other paths could
   collide with the keys of rows.
"""

# ruff: noqa: D102  (the base class describes the methods)

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterator
from enum import IntEnum
from typing import Any, Final, Protocol

from mypy_extensions import mypyc_attr


class Table(IntEnum):
    """The tables of rows beside the tree; keys have at most 200 bytes."""

    META = 0  # the state row, the genesis settings, the path key
    SESSIONS = 1  # session id -> attachment, timeout
    EPHEMERALS = 2  # session id + hash of the path -> path
    ORIGINS = 3  # replica id -> its last applied start and number
    REAPABLE = 4  # due time + hash of the path -> path
    DESCENDANTS = 5  # path (hashed when long) -> number of descendants below the children
    ENDING = 6  # id of an ended session -> key of its last deleted ephemeral znode
    UNCOUNTED = 7  # path (hashed when long) -> zxid at which its quota began, path


PATH_KEY: Final = b"path_key"
"""Key of the META row whose value, after its 4 bytes of checksum, keys the hash of paths."""


class Listing(Protocol):
    """A snapshot of many short values, to be read in slices. The reader must close it."""

    def take(self, count: int) -> list[bytes]:
        """Return at most `count` further values; none at the end."""
        ...

    def close(self) -> None:
        """Release the snapshot. May be called again."""
        ...


@mypyc_attr(allow_interpreted_subclasses=True)
class Store(ABC):
    """The tree as path -> record, and some tables of small rows."""

    @abstractmethod
    def get(self, path: bytes) -> bytes | None:
        """Return the record of a node, or None when it does not exist."""
        raise NotImplementedError

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:  # noqa: ARG002 - may be useful
        """Whether a znode does not exist. The caller has split its path at the last `/`."""
        return self.get(path) is None

    def lags(self) -> bool:
        """Whether changes come faster than checkpoints write them. Background work should wait."""
        return False

    @abstractmethod
    def add(self, path: bytes, record: bytes) -> None:
        """Create a znode that does not exist. Its parent exists."""

    @abstractmethod
    def put(self, path: bytes, record: bytes) -> None:
        """Create a node as `add` does, or replace its record."""

    @abstractmethod
    def delete(self, path: bytes) -> None:
        """Remove a node that exists and has no children."""

    @abstractmethod
    def children(self, path: bytes) -> list[bytes]:
        """Return the names of all children, in any order."""
        raise NotImplementedError

    @abstractmethod
    def listing(self, path: bytes) -> Listing:
        """Return a snapshot of `children`, to be read in slices."""
        raise NotImplementedError

    @abstractmethod
    def subtree(self, path: bytes) -> Generator[bytes | None, None, None]:
        """Yield the records at and below a path other than the root, in any order.

        The first step takes a snapshot. None stands for a skipped item, so that no step is long.
        The caller must close the generator.
        """
        raise NotImplementedError

    @abstractmethod
    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        """Return a snapshot of the values of `rows`, in any order."""
        raise NotImplementedError

    @abstractmethod
    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""
        raise NotImplementedError

    @abstractmethod
    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""

    @abstractmethod
    def delete_row(self, table: Table, key: bytes) -> None:
        """Remove a row that exists."""

    @abstractmethod
    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows whose keys begin with the prefix, sorted by key.

        Keys below `least` are skipped at no cost. The caller changes nothing while it iterates.
        """
        raise NotImplementedError


class UndoLog(Store):
    """Forwards a multi's changes to a store, and records how to undo them."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._undo: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        # Keep only the oldest record of a znode: each part of a multi may replace a large one.
        self._kept: set[bytes] = set()
        self.kept_bytes = 0
        """The size of the records that a rollback would restore."""

    def keep(self, undo: Callable[..., None], *arguments: Any) -> None:
        """Record how to undo a change outside the store."""
        self._undo.append((undo, arguments))

    def roll_back(self) -> None:
        """Undo all changes, the last one first."""
        while self._undo:
            undo, arguments = self._undo.pop()
            undo(*arguments)

    def get(self, path: bytes) -> bytes | None:
        return self._store.get(path)

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:
        return self._store.lacks(path, parent, name)

    def children(self, path: bytes) -> list[bytes]:
        return self._store.children(path)

    def listing(self, path: bytes) -> Listing:
        return self._store.listing(path)

    def subtree(self, path: bytes) -> Generator[bytes | None, None, None]:
        return self._store.subtree(path)

    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        return self._store.row_listing(table, prefix)

    def row(self, table: Table, key: bytes) -> bytes | None:
        return self._store.row(table, key)

    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._store.rows(table, prefix, least)

    def add(self, path: bytes, record: bytes) -> None:
        self._undo.append((self._store.delete, (path,)))
        self._store.add(path, record)

    def put(self, path: bytes, record: bytes) -> None:
        old = self.get(path)
        if old is None:
            self._undo.append((self._store.delete, (path,)))
        elif path not in self._kept:
            self._kept.add(path)
            self.kept_bytes += len(old)
            self._undo.append((self._store.put, (path, old)))
        self._store.put(path, record)

    def delete(self, path: bytes) -> None:
        old = self.get(path)
        assert old is not None, path
        self.kept_bytes += len(old)
        self._undo.append((self._store.put, (path, old)))
        self._store.delete(path)

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        old = self.row(table, key)
        if old is None:
            self._undo.append((self._store.delete_row, (table, key)))
        else:
            self._undo.append((self._store.put_row, (table, key, old)))
        self._store.put_row(table, key, value)

    def delete_row(self, table: Table, key: bytes) -> None:
        self._undo.append((self._store.put_row, (table, key, self.row(table, key))))
        self._store.delete_row(table, key)
