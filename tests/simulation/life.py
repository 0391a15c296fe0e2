"""One life of a replica: the real one, put together as the server does it, and its loop."""

from coord import jute
from coord.consensus.effects import Persist
from coord.consensus.log import EntryKind
from coord.consensus.settings import NodeSettings
from coord.operations.batch import operation_at
from coord.operations.machine import StateMachine
from coord.operations.sessions import ExpireRequest, Internal
from coord.replica.driver_interface import ClientLimits, ReplicaSettings
from coord.replica.messages import MemberAddresses
from coord.state.store import Store
from coord.virtual.process import VirtualProcess
from tests.simulation.disk import Crash
from tests.simulation.files import FileStock
from tests.simulation.network import QueuedEnd
from tests.simulation.stock import Stock

GATHER_US = 1000
"""While writes are gathered, the loop comes again after this time."""
HAND_OVERS = {
    "is preferred": "hand-over for a site",
    "links are slow": "hand-over for links",
    "has not taken over": "hand-over in vain",
}
"""Maps a phrase in a replica's log messages to the coverage counter that it increments."""


class Life(VirtualProcess):
    """One process of a replica, which may crash between any two effects."""

    def __init__(self, host) -> None:
        self.host = host
        self.id = host.id
        world = host.world
        clock = host.clock
        plan = world.plan
        self.dirty: list[QueuedEnd] = []
        """Ends of links with something to send or to close, in that order."""
        self._unwritten: list[Persist] = []
        self._under_way = 0
        """Writes of the log."""
        self._is_held = False
        """Nothing is written beside the one that is under way."""
        self._handed_out = 0
        self._last_round_ms = self._back_ms = clock.now_ms()
        self._away_ms = 0
        self._crash_share = world.faults.crash_in_effects
        world.counts["premise 14"] += 1
        self.stock = FileStock(self) if plan.has_files else Stock(self)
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
            pause_ms=2 * plan.heartbeat_ms,  # else there is one window a run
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

    def stored(self, number: int) -> None:
        world = self.host.world
        disk = self.host.disk
        self._under_way -= 1
        number = disk.finish()
        if not number:
            return  # one before it is not durable yet
        self.stock.stored(number)
        world.counts["premise 13"] += 1
        self.host.report_durable()
        self.replica.stored(number)

    # --------------------------------------------------------------------------- the loop

    def boundary(self) -> None:
        """Two effects meet here; the process may end between them."""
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
        number = self.clients.origin.next_number
        self.persist(self.run_round(now_ms, inbox))
        self._check_expiries(self.clients.origin.next_number - number)
        self.flush()
        self._write()
        self.stock.keep(self._handed_out)
        host.world.invariants.observe(self, host.world.timeline.now)
        if replica.is_behind:
            host.world.counts["entries left for the next round"] += 1
        if replica.awaits_more_writes or replica.can_go_on:
            host.wake_after(GATHER_US)

    def persist(self, persists: tuple[Persist, ...]) -> None:
        self.boundary()
        world = self.host.world
        for persist in persists:
            world.invariants.written(persist)
            is_change = any(entry.kind == EntryKind.CONFIGURATION for entry in persist.entries)
            if is_change and self.node.established and self.node.leader == self.id:
                world.changing(self.id)
        if persists:
            self._unwritten.extend(persists)
            self._handed_out = persists[-1].number
        self.boundary()

    def _check_expiries(self, count: int) -> None:
        """This round proposed so many operations: see whose sessions they are to end (rule 33)."""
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

    def _write(self) -> None:
        is_busy = self._under_way >= self.host.world.plan.writes_at_once or self.replica.is_behind
        if not self._unwritten or is_busy:
            return
        holds = any(p.snapshot or p.truncate_after is not None for p in self._unwritten)
        if self._under_way and (holds or self._is_held):
            return
        self.boundary()
        number = self.stock.begin(self._unwritten)
        self._is_held = holds or not number
        if number:
            self._unwritten = []
            self._under_way += 1
            self.host.commit_later(number)
            self.boundary()
