"""The durable log: entries, the hard state, and what else a replica must never forget.

Rules

1. One write becomes durable as a whole or not at all, whatever it holds: a new history and the
   epoch that it belongs to, say.
2. Entries stand at consecutive indexes: `base.index + 1 .. last_index`.
3. What is trimmed is dropped a little with every transaction, never much at once.
4. Every transaction writes the hard state with its own number, and ends with one flush: `recovery`.
   A small write may do without one, and go into the next: `write_ahead`. Readers see no difference.
5. The log is shown up to the first entry that is damaged (`find_damage`); what is behind that
   stays on the disk until other entries take its place, for the damage may be mended.

How a write is made. Each call into LMDB gives the interpreter's lock away; taking it back beside a
busy loop may cost a switch interval. So the loop itself puts (`stage`) and another thread, or the
loop when nothing else waits, makes one call: `commit`. Beside a busy loop a write of one entry then
takes 0.25 ms (99 %: 1.1 ms), and 0.36 ms (3.8 ms) when the thread does all of it. Then the loop
shows what was committed (`finish`), so that nothing changes under it between two looks.

Small writes that go ahead may be under way together, and are shown in their order. A transaction is
under way alone: `stage` refuses what would have to wait.

So that any thread may commit, the environment is opened without LMDB's own locks. Their two jobs
are done here: there is one writer at a time (`stage` sees to it; the data folder is locked against
other processes), and no reader is too old. LMDB reuses a page in transaction N only if neither
N - 1 nor N - 2 can see it; our reader sees N - 1 while N is made, and is renewed before N + 1
begins, never while a commit is under way, when it could read half of the page that names the newest
state.
"""

import os
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import attrs
import lmdb

from coord.consensus.effects import InstalledSnapshot, Persist
from coord.consensus.log import (
    NOTHING_STORED,
    ORIGIN,
    HardState,
    LogEntry,
    LogPosition,
    follows,
    position_after,
)
from coord.frozen import record
from coord.storage import log_format as records
from coord.storage.checksum import with_checksum
from coord.storage.environment import Database, Environment, Transaction, sync_folder
from coord.storage.errors import DamagedEntry, DamagedLog, StorageError, StorageFailed
from coord.storage.log_file import LARGE_BYTES, FlushMark, undo_commit
from coord.storage.write_ahead import SECRET_BYTES, Cycle, Frame, WriteAhead

MAP_BYTES: Final = 1 << 38
"""Addresses set aside; the log is trimmed long before."""
REASON_BYTES_MAX: Final = 500
"""Of why a tree is not to be trusted: what the log holds beside its entries fits into one page."""
TRIM_MAX: Final = 200
"""Entries dropped with one transaction at most, beside as many as it brings: about 0.2 ms."""

_index: Final = records.INDEX.pack


@record
class _State:
    """What the log holds beside the entries, and where they begin and end."""

    hard: HardState = NOTHING_STORED
    """As stored last."""
    base: LogPosition = ORIGIN
    """Just below the first entry."""
    last_index: int = 0
    """The last entry; the base when there is none."""
    tree: str | None = None
    """The tree that counts; None before the first start is over."""
    distrust: str = ""
    """Why the tree must not be used; empty: it may."""
    configuration: bytes = b""
    """A configuration in force at the base or later, and committed; b"" when none is known."""


@record
class RecoveredLog:
    """What `recovery` has found in the log's files."""

    transaction: int
    """LMDB's newest, which is flushed; 0 in a new folder."""
    marked_frames: int
    """How many frames after that transaction the flush mark covers."""
    frames: list[Frame]
    """The frames to replay, in order."""
    damaged_frames: int
    """How many flushed frames are missing among them."""


def _begin_start(environment: Environment, mark: FlushMark, found: RecoveredLog) -> None:
    """Raise the start counter durably; in a new folder, draw its disk id.

    What was written ahead goes into the same transaction.
    """
    # In a new folder each is a transaction of its own; nothing counts there before the last flush.
    values = environment.database(b"state")
    entries = environment.database(b"entries")
    transaction = environment.write()
    number = transaction.id()
    with environment.failing():
        for name, change in ((b"birth", records.born), (b"start", records.raised)):
            stored = records.verified_record(name, transaction.get(name, db=values))
            value = change(None if stored is None else records.number(stored))
            transaction.put(name, with_checksum(name, records.NUMBER.pack(value)), db=values)
        stored = records.verified_record(b"hard", transaction.get(b"hard", db=values))
        hard = found.frames[-1].hard if found.frames else records.unpacked_hard(stored)
        packed = records.packed_hard(hard, number)
        transaction.put(b"hard", with_checksum(b"hard", packed), db=values)
        secret = os.urandom(SECRET_BYTES)
        transaction.put(b"ahead", with_checksum(b"ahead", secret), db=values)
        for frame in found.frames:
            if found.damaged_frames and frame.entries:
                _append_damaged(transaction, values, entries, frame.entries[0].index - 1)
            _append(transaction, entries, frame.entries)
        if found.damaged_frames:
            _append_damaged(transaction, values, entries, hard.reach.index)
    environment.commit(transaction)
    try:
        environment.sync()
    except StorageError:
        undo_commit(environment.path)
        raise
    mark.write_durably(number)


def _append_damaged(
    transaction: Transaction, values: Database, entries: Database, last: int
) -> None:
    """Extend the log to `last` with empty values, which read as damaged entries."""
    base = records.unpacked_point(
        records.verified_record(b"base", transaction.get(b"base", db=values))
    )
    first = base.index + int(transaction.stat(entries)["entries"]) + 1
    for index in range(first, last + 1):
        transaction.put(_index(index), b"", db=entries)


def _append(transaction: Transaction, database: Database, entries: Iterable[LogEntry]) -> None:
    """Put entries behind all that are there."""
    for entry in entries:
        key = _index(entry.index)
        value = records.packed_entry(entry)
        if not transaction.put(key, with_checksum(key, value), append=True, db=database):
            raise DamagedLog(f"the log holds entries above its last, {entry.index - 1}")


class DurableLog:
    """The log of one replica; implements `LogReader`.

    `commit` may run in any thread, for writes ahead in several at once. All the rest belongs to the
    loop's thread, and may be used meanwhile; only `write` and the naming calls have to come after.
    """

    def __init__(self, environment: Environment, mark: FlushMark, damaged_frames: int) -> None:
        """Use `recovery.open_log`."""
        self._environment = environment
        self._mark = mark
        self.damaged_frames = damaged_frames
        """How many flushed frames this start could not read."""
        self._values = environment.database(b"state")
        self._entries = environment.database(b"entries")
        self._reader = environment.read()
        self._state = self._stored_state()
        """What readers see."""
        self._hidden_last = 0
        """The last entry on the disk, when it lies behind a damaged one; else 0."""

        self._transaction: Transaction | None = None
        """The one under way: begun, and not shown yet."""
        self._transaction_number = 0
        self._next_state = self._state
        """What the log holds once that is committed."""
        self._has_large_record = False
        """Whether it puts one that has pages of its own (rule 5 of `recovery`)."""
        self._is_committed = False
        """Set by the thread that committed it, taken by the loop: see `finish`."""

        self.writes_ahead = False
        """Whether small writes go to the file beside LMDB: see `write_ahead`."""
        cycle = Cycle(self._reader.id(), self._value(b"ahead") or b"")
        self._ahead = WriteAhead(environment.path, cycle)
        self._states_ahead: deque[_State] = deque()
        """What the log holds after each of the writes ahead that are under way."""
        self._noted = cycle.number, 0
        """What `flushed` was told last: see `note`."""

        self.disk_id = records.number(self._value(b"birth"))
        """Random, positive, made with the folder: it tells a wiped disk from the old one."""
        self.start = records.number(self._value(b"start"))
        """Rises with every opening: above that of any folder which this one replaces."""

    @classmethod
    def open(cls, path: Path, found: RecoveredLog) -> "DurableLog":
        """Open or create the recovered log, and write the transaction of this start."""
        with ExitStack() as closed_on_failure:
            mark = FlushMark(path)
            closed_on_failure.callback(mark.close)
            mark.write_durably(found.transaction, found.marked_frames)
            sync_folder(path)
            environment = Environment.open(
                path, map_bytes=MAP_BYTES, locked=False, durable=False, damage=DamagedLog
            )
            closed_on_failure.callback(environment.close)
            _begin_start(environment, mark, found)
            log = cls(environment, mark, found.damaged_frames)
            closed_on_failure.pop_all()
        return log

    @property
    def hard(self) -> HardState:
        """The hard state as stored last."""
        return self._state.hard

    @property
    def base(self) -> LogPosition:
        """The place just below the first entry that is kept; ORIGIN when nothing was trimmed."""
        return self._state.base

    @property
    def last_index(self) -> int:
        """Index of the last durable entry; the base's when there is none."""
        return self._state.last_index

    @property
    def settled_index(self) -> int:
        """Index of the last entry that is no vote behind the log (`consensus.fast_path`)."""
        return min(self.last_index, self.hard.votes.behind.index or self.last_index)

    @property
    def tree(self) -> str | None:
        """Name of the tree that counts; None before the first start is over."""
        return self._state.tree

    @property
    def distrust(self) -> str:
        """Why the tree must not be used; empty when it may be."""
        return self._state.distrust

    @property
    def configuration(self) -> bytes:
        """A committed configuration, not older than the base's; b"" when none had to be kept."""
        return self._state.configuration

    @property
    def reusable_bytes(self) -> int:
        """Bytes of its pages that hold nothing, as those of what was trimmed."""
        try:
            return self._environment.reusable_bytes(self._reader, (self._values, self._entries))
        except lmdb.Error as error:
            raise DamagedLog(f"the log is damaged: {error}") from error

    def write(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> None:
        """Make some Persists durable in one transaction: stage, commit and finish."""
        if self.stage(persists, trim_to, configuration):
            self.commit()
        self._finish_all()

    @property
    def under_way(self) -> int:
        """Writes that were staged and are not shown yet."""
        return len(self._states_ahead) + (self._transaction is not None)

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        """Put some Persists into the next write; only `commit` makes them durable.

        False if they have to wait until the writes under way are over. Entries up to `trim_to` may
        be dropped; `configuration` is that of the tree, which stands there or later: without it, a
        log that lost its tree would not know who counts. Nothing is trimmed by a write ahead.
        """
        self.finish()
        has_backlog = trim_to is not None and trim_to - self.base.index > 2 * TRIM_MAX
        if self.writes_ahead and not has_backlog and self._stage_ahead(persists):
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
        """Make durable what was staged; blocks on the disk, in any thread. Then `finish`.

        Of several writes ahead, one for each call.
        """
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
        if self._has_large_record:
            self._mark.write_durably(self._transaction_number)
            self._has_large_record = False
        self._is_committed = True

    def finish(self) -> None:
        """Show what was committed; until then readers see what was there before."""
        if self._is_committed:
            self._transaction = None  # not before: what follows builds on what is shown here
            self._reader.abort()
            self._reader = self._environment.read()
            self._ahead.follow(self._transaction_number)
            self._state, self._is_committed = self._next_state, False
        while self._ahead.finish():
            self._state = self._states_ahead.popleft()

    def note(self) -> None:
        """Note that this was flushed: when all who wait for it have been told."""
        flushed = self._ahead.cycle.number, self._ahead.count
        if flushed != self._noted:
            self._noted = flushed
            self._mark.write(*flushed)

    def write_ahead(self) -> None:
        """Do so from now on, though older releases do not see it; may run in any thread."""
        self._ahead.open()
        self.writes_ahead = True

    def name_tree(self, name: str) -> None:
        """Say durably which tree counts, and is to be trusted."""
        transaction = self._begin()
        self._put(transaction, b"tree", name.encode())
        self._put(transaction, b"distrust", b"")
        self._next_state = attrs.evolve(self._next_state, tree=name, distrust="")
        self._complete(transaction)

    def distrust_tree(self, reason: str, configuration: bytes) -> None:
        """Say durably that the tree must not be used any more, until another one is named."""
        transaction = self._begin()
        self._put(transaction, b"distrust", reason.encode()[:REASON_BYTES_MAX])
        self._keep_configuration(transaction, configuration)
        self._next_state = attrs.evolve(self._next_state, distrust=reason)
        self._complete(transaction)

    def outrun(self, start: int) -> None:
        """Let the next opening have a later start than this one."""
        transaction = self._begin()
        self._put(transaction, b"start", records.NUMBER.pack(start))
        self._complete(transaction)

    def find_damage(self, after: LogPosition) -> int | None:
        """Read all entries after a place; show none from the first damaged one on: its index."""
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
        """Read entries, and tell whether one of them is not what was written."""
        try:
            for index in range(first, last + 1):
                self._read_one(self._reader, index)
        except DamagedEntry:
            return True
        return False

    def forget(self, point: LogPosition, configuration: bytes) -> None:
        """Drop all entries up to a place at once, whole or not: the tree holds what they did."""
        transaction = self._begin()
        self._drop(transaction, point)
        self._keep_configuration(transaction, configuration)
        self._complete(transaction)

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return entries from `first` on, at least one, until `last` or until the size is met."""
        if not self.base.index < first <= last <= self.last_index:
            raise IndexError(
                f"entries {first}..{last} are not all in the log, which holds"
                f" {self.base.index + 1}..{self.last_index}"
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
        """Let go of the file; what was staged and not committed is lost."""
        if self._transaction is not None and not self._is_committed:
            self._transaction.abort()
        self.note()
        self._reader.abort()
        self._ahead.close()
        self._mark.close()
        self._environment.close()

    def _stage_ahead(self, persists: Sequence[Persist]) -> bool:
        """Write ahead, if that is possible."""
        if self._transaction is not None or self._hidden_last or not persists:
            return False
        state = self._states_ahead[-1] if self._states_ahead else self._state
        hard = state.hard
        entries: list[LogEntry] = []
        for persist in persists:
            if persist.snapshot is not None or persist.truncate_after is not None:
                return False
            hard = persist.hard or hard
            entries += persist.entries
        if not self._ahead.stage(hard, entries):
            return False
        last = state.last_index + len(entries)
        assert not entries or entries[-1].index == last, "entries would leave a gap"
        self._states_ahead.append(
            _State(hard, state.base, last, state.tree, state.distrust, state.configuration)
        )
        return True

    def _finish_all(self) -> None:
        """Show and note all that was written, when nothing can be under way any more."""
        self.finish()
        self.note()
        if self.under_way:
            raise StorageFailed(f"the last write in {self._environment.path} did not end well")

    def _begin(self) -> Transaction:
        """Begin the next transaction, with what was written ahead."""
        self._finish_all()
        self._next_state = self._state
        self._transaction = transaction = self._environment.write()
        self._transaction_number = transaction.id()
        if self._ahead.entries:
            with self._environment.failing():
                _append(transaction, self._entries, self._ahead.entries)
        return transaction

    def _complete(self, transaction: Transaction) -> None:
        """Make durable what was put, here and now."""
        self._put_hard(transaction)
        self.commit()
        self._finish_all()

    def _hide(self, index: int) -> int:
        """Show the log up to the entry before this one."""
        assert self._transaction is None, "looked at before anything is written"
        self._hidden_last = self.last_index
        self._state = attrs.evolve(self._state, last_index=index - 1)
        return index

    def _drop_hidden(self, transaction: Transaction) -> None:
        """Other entries take the place of those that are not shown."""
        for index in range(self._next_state.last_index + 1, self._hidden_last + 1):
            transaction.delete(_index(index), db=self._entries)
        self._hidden_last = 0

    def _put_persist(self, transaction: Transaction, persist: Persist) -> None:
        has_cut = persist.snapshot is not None or persist.truncate_after is not None
        ends_earlier = persist.hard is not None and persist.hard.reach.index < self._hidden_last
        if self._hidden_last and (persist.entries or has_cut or ends_earlier):
            self._drop_hidden(transaction)
        state = self._next_state
        if persist.snapshot is not None:
            state = self._replace_all(transaction, persist.snapshot)
        base, last = state.base, state.last_index
        if persist.truncate_after is not None:
            assert base.index <= persist.truncate_after, "cannot cut below the base"
            for index in range(persist.truncate_after + 1, last + 1):
                transaction.delete(_index(index), db=self._entries)
            last = min(last, persist.truncate_after)
        if persist.entries:
            first, last = last + 1, last + len(persist.entries)
            has_gap = persist.entries[0].index != first or persist.entries[-1].index != last
            assert not has_gap, f"entries would leave a gap at {first}"
            _append(transaction, self._entries, persist.entries)
        hard = persist.hard or state.hard
        # Each write comes by here, and `evolve` takes longer than all the rest of this.
        self._next_state = _State(
            hard, state.base, last, state.tree, state.distrust, state.configuration
        )

    def _replace_all(self, transaction: Transaction, snapshot: InstalledSnapshot) -> _State:
        """Drop the log and name the tree that takes its place."""
        base = LogPosition(snapshot.index, snapshot.epoch, snapshot.chain)
        transaction.drop(self._entries, delete=False)
        self._put(transaction, b"base", records.POINT.pack(base.index, base.epoch, base.chain))
        self._put(transaction, b"tree", snapshot.name.encode())
        self._put(transaction, b"distrust", b"")
        self._keep_configuration(transaction, snapshot.configuration.encode())
        return attrs.evolve(
            self._next_state, base=base, last_index=base.index, tree=snapshot.name, distrust=""
        )

    def _trim(self, transaction: Transaction, trim_to: int, configuration: bytes) -> None:
        """Drop entries up to an index, a bounded number of them where they are whole.

        The last one says where the log goes on. What damaged ones did is in the tree.
        """
        base, end = self._next_state.base.index, min(trim_to, self._next_state.last_index)
        if end <= base:
            return
        for index in range(min(end, base + TRIM_MAX + len(self._ahead.entries)), end + 1):
            with suppress(DamagedEntry):
                last = self._read_one(transaction, index)
                self._drop(transaction, position_after(last))
                self._keep_configuration(transaction, configuration)
                return

    def _drop(self, transaction: Transaction, base: LogPosition) -> None:
        """Drop all entries up to a place."""
        for index in range(self._next_state.base.index + 1, base.index + 1):
            transaction.delete(_index(index), db=self._entries)
        self._put(transaction, b"base", records.POINT.pack(base.index, base.epoch, base.chain))
        self._next_state = attrs.evolve(self._next_state, base=base)

    def _keep_configuration(self, transaction: Transaction, configuration: bytes) -> None:
        if configuration and configuration != self._next_state.configuration:
            self._put(transaction, b"configuration", configuration)
            self._next_state = attrs.evolve(self._next_state, configuration=configuration)

    def _put_hard(self, transaction: Transaction) -> None:
        hard = self._next_state.hard
        self._put(transaction, b"hard", records.packed_hard(hard, transaction.id()))

    def _put(self, transaction: Transaction, name: bytes, value: bytes) -> None:
        self._has_large_record |= len(value) > LARGE_BYTES
        try:
            transaction.put(name, with_checksum(name, value), db=self._values)
        except lmdb.Error as error:
            raise self._environment.failure(error) from error

    def _read_one(self, transaction: Transaction, index: int) -> LogEntry:
        try:
            stored = transaction.get(_index(index), db=self._entries)
        except lmdb.Error as error:
            raise DamagedLog(f"the log is damaged: {error}") from error
        entry = records.unpacked_entry(index, stored)
        if entry is None:
            raise DamagedEntry(index)
        return entry

    def _value(self, name: bytes) -> bytes | None:
        try:
            stored = self._reader.get(name, db=self._values)
        except lmdb.Error as error:
            raise DamagedLog(f"the log is damaged: {error}") from error
        return records.verified_record(name, stored)

    def _stored_state(self) -> _State:
        point, tree = records.unpacked_point(self._value(b"base")), self._value(b"tree")
        return _State(
            hard=records.unpacked_hard(self._value(b"hard")),
            base=point,
            last_index=self._stored_last(point.index),
            tree=None if tree is None else tree.decode(),
            distrust=(self._value(b"distrust") or b"").decode(errors="ignore"),  # it may be cut
            configuration=self._value(b"configuration") or b"",
        )

    def _stored_last(self, base: int) -> int:
        """Return the index of the last entry; the base when there is none."""
        try:
            with self._reader.cursor(db=self._entries) as cursor:
                last = int(records.INDEX.unpack(cursor.key())[0]) if cursor.last() else base
            count = int(self._reader.stat(self._entries)["entries"])
        except lmdb.Error as error:
            raise DamagedLog(f"the log is damaged: {error}") from error
        if last - base != count:
            raise DamagedLog(f"the log is damaged: entries {base + 1}..{last} are {count}")
        return last
