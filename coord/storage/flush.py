"""A flush: the changes of one memtable go into LMDB, all or none, beside a loop that must not stop.

What it costs, for 20,000 nodes among 1,000,000, beside a loop that never rests but makes calls of
the system (`python -m benchmarks storage`; the commits are 7 µs a node in both):

    all puts in another thread       21 to 77 µs of CPU a node, 1 to 17 s, pauses of 8 to 200 ms
    puts by the loop in slices       15 µs of CPU a node, 0.3 to 0.5 s, no pause over 3 ms

LMDB's binding gives the interpreter's lock away around every single put: the thread must then get
it back from the loop, and each time both of them pay for a switch. So the loop puts, in slices of a
length that the driver chooses, and another thread only begins and commits: two calls a transaction.
LMDB wants a write transaction to begin and end in one thread, since its writer mutex belongs to a
thread; that is so here, and the two threads take turns. (The loop could also commit without a sync
and leave the sync to the thread. But the page that names the new state could then reach the disk
before the state does, and LMDB, which has no checksums, would believe it after a power cut.)

A transaction keeps the pages that it changes in memory until it commits: 80 MB for 20,000 nodes
that lie far apart. Changes that are sure to need few pages, as new children with rising names, go
into the tree in one transaction. Others are first written as they are, in sequence, to a journal
(6 MB); the commit that completes it is the moment in which the flush has happened. Then the changes
are folded into the tree, sorted, in transactions of bounded size, and the last one drops the
journal. A start that finds a whole journal takes it for a frozen memtable and folds it again; every
step may be repeated. A journal that is not whole is ignored and dropped by the next flush.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from math import inf
from operator import itemgetter
from struct import Struct
from time import perf_counter
from typing import Any, Final, TypeVar

import lmdb

from coord.frozen import frozen
from coord.state.paths import last_slash
from coord.state.store import Table
from coord.storage.checksum import verified, with_checksum
from coord.storage.environment import Database, Transaction
from coord.storage.errors import DamagedTree
from coord.storage.memtable import Memtable
from coord.storage.tree_file import NAME_MAX, Checkpoint, NameBounds, PathKeys, TreeFile, value_of

Change = tuple[bytes, bytes | None]
"""A key, or the name of a child; then what is to stand there, or None for what was deleted."""
Item = TypeVar("Item")
Pair = TypeVar("Pair", bound=tuple[bytes, Any])

_SLASH: Final = b"/"[0]
_KEY: Final = itemgetter(0)
_PAGE_SHARE: Final = 2000
"""Bytes that share a page of 4 KiB at the least: half of it, after a split."""
_NODE_BYTES: Final = 40
"""What a record takes there beside itself and its name: the rest of the key, checksum, headers."""


class SortedChanges:
    """The changes of one memtable in the order in which LMDB holds them, found little by little.

    The memtable, which is frozen, has its changes in the order of time; put in the order of their
    keys, those that share a page meet it in one go. Children of one parent lie together in
    LMDB, and most often they come in the order of their names. So changes are gathered by parents,
    and each family is sorted by itself.

    Every generator here yields nothing, or empty lists, where it has looked at, or sorted, `run` of
    something and has nothing to show for it.
    """

    def __init__(
        self, records: dict[bytes, bytes | None], keys: PathKeys, bounds: NameBounds, run: int
    ) -> None:
        """`bounds` is of the tree as it is before. `gather` comes first; then `in_order`, once."""
        self.records = records
        """The changes in the order of time, by path or by the key of a row."""
        self._keys = keys
        self._bounds = bounds
        self._run = run
        self.pages_max = 0
        """Leaves of LMDB that have to be changed, at the most; known when all is gathered."""
        self._bytes = 0
        self._rows: list[Change] = []
        # By parent: the names of its children that were changed, with their records.
        self._families: dict[bytes, list[Change]] = {}

    def gather(self) -> Iterator[None]:
        """Find out which changes belong together, and how many pages they touch at the most.

        New children behind all that LMDB has share their pages; every other change may have a page
        of its own, and split it, and so may a name that is hashed in its key.
        """
        for items in slices(self.records.items(), self._run):
            self._enter(items)
            yield
        self.pages_max += 2 * len(self._rows) + self._bytes // _PAGE_SHARE
        for families in slices(self._families.items(), self._run):
            for parent, family in families:
                is_behind = self._bounds.excludes(parent, min(family, key=_KEY)[0])
                self.pages_max += 3 if is_behind else 2 * len(family)
            yield

    def in_order(self, turn: int) -> Iterator[tuple[list[Change], list[Change]]]:
        """Yield rows and nodes as LMDB is to hold them, about `turn` of them at a time."""
        for rows in _in_order(self._rows, self._run, turn):
            yield [(key, _stored(key, b"", value)) for key, value in rows], []
        for nodes in self._nodes(turn):
            yield [], nodes

    def _enter(self, items: list[Change]) -> None:
        """Enter rows as they are, and nodes by their names under their parents."""
        families = self._families
        below, family = b"/", None  # the family of the last change: most often the next one's, too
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
        """Go through the families in the order of their keys, and through each by its names."""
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


def slices(items: Iterable[Item], size: int) -> Iterator[list[Item]]:
    """Cut something into lists of bounded length."""
    rest = iter(items)
    while part := list(islice(rest, size)):
        yield part


def _in_order(pairs: list[Pair], run: int, size: int) -> Iterator[list[Pair]]:
    """Sort pairs by their keys, which are all different, and yield so many of them at a time."""
    runs: list[list[Pair]] = []
    for part in slices(pairs, run):
        part.sort(key=_KEY)
        runs.append(part)
        if len(part) == run:
            yield []
    while len(runs) > 1:
        first, second, *rest = runs
        first += second
        first.sort(key=_KEY)  # a sort finds the runs in its input
        runs = [*rest, first]
        yield []
    for part in runs:
        yield from slices(part, size)


@frozen
class FlushLimits:
    """How finely a flush is cut."""

    pages: int = 4000
    """Leaves, of 4 KiB, that a flush without a journal may change: all are in memory at once."""
    records: int = 1000
    """Changes in one transaction of the fold: each may cost a page."""
    step_bytes: int = 4 << 20
    """Bytes of records in one transaction."""
    piece_bytes: int = 1900
    """Of the journal; two pieces to a page: longer ones need runs of free pages, which are rare."""
    encode_bytes: int = 16 << 10
    """Bytes of records encoded at once."""
    turn: int = 32
    """Puts between two looks at the clock: about 0.1 ms."""
    run: int = 512
    """Keys sorted at once: about 0.2 ms."""


FLUSH_LIMITS: Final = FlushLimits()

_NONE: Final = 0xFFFFFFFF
_ITEM: Final = Struct("<II")
_PIECE: Final = Struct(">I")
_COUNT: Final = Struct(">I")


class Flush:
    """One flush under way.

    commit() in the flusher's thread, then fill() in the loop, again and again, until `is_done`;
    never both at once, and commit() always in the same thread. It should not be the thread that
    writes the log, which would wait for it. Then `TreeStore.finish`. Any failure is fatal.
    """

    def __init__(
        self,
        file: TreeFile,
        checkpoint: Checkpoint,
        changes: SortedChanges,
        limits: FlushLimits,
    ) -> None:
        """Use `TreeStore.freeze`."""
        self.checkpoint = checkpoint
        self.is_done = False
        self._file = file
        self._changes = changes
        self._transaction: Transaction | None = None
        self._limits = limits
        self._work = self._all()
        self._is_resumed = False
        self._is_exhausted = False

    def resume(self) -> None:
        """Do no more than the fold, since the journal is whole."""
        self._is_resumed = True

    def commit(self) -> None:
        """Make durable what was filled in and begin the next transaction; blocks on the disk."""
        environment = self._file.environment
        if self._transaction is not None:
            environment.commit(self._transaction)
            self._transaction = None
        if self._is_exhausted:
            self.is_done = True
        else:
            self._transaction = environment.write()

    def fill(self, seconds: float) -> bool:
        """Put for about so long; True when the next commit is due."""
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
        """Do all of it in this thread, where nobody waits."""
        self.commit()
        while not self.is_done:
            self.fill(inf)
            self.commit()

    def abort(self) -> None:
        """Drop the transaction that is being filled; in the thread that commits."""
        if self._transaction is not None:
            self._transaction.abort()
            self._transaction = None

    def _all(self) -> Iterator[bool]:
        for _ in self._changes.gather():
            yield False
        if self._is_resumed:
            yield from self._fold()
        elif self._changes.pages_max > self._limits.pages:
            yield from self._write_journal()
            yield from self._fold()
        else:
            self._open.drop(self._file.journal, delete=False)  # one that never became whole
            for _ in self._put_in_order():
                yield False
            self._file.put_state(self._open, b"point", self.checkpoint.encode())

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
        yield True

    def _put_piece(self, number: int, piece: bytes) -> None:
        key = _PIECE.pack(number)
        if not self._open.put(key, with_checksum(key, piece), append=True, db=self._file.journal):
            raise DamagedTree("the tree's journal was not empty")

    def _fold(self) -> Iterator[bool]:
        limits = self._limits
        step_bytes = step_records = 0
        for count, size in self._put_in_order():
            step_records += count
            step_bytes += size
            if step_records >= limits.records or step_bytes >= limits.step_bytes:
                step_bytes = step_records = 0
                yield True
            else:
                yield False
        self._open.delete(b"journal", db=self._file.state)
        self._open.drop(self._file.journal, delete=False)

    def _put_in_order(self) -> Iterator[tuple[int, int]]:
        """Put or delete everything, a few records at a time: how many, and how many bytes."""
        file = self._file
        for rows, nodes in self._changes.in_order(self._limits.turn):
            size = self._put(rows, file.rows) + self._put(nodes, file.nodes)
            yield len(rows) + len(nodes), size

    def _put(self, changes: list[Change], database: Database) -> int:
        """Put or delete a few values; return how many bytes they have."""
        items: list[Any] = []  # the changes that have a value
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
        assert self._transaction is not None, "commit() comes before fill()"
        return self._transaction


def _encoded(records: dict[bytes, bytes | None], size_min: int) -> Iterator[bytes]:
    """Encode the records for the journal, some at a time."""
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
    """Return the memtable whose journal is whole but not yet folded; None when there is none."""
    count = file.get_state(transaction, b"journal")
    if count is None:
        return None
    pieces = []
    for number in range(_COUNT.unpack(count)[0]):
        key = _PIECE.pack(number)
        stored = transaction.get(key, db=file.journal)
        piece = None if stored is None else verified(key, stored)
        if piece is None:
            raise DamagedTree(f"piece {number} of the tree's journal is damaged")
        pieces.append(piece)
    data = b"".join(pieces)
    memtable = Memtable()
    at = 0
    while at < len(data):
        name_length, record_length = _ITEM.unpack_from(data, at)
        at += _ITEM.size
        name = data[at : at + name_length]
        at += name_length
        record = None
        if record_length != _NONE:
            record = data[at : at + record_length]
            at += record_length
        if name[0] == _SLASH:
            memtable.change_node(name, record)
        else:
            memtable.change_row(Table(name[0]), name, record)
    return memtable
