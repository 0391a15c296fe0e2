"""Writes a checkpoint: the tree's changes in memory (a memtable) go into LMDB atomically.

The event loop does the puts, a few at a time, and serves clients in between. Another thread only
begins and commits each transaction, because LMDB's binding releases the GIL around every put.
Measured for 20,000 znodes among 1,000,000, beside a busy loop (`python -m benchmarks storage`;
commits add 7 µs a znode to both):

    all puts in another thread       21 to 77 µs of CPU a znode, 1 to 17 s, pauses of 8 to 200 ms
    puts by the loop in slices       15 µs of CPU a znode, 0.3 to 0.5 s, no pause over 3 ms

LMDB requires one thread to begin and end a write transaction. The loop cannot commit and leave only
the flush to the thread: LMDB's meta page, which points to the new pages, could then reach the disk
first, and LMDB would trust it after a power cut.

A transaction keeps its changed pages in memory: 80 MB for 20,000 scattered znodes. Changes that
surely touch few pages, such as new children with rising names, are one transaction. Other changes
first go unsorted into a journal (6 MB), whose last commit makes the checkpoint durable. They are
then merged into the tree in bounded transactions, and the last one drops the journal. A start that
finds a complete journal merges it again. An incomplete journal is ignored, and the next checkpoint
drops it.

LMDB copies each page that it changes, and reuses the old page only when no reader can see it. The
tree usually reads the last checkpoint until this one is done, so that snapshots can begin at any
time. Each scattered delete then takes a new page. If the disk may lack room for that, the tree
reads the partly merged file instead, as it does after a start: see `save_room`.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from math import inf
from operator import itemgetter
from struct import Struct
from time import perf_counter
from typing import Any, Final

import attrs
import lmdb

from coord.base.frozen import frozen
from coord.core.state.paths import last_slash
from coord.core.state.store import Table
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_environment import Database, Transaction
from coord.server.storage.memtable import Memtable
from coord.server.storage.tree_file import (
    NAME_MAX,
    Checkpoint,
    NameBounds,
    PathKeys,
    TreeFile,
    TreeView,
    value_of,
)

Change = tuple[bytes, bytes | None]
"""A key or a child's name, and its new value; None deletes it."""

_SLASH: Final = b"/"[0]
_KEY: Final = itemgetter(0)
_PAGE_SHARE: Final = 2000
"""A 4 KiB page holds at least about this many bytes: it is half full after a split."""
_NODE_BYTES: Final = 40
"""What a record takes in a page beside its bytes and name: key prefix, checksum and headers."""
_COPIED_PAGES: Final = 2
"""A change copies its leaf, and may split that leaf or merge it with another."""
_PINNED_TRANSACTIONS: Final = 4
"""The pages of so many transactions are taken before LMDB reuses those that the first has freed."""


class SortedChanges:
    """Sorts the changes of a memtable into LMDB's key order, in short steps.

    Sorted puts touch each page once. Siblings are adjacent in LMDB and often arrive in order, so
    the changes are grouped into families by parent, and each family is sorted by itself.

    The generators yield None or an empty list after every `run` items, so the caller can pause.
    """

    def __init__(
        self, records: dict[bytes, bytes | None], keys: PathKeys, bounds: NameBounds, run: int
    ) -> None:
        """`bounds` describes the tree before the changes. Call `gather`, then `in_order` once."""
        self.records = records
        """The changes in the order they were made, by path or row key."""
        self._keys = keys
        self._bounds = bounds
        self._run = run
        self.pages_max = 0
        """An upper bound of the LMDB leaves that change; valid after `gather`."""
        self._bytes = 0
        self._rows: list[Change] = []
        # By parent: name and record of each changed child.
        self._families: dict[bytes, list[Change]] = {}

    def gather(self) -> Iterator[None]:
        """Group the changes, and compute `pages_max`.

        New children whose names sort after all stored siblings share pages. Any other change, or a
        name so long that its key is a hash, may touch and split a page of its own.
        """
        for items in slices(self.records.items(), self._run):
            self._group(items)
            yield
        self.pages_max += 2 * len(self._rows) + self._bytes // _PAGE_SHARE
        for families in slices(self._families.items(), self._run):
            for parent, family in families:
                is_behind = self._bounds.excludes(parent, min(family, key=_KEY)[0])
                self.pages_max += 3 if is_behind else 2 * len(family)
            yield

    @property
    def copied_pages_max(self) -> int:
        """The part of `pages_max` that the records' own bytes do not account for."""
        return self.pages_max - self._bytes // _PAGE_SHARE

    def in_order(self, turn: int) -> Iterator[tuple[list[Change], list[Change]]]:
        """Yield rows and znodes as LMDB stores them, about `turn` at a time."""
        for rows in _in_order(self._rows, self._run, turn):
            yield [(key, _stored(key, b"", value)) for key, value in rows], []
        for nodes in self._nodes(turn):
            yield [], nodes

    def _group(self, items: list[Change]) -> None:
        families = self._families
        below, family = b"/", None  # the last change's family is usually the next one's too
        size = 0
        for path, record in items:
            if record is not None:
                size += len(record)
            if path[0] != _SLASH:
                self._rows.append((path, record))
                continue
            cut = last_slash(path)
            name = path[cut + 1 :]
            size += len(name) + _NODE_BYTES
            if len(name) > NAME_MAX:
                self.pages_max += 2
            if family is None or len(below) != cut + 1 or not path.startswith(below):
                below, parent = path[: cut + 1], path[:cut]
                family = families.get(parent)
                if family is None:
                    family = families[parent] = []
            family.append((name, record))
        self._bytes += size

    def _nodes(self, turn: int) -> Iterator[list[Change]]:
        keys, families, run = self._keys, self._families, self._run
        order: list[tuple[bytes, bytes]] = []
        for parents in slices(families, run):
            order += [(keys.prefix_below(parent), parent) for parent in parents]
            yield []
        nodes: list[Change] = []
        for prefixes in _in_order(order, run, run):
            yield []
            for prefix, parent in prefixes:
                for changes in _in_order(families.pop(parent), run, turn):
                    if not changes:
                        yield []
                    for name, record in changes:
                        key = keys.key_below(prefix, name)
                        nodes.append((key, _stored(key, name, record)))
                    if len(nodes) >= turn:
                        yield nodes
                        nodes = []
        yield nodes


def _stored(key: bytes, name: bytes, record: bytes | None) -> bytes | None:
    return None if record is None else with_checksum(key, value_of(name, record))


def slices[Item](items: Iterable[Item], size: int) -> Iterator[list[Item]]:
    """Yield lists of up to `size` items."""
    rest = iter(items)
    while part := list(islice(rest, size)):
        yield part


def _in_order[Pair: tuple[bytes, Any]](
    pairs: list[Pair], run: int, size: int
) -> Iterator[list[Pair]]:
    runs: list[list[Pair]] = []
    for part in slices(pairs, run):
        part.sort(key=_KEY)
        runs.append(part)
        if len(part) == run:
            yield []
    while len(runs) > 1:
        first, second, *rest = runs
        first += second
        first.sort(key=_KEY)  # Python's sort merges the sorted runs
        runs = [*rest, first]
        yield []
    for part in runs:
        yield from slices(part, size)


@frozen
class CheckpointLimits:
    """The sizes of a checkpoint's steps."""

    pages: int = 4000
    """The most 4 KiB leaves that a checkpoint changes without a journal; all stay in memory."""
    records: int = 1000
    """Changes in one merge transaction; each may cost a page."""
    step_bytes: int = 4 << 20
    """Bytes of records in one transaction."""
    piece_bytes: int = 1900
    """The size of a journal value. Two fit a page; longer ones would need adjacent free pages."""
    encode_bytes: int = 16 << 10
    turn: int = 32
    """Puts between two reads of the clock: about 0.1 ms."""
    run: int = 512
    """Keys sorted at once: about 0.2 ms."""


CHECKPOINT_LIMITS: Final = CheckpointLimits()

_NONE: Final = 0xFFFFFFFF
_ITEM: Final = Struct("<II")
_PIECE: Final = Struct(">I")
_COUNT: Final = Struct(">I")


class CheckpointWriter:
    """One checkpoint in progress. Any failure is fatal.

    Alternate `commit` in one worker thread with `fill` in the loop until `is_done`, then call
    `TreeStore.finish`. The worker should not be the log's, whose writes would have to wait.
    """

    def __init__(
        self,
        file: TreeFile,
        checkpoint: Checkpoint,
        changes: SortedChanges,
        limits: CheckpointLimits,
        *,
        has_journal: bool,
    ) -> None:
        """Use `TreeStore.freeze`. With `has_journal`, only the merge is left to do."""
        self.checkpoint = checkpoint
        self.view: TreeView | None = None
        """The tree at this checkpoint, once that is completely written."""
        self.partly_merged: TreeView | None = None
        """After `save_room`, each commit of the merge leaves a view for `TreeStore.advance`."""
        self._copied_pages_max = 0
        """The limit that `save_room` has set; 0 for none."""
        self._file = file
        self._changes = changes
        self._transaction: Transaction | None = None
        self._limits = limits
        self._work = self._steps()
        self._has_journal = has_journal
        self._is_exhausted = False

    @property
    def is_done(self) -> bool:
        """Whether the checkpoint is completely written."""
        return self.view is not None

    @property
    def copied_bytes_max(self) -> int:
        """About the most that copies of old pages add to the file, without `save_room`."""
        return len(self._changes.records) * _COPIED_PAGES * self._file.environment.page_bytes

    def save_room(self, copied_bytes_max: int) -> None:
        """From now on, keep the copies of old pages within about this size."""
        pages = max(1, copied_bytes_max // self._file.environment.page_bytes)
        records = max(1, pages // (_COPIED_PAGES * _PINNED_TRANSACTIONS))
        self._limits = attrs.evolve(self._limits, records=min(self._limits.records, records))
        self._copied_pages_max = pages

    def commit(self) -> None:
        """Commit the filled transaction and begin the next one; blocks on the disk."""
        environment = self._file.environment
        if self._transaction is not None:
            environment.commit(self._transaction)
            self._transaction = None
            self._file.count_free_pages()
        if self._is_exhausted:
            self.view = TreeView(self._file)
        else:
            self._transaction = environment.write()
            self._file.end_unused_readers()  # not before `write`: see `TreeView`
            if self._copied_pages_max and self._has_journal:
                self.partly_merged = TreeView(self._file)

    def fill(self, seconds: float) -> bool:
        """Do puts for about so many seconds; return True when a commit is due."""
        deadline = perf_counter() + seconds
        try:
            for is_commit_due in self._work:
                if is_commit_due:
                    return True
                if perf_counter() >= deadline:
                    return False
        except lmdb.Error as error:
            raise self._file.environment.failure(error) from error
        self._is_exhausted = True
        return True

    def write(self) -> None:
        """Write the whole checkpoint in this thread."""
        self.commit()
        while not self.is_done:
            self.fill(inf)
            self.commit()

    def abort(self) -> None:
        """Abort the open transaction. Call it in the thread that commits."""
        if self._transaction is not None:
            self._transaction.abort()
            self._transaction = None

    def _steps(self) -> Iterator[bool]:
        for _ in self._changes.gather():
            yield False
        if self._has_journal:
            yield from self._merge()
        elif self._changes.pages_max > self._limits.pages or self._copies_too_much():
            yield from self._write_journal()
            yield from self._merge()
        else:
            self._open.drop(self._file.journal, delete=False)  # left incomplete by a crash
            for _ in self._put_in_order():
                yield False
            self._file.put_state(self._open, b"point", self.checkpoint.encode())

    def _copies_too_much(self) -> bool:
        """Only copies count here: a journal saves none of the records' room, but doubles it."""
        return 0 < self._copied_pages_max < self._changes.copied_pages_max

    def _write_journal(self) -> Iterator[bool]:
        file = self._file
        self._open.drop(file.journal, delete=False)
        pieces = 0
        step_bytes = 0
        rest = b""
        size = self._limits.piece_bytes
        for encoded in _encoded(self._changes.records, self._limits.encode_bytes):
            data = rest + encoded
            whole = len(data) - len(data) % size
            rest = data[whole:]
            for at in range(0, whole, size):
                self._put_piece(pieces, data[at : at + size])
                pieces += 1
                step_bytes += size
                if step_bytes >= self._limits.step_bytes:
                    step_bytes = 0
                    yield True
                elif pieces % self._limits.turn == 0:
                    yield False
        self._put_piece(pieces, rest)
        file.put_state(self._open, b"journal", _COUNT.pack(pieces + 1))
        file.put_state(self._open, b"point", self.checkpoint.encode())
        self._has_journal = True
        yield True

    def _put_piece(self, number: int, piece: bytes) -> None:
        key = _PIECE.pack(number)
        if not self._open.put(key, with_checksum(key, piece), append=True, db=self._file.journal):
            raise DamagedTree(
                "the tree is damaged: its journal was not empty when a checkpoint began; check the"
                " disk"
            )

    def _merge(self) -> Iterator[bool]:
        step_bytes = step_records = 0
        for count, size in self._put_in_order():
            step_records += count
            step_bytes += size
            if step_records >= self._limits.records or step_bytes >= self._limits.step_bytes:
                step_bytes = step_records = 0
                yield True
            else:
                yield False
        self._open.delete(b"journal", db=self._file.state)
        self._open.drop(self._file.journal, delete=False)

    def _put_in_order(self) -> Iterator[tuple[int, int]]:
        """Write all changes, a few at a time; yield the count and bytes of each batch."""
        file = self._file
        for rows, nodes in self._changes.in_order(self._limits.turn):
            size = self._put(rows, file.rows) + self._put(nodes, file.nodes)
            yield len(rows) + len(nodes), size

    def _put(self, changes: list[Change], database: Database) -> int:
        """Put or delete a few values; return their size in bytes."""
        items: list[Any] = []
        size = 0
        for change in changes:
            value = change[1]
            if value is None:
                self._open.delete(change[0], db=database)
            else:
                items.append(change)
                size += len(value)
        if items:  # one call for all of them takes half the time of a call for each
            with self._open.cursor(db=database) as cursor:
                cursor.putmulti(items)
        return size

    @property
    def _open(self) -> Transaction:
        assert self._transaction is not None, (
            "a bug in coord: a checkpoint needs an open transaction: fill() must come before"
            " commit()"
        )
        return self._transaction


def _encoded(records: dict[bytes, bytes | None], size_min: int) -> Iterator[bytes]:
    parts: list[bytes] = []
    size = 0
    for name, record in records.items():
        if record is None:
            parts += (_ITEM.pack(len(name), _NONE), name)
            size += len(name)
        else:
            parts += (_ITEM.pack(len(name), len(record)), name, record)
            size += len(name) + len(record)
        if size >= size_min:
            yield b"".join(parts)
            parts = []
            size = 0
    yield b"".join(parts)


def read_journal(file: TreeFile, transaction: Transaction) -> Memtable | None:
    """Return the memtable in a complete journal that is not yet merged; else None."""
    count = file.get_state(transaction, b"journal")
    if count is None:
        return None
    memtable = Memtable()
    for name, record in _decoded(_pieces(file, transaction, _COUNT.unpack(count)[0])):
        if name[0] == _SLASH:
            memtable.change_node(name, record)
        else:
            memtable.change_row(Table(name[0]), name, record)
    return memtable


def _pieces(file: TreeFile, transaction: Transaction, count: int) -> Iterator[bytes]:
    for number in range(count):
        key = _PIECE.pack(number)
        stored = transaction.get(key, db=file.journal)
        piece = None if stored is None else verified(key, stored)
        if piece is None:
            raise DamagedTree(f"piece {number} of the tree's journal is damaged; check the disk")
        yield piece


def _decoded(pieces: Iterator[bytes]) -> Iterator[Change]:
    """Yield each change once it is whole, so that a start holds the journal in memory only once."""
    unread = bytearray()
    for piece in pieces:
        unread.extend(piece)
        while len(unread) >= _ITEM.size:
            name_length, record_length = _ITEM.unpack_from(unread)
            is_deleted = record_length == _NONE
            record_at = _ITEM.size + name_length
            end = record_at if is_deleted else record_at + record_length
            if end > len(unread):
                break
            name = bytes(unread[_ITEM.size : record_at])
            yield name, None if is_deleted else bytes(unread[record_at:end])
            del unread[:end]
    if unread:
        raise DamagedTree("the tree's journal ends in the middle of a change; check the disk")
