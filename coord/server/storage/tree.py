"""The tree of one replica: znodes and rows, in LMDB up to the last checkpoint and then in memory.

Rows hold sessions and other tables. Changes collect in the active *memtable*. A *checkpoint*
freezes that memtable and writes it to LMDB, while a new one takes over. A read tries the cache, the
active memtable, the frozen one, and then LMDB. The cache holds only unchanged records.

Rules

1. LMDB holds the state after one log entry (`checkpoint.py`). The caller freezes only changes of
   entries that are committed and durable in this replica's log, so the tree is never ahead of the
   log.
2. `finish` renews the read transaction and drops the frozen memtable in one step, so no reader
   misses a change.
3. Values leave LMDB as copies; nothing points into its memory map after a call.
4. Memory does not grow with the tree. The cache limits itself. The caller limits the memtables: it
   freezes at one size, and holds writes back at a larger one.
5. No page is used before it is checked (`lmdb_pages`).
6. A tree whose records do not add up to its digest is *stale*, and stays in use: it may be the last
   one. `sum_check` tells the replica, which raises an alert.
7. A rollback adds nothing to the next checkpoint. A nearly full disk accepts a multi of deletes,
   and has no room to write their records again.
"""

from collections.abc import Generator, Iterator
from math import inf
from pathlib import Path
from time import perf_counter
from typing import Final

import lmdb

from coord.base.host.files import is_there
from coord.core.consensus.log import LogPosition
from coord.core.state.paths import last_slash
from coord.core.state.record import children_of
from coord.core.state.store import PATH_KEY, Listing, Store, SumCheck, Table, TreeMoment
from coord.server.storage.checkpoint import (
    CHECKPOINT_LIMITS,
    CheckpointLimits,
    CheckpointWriter,
    SortedChanges,
    read_journal,
)
from coord.server.storage.errors import DamagedTree
from coord.server.storage.lmdb_environment import DATA, Environment, create_folder, reading
from coord.server.storage.lmdb_pages import Scrub
from coord.server.storage.memtable import MISSING, TABLE_PREFIXES, Memtable, RecordCache
from coord.server.storage.tree_file import (
    DATABASES,
    Checkpoint,
    NameBounds,
    PathKeys,
    RecordSum,
    TreeFile,
    TreeView,
    verified_row,
)

MAP_BYTES: Final = 1 << 40
"""Reserved address space, more than any tree needs."""
CHECKED_BYTES_MAX: Final = 4 << 20
"""A file up to this size is checked in full at the start: 0.1 s."""
CACHE_BYTES: Final = 16 << 20
_STEP_BYTES: Final = 16 << 10  # `subtree` yields an extra empty step for so many bytes of a path
_CACHED_NAMES_MAX: Final = 5000  # `cached_children` takes 0.1 ms for so many
_CHECKSUM_SPACE: Final = 4  # the bytes before the key in the row PATH_KEY
_NOTHING: Final[dict[bytes, bytes | None]] = {}
_Rows = Iterator[tuple[bytes, bytes | None]]
"""Rows in the order of their keys; None for one that was deleted."""


class TreeStore(Store):
    """The state, kept in LMDB; belongs to the loop's thread."""

    def __init__(
        self, file: TreeFile, cache_bytes: int, limits: CheckpointLimits, scrubbed: RecordSum
    ) -> None:
        """Use `open` or `create`. The file's scrub adds its records to `scrubbed`."""
        self.file = file
        self._view = TreeView(file)
        self._older_views: list[TreeView] = []
        self._bounds = NameBounds(self._view.transaction, self.file.nodes)
        self._cache = RecordCache(cache_bytes)
        self._active = Memtable()
        self._frozen: Memtable | None = None
        self._frozen_records = _NOTHING
        self._path_key: bytes | None = None
        self._limits = limits
        self._flush: CheckpointWriter | None = None
        self._reach(Checkpoint())
        self._read_state()
        file.count_free_pages()
        self._summing = self._finish_sum(scrubbed)
        if file.scrub is None:
            for _ in self._summing:
                pass

    @classmethod
    def create(
        cls,
        path: Path,
        *,
        cache_bytes: int = CACHE_BYTES,
        limits: CheckpointLimits = CHECKPOINT_LIMITS,
        map_bytes: int = MAP_BYTES,
    ) -> TreeStore:
        """Create an empty tree, durably, in a new folder."""
        create_folder(path)
        tree = cls.open(path, cache_bytes=cache_bytes, limits=limits, map_bytes=map_bytes)
        tree.file.environment.sync()
        return tree

    @classmethod
    def open(
        cls,
        path: Path,
        *,
        cache_bytes: int = CACHE_BYTES,
        limits: CheckpointLimits = CHECKPOINT_LIMITS,
        map_bytes: int = MAP_BYTES,
        checked_bytes_max: int = CHECKED_BYTES_MAX,
    ) -> TreeStore:
        """Open a tree at its last checkpoint. A large one is checked later, by `scrub`."""
        file = path / DATA
        size = file.stat().st_size if is_there(file) else 0
        scrubbed = RecordSum()
        scrub = Scrub(file, DATABASES, scrubbed.add) if size else None
        environment: Environment | None = None
        try:
            if scrub is not None and size <= checked_bytes_max:
                scrub.run(inf)
                scrub = None
            environment = Environment(
                path, map_bytes=map_bytes, locked=True, durable=True, damage=DamagedTree
            )
            return cls(TreeFile(environment, scrub), cache_bytes, limits, scrubbed)
        except BaseException:
            if scrub is not None:
                scrub.close()
            if environment is not None:
                environment.close()
            raise

    def scrub(self, seconds: float) -> bool:
        """Check more of a large tree, for about so many seconds; return whether more is left.

        The tree cannot be frozen or shared until nothing is left.
        """
        scrub = self.file.scrub
        if scrub is None:
            return False
        deadline = perf_counter() + seconds
        scrub.run(seconds)
        if not scrub.is_done:
            return True
        for _ in self._summing:
            if perf_counter() >= deadline:
                return True
        self.file.scrub = None
        return False

    def sum_check(self) -> SumCheck:
        """Tell whether the stored records add up to the digest (rule 6)."""
        if self.file.scrub is not None:
            return SumCheck.PENDING
        return SumCheck.WRONG if self.file.excess else SumCheck.RIGHT

    def _finish_sum(self, scrubbed: RecordSum) -> Iterator[None]:
        """Judge the scrub's sum, in steps. A crash may have left any part of a journal unmerged."""
        for name, new in self._frozen_records.items():
            scrubbed.replace(name, self._stored(name), new)
            yield
        self.file.excess = scrubbed.excess()

    def _reach(self, checkpoint: Checkpoint) -> None:
        self._flushed = checkpoint
        self.point: LogPosition = checkpoint.position
        """The log position of the last checkpoint."""
        self.configuration: bytes = checkpoint.configuration
        """The encoded configuration of the last checkpoint; b"" at first."""

    @property
    def overlay_bytes(self) -> int:
        """The size of the active memtable, which tells when to freeze."""
        return self._active.size

    @property
    def unflushed_bytes(self) -> int:
        """The size of both memtables, which tells when to hold writes back."""
        return self._active.size + (0 if self._frozen is None else self._frozen.size)

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None when it does not exist."""
        record = self._cache.young.get(path, MISSING)
        if record is MISSING:
            record = self._active.records.get(path, MISSING)
            if record is MISSING:
                record = self._frozen_records.get(path, MISSING)
                if record is MISSING:
                    return self._read_node(path)
        return record

    def lacks(self, path: bytes, parent: bytes, name: bytes) -> bool:
        """Tell whether a znode is absent. A name that sorts after all siblings skips LMDB."""
        if not self._bounds.excludes(parent, name):
            return self.get(path) is None
        record = self._active.records.get(path, MISSING)
        if record is MISSING:
            record = self._frozen_records.get(path, MISSING)
        return record is MISSING or record is None

    def lags(self) -> bool:
        """Tell whether the active memtable has grown to half the size of the frozen one."""
        return self._frozen is not None and 2 * self._active.size > self._frozen.size

    def add(self, path: bytes, record: bytes) -> None:
        """Create a znode that does not exist; the cache never holds such a path."""
        self._active.add_node(path, record)

    def put(self, path: bytes, record: bytes) -> None:
        """Create a znode or replace its record."""
        if not self._active.change_node(path, record):
            self._cache.forget(path)

    def restore(self, path: bytes, record: bytes | None) -> None:
        """Roll a znode back (rule 7)."""
        if record == self._before_active(path):
            self._active.revert_node(path)
        else:
            super().restore(path, record)

    def delete(self, path: bytes) -> None:
        """Remove a znode that exists and has no children."""
        active = self._active
        if not active.forget_node(path) and not active.change_node(path, None):
            self._cache.forget(path)

    def children(self, path: bytes) -> list[bytes]:
        """Return the names of a znode's children."""
        return list(self._view.names(path, self._names_changed(path)))

    def cached_children(self, path: bytes, count: int) -> list[bytes] | None:
        """Return the names if the memtables hold all `count`, as they do for a busy lock."""
        changed = self._names_changed(path)
        if not count <= len(changed) <= _CACHED_NAMES_MAX:
            return None
        names = [name for name, is_there in changed.items() if is_there]
        return names if len(names) == count else None

    def listing(self, path: bytes) -> Listing:
        """Return a listing of a znode's children as they are now."""
        return self._view.listing(self._view.names(path, dict(self._names_changed(path))))

    def moment(self) -> TreeMoment:
        """Return a snapshot of all znodes: a copy of the active memtable, over the rest."""
        frozen = Memtable() if self._frozen is None else self._frozen
        return _StoredMoment(self._active.copy_of_nodes(), frozen, self._view.hold())

    def subtree(self, path: bytes) -> Generator[bytes | None]:
        """Yield the records at and below a path, as of the first step; None is a pause."""
        top, below = self.get(path), path + b"/"
        newer, older = dict(self._active.records), self._frozen_records
        view = self._view.hold()
        # A znode in LMDB has all its ancestors there, so this walk finds each unchanged znode.
        levels = [view.children(path)]
        try:
            yield top
            for each, record in newer.items():
                yield record if each.startswith(below) else None
            for each, record in older.items():
                yield record if each.startswith(below) and each not in newer else None
            while levels:
                child = next(levels[-1], None)
                if child is None:
                    levels.pop()
                    yield None
                    continue
                each, stored = child
                for _ in range(len(each) // _STEP_BYTES):
                    yield None
                yield None if each in newer or each in older else stored
                if children_of(stored):
                    levels.append(view.children(each))
        finally:
            for level in levels:
                level.close()
            view.drop()

    def row_listing(self, table: Table, prefix: bytes) -> Listing:
        """Return a listing of the values of the rows with this prefix, as they are now."""
        start = TABLE_PREFIXES[table] + prefix
        changed: dict[bytes, bytes | None] = {}
        for memtable in (self._frozen, self._active):
            if memtable is not None:
                changed.update(memtable.rows_onward(table, start, start))
        return self._view.listing(self._view.values(start, changed))

    def row(self, table: Table, key: bytes) -> bytes | None:
        """Return the value of a row, or None when there is none."""
        row = TABLE_PREFIXES[table] + key
        value = self._cache.young.get(row, MISSING)
        if value is MISSING:
            value = self._active.records.get(row, MISSING)
            if value is MISSING:
                value = self._frozen_records.get(row, MISSING)
                if value is MISSING:
                    return self._read_row(row)
        return value

    def add_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create a row that does not exist; the cache may know that it does not."""
        row = TABLE_PREFIXES[table] + key
        self._active.add_row(table, row, value)
        self._cache.forget(row)

    def put_row(self, table: Table, key: bytes, value: bytes) -> None:
        """Create or replace a row."""
        row = TABLE_PREFIXES[table] + key
        if not self._active.change_row(table, row, value):
            self._cache.forget(row)
        if table is Table.META and key == PATH_KEY:
            self._key_paths(value)

    def delete_row(self, table: Table, key: bytes) -> None:
        """Remove a row that exists."""
        row, active = TABLE_PREFIXES[table] + key, self._active
        if not active.forget_row(table, row) and not active.change_row(table, row, None):
            self._cache.forget(row)

    def restore_row(self, table: Table, key: bytes, value: bytes | None) -> None:
        """Roll a row back (rule 7)."""
        row = TABLE_PREFIXES[table] + key
        if value == self._before_active(row):
            self._active.revert_row(table, row)
        else:
            super().restore_row(table, key, value)

    def rows(
        self, table: Table, prefix: bytes = b"", least: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows with this prefix, in key order.

        The tree must not change, and no checkpoint may go on, while the iterator is in use.
        """
        start = TABLE_PREFIXES[table] + prefix
        first = TABLE_PREFIXES[table] + max(prefix, least)
        found: _Rows = self._view.rows(start, first)
        for memtable in (self._frozen, self._active):
            if memtable is not None:
                found = _overlaid(found, memtable.rows_onward(table, start, first))
        for row, value in found:
            if value is not None:
                yield row[1:], value

    def freeze(self, point: LogPosition, configuration: bytes) -> CheckpointWriter:
        """Begin a checkpoint of all changes so far, which are the state at `point` (rule 1).

        This takes constant time. Run the returned writer to its end, then call `finish`.
        """
        assert self._flush is None, (
            "a bug in coord: a checkpoint must not begin before the previous one has finished"
        )
        assert point.index >= self.point.index, (
            "a bug in coord: a checkpoint must not be older than the previous one"
        )
        assert self.file.scrub is None, (
            "a bug in coord: a checkpoint must not begin before the tree's scrub is done"
        )
        self._frozen, self._active = self._active, Memtable()
        self._frozen_records = self._frozen.records
        return self._begin_writer(Checkpoint(point, configuration), has_journal=False)

    def unfinished(self) -> CheckpointWriter | None:
        """Return the checkpoint that the last process left unfinished. Run it before `freeze`."""
        return self._flush

    def advance(self, writer: CheckpointWriter) -> None:
        """Read the partly merged file if the writer saves room, so that LMDB reuses old pages.

        The frozen memtable hides each record that the merge changes, so readers see no difference,
        and the known bounds of names still hold for all other records.
        """
        view, writer.partly_merged = writer.partly_merged, None
        if view is not None:
            self._bounds.transaction = view.transaction
            self._replace_view(view)
            self._reach(writer.checkpoint)

    def finish(self, writer: CheckpointWriter) -> None:
        """Finish a written checkpoint: its changes are read from LMDB from now on."""
        assert writer is self._flush, (
            "a bug in coord: only the checkpoint that was begun can be finished"
        )
        assert writer.view is not None, (
            "a bug in coord: a checkpoint must be completely written before it is finished"
        )
        self._replace_view(writer.view)
        self._bounds = NameBounds(self._view.transaction, self.file.nodes)
        self._reach(writer.checkpoint)
        self._frozen = None
        self._frozen_records = _NOTHING
        self._flush = None

    def _replace_view(self, view: TreeView) -> None:
        self._view.drop()
        self._older_views = [each for each in (*self._older_views, self._view) if each.is_held]
        self._view = view

    def pinning_view(self) -> TreeView | None:
        """Return the oldest replaced view that a reader holds. It keeps LMDB from reusing pages."""
        return next((each for each in self._older_views if each.is_held), None)

    def share(self, least_index: int = 0) -> tuple[TreeView, Checkpoint] | None:
        """Return a view of the last checkpoint, if that has reached `least_index`.

        Returns None until `scrub` is done, and while the tree reads a partly merged file.
        """
        is_partly_merged = self._flush is not None and self._flush.checkpoint is self._flushed
        if is_partly_merged or self.file.scrub is not None or self.point.index < least_index:
            return None
        return self._view.hold(), self._flushed

    def close(self) -> None:
        """Close the file. A checkpoint in progress must have been aborted."""
        self._view.drop()
        self.file.environment.close()
        if self.file.scrub is not None:
            self.file.scrub.close()

    def _read_state(self) -> None:
        if self.file.scrub is not None:
            self.file.scrub.check_all(b"state")
            self.file.scrub.check_all(b"journal")
        with reading("tree", DamagedTree):
            stored = self.file.get_state(self._view.transaction, b"point")
            self._reach(Checkpoint() if stored is None else Checkpoint.decode(stored))
            self._frozen = read_journal(self.file, self._view.transaction)
        self._frozen_records = _NOTHING if self._frozen is None else self._frozen.records
        path_key = self.row(Table.META, PATH_KEY)
        if path_key is not None:
            self._key_paths(path_key)
        if self._frozen is not None:
            self._begin_writer(self._flushed, has_journal=True)

    def _begin_writer(self, checkpoint: Checkpoint, *, has_journal: bool) -> CheckpointWriter:
        file, limits = self.file, self._limits
        changes = SortedChanges(self._frozen_records, file.keys, self._bounds, limits.run)
        self._flush = CheckpointWriter(file, checkpoint, changes, limits, has_journal=has_journal)
        return self._flush

    def _key_paths(self, row: bytes) -> None:
        secret = row[_CHECKSUM_SPACE:]
        assert self._path_key in (None, secret), (
            "a bug in coord: the tree's path key must never change"
        )
        self._path_key = secret
        self.file.keys = PathKeys(secret)

    def _read_node(self, path: bytes) -> bytes | None:
        record = self._cache.promoted(path)
        if record is not MISSING:
            return record
        cut = last_slash(path)
        parent = path[:cut]
        if self._bounds.excludes(parent, path[cut + 1 :]):
            return None
        record = self._view.record(path)
        if record is not None:
            self._cache.add(path, record)
        elif self.file.scrub is None:
            try:
                self._bounds.note_miss(parent, self.file.keys)
            except lmdb.Error as error:
                raise DamagedTree(f"the tree is damaged: {error}; check the disk") from error
        return record

    def _read_row(self, row: bytes) -> bytes | None:
        """Read and cache a row that is in no memtable, even if it does not exist."""
        value = self._cache.promoted(row)
        if value is MISSING:
            value = self._stored_row(row)
            self._cache.add(row, value)
        return value

    def _before_active(self, name: bytes) -> bytes | None:
        """Return a znode or a row as it was when the active memtable began."""
        value = self._frozen_records.get(name, MISSING)
        return self._stored(name) if value is MISSING else value

    def _stored(self, name: bytes) -> bytes | None:
        return self._view.record(name) if name.startswith(b"/") else self._stored_row(name)

    def _stored_row(self, row: bytes) -> bytes | None:
        if self.file.scrub is not None:
            self.file.scrub.check_leaf(b"rows", row)
        try:
            stored = self._view.transaction.get(row, None, self.file.rows)
        except lmdb.Error as error:
            raise DamagedTree(f"the tree is damaged: {error}; check the disk") from error
        return None if stored is None else verified_row(row, stored)

    def _names_changed(self, path: bytes) -> dict[bytes, bool]:
        """Return the children that changed in the memtables: True if they exist now."""
        parent = b"" if path == b"/" else path
        changed = self._active.names_changed(parent)
        if self._frozen is not None:
            changed = self._frozen.names_changed(parent) | changed
        return changed


class _StoredMoment(TreeMoment):
    def __init__(self, newer: Memtable, older: Memtable, view: TreeView) -> None:
        self._newer = newer
        self._older = older
        self._view = view

    def get(self, path: bytes) -> bytes | None:
        record = self._newer.records.get(path, MISSING)
        if record is MISSING:
            record = self._older.records.get(path, MISSING)
            if record is MISSING:
                return self._view.record(path)
        return record

    def listing(self, path: bytes) -> Listing:
        parent = b"" if path == b"/" else path
        changed = self._older.names_changed(parent) | self._newer.names_changed(parent)
        return self._view.listing(self._view.names(path, changed))

    def close(self) -> None:
        self._view.drop()


def _overlaid(older: _Rows, newer: _Rows) -> _Rows:
    new = next(newer, None)
    for old in older:
        while new is not None and new[0] < old[0]:
            yield new
            new = next(newer, None)
        if new is None or new[0] != old[0]:
            yield old
    if new is not None:
        yield new
        yield from newer
