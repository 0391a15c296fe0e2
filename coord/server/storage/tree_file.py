"""The layout of the tree in LMDB, and reads of key ranges.

    nodes     hash of the parent's path, 16 bytes | 0 | name                 -> record
              hash of the parent's path, 16 bytes | 1 | hash of the name, 32 -> length, name, record
    rows      table | key                                                    -> value
    journal   number of a piece: see `checkpoint`                            -> piece
    state     `point`; and `journal`, the number of pieces, while a journal is being merged

These are the file's four databases. `point` is the last entry that the file contains. The journal
holds a large checkpoint's changes until they are merged into `nodes` and `rows`. Every value has a
checksum. LMDB's keys have at most 511 bytes, so names over 494 bytes use the second form. The
children of a znode are one key range. The root and its children have the empty path as their
parent, and the root has the empty name.

The hashes are keyed, so a client cannot choose paths that collide.
"""

import mmap
import struct
from collections.abc import Generator, Iterator
from hashlib import blake2b
from pathlib import Path
from struct import Struct
from typing import Any, Final

import lmdb

from coord.base.frozen import frozen
from coord.base.host.files import is_there
from coord.core.consensus.log import ORIGIN, LogPosition
from coord.core.state.record import HEAD_AT, checksum_of
from coord.core.state.store import Listing, Table
from coord.core.state.tree import STATE_KEY, counts_in
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_environment import DATA, Database, Environment, Transaction, reading
from coord.server.storage.lmdb_pages import Broken, PageChecker, Scrub, meta_pages
from coord.server.storage.log_format import POINT, packed_point
from coord.server.storage.memtable import ITEM_BYTES

DATABASES: Final = {b"nodes": True, b"rows": True, b"journal": True, b"state": True}
"""The databases of a tree, and whether all their values have a checksum to be checked."""
STATE_ROW: Final = bytes([Table.META]) + STATE_KEY
"""The key of the row with the tree's counters."""
NAME_MAX: Final = 494
"""The longest name that a key holds unhashed."""
_NAME_AT: Final = 17
TAG_AT: Final = 16
"""Where a key says whether it has the name itself (0) or only its hash (1)."""
_PLAIN: Final = b"\0"
_HASHED: Final = b"\1"
_LENGTH: Final = Struct("<I")
_PREFIXES_MAX: Final = 4096
"""How many parents' hashes are cached, in about 1 MB. A full cache is cleared."""
_PREFIXES_BYTES_MAX: Final = 1 << 20


class PathKeys:
    """Turns paths into LMDB keys, under one secret."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret[: blake2b.MAX_KEY_SIZE]
        self._prefixes: dict[bytes, bytes] = {}
        self._prefixes_bytes = 0

    def key_of(self, path: bytes) -> bytes:
        """Return the key of a znode."""
        parent, _, name = path.rpartition(b"/")
        return self.key_below(self.prefix_below(parent), name)

    def key_below(self, prefix: bytes, name: bytes) -> bytes:
        """Return the key of a znode, given its parent's `prefix_below`."""
        if len(name) <= NAME_MAX:
            return prefix + name
        return prefix[:-1] + _HASHED + blake2b(name, digest_size=32, key=self._secret).digest()

    def prefix_below(self, parent: bytes) -> bytes:
        """Return the key prefix of a parent's children with unhashed names."""
        return self._prefixes.get(parent) or self._add_prefix(parent)

    def prefixes_below(self, parent: bytes) -> tuple[bytes, bytes]:
        """Return both key prefixes of a parent's children: for unhashed and for hashed names."""
        prefix = self.prefix_below(parent)
        return prefix, prefix[:-1] + _HASHED

    def _add_prefix(self, parent: bytes) -> bytes:
        self._prefixes_bytes += len(parent)
        if len(self._prefixes) >= _PREFIXES_MAX or self._prefixes_bytes > _PREFIXES_BYTES_MAX:
            self._prefixes.clear()
            self._prefixes_bytes = len(parent)
        prefix = blake2b(parent, digest_size=16, key=self._secret).digest() + _PLAIN
        self._prefixes[parent] = prefix
        return prefix


def value_of(name: bytes, record: bytes) -> bytes:
    """Return the value to store under a znode's key."""
    return record if len(name) <= NAME_MAX else _LENGTH.pack(len(name)) + name + record


def record_in(key: bytes, value: bytes) -> bytes:
    """Return the record in a znode's value, whichever form its key has."""
    return value[_LENGTH.size + _LENGTH.unpack_from(value)[0] :] if key[TAG_AT] else value


def _name_in(value: bytes) -> bytes:
    return value[_LENGTH.size : _LENGTH.size + _LENGTH.unpack_from(value)[0]]


@frozen
class Checkpoint:
    """The entry that a tree's file has reached, and the encoded configuration there (or b"")."""

    position: LogPosition = ORIGIN
    configuration: bytes = b""

    def encode(self) -> bytes:
        """Return the stored form."""
        return packed_point(self.position) + self.configuration

    @classmethod
    def decode(cls, data: bytes) -> Checkpoint:
        """Decode the stored form."""
        return cls(LogPosition(*POINT.unpack_from(data)), data[POINT.size :])


def checkpoint_in(tree: Path) -> Checkpoint | None:
    """Return the checkpoint in a tree's folder, without writing; None if it has no readable one."""
    file = tree / DATA
    if not is_there(file) or not file.stat().st_size:
        return None
    with file.open("rb") as opened:
        data = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
    try:
        pages = PageChecker(data, meta_pages(data)[1])
        state = {item.key: item for item in pages.items(pages.trees(DATABASES)[b"state"])}
        return Checkpoint.decode(pages.check_value(state[b"point"])[:-4])
    except Broken, KeyError, struct.error:
        return None
    finally:
        data.close()


class RecordSum:
    """Adds up a tree's records, for the scrub, for snapshots and for backups.

    Each record begins with its term of the digest. The state row holds the sum of all other terms,
    which a replica only ever adjusts. So an outdated record leaves an excess, and overwriting
    the record does not change that excess.
    """

    def __init__(self) -> None:
        self.total = 0
        """The digest of the records so far."""
        self._state = b""

    def add(self, database: bytes, key: bytes, stored: bytes) -> None:
        """Add a stored value, if it is a znode or a row."""
        if database == b"nodes":
            record = record_in(key, stored) if len(key) > TAG_AT else b""
            if len(record) < HEAD_AT:  # the outdated page was one of another database
                raise DamagedTree(
                    f"the tree is damaged: its key {key.hex()} is not that of a znode; check the"
                    " disk"
                )
            self.total += checksum_of(record)
        elif database == b"rows":
            self.total += checksum_of(stored)
            if key == STATE_ROW:
                self._state = stored[:-4]

    def replace(self, name: bytes, old: bytes | None, new: bytes | None) -> None:
        """Apply a change from the journal. `name` is a path, or the key of a row."""
        self.total += int.from_bytes((new or b"")[:4]) - int.from_bytes((old or b"")[:4])
        if name == STATE_ROW:
            self._state = new or b""

    def excess(self) -> int:
        """Return by how much the records exceed the stored digest; 0 for a sound or empty tree."""
        state = self._state
        return self.total - checksum_of(state) - counts_in(state[4:]).sum if state else 0


class TreeFile:
    """The environment of one tree and its databases."""

    def __init__(self, environment: Environment, scrub: Scrub | None = None) -> None:
        self.environment = environment
        self.scrub = scrub
        """Checks each page before its use; None once all pages are checked."""
        self.excess = 0
        """`RecordSum.excess`, as the last scrub, snapshot or backup has found it."""
        self.keys = PathKeys(b"")  # replaced when the row PATH_KEY is put, before any znode
        self.nodes = environment.database(b"nodes")
        self.rows = environment.database(b"rows")
        self.journal = environment.database(b"journal")
        self.state = environment.database(b"state")
        self.reusable_bytes = 0
        """Bytes of free pages in the file, as of the last `count_free_pages`."""
        self.used_bytes = 0
        """Bytes of the pages with znodes and rows at that time, without the short-lived journal."""
        self.unused_readers: list[Transaction] = []
        """The read transactions of dropped views, which `end_unused_readers` has yet to end."""

    def count_free_pages(self) -> None:
        """Update both counts of bytes. `TreeView` says when that cannot block the loop."""
        databases = self.nodes, self.rows, self.journal, self.state
        with reading("tree", DamagedTree), self.environment.read() as transaction:
            self.reusable_bytes = self.environment.reusable_bytes(transaction, databases)
            self.used_bytes = self.environment.used_bytes(transaction, (self.nodes, self.rows))

    def end_unused_readers(self) -> None:
        """Let LMDB reuse their pages. `TreeView` says when that cannot block the loop."""
        while self.unused_readers:
            self.unused_readers.pop().abort()

    def put_state(self, transaction: Transaction, name: bytes, value: bytes) -> None:
        """Store a value in the database `state`."""
        transaction.put(name, with_checksum(name, value), db=self.state)

    def get_state(self, transaction: Transaction, name: bytes) -> bytes | None:
        """Return a value from the database `state`; None if it is missing."""
        stored = transaction.get(name, db=self.state)
        if stored is None:
            return None
        value = verified(name, stored)
        if value is None:
            raise DamagedTree(
                f"the record {name.decode()!r} of the tree is damaged; check the disk"
            )
        return value


class TreeView:
    """A read transaction: the tree at one checkpoint. The tree, transfers and listings share it.

    Beginning or ending it writes to LMDB's mapped lock file, which blocks on a frozen file system.
    LMDB's binding holds the GIL meanwhile, so that would stop the loop from any thread. The thread
    of checkpoints therefore does both right after it has begun or committed a write transaction.
    Those calls wait for the same file without the GIL.
    """

    def __init__(self, file: TreeFile) -> None:
        self.file = file
        self._transaction: Transaction | None = file.environment.read()
        self._holders = 1
        self.exports = 0
        """How many snapshots and backups read it. They may hold it for hours."""

    @property
    def is_held(self) -> bool:
        """Whether anybody still reads this view."""
        return self._holders > 0

    @property
    def transaction(self) -> Transaction:
        """The read transaction."""
        assert self._transaction is not None, "a bug in coord: a dropped view must not be read"
        return self._transaction

    def hold(self) -> TreeView:
        """Add a reference."""
        self._holders += 1
        return self

    def drop(self) -> None:
        """Drop a reference; after the last one, the next checkpoint ends the transaction."""
        self._holders -= 1
        if self._holders == 0:
            self.file.unused_readers.append(self.transaction)
            self._transaction = None  # freeing the object writes to the lock file too

    def listing(self, values: Generator[bytes]) -> Listing:
        """Return a listing of values that are read from this view, which it holds until closed."""

        def on_close() -> None:
            values.close()
            self.drop()

        self.hold()
        return Listing(values, on_close)

    def record(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None when it does not exist."""
        file = self.file
        key = file.keys.key_of(path)
        if file.scrub is not None:
            file.scrub.check_leaf(b"nodes", key)
        try:
            stored = self.transaction.get(key, None, file.nodes)
        except lmdb.Error as error:
            raise DamagedTree(f"the tree is damaged: {error}; check the disk") from error
        if stored is None:
            return None
        value = verified(key, stored)
        if value is None:
            raise DamagedTree(
                f"the stored record of the znode {shown(path)} is damaged; check the disk"
            )
        return record_in(key, value)

    def names(self, path: bytes, changed: dict[bytes, bool]) -> Generator[bytes]:
        """Yield the names of a znode's children. `changed` says which exist now and which don't."""
        plain, hashed = self.file.keys.prefixes_below(b"" if path == b"/" else path)
        key: bytes
        for key in self._scan(b"nodes", plain, values=False):
            name = key[_NAME_AT:]
            if name not in changed and name:  # the root's own key lies in its children's range
                yield name
        for key, stored in self._scan(b"nodes", hashed):
            name = _name_in(_verified_child(path, key, stored))
            if name not in changed:
                yield name
        for name, exists in changed.items():
            if exists:
                yield name

    def children(self, path: bytes) -> Generator[tuple[bytes, bytes]]:
        """Yield path and record of each child; `path` is not the root."""
        for key, stored in self._scan(b"nodes", self.file.keys.prefix_below(path)[:TAG_AT]):
            value = _verified_child(path, key, stored)
            name = _name_in(value) if key[TAG_AT] else key[_NAME_AT:]
            yield path + b"/" + name, record_in(key, value)

    def rows(self, prefix: bytes, least: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows with this prefix, from `least` on."""
        for row, stored in self._scan(b"rows", prefix, least):
            yield row, verified_row(row, stored)

    def values(self, prefix: bytes, changed: dict[bytes, bytes | None]) -> Generator[bytes]:
        """Yield the values of the rows with this prefix. `changed` holds newer ones."""
        for row, value in self.rows(prefix):
            if row not in changed:
                yield value
        for newer in changed.values():
            if newer is not None:
                yield newer

    def _scan(
        self, name: bytes, prefix: bytes, least: bytes = b"", *, values: bool = True
    ) -> Iterator[Any]:
        scrub, start = self.file.scrub, max(prefix, least)
        following = None if scrub is None else scrub.check_leaf(name, start)
        try:
            database = self.file.nodes if name == b"nodes" else self.file.rows
            with self.transaction.cursor(db=database) as cursor:
                found = cursor.iternext(values=values) if cursor.set_range(start) else iter(())  # type: ignore[call-overload,unused-ignore]
                for item in found if scrub is None else scrub.passing(name, following, found):
                    key: bytes = item[0] if values else item
                    if not key.startswith(prefix):
                        return
                    yield item
        except lmdb.Error as error:
            raise DamagedTree(f"the tree is damaged: {error}; check the disk") from error


_BYTES_MAX: Final = 1 << 20
"""Limits the memory of `NameBounds`: about 4,000 parents with short paths. The name that is cached
for each is not counted."""


class NameBounds:
    """Caches the greatest child name of each parent in LMDB, to save lookups of new names.

    Each create must check that its name is free, and names from a counter or a clock rise. One
    lookup of the greatest name answers for all higher names, until the next checkpoint.
    """

    def __init__(self, transaction: Transaction, database: Database) -> None:
        self.transaction = transaction
        self._database = database
        # By parent: no unhashed child has this name or a greater one.
        self._names: dict[bytes, bytes] = {}
        # Parents with one failed lookup, whose greatest name is not fetched yet.
        self._missed: set[bytes] = set()
        self._bytes = 0

    def excludes(self, parent: bytes, name: bytes) -> bool:
        """Tell whether it is known that no child has this unhashed name or a greater one."""
        end = self._names.get(parent)
        return end is not None and name >= end and len(name) <= NAME_MAX

    def note_miss(self, parent: bytes, keys: PathKeys) -> None:
        """Count a failed lookup of a child. A parent's second one fetches its greatest name."""
        if parent in self._missed:
            self._missed.remove(parent)
            self._names[parent] = self._find(parent, keys)
        elif parent not in self._names and self._bytes < _BYTES_MAX:
            self._missed.add(parent)
            self._bytes += ITEM_BYTES + len(parent)

    def _find(self, parent: bytes, keys: PathKeys) -> bytes:
        plain, hashed = keys.prefixes_below(parent)
        with self.transaction.cursor(db=self._database) as cursor:
            is_any = cursor.prev() if cursor.set_range(hashed) else cursor.last()
            last: bytes = cursor.key() if is_any else b""
        return last[len(plain) :] + b"\0" if last.startswith(plain) else b""


def _verified_child(parent: bytes, key: bytes, stored: bytes) -> bytes:
    value = verified(key, stored)
    if value is None:
        raise DamagedTree(
            f"the stored record of a child of the znode {shown(parent)} is damaged; check the disk"
        )
    return value


def verified_row(row: bytes, stored: bytes) -> bytes:
    """Return a row's value without its checksum; raises DamagedTree."""
    value = verified(row, stored)
    if value is None:
        raise DamagedTree(
            f"a row of the tree's table {Table(row[0]).name} is damaged; check the disk"
        )
    return value


def shown(path: bytes) -> str:
    """Return a path as people read it."""
    return repr(path.decode(errors="replace"))
