"""Journal: everything that a replica keeps on its disk, as the protocol sees it in memory.

The journal joins the entries (`entry_log`), the configurations among them (`configuration_log`) and
the *hard state*: the epochs, the commit index, and where the log ends. The roles read these parts
directly and change them only through the journal. A change takes effect in memory at once.
`collect` turns all changes so far into one write to the disk, a `Persist`, and `stored` notes which
writes are durable.

J1. Entries are consecutive, and each has a checksum, its *chain*, that covers all earlier ones.
J2. `promised` only rises. To *adopt* that epoch is to replace the log by its leader's log, the
    *history*, and to make the epoch `current_epoch`. A replica adopts no other epoch.
J3. No committed entry is undone: truncations and received snapshots lie above the commit index.
J4. The history and `current_epoch` change in one Persist (`adopt`). Until the promised epoch is
    adopted, only committed entries enter the log (`fill`).
J5. An entry stays in memory until it is durable.
J6. If damage has cut off the end of the log, `owed` says where the log ended. The disk remembers
    that too, until the log is as long again or another history replaces it.
J7. Fast path only: `votes` are undecided entries, stored beyond the end of the log. An entry that
    joins the log either equals the first vote or makes all votes void.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.configuration_log import ConfigurationLog, recover_configurations
from coord.core.consensus.effects import InstalledSnapshot, PendingPersist, Persist
from coord.core.consensus.entry_log import EntryLog
from coord.core.consensus.fast_votes import VoteLog
from coord.core.consensus.invariants import require
from coord.core.consensus.log import (
    NO_VOTES,
    NOTHING_STORED,
    EntryKind,
    HardState,
    LogEntry,
    LogPosition,
    LogReader,
    make_entry,
    position_after,
)
from coord.core.consensus.messages import LogPrefix
from coord.core.consensus.settings import Recovered

_CONFIGURATION: Final = int(EntryKind.CONFIGURATION)


class Journal:
    """Entries, configurations, votes and hard state, and the writes that carry them to the disk."""

    def __init__(self, recovered: Recovered, reader: LogReader, tail_bytes_max: int) -> None:
        hard = recovered.hard
        end, last_index = hard.reach, reader.last_index
        if hard.votes.behind.index:  # the log ends there, and the disk's later entries are votes
            end, last_index = hard.votes.behind, min(last_index, hard.votes.behind.index)
        self.log = EntryLog(reader, last_index, tail_bytes_max)
        self.votes = None if hard.votes == NO_VOTES else VoteLog(self.log, hard)
        self.promised, self.current_epoch = hard.promised, hard.current_epoch
        self._lost_end = end if last_index < end.index else None
        self._configuration_at_start = hard.configuration_index
        self._commit_at_start = self.commit_index = max(hard.commit_index, recovered.applied_index)
        if self._lost_end is not None:
            self.commit_index = min(self.commit_index, last_index)
        known = recover_configurations(recovered, self.log)
        self.configurations = ConfigurationLog(known, self.commit_index)
        self.number = self.stored_number = 0
        """The number of the last Persist, and of the last one that is durable."""
        self._written = self.durable = hard
        """The hard state after the last Persist, and after the last durable one."""
        self._pending: deque[PendingPersist] = deque()
        require(
            hard.current_epoch <= hard.promised,
            "J2: a replica must have promised the epoch that it adopts",
        )
        require(self.commit_index <= last_index, "J3: all committed entries must be in the log")
        require(bool(known) or last_index == 0, "J1: the log or the tree must hold a configuration")

    @property
    def rank(self) -> tuple[int, int]:
        """What an election compares histories by: (current epoch, last index)."""
        return (self.current_epoch, self.log.last.index)

    @property
    def owed(self) -> LogPosition | None:
        """Where the log ended before damage cut it off; None when the log is whole (J6)."""
        lost = self._lost_end
        return None if lost is None or lost.index <= self.log.last.index else lost

    def prefixes(self) -> tuple[LogPrefix, ...]:
        """Return samples of this log, by which another replica finds where their logs agree.

        Each is an index and its chain. They go from the end down to the commit index, in doubling
        steps. Every later leader has all committed entries, so at least the last sample matches.
        """
        log = self.log
        lowest = max(log.base.index, min(self.commit_index, log.last.index))
        indexes = [log.last.index]
        step = 1
        while indexes[-1] > lowest:
            indexes.append(max(lowest, indexes[-1] - step))
            step *= 2
        return tuple(LogPrefix(index, log.chain_at(index)) for index in indexes)

    def promise(self, epoch: int) -> None:
        """Promise to ignore the leaders of all epochs below this one."""
        require(
            epoch > self.promised, "J2: a promise must be for a higher epoch than all earlier ones"
        )
        self.promised = epoch

    def commit(self, index: int) -> None:
        """Raise the commit index, at most to the end of the log."""
        self.commit_index = max(self.commit_index, min(index, self.log.last.index))
        self.configurations.commit(self.commit_index)

    def append_new(self, kind: int, payload: bytes) -> LogEntry:
        """Make and append an entry of the current epoch, as its leader."""
        entry = make_entry(self.log.last, self.current_epoch, kind, payload)
        self._append(entry)
        return entry

    def append_configuration(self, configuration: Configuration) -> LogEntry:
        """Make and append the next configuration entry, as the leader."""
        payload = self.configurations.next_payload(configuration, self.log.last.index + 1)
        return self.append_new(EntryKind.CONFIGURATION, payload)

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Append verified entries that follow the last one."""
        require(
            self.current_epoch == self.promised,
            "J4: a replica must append only in the epoch that it has promised and adopted",
        )
        self._extend(entries)

    def adopt(self, epoch: int, entries: Sequence[LogEntry], end: int) -> None:
        """Take over the history of the promised epoch, and make that epoch the current one.

        The history is a prefix of this log followed by the verified `entries`, which may overlap
        that prefix. It ends at the index `end`.
        """
        require(
            self.current_epoch < epoch == self.promised,
            "J2: a replica must have promised the epoch that it adopts",
        )
        self._merge(entries)
        self._truncate(end)
        require(
            self.log.last.index == end,
            "J4: a replica must have the leader's whole history before it adopts the epoch",
        )
        if self.votes is not None:
            self.votes.adopt()
        self.current_epoch, self._lost_end = epoch, None

    def fill(self, entries: Sequence[LogEntry]) -> None:
        """Store committed entries of a history that is too long to gather in memory (J4).

        The log grows without a new current epoch, but that cannot make it win an election wrongly.
        If a later epoch committed the entries, every election quorum has a voter with a higher
        current epoch. If the current epoch committed them, they belong in this log anyway.
        """
        self._merge(entries)
        self.commit(entries[-1].index)

    def restore(self, entries: Sequence[LogEntry]) -> None:
        """Put back the verified entries that damage had cut off (J6)."""
        require(
            self.owed == position_after(entries[-1]),
            "J6: a repair must restore exactly the entries that were lost",
        )
        self._extend(entries)
        self._lost_end = None

    def install(self, snapshot: InstalledSnapshot) -> None:
        """Replace the log by a snapshot. It is committed, so this is as safe as `fill`."""
        is_held = self.log.holds(LogPrefix(snapshot.index, snapshot.chain))
        require(not is_held, "J3: a snapshot must never replace a log that holds its last entry")
        require(
            self.current_epoch < self.promised or snapshot.index > self.log.last.index,
            "J3: an adopted log must agree with all committed entries",
        )
        require(
            snapshot.index > self.commit_index, "J3: a snapshot must hold all committed entries"
        )
        self.log.install(snapshot, self.commit_index)
        self.commit_index = snapshot.index
        self.configurations.install(snapshot.configuration, snapshot.index)
        if self.votes is not None:
            self.votes.install()

    def _merge(self, entries: Sequence[LogEntry]) -> None:
        """Skip the entries that the log holds, truncate at the first that differs, and append."""
        log, count = self.log, 0
        for entry in entries:
            if entry.index > log.last.index or log.chain_at(entry.index) != entry.chain:
                break
            count += 1
        fresh = entries[count:]
        if fresh:
            self._truncate(fresh[0].index - 1)
        self._extend(fresh)

    def _extend(self, entries: Sequence[LogEntry]) -> None:
        for entry in entries:
            require(
                entry.index == self.log.last.index + 1,
                "J1: log entries must have consecutive indexes",
            )
            self._append(entry)

    def _append(self, entry: LogEntry) -> None:
        self.log.append(entry, is_written=self.votes is not None and self.votes.make_way(entry))
        if entry.kind == _CONFIGURATION:
            self.configurations.append(entry, self.commit_index)

    def _truncate(self, after: int) -> None:
        require(after >= self.commit_index, "J3: a committed entry must never be dropped")
        if after < self.log.last.index:
            if self.votes is not None:
                self.votes.drop()
            self.log.truncate(after)
            self.configurations.truncate(after, self.commit_index)

    @property
    def is_stored(self) -> bool:
        """Whether every write that `collect` has returned is durable."""
        return self.stored_number == self.number

    def collect(self) -> Persist | None:
        """Return one write with all changes since the last call; None when there are none.

        A higher commit index alone is not worth a write: it goes with the next change.
        """
        log, votes, written = self.log, self.votes, self._written
        if not (
            log.needs_write
            or self.promised != written.promised
            or self.current_epoch != written.current_epoch
            or (votes is not None and votes.needs_write(written.votes))
        ):
            return None
        hard, entries = self._hard_state(), log.unwritten()
        if votes is not None:
            hard, voted = votes.write(hard)
            entries += voted
        self.number += 1
        changed = hard if hard.reach.index != written.reach.index or hard != written else None
        persist = Persist(self.number, changed, log.truncate_after, entries, log.snapshot)
        self._pending.append(PendingPersist(persist, hard, log.last.index, log.note_written()))
        self._written = hard
        return persist

    def stored(self, number: int) -> InstalledSnapshot | None:
        """Note that the writes up to a number are durable; return the newest snapshot in them."""
        require(
            self.stored_number <= number <= self.number,
            "the driver must report as stored only a Persist that it has collected",
        )
        self.stored_number = number
        installed: InstalledSnapshot | None = None
        last_index, size = self.log.durable_index, 0
        while self._pending and self._pending[0].number <= number:
            write = self._pending.popleft()
            self.durable, last_index = write.hard, write.last_index
            installed = write.snapshot or installed
            size += write.size
        self.log.note_stored(last_index, size, self._pending)
        return installed

    def _hard_state(self) -> HardState:
        last, index = self.log.last, self.configurations.newest_index
        self._lost_end = self.owed
        if self._lost_end is not None and self._configuration_at_start > last.index:
            # the newest configuration entry was lost, and a repair may bring it back
            index = self._configuration_at_start
        commit_index = max(self.commit_index, self._commit_at_start)
        reach = self._lost_end or last
        return HardState(self.promised, self.current_epoch, commit_index, index, reach, NO_VOTES)

    # The fast path (J7)

    @property
    def voted(self) -> Sequence[LogEntry]:
        """The votes that follow the log."""
        return () if self.votes is None else self.votes.entries

    def begin_voting(self) -> VoteLog:
        """Return `votes`, which from now on is not None."""
        if self.votes is None:
            self.votes = VoteLog(self.log, NOTHING_STORED)
        return self.votes

    def confirm_votes(self, prefix: LogPrefix) -> bool:
        """Append the votes up to a prefix of the leader's log; tell whether votes existed."""
        votes = self.votes
        if votes is None or not votes.entries:
            return False
        self._extend(votes.entries[: votes.count_until(prefix)])
        return True
