"""Follower: promises, adopts a leader's history, stores and applies what it proposes.

An observer is a follower that neither stands nor counts; so is a voter whose disk is a new one.

Rules:

F1. Proposals of epoch e are appended only while promised == current == e.
F2. Until epoch e is adopted, its entries are gathered in memory; when they reach the end of the
    leader's initial history, they and the epoch are stored in one transaction, and acknowledged
    only then. Before that, only what is committed is stored.
F3. What is acknowledged is durable, and a promise is durable before it is answered.
F4. While epoch e is promised and its owner is a candidate, the log stays as was promised; but a
    repair may put back what was lost, and a snapshot that was on its way what is committed.
F5. A follower says no to a pre-vote while it hears a leader, and stands only after winning one.
F6. One that abstains, or owes entries (`repair`), does all this but stand; so does a new disk
    until the configuration that admits it is known to be committed.
F7. It commits what its disk and the leader's have stored in this epoch where the two are a
    replication quorum, after the initial history: the leader says how far its disk is (`Ack`). A
    client here then waits for two messages between replicas, and not for four.
F8. What takes the place of its votes it acknowledges to all voters, and counts what they say: whose
    client has offered something that met another write learns a message earlier what became of it.
"""

from typing import ClassVar, Final

from coord.consensus import checks
from coord.consensus.candidate import PreVoteRound
from coord.consensus.effects import InstalledSnapshot
from coord.consensus.epochs import owner_of
from coord.consensus.history import PartialHistory, whole_run
from coord.consensus.invariants import require
from coord.consensus.log import LogEntry
from coord.consensus.membership import Disk
from coord.consensus.messages import (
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
from coord.consensus.role import Change, NodeState, Role, RoleName, Stand

STAGGER_MS_MAX: Final = 20
"""Spread of the first pre-votes after a leader's connection is lost, so that they seldom meet."""


class FollowerRole(Role):
    """A replica that has promised an epoch and waits for, or follows, its owner."""

    name: ClassVar[RoleName] = RoleName.FOLLOWER

    def __init__(self, node: NodeState, wait_ms: int) -> None:
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self.epoch = node.journal.promised
        self.deadline_ms = node.now_ms + wait_ms
        self._leader: int | None = None
        self._heard_ms = node.now_ms - node.settings.election_ms
        self._patience_ms = node.draw_patience_ms()
        self._poll: PreVoteRound | None = None
        self._called_ms = self._heard_ms
        """When the leader asked this replica last to succeed it. What it says from then on does not
        end the pre-vote: others may be so far away that they answer after the next heartbeat."""
        self._retry_ms = node.settings.heartbeat_ms
        self._history: PartialHistory | None = None
        self._initial = -1
        self._leader_commit = 0
        self._owes_ack = self._owes_all = False
        self._leaders_stored: tuple[Disk, int] | None = None
        """What the leader's disk has."""
        self._others_stored: dict[Disk, int] = {}
        """What those of other voters have, as far as they told us (F8)."""

    @property
    def leader(self) -> int | None:
        """The owner of the epoch, once it has spoken and until it falls silent."""
        return self._leader

    @property
    def is_established(self) -> bool:
        """The leader has committed its initial history, and it is ours."""
        is_followed = self._is_adopted and self.hears_leader
        return is_followed and self._leader_commit >= self._initial >= 0

    @property
    def hears_leader(self) -> bool:
        """The leader was heard, and said that it can commit, within the time of an election."""
        silence_ms = self._node.now_ms - self._heard_ms
        return self._leader is not None and silence_ms < self._node.settings.election_ms

    @property
    def is_behind(self) -> bool:
        """A leader that is heard has committed more than is known here."""
        return self.hears_leader and self._leader_commit > self._journal.commit_index

    @property
    def _is_adopted(self) -> bool:
        return self._journal.current_epoch == self.epoch

    # Messages

    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of the promised epoch."""
        match message:
            case Propose():
                self._take_proposal(sender, message)
            case Commit():
                self._leader = sender
                self._learn_commit(message.index)
            case Ack() if checks.owns_epoch(sender, message.epoch):
                self._leaders_stored = (sender, message.disk_id), message.stored
                self._count()
            case Ack():
                self._others_stored[sender, message.disk_id] = message.stored
                self._count()
            case Heartbeat():
                self._answer_heartbeat(sender, message)
            case Prepare():
                self.answer_prepare(sender)
            case Fetch():
                self._answer_fetch(sender, message)
            case PreVoteReply():
                return self._take_reply(sender, message)
            case TimeoutNow():
                return self._succeed(message.epoch)
            case _:
                pass
        return None

    def answer_prepare(self, candidate: int) -> None:
        """Promise the candidate its epoch, which is promised already in the journal."""
        if not self._is_adopted:
            self._node.outbox.send_when_durable(candidate, self._promise(answered_round=0))

    def _take_proposal(self, sender: int, message: Propose) -> None:
        self._leader = sender
        self._initial = message.initial
        if self._log.unstored_bytes > 2 * self._node.settings.limits.window:
            return  # a slow disk: the leader will send it again
        if self._is_adopted:
            self._append(message)
        else:
            self._gather(message)
        self._learn_commit(message.commit_index)
        self._owes_ack = True

    def _append(self, message: Propose) -> None:
        log, before = self._log, message.before
        if self._journal.confirm_votes(before):
            self._owes_all = True  # F8
        if before.index > log.last.index:
            return
        if before.index >= log.base.index:
            require(log.holds(before), "F1: logs of one epoch are prefixes of one")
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
        """See what is committed now that it is on our disk, too."""
        self._count()
        return None

    def _count(self) -> None:
        """Commit what the leader's disk, ours, and those we were told of suffice for (F7, F8)."""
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
            journal.commit(min(reached, index))  # L6

    def _answer_heartbeat(self, sender: int, message: Heartbeat) -> None:
        self._leader = sender
        self._initial = message.initial
        if message.is_quorate:
            self._heard_ms = self._node.now_ms
            self.deadline_ms = self._heard_ms + self._patience_ms
            if self._node.now_ms - self._called_ms > self._node.settings.election_ms:
                self._poll = None
        self._learn_commit(message.commit_index)
        reply = HeartbeatReply(
            epoch=self.epoch,
            round=message.round,
            sent_ms=message.sent_ms,
            disk_id=self._node.settings.disk_id,
            stored=self._stored_index,
            gathered=self._gathered_index,
        )
        self._node.outbox.send(sender, reply)
        if not self._is_adopted and self._history is None:
            promise = self._promise(answered_round=message.round)
            self._node.outbox.send_when_durable(sender, promise)

    def _answer_fetch(self, sender: int, message: Fetch) -> None:
        """Give a candidate what it lacks of our history, which does not change meanwhile (F4)."""
        log = self._log
        if self._is_adopted:
            return
        shared = next((mark for mark in message.marks if log.holds(mark)), None)
        entries: tuple[LogEntry, ...] = ()
        if shared is not None and shared.index < log.last.index:
            bytes_max = self._node.settings.limits.message
            entries = log.entries(shared.index + 1, log.last.index, bytes_max)
        before = shared or LogPrefix(log.base.index, log.base.chain)
        self._node.outbox.send(sender, History(self.epoch, before, log.last.index, entries))

    def _promise(self, answered_round: int) -> Promise:
        current_epoch, last_index = self._journal.rank
        promise = Promise(
            epoch=self.epoch,
            round=answered_round,
            disk_id=self._node.settings.disk_id,
            current_epoch=current_epoch,
            last_index=last_index,
            marks=self._journal.marks(),
            owed=0 if self._journal.owed is None else self._journal.owed.index,
        )
        votes = self._journal.votes
        return promise if answered_round or votes is None else votes.added_to(promise)

    @property
    def _stored_index(self) -> int:
        adopted = self._journal.durable.current_epoch == self.epoch
        return self._log.durable_index if adopted else -1

    @property
    def _gathered_index(self) -> int:
        if self._is_adopted:
            return self._log.last.index
        return -1 if self._history is None else self._history.tip.index

    # Time and connections

    def tick(self) -> Change | None:
        """Stand for election when the leader has been silent for long."""
        if self._node.now_ms < self.deadline_ms:
            return None
        self._leader = None
        return self._hold_pre_vote(
            succeeds=0 if self._poll is None else self._poll.message.succeeds
        )

    def forgive_pause(self) -> None:
        """Read the inbox before judging the leader."""
        grace_ms = 2 * self._node.settings.heartbeat_ms
        self.deadline_ms = max(self.deadline_ms, self._node.now_ms + grace_ms)

    def connected(self, peer: int, disk_id: int) -> None:  # noqa: ARG002 - its replies tell
        """Ask a voter that was out of reach."""
        if self._poll is not None:
            self._poll.send_to(peer)

    def disconnected(self, peer: int) -> Change | None:
        """Stand soon when the connection to the leader is gone."""
        if peer == owner_of(self.epoch):
            self._leader = None
            stagger_ms = min(STAGGER_MS_MAX, self._node.settings.heartbeat_ms)
            soon_ms = self._node.now_ms + self._node.draw(0, stagger_ms)
            self.deadline_ms = min(self.deadline_ms, soon_ms)
        return None

    def take_snapshot(self, snapshot: InstalledSnapshot) -> bool:
        """Use a received snapshot, unless the log goes that far without it."""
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
        self._owes_ack = True
        if not self._is_adopted and self._leader is not None:
            promise = self._promise(answered_round=0)
            self._node.outbox.send_when_durable(self._leader, promise)
        return is_needed

    def _is_ahead(self, snapshot: InstalledSnapshot) -> bool:
        """Whether a later leader has committed a snapshot that our log lacks.

        An adopted log holds what earlier ones have committed, as far as it goes. Who lacks its
        state may be sent such a tree by a leader that follows another one by now.
        """
        is_later = snapshot.epoch > self.epoch or snapshot.index <= self._log.last.index
        return self._is_adopted and is_later

    def flush(self) -> None:
        """Acknowledge what this batch of input brought, once it is durable (F3)."""
        if not self._owes_ack:
            return
        tells_all, self._owes_ack, self._owes_all = self._owes_all, False, False
        if self._leader is None:
            return
        disk_id = self._node.settings.disk_id
        gathered = self._gathered_index
        if self._is_adopted:
            ack = Ack(self.epoch, disk_id, self._log.last.index, gathered)
            for peer in self._node.membership.other_voters if tells_all else (self._leader,):
                self._node.outbox.send_when_durable(peer, ack)
        else:
            self._node.outbox.send(self._leader, Ack(self.epoch, disk_id, -1, gathered))

    def _succeed(self, epoch: int) -> Change | None:
        """Stand at the leader's word; it repeats that until somebody does."""
        self._node.handed_over = epoch
        self._called_ms = self._node.now_ms
        if self._poll is None or self._poll.message.succeeds != epoch:
            return self._hold_pre_vote(succeeds=epoch)
        self._poll.send()
        return None

    def _hold_pre_vote(self, succeeds: int) -> Change | None:
        """Hold a pre-vote; a new one replaces the last, whose replies may be out of date."""
        node = self._node
        if not node.may_stand:
            self.deadline_ms = node.now_ms + node.settings.election_ms
            return None
        if self._poll is None:
            self._patience_ms = node.draw_patience_ms()
            self._retry_ms = node.settings.heartbeat_ms
        self._poll = PreVoteRound(node, succeeds)
        if self._poll.is_won:
            return Stand()
        self._poll.send()
        self.deadline_ms = node.now_ms + node.draw(self._retry_ms // 2, self._retry_ms)
        self._retry_ms = min(2 * self._retry_ms, node.settings.election_ms)
        return None

    def _take_reply(self, sender: int, reply: PreVoteReply) -> Change | None:
        if self._poll is None:
            return None
        self._poll.take(sender, reply)
        return Stand() if self._poll.is_won else None
