"""Fast path: a voter votes for offers, and appends what the votes decide.

A *window* is a period in which voters commit without the leader. An *offer* is a batch of writes
sent to all voters. A *vote* is an entry made from an offer and stored beyond the end of the log;
its *chain* is a checksum over it and all earlier entries. Rules W1 to W7 are in `fast_path`.

The other voters do not wait for one that is slow or far behind. That voter gets entries or a
snapshot from the leader as usual, and joins the window again when it has caught up.
"""

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from coord.core.consensus.fast_forced import may_be_decided
from coord.core.consensus.invariants import require
from coord.core.consensus.log import LogEntry, make_entry
from coord.core.consensus.membership import Disk
from coord.core.consensus.messages import CloseWindow, FinalWord, LogPrefix, Offer, OpenWindow, Vote
from coord.core.consensus.role import NodeState
from coord.core.consensus.settings import IDLE_HEARTBEATS

VOTES_BYTES_MAX: Final = 1 << 20
"""Limit on the payloads of a replica's votes, because one message must carry them all."""
VOTES_MAX: Final = 64
"""Limit on a replica's undecided votes: enough for a few round trips."""
SILENCE: Final = IDLE_HEARTBEATS + 1
"""A voter leaves a window after this many heartbeat intervals without an OpenWindow."""


class Voting:
    """One replica's own voting, and its count of everybody's votes."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self._votes = node.journal.begin_voting()
        self._epoch = node.journal.promised
        self.window = 0
        """The window in which this replica votes; 0 for none."""
        self._open_ms = node.now_ms
        self._end = 0
        """The log's end at the last join or decision; a later end came from the leader (W4)."""
        self._sent_index = 0
        self._unstored: deque[tuple[int, Vote]] = deque()
        """Own votes that are not durable yet, each with the number of its write to the disk."""
        self._heard_window = 0
        self.heard: dict[Disk, dict[int, LogPrefix]] = {}
        """Each disk's votes in the newest window, keyed by the chain that they follow."""
        self._decided_by: dict[Disk, int] = {}
        """The last decided index that each disk voted for: the leader need not send that entry."""
        self._missed: list[Offer] = []
        """The offers for a window that this replica has not joined yet."""

    @property
    def has_epoch(self) -> bool:
        """Whether this replica has taken over the log of the promised epoch's leader."""
        return self._journal.current_epoch == self._journal.promised

    def begin_epoch(self) -> None:
        """Forget the windows of the previous epoch, if a new one was promised."""
        if self._epoch != self._journal.promised:
            self._epoch = self._journal.promised
            self.window = self._heard_window = 0
            self.heard = {}
            self._decided_by, self._missed = {}, []
            self._unstored.clear()

    def join(self, message: OpenWindow) -> None:
        """Vote in a window from now on, if this log ends where the leader's does (W1)."""
        votes, number, last = self._votes, message.window, self._log.last
        self._open_ms = self._node.now_ms
        is_over = number < votes.window or number <= votes.closed
        if self.window == number or is_over or self._journal.owed is not None or self.is_slow:
            return
        if self._lacks_votes(number) or self._log.end != message.after:
            return
        votes.join(number)
        self._listen(number)
        self.window, self._end, self._sent_index = number, last.index, last.index
        self._catch_up()

    def _catch_up(self) -> None:
        """Vote for the offers that were missed or whose votes became void, unless logged (W4)."""
        offered = [vote.payload for vote in self._votes.take_void()]
        offered += [offer.payload for offer in self._missed if offer.window == self.window]
        if offered:
            self._missed = []
            newest = *self._log.in_memory(2 * VOTES_MAX), *self._votes.entries
            known = {entry.payload for entry in newest}
            for payload in offered:
                if payload not in known and self.may_vote:
                    self._cast(payload)

    def offer(self, payload: bytes) -> None:
        """Offer a batch of operations to all voters, and vote for it."""
        message = Offer(self._journal.promised, self.window, payload)
        for peer in self._node.membership.other_voters:
            self._node.send(peer, message)
        self._cast(payload)

    def _cast(self, payload: bytes) -> None:
        require(
            self.has_epoch,
            "J4: a replica must append only in the epoch that it has promised and adopted",
        )
        self._votes.cast(self._journal.current_epoch, payload)

    def take(self, offer: Offer) -> None:
        """Vote for an offer, or keep it until this replica joins the offer's window."""
        if offer.window == self.window and self.may_vote:
            self._cast(offer.payload)
        elif offer.window > self.window:
            missed = [*(each for each in self._missed if each.window >= offer.window), offer]
            size = sum([len(each.payload) for each in missed])
            if len(missed) <= VOTES_MAX and size < VOTES_BYTES_MAX:
                self._missed = missed

    def _lacks_votes(self, window: int) -> bool:
        """Tell whether the disk has lost votes of this window (W7)."""
        return not self._votes.are_all and self._votes.window == window

    @property
    def is_slow(self) -> bool:
        """Whether the disk is too far behind to vote. The leader then sends entries at its pace."""
        return self._log.unstored_bytes > 2 * self._node.settings.limits.in_flight

    @property
    def is_in_window(self) -> bool:
        """Whether this replica is still in its window. Side effect: it leaves if it has to."""
        if not self.window or not self.has_epoch:
            return False
        node = self._node
        is_silent = node.now_ms - self._open_ms > SILENCE * node.settings.heartbeat_ms
        is_overtaken = not self._votes.entries and self._log.last.index != self._end
        if is_silent or self.is_slow or is_overtaken:
            self.window = 0  # W4
            return False
        return True

    @property
    def may_vote(self) -> bool:
        """Whether this replica would vote for an offer now."""
        votes = self._votes.entries
        has_room = sum([len(entry.payload) for entry in votes]) < VOTES_BYTES_MAX
        return has_room and len(votes) < VOTES_MAX and self.is_in_window

    def flush(self) -> None:
        """Send the new votes to all voters once they are durable (W2)."""
        place = max(0, self._sent_index - self._log.last.index)
        fresh = self._votes.entries[place:]
        if not fresh or not self.has_epoch:
            return
        before = self._votes.entries[place - 1] if place else self._log.last
        prefixes = tuple([LogPrefix(each.index, each.chain) for each in (before, *fresh)])
        self._sent_index = fresh[-1].index
        message = Vote(self._epoch, self._votes.window, self._node.disk[1], prefixes)
        for peer in self._node.membership.other_voters:
            self._node.send_when_durable(peer, message)
        number = self._journal.number + (not self._votes.are_written)
        self._unstored.append((number, message))
        self.stored()

    def stored(self) -> None:
        """Count this replica's own votes once they are durable."""
        while self._unstored and self._unstored[0][0] <= self._journal.stored_number:
            _number, message = self._unstored.popleft()
            self.hear(self._node.settings.id, message)

    def hear(self, sender: int, message: Vote) -> None:
        """Count votes beyond the end of the log, and append the entries that they decide."""
        self._listen(message.window)
        if message.window != self._heard_window:
            return
        disk, last = (sender, message.disk_id), self._log.last.index
        known = self.heard.get(disk, {})
        known.update((before.chain, prefix) for before, prefix in pairwise(message.prefixes))
        self.heard[disk] = {
            chain: prefix
            for chain, prefix in known.items()
            if last < prefix.index <= last + 2 * VOTES_MAX
        }
        self._append_decided()

    def _listen(self, window: int) -> None:
        if window > self._heard_window:
            self._heard_window = window
            self.heard = {}

    def next_votes(self) -> dict[Disk, int]:
        """Return the chain of each disk's vote for the entry that follows this log."""
        chain = self._log.last.chain
        return {disk: known[chain].chain for disk, known in self.heard.items() if chain in known}

    def _append_decided(self) -> None:
        """Append the decided entries, and vote again for the other offers (W3)."""
        journal, offered = self._journal, self._votes.entries
        is_ours = self._votes.window == self._heard_window and self.has_epoch
        if not offered or not is_ours:
            return
        while (entry := self._decided(offered)) is not None:
            # Remove only one: the same payload may be offered twice and decided twice.
            place = [vote.payload for vote in offered].index(entry.payload)
            offered = [*offered[:place], *offered[place + 1 :]]
            journal.append([entry])
            journal.commit(entry.index)
            self._end = entry.index
            self._node.counts.by_votes += 1
        self._votes.take_void()
        if offered and not self._votes.entries and self.is_in_window:
            self._sent_index = self._log.last.index
            for vote in offered:
                self._cast(vote.payload)

    def _decided(self, offered: Sequence[LogEntry]) -> LogEntry | None:
        """Return the next entry, if it is decided and its payload was offered to this replica."""
        voted = self.next_votes()
        decided = may_be_decided(self._node.membership.electorates[-1], voted, silent=0)
        for vote in offered if decided else ():
            entry = vote
            if vote.chain not in decided:
                entry = make_entry(self._log.last, self._epoch, vote.kind, vote.payload)
            if entry.chain in decided:
                self._decided_by.update(
                    (disk, entry.index) for disk, chain in voted.items() if chain == entry.chain
                )
                return entry
        return None

    def take_decided(self) -> dict[Disk, int]:
        """Return, once, the last decided index that each disk has voted for."""
        decided, self._decided_by = self._decided_by, {}
        return decided

    def close(self, message: CloseWindow) -> FinalWord | None:
        """Vote no more in this window or an earlier one, and report the votes cast (W5)."""
        if self._journal.owed is not None:
            return None
        self._votes.close(message.window)
        if self.window <= message.window:
            self.window = 0
        entries = self._behind(message.after, message.window)
        if entries is None:
            return None
        are_all = not self._lacks_votes(message.window)
        return FinalWord(self._epoch, message.window, self._node.disk[1], tuple(entries), are_all)

    def _behind(self, after: LogPrefix, window: int) -> Sequence[LogEntry] | None:
        """Return the entries and the window's votes that follow a prefix; None if trimmed."""
        votes = self._votes.entries if self._votes.window == window else []
        if after.index < self._log.base.index:
            return None
        if self._log.holds(after):
            found: list[LogEntry] = []
            while (first := after.index + 1 + len(found)) <= self._log.last.index:
                found += self._log.entries(first, self._log.last.index, VOTES_BYTES_MAX)
            return found + votes
        count = self._votes.count_until(after)
        return votes[count:] if count else ()
