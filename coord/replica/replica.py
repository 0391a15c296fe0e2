"""One replica: consensus, state machine, clients and links joined. Synchronous, without I/O.

The driver calls `round` when something has come, and at `due_ms` at the latest. It hands over what
has come, each with the method here that is to handle it. A round does that, and all that follows:

    bytes -> Clients -> Origin -> WritePath -> (Forward -> the leader's WritePath ->) Node.propose
          -> persist, send -> committed -> StateMachine.apply -> Clients -> bytes

Rules:

1. Only what `stored` confirmed is promised to others: see `links`.
2. The state machine applies committed entries only, in order, each once.
3. Origin bundles go to a leader that is established; a new one gets all that is not applied.
4. A state that is found to be wrong, or damaged, is not served any more: the driver begins anew
   without one, see `divergence`.
5. A round that has taken `busy_ms` leaves the other committed entries to the next one, so that
   clients and peers are served in between. Meanwhile the replica is behind: it proposes nothing,
   and its driver writes nothing to the log, so it takes on no more than it can apply. So it
   is while too many events wait for their watchers: see `fan_out`.
"""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from coord.consensus.configuration import Configuration
from coord.consensus.effects import NOTHING, Effects, InstalledSnapshot, Persist
from coord.consensus.log import EntryKind, LogEntry, LogPosition, position_after
from coord.consensus.node import Node
from coord.consensus.settings import NodeSettings, Recovered
from coord.operations.machine import StateMachine
from coord.replica.changes import Changes, found_out, levels_of, raise_level
from coord.replica.clients import Clients
from coord.replica.divergence import Reload
from coord.replica.driver import Driver, Inbox, RecoveredState, ReplicaSettings
from coord.replica.idle import Idleness
from coord.replica.leases import NEVER
from coord.replica.links import DurableSends, Link, Links, RemovedError
from coord.replica.long_steps import LongSteps
from coord.replica.measurements import Measurements
from coord.replica.messages import (
    BarrierReply,
    BarrierRequest,
    ChangeReply,
    ChangeRequest,
    Echo,
    Forward,
    LinkRefusal,
    MemberAddresses,
    PeerMessageError,
    Ping,
    Pong,
    Report,
    decode,
    encode,
)
from coord.replica.origin import Origin
from coord.replica.sessions import SessionTracker
from coord.replica.silence import SilenceWatch
from coord.replica.throttle import Throttle
from coord.replica.transfers import TRANSFER_MESSAGES, SnapshotStore, Transfers
from coord.replica.write_path import WritePath
from coord.state.genesis import FORMAT_LEVEL, SEVENTH_RULES
from coord.state.store import Store
from coord.state.watches import WatchTable

TICK_MS_MIN: Final = 5
"""Ticks that follow each other more closely cost more than they find."""


class Replica:
    """See the module."""

    def __init__(
        self,
        settings: ReplicaSettings,
        recovered: RecoveredState,
        trees: SnapshotStore,
        driver: Driver,
        draw: Callable[[int, int], int],
    ) -> None:
        """`draw(low, high)` returns a random number of that range, both ends included."""
        self.settings = settings
        self.now_ms = 0
        self.paused_ms = 0
        """How long it has stood still in all, counting only pauses as long as an election."""
        self.tick_every_ms = max(TICK_MS_MIN, settings.node.heartbeat_ms // 4)
        """So often it looks at what only time changes; a driver may well call `round` as often."""
        self.applied = recovered.applied
        self.configuration = recovered.configuration
        self._driver = driver
        self._watches = WatchTable()
        self.clients = self._make_clients(recovered)
        self.node = node = _node_of(settings.node, recovered, draw, driver.now_ms())
        self.links = Links(node, driver.complain)
        self._silence = SilenceWatch(node, self.links, settings.node.election_ms)
        self.idleness = Idleness(settings.node, node, self.clients, self.links)
        self.transfers = Transfers(node, self.links, trees, driver.complain)
        self.sessions = SessionTracker(node, self.clients, settings.tick_ms // 2, driver.wall_ms)
        self.reload = Reload(node, self.links, self.transfers)
        self.changes = Changes(
            node,
            self.links.rivals,
            readmits=settings.readmits,
            silence_ms=settings.node.election_ms,
            tell=driver.warn,
        )
        self.measurements = Measurements()
        self._long_steps = LongSteps(self.clients.origin)
        if recovered.lacks_state:
            self.reload.begin()
        self._have_had_no_round()
        self._durable_sends = DurableSends(self.links)
        self._leader = 0
        """Who leads, once that is established; else 0."""
        self._leader_epoch = 0
        self.writes = WritePath(node, self.clients.origin, self.links, self.sessions, driver)
        self._receivers = self._receivers_by_type()

    def _have_had_no_round(self) -> None:
        self._persists: tuple[Persist, ...] = ()
        """What the driver is to make durable after this round."""
        self._unapplied: deque[LogEntry] = deque()
        """Committed entries that wait for the next round (rule 5)."""
        self._has_applied = False
        """Whether this round has applied an entry, and is not the first round."""
        self._has_started = False
        self._is_counting = False
        """Leader: whether it counts for a quota, a slice in each round."""
        self._ticked_ms = NEVER
        self._reported_ms = 0

    def _make_clients(self, recovered: RecoveredState) -> Clients:
        clients = Clients(
            self._machine_of(recovered.store),
            Origin(self.settings.node.id, recovered.start),
            self._watches,
            self.settings.tick_ms,
            self._driver.now_ms,
            self._driver.warn,
        )
        clients.audit = self.settings.audit
        clients.busy_ms = self.settings.busy_ms
        clients.request_bytes_max = self.settings.request_bytes_max
        clients.demanded = self.settings.require_auth
        clients.back_pressure.outstanding_max = self.settings.outstanding_max
        clients.admission.timeouts_ms = (
            self.settings.session_timeouts_ms or clients.admission.timeouts_ms
        )
        clients.admission.local.mode = self.settings.local_sessions
        clients.admission.throttle = Throttle(
            self.settings.connects_max,
            self.settings.connects_per_s,
            of_one_host_max=self.settings.connections_per_host,
        )
        return clients

    def _receivers_by_type(self) -> dict[type, Callable[[int, Any], None]]:
        return {
            Forward: self.writes.forwarded,
            Report: self._reported,
            Echo: self._echoed,
            BarrierRequest: self._barrier_asked,
            BarrierReply: self._barrier_answered,
            ChangeRequest: self._change_asked,
            ChangeReply: self._change_answered,
            MemberAddresses: self.changes.placed,
            Ping: self._silence.pinged,
            Pong: self._silence.ponged,
        }

    def _machine_of(self, store: Store) -> StateMachine:
        machine = StateMachine(store, self._watches, self.settings.budget)
        machine.know_super(self.settings.super_digest, self.settings.super_users)
        machine.admit_logins(self.settings.begin_login)
        if self._driver.backups is not None:
            machine.offer_backups(self._driver.backups)
        return machine

    @property
    def id(self) -> int:
        """This replica's id."""
        return self.clients.origin.replica

    @property
    def machine(self) -> StateMachine:
        """The state as applied."""
        return self.clients.machine

    @property
    def serves(self) -> bool:
        """Whether its clients are served: the leader has answered it lately."""
        return self.clients.lease.holds(self.now_ms)

    @property
    def awaits_more_writes(self) -> bool:
        """Writes wait for others to join them: a round is due again within a millisecond."""
        return self.writes.awaits_more

    @property
    def is_behind(self) -> bool:
        """Whether committed entries wait to be applied: then the log is not written (rule 5)."""
        return bool(self._unapplied)

    @property
    def can_go_on(self) -> bool:
        """Whether there is more to do at once: another round is due, though nothing comes."""
        if self._unapplied or self._is_counting:
            return True
        return self.clients.back_pressure.can_go_on or (
            self.writes.awaits_link and not self.links.is_busy(self._leader)
        )

    # ------------------------------------------------------------------------------ its rounds

    @property
    def due_ms(self) -> int:
        """When there must be a round, also when nothing has come.

        Who has only to keep in touch sleeps longer: most replicas do little else all day.
        """
        if self.idleness.is_idle:
            return min(self.node.deadline_ms, self._idle_due_ms)
        soon_ms, clients = self.now_ms + self.tick_every_ms, self.clients
        is_calm = self.node.is_calm and clients.lease.holds(self.now_ms)
        waits = (
            clients.admission.waiting or clients.back_pressure.waiting or self.writes.awaits_link
        )
        if not is_calm or waits or self.reload.is_needed:
            return soon_ms
        # A little late: the leader's heartbeat comes first, and the report goes with the answer.
        report_ms = self._reported_ms + self.settings.node.heartbeat_ms + self.tick_every_ms // 2
        return max(soon_ms, min(self.node.deadline_ms, report_ms))

    @property
    def _idle_due_ms(self) -> int:
        """When an idle replica ticks without a heartbeat: its lease needs the next report."""
        return self._reported_ms + self.idleness.interval_ms + self.tick_every_ms

    def round(self, now_ms: int, inbox: Inbox = ()) -> tuple[Persist, ...]:
        """Handle what has come by this time of the monotonic clock, and do all that follows.

        Returns what is to be made durable, in order; `stored` tells the next round that it is.
        """
        if now_ms != self.now_ms:
            if self.now_ms and now_ms - self.now_ms >= self.settings.node.election_ms:
                self.paused_ms += now_ms - self.now_ms
            self.now_ms = now_ms
            self.clients.now_ms = now_ms
            self.node.tick(now_ms)
        for handle, arguments in inbox:
            handle(*arguments)
        awaits_heartbeat = self.idleness.is_idle and not self.idleness.had_heartbeat
        tick_ms = self._idle_due_ms if awaits_heartbeat else self._ticked_ms + self.tick_every_ms
        if now_ms >= tick_ms:
            self._ticked_ms = now_ms
            self._tick()
        elif self._is_counting:
            self._is_counting = self._long_steps.count(self.machine)
        self._advance()
        self._has_applied, self._has_started = False, True
        self.idleness.look(now_ms)
        if self.clients.commands:
            self.clients.answer_commands(self._driver.answer_command)
        persists, self._persists = self._persists, ()
        return persists

    # ---------------------------------------------------------------------------- what has come

    def linked(self, link: Link) -> None:
        """A link has become ready."""
        before = self.links.ready.get(link.peer)
        self.links.ready[link.peer] = link
        if before is not None:
            before.transport.close()
            self.node.disconnected(link.peer)
            self.transfers.peer_lost(link.peer)
        self.sessions.link_renewed(link.peer)
        self.idleness.link_changed(link.peer)
        counts = link.level >= SEVENTH_RULES
        self.node.connected(link.peer, link.disk_id, counts=counts, belongs=link.belongs)
        self.transfers.peer_linked(link.peer)
        if link.peer == self.node.leader:
            self._lose_changes()
            self._send_all_again()
            self._say_where()

    def unlinked(self, link: Link) -> None:
        """A link's socket is gone."""
        if self.links.lost(link):
            self.idleness.link_changed(link.peer)
            self.node.disconnected(link.peer)
            self.transfers.peer_lost(link.peer)

    def received(self, link: Link, frame: bytes) -> None:
        """A frame has come from another replica; raises PeerMessageError when it is none."""
        message = decode(frame)
        link.hear(self.now_ms)
        if not link.ready:
            ready = self.links.greeted(link, message)
            if ready is not None:
                self.linked(ready)
            return
        if self.links.ready.get(link.peer) is not link:
            return
        receiver = self._receivers.get(type(message))
        if receiver is not None:
            receiver(link.peer, message)
        elif isinstance(message, TRANSFER_MESSAGES):
            self.transfers.received(link.peer, message)
        elif frame[0] < 128:
            self.links.heard(link, message)
            self.node.receive(link.peer, message)
        elif isinstance(message, LinkRefusal):
            self.links.refused(link, message)
        else:
            raise PeerMessageError(f"a {type(message).__name__} has no place here")

    def _tell(self, replica: int, message: Any) -> None:
        """Send a message to a replica, which may be this one."""
        if replica == self.id:
            self._receivers[type(message)](replica, message)
        else:
            self.links.send(replica, encode(message))

    def stored(self, number: int) -> None:
        """The persists up to this number are durable."""
        self.node.stored(number)
        self._durable_sends.stored(number)
        self.writes.stored(self.now_ms)

    def _tick(self) -> None:
        """Time has passed."""
        if self.now_ms - self._reported_ms >= self.settings.node.heartbeat_ms:
            self._reported_ms = self.now_ms
            self._report()
            self.clients.pending_changes.ask_again()
        if self.reload.is_needed:
            self._go_on_reloading()
        if self.node.has_left:
            raise RemovedError(self.id)
        self.clients.origin.compare(*self.machine.origin(self.id))
        self.clients.tick()
        self.sessions.tick()
        self.transfers.tick(self.now_ms, is_filling=self.clients.disk_reserve.is_filling)
        self.links.tick(self.now_ms)
        self._silence.tick(self.now_ms)
        self.links.level = level = self.machine.settings.format_level if self.applied.index else 0
        if self._leader == self.id:
            if level < FORMAT_LEVEL:
                raise_level(self.node, self.links)
            if level >= SEVENTH_RULES:
                self.node.allow_windows()
            self._is_counting = self._long_steps.count(self.machine)
            self.changes.tick(self.now_ms, level)
            self._answer_asked()
        self._send_lost_again()

    def _advance(self) -> None:
        """Do all that follows from what has come."""
        if self._unapplied:
            self._apply_some()
            self._pass_barriers()
        while True:
            self._note_leader()
            if not self._unapplied:
                if self.machine.ending and self._leader == self.id:
                    self._long_steps.sweep(self.machine, self.now_ms)
                self.writes.go_on(self.now_ms, self.applied.index)
            self._ask_barrier()
            if self.clients.pending_changes.are_new:
                self._ask_for_changes()
            effects = self.node.take_effects()
            if effects is NOTHING:
                break
            self._carry_out(effects)
            if not (effects.apply or effects.confirmed or effects.install):
                break  # what was said and written makes nothing else possible
        if self.clients.pending_changes.answered:
            self._answer_changes()
        if self.clients.back_pressure.are_due:
            self.clients.back_pressure.go_on()

    # ------------------------------------------------------------------------------ consensus

    def _carry_out(self, effects: Effects) -> None:
        """Do what the node asks, in the order that `consensus.effects` fixes."""
        self._durable_sends.send(effects)
        if effects.persist:
            self._persists += effects.persist
        if effects.apply:
            self._driver.send()  # so that others apply it at the same time
        self._change_state(effects)
        if effects.apply:
            self._driver.send()  # whose write this was need not wait for what else there is to do
        for snapshot in effects.snapshots:
            self.transfers.send(snapshot.peer, snapshot.epoch)
        for name in effects.discard:
            self.transfers.discard(name)
        if effects.apply or effects.confirmed:
            self._pass_barriers()

    def _pass_barriers(self) -> None:
        for request, body in self.clients.barriers.passed(self.applied.index):
            self.clients.barrier_passed(request, body)

    def _change_state(self, effects: Effects) -> None:
        """Change the state as was agreed, then tell reads that they may look."""
        if effects.install is not None:
            self._install(effects.install)
        if not self.reload.is_needed:
            self._unapplied.extend(effects.apply)
            self._apply_some()
        for token, index in effects.confirmed:
            self._barrier_confirmed(token, index)

    def _apply_some(self) -> None:
        """Apply what this round has time for (rule 5); all in the first, which serves nobody."""
        unapplied = self._unapplied
        while unapplied and not self.clients.back_pressure.fan_out.is_behind:
            if self._has_applied and self._driver.now_ms() - self.now_ms >= self.settings.busy_ms:
                break
            self._has_applied = self._has_started
            self._apply(unapplied.popleft())
        self.node.may_apply = not unapplied
        for peer, echo in self.sessions.caught_up():
            self._tell(peer, echo)

    def _apply(self, entry: LogEntry) -> None:
        assert entry.index == self.applied.index + 1, "entries are applied in order, each once"
        if entry.kind == EntryKind.OPERATIONS:
            own, zxid = self.clients.origin.first_pending, self.machine.zxid
            self.machine.apply(entry.payload, self.clients)
            answered = self.clients.origin.first_pending - own
            self.writes.answered(self.machine.zxid - zxid, answered, self.now_ms)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.configuration = entry.payload
            self.machine.configure(entry.payload, 0, self.clients)
        self.applied = position_after(entry)
        self.writes.peer_latency.committed(entry.index, self.now_ms, len(entry.payload))
        self._driver.applied(entry.index, len(entry.payload))
        self.sessions.applied(entry.index)
        if entry.kind == EntryKind.CONFIGURATION:
            self._say_where_others_are()

    def _install(self, snapshot: InstalledSnapshot) -> None:
        """A snapshot replaces the tree: clients re-attach, for a jump would swallow events."""
        self.clients.close_all()
        self.transfers.give_up_receiving()
        self._unapplied.clear()
        self.node.may_apply = True
        self._stop_long_steps()
        self.clients.machine = self._machine_of(self._driver.install())
        self.clients.origin.forget(*self.machine.origin(self.id))
        self.applied = LogPosition(snapshot.index, snapshot.epoch, snapshot.chain)
        self.configuration = snapshot.configuration.encode()
        self.sessions.installed(snapshot.index)
        self.reload.end()

    def _stop_long_steps(self) -> None:
        self._long_steps.stop()
        self._is_counting = False

    def _go_on_reloading(self) -> None:
        """Nobody is served meanwhile: clients go elsewhere; then all after the tree is applied."""
        self.clients.admission.suspend(self.now_ms)
        snapshot = self.reload.tick(self.now_ms, self._leader)
        if snapshot is not None:
            self._driver.name_tree(snapshot.name)
            self._install(snapshot)
            self.node.reapply_after(snapshot)

    def _note_leader(self) -> None:
        """Begin and end what belongs to one leader's term."""
        node = self.node
        leader = epoch = 0
        if node.established:
            leader, epoch = node.leader or 0, node.epoch
        if leader == self._leader and epoch == self._leader_epoch:
            return
        self._leader, self._leader_epoch = leader, epoch
        self.measurements.led_by(leader, self.now_ms)
        self.writes.led_by(leader)
        self._stop_long_steps()
        self._lose_changes()
        self.sessions.new_term(leads=leader == self.id)
        if leader:
            self._send_all_again()
            self._report()
            self._say_where()

    def _send_all_again(self) -> None:
        self._send_writes_again()
        self.clients.barriers.ask_again()

    def _send_writes_again(self) -> None:
        self.clients.admission.withdraw()
        self.writes.send_again(self.now_ms)

    def _send_lost_again(self) -> None:
        """A message may be lost without a sign: after a while send again what is unanswered."""
        barriers, after_ms = self.clients.barriers, 2 * self.settings.node.election_ms
        if self.writes.are_lost(self.now_ms, after_ms):
            self._send_writes_again()
        if barriers.outstanding and self.now_ms - barriers.sent_ms > after_ms:
            barriers.ask_again()

    # ------------------------------------------------------------------- leases and expiry

    def _report(self) -> None:
        """Tell the leader which sessions were heard; the leader tells itself."""
        leader = self._leader
        if not leader:
            return
        self._tell(leader, self.sessions.take_report(self.idleness.allowed_ms))

    def _reported(self, peer: int, message: Report) -> None:
        self.idleness.reported(peer, message.idle_ms)
        echo = self.sessions.reported(peer, message)
        if echo is not None:
            self._tell(peer, echo)

    def _echoed(self, peer: int, message: Echo) -> None:
        if peer == self._leader and not self.reload.is_needed:
            if peer != self.id:
                self.writes.peer_latency.answered(self.now_ms - message.sent_ms)
            self.sessions.echoed(message)

    # -------------------------------------------------------------------------- read barriers

    def _ask_barrier(self) -> None:
        leader = self._leader
        if not leader:
            return
        token = self.clients.barriers.ask(self.now_ms)
        if token is not None:
            self._tell(leader, BarrierRequest(token))

    def _barrier_asked(self, peer: int, message: BarrierRequest) -> None:
        # A message just before this one may have ended the term; who leads now is asked again.
        if self.node.established and self.node.leader == self.id:
            self.node.barrier(message.token << 8 | peer)

    def _barrier_confirmed(self, token: int, index: int) -> None:
        self._tell(token & 0xFF, BarrierReply(token >> 8, index))

    def _barrier_answered(self, peer: int, message: BarrierReply) -> None:
        if peer == self._leader:
            self.clients.barriers.confirmed(message.token, message.index)
            self._pass_barriers()

    # ------------------------------------------------------------- members, quorums, disks

    def _ask_for_changes(self) -> None:
        """Give the leader what clients here have asked for."""
        leader = self._leader
        if not leader:
            return
        for message in self.clients.pending_changes.take():
            self._tell(leader, message)

    def _change_asked(self, peer: int, message: ChangeRequest) -> None:
        if self._leader != self.id:
            return  # who asked hears of the next leader, and gives up
        self.changes.ask(peer, message, self.now_ms)
        self._answer_asked()

    def _answer_asked(self) -> None:
        """Answer whose turn it is, here and at other replicas."""
        machine, newest = self.machine, self.node.configuration
        if newest is not None and self.applied.index < newest.index <= self.node.commit_index:
            return  # the version that a change names is judged by the state, which lacks that one
        version, levels = machine.configuration_version, {}
        if machine.settings.format_level < SEVENTH_RULES:
            known = levels_of(self.node, self.links)
            levels = {member: level for member, level in known.items() if level < SEVENTH_RULES}
        for peer, reply in self.changes.answers(self.now_ms, version, levels):
            self._tell(peer, reply)

    def _change_answered(self, peer: int, message: ChangeReply) -> None:
        if peer == self._leader:
            self.clients.pending_changes.replied(message)
            self._answer_changes()

    def _lose_changes(self) -> None:
        """Nobody knows what became of those under way: their clients have to look."""
        self.changes.forget()
        for request in self.clients.pending_changes.lose():
            request.connection.abort()

    def _say_where(self) -> None:
        """Tell the leader where this replica is reached now: its file may have changed."""
        here = self.settings.addresses
        if here is not None and self._is_understood():
            self._tell(self._leader, here)
        self._say_where_others_are()

    def _say_where_others_are(self) -> None:
        """Tell the leader addresses that the ensemble lacks, and this replica's file has."""
        leader, ruling = self._leader, self.node.configuration
        if leader and ruling and self._is_understood():
            request = found_out(ruling, self.settings.node.members)
            if request is not None:
                self._tell(leader, request)

    def _is_understood(self) -> bool:
        """Whether the leader may be told of addresses: one of the first release would not know how.

        Which rules are in force is not known before the first entry was applied.
        """
        link = self.links.ready.get(self._leader)
        is_old = link is not None and link.level < SEVENTH_RULES
        return not is_old and self.machine.settings.format_level >= SEVENTH_RULES

    def _answer_changes(self) -> None:
        for request, reply in self.clients.pending_changes.passed(self.applied.index):
            self.clients.change_answered(request, reply.error, reply.body)


def _node_of(
    settings: NodeSettings,
    recovered: RecoveredState,
    draw: Callable[[int, int], int],
    now_ms: int,
) -> Node:
    # Without a state, another one may be had for any entry that the log holds.
    applied = recovered.log.base if recovered.lacks_state else recovered.applied
    configuration = recovered.configuration
    found = Recovered(
        hard=recovered.hard,
        applied_index=applied.index,
        configuration=Configuration.decode(configuration) if configuration else None,
    )
    return Node(settings, found, recovered.log, draw, now_ms)
