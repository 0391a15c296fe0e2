"""A log in memory, for the test kit and the console's simulator. It never trims entries."""

from coord.consensus.effects import Persist
from coord.consensus.log import NOTHING_STORED, ORIGIN, HardState, LogEntry, LogPosition


class MemoryLog:
    """A `LogReader` that stands in for the disk of one replica."""

    def __init__(self) -> None:
        self.hard: HardState = NOTHING_STORED
        self._entries: list[LogEntry] = []

    @property
    def base(self) -> LogPosition:
        """The position before the first entry."""
        return ORIGIN

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return len(self._entries)

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return at least one entry from `first` on; stop at `last` or at `bytes_max`."""
        assert 0 < first <= last <= self.last_index, "only what is in the log is read"
        found: list[LogEntry] = []
        size = 0
        for entry in self._entries[first - 1 : last]:
            size += len(entry.payload)
            if found and size > bytes_max:
                break
            found.append(entry)
        return found

    def store(self, persist: Persist) -> None:
        """Make one transaction durable."""
        assert persist.snapshot is None, "nobody sends snapshots"
        if persist.truncate_after is not None:
            assert persist.truncate_after >= self.hard.commit_index, "what is committed stays"
            del self._entries[persist.truncate_after :]
        for entry in persist.entries:
            assert entry.index == self.last_index + 1, "the log has no holes"
            self._entries.append(entry)
        if persist.hard is not None:
            self.hard = persist.hard
