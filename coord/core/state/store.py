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

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator
from enum import IntEnum
from itertools import islice
from typing import Final

from mypy_extensions import mypyc_attr


class Table(IntEnum):
    """The tables of rows beside the tree; keys have at most 204 bytes."""

    META = 0  # the state row, the genesis settings, the path key
    SESSIONS = 1  # session id -> attachment, timeout, whereabouts and logins
    EPHEMERALS = 2  # session id + hash of the parent + name -> path
    ORIGINS = 3  # replica id -> process start and number of its last applied write
    REAPABLE = 4  # due time + hash of the parent + name -> path
    DESCENDANTS = 5  # path (hashed when long) -> number of descendants below the children
    ENDING = 6  # id of an ended session -> key of its last deleted ephemeral znode
    UNCOUNTED = 7  # path of a quota still to be counted (hashed when long) -> its zxid, path
    ACCESS = 8  # a user's name -> its passwords; hash of grantee and path -> a grant
    FORGOTTEN = 9  # zxid -> a mark of `coord history forget`
    RESERVATIONS = 10  # owner -> a reservation
    TIMERS = 11  # kind + zxid or due time + owner of a reservation -> nothing


PATH_KEY: Final = b"path_key"
"""Key of the META row that holds the secret for hashing paths, after 4 bytes of checksum."""


class SumCheck(IntEnum):
    """Whether the checksums of a store's records add up to its digest. Replicas exchange this."""

    UNKNOWN = 0  # a store in memory, or an older release
    PENDING = 1
    RIGHT = 2
    WRONG = 3  # the tree is *stale*: a disk has dropped a write, and left an older page


@mypyc_attr(allow_interpreted_subclasses=True)
class Listing:
    """A snapshot of many short values, to be read a few at a time.

    The reader must close it soon: until then, the tree's file cannot reuse pages.
    """

    def __init__(self, values: Iterable[bytes], on_close: Callable[[], None] | None = None) -> None:
        self._values = iter(values)
        self._on_close = on_close

    def take(self, count: int) -> list[bytes]:
        """Return at most `count` further values; none at the end."""
        return list(islice(self._values, count))

    def close(self) -> None:
        """Release the snapshot; may be repeated."""
        on_close = self._on_close
        self._on_close = None
        if on_close is not None:
            on_close()


@mypyc_attr(allow_interpreted_subclasses=True)
class TreeMoment(ABC):
    """A snapshot of all znodes. Like a `Listing`, it must be closed soon."""

    @abstractmethod
    def get(self, path: bytes) -> bytes | None:
        """Return what `Store.get` returned at that moment."""

    @abstractmethod
    def listing(self, path: bytes) -> Listing:
        """Return what `Store.listing` returned at that moment."""

    @abstractmethod
    def close(self) -> None:
        """Release the snapshot."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Store(ABC):
    """The tree as path -> record, and some tables of small rows."""

    @abstractmethod
    def get(self, path: bytes) -> bytes | None:
        """Return the record of a znode, or None when it does not exist."""

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:  # noqa: ARG002 - may be useful
        """Whether a znode does not exist. The caller has split its path at the last `/`."""
        return self.get(path) is None

    def lags(self) -> bool:
        """Whether changes come faster than checkpoints write them. Background work should wait."""
        return False

    def sum_check(self) -> SumCheck:
        """Whether the stored records added up to the digest when they were last all read."""
        return SumCheck.UNKNOWN

    def may_be_stale(self) -> bool:
        """Whether records may contradict each other, so that an index lists a missing znode."""
        return self.sum_check() in (SumCheck.PENDING, SumCheck.WRONG)

    def add(self, path: bytes, record: bytes) -> None:
        """Create a znode that does not exist. Its parent exists."""
        self.put(path, record)

    @abstractmethod
    def put(self, path: bytes, record: bytes) -> None:
        """Create a znode as `add` does, or replace its record."""

    def restore(self, path: bytes, record: bytes | None) -> None:
        """Roll a znode back to its earlier record. None means that it did not exist."""
        if record is None:
            self.delete(path)
        else:
            self.put(path, record)

    @abstractmethod
    def delete(self, path: bytes) -> None:
        """Remove a znode that exists and has no children."""

    @abstractmethod
    def children(self, path: bytes) -> list[bytes]:
        """Return the names of all children, in any order."""

    def cached_children(self, path: bytes, count: int) -> list[bytes] | None:  # noqa: ARG002
        """Return `children` of a znode that has `count`, if that is quick; else None."""
        return None

    @abstractmethod
    def listing(self, path: bytes) -> Listing:
        """Return a snapshot of `children`, to be read a few at a time."""

    @abstractmethod
    def moment(self) -> TreeMoment:
        """Return a snapshot of all znodes. This may take a few milliseconds."""

    @abstractmethod
    def subtree(self, path: bytes) -> Generator[bytes | None]:
        """Yield the records at and below a path other than the root, in any order.

        The first step takes a snapshot. None stands for a skipped item, so that no step is long.
        The caller must close the generator.
        """

    @abstractmethod
    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        """Return a snapshot of the values of `rows`, in any order."""

    @abstractmethod
    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""

    def add_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create a row that does not exist."""
        self.put_row(table, key, value)

    @abstractmethod
    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""

    @abstractmethod
    def delete_row(self, table: Table, key: bytes) -> None:
        """Remove a row that exists."""

    def restore_row(self, table: Table, key: bytes, value: bytes | None) -> None:
        """Like `restore`, for a row."""
        if value is None:
            self.delete_row(table, key)
        else:
            self.put_row(table, key, value)

    @abstractmethod
    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows whose keys begin with the prefix, sorted by key.

        Keys below `least` are skipped at no cost. The caller changes nothing while it iterates.
        """
