"""One replica: joins consensus, the state machine, clients and links. Synchronous, without I/O.

The *driver*, the code that does the I/O, calls `take_time`, passes the input that has arrived, and
calls `round`. Without input it does so at `due_ms`. The round does all that follows from the input:

    bytes -> Clients -> Origin -> WritePath -> (Forward ->) the leader's ProposalQueue
          -> Node.propose -> persist, send -> committed -> StateMachine.apply -> Replies -> bytes

Rules:

1. A promise or acknowledgement leaves only after `stored` confirms the flush: see `Links.send_all`.
2. The state machine applies only committed entries, in order, each once.
3. Writes go only to an established leader. A new leader gets all pending writes again.
4. A state that is wrong or damaged is not served: the driver starts again without a state, see
   `divergence`.
5. A round that has taken `busy_ms` leaves the remaining committed entries to the next round, so
   that clients and peers are served in between. A round also stops applying while too many watch
   events wait (`watch_fan_out`). Meanwhile the replica is behind: it proposes nothing and its
   driver writes nothing to the log, so it takes on no more than it can apply.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import NOTHING, Effects, InstalledSnapshot, Persist
from coord.core.consensus.log import EntryKind, LogEntry, LogPosition, position_after
from coord.core.consensus.messages import Heartbeat, PreVote
from coord.core.consensus.node import Node
from coord.core.consensus.propose_and_ack import decode_steady
from coord.core.consensus.settings import NodeSettings, Recovered
from coord.core.operations.context import ReplicaAccess
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.replica.clients.leaderless import Leaderless
from coord.core.replica.clients.leases import NEVER, ReadBarriers, ReplicaLease
from coord.core.replica.clients.origin import Origin
from coord.core.replica.clients.replies import Replies
from coord.core.replica.clients.requests import Clients
from coord.core.replica.disk_reserve import DiskReserve
from coord.core.replica.driver_interface import Driver, RecoveredState, ReplicaSettings
from coord.core.replica.idle import Idleness
from coord.core.replica.lag import BUSY_MS, CURRENT_MS, Lag, WritePace
from coord.core.replica.load_survey import LoadSurveys
from coord.core.replica.measurements import Measurements
from coord.core.replica.messages import (
    BarrierReply,
    BarrierRequest,
    ChangeReply,
    ChangeRequest,
    Echo,
    Forward,
    Hello,
    Ignored,
    LinkRefusal,
    LoadReport,
    LoadRequest,
    MemberAddresses,
    PeerMessageError,
    Piece,
    Ping,
    Report,
    Stopping,
    decode,
    encode,
)
from coord.core.replica.peers.divergence import Reload
from coord.core.replica.peers.links import Link, Links, RemovedError
from coord.core.replica.peers.pieces import BULK, OF_ONE_EPOCH
from coord.core.replica.peers.placement.leader_placement import LeaderPlacement
from coord.core.replica.peers.reconfiguration import Changes
from coord.core.replica.peers.silent_links import SilenceWatch
from coord.core.replica.peers.snapshot_transfers import SnapshotStore, Transfers
from coord.core.replica.session_reports import SessionTracker
from coord.core.replica.writes.forwarding import decode_forward
from coord.core.replica.writes.long_steps import LongSteps
from coord.core.replica.writes.write_path import WritePath
from coord.core.state.genesis import (
    FAST_PATH_LEVEL,
    FORMAT_LEVEL,
    PING_PROOFS_LEVEL,
)
from coord.core.state.store import Store
from coord.core.state.watches import WatchTable

TICK_MS_MIN: Final = 5
"""More frequent ticks cost more than they find."""
_OPERATIONS: Final = int(EntryKind.OPERATIONS)
_CONFIGURATION: Final = int(EntryKind.CONFIGURATION)
_SEEKS_CONTACT: Final[frozenset[int]] = frozenset({PreVote.TAG, Ping.TAG, Heartbeat.TAG})
"""What a follower, an observer and a leader keep sending if they have missed their removal."""


class Replica:
    """Builds the parts of a replica, and passes messages, entries and time between them.

    `clients` put writes into `origin`, `writes` takes them to `node`, `machine` applies what `node`
    commits, and `replies` tells the clients. `links` and `transfers` reach the peers, `sessions`
    renews `lease`, and `changes` alters the membership.
    """

    def __init__(  # noqa: PLR0915
        self,
        settings: ReplicaSettings,
        recovered: RecoveredState,
        trees: SnapshotStore,
        driver: Driver,
        draw: Callable[[int, int], int],
        measurements: Measurements | None = None,
    ) -> None:
        self.settings = settings
        self.id: int = settings.node.id
        self._driver = driver
        self._trees = trees
        self.measurements = measurements or Measurements()
        self.machine = _machine_of(recovered.store, WatchTable(), settings, driver)
        self.applied = recovered.applied
        self.configuration = recovered.configuration
        self.origin = origin = Origin(self.id, recovered.start)
        self.lease = lease = ReplicaLease(settings.tick_ms // 2)
        self._barriers = ReadBarriers(recovered.start)
        self.disk_reserve = reserve = DiskReserve(settings.limits.request_bytes_max)
        self.clients = clients = Clients(
            self.machine,
            settings.limits,
            tick_ms=settings.tick_ms,
            origin=origin,
            lease=lease,
            barriers=self._barriers,
            disk_reserve=reserve,
            allows_proofs=self._allows_proofs,
            clock=driver.now_ms,
            warn=driver.warn,
            audit=settings.audit,
            access_log=settings.access_log,
        )
        self.replies = Replies(clients, settings.limits.deletions_kept)
        self.node = node = _node_of(settings.node, recovered, draw, driver.now_ms())
        self.links = links = Links(node, driver.complain)
        self._silence = SilenceWatch(node, links, settings.node.election_ms)
        self.idleness = Idleness(settings.node, node, lease, links)
        self.lag = Lag(node)
        self._write_pace = WritePace(node, 0)
        self.reload = Reload(node, links, trees, is_needed=recovered.lacks_state)
        self.transfers = Transfers(
            node, links, trees, self.reload.snapshot_received, driver.complain, self._may_send_tree
        )
        self.sessions = SessionTracker(
            node, origin, lease, reserve, clients.activity, driver.wall_ms
        )
        self.sessions.installed(self.applied.index)
        self.writes = WritePath(node, origin, links, self.sessions, driver)
        self._long_steps = LongSteps(origin)
        self.placement = LeaderPlacement(self, driver.warn)
        self._promised_epoch = self.node.epoch
        note_move = self.placement.note_manual_move
        self.changes = Changes(self.node, self.links, self.settings, driver.warn, note_move)
        self.surveys = LoadSurveys(self.node, self.links, self.clients, self._tell)
        self.clients.answer_top = self.surveys.answer
        self._receivers = self._receivers_by_type()
        self._send = self._driver.send
        self._note_applied = self._driver.applied  # saves look-ups
        self.now_ms = self._reported_ms = 0
        self._disk_ms = 0
        """When the disk last finished a log write, or had none to do."""
        self._ticked_ms = NEVER
        self._next_tick_ms = 0
        """The time of the next tick, unless pending work for a client or peer needs one sooner."""
        self.tick_every_ms: int = max(TICK_MS_MIN, self.settings.node.heartbeat_ms // 4)
        self._election_ms: int = self.settings.node.election_ms
        self.paused_ms = 0
        """The sum of this process's pauses that were as long as an election timeout."""
        self._leader = self._leader_epoch = 0
        """The established leader and its epoch; 0: there is none."""
        self._leaderless: Leaderless | None = None
        self._persists: tuple[Persist, ...] = ()
        self._unapplied: deque[LogEntry] = deque()
        """Committed entries that wait for the next round (rule 5)."""
        self._has_started = self._has_applied = False
        """Whether the first round is over, and whether the present one has applied an entry."""

    def _receivers_by_type(self) -> dict[type, Callable[[int, Any], None]]:
        return {
            Forward: self.writes.proposals.forwarded,
            Report: self._reported,
            Echo: self._echoed,
            BarrierRequest: self._barrier_asked,
            BarrierReply: self._barrier_answered,
            ChangeRequest: self._change_asked,
            ChangeReply: self._change_answered,
            MemberAddresses: self.changes.placed,
            LoadRequest: self.surveys.requested,
            LoadReport: self.surveys.reported,
            Ping: self._silence.pinged,
            Piece: self._piece_arrived,
            Ignored: lambda _peer, _message: None,
            **self.placement.receivers,
            Stopping: lambda peer, _stopping: self.node.note_stopping(peer),
            **self.transfers.receivers,
        }

    @property
    def serves(self) -> bool:
        """Whether the replica serves clients: the leader has recently renewed its lease."""
        return self.lease.holds(self.now_ms)

    def _allows_proofs(self, now_ms: int) -> bool:
        """Check rules 2 and 3 of `coord.base.wire.pings`."""
        has_level = self.machine.settings.format_level >= PING_PROOFS_LEVEL
        return has_level and self.lag.allows_proofs(self.applied.index, now_ms)

    @property
    def is_fit_to_lead(self) -> bool:
        """Whether the replica could serve as leader at once."""
        is_hindered = self.reload.is_needed or self.disk_reserve.is_short
        return self.serves and self.node.may_stand and self.lag.ms < CURRENT_MS and not is_hindered

    @property
    def is_behind(self) -> bool:
        """Whether committed entries wait to be applied: then the log is not written (rule 5)."""
        return bool(self._unapplied)

    @property
    def can_go_on(self) -> bool:
        """Whether the next round is due at once, even without input."""
        if self._unapplied or self._long_steps.counting is not None:
            return True
        is_link_free = self.writes.awaits_link and not self.links.is_busy(self._leader)
        return is_link_free or self.clients.back_pressure.can_go_on

    def probe_disks(self) -> None:
        """Make a write that changes nothing, and that every release can apply."""
        self.origin.submit(Internal.EXPIRE, ExpireRequest(0, 0))  # there is no session 0

    def reset_counts(self, command: str) -> None:
        """Carry out `crst` or `srst`, by either name; ignore other commands. Metrics count on."""
        if command in ("crst", "connection_stat_reset"):
            self.clients.reset_connection_counts()
        elif command in ("srst", "stat_reset"):
            self.measurements.reset_at = self.clients.request_counts()
            self.clients.latency.restart()

    @property
    def due_ms(self) -> int:
        """When the next round is due without input. A replica with nothing to do sleeps longer."""
        reads_ms = self.reads_due_ms
        return self._tick_due_ms if reads_ms is None else min(self._tick_due_ms, reads_ms)

    @property
    def reads_due_ms(self) -> int | None:
        """When to start the next quorum confirmation for pending reads; None if none is needed."""
        heartbeat_ms = self.node.reads_due_ms
        if not (self._leader and self._barriers.is_wanted):
            return heartbeat_ms
        ask_ms = self._barriers.ask_due_ms(self.now_ms)
        return ask_ms if heartbeat_ms is None else min(ask_ms, heartbeat_ms)

    @property
    def _tick_due_ms(self) -> int:
        if self.idleness.is_idle:
            return min(self.node.deadline_ms, self._idle_due_ms)
        soon_ms = self.now_ms + self.tick_every_ms
        is_waiting = self.clients.are_waiting or self.writes.awaits_link or self.reload.is_needed
        if is_waiting or not (self.node.is_calm and self.serves):
            return soon_ms
        return max(soon_ms, min(self.node.deadline_ms, self._next_tick_ms))

    @property
    def _idle_due_ms(self) -> int:
        """When an idle replica ticks even without a heartbeat: its lease needs the next report."""
        return self._reported_ms + self.idleness.interval_ms + self.tick_every_ms

    def take_time(self, now_ms: int) -> None:
        """Take the monotonic time of the next round, before that round's input."""
        if now_ms != self.now_ms:
            if self.now_ms and now_ms - self.now_ms >= self._election_ms:
                self.paused_ms += now_ms - self.now_ms
            self.now_ms = now_ms
            if self.node.is_stored:
                self._disk_ms = now_ms
            self.clients.take_time(now_ms)
            self.node.tick(now_ms)

    def round(self) -> tuple[Persist, ...]:
        """Return what the driver must make durable, in order, and then confirm by `stored`."""
        now_ms = self.now_ms
        awaits_heartbeat = self.idleness.is_idle and not self.idleness.had_heartbeat
        tick_ms = self._idle_due_ms if awaits_heartbeat else self._ticked_ms + self.tick_every_ms
        if now_ms >= tick_ms:
            self._ticked_ms = now_ms
            self._tick()
        elif self._long_steps.counting is not None:
            self._long_steps.count(self.machine)
        if self._unapplied:
            self._apply_some()
            self._pass_barriers()
        self._advance()
        if self.clients.is_surveyed and now_ms >= self.clients.survey_due_ms:
            self.surveys.go_on(now_ms)
        self._has_applied = False
        self._has_started = True
        self.idleness.end_round(now_ms, has_requests=self.clients.have_work)
        if self.clients.commands.waiting:
            self.clients.answer_commands(self._driver.answer_command)
        persists = self._persists
        self._persists = ()
        return persists

    def _tick(self) -> None:
        now_ms = self.now_ms
        if now_ms - self._reported_ms >= self.settings.node.heartbeat_ms:
            self._reported_ms = now_ms
            self._report()
            self.clients.pending_changes.ask_again()
        if self.reload.is_needed:
            self._go_on_reloading()
        if self.node.has_left:
            raise RemovedError(self.id)
        self.origin.compare(*self.machine.origin(self.id))
        self.clients.tick()
        self._measure_lag(now_ms)
        if not self._leader:
            self._tick_without_leader(now_ms)
        if self.machine.access.is_used:
            self.clients.revocation.tick(self.machine, now_ms, leads=self._leader == self.id)
        self.sessions.tick(self.machine, now_ms)
        # Wake slightly after the heartbeat is due, so the session report is sent with its reply.
        report_ms = self._reported_ms + self.settings.node.heartbeat_ms + self.tick_every_ms // 2
        self._next_tick_ms = now_ms if self.sessions.timekeeper.has_backlog else report_ms
        self.transfers.tick(now_ms, is_filling=self.disk_reserve.is_filling)
        level = self.machine.settings.format_level if self.applied.index else 0
        self.links.tick(now_ms, level)
        self._silence.tick(now_ms)
        self.placement.tick(now_ms, is_idle=self.idleness.is_idle)
        if self._leader == self.id:
            self._tick_as_leader(now_ms, level)
        lost_ms = 2 * self._election_ms  # a message can be lost without any sign
        if self.writes.are_lost(now_ms, lost_ms):
            self._send_writes_again()
        if self._barriers.is_lost(now_ms, lost_ms):
            self._barriers.ask_again()

    def _measure_lag(self, now_ms: int) -> None:
        lag = self.lag
        applied = 0 if self.reload.is_needed else self.applied.index
        stalled_ms = now_ms - self._disk_ms
        lag.tick(
            applied, now_ms, has_lease=self.serves, is_busy=self.is_behind, stalled_ms=stalled_ms
        )
        self.clients.admission.lag_refusals.tick(
            self.clients.connections, now_ms, turns_away=lag.turns_away, sends_away=lag.sends_away
        )

    def _time_writes(self, now_ms: int) -> None:
        queue = self.writes.proposals
        waiting = queue.operations + self.origin.unsent
        is_busy = self.lag.ms >= BUSY_MS or self.clients.back_pressure.has_held_writes(now_ms)
        self._write_pace.tick(queue.taken, waiting, self.applied.index, now_ms, is_busy=is_busy)
        self.sessions.are_writes_quick = self._write_pace.are_writes_quick(now_ms)

    def _tick_without_leader(self, now_ms: int) -> None:
        if self._leaderless is None:
            self._leaderless = Leaderless(
                self.settings, self.node, self.clients, self._tell_peers, now_ms
            )
        self._leaderless.tick(now_ms)

    def _tick_as_leader(self, now_ms: int, level: int) -> None:
        if level < FORMAT_LEVEL:
            self.changes.raise_level()
        if level >= FAST_PATH_LEVEL:
            self.node.allow_windows()
        self._long_steps.count(self.machine)
        self._time_writes(now_ms)
        self.changes.tick(now_ms, level)
        self._answer_asked()
        self.placement.tick_as_leader(now_ms)

    def _advance(self) -> None:
        """Send writes and requests to the leader, and carry out the node's effects, until done."""
        node = self.node
        changes = self.clients.pending_changes
        while True:
            leader = self._follow_leader()
            if not self._unapplied:
                if leader == self.id and self.machine.ending:
                    self._long_steps.sweep(self.machine, self.now_ms)
                self.writes.go_on(self.now_ms, self.applied.index)
            if leader and (self._barriers.is_wanted or changes.are_new):
                self._ask_leader()
            effects = node.take_effects()
            if effects is NOTHING:
                break
            self._carry_out(effects)
            if not (effects.apply or effects.confirmed or effects.install):
                break  # sending and persisting alone create no further work
        if changes.answered:
            self._answer_changes()
        if self.clients.back_pressure.are_due:
            self.clients.go_on()

    def _follow_leader(self) -> int:
        """React to a new epoch or leader; return the established leader, or 0."""
        node = self.node
        promised = node.epoch
        if promised != self._promised_epoch:
            self._promised_epoch = promised
            self.links.discard(OF_ONE_EPOCH)
        leader, epoch = (node.leader or 0, promised) if node.established else (0, 0)
        if leader != self._leader or epoch != self._leader_epoch:
            self._led_by(leader, epoch)
        return leader

    def linked(self, link: Link) -> None:
        """Use a link whose handshake is complete, in place of an older link to the same peer."""
        before = self.links.ready.get(link.peer)
        self.links.ready[link.peer] = link
        if before is not None:
            before.transport.close()
            self._peer_lost(link.peer)
        self.sessions.link_renewed(link.peer, self.now_ms)
        self.idleness.link_changed(link.peer, self.now_ms)
        self.node.connected(link.peer, link.disk_id, counts=True, belongs=link.belongs)
        self.transfers.peer_linked(link.peer)
        self.placement.peer_linked(link.peer)
        if self.is_stopping:
            self._tell(link.peer, Stopping())

    @property
    def is_stopping(self) -> bool:
        """Whether this replica has announced its stop."""
        return self.id in self.node.stopping

    def announce_stop(self) -> None:
        """Tell the peers of the shutdown, and stop running for leader. Keep voting and serving."""
        self.node.note_stopping(self.id)
        self.placement.note_stop()
        for link in list(self.links.ready.values()):
            self._tell(link.peer, Stopping())

    def unlinked(self, link: Link) -> None:
        """Forget a link whose socket is closed."""
        if self.links.lost(link):
            self._peer_lost(link.peer)

    def _peer_lost(self, peer: int) -> None:
        self.idleness.link_changed(peer, self.now_ms)
        self.node.disconnected(peer)
        self.sessions.link_lost(peer)
        self.placement.round_trips.peer_lost(peer)
        self.transfers.peer_lost(peer)
        if peer == self._leader:
            # Messages may be lost. Make `_advance` resend them, even if the link is back by then.
            self._leader_epoch = 0

    def received(self, link: Link, frame: bytes) -> None:
        """Handle a frame from another replica; raises PeerMessageError."""
        message: Any = decode_steady(frame) or decode_forward(frame) or decode(frame)
        link.hear(self.now_ms)
        link.received_bytes += len(frame)
        if frame[0] in BULK:
            link.bulk_bytes += len(frame)
        if not link.ready:
            self._look_for_ensemble(message)
            if self.links.greeted(link, message):
                self.linked(link)
        elif self.links.ready.get(link.peer) is not link:
            return
        elif frame[0] < 128:
            self.links.rollback_detector.hear(link.peer, message)
            self.node.receive(link.peer, message)
            if self._leaderless is not None:
                self._leaderless.hear(message, self.now_ms)
        elif (receiver := self._receivers.get(type(message))) is not None:
            receiver(link.peer, message)
        elif isinstance(message, LinkRefusal):
            self.links.refused(link, message)
        else:
            raise PeerMessageError(
                f"a peer sent a {type(message).__name__} message, which is not allowed after the"
                " greeting; check that it runs a compatible release"
            )
        # This comes last, because the message may have made its sender this replica's leader.
        if frame[0] in _SEEKS_CONTACT and self.links.is_to_former_member(link) and self.serves:
            self._part_from(link, is_standing=frame[0] == PreVote.TAG)

    def _look_for_ensemble(self, first: object) -> None:
        """Apply rule 3 of `links` to a link's first message, even if the link is then refused."""
        node, remember = self.node, self.settings.remember_ensemble
        is_expected = isinstance(first, Hello) and first.ensemble != 0 and first.receiver == self.id
        if is_expected and node.is_untried and not (node.ensemble or node.has_met_ensemble):
            node.meet_ensemble()
            if remember is not None:
                remember()

    def _part_from(self, link: Link, *, is_standing: bool) -> None:
        """Close a former member's link, so that its next Hello is refused.

        A removed leader exits when an answer to its heartbeats shows a later epoch. Those answers
        get time to arrive, because refusals end it only if every member is up.
        """
        if link.closes_ms is None:
            link.closes_ms = self.now_ms + self.settings.node.election_ms
        if is_standing or self.now_ms >= link.closes_ms:
            link.transport.close()

    def _piece_arrived(self, peer: int, piece: Piece) -> None:
        link = self.links.ready[peer]
        link.arriving_bytes = len(piece.content)
        link.bulk_bytes += len(piece.content)
        if (frame := link.reassembly.add(piece)) is not None:
            link.received_bytes -= len(frame)  # its pieces are counted
            link.bulk_bytes -= len(frame)
            self.received(link, frame)

    def stored(self, number: int) -> None:
        """Note that the persists up to this number are durable."""
        self._disk_ms = self.now_ms
        self.node.stored(number)
        self.links.stored(number)
        self.writes.stored(self.now_ms)

    def _tell(self, replica: int, message: Any) -> None:
        """Send a message to a replica, which may be this one."""
        if replica == self.id:
            self._receivers[type(message)](replica, message)
        else:
            self.links.send(replica, encode(message))

    def _tell_peers(self, message: Any) -> None:
        for peer in list(self.links.ready):
            self._tell(peer, message)

    def _carry_out(self, effects: Effects) -> None:
        """Do what the node asks for, in the order that `consensus.effects` fixes."""
        self.links.send_all(effects)
        if effects.persist:
            self._persists += effects.persist
        if effects.apply:
            self._send()  # so that the peers apply the entries at the same time
        if effects.install is not None:
            self._install(effects.install)
        if (effects.apply or effects.install or self._unapplied) and not self.reload.is_needed:
            self._unapplied.extend(effects.apply)
            self._apply_some()
        for token, index in effects.confirmed:
            self._tell(token & 0xFF, BarrierReply(token >> 8, index))
        if effects.apply:
            self._send()  # the replies need not wait for the rest of the round
        for snapshot in effects.snapshots:
            self.transfers.send(snapshot.peer, snapshot.epoch)
        for name in effects.discard:
            self._trees.discard(name)
        if effects.apply or effects.confirmed:
            self._pass_barriers()

    def _apply_some(self) -> None:
        """Apply what this round has time for (rule 5). The first round applies all."""
        unapplied = self._unapplied
        fan_out = self.clients.back_pressure.fan_out
        while unapplied and not fan_out.is_behind:
            if self._has_applied and (
                self._driver.now_ms() - self.now_ms >= self.settings.limits.busy_ms
            ):
                break
            self._has_applied = self._has_started
            self._apply(unapplied.popleft())
        self.node.may_apply = not unapplied
        for peer, echo in self.sessions.caught_up(self.now_ms):
            self._tell(peer, echo)

    def _apply(self, entry: LogEntry) -> None:
        assert entry.index == self.applied.index + 1, (
            "a bug in coord: log entries must be applied in order, each once"
        )
        machine = self.machine
        origin = self.origin
        if entry.kind == _OPERATIONS:
            first = origin.first_pending
            zxid = machine.zxid
            machine.apply(entry.payload, self.replies)
            self.writes.answered(machine.zxid - zxid, origin.first_pending - first, self.now_ms)
        elif entry.kind == _CONFIGURATION:
            self._configure(entry.payload)
        self.applied = position_after(entry)
        self.writes.peer_latency.committed(entry.index, self.now_ms, len(entry.payload))
        self._note_applied(entry.index, len(entry.payload), machine.data_bytes)
        self.disk_reserve.applied(entry.index, len(entry.payload))
        self.measurements.applied(machine)
        self.sessions.applied(entry.index, machine, self.now_ms)
        if entry.kind == _CONFIGURATION:
            self._tell_addresses(own=False)

    def _configure(self, configuration: bytes) -> None:
        machine, of_file = self.machine, self.settings.super_digest
        before = machine.settings.super_digest or of_file
        self.configuration = configuration
        machine.configure(configuration, 0, self.replies)
        digest = machine.settings.super_digest or ""
        if (digest or of_file) != before:
            self.clients.revocation.end_super_logins(digest, self.settings.super_users)

    def _install(self, snapshot: InstalledSnapshot) -> None:
        """Replace the state by a snapshot. Clients must reconnect, or they would miss events."""
        self.clients.close_all()
        self.transfers.give_up_receiving()
        self._unapplied.clear()
        self.node.may_apply = True
        self._long_steps.stop()
        store = self._driver.install()
        self.machine = _machine_of(store, self.machine.watches, self.settings, self._driver)
        self.clients.machine = self.machine
        self.clients.revocation.restart()
        self.origin.forget(*self.machine.origin(self.id))
        self.applied = LogPosition(snapshot.index, snapshot.epoch, snapshot.chain)
        self.configuration = snapshot.configuration.encode()
        self.sessions.installed(snapshot.index)
        self.reload.end()

    def _go_on_reloading(self) -> None:
        """Turn clients away until a snapshot has arrived; then apply the entries behind it."""
        self.clients.admission.suspend(self.now_ms)
        is_receiving = self.transfers.is_receiving
        snapshot = self.reload.tick(self.now_ms, self._leader, is_receiving=is_receiving)
        if snapshot is not None:
            self._driver.name_tree(snapshot.name)
            self._install(snapshot)
            self.node.reapply_after(snapshot)

    def _led_by(self, leader: int, epoch: int) -> None:
        """End what belonged to the last leader, and begin with the new one; 0: there is none."""
        self._leader = leader
        self._leader_epoch = epoch
        self.measurements.led_by(leader, self.now_ms)
        self.writes.led_by(leader)
        self._long_steps.stop()
        self.lag.led_by()
        self._write_pace = WritePace(self.node, self.now_ms)
        self.sessions.are_writes_quick = False
        self.changes.forget()
        self.placement.led_by(leader)
        self.clients.revocation.leader_changed()
        self.clients.lose_changes()
        self.sessions.led_by(leader, self.machine, self.now_ms)
        if leader:
            self._leaderless = None
            self._send_writes_again()
            self._barriers.ask_again()
            self._report()
            self._tell_addresses(own=True)

    def _send_writes_again(self) -> None:
        self.clients.admission.withdraw()
        self.writes.send_again(self.now_ms)

    def _may_send_tree(self, peer: int) -> bool:
        return self.sessions.may_send_tree(peer, self.machine, self.now_ms)

    def _report(self) -> None:
        if self._leader:
            is_behind = self.lag.is_behind or not self.lag.is_ready
            report = self.sessions.take_report(
                self.machine, self.now_ms, self.idleness.allowed_ms, is_behind=is_behind
            )
            self._tell(self._leader, report)

    def _reported(self, peer: int, message: Report) -> None:
        self.idleness.reported(peer, message.idle_ms)
        echo = self.sessions.reported(peer, message, self.now_ms)
        if echo is not None:
            self._tell(peer, echo)

    def _echoed(self, peer: int, message: Echo) -> None:
        if peer == self._leader and not self.reload.is_needed:
            if peer != self.id:
                self.writes.peer_latency.answered(self.now_ms - message.sent_ms)
            had_lease = self.serves
            self.sessions.echoed(message, self.now_ms)
            self.lag.are_writes_quick = message.are_writes_quick
            if not had_lease:  # or status would call a current replica behind until the next tick
                self._measure_lag(self.now_ms)

    def _ask_leader(self) -> None:
        if (token := self._barriers.ask(self.now_ms)) is not None:
            self._tell(self._leader, BarrierRequest(token, self.node.epoch, self.node.disk[1]))
        if self.clients.pending_changes.are_new:
            for message in self.clients.pending_changes.take(self.applied.index):
                self._tell(self._leader, message)

    def _barrier_asked(self, peer: int, message: BarrierRequest) -> None:
        # An earlier message of this round may have deposed this leader. The peer then asks again.
        if self.node.established and self.node.leader == self.id:
            self.node.barrier(message.token << 8 | peer, (peer, message.disk_id), message.epoch)

    def _barrier_answered(self, peer: int, message: BarrierReply) -> None:
        if peer == self._leader:
            self._barriers.confirmed(message.token, message.index)
            self._pass_barriers()

    def _pass_barriers(self) -> None:
        for request, body in self._barriers.passed(self.applied.index):
            self.clients.answer_sync(request, 0, body)

    def _change_asked(self, peer: int, message: ChangeRequest) -> None:
        if self._leader == self.id:  # else the peer will hear of the next leader, and give up
            self.changes.ask(peer, message, self.now_ms)
            self._answer_asked()

    def _answer_asked(self) -> None:
        for peer, reply in self.changes.answers(self.machine, self.applied.index, self.now_ms):
            self._tell(peer, reply)

    def _change_answered(self, peer: int, message: ChangeReply) -> None:
        if peer == self._leader:
            self.clients.pending_changes.replied(message)
            self._answer_changes()

    def _answer_changes(self) -> None:
        for request, reply in self.clients.pending_changes.passed(self.applied.index):
            self.clients.change_answered(request, reply.error, reply.body)

    def _tell_addresses(self, *, own: bool) -> None:
        level = self.machine.settings.format_level
        for message in self.changes.address_messages(self._leader, level, own=own):
            self._tell(self._leader, message)


def _machine_of(
    store: Store, watches: WatchTable, settings: ReplicaSettings, driver: Driver
) -> StateMachine:
    access = ReplicaAccess(
        driver.backups,
        settings.super_digest,
        settings.begin_login,
        settings.super_users,
        settings.limits.changes_bytes_max,
        settings.node.id,
        settings.history,
    )
    return StateMachine(store, watches, settings.budget, access)


def _node_of(
    settings: NodeSettings,
    recovered: RecoveredState,
    draw: Callable[[int, int], int],
    now_ms: int,
) -> Node:
    # Without a state, start at the log's base: any snapshot within the log will then do.
    applied = recovered.log.base if recovered.lacks_state else recovered.applied
    configuration = recovered.configuration
    found = Recovered(
        hard=recovered.hard,
        applied_index=applied.index,
        configuration=Configuration.decode(configuration) if configuration else None,
    )
    return Node(settings, found, recovered.log, draw, now_ms)
