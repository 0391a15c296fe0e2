"""Opening: when a leader lets the voters append without it, and how it takes that back.

A window is open while writes rarely meet: a write that meets another one waits longer than through
the leader. So the leader closes the window when votes for one place differ too much to decide, or
stand undecided for long; and each time it waits twice as long before it opens the next one. It also
closes one for what only it can do: to confirm a read, to change the members, to leave; and when no
fast quorum answers any more.

Rules W1 and W5 of `windows` are kept here.
"""

from typing import Final

from coord.consensus.fast_forced import Word, forced_entries, may_be_decided
from coord.consensus.fast_voter import Voting
from coord.consensus.leader import LeaderRole
from coord.consensus.log import EntryKind, LogEntry
from coord.consensus.membership import Disk
from coord.consensus.messages import CloseWindow, FinalWord, OpenWindow
from coord.consensus.role import Flow, NodeState
from coord.quorums.expression import mask_of

STEADY: Final = 20
"""After so many entries without a collision, earlier ones are forgotten."""


class WindowKeeper:
    """The windows of one leader's epoch."""

    def __init__(self, node: NodeState, voting: Voting, role: LeaderRole) -> None:
        self._node = node
        self._journal = node.journal
        self._voting = voting
        self._role = role
        self._number = 0
        self._opened: OpenWindow | None = None
        self._closing: CloseWindow | None = None
        self._closing_ms = node.now_ms
        self._words: dict[Disk, Word] = {}
        self._is_unwanted = False
        self._said_ms = node.now_ms
        self._open_ms = node.now_ms
        self._pause_ms = node.settings.heartbeat_ms
        self._place = 0
        """Where the log ended, and since when, while votes stand behind it."""
        self._since_ms = node.now_ms
        self._first = 0
        """Where it ended when the window was opened."""
        self._waiting: list[int] = []
        """Reads that wait for the end of the window."""
        self._settled = 0
        """What a window has left in the log, which may have been told to clients."""

    @property
    def is_open(self) -> bool:
        """Only voters append."""
        return self._opened is not None

    def want_log(self) -> None:
        """The leader has something to do that it cannot do in a window."""
        self._is_unwanted = True

    def delays_barrier(self, token: int) -> bool:
        """Keep a read waiting until all that was decided without the leader is committed (W5)."""
        if self._is_done:
            return False
        self._waiting.append(token)
        return True

    def fail_barriers(self) -> None:
        """Fail the reads that wait."""
        self._node.outbox.failed.extend(self._waiting)
        self._waiting.clear()

    def check_contact_soon(self) -> None:
        """A connection is gone: see at once whether those who are left can decide."""
        self._said_ms = self._node.now_ms - self._node.settings.heartbeat_ms

    def take_word(self, sender: int, message: FinalWord) -> None:
        """Note what a voter has in the window that ends."""
        if self._closing is not None and message.window == self._closing.window:
            self._words[sender, message.disk_id] = Word(message.entries, message.are_all)

    def flush(self) -> None:
        """Open, go on, or close."""
        if self._closing is not None:
            self._settle()
        elif self._opened is not None:
            self._go_on(self._opened)
        elif not self._waiting and self._node.now_ms >= self._open_ms:
            self._open()
        if self._waiting and not self._role.is_established:
            self.fail_barriers()
        elif self._waiting and self._is_done:
            for token in self._waiting:
                self._role.barrier(token)
            self._waiting.clear()

    @property
    def _is_done(self) -> bool:
        """Nothing is decided that the leader does not know to be committed."""
        return self._opened is None and self._journal.commit_index >= self._settled

    def _open(self) -> None:
        journal, last = self._journal, self._journal.log.last
        is_quiet = last.index == journal.commit_index and journal.configurations.may_change
        if not is_quiet or not self._may_last:
            return
        if len(self._node.membership.voters) < 2 or not self._hears_enough(last.index):
            self._open_ms = self._node.now_ms + self._node.settings.heartbeat_ms
            return
        self._number += 1
        self._is_unwanted = False
        self._first = self._place = last.index
        self._since_ms = self._node.now_ms
        self._say_open()

    @property
    def _may_last(self) -> bool:
        """The leader goes on, and votes."""
        return self._role.accepts and not self._voting.is_slow

    def _hears_enough(self, stored: int) -> bool:
        """Whether a fast quorum answers, and has stored so much."""
        membership = self._node.membership
        fast = membership.system.replicates_fast
        since_ms = self._role.lately_ms
        near = {self._node.disk}
        near.update(
            (peer.peer, peer.disk_id)
            for peer in self._role.peers
            if peer.stored >= stored and peer.contact_ms > since_ms and peer.flow is Flow.ENTRIES
        )
        return fast is not None and fast.holds(mask_of(membership.electorates[-1].among(near)))

    def _say_open(self) -> None:
        self._opened = OpenWindow(self._role.epoch, self._number, self._journal.log.end)
        self._said_ms = self._node.now_ms
        self._voting.join(self._opened)
        for peer in self._node.membership.other_voters:
            self._node.outbox.send(peer, self._opened)

    def _go_on(self, opened: OpenWindow) -> None:
        node = self._node
        for (peer, _disk_id), index in self._voting.take_decided().items():
            if peer in self._role.progress:
                self._role.progress[peer].skip(index)
        is_dead = self._is_dead()
        is_stuck = is_dead or self._is_stuck()
        if is_stuck:
            self._node.counts.collisions += 1
            self._pause_ms = min(2 * self._pause_ms, node.settings.pause_ms)
        elif self._journal.log.last.index - self._first >= STEADY:
            self._pause_ms = node.settings.heartbeat_ms
        if is_stuck or self._is_unwanted or self._waiting or not self._may_last:
            self._close(opened, is_dead=is_dead)
        elif self._is_to_be_said:
            if self._hears_enough(0):
                self._say_open()
            else:
                self._close(opened, is_dead=False)

    @property
    def _is_to_be_said(self) -> bool:
        """Whether to say again that it is open: soon where a vote may be missing for that (W4)."""
        now_ms, heartbeat_ms = self._node.now_ms, self._node.settings.heartbeat_ms
        silent_ms, waiting_ms = now_ms - self._said_ms, now_ms - self._since_ms
        return silent_ms >= heartbeat_ms or min(silent_ms, waiting_ms) >= heartbeat_ms // 4

    def _is_dead(self) -> bool:
        """Whether nothing can be decided any more in this window, as far as its votes tell (W5).

        What follows our log is decided by votes that follow it, and these never change (W2).
        """
        voted = self._voting.next_votes()
        if len(set(voted.values())) < 2:
            return False
        electorate = self._node.membership.electorates[-1]
        silent = mask_of(set(electorate.voters) - electorate.among(voted))
        return not may_be_decided(electorate, voted, silent)

    def _is_stuck(self) -> bool:
        """Whether votes behind the log have been undecided for long, or decided without us."""
        now_ms, last = self._node.now_ms, self._journal.log.last.index
        heard = self._voting.heard.values()
        is_waiting = any(each.stored > last for each in self._role.progress.values()) or any(
            vote.index > last for known in heard for vote in known.values()
        )
        if not is_waiting or last != self._place:
            self._place, self._since_ms = last, now_ms
        return now_ms - self._since_ms > self._node.settings.election_ms // 2

    def _close(self, opened: OpenWindow, *, is_dead: bool) -> None:
        self._closing = CloseWindow(opened.epoch, opened.window, self._journal.log.end)
        self._closing_ms = self._node.now_ms
        self._words = {}
        word = self._voting.close(self._closing)
        if word is not None:
            self._words[self._node.disk] = Word(word.entries, word.are_all)
        self._ask()
        if is_dead:
            self._go_back([])
        else:
            self._settle()

    def _ask(self) -> None:
        self._said_ms = self._node.now_ms
        for peer in self._node.membership.other_voters:
            if self._closing is not None and all(peer != voter for voter, _ in self._words):
                self._node.outbox.send(peer, self._closing)

    def _settle(self) -> None:
        """Append what the final words force, and be a leader as ever (W5)."""
        closing = self._closing
        assert closing is not None
        electorate = self._node.membership.electorates[-1]
        forced = forced_entries(electorate, closing.after, self._words)
        if forced is None:
            now_ms, settings = self._node.now_ms, self._node.settings
            if now_ms - self._said_ms >= settings.heartbeat_ms:
                self._ask()
            if now_ms - self._closing_ms > settings.election_ms:
                self._role.resign()  # W7
            return
        self._go_back(forced)

    def _go_back(self, forced: list[LogEntry]) -> None:
        """Append what must be, then what else we were offered: that saves it another way here."""
        journal, before = self._journal, self._journal.log.last.index
        offered = [vote.payload for vote in journal.voted]
        journal.append([entry for entry in forced if entry.index > before])
        for payload in offered:
            if all(entry.payload != payload for entry in forced):
                journal.append_new(EntryKind.OPERATIONS, payload)
        self._settled = journal.log.last.index
        self._role.announce_stored(until=self._settled)
        self._node.counts.settled += self._settled - before
        self._opened = self._closing = None
        pause_ms = self._pause_ms
        if self._is_unwanted:  # whoever wanted the log looks again soon
            pause_ms = max(pause_ms, self._node.settings.election_ms)
        self._open_ms = self._node.now_ms + pause_ms
