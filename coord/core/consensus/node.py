"""Node: one replica's part in the agreement on a log, and the package's interface to the driver.

The node passes each input to its role (follower, candidate or leader) and changes that role. It
does no I/O: the driver brings time and chance, and carries out the `Effects`.

N1. A role sees only the messages of its own epoch. A Prepare or Heartbeat of an older epoch is
    refused. One of a later epoch ends the role: the replica promises that epoch and follows.
N2. An epoch contains the id of its owner. No other replica is accepted as its candidate or leader.
N3. The driver gets the committed entries in order and each once, but none while a snapshot is being
    written. Only `reapply_after` repeats entries, for a state that was replaced.
N4. A replica answers a candidate even if its own configuration, which may be old, does not name it.
    It ignores a candidate that runs on an old data folder (*disk*): a configuration that the
    candidate lacks names another disk for that id.
"""

from collections.abc import Callable, Sequence
from typing import Final

from coord.core.consensus import checks
from coord.core.consensus.candidate import CandidateRole
from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import NOTHING, Effects, InstalledSnapshot
from coord.core.consensus.epochs import epoch_above
from coord.core.consensus.fast_path import FastPath
from coord.core.consensus.follower import FollowerRole
from coord.core.consensus.invariants import require
from coord.core.consensus.journal import Journal
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.log import LogEntry, LogReader
from coord.core.consensus.membership import Disk, Membership
from coord.core.consensus.messages import (
    Ack,
    Commit,
    DiskProgress,
    Fetch,
    FoundEntries,
    Heartbeat,
    HeartbeatReply,
    History,
    LogPrefix,
    Lost,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    Propose,
    Refusal,
    TimeoutNow,
)
from coord.core.consensus.repair import LogRepair
from coord.core.consensus.role import (
    Change,
    Follow,
    Lead,
    NodeState,
    PeerStatus,
    Role,
    RoleName,
    Stand,
)
from coord.core.consensus.settings import NodeSettings, Recovered

LISTEN_MS: Final = 2000
"""A lone founder waits at least so long for unknown members, which dial it once a second."""
START_MS: Final = 60_000
"""Within this time of its start, a replica has met all members that it can reach."""


class NotLeading(Exception):  # noqa: N818 - a state, not a fault
    """The replica is not an established leader, or is handing over."""


class Backlogged(Exception):  # noqa: N818 - a state, not a fault
    """Too many bytes wait, or the fast path has the log (a *window* is open). Retry later."""


class Node:
    """The consensus state machine of one replica: a journal, a role, and the repair of its log.

    The driver calls one method for each input, and then `take_effects` until that returns
    `NOTHING`. It calls `tick` at `deadline_ms`, and before any other input when time has passed.
    """

    def __init__(
        self,
        settings: NodeSettings,
        recovered: Recovered,
        log: LogReader,
        draw: Callable[[int, int], int],
        now_ms: int,
    ) -> None:
        """`draw(low, high)` returns a random number in that range, both ends included."""
        self._settings = settings
        self._pause_ms: int = settings.election_ms // 2
        self._apply_bytes_max: int = settings.limits.apply
        self._started_ms = now_ms
        self._journal = Journal(recovered, log, settings.limits.tail)
        self._log = self._journal.log
        self._configurations = self._journal.configurations
        self._state = NodeState(settings, self._journal, draw, now_ms)
        self._repair = LogRepair(self._state)
        self._fast = None if self._journal.votes is None else FastPath(self._state)
        self.disk = self._state.disk
        self.window_counts = self._state.counts
        self._applied_index = recovered.applied_index
        self.may_apply = True
        """The driver clears this while it has entries left to apply, and then gets no more."""
        beat_ms = settings.heartbeat_ms
        wait_ms = 0 if self._is_only_voter else draw(beat_ms // 2, beat_ms)
        # doubled: a member with a higher id dials first, and this replica dials it only after a
        # delay
        if self.is_untried:
            wait_ms = 2 * self._state.draw_patience_ms()
            if settings.may_have_grown:
                wait_ms = max(wait_ms, LISTEN_MS)
        self._role: Role = FollowerRole(self._state, wait_ms)

    @property
    def deadline_ms(self) -> int:
        """When to call `tick`, if nothing else happens before."""
        return min(self._role.deadline_ms, self._repair.deadline_ms)

    @property
    def role(self) -> RoleName:
        """The replica's present role."""
        return self._role.name

    @property
    def epoch(self) -> int:
        """The promised epoch."""
        return self._journal.promised

    @property
    def leader(self) -> int | None:
        """The leader of the promised epoch while it is heard, possibly this replica."""
        return self._role.leader

    def counts(self, replica: int, disk_id: int) -> bool:
        """Tell whether a replica with this disk votes."""
        return self._state.membership.counts(replica, disk_id)

    @property
    def handed_over(self) -> int:
        """The newest epoch whose leader is known to have asked for a successor; 0 for none."""
        return self._state.handed_over

    @property
    def is_resigning(self) -> bool:
        """Whether this replica is the leader and is transferring leadership to another."""
        return self._role.is_resigning

    @property
    def may_stand(self) -> bool:
        """Whether this replica would stand for election if the leader asked it to."""
        return self._state.may_stand

    @property
    def established(self) -> bool:
        """Whether this replica is, or follows, an established leader."""
        return self._role.is_established

    @property
    def hears_leader(self) -> bool:
        """Whether this replica is, or hears, a leader that a replication quorum answers."""
        return self._role.hears_leader

    @property
    def commit_index(self) -> int:
        """Everything up to here is committed."""
        return self._journal.commit_index

    @property
    def known_commit_index(self) -> int:
        """The newest entry that is known to be committed, even if this replica lacks it."""
        return max(self._journal.commit_index, self._role.leaders_commit)

    @property
    def overdue_index(self) -> int:
        """A member that lacks this entry is not nearly current; see `note_overdue`."""
        return self._state.overdue_index

    @property
    def last_index(self) -> int:
        """Where the log ends, durable or not."""
        return self._log.last.index

    @property
    def durable_index(self) -> int:
        """Where the log ends on the disk."""
        return self._log.durable_index

    @property
    def is_stored(self) -> bool:
        """Whether no Persist waits for the disk."""
        return self._journal.is_stored

    @property
    def adopted_epoch(self) -> int:
        """The epoch of the last leader whose log this replica has durably taken over."""
        return self._journal.durable.current_epoch

    def newest_uncommitted(self, count: int) -> tuple[tuple[int, int], ...]:
        """Return index and epoch of up to `count` uncommitted entries that are in memory.

        The last entry of the log is included even if it is not in memory.
        """
        last = self._log.last
        recent = [(entry.index, entry.epoch) for entry in self._log.in_memory(count)]
        newest = recent or [(last.index, last.epoch)]
        return tuple(item for item in newest if item[0] > self._journal.commit_index)

    @property
    def base_index(self) -> int:
        """The index just below the first entry that can be read."""
        return self._log.base.index

    def log_tail(self) -> Sequence[LogEntry]:
        """Return the last entries of the log that are in memory, among them all unstored ones."""
        return self._log.in_memory(self._log.last.index)

    def holds(self, snapshot: InstalledSnapshot) -> bool:
        """Tell whether the log holds the snapshot's last entry, or has it as its base."""
        return self._log.holds(LogPrefix(snapshot.index, snapshot.chain))

    def has_stored(self, snapshot: InstalledSnapshot) -> bool:
        """Tell whether the log holds the snapshot's last entry, committed and durable."""
        journal = self._journal
        reached = min(journal.commit_index, journal.log.durable_index)
        is_reached = snapshot.index <= reached and not journal.log.is_installing
        return is_reached and self.holds(snapshot)

    @property
    def configuration(self) -> Configuration | None:
        """The newest configuration in the log; None before the founding."""
        return self._configurations.newest

    @property
    def membership(self) -> Membership:
        """The members and quorums in force."""
        return self._state.membership

    @property
    def others(self) -> tuple[int, ...]:
        """The other members, including those that an unfinished change removes."""
        return self._state.membership.others

    @property
    def contact_ms(self) -> int:
        """The latest time at which certainly no newer leader existed; -1 if unknown.

        Only an established leader knows it: a set that meets every election quorum, the leader
        included, has answered a heartbeat that was sent at that time or later.
        """
        role = self._role
        return role.contact_ms if isinstance(role, LeaderRole) and role.is_established else -1

    @property
    def can_propose(self) -> bool:
        """Whether `propose` would take a batch now."""
        return self._takes_proposals and (self._fast is None or not self._fast.holds_log)

    @property
    def _takes_proposals(self) -> bool:
        role = self._role
        return isinstance(role, LeaderRole) and role.accepts and role.has_room

    @property
    def may_change(self) -> bool:
        """Whether `change` would take a configuration whose voters answer.

        While a window is open, `change` first closes it and must be retried. A leader that the last
        change has removed takes no further change: it hands over.
        """
        is_over = self._configurations.may_change
        return self._takes_proposals and is_over and self._state.membership.is_voter

    @property
    def has_stable_members(self) -> bool:
        """Whether this replica knows of no unfinished change of the configuration."""
        return self._configurations.may_change

    @property
    def ensemble(self) -> int:
        """The number of the ensemble that this replica is bound to; 0 if it may join any.

        A non-voter is not bound until it knows of a commit: the founding may have failed.
        """
        membership = self._state.membership
        is_bound = membership.is_voter or self._journal.commit_index > 0
        return membership.ensemble if is_bound else 0

    @property
    def is_untried(self) -> bool:
        """Whether this is the only voter, may have other members, and has no entry in its log yet.

        Its folder is empty or restored. Before it leads it looks for the other members, because
        they may still have the data of an older ensemble.
        """
        is_new = self._log.last.index == self._log.base.index
        may_have_others = bool(self._state.membership.others) or self._settings.may_have_grown
        return is_new and self._is_only_voter and may_have_others

    @property
    def has_met_ensemble(self) -> bool:
        """Whether a peer had the data of an ensemble. An only voter then founds none."""
        return self._state.has_met_ensemble

    def meet_ensemble(self) -> None:
        """Note that a peer has the data of an ensemble, even if it gets no link."""
        self._state.has_met_ensemble = True

    @property
    def serves(self) -> bool:
        """Whether the ensemble is known to serve, or this replica alone can make it serve."""
        return not self.is_untried and (self._is_only_voter or self.established)

    @property
    def is_relied_on(self) -> bool:
        """Whether clients may depend on this ensemble: it serves, START_MS after the start."""
        return self.serves and self._state.now_ms - self._started_ms >= START_MS

    @property
    def _is_only_voter(self) -> bool:
        return self._state.membership.voters == (self._settings.id,)

    def counts_before(self, replica: int, disk_id: int) -> bool:
        """Tell whether a disk also votes in the configurations that the present change replaces."""
        older = [*self._configurations.in_force[:-1], self._configurations.leaving]
        return all((replica, disk_id) in each.electorate[1] for each in older if each is not None)

    @property
    def has_joined(self) -> bool:
        """Whether a known configuration names this replica."""
        return self._configurations.has_named(self._state.settings.id)

    @property
    def has_left(self) -> bool:
        """Whether a finished change has removed this replica, and it does not lead.

        A joining replica first replays configurations that omit it, so it must have caught up.
        """
        configuration = self._configurations.newest
        own_id = self._state.settings.id
        is_known = self._configurations.may_change and not self._role.is_behind
        if configuration is None or not is_known:
            return False
        leads = isinstance(self._role, LeaderRole) and self._state.seen_epoch <= self._role.epoch
        is_member = configuration.member(own_id) is not None
        return not is_member and not leads and self.has_joined

    @property
    def is_calm(self) -> bool:
        """Whether the node needs no tick before `deadline_ms`: it is led, and has no fast path."""
        votes_fast = self._state.membership.system.replicates_fast is not None
        return self._role.is_established and not self._role.is_resigning and not votes_fast

    @property
    def is_idle(self) -> bool:
        """Whether all entries and votes are committed and handed to the driver."""
        journal = self._journal
        is_done = self._applied_index == journal.log.last.index and not journal.voted
        return is_done and self._role.is_established and not self._role.is_resigning

    @property
    def peers(self) -> tuple[PeerStatus, ...]:
        """What a leader knows of the other members; empty when this replica does not lead."""
        return self._role.peers if isinstance(self._role, LeaderRole) else ()

    @property
    def owes(self) -> bool:
        """Whether damage has cut off the end of the log (`repair`)."""
        return self._journal.owed is not None

    def progress(self) -> DiskProgress:
        """Return the epochs and the end of the log: at least what any peer was ever told."""
        journal = self._journal
        end = journal.owed or journal.log.last
        return DiskProgress(journal.promised, journal.current_epoch, end.index)

    def tick(self, now_ms: int) -> None:
        """Note the time of a monotonic clock, and do what is due."""
        state = self._state
        passed_ms = now_ms - state.now_ms
        state.now_ms = now_ms
        if passed_ms > self._pause_ms:
            self._role.forgive_pause()
        self._repair.tick()
        self._change(self._role.tick())
        role = self._role
        if isinstance(role, LeaderRole) and role.wants_probe and role.accepts and self.want_log():
            role.append_probe()

    def pace(self, interval_ms: int) -> None:
        """Send the next heartbeat this long after the last one, if this replica leads.

        The interval is `heartbeat_ms` by default, and at most IDLE_HEARTBEATS times that.
        """
        if isinstance(self._role, LeaderRole):
            self._role.pace(interval_ms)

    def await_message(self, sender: int) -> None:
        """Note that more of a long message has arrived. The sender's next ones wait behind it."""
        self._role.await_message(sender)

    def note_overtaking(self, peer: int) -> None:
        """Note that the newest heartbeat to a peer leaves before entries that were sent earlier."""
        if isinstance(self._role, LeaderRole):
            self._role.note_overtaking(peer)

    def receive(self, sender: int, message: Message) -> None:
        """Handle a message from a peer."""
        match message:
            case Propose() | Commit() | Fetch() | TimeoutNow():
                if message.epoch == self._role.epoch and checks.owns_epoch(sender, message.epoch):
                    self._change(self._role.receive(sender, message))
            case Ack() | HeartbeatReply() | Promise() | History() | Refusal():
                if message.epoch == self._role.epoch:
                    self._change(self._role.receive(sender, message))
            case Heartbeat() | Prepare():
                self._hear_epoch(sender, message)
            case PreVote():
                self._answer_pre_vote(sender, message)
            case PreVoteReply():
                self._change(self._role.receive(sender, message))
            case Lost() | FoundEntries():
                self._repair.receive(sender, message)
            case _:
                self._fast_path().receive(sender, message)

    def connected(
        self, peer: int, disk_id: int, *, counts: bool = False, belongs: bool = False
    ) -> None:
        """Note a new connection with a peer.

        `counts` says that the peer, as a follower, counts commits itself (F7). `belongs` says that
        its disk holds the data of an ensemble.
        """
        if counts:
            self._state.counting.add(peer)
        else:
            self._state.counting.discard(peer)
        self._state.has_met_ensemble |= belongs
        self._role.connected(peer, disk_id)

    def disconnected(self, peer: int) -> None:
        """Note that the connection with a peer is gone. If the peer leads, an election begins."""
        self._state.stopping -= {peer}
        self._change(self._role.disconnected(peer))
        if self._fast is not None:
            self._fast.disconnected()

    def propose(self, payload: bytes) -> int:
        """Append a batch of operations and return its index."""
        return self._proposer().propose(payload)

    def change(self, configuration: Configuration) -> int:
        """Append a configuration and return its index; raise ChangeRefusedError if it must wait.

        If voters or quorums change, the leader later appends the final entry by itself (L7).
        """
        return self._proposer().change(configuration)

    def note_overdue(self, index: int) -> None:
        """Let no change count on a member that lacks this entry, which was committed long ago."""
        self._state.overdue_index = index

    @property
    def has_current_quorum(self) -> bool:
        """Whether this replica leads, and can commit without a voter that lags or is stopping."""
        return isinstance(self._role, LeaderRole) and self._role.has_current_quorum

    def why_not(self, configuration: Configuration) -> str:
        """Say which missing voters would make `change` refuse; "" for none. Closes no window."""
        if not isinstance(self._role, LeaderRole):
            raise NotLeading
        return self._role.why_not(configuration)

    def _proposer(self) -> LeaderRole:
        role = self._role
        if not isinstance(role, LeaderRole) or not role.accepts:
            raise NotLeading
        if not role.has_room or not self.want_log():
            raise Backlogged
        return role

    def barrier(self, token: int, asker: Disk | None = None, epoch: int = 0) -> None:
        """Ask for a read barrier: proof that this replica still led after a read arrived.

        `asker` is the disk of the member that has the read, and `epoch` is the newest one that this
        member had promised when it asked. These may save a heartbeat (L10 in `leader`).

        The token returns in `Effects.confirmed`, or in `Effects.failed` if there is no such proof.
        """
        role = self._role
        if epoch != role.epoch:
            asker = None
        if not isinstance(role, LeaderRole) or not role.is_established:
            self._state.effects.failed.append(token)
        elif self._fast is None or not self._fast.delays_barrier(token, asker):
            role.barrier(token, asker)

    @property
    def reads_due_ms(self) -> int | None:
        """When to call `tick` and `take_effects` for pending reads; None if no read needs it."""
        return self._role.reads_due_ms if isinstance(self._role, LeaderRole) else None

    def resign(self, heir: int = 0) -> None:
        """If this replica leads, hand over to `heir`, or else to the most caught-up voter."""
        if isinstance(self._role, LeaderRole):
            self._role.resign(heir)

    def note_disk_progress(self) -> None:
        """Note that the log's writes wait for another reason than a hung disk (L8 in `leader`)."""
        if isinstance(self._role, LeaderRole):
            self._role.note_disk_progress()

    def stored(self, number: int) -> None:
        """Note that the writes up to this number are durable."""
        installed = self._journal.stored(number)
        if installed is not None:
            self._state.effects.install = installed
            self._applied_index = max(self._applied_index, installed.index)
        if self._fast is not None:
            self._fast.voting.stored()
        self._change(self._role.stored())

    def snapshot_received(self, snapshot: InstalledSnapshot) -> None:
        """Note that a tree from the leader has arrived completely and is flushed."""
        self._journal.confirm_votes(LogPrefix(snapshot.index, snapshot.chain))
        if not self._role.take_snapshot(snapshot):
            self._state.effects.discard.append(snapshot.name)

    def transfer_ended(self, peer: int) -> None:
        """Note that the stream for a SendSnapshot has ended, completely or not."""
        if isinstance(self._role, LeaderRole):
            self._role.transfer_ended(peer)

    def abstain(self, *, abstains: bool) -> None:
        """Do not stand for election, because this replica's tree cannot be trusted.

        The replica still promises, stores and acknowledges: that depends only on its log.
        """
        self._state.abstains = abstains

    def note_stopping(self, replica: int) -> None:
        """Note that this replica or a connected peer is about to stop, and must not become leader.

        The note about a peer lasts as long as its connection.
        """
        self._state.stopping |= {replica}

    @property
    def stopping(self) -> frozenset[int]:
        """The replicas that are about to stop: connected peers, and possibly this one."""
        return self._state.stopping

    def reapply_after(self, snapshot: InstalledSnapshot) -> None:
        """Hand out the entries after a snapshot again, because it has replaced the tree.

        The log does not change, so `has_stored` must hold for the snapshot.
        """
        require(
            self.has_stored(snapshot),
            "N3: entries that are applied again after a reload must be in the log",
        )
        self._applied_index = snapshot.index

    def take_effects(self) -> Effects:
        """Return the work for the driver; `NOTHING` when none is left."""
        if self._fast is not None:
            self._fast.flush()
        self._role.flush()
        journal = self._journal
        state = self._state
        effects = state.effects
        if (persist := journal.collect()) is not None:
            effects.persist = (persist,)
        if self.may_apply:
            effects.apply = self._take_committed()
        if waiting := state.durable_sends:
            state.durable_sends = []
            if journal.number == journal.stored_number:
                effects.send += waiting
            else:
                effects.send_when_stored = [(journal.number, peer, each) for peer, each in waiting]
        if not effects:
            return NOTHING
        state.effects = Effects()
        return effects

    def _hear_epoch(self, sender: int, message: Heartbeat | Prepare) -> None:
        """Refuse an older epoch, or promise a later one; then let the role answer (N1)."""
        state = self._state
        epoch = message.epoch
        if not checks.owns_epoch(sender, epoch) or not self._is_of_us(message.ensemble):
            return
        if epoch < self._journal.promised:
            self._state.send(sender, Refusal(epoch, self._journal.promised))
            return
        if isinstance(message, Prepare) and not self._may_be_promised(sender, message):
            return
        if epoch > self._journal.promised:
            self._journal.promise(epoch)
            self._take_role(FollowerRole(state, state.draw_patience_ms()))
        self._change(self._role.receive(sender, message))

    def _answer_pre_vote(self, sender: int, message: PreVote) -> None:
        if not self._is_of_us(message.ensemble) or not self._may_be_promised(sender, message):
            return
        is_called = message.succeeds == self._role.epoch > 0
        if is_called:
            self._state.handed_over = message.succeeds
        elif isinstance(self._role, FollowerRole):
            self._role.note_pre_vote(sender)
        has_more = message.empty and (self._log.last.index > 0 or self.owes)
        reply = PreVoteReply(
            nonce=message.nonce,
            disk_id=self._settings.disk_id,
            granted=(is_called or not self._role.hears_leader) and not has_more,
            promised=self._journal.promised,
        )
        self._state.send(sender, reply)

    def _may_be_promised(self, sender: int, message: Prepare | PreVote) -> bool:
        """Tell whether a candidate may be answered (N4)."""
        if self._state.membership.is_founding:
            return self._state.membership.counts(sender, message.disk_id)
        known = message.configuration
        return not self._configurations.has_replaced_disk(sender, message.disk_id, known)

    def _is_of_us(self, ensemble: int) -> bool:
        """Tell whether a message may come from this replica's ensemble."""
        return ensemble == 0 or self.ensemble in (0, ensemble)

    def _change(self, change: Change | None) -> None:
        """Make the change of role that a role asks for."""
        state = self._state
        match change:
            case None:
                return
            case Follow():
                self._take_role(FollowerRole(state, change.wait_ms))
            case Stand():
                seen = max(self._journal.promised, state.seen_epoch)
                self._journal.promise(epoch_above(seen, self._settings.id))
                self._take_role(CandidateRole(state))
            case Lead():
                self._take_role(LeaderRole(state, change))

    def _take_role(self, role: Role) -> None:
        self._role.leave()
        self._role = role
        if self._fast is not None:
            self._fast.role_changed()

    def _take_committed(self) -> tuple[LogEntry, ...]:
        """Return the next committed entries for the driver to apply (N3)."""
        journal = self._journal
        first = self._applied_index + 1
        if first > journal.commit_index or journal.log.is_installing:
            return ()
        entries = journal.log.entries(first, journal.commit_index, self._apply_bytes_max)
        require(entries[0].index == first, "N3: entries must be applied in order, each once")
        self._applied_index = entries[-1].index
        if self._role.is_established:
            self._state.counts.committed += len(entries)
        return entries

    # The fast path: see `fast_path`

    def allow_windows(self) -> None:
        """Let a leader with fast quorums open windows. Call it only if all members support them."""
        role = self._role
        fast = self._state.membership.system.replicates_fast
        if fast is not None and isinstance(role, LeaderRole):
            self._fast_path().lead(role)

    def want_log(self) -> bool:
        """Begin to close the window, if one is open; tell whether the leader may propose now."""
        return self._fast is None or self._fast.yield_log()

    @property
    def window(self) -> int:
        """The window in which this replica offers its clients' writes; 0 for none."""
        fast = self._fast
        return fast.voting.window if fast is not None and fast.voting.is_in_window else 0

    @property
    def can_offer(self) -> bool:
        """Whether this replica would vote for its own `offer` now."""
        return self._fast is not None and self._fast.voting.may_vote

    def offer(self, payload: bytes) -> None:
        """Offer a batch of operations to all voters. It may get lost, or enter the log twice."""
        self._fast_path().voting.offer(payload)

    def newest_votes(self, count: int) -> tuple[tuple[int, int], ...]:
        """Return index and checksum of the first undecided entries beyond the end of the log."""
        return tuple([(entry.index, entry.chain) for entry in self._journal.voted[:count]])

    def _fast_path(self) -> FastPath:
        if self._fast is None:
            self._fast = FastPath(self._state)
        return self._fast
