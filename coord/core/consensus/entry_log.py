"""The entries of the log: those on the disk, and the newest ones in memory.

Only the `Journal` and its votes change an EntryLog; rules J1 and J5 are in `journal`. A *Persist*
is one write to the disk. An entry is *written* once a Persist carries it, and *stored* once that is
durable.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from coord.core.consensus.effects import InstalledSnapshot, PendingPersist
from coord.core.consensus.invariants import require
from coord.core.consensus.log import LogEntry, LogPosition, LogReader, position_after
from coord.core.consensus.messages import LogPrefix

ENTRY_OVERHEAD: Final = 200
"""Bytes that an entry takes in memory beside its payload; it takes fewer on the wire."""


class EntryLog:
    """A reader of the disk, a tail of entries in memory, and what the next write has to change."""

    def __init__(self, reader: LogReader, last_index: int, tail_bytes_max: int) -> None:
        self.reader = reader
        self.tail_bytes_max = tail_bytes_max
        self._tail: list[LogEntry] = []
        self._tail_first = last_index + 1
        self._tail_bytes = 0
        self._new_base: LogPosition | None = None
        """The position of a snapshot that is not durable yet."""
        self.durable_index = self._written_index = last_index
        """The last stored entry, and the last written one."""
        self.unstored_bytes = self._unwritten_bytes = 0
        """Bytes appended but not stored, and not written. Truncated entries still count."""
        self.truncate_after: int | None = None
        self.snapshot: InstalledSnapshot | None = None
        self.last: LogPosition = self._position_at(last_index)

    @property
    def base(self) -> LogPosition:
        """The position just below the first entry that can be read."""
        return self._new_base or self.reader.base

    @property
    def end(self) -> LogPrefix:
        """The index and chain (running checksum) of the last entry."""
        return LogPrefix(self.last.index, self.last.chain)

    @property
    def is_installing(self) -> bool:
        """Whether a snapshot is being written: the tree must be switched before the next apply."""
        return self._new_base is not None

    def chain_at(self, index: int) -> int:
        """Return the chain at an index between the base and the end."""
        if index == self.last.index:
            return self.last.chain
        if index >= self._tail_first:
            return self._tail[index - self._tail_first].chain
        return self._position_at(index).chain

    def holds(self, prefix: LogPrefix) -> bool:
        """Tell whether this log begins with a prefix of another log."""
        return (
            self.base.index <= prefix.index <= self.last.index
            and self.chain_at(prefix.index) == prefix.chain
        )

    def entries(self, first: int, last: int, bytes_max: int) -> tuple[LogEntry, ...]:
        """Return at least one entry from `first` on; stop at `last` or at `bytes_max`."""
        if first < self._tail_first:
            require(first > self.base.index, "J5: trimmed entries must never be read")
            require(
                first <= self.durable_index,
                "J5: an entry that is not on disk yet must be in memory",
            )
            found = self.reader.read(first, min(last, self._tail_first - 1), bytes_max)
            require(
                bool(found) and found[0].index == first,
                "J1: log entries must have consecutive indexes",
            )
            return tuple(found)
        start = first - self._tail_first
        stop = last - self._tail_first + 1
        size = 0
        for place in range(start, stop):
            size += len(self._tail[place].payload) + ENTRY_OVERHEAD
            if size >= bytes_max:
                stop = place + 1
                break
        return tuple(self._tail[start:stop])

    def in_memory(self, count: int) -> Sequence[LogEntry]:
        """Return up to `count` of the last entries without reading the disk."""
        return self._tail[-count:]

    def _position_at(self, index: int) -> LogPosition:
        base = self.base
        return base if index == base.index else position_after(self.entries(index, index, 1)[0])

    def append(self, entry: LogEntry, *, is_written: bool) -> None:
        """Append an entry; `is_written` says that an earlier Persist carried it already."""
        size = len(entry.payload) + ENTRY_OVERHEAD
        self._tail.append(entry)
        self._tail_bytes += size
        self._unwritten_bytes += size
        self.unstored_bytes += size
        self.last = LogPosition(entry.index, entry.epoch, entry.chain)
        if is_written:
            self._written_index = entry.index

    def truncate(self, after: int) -> None:
        """Drop the entries above an index."""
        self.last = self._position_at(after)
        keep = max(0, after + 1 - self._tail_first)
        self._tail_bytes -= sum(len(e.payload) + ENTRY_OVERHEAD for e in self._tail[keep:])
        del self._tail[keep:]
        self._tail_first = min(self._tail_first, after + 1)
        if after < self._written_index:
            self._written_index = self.truncate_after = after
        self.durable_index = min(self.durable_index, after)

    def truncate_disk(self) -> None:
        """Make the next write drop whatever the disk holds beyond the end of the log."""
        if self.truncate_after is None or self.last.index < self.truncate_after:
            self.truncate_after = self.last.index

    def install(self, snapshot: InstalledSnapshot, commit_index: int) -> None:
        """Replace all entries by a snapshot; until it is stored, only committed ones count."""
        self.last = self._new_base = LogPosition(snapshot.index, snapshot.epoch, snapshot.chain)
        self._tail, self._tail_first, self._tail_bytes = [], snapshot.index + 1, 0
        self._written_index = snapshot.index
        self.durable_index = min(self.durable_index, commit_index)
        self.truncate_after, self.snapshot = None, snapshot

    @property
    def needs_write(self) -> bool:
        """Whether the log has changed since the last Persist."""
        is_cut = self.truncate_after is not None or self.snapshot is not None
        return is_cut or self.last.index > self._written_index

    def unwritten(self) -> tuple[LogEntry, ...]:
        """Return the entries that are in no Persist yet."""
        if self.last.index <= self._written_index:
            return ()
        return tuple(self._tail[self._written_index + 1 - self._tail_first :])

    def note_written(self) -> int:
        """Note that a Persist carries all changes so far; return the size of its new entries."""
        size, self._unwritten_bytes = self._unwritten_bytes, 0
        self._written_index = self.last.index
        self.truncate_after = self.snapshot = None
        return size

    def note_stored(self, last_index: int, size: int, pending: deque[PendingPersist]) -> None:
        """Note that the disk ends at `last_index`; entries that a later write drops don't count."""
        self.unstored_bytes -= size
        is_installing = self.snapshot is not None
        if self.truncate_after is not None:
            last_index = min(last_index, self.truncate_after)
        for write in pending:
            is_installing = is_installing or write.snapshot is not None
            if write.truncate_after is not None:
                last_index = min(last_index, write.truncate_after)
        if is_installing:
            self.durable_index = min(last_index, self.durable_index)
        else:
            self.durable_index, self._new_base = last_index, None
        if self._tail_bytes > 2 * self.tail_bytes_max:
            self._shorten_tail()

    def _shorten_tail(self) -> None:
        count = 0
        for entry in self._tail:
            if self._tail_bytes <= self.tail_bytes_max or entry.index > self.durable_index:
                break
            self._tail_bytes -= len(entry.payload) + ENTRY_OVERHEAD
            count += 1
        del self._tail[:count]
        self._tail_first += count
