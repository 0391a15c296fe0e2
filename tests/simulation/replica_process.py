"""A replica's process from start to end: the real replica and main loop, wired as in the server."""

from coord.base import jute
from coord.core.consensus.effects import Persist
from coord.core.consensus.log import EntryKind
from coord.core.consensus.settings import NodeSettings
from coord.core.operations.batch import operation_at
from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ExpireRequest, Internal
from coord.core.replica.driver_interface import ClientLimits, ReplicaSettings
from coord.core.replica.messages import MemberAddresses
from coord.core.replica.rounds import Rounds
from coord.core.state.store import Store
from coord.core.virtual.process import VirtualProcess
from tests.simulation.checkpoints import SimulatedCheckpoints
from tests.simulation.disk import Crash
from tests.simulation.invariant_table import exercised
from tests.simulation.logs import SimulatedLogWriter
from tests.simulation.network import QueuedEnd
from tests.simulation.real_storage import FileCheckpoints

GATHER_US = 1000
"""The delay until the next turn of a replica's loop, while it batches writes or has work left."""
HAND_OVERS = {
    "is preferred": "hand-over for a site",
    "links are slow": "hand-over for links",
    "links lose packets": "hand-over for loss",
    "has not taken over": "hand-over in vain",
}
"""Maps a phrase in a replica's log messages to the coverage counter that it increments."""


class ReplicaProcess(VirtualProcess):
    """One process of a replica, which may crash between any two sends or disk writes."""

    def __init__(self, host) -> None:
        self.host = host
        self.id = host.id
        world = host.world
        clock = host.clock
        plan = world.plan
        self.dirty: list[QueuedEnd] = []
        """The link ends that have frames to send or must be closed, in the order of their use."""
        self._checked_persist = self._checked_operation = 0
        """The numbers of the last checked log write, and of the next operation to check."""
        self._last_round_ms = self._back_ms = clock.now_ms()
        self._away_ms = 0
        self._crash_share = world.faults.crash_in_effects
        world.counts[exercised(14)] += 1
        self.stock = FileCheckpoints(self) if plan.has_files else SimulatedCheckpoints(self)
        recovered = self.stock.recovered()
        super().__init__(
            ReplicaSettings(
                node=self._settings(),
                tick_ms=plan.tick_ms,
                addresses=self._whereabouts() if plan.faults.change else None,
                limits=ClientLimits(
                    local_sessions="upgrade" if plan.has_local_sessions else "off",
                    busy_ms=plan.busy_ms,
                    changes_bytes_max=(20_000, 1 << 20, 100_000, 1 << 20, 1 << 20)[plan.seed % 5],
                    deletions_kept=plan.deletions_kept,
                ),
                budget=plan.budget,
                placement_second_ms=plan.placement_second_ms,
            ),
            recovered,
            self.stock.snapshots,
            world.draw,
        )
        self.rounds = Rounds(
            self.replica,
            self,
            self.stock.log,
            self.stock,
            writers=[SimulatedLogWriter(self) for _ in range(plan.writes_at_once)],
            clock=self.stock.log.clock,
        )
        self.replica.writes.group_commit.writes_at_once = plan.writes_at_once
        # This run is too short for real latency probes, so use the simulated round-trip times.
        if plan.placement_second_ms < 1000:
            self.replica.placement._round_trip = world.network.round_trip_ms
        if plan.has_feeds:
            self._slice_events()
        world.invariants.opened(recovered.applied, self.replica.machine.digest)

    def _slice_events(self) -> None:
        self.clients.watches.few_watchers = 0
        fan_out = self.clients.back_pressure.fan_out
        fan_out.slice_events = 1
        fan_out.gathered_bytes_max = 4000

    def _whereabouts(self) -> MemberAddresses:
        port = self.host.port
        return MemberAddresses(f"p{self.id}:{port}", f"c{self.id}:{port}")

    def _settings(self) -> NodeSettings:
        world = self.host.world
        plan = self.host.world.plan
        members, quorums = self.host.file
        return NodeSettings(
            id=self.id,
            disk_id=self.host.disk.disk_id,
            members=members,
            quorums=quorums,
            heartbeat_ms=plan.heartbeat_ms,
            election_ms=plan.election_ms,
            pause_ms=2 * plan.heartbeat_ms,  # with the default, a run has only one window
            genesis=world.genesis,
            limits=plan.limits,
        )

    # ------------------------------------------------------------------- Driver of the replica

    def now_ms(self) -> int:
        return self.host.clock.now_ms()

    def send(self) -> None:
        self.boundary()
        self.flush()

    def install(self) -> Store:
        world = self.host.world
        point, store = self.stock.install()
        world.invariants.opened(point, StateMachine(store).digest)
        world.counts["snapshot installed"] += 1
        world.trace("install", self.id, point.index)
        return store

    def name_tree(self, name: str) -> None:
        self.stock.name_tree(name)

    def applied(self, index: int, size: int, _tree_bytes: int) -> None:
        self.boundary()
        self.stock.applied(index, size)
        world = self.host.world
        first = world.invariants.applied(self.replica.applied, self.clients.machine.digest)
        if first is not None:
            world.applied_first(first)
            if world.session_ends is not None:
                world.session_ends.observe(self.clients.machine)

    def wall_ms(self) -> int:
        return self.host.clock.wall_ms()

    def warn(self, line: str) -> None:
        self.host.world.trace("warn", self.id, line)
        for words, name in HAND_OVERS.items():
            if words in line:
                self.host.world.counts[name] += 1

    # ------------------------------------------------------------------------- what comes in

    def input(self, handler, *arguments) -> None:  # type: ignore[no-untyped-def]
        self.host.input(self, handler, arguments)

    # --------------------------------------------------------------------------- the loop

    def boundary(self) -> None:
        """Perhaps crash the process here, between two effects such as sends and disk writes."""
        if self._crash_share and self.host.world.chance(self._crash_share):
            raise Crash

    def round(self, inbox: list[tuple]) -> None:  # type: ignore[type-arg]
        host = self.host
        replica = self.replica
        now_ms = host.clock.now_ms()
        if now_ms - self._last_round_ms > host.world.plan.tick_ms // 2:
            self._back_ms = now_ms
            self._away_ms = now_ms - self._last_round_ms
        self._last_round_ms = now_ms
        self._checked_operation = self.clients.origin.next_number
        has_more = self.run_round(inbox)
        host.world.invariants.observe(self, host.world.timeline.now)
        if replica.is_behind:
            host.world.counts["entries left for the next round"] += 1
        elif self.rounds.unwritten and self.stock.overloaded:
            host.world.counts["log waits for a checkpoint"] += 1
        if has_more or replica.writes.awaits_more:
            host.wake_after(GATHER_US)

    def flush_all(self) -> None:
        """Check the log writes and expiries issued since the replica's last output, then send."""
        unwritten = self.rounds.unwritten
        self._check_persists([each for each in unwritten if each.number > self._checked_persist])
        self._check_expiries(self.clients.origin.next_number - self._checked_operation)
        self.flush()
        self._checked_operation = self.clients.origin.next_number

    def _check_persists(self, persists: list[Persist]) -> None:
        self.boundary()
        world = self.host.world
        for persist in persists:
            world.invariants.written(persist)
            is_change = any(entry.kind == EntryKind.CONFIGURATION for entry in persist.entries)
            if is_change and self.node.established and self.node.leader == self.id:
                world.changing(self.id)
            self._checked_persist = persist.number
        self.boundary()

    def _check_expiries(self, count: int) -> None:
        """Check each session expiry among the last `count` operations that this replica proposed.

        None may be caused by the leader's own pause (invariant 33).
        """
        machine = self.clients.machine
        now_ms = self.host.clock.now_ms()
        for operation, _slot in list(self.clients.origin.pending)[-count:] if count else ():
            *_, opcode, at, _end = operation_at(operation, 0)
            if opcode != Internal.EXPIRE:
                continue
            session_id = jute.decode(ExpireRequest, operation, at)[0].session_id
            session = machine.session(session_id)
            world = self.host.world
            if session is None:  # an entry that was applied in this round has ended it
                continue
            back_for_ms = now_ms - self._back_ms
            away_ms = self._away_ms
            world.history.expiring(
                session_id, session.timeout_ms, back_for_ms=back_for_ms, away_ms=away_ms
            )
            world.expiring(self.id, session_id)

    def flush(self) -> None:
        network = self.host.world.network
        while self.dirty:
            dirty = self.dirty
            self.dirty = []
            for end in dirty:
                if end.queue:
                    network.carry(end)
                if end.is_closing:
                    network.hang_up(end)
        self.flush_connections()
