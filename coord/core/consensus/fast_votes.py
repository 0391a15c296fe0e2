"""Fast path: the votes of one replica, which its disk stores as entries beyond the end of the log.

A vote is an entry that is not part of the log yet. If the log appends the first vote, the disk has
that entry already. If it appends any other entry, all votes are void (W4 in `fast_path`). A
*window* is a numbered period of voting, and a *Persist* is one write to the disk.
"""

import attrs

from coord.core.consensus.entry_log import EntryLog
from coord.core.consensus.log import (
    ORIGIN,
    EntryKind,
    HardState,
    LogEntry,
    VoteState,
    make_entry,
    position_after,
)
from coord.core.consensus.messages import LogPrefix, Promise, VotersPromise


class VoteLog:
    """The votes that follow the log, their window, and how much of that the disk has."""

    def __init__(self, log: EntryLog, hard: HardState) -> None:
        self._log = log
        self.window, self.closed = hard.votes.window, hard.votes.closed
        """The last window joined; the replica votes in no window up to `closed`."""
        self.entries: list[LogEntry] = []
        self._void: list[LogEntry] = []
        stored = log.reader.last_index if hard.votes.behind.index else 0
        while (first := log.last.index + 1 + len(self.entries)) <= stored:
            self.entries += log.reader.read(first, stored, log.tail_bytes_max)
        self._written = len(self.entries)
        """How many of the votes are in some Persist."""
        self._lost = hard.reach if hard.votes.behind.index and stored < hard.reach.index else None
        """Where the votes ended before damage to the disk took some (W7)."""

    @property
    def are_all(self) -> bool:
        """False while votes are lost and the log has not grown past them."""
        return self._lost is None or self._lost.index <= self._log.last.index

    @property
    def are_written(self) -> bool:
        """Whether every vote is in some Persist."""
        return len(self.entries) == self._written

    def count_until(self, prefix: LogPrefix) -> int:
        """Return how many votes extend the log to a prefix; 0 when they do not lead there."""
        for count, entry in enumerate(self.entries, 1):
            if (entry.index, entry.chain) == (prefix.index, prefix.chain):
                return count
        return 0

    def added_to(self, promise: Promise) -> Promise:
        """Return a promise that also reports the votes (W6)."""
        if not self.entries and self.are_all:
            return promise
        fields = attrs.asdict(promise, recurse=False)
        return VotersPromise(**fields, entries=tuple(self.entries), are_all=self.are_all)

    def join(self, window: int) -> None:
        """Vote in this window from now on; the votes of an earlier one are dropped."""
        if window != self.window:
            self.drop()
            self.window, self._void = window, []

    def close(self, window: int) -> None:
        """Never vote again in this window or an earlier one."""
        self.closed = max(self.closed, window)

    def cast(self, epoch: int, payload: bytes) -> None:
        """Add a vote for a batch of operations."""
        before = position_after(self.entries[-1]) if self.entries else self._log.last
        self.entries.append(make_entry(before, epoch, EntryKind.OPERATIONS, payload))

    def take_void(self) -> list[LogEntry]:
        """Return, once, the votes that became void when the log last appended another entry."""
        void, self._void = self._void, []
        return void

    def make_way(self, entry: LogEntry) -> bool:
        """Prepare for the log to append an entry; tell whether it was written as a vote."""
        if not self.entries:
            return False
        if self.entries[0].chain != entry.chain:
            self._void = self.entries
            self.drop()
            return False
        del self.entries[0]
        was_written = self._written > 0
        self._written = max(0, self._written - 1)
        return was_written

    def drop(self) -> None:
        """Drop all votes, from the disk too."""
        if self._written or self._lost is not None:
            self._log.truncate_disk()
        self.entries, self._written, self._lost = [], 0, None

    def install(self) -> None:
        """Drop all votes because a snapshot replaces everything on the disk."""
        self.entries, self._written = [], 0

    def adopt(self) -> None:
        """Forget the votes and the windows of the epoch that is over."""
        self.drop()
        self.window, self.closed, self._void = 0, 0, []

    def needs_write(self, written: VoteState) -> bool:
        """Tell whether there are new votes, a newly closed window, or votes that joined the log."""
        has_grown = 0 < written.behind.index < self._log.last.index
        return has_grown or self.closed > written.closed or not self.are_written

    def write(self, hard: HardState) -> tuple[HardState, tuple[LogEntry, ...]]:
        """Return the hard state with the votes in it, and the votes for the next Persist."""
        unwritten = tuple(self.entries[self._written :])
        self._written = len(self.entries)
        if self.are_all:
            self._lost = None
        behind, reach = ORIGIN, hard.reach
        if self.entries or self._lost is not None:
            behind, reach = reach, self._lost or position_after(self.entries[-1])
        state = VoteState(behind, self.window, self.closed)
        return attrs.evolve(hard, reach=reach, votes=state), unwritten
