"""Leader: replicates its history, then commits, confirms reads, and knows when to stop.

Rules:

L1. It begins with promises of an election quorum and the best history among them; its first own
    entry ends the initial history. History, that entry and the epoch are stored in one transaction.
L2. It is established once a replication quorum has stored the initial history together with the
    epoch; before that nothing is committed, proposed or confirmed. While it is not known that the
    first entry is committed, that takes all voters.
L3. An entry is committed when a replication quorum has stored it in this epoch, and all before it.
    The leader's own disk counts after its own write only, and need not be in the quorum.
L4. It serves as long as it hears a replication quorum. Without one it stops, and says so in its
    heartbeats, so that others stop waiting for it; but it keeps its epoch, and goes on when it
    hears a replication quorum again before another was elected. That no election quorum is left
    is no reason to stop: nobody could take over.
L5. A member that promised a later epoch can never follow this one. The leader then seeks an epoch
    of its own above it, if a pre-vote shows that it would be elected.
L6. A read is confirmed by answers, to a heartbeat sent after it, of a set that meets every
    election quorum. It sees all that was committed anywhere: a follower may know of more than the
    leader (F7), but of nothing that the leader's disk was not said to have.
L7. A configuration is proposed by an established leader, and only when the change before it is
    over. Once one that changes who counts is committed, a second entry ends the change; members
    that it removes are told of it. A leader that is removed leads on until then, and hands over.
L8. So does one whose disk stands still while others commit, once its memory is full of what it has
    to store: it takes no write any more. Those others must be able to elect one of them.
"""

from collections import deque
from collections.abc import Mapping
from typing import ClassVar, Final

import attrs

from coord.consensus import checks
from coord.consensus.candidate import PreVoteRound
from coord.consensus.configuration import Configuration
from coord.consensus.entry_log import ENTRY_OVERHEAD
from coord.consensus.invariants import require
from coord.consensus.log import EntryKind, LogEntry
from coord.consensus.membership import Disk, Electorate
from coord.consensus.messages import (
    Ack,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    Promise,
    Refusal,
    TimeoutNow,
)
from coord.consensus.replication import Progress, Replication
from coord.consensus.role import Change, Flow, Lead, NodeState, PeerStatus, Role, RoleName, Stand
from coord.consensus.settings import IDLE_HEARTBEATS


class ReadIndex:
    """The read barriers of one leader, which wait for a fresh confirmation that it still leads.

    A heartbeat that was sent after a barrier was asked for, and was answered by a set that meets
    every election quorum, shows that no later leader had begun by then: so all that was
    acknowledged before the barrier is within the commit index noted with it. One round serves all
    that wait, and a barrier that is asked for while a round is under way waits for the next one.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[int, int]] = []
        self._asked: deque[tuple[int, int, int]] = deque()

    def add(self, token: int, commit_index: int) -> None:
        """Ask for a confirmation from now on."""
        self._waiting.append((token, commit_index))

    @property
    def is_waiting(self) -> bool:
        """Some barrier is not confirmed yet."""
        return bool(self._asked or self._waiting)

    @property
    def needs_round(self) -> bool:
        """A heartbeat should be sent at once: some wait, and none is under way for others."""
        return bool(self._waiting) and not self._asked

    def ask(self, current_round: int) -> None:
        """Note that a heartbeat goes out now: it serves all that wait."""
        self._asked.extend((current_round, token, index) for token, index in self._waiting)
        self._waiting.clear()

    def confirm(self, reached_round: int) -> list[tuple[int, int]]:
        """Return (token, index) of the barriers which are served by an answered round."""
        served: list[tuple[int, int]] = []
        while self._asked and self._asked[0][0] <= reached_round:
            _, token, index = self._asked.popleft()
            served.append((token, index))
        return served

    def fail(self) -> list[int]:
        """Return the tokens of all that wait: the leadership is over."""
        tokens = [token for _, token, _ in self._asked] + [token for token, _ in self._waiting]
        self._asked.clear()
        self._waiting.clear()
        return tokens


ENSEMBLE_MAX: Final = (1 << 62) - 1
"""Ensemble numbers are drawn from 1 to this where none is given."""
BEHIND_MAX: Final = 1000
"""A member that lacks no more entries than this has caught up: it stores them in a moment."""


class ChangeRefusedError(Exception):
    """A configuration cannot be proposed now; a few words that say why."""


class LeaderRole(Role):
    """The owner of an epoch, with the promises to lead in it."""

    name: ClassVar[RoleName] = RoleName.LEADER

    def __init__(self, node: NodeState, lead: Lead) -> None:
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self.epoch = node.journal.promised
        self.is_resigning = False
        self._is_established = False
        self._is_quorate = True
        self._begin_history(lead)
        self._initial = self._log.last.index
        self._replication = Replication(node, self.epoch, self._initial)
        self.progress = self._replication.progress
        self._births = {node.settings.id: node.settings.disk_id}
        self._stored: dict[Disk, int] = {}
        self._contact_ms: dict[Disk, int] = {}
        self._answered: dict[Disk, int] = {}
        self._is_first = self._journal.commit_index == 0
        self._uncommitted: deque[tuple[int, int]] = deque()
        self._uncommitted_bytes = 0
        self._round = 0
        # When it sent the last heartbeat that was due, and until when they may have been rare.
        self._beat_ms = self._idle_ms = node.now_ms
        self._barriers = ReadIndex()
        self._shown = 0
        """So far our disk has the log, as others were told."""
        self._announced_until = 0
        self._renewal: PreVoteRound | None = None
        self._heir = 0
        """Who alone is to lead next; 0: anybody."""
        self._called: Disk | None = None
        """Who was told to stand last."""
        self._in_vain: set[Disk] = set()
        """Who was told to, and does not lead."""
        self._lenient_ms = self._resign_ms = self._catch_up_ms = node.now_ms
        # When our disk had stored something last, or all that others have.
        self.disk_ms = node.now_ms
        for peer, promise in lead.promises.items():
            self.receive(peer, promise)
        self._beat()

    def _begin_history(self, lead: Lead) -> None:
        """Adopt the best history and end it with an entry of our own (L1)."""
        node, journal = self._node, self._journal
        disk_ids = {peer: promise.disk_id for peer, promise in lead.promises.items()}
        disk_ids[node.settings.id] = node.settings.disk_id
        is_founding = node.membership.is_founding
        journal.adopt(self.epoch, lead.entries, lead.end)
        if is_founding:
            journal.append_new(EntryKind.CONFIGURATION, self._genesis(disk_ids).encode())
        else:
            journal.append_new(EntryKind.EMPTY, b"")
        journal.commit(lead.committed)
        require(
            checks.promise_suffices(node.membership, set(disk_ids.items())),
            "L1: an election quorum promised, by the configuration in the history too",
        )

    def _genesis(self, disk_ids: Mapping[int, int]) -> Configuration:
        settings = self._node.settings
        members = sorted(settings.members, key=lambda member: member.id)
        return Configuration(
            ensemble=settings.new_ensemble or self._node.draw(1, ENSEMBLE_MAX),
            settings=settings.genesis,
            quorums=settings.quorums,
            members=tuple(attrs.evolve(m, disk_id=disk_ids.get(m.id, 0)) for m in members),
        )

    # What the driver sees

    @property
    def leader(self) -> int | None:
        """Ourselves."""
        return self._node.settings.id

    @property
    def is_established(self) -> bool:
        """The initial history is committed (L2), and a replication quorum is in contact (L4)."""
        return self._is_established and self._is_quorate

    @property
    def hears_leader(self) -> bool:
        """It is one, as long as it can commit."""
        return self._is_quorate

    @property
    def contact_ms(self) -> int:
        """When it is certain that nobody else had begun to lead; -1 when at no time."""
        positions = {**self._contact_ms, self._node.disk: self._node.now_ms}
        return checks.read_confirmation_reaches(self._node.membership, positions)

    @property
    def accepts(self) -> bool:
        """Proposals are welcome."""
        return self.is_established and not self.is_resigning

    @property
    def peers(self) -> tuple[PeerStatus, ...]:
        """What is known of the other members."""
        membership = self._node.membership
        return tuple(
            PeerStatus(
                peer=peer,
                stored=progress.stored,
                voted=progress.voted,
                flow=progress.flow,
                contact_ms=progress.contact_ms,
                counts=membership.counts(peer, self._births.get(peer, -1)),
                disk_id=self._births.get(peer, 0),
            )
            for peer, progress in self.progress.items()
        )

    @property
    def has_room(self) -> bool:
        """More may be proposed: others commit without this disk, but its queue is in memory."""
        limit = self._node.settings.limits.uncommitted
        return self._uncommitted_bytes < limit and self._log.unstored_bytes < limit

    def propose(self, payload: bytes) -> int:
        """Append a batch of operations and return its index."""
        require(self.is_established, "L2: nothing is proposed before the leader is established")
        return self._note(self._journal.append_new(EntryKind.OPERATIONS, payload))

    def change(self, configuration: Configuration) -> int:
        """Append a configuration and return its index (L7); raises ChangeRefusedError."""
        require(self.is_established, "L2: nothing is proposed before the leader is established")
        if not self._journal.configurations.may_change:
            raise ChangeRefusedError("another change is under way")
        if reason := self.why_not(configuration):
            raise ChangeRefusedError(reason)
        index = self._note(self._journal.append_configuration(configuration))
        self._replication.follow_members()
        return index

    def announce_stored(self, until: int) -> None:
        """Tell all members how far the leader's disk is, until an index is committed (F8)."""
        self._announced_until = until

    def why_not(self, configuration: Configuration) -> str:
        """Say which voters are missing to a replication quorum of a configuration; "": none.

        Those count that answer and have caught up: once the change is begun, nothing is committed
        without them, and it cannot be taken back.
        """
        voters = Electorate(configuration.members, configuration.quorums, is_founding=False)
        since_ms = self._node.now_ms - self._node.settings.election_ms
        least = self._log.last.index - BEHIND_MAX
        near = {
            disk
            for disk, at_ms in self._contact_ms.items()
            if at_ms > since_ms and self._stored.get(disk, -1) >= max(least, self._initial)
            if disk[0] in self.progress and self.progress[disk[0]].flow is Flow.ENTRIES
        }
        missing = voters.system.missing_for_replication(voters.among({self._node.disk, *near}))
        return f"it could not replicate: {missing} is missing or behind" if missing else ""

    def _note(self, entry: LogEntry) -> int:
        size = len(entry.payload) + ENTRY_OVERHEAD
        self._uncommitted.append((entry.index, size))
        self._uncommitted_bytes += size
        return entry.index

    def barrier(self, token: int) -> None:
        """Confirm a read (L6)."""
        require(self.is_established, "L2: no read is confirmed before the leader is established")
        self._barriers.add(token, max(self._journal.commit_index, self._shown))

    def resign(self, heir: int = 0) -> None:
        """Propose nothing more, and tell the most caught-up voter to stand; give up in the end.

        `heir`: it and no other.
        """
        if self._node.membership.other_voters and (not self.is_resigning or heir != self._heir):
            self.is_resigning = True
            self._heir = heir
            self._resign_ms = self._node.now_ms
            self._catch_up_ms = self._node.now_ms + self._node.settings.election_ms

    # Messages

    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of the leader's epoch."""
        progress = self.progress.get(sender)
        if progress is None:
            return None
        match message:
            case Ack():
                if self._is_of_this_disk(progress, message.disk_id):
                    progress.report(message.stored, message.gathered)
                    self._count(progress, message.disk_id)
            case HeartbeatReply():
                self._take_answer(progress, message)
            case Promise():
                self._take_promise(progress, message)
            case Refusal():
                self._node.see(message.promised)
                progress.is_fenced = True
            case PreVoteReply() if self._renewal is not None:
                self._renewal.take(sender, message)
                return Stand() if self._renewal.is_won else None
            case _:
                pass
        return None

    def _is_of_this_disk(self, progress: Progress, disk_id: int) -> bool:
        """Tell whether a report speaks of the member's present disk; a lost disk takes all back."""
        peer = progress.peer
        known = self._births.setdefault(peer, disk_id)
        if disk_id == known:
            return True
        if self._node.membership.counts(peer, disk_id) and not self._node.membership.counts(
            peer, known
        ):
            return False  # from before the loss
        self._change_disk(progress, disk_id)
        return True

    def _change_disk(self, progress: Progress, disk_id: int) -> None:
        gone = progress.peer, self._births[progress.peer]
        self._births[progress.peer] = disk_id
        for position in (self._stored, self._contact_ms, self._answered):
            position.pop(gone, None)
        progress.forget()

    def _count(self, progress: Progress, disk_id: int) -> None:
        """Count what a disk stored, and commit what thereby is (L2, L3)."""
        disk = progress.peer, disk_id
        if progress.stored > self._stored.get(disk, -1):
            self._stored[disk] = progress.stored
            self._advance()

    def _take_answer(self, progress: Progress, message: HeartbeatReply) -> None:
        if not self._is_of_this_disk(progress, message.disk_id):
            return
        progress.answer(message)
        base = self._log.base.index
        may_begin = progress.flow is Flow.UNKNOWN or message.gathered >= base
        if progress.flow is not Flow.ENTRIES and message.gathered >= 0 and may_begin:
            progress.begin(min(message.gathered, self._log.last.index), message.round)
        disk = progress.peer, message.disk_id
        self._contact_ms[disk] = progress.contact_ms
        self._answered[disk] = progress.answered_round
        self._count(progress, message.disk_id)

    def _take_promise(self, progress: Progress, promise: Promise) -> None:
        """Send a member that has not adopted our epoch what it lacks of our history."""
        if not self._is_of_this_disk(progress, promise.disk_id):
            return
        if progress.is_adopted or progress.has_begun_since(promise):
            return
        self._replication.begin(progress, promise)

    def _advance(self) -> None:
        membership = self._node.membership
        if not self._is_established:
            if self._is_first and not checks.founding_suffices(membership, self._stored):
                return
            if not checks.synchronisation_suffices(membership, self._stored, self._initial):
                return
            self._is_established = True
        while self._journal.commit_index < self._log.last.index:
            self._journal.commit(checks.commit_reaches(membership, self._stored))
            if self._node.membership is membership:
                break
            # A configuration is committed: the quorums of the one before it are needed no more.
            membership = self._node.membership
        if self._journal.configurations.needs_final_entry:
            newest = self._journal.configurations.newest
            assert newest is not None
            self._note(self._journal.append_configuration(newest.alone))
        queue = self._uncommitted
        while queue and queue[0][0] <= self._journal.commit_index:
            self._uncommitted_bytes -= queue.popleft()[1]

    def stored(self) -> Change | None:
        """Count our own disk, once it holds the epoch (L3)."""
        self.disk_ms = self._node.now_ms
        if self._journal.durable.current_epoch == self.epoch:
            self._stored[self._node.disk] = self._log.durable_index
            self._advance()
            self._show_stored()
        return None

    def _show_stored(self) -> None:
        """Tell what our disk has to those who count it: with their own (F7), or others' (F8)."""
        index = self._log.durable_index
        if not self._is_established or index <= self._journal.commit_index:
            return
        message = Ack(self.epoch, self._node.settings.disk_id, stored=index, gathered=index)
        is_awaited = self._announced_until > self._journal.commit_index
        for progress in self.progress.values():
            completes = self._completes(progress.peer)
            if progress.flow is Flow.ENTRIES and (completes or is_awaited):
                self._node.outbox.send(progress.peer, message)
                self._shown = index
                if completes:
                    progress.told_stored = index

    def _completes(self, peer: int) -> bool:
        """Tell whether our disk and a member's are a replication quorum, and it counts that."""
        disk = peer, self._births.get(peer, -1)
        is_enough = checks.pair_commits(self._node.membership, self._node.disk, disk)
        return is_enough and peer in self._node.counting

    # Time and connections

    def tick(self) -> Change | None:
        """Send heartbeats; see whether a replication quorum answers them (L4)."""
        node = self._node
        if node.now_ms < self.deadline_ms:
            return None
        self._judge_contact()
        if self.is_resigning and node.now_ms >= self._catch_up_ms + node.settings.election_ms:
            self.is_resigning = False
            if self._called is not None:
                self._in_vain.add(self._called)
        if node.journal.configurations.may_change and not node.membership.is_voter:
            self.resign()  # a change has removed this replica, and is over (L7)
        if not self.is_resigning and self._stands_still():
            self.resign()  # L8
        if not self.is_resigning and any(p.is_fenced for p in self.progress.values()):
            self._renew()
        self._beat()
        is_won = self._renewal is not None and self._renewal.is_won
        return Stand() if is_won else None  # at once where nobody else votes

    def pace(self, interval_ms: int) -> None:
        """Send the next heartbeat so long after the last one."""
        self.deadline_ms = self._beat_ms + interval_ms
        if interval_ms > self._node.settings.heartbeat_ms:
            self._idle_ms = self._node.now_ms + self._node.settings.election_ms

    @property
    def lately_ms(self) -> int:
        """A member that keeps up has answered a heartbeat that was sent after this time."""
        node = self._node
        heartbeats = 2 + (IDLE_HEARTBEATS if node.now_ms < self._idle_ms else 1)
        return node.now_ms - heartbeats * node.settings.heartbeat_ms

    def forgive_pause(self) -> None:
        """Read the inbox before judging who is in contact."""
        self.disk_ms = self._node.now_ms
        if self._is_quorate:
            self._lenient_ms = self._node.now_ms

    def connected(self, peer: int, disk_id: int) -> None:
        """Ask a member what it has."""
        if peer in self.progress and self._is_of_this_disk(self.progress[peer], disk_id):
            self.progress[peer].pause()
            self._node.outbox.send(peer, self._heartbeat_message())

    def disconnected(self, peer: int) -> Change | None:
        """Send a member no entries until it is back."""
        if peer in self.progress:
            self.progress[peer].pause()
        return None

    def transfer_ended(self, peer: int) -> None:
        """Learn from the member what it has, now that its snapshot came or failed."""
        if peer in self.progress and self.progress[peer].flow is Flow.SNAPSHOT:
            self.progress[peer].pause()
            # What it said in this round, before the end, would have it sent another one.
            asked = self._node.outbox.snapshots
            asked[:] = [each for each in asked if each.peer != peer]

    def leave(self) -> None:
        """Fail the reads that wait."""
        self._node.outbox.failed.extend(self._barriers.fail())

    def _judge_contact(self) -> None:
        node = self._node
        is_lenient = self._lenient_ms > node.now_ms - node.settings.election_ms
        in_contact = {node.disk, *self._near()}
        self._is_quorate = is_lenient or checks.keeps_leading(node.membership, in_contact)
        if not self._is_quorate:
            node.outbox.failed.extend(self._barriers.fail())

    def _near(self) -> set[Disk]:
        """Return the other disks that were heard lately."""
        since_ms = self._node.now_ms - self._node.settings.election_ms
        return {disk for disk, at_ms in self._contact_ms.items() if at_ms > since_ms}

    def _stands_still(self) -> bool:
        """Tell whether our disk hangs, so that we take no writes, and others can elect (L8).

        Their disks must not hang, too: to promise takes one that works.
        """
        node, committed = self._node, self._journal.commit_index
        if self._log.durable_index >= committed:
            self.disk_ms = node.now_ms
        is_late = node.now_ms - self.disk_ms > node.settings.election_ms
        is_full = self._log.unstored_bytes >= node.settings.limits.uncommitted
        able = {disk for disk in self._near() if self._stored.get(disk, -1) >= committed}
        return is_late and is_full and checks.promise_suffices(node.membership, able)

    def _renew(self) -> None:
        for progress in self.progress.values():
            progress.is_fenced = False
        self._renewal = PreVoteRound(self._node, succeeds=self.epoch)
        self._renewal.send()

    def _beat(self) -> None:
        """Send the heartbeat that is due. Those that confirm reads do not put off the next tick."""
        self._beat_ms = self._node.now_ms
        self.pace(self._node.settings.heartbeat_ms)
        self._heartbeat()

    def _heartbeat(self) -> None:
        self._round += 1
        self._barriers.ask(self._round)
        message = self._heartbeat_message()
        for progress in self.progress.values():
            progress.mark(self._round)
            self._node.outbox.send(progress.peer, message)

    def _heartbeat_message(self) -> Heartbeat:
        return Heartbeat(
            ensemble=self._node.membership.ensemble,
            epoch=self.epoch,
            round=self._round,
            sent_ms=self._node.now_ms,
            initial=self._initial,
            commit_index=self._journal.commit_index,
            is_quorate=self._is_quorate,
            disk_id=self._node.settings.disk_id,
            stored=self._stored.get(self._node.disk, -1),
        )

    # Sending

    def flush(self) -> None:
        """Send what is new to whoever has room, tell of commits, confirm reads, hand over."""
        self._replication.follow_members()
        if self._barriers.needs_round:
            self._heartbeat()
        if self._barriers.is_waiting:
            answered = {**self._answered, self._node.disk: self._round}
            reached = checks.read_confirmation_reaches(self._node.membership, answered)
            self._node.outbox.confirmed.extend(self._barriers.confirm(reached))
        self._replication.send()
        if self.is_resigning and self._node.now_ms >= self._resign_ms:
            self._hand_over()

    def _hand_over(self) -> None:
        """Tell the voter that has most of our log to stand; wait a while for one that has all."""
        now_ms, settings = self._node.now_ms, self._node.settings
        since_ms = now_ms - settings.election_ms
        heirs = [
            disk
            for disk in self._stored
            if disk != self._node.disk
            and self._heir in (0, disk[0])
            and self._node.membership.counts(*disk)
            and self._contact_ms.get(disk, -1) > since_ms
        ]
        if self._in_vain.issuperset(heirs):
            self._in_vain.clear()
        untried = [disk for disk in heirs if disk not in self._in_vain]
        best = max(untried, key=lambda disk: self._stored[disk], default=None)
        if best is None:
            return
        if self._stored[best] >= self._log.last.index or now_ms >= self._catch_up_ms:
            self._called = best
            self._node.outbox.send(best[0], TimeoutNow(self.epoch))
            self._resign_ms = now_ms + 2 * settings.heartbeat_ms
