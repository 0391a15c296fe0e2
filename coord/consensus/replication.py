"""Replication: how a leader's log travels to the members.

Everything goes to everybody at once; a quorum decides when it is committed. Members that are at the
same place are sent the same message. One that is behind is sent what it lacks from its own place
on, a window at a time, and one whose place is below the log a snapshot.
"""

from collections import deque

from coord.consensus.effects import SendSnapshot
from coord.consensus.entry_log import ENTRY_OVERHEAD
from coord.consensus.membership import Membership
from coord.consensus.messages import Commit, HeartbeatReply, LogPrefix, Promise, Propose
from coord.consensus.role import Flow, NodeState
from coord.frozen import record


class Progress:
    """What the leader knows of one member in this epoch, and what is on its way to it.

    Whatever a member reports may be late; reports only ever widen what is known to be stored. What
    is sent and not reported is bounded by a window in bytes, so a slow member costs its window and
    nothing else: it is sent more when it reports, read from the log on disk if need be.

    Loss is noticed by heartbeats: the answer to a heartbeat tells how far the member has come, and
    all that was sent before that heartbeat should be there.
    """

    def __init__(self, peer: int, window_bytes_max: int) -> None:
        self.peer = peer
        self._window_bytes_max = window_bytes_max
        self.flow = Flow.UNKNOWN
        self.next = 0
        self.stored = self.voted = -1
        self.gathered = -1
        self.contact_ms = -1
        self.answered_round = 0
        self.told_commit = 0
        self.told_stored = 0
        self.owes_greeting = False
        self.is_fenced = False
        self.window_bytes = 0
        self._window: deque[tuple[int, int]] = deque()
        self._started_round = -1
        self._marked_round = 0
        self._marked_index = 0

    @property
    def is_adopted(self) -> bool:
        """The member has stored the leader's initial history."""
        return self.stored >= 0

    @property
    def has_room(self) -> bool:
        """More may be sent."""
        return self.window_bytes < self._window_bytes_max

    def forget(self) -> None:
        """Start from nothing: the member's disk is another one."""
        self.stored = self.voted = self.gathered = -1
        self.pause()

    def pause(self) -> None:
        """Send nothing until the member reports."""
        self.flow = Flow.UNKNOWN
        self.told_stored = 0
        self._started_round = -1
        self._clear_window()

    def begin(self, after: int, current_round: int) -> None:
        """Send entries after an index which the member shares with us."""
        self.flow = Flow.ENTRIES
        self.next = after + 1
        self.owes_greeting = True
        self._started_round = current_round
        self._clear_window()

    def has_begun_since(self, promise: Promise) -> bool:
        """Tell whether the entries on their way answer this promise, or a later one."""
        return self.flow is Flow.ENTRIES and promise.round <= self._started_round

    def await_snapshot(self) -> None:
        """Send no entries until the member has a snapshot."""
        self.flow = Flow.SNAPSHOT
        self._clear_window()

    def sent(self, last: int, size: int) -> None:
        """Note entries on their way."""
        self.next = last + 1
        self.owes_greeting = False
        self.window_bytes += size
        self._window.append((last, size))

    def skip(self, last: int) -> None:
        """Note that the member has entries up to here, though they were not sent."""
        self.voted = last
        if self.flow is Flow.ENTRIES and not self.owes_greeting:
            self.next = max(self.next, last + 1)

    def mark(self, current_round: int) -> None:
        """Note what was sent before a heartbeat."""
        if self.flow is Flow.ENTRIES and not self._marked_round:
            self._marked_round = current_round
            self._marked_index = self.next - 1

    def report(self, stored: int, gathered: int) -> None:
        """Take a member's word for what it has."""
        self.stored = max(self.stored, stored)
        self.gathered = gathered
        reached = self.stored if self.is_adopted else gathered
        window = self._window
        while window and window[0][0] <= reached:
            self.window_bytes -= window.popleft()[1]

    def answer(self, message: HeartbeatReply) -> None:
        """Take the answer to a heartbeat; send again what was lost before it."""
        self.report(message.stored, message.gathered)
        self.answered_round = max(self.answered_round, message.round)
        self.contact_ms = max(self.contact_ms, message.sent_ms)
        if not self._marked_round or message.round < self._marked_round:
            return
        self._marked_round = 0
        if self.flow is not Flow.ENTRIES or message.gathered >= self._marked_index:
            return
        if message.gathered < 0:
            self.pause()
        elif message.gathered + 1 < self.next:
            self._clear_window()
            self.next = message.gathered + 1

    def _clear_window(self) -> None:
        self._window.clear()
        self.window_bytes = 0
        self._marked_round = 0


class Replication:
    """The log of one epoch on its way to the members."""

    def __init__(self, node: NodeState, epoch: int, initial: int) -> None:
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self._limits = node.settings.limits
        self._epoch = epoch
        self._initial = initial
        self.progress: dict[int, Progress] = {}
        self._known: Membership | None = None
        self.follow_members()

    def follow_members(self) -> None:
        """Send to new members, too; those that a change removes hear on until they have left."""
        membership = self._node.membership
        if membership is self._known:
            return
        self._known = membership
        for peer in membership.others:
            if peer not in self.progress:
                self.progress[peer] = Progress(peer, self._limits.window)

    def begin(self, progress: Progress, promise: Promise) -> None:
        """Send from now on what a member lacks that described its log."""
        shared = [mark.index for mark in promise.marks if self._log.holds(mark)]
        if shared:
            progress.begin(max(shared), promise.round)
        elif progress.flow is not Flow.SNAPSHOT:
            self._send_snapshot(progress)

    def send(self) -> None:
        """Send what is new, or still lacking, to whoever has room; tell the others of commits."""
        batches: dict[int, _Batch] = {}
        for progress in self.progress.values():
            if progress.flow is Flow.ENTRIES:
                self._send_entries(progress, batches)
        self._tell_commit()

    def _send_entries(self, progress: Progress, batches: "dict[int, _Batch]") -> None:
        last = self._log.last.index
        while progress.owes_greeting or (progress.next <= last and progress.has_room):
            if progress.next <= self._log.base.index:
                self._send_snapshot(progress)
                return
            batch = batches.get(progress.next)
            if batch is None:
                batch = batches[progress.next] = self._make_batch(progress.next, last)
            self._node.outbox.send(progress.peer, batch.message)
            progress.sent(batch.last, batch.size)
            progress.told_commit = batch.message.commit_index

    def _make_batch(self, first: int, last: int) -> "_Batch":
        """Members at the same place share one message, so that it is encoded once."""
        entries = self._log.entries(first, last, self._limits.message) if first <= last else ()
        message = Propose(
            epoch=self._epoch,
            initial=self._initial,
            before=LogPrefix(first - 1, self._log.chain_at(first - 1)),
            commit_index=self._journal.commit_index,
            entries=entries,
        )
        size = sum([len(entry.payload) + ENTRY_OVERHEAD for entry in entries])
        return _Batch(message, first - 1 + len(entries), size)

    def _tell_commit(self) -> None:
        message: Commit | None = None
        index = self._journal.commit_index
        for progress in self.progress.values():
            if progress.flow is Flow.ENTRIES and progress.told_commit < index:
                if progress.told_stored < index:  # else it finds out by itself (F7)
                    message = message or Commit(self._epoch, index)
                    self._node.outbox.send(progress.peer, message)
                progress.told_commit = index

    def _send_snapshot(self, progress: Progress) -> None:
        progress.await_snapshot()
        self._node.outbox.snapshots.append(SendSnapshot(progress.peer, self._epoch))


@record
class _Batch:
    """Entries on their way to all members that are at one place."""

    message: Propose
    last: int
    """Index of the last entry; the one before the first when there are none."""
    size: int
    """In bytes, as the window counts them."""
