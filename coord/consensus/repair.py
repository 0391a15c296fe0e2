"""Repair: how a replica comes by entries that its disk has lost.

What was stored may have been acknowledged, and an entry may be committed with this copy as one of
its quorum. So a damaged entry is never taken for one that was not there. `HardState.reach` says
where the log ended; a log that ends before that owes entries (`Journal.owed`). Then:

M1. It is no witness. It does not stand, and its promise says what it owes: that it listens to no
    older leader holds as ever, but what its log holds is too little for an election to go by.
M2. It follows whoever leads. A leader has its promises: from others, or from this replica while it
    was whole. So its history holds whatever is committed, and is taken as by any replica that is
    behind. Entries of the current epoch bring the log up to where it was; the history of a later
    one, or a snapshot of what is committed, takes the place of what was lost. Either way nothing is
    owed any more.
M3. It asks all members, again and again. There may be no leader, because what this replica knows
    is needed for one. Whoever holds both ends sends what lies between; both are named by their
    chains, so it is what was lost, whatever became of its epoch. It is put back as a whole, and the
    log is what it was when the last promise was made.
M4. It gives nothing up by itself. A candidate may lead without what was lost if it cannot have been
    committed, or if the history it leads with is not less (`candidate`, C4); then M2. Else the
    entry may be committed here and on replicas that are away: no leader is right until one of
    them is back.
"""

from collections.abc import Sequence
from typing import Final

from coord.consensus.history import PartialHistory
from coord.consensus.log import LogEntry
from coord.consensus.messages import FoundEntries, LogPrefix, Lost
from coord.consensus.role import NodeState

YEAR_MS: Final = 31_536_000_000
"""As good as never."""


class LogRepair:
    """One replica's lost entries, if there are any, and its answers to those who lost some."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self._history: PartialHistory | None = None
        self._start = LogPrefix(0, 0)
        """The end of the log when the history was begun."""
        self._ask_ms = node.now_ms

    @property
    def deadline_ms(self) -> int:
        """When to call `tick`; in a year when nothing is owed."""
        return self._ask_ms if self._node.journal.owed is not None else self._node.now_ms + YEAR_MS

    def tick(self) -> None:
        """Ask everybody, when it is time to (M3)."""
        node = self._node
        owed = node.journal.owed
        if owed is None or node.now_ms < self._ask_ms:
            return
        self._ask_ms = node.now_ms + 2 * node.settings.heartbeat_ms
        end = node.journal.log.end
        if self._history is None or self._start != end:
            self._history, self._start = PartialHistory(end), end
        for peer in node.membership.others:
            self._ask(peer, self._history)

    def receive(self, sender: int, message: Lost | FoundEntries) -> None:
        """Handle a message, whatever the epoch: what it says is true for ever."""
        if isinstance(message, Lost):
            self._answer(sender, message)
        else:
            self._take(sender, message)

    def _answer(self, sender: int, message: Lost) -> None:
        """Send what another one lost, if it is in our log or our votes, between the same places."""
        node, journal = self._node, self._node.journal
        before, until = message.before, message.until
        is_order = before.index < until.index
        if not is_order or not node.membership.knows(message.ensemble):
            return
        is_ours = journal.log.holds(until) or any(e.chain == until.chain for e in journal.voted)
        if not is_ours or not journal.log.holds(before):
            return
        last, bytes_max = journal.log.last.index, node.settings.limits.message
        entries: Sequence[LogEntry] = journal.voted[: until.index - last]
        if before.index < last:
            entries = journal.log.entries(before.index + 1, min(until.index, last), bytes_max)
        node.outbox.send(sender, FoundEntries(before, tuple(entries)))

    def _take(self, sender: int, message: FoundEntries) -> None:
        """Put entries back once all are there and end where the log did (M3)."""
        history, owed = self._history, self._node.journal.owed
        if history is None or owed is None or self._start != self._node.journal.log.end:
            return
        reached = history.tip.index
        history.offer(message.before, message.entries)
        if history.tip == LogPrefix(owed.index, owed.chain):
            self._history = None
            self._node.journal.restore(history.entries)
        elif history.tip.index >= owed.index:
            self._history = None
        elif history.tip.index > reached:
            self._ask(sender, history)

    def _ask(self, peer: int, history: PartialHistory) -> None:
        node, owed = self._node, self._node.journal.owed
        if owed is not None:
            until = LogPrefix(owed.index, owed.chain)
            node.outbox.send(peer, Lost(node.membership.ensemble, history.tip, until))
