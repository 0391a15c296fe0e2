"""Repair: how a replica gets back the entries that damage has cut off from its log.

A replica may have acknowledged a stored entry, and the commit may depend on that copy. So a replica
never treats a damaged entry as absent. `HardState.reach` records where the log ended, and a replica
whose log ends earlier *owes* the rest (`Journal.owed`).

M1. A replica that owes entries does not stand for election. It still promises, but its promise says
    what it owes, and a candidate does not rely on its log.
M2. The replica follows a leader like any follower that is behind. The election did not rely on the
    damaged log, so that leader has every committed entry. The debt ends when entries of the current
    epoch make the log as long as it was, or when a later history or a snapshot replaces the log.
M3. The replica also keeps asking all members for the entries, because an election may need its log.
    Any member that holds both ends of the gap sends the entries between them. The entries' running
    checksums (*chains*) prove that these are the lost ones, whoever leads by now. The replica
    restores them all at once, and its log is then what it was at its last promise.
M4. The replica never gives up an entry by itself. A candidate may lead without the lost entries if
    they cannot have been committed, or if its log ranks as high as the lost one (C4 in
    `candidate`); then M2 applies. Otherwise an entry may be committed on absent replicas, and no
    leader is elected until one returns.
"""

from collections.abc import Sequence
from typing import Final

from coord.core.consensus.history import PartialHistory
from coord.core.consensus.log import LogEntry, LogPosition
from coord.core.consensus.messages import FoundEntries, LogPrefix, Lost
from coord.core.consensus.role import NodeState

YEAR_MS: Final = 31_536_000_000


class LogRepair:
    """Asks for this replica's lost entries, and answers other replicas that have lost some."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self._history: PartialHistory | None = None
        self._ask_ms = node.now_ms

    @property
    def deadline_ms(self) -> int:
        """When to call `tick`; in a year when nothing is owed."""
        return self._ask_ms if self._node.journal.owed is not None else self._node.now_ms + YEAR_MS

    def tick(self) -> None:
        """Ask all members every two heartbeat intervals (M3)."""
        node = self._node
        owed = node.journal.owed
        if owed is None:
            self._history = None  # a leader may have sent the entries first
        if owed is None or node.now_ms < self._ask_ms:
            return
        self._ask_ms = node.now_ms + 2 * node.settings.heartbeat_ms
        end = node.journal.log.end
        if self._history is None or self._history.start != end:
            self._history = PartialHistory(end)
        for peer in node.membership.others:
            self._ask(peer, self._history, owed)

    def receive(self, sender: int, message: Lost | FoundEntries) -> None:
        """Handle a message of any epoch: chains identify entries for ever."""
        if isinstance(message, Lost):
            self._answer(sender, message)
        else:
            self._take(sender, message)

    def _answer(self, sender: int, message: Lost) -> None:
        """Send the lost entries, if this log or its fast-path votes have both ends of the gap."""
        node, journal = self._node, self._node.journal
        before, until = message.before, message.until
        if before.index >= until.index or not node.membership.knows(message.ensemble):
            return
        is_ours = journal.log.holds(until) or any(e.chain == until.chain for e in journal.voted)
        if not is_ours or not journal.log.holds(before):
            return
        last, bytes_max = journal.log.last.index, node.settings.limits.message
        entries: Sequence[LogEntry] = journal.voted[: until.index - last]
        if before.index < last:
            entries = journal.log.entries(before.index + 1, min(until.index, last), bytes_max)
        node.send(sender, FoundEntries(before, tuple(entries)))

    def _take(self, sender: int, message: FoundEntries) -> None:
        """Restore the entries once they reach the position where the log ended (M3)."""
        history, owed = self._history, self._node.journal.owed
        if history is None or owed is None or history.start != self._node.journal.log.end:
            return
        reached = history.tip.index
        history.offer(message.before, message.entries)
        if history.tip == LogPrefix(owed.index, owed.chain):
            self._history = None
            self._node.journal.restore(history.entries)
        elif history.tip.index >= owed.index:
            self._history = None
        elif history.tip.index > reached:
            self._ask(sender, history, owed)

    def _ask(self, peer: int, history: PartialHistory, owed: LogPosition) -> None:
        until = LogPrefix(owed.index, owed.chain)
        self._node.send(peer, Lost(self._node.membership.ensemble, history.tip, until))
