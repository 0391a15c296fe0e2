"""Replication: how the leader sends its log to the members.

The leader sends each entry to all members at once, and members at the same index share one message.
A member that is behind gets the entries that it lacks, up to `Limits.in_flight` bytes at a time. A
member that needs trimmed entries gets a snapshot.
"""

from collections import deque
from typing import Final

from coord.core.consensus.effects import SendSnapshot
from coord.core.consensus.entry_log import ENTRY_OVERHEAD
from coord.core.consensus.membership import Membership
from coord.core.consensus.messages import Commit, HeartbeatReply, LogPrefix, Promise, Propose
from coord.core.consensus.role import Flow, NodeState

BULK_BYTES: Final = 16 << 10
"""With more in flight to a member, heartbeats may be late on a slow link."""

_Batch = tuple[Propose, int, int]
"""A Propose, its last index, and its size for `Limits.in_flight`."""


class Progress:
    """What the leader knows of one member in this epoch, and what is in flight to that member.

    Reports may arrive late, so `stored` only rises. The leader keeps no backlog for a slow member:
    when it reports, the leader sends more, from the disk if necessary.

    Heartbeats detect loss. The answer to a heartbeat says how far the member's log is, and should
    cover every entry that was sent before that heartbeat. A heartbeat that has overtaken entries on
    the link detects nothing.
    """

    def __init__(self, peer: int, in_flight_max: int) -> None:
        self.peer = peer
        self._in_flight_max = in_flight_max
        self.flow = Flow.UNKNOWN
        self.next = 0
        self.stored = self.voted = -1
        self.contact_ms = -1
        self.excused_ms = -1
        """When the member was last heard behind data (L9 in `leader`)."""
        self.answered_beat = 0
        self.told_commit = 0
        self.told_stored = 0
        self.is_disk_late = False
        """Whether the member has yet to store what it had at its last answer but one."""
        self._gathered = -1
        self.needs_first_send = False
        self.is_fenced = False
        self.in_flight_bytes = 0
        self._in_flight: deque[tuple[int, int]] = deque()
        self._started_beat = -1
        self._noted_beat = 0
        self._noted_index = 0

    @property
    def is_adopted(self) -> bool:
        """Whether the member has stored the leader's initial history."""
        return self.stored >= 0

    @property
    def has_room(self) -> bool:
        """Whether more entries may be in flight."""
        return self.in_flight_bytes < self._in_flight_max

    @property
    def is_receiving_bulk(self) -> bool:
        """Whether so much is on its way to the member that heartbeats may be late behind it."""
        return self.in_flight_bytes > BULK_BYTES or self.flow is Flow.SNAPSHOT

    def forget(self) -> None:
        """Forget all reports, because the member has a new disk."""
        self.stored = self.voted = -1
        self.pause()

    def pause(self) -> None:
        """Send nothing until the member reports."""
        self.flow = Flow.UNKNOWN
        self.told_stored = 0
        self._started_beat = -1
        self._clear_in_flight()

    def begin(self, after: int, heartbeat: int) -> None:
        """Send the entries after an index up to which both logs agree."""
        self.flow = Flow.ENTRIES
        self.next = after + 1
        self.needs_first_send = True
        self._started_beat = heartbeat
        self._clear_in_flight()

    def has_begun_since(self, promise: Promise) -> bool:
        """Tell whether sending began in answer to this promise or a later one."""
        return self.flow is Flow.ENTRIES and promise.beat <= self._started_beat

    def await_snapshot(self) -> None:
        """Send no entries until the member has a snapshot."""
        self.flow = Flow.SNAPSHOT
        self._clear_in_flight()

    def sent(self, last: int, size: int) -> None:
        """Note that the entries up to `last` are in flight."""
        self.next = last + 1
        self.needs_first_send = False
        self.in_flight_bytes += size
        self._in_flight.append((last, size))

    def skip(self, last: int) -> None:
        """Fast path: do not send the entries up to an index, because the member voted for them."""
        self.voted = last
        if self.flow is Flow.ENTRIES and not self.needs_first_send:
            self.next = max(self.next, last + 1)

    def note_heartbeat(self, heartbeat: int) -> None:
        """Note which entries were sent before a heartbeat."""
        if self.flow is Flow.ENTRIES and not self._noted_beat:
            self._noted_beat = heartbeat
            self._noted_index = self.next - 1

    def note_overtaking(self, heartbeat: int) -> None:
        """Note that the answers up to this heartbeat may lack entries that are still on the way."""
        self._noted_beat = 0
        if self.flow is Flow.ENTRIES:
            self._started_beat = heartbeat

    def report(self, stored: int, gathered: int) -> None:
        """Note how far the member's log is."""
        self.stored = max(self.stored, stored)
        reached = self.stored if self.is_adopted else gathered
        batches = self._in_flight
        while batches and batches[0][0] <= reached:
            self.in_flight_bytes -= batches.popleft()[1]

    def answer(self, message: HeartbeatReply) -> None:
        """Note the answer to a heartbeat, and resend the entries that were lost before it."""
        self.report(message.stored, message.gathered)
        self.is_disk_late = self.stored < self._gathered
        self._gathered = message.gathered
        self.answered_beat = max(self.answered_beat, message.beat)
        self.contact_ms = max(self.contact_ms, message.sent_ms)
        if not self._noted_beat or message.beat < self._noted_beat:
            return
        self._noted_beat = 0
        if self.flow is not Flow.ENTRIES or message.gathered >= self._noted_index:
            return
        if message.gathered < 0:
            self.pause()
        elif message.gathered + 1 < self.next:
            self._clear_in_flight()
            self.next = message.gathered + 1

    def _clear_in_flight(self) -> None:
        self._in_flight.clear()
        self.in_flight_bytes = 0
        self._noted_beat = 0


class Replication:
    """Sends the log of one epoch to the members."""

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
        """Track new members too. Removed members still get entries until they have left."""
        membership = self._node.membership
        if membership is self._known:
            return
        self._known = membership
        for peer in membership.others:
            if peer not in self.progress:
                self.progress[peer] = Progress(peer, self._limits.in_flight)

    def begin(self, progress: Progress, promise: Promise) -> None:
        """Begin to send a member what it lacks, judging by the log samples in its promise."""
        shared = [prefix.index for prefix in promise.prefixes if self._log.holds(prefix)]
        if shared:
            progress.begin(max(shared), promise.beat)
        elif progress.flow is not Flow.SNAPSHOT:
            self._send_snapshot(progress)

    def send(self) -> None:
        """Send entries to each member that has room for them, and then the commit index."""
        batches: dict[int, _Batch] = {}
        for progress in self.progress.values():
            if progress.flow is Flow.ENTRIES:
                self._send_entries(progress, batches)
        self._tell_commit()

    def _send_entries(self, progress: Progress, batches: dict[int, _Batch]) -> None:
        last = self._log.last.index
        while progress.needs_first_send or (progress.next <= last and progress.has_room):
            if progress.next <= self._log.base.index:
                self._send_snapshot(progress)
                return
            if progress.next not in batches:
                batches[progress.next] = self._make_batch(progress.next, last)
            message, reached, size = batches[progress.next]
            self._node.send(progress.peer, message)
            progress.sent(reached, size)
            progress.told_commit = self._journal.commit_index

    def _make_batch(self, first: int, last: int) -> _Batch:
        """Make one message for all members at this index, so that it is encoded only once."""
        entries = self._log.entries(first, last, self._limits.message) if first <= last else ()
        message = Propose(
            epoch=self._epoch,
            initial=self._initial,
            before=LogPrefix(first - 1, self._log.chain_at(first - 1)),
            commit_index=self._journal.commit_index,
            entries=entries,
        )
        size = sum([len(entry.payload) + ENTRY_OVERHEAD for entry in entries])
        return message, first - 1 + len(entries), size

    def _tell_commit(self) -> None:
        message: Commit | None = None
        index = self._journal.commit_index
        for progress in self.progress.values():
            if progress.flow is Flow.ENTRIES and progress.told_commit < index:
                # A follower that was told of the leader's flush commits by itself (F7 in
                # `follower`), but only after its own flush.
                if progress.told_stored < index or progress.is_disk_late:
                    message = message or Commit(self._epoch, index)
                    self._node.send(progress.peer, message)
                progress.told_commit = index

    def _send_snapshot(self, progress: Progress) -> None:
        progress.await_snapshot()
        self._node.effects.snapshots.append(SendSnapshot(progress.peer, self._epoch))
