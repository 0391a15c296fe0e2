"""Follower: promises an epoch, adopts its leader's history, and stores the leader's entries.

A leader's *initial history* is its log when it begins to lead. A follower *adopts* the epoch by
storing that history; the epoch is then its *current* one. An observer is a follower that neither
stands for election nor counts in quorums. So is a voter with a new disk.

F1. A follower appends the entries of an epoch only while that epoch is both promised and current.
F2. Until then it gathers them in memory, and stores only those that are committed. When they reach
    the end of the initial history, it stores them and the epoch in one transaction.
F3. A follower sends a promise or an acknowledgement only when the disk holds what it says.
F4. While the promised epoch's owner is a candidate, the log stays as the promise described it. Only
    a repair or a snapshot that was already under way may change it.
F5. A follower refuses a pre-vote while it hears a leader, and stands only after it has won one.
F6. A follower does not stand while its tree or its log is damaged (`repair`). Neither does a voter
    with a new disk, until it knows that a configuration with that disk is committed. A replica that
    is stopping does not stand either.
F7. The leader announces how much of the log its own disk has stored (`Ack`). If that disk and the
    follower's are a replication quorum, the follower commits by itself once the leader is
    established. Its clients then wait for two messages between replicas instead of four.
F8. Fast path only: when two writes have collided, the leader's entries replace the votes. A
    follower acknowledges these entries to all voters, and counts the others' acknowledgements. So
    it commits one message earlier.
F9. On a slow link, heartbeats can be late behind the leader's data. A follower hears its leader
    while those data arrive, unless the leader has said that it cannot commit. Meanwhile the
    follower repeats its last answer to a heartbeat. That keeps the leader in office (L9), and
    confirms nothing: the answer names the old heartbeat.
"""

from typing import ClassVar, Final

from coord.core.consensus import checks
from coord.core.consensus.candidate import PreVotePoll
from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.history import PartialHistory, whole_run
from coord.core.consensus.invariants import require
from coord.core.consensus.log import LogEntry
from coord.core.consensus.membership import Disk
from coord.core.consensus.messages import (
    Ack,
    Commit,
    Fetch,
    Heartbeat,
    HeartbeatReply,
    History,
    LogPrefix,
    Message,
    Prepare,
    PreVoteReply,
    Promise,
    Propose,
    TimeoutNow,
)
from coord.core.consensus.role import Change, NodeState, Role, RoleName, Stand

STAGGER_MS_MAX: Final = 20
"""Followers that lose the leader's connection spread their pre-votes over this time."""


class FollowerRole(Role):
    """A replica that has promised an epoch, and follows or waits for the epoch's owner."""

    name: ClassVar[RoleName] = RoleName.FOLLOWER

    def __init__(self, node: NodeState, wait_ms: int) -> None:
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self.epoch = node.journal.promised
        self.deadline_ms = node.now_ms + wait_ms
        self.leader = None
        self._heard_ms = node.now_ms - node.settings.election_ms
        self._election_ms = node.settings.election_ms
        self._last_heartbeat: Heartbeat | None = None
        """The last heartbeat, as long as its sender is taken to lead with a quorum (F9)."""
        self._answered_ms = 0
        self._unstored_bytes_max: int = 2 * node.settings.limits.in_flight
        self._patience_ms = node.draw_patience_ms()
        self._pre_vote: PreVotePoll | None = None
        self._asked_ms = self._heard_ms
        """When the leader last asked this replica to take over. For one election timeout after
        that, heartbeats do not cancel the pre-vote: distant voters may take longer to answer."""
        self._retry_ms = node.settings.heartbeat_ms
        self._history: PartialHistory | None = None
        self._initial = -1
        self._leader_commit = 0
        self._needs_ack = self._acks_to_all = False
        self._leaders_stored: tuple[Disk, int] | None = None
        """The leader's disk, and the last index that it has stored (F7)."""
        self._others_stored: dict[Disk, int] = {}
        """The last index that each other voter has stored (F8)."""

    @property
    def is_established(self) -> bool:
        """Whether the leader has committed its initial history, and this replica has adopted it."""
        is_followed = self._is_adopted and self.hears_leader
        return is_followed and self._leader_commit >= self._initial >= 0

    @property
    def hears_leader(self) -> bool:
        """Whether a leader that can commit was heard within the election timeout."""
        silence_ms = self._node.now_ms - self._heard_ms
        return self.leader is not None and silence_ms < self._election_ms

    @property
    def leaders_commit(self) -> int:
        """The highest commit index that the leader has told."""
        return self._leader_commit

    @property
    def is_behind(self) -> bool:
        """Whether a live leader has committed more than this replica knows."""
        return self.hears_leader and self._leader_commit > self._journal.commit_index

    @property
    def _is_adopted(self) -> bool:
        return self._journal.current_epoch == self.epoch

    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of the promised epoch."""
        match message:
            case Propose():
                self._take_proposal(sender, message)
            case Ack() if checks.owns_epoch(sender, message.epoch):
                self._leaders_stored = (sender, message.disk_id), message.stored
                self._count()
            case Ack():
                self._others_stored[sender, message.disk_id] = message.stored
                self._count()
            case Commit():
                self.leader = sender
                self._learn_commit(message.index)
            case Heartbeat():
                self._answer_heartbeat(sender, message)
            case Prepare() if not self._is_adopted:
                self._node.send_when_durable(sender, self._promise(answered_beat=0))
            case Fetch():
                self._answer_fetch(sender, message)
            case PreVoteReply() if self._pre_vote is not None:
                return self._pre_vote.take(sender, message)
            case TimeoutNow():
                return self._take_over(message.epoch)
            case _:
                pass
        return None

    def _take_proposal(self, sender: int, message: Propose) -> None:
        self.leader = sender
        self._initial = message.initial
        if self._log.unstored_bytes > self._unstored_bytes_max:
            return  # the disk is slow; the leader will send these entries again
        if self._is_adopted:
            self._append(message)
        else:
            self._gather(message)
        self._learn_commit(message.commit_index)
        self._needs_ack = True

    def _append(self, message: Propose) -> None:
        log = self._log
        before = message.before
        if self._journal.confirm_votes(before):
            self._acks_to_all = True  # F8
        if before.index > log.last.index:
            return
        if before.index >= log.base.index:
            require(log.holds(before), "F1: a follower's log must be a prefix of its leader's log")
        entries = message.entries[log.last.index - before.index :]
        if entries:
            self._journal.append(whole_run(log.end, entries))

    def _gather(self, message: Propose) -> None:
        history = self._history
        if history is None:
            if not self._log.holds(message.before):
                return
            history = self._history = PartialHistory(message.before)
        history.offer(message.before, message.entries)
        if history.tip.index >= message.initial:
            self._history = None
            self._journal.adopt(self.epoch, history.entries, history.tip.index)
        elif committed := history.take_until(message.commit_index):
            self._journal.fill(committed)

    def _learn_commit(self, index: int) -> None:
        self._leader_commit = max(self._leader_commit, index)
        if self._is_adopted:
            self._journal.commit(self._leader_commit)

    def stored(self) -> Change | None:
        """Commit what the flush of this replica's disk has brought to a quorum."""
        self._count()
        return None

    def _count(self) -> None:
        """Commit the entries that a replication quorum is known to have stored (F7, F8)."""
        journal = self._journal
        begun = self._leader_commit >= self._initial >= 0
        if self._leaders_stored is None or not begun:
            return
        leader, index = self._leaders_stored
        is_adopted = journal.durable.current_epoch == self.epoch
        if is_adopted and min(journal.log.durable_index, index) > journal.commit_index:
            stored = {**self._others_stored, leader: index}
            stored[self._node.disk] = journal.log.durable_index
            reached = checks.commit_reaches(self._node.membership, stored)
            journal.commit(min(reached, index))  # never beyond the leader's disk (L6)

    def _answer_heartbeat(self, sender: int, message: Heartbeat) -> None:
        self.leader = sender
        self._initial = message.initial
        self._last_heartbeat = message if message.is_quorate else None
        if message.is_quorate:
            self._hear_leader()
        self._learn_commit(message.commit_index)
        self._reply_to(sender, message)
        if not self._is_adopted and self._history is None:
            promise = self._promise(answered_beat=message.beat)
            self._node.send_when_durable(sender, promise)

    def _hear_leader(self) -> None:
        self._heard_ms = self._node.now_ms
        self.deadline_ms = self._heard_ms + self._patience_ms
        if self._heard_ms - self._asked_ms > self._election_ms:
            self._pre_vote = None

    def _reply_to(self, sender: int, message: Heartbeat) -> None:
        self._answered_ms = self._node.now_ms
        is_stored = self._journal.durable.current_epoch == self.epoch
        reply = HeartbeatReply(
            epoch=self.epoch,
            beat=message.beat,
            sent_ms=message.sent_ms,
            disk_id=self._node.settings.disk_id,
            stored=self._log.durable_index if is_stored else -1,
            gathered=self._gathered_index,
        )
        self._node.send(sender, reply)

    def _answer_fetch(self, sender: int, message: Fetch) -> None:
        """Send a candidate the next piece of this log, which does not change meanwhile (F4)."""
        log = self._log
        if self._is_adopted:
            return
        shared = next((prefix for prefix in message.prefixes if log.holds(prefix)), None)
        entries: tuple[LogEntry, ...] = ()
        if shared is not None and shared.index < log.last.index:
            bytes_max = self._node.settings.limits.message
            entries = log.entries(shared.index + 1, log.last.index, bytes_max)
        before = shared or LogPrefix(log.base.index, log.base.chain)
        self._node.send(sender, History(self.epoch, before, log.last.index, entries))

    def _promise(self, answered_beat: int) -> Promise:
        current_epoch, last_index = self._journal.rank
        promise = Promise(
            epoch=self.epoch,
            beat=answered_beat,
            disk_id=self._node.settings.disk_id,
            current_epoch=current_epoch,
            last_index=last_index,
            prefixes=self._journal.prefixes(),
            owed=0 if self._journal.owed is None else self._journal.owed.index,
        )
        votes = self._journal.votes
        return promise if answered_beat or votes is None else votes.added_to(promise)

    @property
    def _gathered_index(self) -> int:
        if self._is_adopted:
            return self._log.last.index
        return -1 if self._history is None else self._history.tip.index

    def tick(self) -> Change | None:
        """Hold a pre-vote once the leader has been silent for the election timeout."""
        if self._node.now_ms < self.deadline_ms:
            return None
        self.leader = None
        return self._hold_pre_vote(0 if self._pre_vote is None else self._pre_vote.message.succeeds)

    def forgive_pause(self) -> None:
        """After this process was stalled, allow two heartbeat intervals to read what arrived."""
        grace_ms = 2 * self._node.settings.heartbeat_ms
        self.deadline_ms = max(self.deadline_ms, self._node.now_ms + grace_ms)

    def await_message(self, sender: int) -> None:
        """Hear the leader in its data, and tell it so (F9)."""
        if self._last_heartbeat is None or sender != owner_of(self.epoch):
            return
        self.leader = sender
        self._hear_leader()
        if self._node.now_ms - self._answered_ms >= self._election_ms // 4:
            self._reply_to(sender, self._last_heartbeat)

    def note_pre_vote(self, sender: int) -> None:
        """Note that a replica seeks a new leader. If it was the leader, its data no longer count.

        A former leader may go on sending a snapshot for minutes (F9).
        """
        if sender == owner_of(self.epoch):
            self._last_heartbeat = None

    def connected(self, peer: int, disk_id: int) -> None:  # noqa: ARG002
        """Repeat the pre-vote to a voter that was out of reach."""
        if self._pre_vote is not None:
            self._pre_vote.send_to(peer)

    def disconnected(self, peer: int) -> Change | None:
        """Hold a pre-vote soon if the connection to the leader is gone."""
        if peer == owner_of(self.epoch):
            self.leader = self._last_heartbeat = None
            stagger_ms = min(STAGGER_MS_MAX, self._node.settings.heartbeat_ms)
            soon_ms = self._node.now_ms + self._node.draw(0, stagger_ms)
            self.deadline_ms = min(self.deadline_ms, soon_ms)
        return None

    def take_snapshot(self, snapshot: InstalledSnapshot) -> bool:
        """Install a received snapshot if the log lacks its last entry; tell whether it did."""
        journal = self._journal
        if snapshot.index <= journal.commit_index:
            return False
        is_needed = not journal.log.holds(LogPrefix(snapshot.index, snapshot.chain))
        if is_needed and self._is_ahead(snapshot):
            return False
        if is_needed:
            journal.install(snapshot)
        journal.commit(snapshot.index)
        self._history = None
        self._needs_ack = True
        if not self._is_adopted and self.leader is not None:
            promise = self._promise(answered_beat=0)
            self._node.send_when_durable(self.leader, promise)
        return is_needed

    def _is_ahead(self, snapshot: InstalledSnapshot) -> bool:
        """Tell whether a snapshot that the adopted log lacks was committed in a later epoch.

        Such a snapshot must not replace the log. A replica with a damaged tree may get one from its
        former leader, if that replica follows a newer leader by now.
        """
        is_later = snapshot.epoch > self.epoch or snapshot.index <= self._log.last.index
        return self._is_adopted and is_later

    def flush(self) -> None:
        """Acknowledge the entries of this batch of input once they are durable (F3)."""
        if not self._needs_ack:
            return
        tells_all = self._acks_to_all
        self._needs_ack = False
        self._acks_to_all = False
        if self.leader is None:
            return
        disk_id = self._node.disk[1]
        gathered = self._gathered_index
        if self._is_adopted:
            ack = Ack(self.epoch, disk_id, self._log.last.index, gathered)
            for peer in self._node.membership.other_voters if tells_all else (self.leader,):
                self._node.send_when_durable(peer, ack)
        else:
            self._node.send(self.leader, Ack(self.epoch, disk_id, -1, gathered))

    def _take_over(self, epoch: int) -> Change | None:
        """Hold a pre-vote because the leader asks for it. The leader repeats its request."""
        self._node.handed_over = epoch
        self._asked_ms = self._node.now_ms
        if self._pre_vote is None or self._pre_vote.message.succeeds != epoch:
            return self._hold_pre_vote(succeeds=epoch)
        self._pre_vote.send()
        return None

    def _hold_pre_vote(self, succeeds: int) -> Change | None:
        """Begin a new pre-vote. It replaces the last one, whose replies may be out of date."""
        node = self._node
        if not node.may_stand:
            self.deadline_ms = node.now_ms + node.settings.election_ms
            return None
        if self._pre_vote is None:
            self._patience_ms = node.draw_patience_ms()
            self._retry_ms = node.settings.heartbeat_ms
        self._pre_vote = PreVotePoll(node, succeeds)
        if self._pre_vote.is_won:
            return Stand()
        self._pre_vote.send()
        self.deadline_ms = node.now_ms + node.draw(self._retry_ms // 2, self._retry_ms)
        self._retry_ms = min(2 * self._retry_ms, node.settings.election_ms)
        return None
