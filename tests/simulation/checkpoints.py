"""A replica's checkpoints on the disk model: flushes of the tree, log trimming and snapshots."""

from collections.abc import Callable

import attrs

from coord.core.consensus.log import HardState, LogPosition
from coord.core.replica.driver_interface import RecoveredState
from coord.core.replica.peers.snapshot_transfers import TransferBrokenError
from coord.core.replica.rounds_interface import Checkpoints
from coord.core.state.store import Store
from tests.simulation.invariant_table import exercised
from tests.simulation.logs import SimulatedLog
from tests.simulation.tree_image import TreeImage

CHUNK_RECORDS = 8


class SimulatedCheckpoints(Checkpoints):
    """Flushes a replica's tree, trims its log and transfers snapshots, on the in-memory disk.

    `FileCheckpoints` does the same with real files.
    """

    def __init__(self, life) -> None:
        self._life = life
        self.log = SimulatedLog(life)
        self.snapshots = self
        self.applied_bytes = 0
        self._stored = 0
        self._unflushed = 0
        self._unflushed_bytes = self._frozen_bytes = 0
        """The bytes applied but not yet flushed, and the part that the running flush covers."""
        self._is_flushing = False
        self._waiting: tuple[int, TreeImage] | None = None
        """A waiting checkpoint: the log write that must be durable first, and the tree's copy."""

    def recovered(self) -> RecoveredState:
        disk = self._life.host.disk
        counts = self._life.host.world.counts
        image = TreeImage(configuration=disk.configuration)
        if not disk.distrust:
            image = disk.check_fit()
            counts[exercised(10)] += 1
        return RecoveredState(
            start=disk.start,
            log=disk,
            hard=self.recovered_hard(disk.base.index if disk.distrust else image.point.index),
            store=image.store(),
            applied=image.point,
            configuration=image.configuration,
            lacks_state=disk.distrust,
        )

    def recovered_hard(self, applied_index: int) -> HardState:
        """Return the stored hard state, with a commit index of at least `applied_index`."""
        hard = self._life.host.disk.hard
        return attrs.evolve(hard, commit_index=max(hard.commit_index, applied_index))

    def log_is_durable(self, number: int) -> None:
        self._stored = number
        self._life.host.disk.trim(self.trim_to(self._life.replica.transfers.lowest_index))

    # ------------------------------------------------------------------------------ flushing

    def applied(self, index: int, size: int) -> None:
        self.applied_bytes += size
        self._unflushed += 1
        self._unflushed_bytes += size

    @property
    def overloaded(self) -> bool:
        bytes_max = self._life.host.world.plan.memtable_bytes_max
        return self._is_flushing and 0 < bytes_max < self._unflushed_bytes

    def keep(
        self, now_ms: int, handed_out: int, applied: LogPosition, configuration: bytes
    ) -> bool:
        """Start a checkpoint if one is due.

        The tree is flushed only once the log write with the number `handed_out` is durable.
        """
        life = self._life
        if life.host.disk.distrust:
            return False
        if self._waiting is None and not self._is_flushing and self._is_due():
            self._unflushed = 0
            self._frozen_bytes = self._unflushed_bytes
            image = TreeImage.of(life.replica.machine.store, applied, configuration)
            self._waiting = (handed_out, image)
        if self._waiting is not None and self._waiting[0] <= self._stored:
            image = self._waiting[1]
            self._waiting = None
            self._is_flushing = True
            life.host.disk_job(self._flushed, life.host.disk.tree, image)
        return False

    def _is_due(self) -> bool:
        plan = self._life.host.world.plan
        is_half_full = 0 < plan.memtable_bytes_max < 2 * self._unflushed_bytes
        return is_half_full or self._unflushed >= plan.flush_every

    def _flushed(self, name: str, image: TreeImage) -> None:
        self._is_flushing = False
        self._unflushed_bytes -= self._frozen_bytes
        self._life.host.disk.flush(name, image)
        self._life.host.world.counts[exercised(11)] += 1

    def install(self) -> tuple[LogPosition, Store]:
        """Load the tree of a newly installed snapshot, and return its log position and content.

        A checkpoint of the old tree that has not begun is dropped.
        """
        disk = self._life.host.disk
        image = disk.check_fit()
        made = list(disk.images)  # keep newer trees: the log is about to name a received one
        disk.images = {name: disk.images[name] for name in made[made.index(disk.tree) :]}
        self._waiting = None
        self._unflushed = 0
        return image.point, image.store()

    def name_tree(self, name: str) -> None:
        self._life.host.disk.name_tree(name)

    def trim_to(self, lowest_transfer: int | None = None) -> int:
        """Return the index up to which the log may be trimmed."""
        disk = self._life.host.disk
        plan = self._life.host.world.plan
        if disk.distrust:
            return 0  # another tree may begin anywhere in the log
        applied = self._life.replica.applied.index
        trim_to = min(applied - plan.log_kept, disk.images[disk.tree].point.index)
        return trim_to if lowest_transfer is None else min(lowest_transfer, trim_to)

    # ----------------------------------------------------------------- SnapshotStore of transfers

    def export(self, least_index: int) -> Export | None:
        disk = self._life.host.disk
        if disk.distrust:
            return None
        image = disk.images[disk.tree]
        if image.point.index < max(1, least_index):
            self._unflushed = max(self._unflushed, self._life.host.world.plan.flush_every)
            return None
        self._life.host.world.counts["snapshot sent"] += 1
        return Export(self._life, image)

    def receive(self) -> Import:
        return Import(self._life, self._life.host.disk.new_tree())

    def discard(self, name: str) -> None:
        disk = self._life.host.disk
        assert name != disk.tree, "the log names it"
        disk.images.pop(name, None)


class Export:
    def __init__(self, life, image: TreeImage) -> None:
        self.point: LogPosition = image.point
        self.configuration = image.configuration
        self._life = life
        image.check()
        self._chunks = iter(image.chunks(CHUNK_RECORDS))

    def next_chunk(self) -> bytes | None:
        if self._life.host.world.chance(0.005):
            raise TransferBrokenError("the transfer lasted too long")
        return next(self._chunks, None)

    def close(self) -> None:
        pass


class Import:
    """A snapshot that is being received.

    It is durable after `finish`, and becomes the replica's tree only with a later log write.
    """

    def __init__(self, life, name: str) -> None:
        self.name = name
        self._life = life
        self._image = TreeImage()
        self._number = 0
        self._is_abandoned = False

    def feed(self, chunk: bytes, done: Callable[[bool], None]) -> None:
        good = self._image.take(chunk, self._number)
        self._number += 1
        self._life.host.disk_job(done, good)

    def finish(self, done: Callable[[bool], None]) -> None:
        self._life.host.disk_job(self._finished, done)

    def _finished(self, done: Callable[[bool], None]) -> None:
        if not self._is_abandoned:
            self._life.host.disk.images[self.name] = self._image
        done(not self._is_abandoned)

    def abandon(self) -> None:
        self._is_abandoned = True
        self._life.host.disk.images.pop(self.name, None)
