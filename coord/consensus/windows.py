"""Windows: times in which voters append without the leader, and any replica commits by itself.

A write from a follower's client waits for four messages: to the leader, to the others, back, and
back. In a window the follower offers it to all voters, and these tell each other what they have
stored: two messages. It is Fast Flexible Paxos within the one log; `tests/models/fast.pml` is a
model of it, `docs/protocol.md` says why it is safe.

W1. Only a leader that is established opens a window, and while it is open only voters append. One
    joins whose log ends where the leader's does.
W2. A vote is an entry behind the log, durable before it is told. Its chain covers all before it: so
    votes are equal only if the whole logs are. What a voter has told to follow a place of the log
    never changes within the window.
W3. A fast quorum of equal votes of one window decides. Whoever was offered the same appends it, and
    votes again for the rest of what it was offered.
W4. An entry from the leader that is not the first of one's votes voids them all. Who has no vote
    left after one has to join again, and then takes what it was offered for offered just now.
W5. The leader closes a window when nothing more can be decided in it, as far as votes tell; or it
    asks for final words, and appends what these force (`forced`). Then it proposes as ever. So
    whatever was decided before is in its log: reads wait for that.
W6. Promises tell the votes, too. To the best history among them a new leader adds what they force,
    as it was made: with the epoch of the votes.
W7. Who has lost votes says so: it counts as silent behind those that it can read, and votes only
    where the others cannot have been. Who owes entries of its log, or has trimmed what it would
    have to say, gives no word. Where too few words come, somebody else has to lead.
"""

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import attrs

from coord.consensus import checks
from coord.consensus.log import LogEntry, make_entry
from coord.consensus.membership import Disk
from coord.consensus.messages import (
    CloseWindow,
    FinalWord,
    LogPrefix,
    Offer,
    OpenWindow,
    Vote,
)
from coord.consensus.role import NodeState
from coord.consensus.settings import IDLE_HEARTBEATS

VOTES_BYTES_MAX: Final = 1 << 20
"""Of what waits behind the log; it travels with promises and final words."""

VOTES_MAX: Final = 64
"""So many writes wait to be decided: a few round trips' worth."""
SILENCE: Final = IDLE_HEARTBEATS + 1
"""Heartbeats without a word of a window after which it is taken for closed."""


class WindowCounts:
    """What became of entries since this replica started, for whoever watches it."""

    def __init__(self) -> None:
        self.committed = 0
        """Those that were committed while it followed a leader, or was one."""
        self.by_votes = 0
        """Those among them that voters had decided without the leader."""
        self.collisions = 0
        """Leader: windows that ended because votes for one place were too different."""
        self.settled = 0
        """Leader: entries that it had to append itself when a window ended."""


class Voting:
    """One replica as a voter, and as one that learns from the votes of others."""

    def __init__(self, node: NodeState) -> None:
        self._node = node
        self._journal = node.journal
        self._epoch = node.journal.promised
        self.window = 0
        """The window in which this replica votes; 0: in none."""
        self._open_ms = node.now_ms
        """When the leader last said that it is open."""
        self._end = 0
        """Where its log ended when it joined, or by what was decided since."""
        self._told = 0
        """The others were told of its votes up to this index."""
        self._under_way: deque[tuple[int, Vote]] = deque()
        """What they are told, with the Persist that it waits for."""
        self._heard_window = 0
        self.heard: dict[Disk, dict[int, LogPrefix]] = {}
        """What each disk has voted for in the newest window, by the chain that it follows."""
        self.decided: dict[Disk, int] = {}
        """What was decided last, by each disk that has voted for it: a leader need not send it."""
        self.counts = WindowCounts()
        self._missed: list[Offer] = []
        """What was offered in a window while this replica did not vote there, or not yet."""

    @property
    def has_epoch(self) -> bool:
        """The promised epoch is the one whose history the log is."""
        return self._journal.current_epoch == self._journal.promised

    def begin_epoch(self) -> None:
        """Forget what belongs to another epoch, if this is a new one."""
        if self._epoch != self._journal.promised:
            self._epoch = self._journal.promised
            self.window = self._heard_window = 0
            self.heard = {}
            self._missed = []
            self._under_way.clear()

    def join(self, message: OpenWindow) -> None:
        """Vote in a window from now on, if our log is the leader's (W1)."""
        journal, state = self._journal, self._journal.vote_state
        number, last = message.window, journal.last
        self._open_ms = self._node.now_ms
        is_over = number < state.window or number <= state.closed
        if self.window == number or is_over or journal.owed is not None or self.is_slow:
            return
        if self._lacks_votes(number):
            return
        if LogPrefix(last.index, last.chain) != message.after:
            return
        if state.window != number:
            journal.void = []
            journal.drop_votes()
            journal.vote_state = attrs.evolve(state, window=number)
        self._listen(number)
        self.window, self._end, self._told = number, last.index, last.index
        self._catch_up()

    def _catch_up(self) -> None:
        """Vote for what was offered meanwhile, or in vain, as if it came only now (W4)."""
        offered = [vote.payload for vote in self._journal.void]
        offered += [offer.payload for offer in self._missed if offer.window == self.window]
        if offered:
            self._missed, self._journal.void = [], []
            newest = *self._journal.in_memory(2 * VOTES_MAX), *self._journal.votes
            known = {entry.payload for entry in newest}
            for payload in offered:
                if payload not in known and self.may_vote:
                    self._journal.vote(payload)

    def take(self, offer: Offer) -> None:
        """Vote for what is offered, or remember it until this replica votes again."""
        if offer.window == self.window and self.may_vote:
            self._journal.vote(offer.payload)
        elif offer.window > self.window:
            missed = [*(each for each in self._missed if each.window >= offer.window), offer]
            size = sum([len(each.payload) for each in missed])
            if len(missed) <= VOTES_MAX and size < VOTES_BYTES_MAX:
                self._missed = missed

    def _lacks_votes(self, window: int) -> bool:
        """Whether votes were lost that this replica cast in a window (W7)."""
        return self._journal.lacks_votes and self._journal.vote_state.window == window

    @property
    def is_slow(self) -> bool:
        """The disk is far behind: outside a window the leader sends no more than it takes."""
        return self._journal.unstored_bytes > 2 * self._node.settings.limits.window

    @property
    def is_in_window(self) -> bool:
        """This replica votes for what it is offered."""
        if not self.window or not self.has_epoch:
            return False
        journal, node = self._journal, self._node
        is_silent = node.now_ms - self._open_ms > SILENCE * node.settings.heartbeat_ms
        if is_silent or self.is_slow or (not journal.votes and journal.last.index != self._end):
            self.window = 0  # W4
            return False
        return True

    @property
    def may_vote(self) -> bool:
        """What is offered now would be voted for."""
        votes = self._journal.votes
        has_room = len(votes) < VOTES_MAX and (
            sum([len(entry.payload) for entry in votes]) < VOTES_BYTES_MAX
        )
        return has_room and self.is_in_window

    def flush(self) -> None:
        """Tell all voters what is new among our votes, once it is durable (W2)."""
        journal = self._journal
        place = max(0, self._told - journal.last.index)
        fresh = journal.votes[place:]
        if not fresh or not self.has_epoch:
            return
        before = journal.votes[place - 1] if place else journal.last
        marks = tuple([LogPrefix(each.index, each.chain) for each in (before, *fresh)])
        self._told = fresh[-1].index
        message = Vote(self._epoch, journal.vote_state.window, self._node.disk[1], marks)
        for peer in self._node.membership.other_voters:
            self._node.outbox.send_when_durable(peer, message)
        self._under_way.append((journal.votes_number, message))
        self.stored()

    def stored(self) -> None:
        """Hear our own votes, too, once they are durable."""
        while self._under_way and self._under_way[0][0] <= self._journal.stored_number:
            _number, message = self._under_way.popleft()
            self.hear(self._node.settings.id, message)

    def hear(self, sender: int, message: Vote) -> None:
        """Take note of votes behind our log, and append what they decide."""
        self._listen(message.window)
        if message.window != self._heard_window:
            return
        disk, last = (sender, message.disk_id), self._journal.last.index
        known = self.heard.get(disk, {})
        known.update((before.chain, mark) for before, mark in pairwise(message.marks))
        self.heard[disk] = {
            chain: mark
            for chain, mark in known.items()
            if last < mark.index <= last + 2 * VOTES_MAX
        }
        self._append_decided()

    def _listen(self, window: int) -> None:
        if window > self._heard_window:
            self._heard_window = window
            self.heard = {}

    def next_votes(self) -> dict[Disk, int]:
        """Return the chain for which each disk has voted behind our log."""
        chain = self._journal.last.chain
        return {disk: known[chain].chain for disk, known in self.heard.items() if chain in known}

    def _append_decided(self) -> None:
        """Append what a fast quorum has voted for, and vote again for the rest (W3)."""
        journal, offered = self._journal, self._journal.votes
        is_ours = journal.vote_state.window == self._heard_window and self.has_epoch
        if not offered or not is_ours:
            return
        while (entry := self._decided(offered)) is not None:
            # One of them, for the same may be offered twice, and decided twice.
            place = [vote.payload for vote in offered].index(entry.payload)
            offered = [*offered[:place], *offered[place + 1 :]]
            journal.append([entry])
            journal.commit(entry.index)
            self._end = entry.index
            self.counts.by_votes += 1
        journal.void = []
        if offered and not journal.votes and self.is_in_window:
            self._told = journal.last.index
            for vote in offered:
                journal.vote(vote.payload)

    def _decided(self, offered: Sequence[LogEntry]) -> LogEntry | None:
        """Return the next entry, if it is decided and made of something that we were offered."""
        journal, voted = self._journal, self.next_votes()
        decided = checks.may_be_decided(self._node.membership.electorates[-1], voted, silent=0)
        for vote in offered if decided else ():
            entry = vote
            if vote.chain not in decided:
                entry = make_entry(journal.last, self._epoch, vote.kind, vote.payload)
            if entry.chain in decided:
                self.decided.update(
                    (disk, entry.index) for disk, chain in voted.items() if chain == entry.chain
                )
                return entry
        return None

    def close(self, message: CloseWindow) -> FinalWord | None:
        """Vote no more up to a window, and say what we have there (W5)."""
        journal, state = self._journal, self._journal.vote_state
        if journal.owed is not None:
            return None
        if state.closed < message.window:
            journal.vote_state = attrs.evolve(state, closed=message.window)
        if self.window <= message.window:
            self.window = 0
        entries = self._behind(message.after, message.window)
        if entries is None:
            return None
        are_all = not self._lacks_votes(message.window)
        return FinalWord(self._epoch, message.window, self._node.disk[1], tuple(entries), are_all)

    def _behind(self, after: LogPrefix, window: int) -> Sequence[LogEntry] | None:
        """What our log and our votes of a window hold behind a place; None: it was trimmed."""
        journal = self._journal
        votes = journal.votes if journal.vote_state.window == window else []
        if after.index < journal.base.index:
            return None
        if journal.holds(after):
            found: list[LogEntry] = []
            while (first := after.index + 1 + len(found)) <= journal.last.index:
                found += journal.entries(first, journal.last.index, VOTES_BYTES_MAX)
            return found + votes
        for place, entry in enumerate(votes, 1):
            if (entry.index, entry.chain) == (after.index, after.chain):
                return votes[place:]
        return ()
