"""One replica's disk, in memory: its log, and its hard state (epochs and commit index)."""

from coord.core.consensus.effects import InstalledSnapshot, Persist
from coord.core.consensus.log import NOTHING_STORED, ORIGIN, HardState, LogEntry, LogPosition


class MemoryDisk:
    """What outlives the process of a replica; a `LogReader`."""

    def __init__(self, disk_id: int) -> None:
        self.disk_id = disk_id
        self.start = 0
        """How often the replica was started."""
        self.hard: HardState = NOTHING_STORED
        self.base = ORIGIN
        self.entries: list[LogEntry] = []

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self.base.index + len(self.entries)

    def entry(self, index: int) -> LogEntry:
        """Return one entry."""
        return self.entries[index - self.base.index - 1]

    def read(self, first: int, last: int, bytes_max: int) -> list[LogEntry]:
        """Return at least one entry from `first` on; stop at `last` or at `bytes_max`."""
        assert self.base.index < first <= last <= self.last_index, (
            f"a simulated replica reads entries {first} to {last}, which its log lacks: report this"
            " bug in coord"
        )
        found: list[LogEntry] = []
        size = 0
        for index in range(first, last + 1):
            entry = self.entry(index)
            size += len(entry.payload)
            if found and size > bytes_max:
                break
            found.append(entry)
        return found

    def store(self, persist: Persist) -> None:
        """Make one transaction durable."""
        if persist.snapshot is not None:
            self._replace_all(persist.snapshot)
        if persist.truncate_after is not None:
            self._truncate(persist.truncate_after)
        for entry in persist.entries:
            self._append(entry)
        if persist.hard is not None:
            self.hard = persist.hard

    def _replace_all(self, snapshot: InstalledSnapshot) -> None:
        self.base = LogPosition(snapshot.index, snapshot.epoch, snapshot.chain)
        self.entries = []

    def _truncate(self, after: int) -> None:
        assert after >= self.hard.commit_index, (
            "a committed entry must never be truncated from the log: report this bug in coord"
        )
        del self.entries[after - self.base.index :]

    def _append(self, entry: LogEntry) -> None:
        assert entry.index == self.last_index + 1, (
            f"entry {entry.index} must directly follow the log's last entry: report this bug in"
            " coord"
        )
        self.entries.append(entry)
