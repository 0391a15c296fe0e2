"""Another replica's log (its *history*), gathered in memory until it is complete.

The history starts where the other log and this replica's agree, and accepts only entries whose
running checksum (*chain*) continues it. So it is one unbroken piece of one log, even if messages
come twice or out of order.
"""

from collections.abc import Sequence

from coord.core.consensus.entry_log import ENTRY_OVERHEAD
from coord.core.consensus.log import LogEntry, follows
from coord.core.consensus.messages import LogPrefix


class PartialHistory:
    """Consecutive entries that follow a prefix of this replica's log."""

    def __init__(self, start: LogPrefix) -> None:
        self.start = start
        self.tip = start
        self.entries: list[LogEntry] = []
        self.size = 0

    def offer(self, before: LogPrefix, entries: Sequence[LogEntry]) -> None:
        """Add those entries that continue the history; ignore the others."""
        if before.index > self.tip.index:
            return
        for entry in whole_run(self.tip, entries[self.tip.index - before.index :]):
            self.entries.append(entry)
            self.size += len(entry.payload) + ENTRY_OVERHEAD
            self.tip = LogPrefix(entry.index, entry.chain)

    def take_until(self, index: int) -> list[LogEntry]:
        """Remove and return the entries up to an index."""
        taken = [entry for entry in self.entries if entry.index <= index]
        del self.entries[: len(taken)]
        for entry in taken:
            self.size -= len(entry.payload) + ENTRY_OVERHEAD
        return taken


def whole_run(after: LogPrefix, entries: Sequence[LogEntry]) -> Sequence[LogEntry]:
    """Return the entries before the first one that is damaged or does not follow."""
    index, chain = after.index, after.chain
    for count, entry in enumerate(entries):
        index += 1
        if entry.index != index or not follows(chain, entry):
            return entries[:count]
        chain = entry.chain
    return entries
