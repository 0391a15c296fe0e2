"""Leader: replicates its history, commits entries, confirms reads, and hands over.

L1. The leader begins with the promises of an election quorum, and with the best log among those
    voters. It appends one entry of its own; the log up to there is its *initial history*. It stores
    that history and its epoch in one transaction, and so does each follower, which *adopts* them.
L2. The leader is *established* once a replication quorum has adopted the epoch. Before that it
    commits, proposes and confirms nothing. In a new ensemble, all voters must adopt the epoch.
L3. An entry is committed when a replication quorum has stored the log up to it in this epoch. The
    leader's own disk counts only after its flush, and need not be in the quorum.
L4. The leader serves while a replication quorum answers it, even if no election quorum is left.
    Otherwise it stops serving and says so in its heartbeats, so that the followers may elect
    another. It keeps its epoch, and resumes if the quorum returns before an election.
L5. A member that has promised a later epoch can never follow this one. The leader then stands for a
    still higher epoch, if a pre-vote shows that it would win.
L6. A read is confirmed when a set that meets every election quorum has answered a heartbeat sent
    after the read. The leader also announces how much its own disk has stored, and a follower may
    commit that much before the leader does (F7 in `follower`). So the read waits for those entries
    too. The leader announces nothing while many bytes are uncommitted: on a slow link, reads would
    wait seconds for them.
L7. Only an established leader proposes a configuration, and only when the previous change is over.
    A change of voters begins with a *joint* configuration, which needs the old and the new quorums.
    When that is committed, the leader appends a final entry that repeats it. The removed members
    get that entry too. A removed leader hands over once the entry is committed.
L8. A leader also hands over when its disk hangs and the unstored entries have filled its memory,
    which stops all writes. It does so only if the voters with working disks can elect a leader. An
    idle disk can stall unnoticed, so the leader appends an empty entry, the *probe*. Those voters
    must store it promptly.
L9. For L4, a late answer counts too if data on the member's link explain the delay: the next leader
    would have to send the same data. Reads and leases get no such excuse: they go by the time at
    which the answered heartbeat was sent.
L10. A member's request for a read barrier replaces the heartbeat of L6 if it names this epoch, and
    if the member's disk and the leader's together meet every election quorum of each configuration
    in force. The member had promised no later epoch when it sent the request, and the leader still
    has not. So no later leader existed when the member's reads arrived. The request may be old: it
    confirms no other read, and is no contact for L4 or for leases. The reads wait for the same
    index as in L6.

Progress is counted by *disk*, a replica's id with its disk id: an emptied replica counts anew.
"""

from collections import deque
from collections.abc import Mapping
from typing import ClassVar, Final

import attrs

from coord.core.consensus import checks
from coord.core.consensus.candidate import PreVotePoll
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.entry_log import ENTRY_OVERHEAD
from coord.core.consensus.invariants import require
from coord.core.consensus.log import EntryKind, LogEntry
from coord.core.consensus.membership import Disk, Electorate
from coord.core.consensus.messages import (
    Ack,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    Promise,
    Refusal,
    TimeoutNow,
)
from coord.core.consensus.read_pacing import next_confirmation_ms
from coord.core.consensus.replication import Progress, Replication
from coord.core.consensus.role import (
    Change,
    Flow,
    Lead,
    NodeState,
    PeerStatus,
    Role,
    RoleName,
    Stand,
)
from coord.core.consensus.settings import IDLE_HEARTBEATS

ENSEMBLE_MAX: Final = (1 << 62) - 1
"""If the settings name no ensemble number, the founder draws one up to this."""
ANNOUNCED_BYTES_MAX: Final = 64 << 10
"""With more bytes uncommitted, the leader does not announce its flushes (L6)."""


class ChangeRefusedError(Exception):
    """A configuration cannot be proposed now; the text says why."""


class LeaderRole(Role):
    """The elected owner of an epoch: what it knows of each disk, its reads, and its hand-over."""

    name: ClassVar[RoleName] = RoleName.LEADER

    def __init__(self, node: NodeState, lead: Lead) -> None:  # noqa: PLR0915
        self._node = node
        self._journal = node.journal
        self._log = node.journal.log
        self.epoch = node.journal.promised
        self.leader = node.settings.id
        self.is_resigning = self._is_established = False
        self._is_quorate = True
        self._begin_history(lead)
        self._initial = self._log.last.index
        self._replication = Replication(node, self.epoch, self._initial)
        self.progress = self._replication.progress
        self._disk_ids = {node.settings.id: node.settings.disk_id}
        self._stored: dict[Disk, int] = {}
        self._contact_ms: dict[Disk, int] = {}
        self._answered: dict[Disk, int] = {}
        self._is_founding = self._journal.commit_index == 0
        self._uncommitted: deque[tuple[int, int]] = deque()
        self._uncommitted_bytes = 0
        self._uncommitted_bytes_max: int = node.settings.limits.uncommitted
        self._last_beat = 0  # the number of the last heartbeat
        self._last_beat_ms = self._beat_ms = self._idle_ms = node.now_ms
        """The send times of the last heartbeat of any kind and of the last periodic one, and the
        time until which `pace` slows heartbeats down."""
        self._barriers: deque[tuple[int, int, int, int]] = deque()
        """Reads that await a quorum's confirmation: (required heartbeat, token, index, arrival
        time)."""
        self._announced = self._announced_until = 0
        """The highest index announced as stored (L6), and the argument of `announce_stored`."""
        self._renewal: PreVotePoll | None = None
        """The pre-vote for a higher epoch (L5)."""
        self._heir = 0
        """The only replica that may take over; 0 for any voter."""
        self._last_asked: Disk | None = None
        self._asked_in_vain: set[Disk] = set()
        self._grace_ms = self._resign_ms = self._catch_up_ms = node.now_ms
        # When the leader's disk last finished a write, or held all committed entries (L8).
        self._disk_ms = node.now_ms
        self.wants_probe = False
        self._probe_ms = self._probes = 0
        """When the last probe was appended, and how many this hang has had (L8)."""

        # Handle the promises that won the election, and send the first heartbeat.
        for peer, promise in lead.promises.items():
            self.receive(peer, promise)
        self._beat()

    def _begin_history(self, lead: Lead) -> None:
        """Adopt the best history and append the first entry of this epoch (L1)."""
        node = self._node
        journal = self._journal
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
            "L1: a leader's promises must be an election quorum of the configuration in the"
            " initial history",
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

    @property
    def is_established(self) -> bool:
        """Whether the initial history is committed (L2) and a replication quorum answers (L4)."""
        return self._is_established and self._is_quorate

    @property
    def hears_leader(self) -> bool:
        """Whether this leader can still commit."""
        return self._is_quorate

    @property
    def contact_ms(self) -> int:
        """The latest time at which certainly no newer leader existed; -1 for none."""
        positions = {**self._contact_ms, self._node.disk: self._node.now_ms}
        return checks.read_confirmation_reaches(self._node.membership, positions)

    @property
    def accepts(self) -> bool:
        """Whether the leader takes proposals."""
        return self.is_established and not self.is_resigning

    @property
    def peers(self) -> tuple[PeerStatus, ...]:
        """What the leader knows of the other members."""
        membership = self._node.membership
        return tuple(
            PeerStatus(
                peer=peer,
                stored=progress.stored,
                voted=progress.voted,
                flow=progress.flow,
                contact_ms=progress.contact_ms,
                counts=membership.counts(peer, self._disk_ids.get(peer, -1)),
                disk_id=self._disk_ids.get(peer, 0),
            )
            for peer, progress in self.progress.items()
        )

    @property
    def has_room(self) -> bool:
        """Whether memory allows more proposals. Entries stay there until committed and stored."""
        limit = self._uncommitted_bytes_max
        return self._uncommitted_bytes < limit and self._log.unstored_bytes < limit

    def propose(self, payload: bytes) -> int:
        """Append a batch of operations and return its index."""
        require(self.is_established, "L2: a leader must not propose before it is established")
        return self._track(self._journal.append_new(EntryKind.OPERATIONS, payload))

    def change(self, configuration: Configuration) -> int:
        """Append a configuration and return its index (L7); raises ChangeRefusedError."""
        require(self.is_established, "L2: a leader must not propose before it is established")
        if not self._journal.configurations.may_change:
            raise ChangeRefusedError("another change of the ensemble is under way: try again")
        if reason := self.why_not(configuration):
            raise ChangeRefusedError(reason)
        index = self._track(self._journal.append_configuration(configuration))
        self._replication.follow_members()
        return index

    def announce_stored(self, until: int) -> None:
        """Tell all members of each flush of this disk, until index `until` is committed.

        `fast_path` asks for this after two writes have collided: the voters then count the
        acknowledgements themselves, which saves a message (F8 in `follower`).
        """
        self._announced_until = until

    def why_not(self, configuration: Configuration) -> str:
        """Say why the configuration could not commit entries now; "" if it could.

        It needs a replication quorum of voters that answer and are nearly current. A change cannot
        be taken back, and once it has begun nothing is committed without that quorum.
        """
        voters = Electorate(configuration.members, configuration.quorums, is_founding=False)
        missing = voters.system.missing_for_replication(voters.among(self._nearly_current()))
        return (
            (
                f"the changed ensemble could not commit writes: {missing} is missing or behind."
                " Let the replicas catch up"
            )
            if missing
            else ""
        )

    @property
    def has_current_quorum(self) -> bool:
        """Whether the next write can commit without a voter that lags or is about to stop."""
        staying = {disk for disk in self._nearly_current() if disk[0] not in self._node.stopping}
        return checks.keeps_leading(self._node.membership, staying)

    def _nearly_current(self) -> set[Disk]:
        """Return the disks that answer and lack no overdue entry. The leader's own can lag too."""
        own = {self._node.disk} if self._node.overdue_index <= self._log.durable_index else set()
        return own | {
            disk
            for disk in self._in_contact()
            if self._stored.get(disk, -1) >= self._initial
            if disk[0] in self.progress and self.progress[disk[0]].flow is Flow.ENTRIES
            if max(self._stored[disk], self.progress[disk[0]].voted) >= self._node.overdue_index
        }

    def _track(self, entry: LogEntry) -> int:
        size = len(entry.payload) + ENTRY_OVERHEAD
        self._uncommitted.append((entry.index, size))
        self._uncommitted_bytes += size
        return entry.index

    def barrier(self, token: int, asker: Disk | None) -> None:
        """Confirm a read by the next heartbeat (L6), or at once by the request of `asker` (L10).

        Either proves that no newer leader existed when the read arrived. So the index that the
        read must wait for covers every write that was acknowledged before the read.
        """
        require(
            self.is_established, "L2: a leader must not confirm a read before it is established"
        )
        index = max(self._journal.commit_index, self._announced)
        node = self._node
        if asker is not None and checks.pair_confirms(node.membership, node.disk, asker):
            node.effects.confirmed.append((token, index))
        else:
            self._barriers.append((self._last_beat + 1, token, index, node.now_ms))

    @property
    def reads_due_ms(self) -> int | None:
        """When `flush` sends a heartbeat for the waiting reads; None if no read needs one."""
        if not self._barriers or self._barriers[-1][0] <= self._last_beat:
            return None
        beat, _, _, arrived_ms = self._barriers[0]
        if beat > self._last_beat:  # no confirmation is in flight
            return self._node.now_ms
        return next_confirmation_ms(arrived_ms, self._last_beat_ms)

    def resign(self, heir: int = 0) -> None:
        """Stop proposing, and ask `heir` or else the most caught-up voter to take over.

        The leader resumes if nobody has taken over after two election timeouts.
        """
        if self._node.membership.other_voters and (not self.is_resigning or heir != self._heir):
            self.is_resigning = True
            self._heir = heir
            self._resign_ms = self._node.now_ms
            self._catch_up_ms = self._node.now_ms + self._node.settings.election_ms

    def receive(self, sender: int, message: Message) -> Change | None:
        """Handle a message of the leader's epoch."""
        progress = self.progress.get(sender)
        if progress is None:
            return None
        match message:
            case Ack():
                if self._accept_disk(progress, message.disk_id):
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
                return self._renewal.take(sender, message)
            case _:
                pass
        return None

    def _accept_disk(self, progress: Progress, disk_id: int) -> bool:
        """Note a member's disk id; return False for a late message from a replaced disk."""
        peer = progress.peer
        known = self._disk_ids.setdefault(peer, disk_id)
        if disk_id == known:
            return True
        membership = self._node.membership
        if membership.counts(peer, disk_id) and not membership.counts(peer, known):
            return False
        self._disk_ids[peer] = disk_id
        for position in (self._stored, self._contact_ms, self._answered):
            position.pop((peer, known), None)
        progress.forget()
        return True

    def _count(self, progress: Progress, disk_id: int) -> None:
        """Count what a disk has stored, and advance the commit index (L2, L3)."""
        disk = progress.peer, disk_id
        if progress.stored > self._stored.get(disk, -1):
            self._stored[disk] = progress.stored
            self._advance()

    def _take_answer(self, progress: Progress, message: HeartbeatReply) -> None:
        if not self._accept_disk(progress, message.disk_id):
            return
        if progress.is_receiving_bulk:
            progress.excused_ms = self._node.now_ms
        progress.answer(message)
        base = self._log.base.index
        may_begin = progress.flow is Flow.UNKNOWN or message.gathered >= base
        if progress.flow is not Flow.ENTRIES and message.gathered >= 0 and may_begin:
            progress.begin(min(message.gathered, self._log.last.index), message.beat)
        disk = progress.peer, message.disk_id
        self._contact_ms[disk] = progress.contact_ms
        self._answered[disk] = progress.answered_beat
        self._count(progress, message.disk_id)

    def _take_promise(self, progress: Progress, promise: Promise) -> None:
        """Begin to send the history to a member that has not adopted this epoch."""
        if not self._accept_disk(progress, promise.disk_id):
            return
        if not (progress.is_adopted or progress.has_begun_since(promise)):
            self._replication.begin(progress, promise)

    def _advance(self) -> None:
        membership = self._node.membership
        if not self._is_established:
            if self._is_founding and not checks.founding_suffices(membership, self._stored):
                return
            if not checks.synchronisation_suffices(membership, self._stored, self._initial):
                return
            self._is_established = True
        while self._journal.commit_index < self._log.last.index:
            self._journal.commit(checks.commit_reaches(membership, self._stored))
            if self._node.membership is membership:
                break
            # A configuration was committed, so its predecessor's quorums are no longer needed.
            membership = self._node.membership
        if self._journal.configurations.needs_final_entry:
            newest = self._journal.configurations.newest
            assert newest is not None
            self._track(self._journal.append_configuration(newest.alone))
        queue = self._uncommitted
        while queue and queue[0][0] <= self._journal.commit_index:
            self._uncommitted_bytes -= queue.popleft()[1]

    def note_disk_progress(self) -> None:
        """Note that the leader's disk does not hang (L8)."""
        self._disk_ms = self._node.now_ms

    def stored(self) -> Change | None:
        """Count the leader's own disk once it holds the epoch (L3)."""
        self._disk_ms = self._node.now_ms
        self._probes = 0
        if self._journal.durable.current_epoch == self.epoch:
            self._stored[self._node.disk] = self._log.durable_index
            self._advance()
            self._send_own_ack()
        return None

    def _send_own_ack(self) -> None:
        """Announce this disk's flush to the followers that commit by themselves (F7, F8)."""
        index = self._log.durable_index
        if not self._is_established or index <= self._journal.commit_index:
            return
        if self._uncommitted_bytes > ANNOUNCED_BYTES_MAX:
            return
        message = Ack(self.epoch, self._node.disk[1], stored=index, gathered=index)
        is_awaited = self._announced_until > self._journal.commit_index
        for progress in self.progress.values():
            completes = self._commits_with(progress.peer)
            if progress.flow is Flow.ENTRIES and (completes or is_awaited):
                self._node.send(progress.peer, message)
                self._announced = index
                if completes:
                    progress.told_stored = index

    def _commits_with(self, peer: int) -> bool:
        """Tell whether a follower commits by itself once it and the leader have flushed (F7)."""
        disk = peer, self._disk_ids.get(peer, -1)
        is_enough = checks.pair_commits(self._node.membership, self._node.disk, disk)
        return is_enough and peer in self._node.counting

    def tick(self) -> Change | None:
        """Send heartbeats, check that a replication quorum answers (L4), and resign if needed."""
        node = self._node
        if node.now_ms < self.deadline_ms:
            return None
        self._judge_contact()
        if self.is_resigning and node.now_ms >= self._catch_up_ms + node.settings.election_ms:
            self.is_resigning = False
            if self._last_asked is not None:
                self._asked_in_vain.add(self._last_asked)
        if node.journal.configurations.may_change and not node.membership.is_voter:
            self.resign()  # a finished change has removed this replica (L7)
        if not self.is_resigning and self._disk_hangs():
            self._probe_or_resign()  # L8
        if not self.is_resigning and any(p.is_fenced for p in self.progress.values()):
            for progress in self.progress.values():
                progress.is_fenced = False
            self._renewal = PreVotePoll(node, succeeds=self.epoch)  # L5
            self._renewal.send()
        self._beat()
        is_won = self._renewal is not None and self._renewal.is_won
        return Stand() if is_won else None  # a single voter wins at once

    def pace(self, interval_ms: int) -> None:
        """Send the next heartbeat this long after the last one. An idle ensemble waits longer."""
        self.deadline_ms = self._beat_ms + interval_ms
        if interval_ms > self._node.settings.heartbeat_ms:
            self._idle_ms = self._node.now_ms + self._node.settings.election_ms

    @property
    def lately_ms(self) -> int:
        """The time since which a healthy member has answered at least one heartbeat."""
        node = self._node
        heartbeats = 2 + (IDLE_HEARTBEATS if node.now_ms < self._idle_ms else 1)
        return node.now_ms - heartbeats * node.settings.heartbeat_ms

    def forgive_pause(self) -> None:
        """This process was stalled: keep serving for one election timeout, even without answers."""
        self._disk_ms = self._node.now_ms
        if self._is_quorate:
            self._grace_ms = self._node.now_ms

    def await_message(self, sender: int) -> None:
        """Excuse a member whose answers wait behind its own long message (L9)."""
        if sender in self.progress:
            self.progress[sender].excused_ms = self._node.now_ms

    def note_overtaking(self, peer: int) -> None:
        """Note that the newest heartbeat to a peer leaves before entries that were sent earlier."""
        if peer in self.progress:
            self.progress[peer].note_overtaking(self._last_beat)

    def connected(self, peer: int, disk_id: int) -> None:
        """Send a heartbeat, whose answer tells where the member's log ends."""
        if peer in self.progress and self._accept_disk(self.progress[peer], disk_id):
            self.progress[peer].pause()
            self._node.send(peer, self._heartbeat_message())

    def disconnected(self, peer: int) -> Change | None:
        """Send the member no entries until it is back."""
        if peer in self.progress:
            self.progress[peer].pause()
        return None

    def transfer_ended(self, peer: int) -> None:
        """Wait for the member's next report, now that its snapshot has arrived or failed."""
        if peer in self.progress and self.progress[peer].flow is Flow.SNAPSHOT:
            self.progress[peer].pause()
            # A report earlier in this batch of input may have asked for a second snapshot.
            asked = self._node.effects.snapshots
            asked[:] = [each for each in asked if each.peer != peer]

    def leave(self) -> None:
        """Fail the reads that wait."""
        self._fail_barriers()

    def _fail_barriers(self) -> None:
        self._node.effects.failed.extend([token for _, token, _, _ in self._barriers])
        self._barriers.clear()

    def _judge_contact(self) -> None:
        node = self._node
        has_grace = self._grace_ms > node.now_ms - node.settings.election_ms
        in_contact = {node.disk, *self._in_contact()}
        self._is_quorate = has_grace or checks.keeps_leading(node.membership, in_contact)
        if not self._is_quorate:
            self._fail_barriers()

    def _in_contact(self) -> set[Disk]:
        """Return the other disks that have answered within the election timeout (L4, L9)."""
        since_ms = self._node.now_ms - self._node.settings.election_ms
        return {
            disk
            for disk, at_ms in self._contact_ms.items()
            if max(at_ms, self.progress[disk[0]].excused_ms) > since_ms
        }

    def _disk_hangs(self) -> bool:
        """Tell whether this disk blocks writes, and the others can elect a leader (L8).

        Only voters that have stored the whole log count, because a promise needs a working disk.
        Disks that stall just after this one still have all committed entries.
        """
        node = self._node
        last = self._log.last.index
        if self._log.durable_index >= self._journal.commit_index:
            self._disk_ms = node.now_ms
        is_late = node.now_ms - self._disk_ms > node.settings.election_ms
        is_full = self._log.unstored_bytes >= node.settings.limits.uncommitted
        able = {disk for disk in self._in_contact() if self._stored.get(disk, -1) >= last}
        return is_late and is_full and checks.promise_suffices(node.membership, able)

    def _probe_or_resign(self) -> None:
        """Resign if the others have stored a recent probe. Else ask for a new probe (L8).

        Each probe gets twice the time of the last, so that slow disks can pass too.
        """
        patience_ms = (self._node.settings.election_ms // 2) << self._probes
        if self._probes and self._node.now_ms - self._probe_ms <= patience_ms:
            self.resign()
        else:
            self.wants_probe = True

    def append_probe(self) -> None:
        """Append the probe that `wants_probe` asks for. No window may be open (W1)."""
        self.wants_probe = False
        self._probe_ms = self._node.now_ms
        self._probes += 1
        self._track(self._journal.append_new(EntryKind.EMPTY, b""))

    def _beat(self) -> None:
        """Send the periodic heartbeat. Heartbeats that confirm reads do not postpone it."""
        self._beat_ms = self._node.now_ms
        self.pace(self._node.settings.heartbeat_ms)
        self._heartbeat()

    def _heartbeat(self) -> None:
        self._last_beat += 1
        self._last_beat_ms = self._node.now_ms
        message = self._heartbeat_message()
        for progress in self.progress.values():
            progress.note_heartbeat(self._last_beat)
            self._node.send(progress.peer, message)

    def _heartbeat_message(self) -> Heartbeat:
        return Heartbeat(
            ensemble=self._node.membership.ensemble,
            epoch=self.epoch,
            beat=self._last_beat,
            sent_ms=self._node.now_ms,
            initial=self._initial,
            commit_index=self._journal.commit_index,
            is_quorate=self._is_quorate,
            disk_id=self._node.settings.disk_id,
            stored=self._stored.get(self._node.disk, -1),
        )

    def flush(self) -> None:
        """Send new entries and commits, confirm reads, and go on with a hand-over."""
        self._replication.follow_members()
        if barriers := self._barriers:
            due_ms = self.reads_due_ms
            if due_ms is not None and due_ms <= self._node.now_ms:
                self._heartbeat()
            answered = {**self._answered, self._node.disk: self._last_beat}
            reached = checks.read_confirmation_reaches(self._node.membership, answered)
            while barriers and barriers[0][0] <= reached:
                _, token, index, _ = barriers.popleft()
                self._node.effects.confirmed.append((token, index))
        self._replication.send()
        if self.is_resigning and self._node.now_ms >= self._resign_ms:
            self._hand_over()

    def _hand_over(self) -> None:
        """Ask the most caught-up voter to stand: once it has the whole log, or after a timeout."""
        now_ms = self._node.now_ms
        settings = self._node.settings
        in_contact = self._in_contact()
        heirs = [
            disk
            for disk in self._stored
            if disk != self._node.disk
            and self._heir in (0, disk[0])
            and disk[0] not in self._node.stopping
            and self._node.membership.counts(*disk)
            and disk in in_contact
        ]
        if self._asked_in_vain.issuperset(heirs):
            self._asked_in_vain.clear()
        untried = [disk for disk in heirs if disk not in self._asked_in_vain]
        best = max(untried, key=lambda disk: self._stored[disk], default=None)
        if best is None:
            return
        if self._stored[best] >= self._log.last.index or now_ms >= self._catch_up_ms:
            self._last_asked = best
            self._node.send(best[0], TimeoutNow(self.epoch))
            self._resign_ms = now_ms + 2 * settings.heartbeat_ms
