"""Fast path: when the leader opens a window, and how it closes it (W1 and W5 of `fast_path`).

In a *window*, voters commit writes by voting, without the leader. That pays only while writes
rarely collide, because a colliding write waits longer than it would through the leader. So the
leader closes the window when the votes at one index differ too much to decide, or stay undecided
for half an election timeout. Each time, it doubles the pause before the next window. It also closes
the window to confirm a read, to change the members or to resign, and when no fast quorum answers.
To close it, the leader asks each voter for its *final word*: the voter stops voting and reports its
votes.
"""

from typing import Final

from coord.core.consensus.fast_forced import Word, forced_entries, may_be_decided
from coord.core.consensus.fast_voter import Voting
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.membership import Disk
from coord.core.consensus.messages import CloseWindow, FinalWord, OpenWindow
from coord.core.consensus.role import Flow, NodeState
from coord.core.quorums.expression import mask_of

STEADY: Final = 20
"""After this many entries in one window, the pause between windows returns to its minimum."""


class WindowKeeper:
    """Opens and closes the windows of one leader's epoch."""

    def __init__(self, node: NodeState, voting: Voting, role: LeaderRole) -> None:
        self._node = node
        self._journal = node.journal
        self._voting = voting
        self._role = role
        self._number = 0
        self._opened: OpenWindow | None = None
        self._closing: CloseWindow | None = None
        self._words: dict[Disk, Word] = {}
        self._is_log_wanted = False
        self._closing_ms = self._sent_ms = self._open_ms = node.now_ms
        self._pause_ms = node.settings.heartbeat_ms
        self._stuck_index = 0
        """Where the log has ended since `_stuck_ms`, while undecided votes wait beyond it."""
        self._stuck_ms = node.now_ms
        self._opened_at = 0
        self._waiting: list[tuple[int, Disk | None]] = []
        """The arguments for `LeaderRole.barrier` of the reads that wait (W5)."""
        self._closed_at = 0
        """The end of the log when the last window closed; clients may know of those entries."""

    @property
    def is_open(self) -> bool:
        """Whether a window is open or still closing."""
        return self._opened is not None

    def yield_log(self) -> bool:
        """Make the next `flush` close the window; tell whether the leader may append now."""
        self._is_log_wanted |= self.is_open
        return not self.is_open

    def delays_barrier(self, token: int, asker: Disk | None) -> bool:
        """Keep a read waiting until all that was decided without the leader is committed (W5)."""
        if self._is_done:
            return False
        self._waiting.append((token, asker))
        return True

    def fail_barriers(self) -> None:
        """Fail the reads that wait."""
        self._node.effects.failed.extend([token for token, _ in self._waiting])
        self._waiting.clear()

    def check_contact_soon(self) -> None:
        """Make the next `flush` check whether the connected voters are still a fast quorum."""
        self._sent_ms = self._node.now_ms - self._node.settings.heartbeat_ms

    def take_word(self, sender: int, message: FinalWord) -> None:
        """Note a voter's final word for the window that is closing."""
        if self._closing is not None and message.window == self._closing.window:
            self._words[sender, message.disk_id] = Word(message.entries, message.are_all)

    def flush(self) -> None:
        """Open a window, keep it open or close it; release the reads that need wait no longer."""
        if self._closing is not None:
            self._finish_closing()
        elif self._opened is not None:
            self._keep_open(self._opened)
        elif not self._waiting and self._node.now_ms >= self._open_ms:
            self._open()
        if self._waiting and not self._role.is_established:
            self.fail_barriers()
        elif self._waiting and self._is_done:
            for token, asker in self._waiting:
                self._role.barrier(token, asker)
            self._waiting.clear()

    @property
    def _is_done(self) -> bool:
        """Whether the leader's commit index covers every decided entry."""
        return self._opened is None and self._journal.commit_index >= self._closed_at

    def _open(self) -> None:
        journal, last = self._journal, self._journal.log.last
        is_quiet = last.index == journal.commit_index and journal.configurations.may_change
        if not is_quiet or not self._may_stay_open:
            return
        if len(self._node.membership.voters) < 2 or not self._hears_enough(last.index):
            self._open_ms = self._node.now_ms + self._node.settings.heartbeat_ms
            return
        self._number += 1
        self._is_log_wanted = False
        self._opened_at = self._stuck_index = last.index
        self._stuck_ms = self._node.now_ms
        self._announce()

    @property
    def _may_stay_open(self) -> bool:
        return self._role.accepts and not self._voting.is_slow

    def _hears_enough(self, stored: int) -> bool:
        """Tell whether a fast quorum answers heartbeats and has stored up to an index."""
        membership = self._node.membership
        fast = membership.system.replicates_fast
        since_ms = self._role.lately_ms
        in_step = {self._node.disk}
        in_step.update(
            (peer.peer, peer.disk_id)
            for peer in self._role.peers
            if peer.stored >= stored and peer.contact_ms > since_ms and peer.flow is Flow.ENTRIES
        )
        return fast is not None and fast.holds(mask_of(membership.electorates[-1].among(in_step)))

    def _announce(self) -> None:
        self._opened = OpenWindow(self._role.epoch, self._number, self._journal.log.end)
        self._sent_ms = self._node.now_ms
        self._voting.join(self._opened)
        for peer in self._node.membership.other_voters:
            self._node.send(peer, self._opened)

    def _keep_open(self, opened: OpenWindow) -> None:
        node = self._node
        for (peer, _disk_id), index in self._voting.take_decided().items():
            if peer in self._role.progress:
                self._role.progress[peer].skip(index)
        is_dead = self._is_dead()
        is_stuck = is_dead or self._is_stuck()
        if is_stuck:
            self._node.counts.collisions += 1
            self._pause_ms = min(2 * self._pause_ms, node.settings.pause_ms)
        elif self._journal.log.last.index - self._opened_at >= STEADY:
            self._pause_ms = node.settings.heartbeat_ms
        if is_stuck or self._is_log_wanted or self._waiting or not self._may_stay_open:
            self._close(opened, is_dead=is_dead)
        elif self._should_announce:
            if self._hears_enough(0):
                self._announce()
            else:
                self._close(opened, is_dead=False)

    @property
    def _should_announce(self) -> bool:
        """Whether to repeat OpenWindow: sooner while votes wait, as a voter may have left (W4)."""
        now_ms, heartbeat_ms = self._node.now_ms, self._node.settings.heartbeat_ms
        silent_ms, waiting_ms = now_ms - self._sent_ms, now_ms - self._stuck_ms
        return silent_ms >= heartbeat_ms or min(silent_ms, waiting_ms) >= heartbeat_ms // 4

    def _is_dead(self) -> bool:
        """Tell whether the votes at the next index differ too much to decide any entry (W5).

        Only votes that follow the leader's log count, because only those can never change (W2).
        """
        voted = self._voting.next_votes()
        if len(set(voted.values())) < 2:
            return False
        electorate = self._node.membership.electorates[-1]
        silent = mask_of(set(electorate.voters) - electorate.among(voted))
        return not may_be_decided(electorate, voted, silent)

    def _is_stuck(self) -> bool:
        """Tell whether the leader's log has lagged behind votes for half an election timeout."""
        now_ms, last = self._node.now_ms, self._journal.log.last.index
        heard = self._voting.heard.values()
        is_waiting = any(each.stored > last for each in self._role.progress.values()) or any(
            vote.index > last for known in heard for vote in known.values()
        )
        if not is_waiting or last != self._stuck_index:
            self._stuck_index, self._stuck_ms = last, now_ms
        return now_ms - self._stuck_ms > self._node.settings.election_ms // 2

    def _close(self, opened: OpenWindow, *, is_dead: bool) -> None:
        self._closing = CloseWindow(opened.epoch, opened.window, self._journal.log.end)
        self._closing_ms = self._node.now_ms
        word = self._voting.close(self._closing)
        if word is not None:
            self._words[self._node.disk] = Word(word.entries, word.are_all)
        self._ask()
        if is_dead:
            self._resume([])
        else:
            self._finish_closing()

    def _ask(self) -> None:
        self._sent_ms = self._node.now_ms
        for peer in self._node.membership.other_voters:
            if self._closing is not None and all(peer != voter for voter, _ in self._words):
                self._node.send(peer, self._closing)

    def _finish_closing(self) -> None:
        """Propose again once the final words suffice; else ask again, or time out and resign."""
        closing = self._closing
        assert closing is not None
        electorate = self._node.membership.electorates[-1]
        forced = forced_entries(electorate, closing.after, self._words)
        if forced is None:
            now_ms, settings = self._node.now_ms, self._node.settings
            if now_ms - self._sent_ms >= settings.heartbeat_ms:
                self._ask()
            if not self._journal.is_stored:  # the others' disks may stall with this one
                self._closing_ms = now_ms
            elif now_ms - self._closing_ms > settings.election_ms:
                self._role.resign()  # W7
            return
        self._resume(forced)

    def _resume(self, forced: list[LogEntry]) -> None:
        """Append what may be decided, then the other offers, so nobody has to resend them."""
        journal, before = self._journal, self._journal.log.last.index
        offered = [vote.payload for vote in journal.voted]
        journal.append([entry for entry in forced if entry.index > before])
        for payload in offered:
            if all(entry.payload != payload for entry in forced):
                journal.append_new(EntryKind.OPERATIONS, payload)
        self._closed_at = journal.log.last.index
        self._role.announce_stored(until=self._closed_at)
        self._node.counts.settled += self._closed_at - before
        self._opened = self._closing = None
        self._words = {}
        pause_ms = self._pause_ms
        if self._is_log_wanted:  # stay closed until the caller of `yield_log` has tried again
            pause_ms = max(pause_ms, self._node.settings.election_ms)
        self._open_ms = self._node.now_ms + pause_ms
