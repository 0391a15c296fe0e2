"""A simulated machine for one replica: its disk, its clock, and the process that it restarts."""

from collections.abc import Callable
from typing import Any

from coord.core.replica.peers.links import RemovedError
from coord.server.storage.errors import DamagedEntry, DamagedTree, StorageError
from tests.simulation.clock import DRIFT_PPM_MAX, MS, HostClock
from tests.simulation.disk import Crash, ReplicaDisk
from tests.simulation.invariants import require
from tests.simulation.real_storage import FileDisk
from tests.simulation.replica_process import ReplicaProcess

ROUND_US = 200
"""The duration of one turn (*round*) of a replica's loop.

Input that arrives meanwhile waits for the next round.
"""


class Host:
    def __init__(self, world, number: int) -> None:
        self.world = world
        self.id = number
        self.disk = self._new_disk()
        self.file = world.file(number)
        """The members and the quorums in this replica's configuration file."""
        self.port = 1
        self.clock = self._new_clock()
        self.life: ReplicaProcess | None = None
        self.paused_until = 0
        self.slow_until = 0
        self._disk_stalled_until = 0
        self._inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._is_due = False
        self._busy_until = 0
        self._alarm: tuple[ReplicaProcess, int] | None = None
        """The process that sleeps, and the time on its own clock at which it must wake."""

    def _new_disk(self) -> ReplicaDisk | FileDisk:
        if self.world.plan.has_files:
            return FileDisk(self.world, self.id)
        # A disk numbers its first start by the time, so that a replacement has a greater number.
        return ReplicaDisk(self.world.random.randrange(1, 1 << 62), self.world.timeline.now // MS)

    def _new_clock(self) -> HostClock:
        draw = self.world.random.randint
        drift_ppm = draw(-DRIFT_PPM_MAX, DRIFT_PPM_MAX)
        return HostClock(self.world.timeline, draw(0, 1_000_000), drift_ppm)

    # -------------------------------------------------------------------- starts and stops

    def start(self) -> None:
        if self.life is not None:
            return
        self.clock.offset_ms = self.world.random.randint(0, 1_000_000)
        self._inbox = []
        self.paused_until = self._busy_until = 0
        try:
            found = self.disk.open()
            self.report_durable()
            if found:
                self.world.counts[found] += 1
                self.world.trace(found, self.id, self.disk.last_index)
            if self.disk.hidden and self.world.voters == 1:
                raise DamagedEntry(self.disk.last_index + 1)
            self.life = self.world.life_class(self)
        except (Crash, StorageError) as error:
            self.disk.crash(self.world.random)
            if isinstance(error, StorageError):
                self._note_failure(error)
            return
        world = self.world
        life = self.life
        world.counts["start"] += 1
        world.trace("start", self.id, self.disk.hard, self.disk.last_index)
        self._keep_ticking(life)
        for peer in world.replicas:
            if peer != self.id:
                world.network.keep_dialing(max(peer, self.id), min(peer, self.id))

    def _note_failure(self, error: StorageError) -> None:
        """Handle a storage error that has stopped the replica, as the server or its operator would.

        A damaged disk that the replica cannot repair is replaced by an empty one, unless it is
        also full.
        """
        self.world.trace("disk fails", self.id, repr(error))
        require(self.disk.is_damaged or self.disk.is_full, f"41: a sound disk fails: {error!r}")
        self.world.counts[f"found {type(error).__name__}"] += 1
        can_do_without = self.world.voters > 1 and self.disk.may_lack_tree
        if isinstance(error, DamagedTree) and can_do_without:
            self.world.counts["tree distrusted"] += 1
            self.disk.distrust_tree()
        elif isinstance(error, DamagedEntry) and self.world.voters > 1:
            self.disk.is_suspected = True
        elif not self.disk.is_full:
            self.wipe()

    def stop(self, *, is_silent: bool = False) -> None:
        """Kill the replica's process.

        With `is_silent`, its peers notice that only after a delay.
        """
        life = self.life
        self.life = None
        if life is None:
            return
        what = self.disk.crash(self.world.random)
        if what:
            self.world.counts[f"fault {what}"] += 1
        self.report_durable()
        self.world.trace("stop", self.id, what)
        self.world.network.process_ended(life, is_silent=is_silent)
        for pipe in list(life.connections.values()):
            pipe.server_died()
        self.world.invariants.ended(life)

    def report_durable(self) -> None:
        self.world.invariants.durable((self.id, self.disk.disk_id), self.disk.new_chains)
        self.disk.new_chains.clear()

    def wipe(self) -> None:
        self.stop()
        self.world.trace("wipe", self.id)
        is_full = self.disk.is_full
        self.disk = self._new_disk()
        self.file = self.world.file(self.id)
        self.disk.is_full = is_full

    def pause(self, duration_us: int) -> None:
        self.paused_until = max(self.paused_until, self.world.timeline.now + duration_us)

    # -------------------------------------------------------------------------- its rounds

    def input(
        self, life: ReplicaProcess, handler: Callable[..., None], arguments: tuple[Any, ...]
    ) -> None:
        """Queue a call of `handler` for the next round of the process `life`, if that runs."""
        if self.life is life:
            self._inbox.append((handler, arguments))
            if not self._is_due:
                self._make_due(max(self.world.timeline.now, self._busy_until))

    def wake_after(self, delay_us: int) -> None:
        if not self._is_due:
            self._make_due(self.world.timeline.now + delay_us)

    def _make_due(self, at: int) -> None:
        self._is_due = True
        at = max(at, self.paused_until)
        self.world.timeline.after(at - self.world.timeline.now, self._round, self.life)

    def _keep_ticking(self, life: ReplicaProcess) -> None:
        has_alarm = self._alarm is not None and self._alarm[0] is life
        if self.life is life and not has_alarm:
            self.wake_after(0)
            self.world.timeline.after(life.replica.tick_every_ms * MS, self._keep_ticking, life)

    def _set_alarm(self, life: ReplicaProcess) -> None:
        due_ms = max(life.replica.due_ms, life.replica.now_ms + 1)
        if self._alarm != (life, due_ms):
            self._alarm = life, due_ms
            delay_us = self.clock.true_us(due_ms) + 1 - self.world.timeline.now
            self.world.timeline.after(max(0, delay_us), self._ring, self._alarm)

    def _ring(self, alarm: tuple[ReplicaProcess, int]) -> None:
        if alarm is self._alarm and alarm[0] is self.life:
            self.wake_after(0)

    def _round(self, life: ReplicaProcess | None) -> None:
        self._is_due = False
        if life is None or self.life is not life:
            if self.life is not None and self._inbox:
                self._make_due(self.world.timeline.now)
            return
        if self.world.timeline.now < self.paused_until:
            self._make_due(self.paused_until)
            return
        inbox = self._inbox
        self._inbox = []
        try:
            life.round(inbox)
            if self.world.plan.sleeps:
                self._set_alarm(life)
        except Crash:
            self._crash_in_effects(life)
        except RemovedError:
            configuration = self.world.history.configuration
            is_member = configuration is not None and configuration.member(self.id) is not None
            require(not is_member, "35: a member ends as if it had been removed")
            self.world.counts["removed, and ended"] += 1
            self.world.retire(self.id)
        except StorageError as error:
            self.stop()
            self._note_failure(error)
        self._busy_until = self.world.timeline.now + ROUND_US

    def _crash_in_effects(self, life: ReplicaProcess) -> None:
        """Kill the process in the middle of a round.

        Each link may or may not send its queued frames.
        """
        self.world.counts["fault crash between effects"] += 1
        for pipe in life.connections.values():
            pipe.note_attachment()
        for end in life.dirty:
            if end.queue and self.world.chance(0.5):
                self.world.network.carry(end)
        self.stop()

    # -------------------------------------------------------------------------------- disk

    def stall_disk(self, duration_us: int) -> None:
        self._disk_stalled_until = self.world.timeline.now + duration_us

    def disk_us(self) -> int:
        """Draw the duration of a flush."""
        mean_us = self.world.faults.disk_us
        if self.world.timeline.now < self.slow_until:
            mean_us *= 40
        stalled_us = max(0, self._disk_stalled_until - self.world.timeline.now)
        return stalled_us + 20 + int(self.world.random.expovariate(1 / mean_us))

    def commit_later(self, commit: Callable[[], None], done: Callable[[None], None]) -> None:
        """Flush a staged log write after a delay, then pass `done` to the replica's loop."""
        self.world.timeline.after(self.disk_us(), self._commit, self.life, commit, done)

    def _commit(
        self, life: ReplicaProcess, commit: Callable[[], None], done: Callable[[None], None]
    ) -> None:
        if self.life is not life:
            return
        try:
            commit()
        except Crash:
            self.stop()
        except StorageError as error:
            self.stop()
            self._note_failure(error)
        else:
            life.input(done, None)

    def disk_job(self, done: Callable[..., None], *arguments: Any) -> None:
        """Simulate a disk job other than a log write.

        After a delay, the replica's loop calls `done`.
        """
        self.world.timeline.after(self.disk_us(), self.input, self.life, done, arguments)
