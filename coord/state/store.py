"""Where the state of a replica is kept: what storage implements and tests fake.

Rules

1. Keys and values are bytes, and immutable: what `get` and `row` return never changes.
2. There are no transactions here. Everything that one entry of the log changes is put between two
   calls of `StateMachine.apply`; a store may take its own snapshot only between them.
3. The first thing ever put into an empty store is the row (META, PATH_KEY). A store that hashes
   paths takes its key from there; no node is put or read before it.
4. A node's parent is put before the node and deleted after it, so `children` needs no scan of
   what lies deeper. `put` of a path that is there replaces its record.
5. Every path begins with `/`: who asks for what a client sent has looked. Other paths could meet
   the keys of rows in a store that keeps both in one space.
"""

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
    DESCENDANTS = 5  # path (hashed when long) -> how many descendants lie deeper than the children
    ENDING = 6  # id of a session that is over -> key of the last of its ephemerals that was deleted
    UNCOUNTED = 7  # path (hashed when long) -> zxid at which its quota began, path


PATH_KEY: Final = b"path_key"
"""Key of the META row whose value, after its 4 bytes of checksum, keys the hash of paths."""


class Listing(Protocol):
    """Many short values as they were at one moment, to be taken over time. Close it in the end."""

    def take(self, count: int) -> list[bytes]:
        """Return the next ones, at most `count`; none when there are no more."""
        ...

    def close(self) -> None:
        """Let go of that moment; may be repeated."""
        ...


@mypyc_attr(allow_interpreted_subclasses=True)
class Store(ABC):
    """The tree as path -> record, and some tables of small rows."""

    @abstractmethod
    def get(self, path: bytes) -> bytes | None:
        """Return the record of a node, or None when it does not exist."""
        raise NotImplementedError

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:  # noqa: ARG002 - may be useful
        """Whether a node does not exist; `parent` and `name`: before and behind its last `/`."""
        return self.get(path) is None

    def lags(self) -> bool:
        """Whether changes come faster than they are flushed: what can wait should."""
        return False

    @abstractmethod
    def add(self, path: bytes, record: bytes) -> None:
        """Create a node that does not exist; its parent does, unless it is the root `/`."""

    @abstractmethod
    def put(self, path: bytes, record: bytes) -> None:
        """Create a node as `add` does, or replace its record."""

    @abstractmethod
    def delete(self, path: bytes) -> None:
        """Remove a node that exists and has no children."""

    @abstractmethod
    def children(self, path: bytes) -> list[bytes]:
        """Return the names (not paths) of a node's children, all of them, in any order."""
        raise NotImplementedError

    @abstractmethod
    def listing(self, path: bytes) -> Listing:
        """Return the names that `children` returns now, for who cannot wait for all at once."""
        raise NotImplementedError

    @abstractmethod
    def subtree(self, path: bytes) -> Generator[bytes | None, None, None]:
        """Go through the records at and below a path other than the root, in any order.

        They are those of the moment of the first step, whatever changes later. None stands for
        something that was passed over, so that no step is long. Close the generator in the end.
        """
        raise NotImplementedError

    @abstractmethod
    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        """Likewise the values that `rows` returns now, in any order."""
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
        """Go through the rows whose keys begin with the prefix, in the order of their keys.

        Keys below `least` are left out, and cost nothing. Nothing is put or deleted while an
        iterator is in use.
        """
        raise NotImplementedError


class UndoLog(Store):
    """Passes everything on to a store and keeps what undoes it: for a multi, and nothing else."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._undo: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        # Only the oldest record of a node is kept: a multi may change a large one in each part.
        self._kept: set[bytes] = set()
        self.kept_bytes = 0
        """Of the records that would be put back."""

    def keep(self, undo: Callable[..., None], *arguments: Any) -> None:
        """Keep what undoes a change that was made outside the store."""
        self._undo.append((undo, arguments))

    def roll_back(self) -> None:
        """Undo all of it, the last change first."""
        while self._undo:
            undo, arguments = self._undo.pop()
            undo(*arguments)

    def get(self, path: bytes) -> bytes | None:
        """Return the record of a node, or None when it does not exist."""
        return self._store.get(path)

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:
        """Whether a node does not exist."""
        return self._store.lacks(path, parent, name)

    def children(self, path: bytes) -> list[bytes]:
        """Return the names of a node's children."""
        return self._store.children(path)

    def listing(self, path: bytes) -> Listing:
        """Return the names that `children` returns now."""
        return self._store.listing(path)

    def subtree(self, path: bytes) -> Generator[bytes | None, None, None]:
        """Go through the records at and below a path."""
        return self._store.subtree(path)

    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        """Return the values that `rows` returns now."""
        return self._store.row_listing(table, prefix)

    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""
        return self._store.row(table, key)

    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Go through the rows whose keys begin with the prefix, in the order of their keys."""
        return self._store.rows(table, prefix, least)

    def add(self, path: bytes, record: bytes) -> None:
        """Create a node that does not exist."""
        self._undo.append((self._store.delete, (path,)))
        self._store.add(path, record)

    def put(self, path: bytes, record: bytes) -> None:
        """Create a node or replace its record."""
        old = self.get(path)
        if old is None:
            self._undo.append((self._store.delete, (path,)))
        elif path not in self._kept:
            self._kept.add(path)
            self.kept_bytes += len(old)
            self._undo.append((self._store.put, (path, old)))
        self._store.put(path, record)

    def delete(self, path: bytes) -> None:
        """Remove a node that exists and has no children."""
        old = self.get(path)
        assert old is not None, path
        self.kept_bytes += len(old)
        self._undo.append((self._store.put, (path, old)))
        self._store.delete(path)

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""
        old = self.row(table, key)
        if old is None:
            self._undo.append((self._store.delete_row, (table, key)))
        else:
            self._undo.append((self._store.put_row, (table, key, old)))
        self._store.put_row(table, key, value)

    def delete_row(self, table: Table, key: bytes) -> None:
        """Remove a row that exists."""
        self._undo.append((self._store.put_row, (table, key, self.row(table, key))))
        self._store.delete_row(table, key)
