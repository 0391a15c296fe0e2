"""The durable log, in LMDB: entries and hard state (epochs, commit index, where the log ends).

The log also records which folder holds the valid tree, because a snapshot arrives in a new folder.
A write is an LMDB transaction, or a *frame*: a small record appended to the write-ahead file. The
next transaction moves the entries of all frames into LMDB. The *flush mark* is a small file that
records the last flushed write. A start needs it to tell a torn write from a damaged one
(docs/design/storage.md).

Rules

1. A write is atomic, even if it replaces entries and changes the epoch.
2. Entries have consecutive indexes: `base.index + 1 .. last_index`.
3. Each transaction trims a bounded number of entries.
4. Each transaction stores the hard state with the transaction's number, and ends with one flush.
   Readers cannot tell frames from transactions.
5. Readers see the log up to the first damaged entry (`find_damage`). The hidden entries stay on
   disk until new entries replace them, because the disk may be repaired.
6. The first write after `write_ahead` is a transaction, which stores the *stamp*. It tells the next
   start that the write-ahead file must exist, and no frame precedes it.

A write has three steps. The event loop calls `stage`, which does the puts in memory. A thread calls
`commit`, which writes and flushes. The loop then calls `finish`, which makes the write visible. The
puts stay in the loop because each LMDB call releases the GIL: beside a busy loop, one entry takes
0.25 ms (99 %: 1.1 ms) this way, and 0.36 ms (3.8 ms) if the thread does everything.

Several frames may be in flight, and become visible in order. A transaction is in flight alone.

LMDB's own locks are off, so that any thread may commit. `stage` admits one writer at a time. No
write overwrites a page of the open read transaction: transaction N reuses only pages that neither N
- 1 nor N - 2 can see, and the reader is renewed before N + 1 begins. The reader is never renewed
during a commit, when it could read half a meta page.
"""

import os
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import attrs
import lmdb

from coord.core.consensus.effects import InstalledSnapshot, Persist
from coord.core.consensus.log import HardState, LogEntry, LogPosition, follows, position_after
from coord.core.replica.rounds_interface import WritableLog
from coord.server.storage import log_format as records
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import (
    DamagedEntry,
    DamagedLog,
    DiskFull,
    StorageError,
    StorageFailed,
)
from coord.server.storage.lmdb_environment import (
    Database,
    Environment,
    Transaction,
    reading,
    sync_folder,
)
from coord.server.storage.log_file import LARGE_BYTES, FlushMark, undo_commit
from coord.server.storage.write_ahead import SECRET_BYTES, Cycle, Frame, WriteAhead

REASON_BYTES_MAX: Final = 500
"""Limits the text of `distrust`, so that the log's small records fit into one page."""
TRIM_MAX: Final = 200
"""A transaction trims at most so many entries (0.2 ms), plus as many as it moves from frames."""

_index: Final = records.INDEX.pack


class _State:
    """Everything in the log but its entries. The properties of `DurableLog` explain the fields."""

    def __init__(
        self,
        hard: HardState,
        base: LogPosition,
        last_index: int,
        tree: str | None,
        distrust: str,
        configuration: bytes,
    ) -> None:
        self.hard, self.base, self.last_index = hard, base, last_index
        self.tree, self.distrust, self.configuration = tree, distrust, configuration

    def copy(self) -> _State:
        return _State(
            self.hard, self.base, self.last_index, self.tree, self.distrust, self.configuration
        )


def _append(transaction: Transaction, database: Database, entries: Sequence[LogEntry]) -> None:
    items = []
    for entry in entries:
        key = _index(entry.index)
        items.append((key, with_checksum(key, records.packed_entry(entry))))
    with transaction.cursor(db=database) as cursor:
        _, added = cursor.putmulti(items, append=True)
    if added != len(items):
        raise DamagedLog(
            f"the log is damaged: it holds entries after entry {entries[0].index - 1}, which should"
            " be its last; check the disk"
        )


class DurableLog(WritableLog):
    """The log of one replica; implements `LogReader`.

    `commit` and `note` may run in any thread, and commits of frames in several at once. All other
    methods belong to the loop's thread. Those that write a transaction need all commits to have
    ended.
    """

    def __init__(
        self, environment: Environment, mark: FlushMark, frames: list[Frame], damaged_frames: int
    ) -> None:
        """Move the frames of the last run into LMDB. Use `recovery.open_log`."""
        self._environment = environment
        self._mark = mark
        self.damaged_frames = damaged_frames
        """How many flushed frames this start could not read."""
        # In a new folder these calls write. After a crash here, the next start begins anew.
        self._values = environment.database(b"state")
        self._entries = environment.database(b"entries")
        self._reader = environment.read()
        self._state = self._stored_state()
        self._hidden_last = 0
        """The last entry on disk if entries are hidden (rule 5); else 0."""

        self._transaction: Transaction | None = None
        """The transaction in flight: begun, and not yet visible."""
        self._transaction_number = 0
        self._next_state = self._state
        self._flushes_mark = True
        """Whether the commit also flushes the flush mark. The first transaction after a start needs
        that. So does one with a large record, which recovery drops as torn unless the mark covers
        it."""
        self._is_committed = False
        """The committing thread sets this, and `finish` clears it."""
        self._lack_of_room: DiskFull | None = None
        """Why a commit has failed, in case the loop writes again before its thread has told it."""

        self.writes_ahead = False
        self._is_stamped = False
        cycle = Cycle(self._reader.id(), os.urandom(SECRET_BYTES))
        self._ahead = WriteAhead(environment.path, cycle)
        self._ends_ahead: deque[tuple[HardState, int]] = deque()
        """The hard state and the last index after each frame in flight."""
        self._finished = cycle.number, 0
        """The next flush mark. It is one object, so that no thread can pair a new transaction with
        an old count of frames: that would look like a lost disk."""
        self.disk_id = records.disk_id(self._number(b"birth"))
        """Random and positive. It differs after the disk was wiped, so peers notice the loss."""
        self.start = records.next_start(self._number(b"start"))
        """Rises with each start. Replicas ignore writes that an earlier start has proposed."""
        self._write_start(frames)

    @property
    def hard(self) -> HardState:
        """The hard state as stored last."""
        return self._state.hard

    @property
    def base(self) -> LogPosition:
        """The position just before the first entry; ORIGIN if nothing was trimmed."""
        return self._state.base

    @property
    def last_index(self) -> int:
        """Index of the last durable entry; the base's when there is none."""
        return self._state.last_index

    @property
    def appended_index(self) -> int:
        """Index of the last entry, not counting the fast path's votes that are stored after it."""
        return min(self.last_index, self.hard.votes.behind.index or self.last_index)

    @property
    def tree(self) -> str | None:
        """Name of the valid tree; None during the first start."""
        return self._state.tree

    @property
    def distrust(self) -> str:
        """Why the tree must not be used, such as damage; "" if it may."""
        return self._state.distrust

    @property
    def configuration(self) -> bytes:
        """A committed configuration, not older than the base; b"" if none had to be kept."""
        return self._state.configuration

    @property
    def reusable_bytes(self) -> int:
        """Bytes of free pages in the file."""
        with reading("log", DamagedLog):
            return self._environment.reusable_bytes(self._reader, (self._values, self._entries))

    def write(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> None:
        """Stage, commit and finish one write."""
        if self.stage(persists, trim_to, configuration):
            self.commit()
        self._finish_all()
        self.note()

    @property
    def under_way(self) -> int:
        """How many writes are staged and not yet visible."""
        return len(self._ends_ahead) + (self._transaction is not None)

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        """Prepare the next write; return False if it must wait for the writes in flight.

        A transaction may trim entries up to `trim_to`. It then also stores the tree's
        `configuration`, because a replica that loses its tree must still know the members.
        """
        self.finish()
        has_backlog = trim_to is not None and trim_to - self.base.index > 2 * TRIM_MAX
        may_be_frame = self.writes_ahead and self._is_stamped and not has_backlog
        if may_be_frame and self._stage_ahead(persists):
            return True
        if self.under_way:
            return False
        transaction = self._begin()
        try:
            for persist in persists:
                self._put_persist(transaction, persist)
            if trim_to is not None:
                self._trim(transaction, trim_to, configuration)
            self._put_hard(transaction)
        except lmdb.Error as error:
            raise self._environment.failure(error) from error
        return True

    def commit(self) -> None:
        """Make one staged write durable; blocks on the disk."""
        try:
            self._commit()
        except DiskFull as error:
            self._lack_of_room = error
            raise

    def _commit(self) -> None:
        transaction = self._transaction
        if transaction is None:
            self._ahead.flush()
            return
        self._environment.commit(transaction)
        try:
            self._environment.flush()
        except StorageError:
            undo_commit(self._environment.path)
            raise
        if self._flushes_mark:
            self._mark.write_durably(self._transaction_number)
            self._flushes_mark = False
        self._is_committed = True

    def finish(self) -> None:
        """Make the committed writes visible to readers."""
        if self._is_committed:
            self._transaction = None  # not earlier: it keeps the next write from starting
            self._reader.abort()
            self._reader = self._environment.read()
            self._ahead.follow(self._transaction_number)
            self._state, self._is_committed = self._next_state, False
        while self._ahead.finish():
            self._state.hard, self._state.last_index = self._ends_ahead.popleft()
        self._finished = self._ahead.cycle.number, self._ahead.count

    @property
    def mark_lags(self) -> bool:
        """Whether a write has finished that the flush mark does not cover."""
        return self._finished > self._mark.written

    def note(self) -> None:
        """Bring the flush mark up to the last finished write; blocks on the disk."""
        transaction, frames = self._finished
        self._mark.write(transaction, frames)

    def write_ahead(self) -> None:
        """Send small writes to the write-ahead file from now on; may run in any thread."""
        self._ahead.open()
        self.writes_ahead = True

    def name_tree(self, name: str) -> None:
        """Record durably which tree is valid."""
        transaction = self._begin()
        self._put_tree(transaction, name)
        self._complete(transaction)

    def distrust_tree(self, reason: str, configuration: bytes) -> None:
        """Record durably that the tree must not be used, until another one is named."""
        transaction = self._begin()
        self._put(transaction, b"distrust", reason.encode()[:REASON_BYTES_MAX])
        self._put_configuration(transaction, configuration)
        self._next_state.distrust = reason
        self._complete(transaction)

    def outrun(self, start: int) -> None:
        """Make the number of the next start higher than `start`."""
        transaction = self._begin()
        self._put(transaction, b"start", records.NUMBER.pack(start))
        self._complete(transaction)

    def write_last(self, persists: Sequence[Persist], committed: LogPosition) -> None:
        """At a stop, write what still waits, and raise the commit index to a committed position.

        That index otherwise goes with the next write. All commits must have ended.
        """
        self.finish()
        if self.under_way or self._hidden_last:  # a write has failed, or the log is damaged
            return
        if persists:
            self.write(persists)
        index = committed.index
        is_new = max(self.hard.commit_index, self.base.index) < index <= self.appended_index
        if is_new and position_after(self.read(index, index, 0)[0]) == committed:
            self.write([Persist(0, attrs.evolve(self.hard, commit_index=index), None, (), None)])

    def find_damage(self, after: LogPosition) -> int | None:
        """Return the first damaged entry after a position, and hide it and all later ones."""
        chain, reach = after.chain, self.hard.reach
        for index in range(after.index + 1, self.last_index + 1):
            try:
                entry = self._read_one(self._reader, index)
            except DamagedEntry:
                return self._hide(index)
            if not follows(chain, entry):
                return self._hide(index)
            chain = entry.chain
        if reach.index == self.last_index > after.index and chain != reach.chain:
            return self._hide(after.index + 1)
        return None

    def is_damaged(self, first: int, last: int) -> bool:
        """Tell whether an entry in this range fails its checksum."""
        try:
            for index in range(first, last + 1):
                self._read_one(self._reader, index)
        except DamagedEntry:
            return True
        return False

    def forget(self, point: LogPosition, configuration: bytes) -> None:
        """Trim all entries up to a position at once, damaged or not. The tree has applied them."""
        transaction = self._begin()
        self._drop(transaction, point, configuration)
        self._complete(transaction)

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return entries from `first` to `last`, within `bytes_max` but at least one."""
        if not self.base.index < first <= last <= self.last_index:
            raise IndexError(
                f"entries {first}..{last} are not all in the log, which holds"
                f" {self.base.index + 1}..{self.last_index}: read only entries in that range"
            )
        found: list[LogEntry] = []
        size = 0
        reader, ahead = self._reader, self._ahead.entries
        ahead_from = self.last_index + 1 - len(ahead)
        for index in range(first, last + 1):
            is_ahead = index >= ahead_from
            entry = ahead[index - ahead_from] if is_ahead else self._read_one(reader, index)
            size += len(entry.payload)
            if found and size > bytes_max:
                break
            found.append(entry)
        return found

    def close(self) -> None:
        """Close the files. A write that was staged and not committed is lost."""
        if self._transaction is not None and not self._is_committed:
            self._transaction.abort()
        self.note()
        self._reader.abort()
        self._ahead.close()
        self._mark.close()
        self._environment.close()

    def _write_start(self, frames: Sequence[Frame]) -> None:
        """Move the last run's frames into LMDB; store the start number and a new secret.

        Each frame carries the secret, so that a client's data cannot pass for a frame.
        """
        transaction = self._begin()
        self._put(transaction, b"birth", records.NUMBER.pack(self.disk_id))
        self._put(transaction, b"start", records.NUMBER.pack(self.start))
        self._put(transaction, b"ahead", self._ahead.cycle.secret)
        hard = frames[-1].hard if frames else self.hard
        entries = {entry.index: entry for frame in frames for entry in frame.entries}
        last = max([self.last_index, *entries, hard.reach.index if self.damaged_frames else 0])
        with self._environment.failing():
            for index in range(min([self.last_index + 1, *entries]), last + 1):
                if index in entries:
                    _append(transaction, self._entries, [entries[index]])
                else:  # it was in a damaged frame; an empty value reads as a damaged entry
                    transaction.put(_index(index), b"", db=self._entries)
        self._next_state.hard, self._next_state.last_index = hard, last
        sync_folder(self._environment.path)  # a new file must be durable before the flush mark
        sync_folder(self._environment.path.parent)
        self._complete(transaction)

    def _stage_ahead(self, persists: Sequence[Persist]) -> bool:
        if self._transaction is not None or self._hidden_last or not persists:
            return False
        hard, last = self._ends_ahead[-1] if self._ends_ahead else (self.hard, self.last_index)
        entries: list[LogEntry] = []
        for persist in persists:
            if persist.snapshot is not None or persist.truncate_after is not None:
                return False
            hard = persist.hard or hard
            entries += persist.entries
        if not self._ahead.stage(hard, entries):
            return False
        last += len(entries)
        assert not entries or entries[-1].index == last, (
            "a bug in coord: appended entries must leave no gap in the log"
        )
        self._ends_ahead.append((hard, last))
        return True

    def _finish_all(self) -> None:
        self.finish()
        if self.under_way:
            raise self._lack_of_room or StorageFailed(
                f"the log cannot continue, because its last write in {self._environment.path} has"
                " failed; check the disk, then restart the replica"
            )

    def _begin(self) -> Transaction:
        """Begin the next transaction, and put the entries of all frames into it."""
        self._finish_all()
        self._next_state = self._state.copy()
        self._transaction = transaction = self._environment.write()
        self._transaction_number = transaction.id()
        if self.writes_ahead and not self._is_stamped:
            self._put(transaction, b"stamp", self._ahead.cycle.secret + self._environment.inodes)
            self._is_stamped = True  # if this transaction fails, no write follows it
        if self._ahead.entries:
            with self._environment.failing():
                _append(transaction, self._entries, self._ahead.entries)
        return transaction

    def _complete(self, transaction: Transaction) -> None:
        self._put_hard(transaction)
        self.commit()
        self._finish_all()
        self.note()

    def _hide(self, index: int) -> int:
        assert self._transaction is None, (
            "a bug in coord: the log's entries must be checked before its first write"
        )
        self._hidden_last = self.last_index
        self._state.last_index = index - 1
        return index

    def _put_persist(self, transaction: Transaction, persist: Persist) -> None:
        state = self._next_state
        has_cut = persist.snapshot is not None or persist.truncate_after is not None
        ends_earlier = persist.hard is not None and persist.hard.reach.index < self._hidden_last
        if self._hidden_last and (persist.entries or has_cut or ends_earlier):
            self._delete(transaction, state.last_index, self._hidden_last)
            self._hidden_last = 0
        if persist.snapshot is not None:
            self._put_snapshot(transaction, persist.snapshot)
        last = state.last_index
        if persist.truncate_after is not None:
            assert state.base.index <= persist.truncate_after, (
                "a bug in coord: the log must not be truncated below its base"
            )
            self._delete(transaction, persist.truncate_after, last)
            last = min(last, persist.truncate_after)
        if persist.entries:
            first, last = last + 1, last + len(persist.entries)
            has_gap = persist.entries[0].index != first or persist.entries[-1].index != last
            assert not has_gap, (
                "a bug in coord: appended entries must leave no gap in the log, but they begin at"
                f" {first}"
            )
            _append(transaction, self._entries, persist.entries)
        state.hard, state.last_index = persist.hard or state.hard, last

    def _put_snapshot(self, transaction: Transaction, snapshot: InstalledSnapshot) -> None:
        transaction.drop(self._entries, delete=False)
        self._next_state.last_index = snapshot.index
        self._put_base(transaction, LogPosition(snapshot.index, snapshot.epoch, snapshot.chain))
        self._put_tree(transaction, snapshot.name)
        self._put_configuration(transaction, snapshot.configuration.encode())

    def _trim(self, transaction: Transaction, trim_to: int, configuration: bytes) -> None:
        """Trim a bounded number of entries, and more if needed to end on an intact one.

        The last trimmed entry becomes the base, so it must be readable.
        """
        base, end = self._next_state.base.index, min(trim_to, self._next_state.last_index)
        if end <= base:
            return
        for index in range(min(end, base + TRIM_MAX + len(self._ahead.entries)), end + 1):
            with suppress(DamagedEntry):
                last = self._read_one(transaction, index)
                self._drop(transaction, position_after(last), configuration)
                return

    def _drop(self, transaction: Transaction, base: LogPosition, configuration: bytes) -> None:
        self._delete(transaction, self._next_state.base.index, base.index)
        self._put_base(transaction, base)
        self._put_configuration(transaction, configuration)

    def _delete(self, transaction: Transaction, after: int, last: int) -> None:
        for index in range(after + 1, last + 1):
            transaction.delete(_index(index), db=self._entries)

    def _put_base(self, transaction: Transaction, base: LogPosition) -> None:
        self._put(transaction, b"base", records.packed_point(base))
        self._next_state.base = base

    def _put_tree(self, transaction: Transaction, name: str) -> None:
        self._put(transaction, b"tree", name.encode())
        self._put(transaction, b"distrust", b"")
        self._next_state.tree, self._next_state.distrust = name, ""

    def _put_configuration(self, transaction: Transaction, configuration: bytes) -> None:
        if configuration and configuration != self._next_state.configuration:
            self._put(transaction, b"configuration", configuration)
            self._next_state.configuration = configuration

    def _put_hard(self, transaction: Transaction) -> None:
        hard = self._next_state.hard
        self._put(transaction, b"hard", records.packed_hard(hard, transaction.id()))

    def _put(self, transaction: Transaction, name: bytes, value: bytes) -> None:
        self._flushes_mark |= len(value) > LARGE_BYTES
        try:
            transaction.put(name, with_checksum(name, value), db=self._values)
        except lmdb.Error as error:
            raise self._environment.failure(error) from error

    def _read_one(self, transaction: Transaction, index: int) -> LogEntry:
        try:
            stored = transaction.get(_index(index), db=self._entries)
        except lmdb.Error as error:
            raise DamagedLog(f"the log is damaged: {error}; check the disk") from error
        entry = records.unpacked_entry(index, stored)
        if entry is None:
            raise DamagedEntry(index)
        return entry

    def _value(self, name: bytes) -> bytes | None:
        with reading("log", DamagedLog):
            stored = self._reader.get(name, db=self._values)
        value = None if stored is None else verified(name, stored)
        if value is None and stored is not None:
            raise DamagedLog(f"the record {name.decode()!r} of the log is damaged; check the disk")
        return value

    def _number(self, name: bytes) -> int | None:
        value = self._value(name)
        return None if value is None else records.number(value)

    def _stored_state(self) -> _State:
        point, tree = records.unpacked_point(self._value(b"base")), self._value(b"tree")
        return _State(
            hard=records.unpacked_hard(self._value(b"hard")),
            base=point,
            last_index=self._stored_last(point.index),
            tree=None if tree is None else tree.decode(),
            # may end mid-character
            distrust=(self._value(b"distrust") or b"").decode(errors="ignore"),
            configuration=self._value(b"configuration") or b"",
        )

    def _stored_last(self, base: int) -> int:
        with reading("log", DamagedLog), self._reader.cursor(db=self._entries) as cursor:
            last = records.number(cursor.key()) if cursor.last() else base
            count = int(self._reader.stat(self._entries)["entries"])
        if last - base != count:
            raise DamagedLog(
                f"the log is damaged: it should hold the entries {base + 1} to {last}, but it holds"
                f" {count} entries; check the disk"
            )
        return last
