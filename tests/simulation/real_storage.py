"""The real storage and `Checkpointer` under a simulated replica, on a simulated device.

The disk model of `disk.py` runs beside the real log and records every write that was reported
durable. The invariants read that model, and each start compares the real log with it:

40. A start finds every write that was reported durable. Of the writes under way it finds a prefix,
    each write whole. After bit rot it may find fewer entries, but never different ones.
41. Storage reports damage only on a disk that has bit rot: a power cut alone damages nothing.
"""

import errno
import os
import random
from collections import deque
from collections.abc import Callable, Sequence
from math import inf
from typing import Any

from coord.core.consensus.effects import Persist
from coord.core.consensus.log import LogPosition, position_after
from coord.core.replica.driver_interface import RecoveredState
from coord.core.replica.rounds_interface import Checkpoints
from coord.core.state.store import Store
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.storage.checkpoint import CHECKPOINT_LIMITS, CheckpointLimits
from coord.server.storage.storage import Storage
from tests.simulation.device import Device
from tests.simulation.disk import HostDisk
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import require
from tests.simulation.logs import SimulatedLog
from tests.storage.samples import write_without_flush

JOURNALED = CheckpointLimits(pages=2, records=4, piece_bytes=300, turn=2)
"""Checkpoint limits so small that a checkpoint writes a journal, and takes several transactions."""
FIRST_STAMPED_SEED = 1000
PINNED = (820229,)
"""Seeds whose exact runs tests and known bugs rely on, besides those below FIRST_STAMPED_SEED.

In these runs the log skips the transaction that marks the start of its write-ahead file (the
*stamp*), because the additional pages would change the random draws of a power cut.
"""


class FileDisk(HostDisk):
    """A data folder on a simulated device."""

    def __init__(self, world, replica: int) -> None:
        super().__init__(world.random.randrange(1, 1 << 62))
        self.storage: Storage | None = None
        self._world = world
        self._replica = replica
        self._device: Device | None = None
        self._must_distrust = self._will_rot = False

    def _cuts_power(self) -> bool:
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return self._world.chance(self._world.faults.cut_in_flush)

    # --------------------------------------------------------------------- from start to crash

    def open(self) -> str:
        world = self._world
        if self._device is None:
            self._device = world.devices.add(world.random, world.counts, self._cuts_power)
        if self._must_distrust:  # the server notes this before it ends
            self._open_storage().distrust_tree("the tree is damaged")
            self._must_distrust = False
            self.storage.close()
        log = self._open_storage().log
        self.is_suspected = False
        self.disk_id = log.disk_id
        last = log.last_index
        end = log.base if last == log.base.index else position_after(log.read(last, last, 0)[0])
        while log.hard != self.hard or not self._may_end_at(end):
            lost = f"40: a start finds {log.hard} and entry {last}, not {self.hard} and {self.last}"
            require(bool(self._writes), lost)
            self.sync(self._writes.popleft())
        self.forget_writes()
        world.counts[exercised(40)] += 1
        self.entries += self.hidden
        self.hide_after(last)
        return "log shown up to damage" if self.hidden else ""

    def _open_storage(self) -> Storage:
        self.storage = None
        self.may_lack_tree = False
        self.storage = Storage.open(
            self._device.path / "data",
            self._replica,
            cache_bytes=self._world.random.choice((2000, 1 << 20)),
            may_lack_tree=self._world.voters > 1,
            suspects_log=self.is_suspected,
        )
        self.may_lack_tree = True
        require(self.is_damaged or not self.storage.warnings, f"41: {self.storage.warnings}")
        self._world.counts[exercised(41)] += 1
        self._world.counts["tree distrusted"] += self.storage.lacks_tree
        return self.storage

    def _may_end_at(self, end: LogPosition) -> bool:
        known = [self.base, *map(position_after, self.entries + self.hidden)]
        return end in (known if self.is_damaged else known[-1:])

    def commit(self, number: int) -> None:
        """Flush the oldest unflushed write, whatever `number` is: the real log flushes in order."""
        oldest = next((each for each in self._writes if each not in self._durable), None)
        if oldest is not None:
            self.storage.log.commit()
            self._durable.add(oldest)

    def commit_all(self) -> None:
        for number in self._writes:
            self.commit(number)

    def finish(self) -> int:
        self.storage.log.finish()
        return super().finish()

    def crash(self, rng: random.Random) -> str:
        """Kill the process or cut the power. The next start finds out what has survived.

        If bit rot is due and the device still works, close the storage in order instead, and then
        apply the rot. Together with a power cut, rot can look like a torn write.
        """
        storage = self.storage
        self.storage = None
        rots = self._will_rot and storage is not None and not self._device.is_dead
        if not rots:
            self._device.die(loses_power=rng.random() < 0.75)
        if storage is not None:
            storage.close()
        if rots:
            self._will_rot = False
            self._device.rot()
        self._device.remount()
        return ""

    def lose_power(self) -> None:
        self._device.die(loses_power=True)

    def close(self) -> None:
        if self.storage is not None:
            self.storage.close()

    def distrust_tree(self) -> None:
        self._must_distrust = True

    def rot(self, rng: random.Random) -> bool:
        self.is_damaged = self._will_rot = True
        return True


class SimulatedWriter:
    """Replaces the thread that writes checkpoints: runs its jobs in order, each after a delay."""

    def __init__(self, host) -> None:
        self._host = host
        self._jobs: deque[tuple[Callable[[], Any], Callable[[Any], None]]] = deque()

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        self._jobs.append((job, done))
        self._host.disk_job(self._run_next)

    def _run_next(self) -> None:
        job, done = self._jobs.popleft()
        done(job())

    def run(self, job: Callable[[], Any]) -> None:
        """Run all waiting jobs and then this one. Their callbacks still come later."""
        results = [(waiting(), done) for waiting, done in self._jobs]
        self._jobs = deque((lambda result=result: result, done) for result, done in results)
        job()


class FileLog(SimulatedLog):
    """The real log.

    Each write that it accepts is also recorded in the disk model, for the checks.
    """

    def __init__(self, life) -> None:
        super().__init__(life)
        self.writes_ahead = False
        self._log = self._disk.storage.log

    @property
    def under_way(self) -> int:
        return self._log.under_way

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        self._life.boundary()
        is_staged = self._log.stage(persists, trim_to, configuration)
        if is_staged:
            write_without_flush(self._log)
            self.newest = self._disk.begin(persists)
        return is_staged

    @property
    def mark_lags(self) -> bool:
        return self._log.mark_lags

    def note(self) -> None:
        self._log.note()


class FileCheckpoints(Checkpoints):
    """The real log and `Checkpointer` of a process, often with small checkpoint limits."""

    def __init__(self, life) -> None:
        self._life = life
        self._world = life.host.world
        self._disk = life.host.disk
        self._storage: Storage = self._disk.storage
        self._limits = self._world.random.choice((CHECKPOINT_LIMITS, JOURNALED))
        self._storage.tree._limits = self._limits
        self._unflushed = 0
        self.log = FileLog(life)
        plan = self._world.plan
        slice_s = 0.0 if plan.checkpoints_in_slices else inf
        self.snapshots = Checkpointer(self._storage, SimulatedWriter(life.host), slice_s=slice_s)
        if plan.memtable_bytes_max:  # as on a tiny volume
            self.snapshots.disk_reserve.data.under_way_bytes_max = plan.memtable_bytes_max // 2
        if self._world.chance(0.6):
            self._world.timeline.after(self._world.draw(0, 200_000), life.input, self._write_ahead)

    def _write_ahead(self) -> None:
        seed = self._world.plan.seed
        if seed < FIRST_STAMPED_SEED or seed in PINNED:
            self._storage.log._is_stamped = True
        self._storage.write_ahead()
        self.log.writes_ahead = True
        self._world.counts["log writes ahead"] += 1

    def recovered(self) -> RecoveredState:
        storage = self._storage
        return RecoveredState(
            start=storage.log.start,
            log=storage.log,
            hard=storage.hard_state(),
            store=storage.tree,
            applied=storage.tree.point,
            configuration=storage.configuration(),
            lacks_state=storage.lacks_tree,
        )

    @property
    def overloaded(self) -> bool:
        return self.snapshots.overloaded

    @property
    def configuration(self) -> bytes:
        return self.snapshots.configuration

    def trim_to(self, lowest_transfer: int | None = None) -> int:
        given_up = self._life.replica.applied.index - self._world.plan.log_kept
        self.snapshots._retention.given_up = given_up
        return self.snapshots.trim_to(lowest_transfer)

    def log_is_durable(self, number: int) -> None:
        self.snapshots.log_is_durable(number)

    def applied(self, index: int, size: int) -> None:
        self.snapshots.applied(index, size, 0)
        self._unflushed += 1
        if self._unflushed >= self._world.plan.flush_every:
            self._unflushed = 0
            self.snapshots._checkpoint_soon()

    def keep(
        self, now_ms: int, handed_out: int, applied: LogPosition, configuration: bytes
    ) -> bool:
        has_more = self.snapshots.keep(now_ms, handed_out, applied, configuration)
        self._world.counts["checkpoint goes on in the next round"] += has_more
        return has_more

    def install(self) -> tuple[LogPosition, Store]:
        self.snapshots.install()
        self._storage.tree._limits = self._limits
        return self._storage.tree.point, self._storage.tree

    def name_tree(self, name: str) -> None:
        self._disk.commit_all()
        self._storage.log.name_tree(name)
