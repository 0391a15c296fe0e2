"""Decides when the tree is checkpointed, and how far the log may be trimmed.

A checkpoint writes the memtable, the tree's changes in memory, to LMDB. The replica's loop puts the
changes into a transaction in slices of 1 ms, and a thread commits it; the two alternate until all
is written. After a start, a large tree is first scrubbed (checked for damage) in such slices.
"""

import sys
import time
from collections.abc import Callable, Sequence
from typing import Final

from coord.core.consensus.log import LogEntry, LogPosition
from coord.core.replica.disk_reserve import DiskReserve
from coord.core.replica.rounds_interface import Checkpoints
from coord.server.backups.backup_file import Backup
from coord.server.driver.disk.log_retention import SEGMENT_BYTES, SEGMENT_ENTRIES, LogRetention
from coord.server.driver.disk.tree_transfers import JobRunner, TreeExport, TreeImport
from coord.server.storage.checkpoint import CheckpointWriter
from coord.server.storage.snapshots import SnapshotReader
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from coord.server.storage.tree_file import TreeView

CHECKPOINT_BYTES: Final = 8 << 20
"""A checkpoint begins when the memtable, or the entries since the last one, reach this size. A
restart replays that much in about a second. `DiskReserve` lowers the limit on a small volume."""
MEMTABLE_BYTES_MAX: Final = 32 << 20
"""While the memtable is larger, log writes and their acks wait for the checkpoint."""
CHECKPOINT_AFTER_MS: Final = 60_000
"""Any change is checkpointed after this time."""
SHORT_DISK_AFTER_MS: Final = 1000
"""Replaces that time on a nearly full disk: deletes free space only once they are checkpointed."""
HISTORY_WAIT_MS: Final = 5000
"""The longest that a checkpoint waits for the znode history to be written. The wait is bounded
because it also delays backups and snapshots."""
LISTING_WAIT_MS: Final = 10_000
"""The longest that a checkpoint waits for the listings of one older view, because writes may be
waiting for the checkpoint."""
SLICE_S: Final = 0.001


class Checkpointer(Checkpoints):
    """Checkpoints one replica's tree, and opens it for snapshots and backups."""

    def __init__(  # noqa: PLR0915 - one for each field
        self,
        storage: Storage,
        writer: JobRunner,
        tell: Callable[[str], None] = lambda _sentence: None,
        slice_s: float = SLICE_S,
    ) -> None:
        """A simulation sets `slice_s` to 0 or infinity, so that no real clock ends a slice."""
        self.tell = tell
        self._slice_s = slice_s
        self._storage = storage
        self._writer = writer
        self._checkpoint: CheckpointWriter | None = storage.tree.unfinished()
        self._awaited_number = 0
        """The log write that must be durable before the checkpoint's first commit."""
        self._durable_number = 0
        self._is_started = False
        """Whether that first commit has begun."""
        self._is_filling = False
        """Whether the loop may put changes now; otherwise the thread is committing."""
        self.commits = 0
        """How many commits have ended."""
        self.is_scrubbing = False
        self._begun_ms = 0
        self._replay_bytes = 0
        """Bytes of the entries that were applied since the last checkpoint began."""
        self.applied_index = storage.tree.point.index
        self.applied_bytes = 0
        self._retention = LogRetention(storage.folder.log_path)
        self._segment_after = self.applied_index
        """The index after which the newest segment begins. The log is trimmed in whole segments."""
        self._segment_after_bytes = 0
        self._needed = (0, 0)
        self.history_index = sys.maxsize
        """The last log index whose changes are in the history files. A checkpoint beyond this index
        waits, because after a crash the history can recover only the entries that are replayed from
        the log."""
        self._frozen_index = 0
        self._pinning_view: TreeView | None = None
        self._pinned_since_ms = 0
        self._roomy_file_bytes = self._file_bytes()
        """The size of the tree's file when the reserve was last free, or when it was opened."""
        self.log_tail: Callable[[], Sequence[LogEntry]] = tuple
        """Returns the entries that the replica has in memory. The server sets it."""
        self.disk_reserve = DiskReserve()
        """The server replaces it by the replica's, which is built later."""

    def applied(self, index: int, size: int, tree_bytes: int) -> None:
        """Count an applied entry of `size` bytes; the tree's data now have `tree_bytes`."""
        self.applied_index = index
        self._replay_bytes += size
        self.applied_bytes += size
        segment_bytes = self.applied_bytes - self._segment_after_bytes
        if index - self._segment_after >= SEGMENT_ENTRIES or segment_bytes >= SEGMENT_BYTES:
            self._retention.add(index, segment_bytes, tree_bytes)
            self._segment_after = index
            self._segment_after_bytes = self.applied_bytes

    def log_is_durable(self, number: int) -> None:
        """Record that the log writes up to this number are flushed."""
        self._durable_number = number

    @property
    def overloaded(self) -> bool:
        """Whether the log must wait for a checkpoint."""
        if not (self._is_started or self.is_scrubbing):
            return False
        return self._is_memtable_full()

    @property
    def is_committing(self) -> bool:
        """Whether the checkpoint waits for its thread."""
        return self._is_started and not self._is_filling

    def _is_memtable_full(self) -> bool:
        bytes_max = min(MEMTABLE_BYTES_MAX, 2 * self.disk_reserve.data.under_way_bytes_max)
        return self._storage.tree.unflushed_bytes > bytes_max

    @property
    def configuration(self) -> bytes:
        """The ensemble's configuration at the last checkpoint."""
        return self._storage.tree.configuration

    def trim_to(self, lowest_transfer: int | None = None) -> int:
        """Return the last entry that no restart, lagging replica, snapshot or backup needs.

        If the log's volume runs low, snapshots and backups under way are ignored. They can
        restart, which costs less than refused writes or a stopped replica.
        """
        if self._storage.lacks_tree:
            return 0  # the awaited snapshot may need any entry
        trim_to = min(self._retention.given_up, self._storage.tree.point.index)
        if self.disk_reserve.log.is_filling:
            return trim_to
        after, until = self._needed
        if self.applied_index < until:
            trim_to = min(trim_to, after)
        return trim_to if lowest_transfer is None else min(lowest_transfer, trim_to)

    def need_log(self, after: int, until: int) -> None:
        """Keep the entries that follow `after` until `until` is applied. Replaces the last call."""
        self._needed = after, until

    def keep(
        self, now_ms: int, handed_out: int, applied: LogPosition, configuration: bytes
    ) -> bool:
        """Do the next slice of work, and return whether more is ready at once.

        `handed_out` is the number of the newest log write, which covers all applied entries.
        """
        if self._storage.lacks_tree:
            return False
        tree = self._storage.tree
        self.is_scrubbing = tree.scrub(self._slice_s)
        if self.is_scrubbing:
            return True
        checkpoint = self._checkpoint
        if checkpoint is None:
            if not self._is_due(tree, now_ms, applied):
                return False
            self._begun_ms = now_ms
            self._replay_bytes = 0
            self._checkpoint = checkpoint = tree.freeze(applied, configuration)
            self._awaited_number = handed_out
            self._frozen_index = applied.index
        if not self._is_started:
            if self._durable_number >= self._awaited_number and not self._awaits_history(now_ms):
                self._is_started = True
                self._commit(checkpoint)
        elif self._awaits_listings(tree.pinning_view(), now_ms):
            return False
        elif self._is_filling and checkpoint.fill(self._slice_s):
            self._is_filling = False
            self._commit(checkpoint)
        return self._is_filling

    def _awaits_history(self, now_ms: int) -> bool:
        is_late = now_ms - self._begun_ms > HISTORY_WAIT_MS
        return self.history_index < self._frozen_index and not (is_late or self._is_memtable_full())

    def _awaits_listings(self, view: TreeView | None, now_ms: int) -> bool:
        """While they read an older view, LMDB cannot reuse the pages that the checkpoint frees."""
        if view is None or view.exports or not self._has_grown_into_reserve():
            return False
        if view is not self._pinning_view:
            self._pinning_view, self._pinned_since_ms = view, now_ms
        return now_ms - self._pinned_since_ms < LISTING_WAIT_MS

    def _has_grown_into_reserve(self) -> bool:
        """Whether the tree's file has grown into the reserve by an eighth of what is left."""
        volume = self.disk_reserve.data
        if volume.space is None:
            return False
        grown_bytes = self._file_bytes() - self._roomy_file_bytes
        missing_bytes = volume.space.reserve_bytes - volume.space.free_bytes
        return min(grown_bytes, missing_bytes) > volume.space.free_bytes // 8

    def _file_bytes(self) -> int:
        return self._storage.tree.file.used_bytes + self._storage.tree.file.reusable_bytes

    def _is_due(self, tree: TreeStore, now_ms: int, applied: LogPosition) -> bool:
        if applied.index == tree.point.index:
            self._begun_ms = now_ms
            return False
        room = self.disk_reserve
        bytes_max = min(CHECKPOINT_BYTES, room.data.under_way_bytes_max)
        after_ms = SHORT_DISK_AFTER_MS if room.needs_room else CHECKPOINT_AFTER_MS
        return (
            tree.overlay_bytes > bytes_max
            or self._replay_bytes > bytes_max
            or now_ms - self._begun_ms > after_ms
        )

    def _commit(self, checkpoint: CheckpointWriter) -> None:
        volume = self.disk_reserve.data
        if not volume.fits_file(checkpoint.copied_bytes_max, reserves=2):
            checkpoint.save_room(2 * volume.under_way_bytes_max)  # a quarter of the reserve
        self._writer.submit(checkpoint.commit, lambda _none: self._committed(checkpoint))

    def _committed(self, checkpoint: CheckpointWriter) -> None:
        self.commits += 1
        if self._checkpoint is not checkpoint:
            return
        if checkpoint.is_done:
            self._storage.tree.finish(checkpoint)
            self._checkpoint = None
            self._is_started = False
        else:
            self._storage.tree.advance(checkpoint)
            self._is_filling = True
        if self.disk_reserve.data.fits_file(0, reserves=1):
            self._roomy_file_bytes = self._file_bytes()

    def stop(self) -> None:
        """Abort the running checkpoint. The log still holds its changes."""
        if self._checkpoint is not None:
            self._writer.run(self._checkpoint.abort)
            self._checkpoint = None
            self._is_started = self._is_filling = False

    def install(self) -> None:
        """Switch to a received snapshot, which the log has recorded as the current tree."""
        self.stop()
        # Wait for an abandoned import to end before its folder is removed.
        self._writer.run(lambda: None)
        self._storage.install()
        self._roomy_file_bytes = self._file_bytes()
        self.applied_index = self._segment_after = self._storage.tree.point.index

    def export(self, least_index: int) -> TreeExport | None:
        """Open a snapshot; None until a checkpoint has reached `least_index`."""
        if self._storage.lacks_tree:
            return None
        export = SnapshotReader.begin(self._storage.tree, max(1, least_index))
        if export is None:
            self._checkpoint_soon()  # consensus asks again
            return None
        return TreeExport(export, self.tell)

    def backup(
        self, least_index: int, check_record: Callable[[bytes], None] | None
    ) -> Backup | None:
        """Begin a backup; None until a checkpoint has reached `least_index`."""
        if self._storage.lacks_tree:
            return None
        taken_ms = time.time_ns() // 1_000_000
        backup = Backup.begin(self._storage.tree, taken_ms, least_index, check_record)
        if backup is None:
            self._checkpoint_soon()
        return backup

    def entries(self, after: int, bytes_max: int) -> list[LogEntry]:
        """Return the next applied entries; raises IndexError if they are trimmed.

        Applied entries are committed, even if this disk hangs and has not stored them. It may then
        still hold the entries that they replace, so those in memory take precedence.
        """
        if after >= self.applied_index:
            return []
        last = min(self.applied_index, self._storage.log.appended_index)
        if tail := self.log_tail():
            base = tail[0].index - 1
            if after >= base:
                return _first_within(tail[after - base : self.applied_index - base], bytes_max)
            last = min(last, base)
        return self._storage.log.read(after + 1, last, bytes_max) if after < last else []

    def _checkpoint_soon(self) -> None:
        self._replay_bytes = max(self._replay_bytes, CHECKPOINT_BYTES + 1)

    def receive(self) -> TreeImport:
        """Begin to receive a snapshot into a new tree."""
        name, target = self._storage.begin_import()
        return TreeImport(name, target, self._writer, self._storage.discard)

    def discard(self, name: str) -> None:
        """Remove a received tree that is not needed."""
        self._storage.discard(name)


def _first_within(entries: Sequence[LogEntry], bytes_max: int) -> list[LogEntry]:
    """Return the first entries that fit into `bytes_max`, but at least one if there is any."""
    found: list[LogEntry] = []
    size = 0
    for entry in entries:
        size += len(entry.payload)
        if found and size > bytes_max:
            break
        found.append(entry)
    return found
