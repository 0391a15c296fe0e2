"""The tree on disk: when it is flushed, and up to where the log may be trimmed for that.

A flush is begun when the changes since the last one, or the log that a restart would have to read,
reach FLUSH_BYTES. Its commits run in the flusher's thread, its puts here in slices of FILL_S: see
`coord.storage.checkpoint`. Before the first one, a large tree is scrubbed in such slices.
"""

import time
from collections.abc import Callable
from typing import Final

from coord.consensus.log import LogEntry, LogPosition
from coord.replica.disk_reserve import DiskReserve
from coord.storage.backups import Backup
from coord.storage.checkpoint import CheckpointWriter
from coord.storage.snapshots import SnapshotReader
from coord.storage.storage import Storage
from coord.tasks.log_retention import BITE_BYTES, BITE_ENTRIES, LogRetention
from coord.tasks.tree_transfers import JobRunner, TreeExport, TreeImport

FLUSH_BYTES: Final = 8 << 20
"""Changes in memory, or applied entries since the last flush. A restart applies that much of the
log again, which takes about a second at the most. On a small volume, where less may be under way
(`DiskReserve`), so much less is enough."""
OVERLAY_BYTES_MAX: Final = 32 << 20
"""With this much not flushed the log is not written, so acks wait, until a flush is done."""
FLUSH_AFTER_MS: Final = 60_000
"""Whatever changed is flushed after this time."""
SHORT_FLUSH_AFTER_MS: Final = 1000
"""The same where the disk is short: what was deleted is room only when that is flushed."""
FILL_S: Final = 0.001
"""Length of a slice of a flush in the loop."""


class Checkpointer:
    """Flushes, exports and imports of one replica's tree."""

    def __init__(
        self,
        storage: Storage,
        flusher: JobRunner,
        tell: Callable[[str], None] = lambda _sentence: None,
    ) -> None:
        """`tell` takes a sentence about a transfer that ended too early, each time."""
        self.tell = tell
        self._storage = storage
        self._flusher = flusher
        self._flush: CheckpointWriter | None = None
        """The one under way, if any."""
        self._flush_number = 0
        """The log write that must be durable before its first commit."""
        self._durable_number = 0
        self._started = False
        """Whether its first commit has begun."""
        self._filling = False
        """Whether the loop puts changes into it; else the flusher commits them."""
        self.is_scrubbing = False
        """A large tree that was opened is still being looked at: no flush begins before."""
        self._flushed_ms = 0
        self._unflushed_bytes = 0
        """Entries applied since the last flush was begun."""
        self.applied_index = storage.tree.point.index
        """The last entry that was applied."""
        self.applied_bytes = 0
        """Bytes of all entries that were applied so far."""
        self._retention = LogRetention(storage.folder.log_path)
        self._bite_after = self.applied_index
        """The entries behind this one are its next bite."""
        self._bite_after_bytes = 0
        """What `applied_bytes` was there."""
        self._needed = (0, 0)
        """Behind the first entry it is needed until the second one is applied: `need_log`."""
        self.room = DiskReserve()
        """What is known of the volumes."""
        unfinished = storage.tree.unfinished()
        if unfinished is not None:
            self._begin(unfinished, 0)

    def applied(self, index: int, size: int, tree_bytes: int) -> None:
        """An entry of so many bytes was applied; the tree's data have so many now."""
        self.applied_index = index
        self._unflushed_bytes += size
        self.applied_bytes += size
        bite_bytes = self.applied_bytes - self._bite_after_bytes
        if index - self._bite_after >= BITE_ENTRIES or bite_bytes >= BITE_BYTES:
            self._retention.add(index, bite_bytes, tree_bytes)
            self._bite_after, self._bite_after_bytes = index, self.applied_bytes

    def log_is_durable(self, number: int) -> None:
        """The log writes up to this number are on the disk."""
        self._durable_number = number

    @property
    def overloaded(self) -> bool:
        """Whether the log must wait for a flush."""
        is_on_the_way = self._started or self.is_scrubbing
        overlay_bytes_max = min(OVERLAY_BYTES_MAX, 2 * self.room.data.under_way_bytes_max)
        return is_on_the_way and self._storage.tree.unflushed_bytes > overlay_bytes_max

    def file_bytes(self) -> tuple[int, int]:
        """What the tree's file holds unused, and what the changes will take that it lacks yet."""
        return self._storage.tree.file.reusable_bytes, self._storage.tree.unflushed_bytes

    @property
    def configuration(self) -> bytes:
        """The configuration in force where the tree stands."""
        return self._storage.tree.configuration

    def trim_to(self, lowest_transfer: int | None = None) -> int:
        """The log is not needed up to this entry; a transfer may need it from one on.

        Where its volume fills, it is kept for no transfer and no backup: they can begin anew, and
        writes that are refused, or a replica that ends, cost more.
        """
        if self._storage.lacks_tree:
            return 0  # another tree may begin anywhere in the log
        trim_to = min(self._retention.given_up, self._storage.tree.point.index)
        if self.room.log.is_filling:
            return trim_to
        after, until = self._needed
        if self.applied_index < until:
            trim_to = min(trim_to, after)
        return trim_to if lowest_transfer is None else min(lowest_transfer, trim_to)

    def need_log(self, after: int, until: int) -> None:
        """Keep what follows one entry until another one is applied, in place of what was needed."""
        self._needed = after, until

    def keep(
        self, now_ms: int, handed_out: int, applied: LogPosition, configuration: bytes
    ) -> bool:
        """Do what is due; whether there is more to do at once.

        `handed_out`: number of the newest log write, which covers all that is applied.
        """
        if self._storage.lacks_tree:
            return False
        self.is_scrubbing = self._storage.tree.scrub(FILL_S)
        if self.is_scrubbing:
            return True
        flush = self._flush
        if flush is None:
            if not self._is_due(now_ms, applied):
                return False
            self._flushed_ms = now_ms
            self._unflushed_bytes = 0
            flush = self._storage.tree.freeze(applied, configuration)
            self._begin(flush, handed_out)
        if not self._started:
            if self._durable_number >= self._flush_number:
                self._started = True
                self._commit(flush)
        elif self._filling and flush.fill(FILL_S):
            self._filling = False
            self._commit(flush)
        return self._filling

    def _is_due(self, now_ms: int, applied: LogPosition) -> bool:
        tree = self._storage.tree
        if applied.index == tree.point.index:
            self._flushed_ms = now_ms
            return False
        flush_bytes = min(FLUSH_BYTES, self.room.data.under_way_bytes_max)
        after_ms = SHORT_FLUSH_AFTER_MS if self.room.is_short else FLUSH_AFTER_MS
        return (
            tree.overlay_bytes > flush_bytes
            or self._unflushed_bytes > flush_bytes
            or now_ms - self._flushed_ms > after_ms
        )

    def _begin(self, flush: CheckpointWriter, number: int) -> None:
        self._flush = flush
        self._flush_number = number
        self._started = False
        self._filling = False

    def _commit(self, flush: CheckpointWriter) -> None:
        self._flusher.submit(flush.commit, lambda _none: self._committed(flush))

    def _committed(self, flush: CheckpointWriter) -> None:
        if self._flush is not flush:
            return
        if flush.is_done:
            self._storage.tree.finish(flush)
            self._flush = None
            self._started = False
        else:
            self._filling = True

    def stop(self) -> None:
        """Drop a flush under way: what it flushed is in the log as well."""
        if self._flush is not None:
            self._flusher.run(self._flush.abort)
            self._flush = None
            self._started = False
            self._filling = False

    def install(self) -> None:
        """Serve the tree that the log names now."""
        self.stop()
        # An import under way is given up by now, and must be over before its folder goes.
        self._flusher.run(lambda: None)
        self._storage.install()
        self.applied_index = self._bite_after = self._storage.tree.point.index

    # ----------------------------------------------------------------- SnapshotStore of transfers

    def export(self, least_index: int) -> TreeExport | None:
        """Open the flushed tree for reading; None when nothing as new as that was flushed yet."""
        if self._storage.lacks_tree:
            return None
        export = SnapshotReader.begin(self._storage.tree)
        if export is not None and export.checkpoint.position.index < max(1, least_index):
            export.close()
            export = None
        if export is None:
            self._flush_soon()  # consensus asks again
            return None
        return TreeExport(export, self.tell)

    def backup(self, least_index: int, look: Callable[[bytes], None] | None) -> Backup | None:
        """Begin a backup of the flushed tree; None when it is older than that: ask again soon."""
        if self._storage.lacks_tree:
            return None
        taken_ms = time.time_ns() // 1_000_000
        backup = Backup.begin(self._storage.tree, taken_ms, least_index, look)
        if backup is None:
            self._flush_soon()
        return backup

    def entries(self, after: int, bytes_max: int) -> list[LogEntry]:
        """Return the next entries that are applied; raises IndexError when they are trimmed."""
        last = self.readable_index
        return self._storage.log.read(after + 1, last, bytes_max) if after < last else []

    @property
    def readable_index(self) -> int:
        """The last entry that `entries` can return."""
        return min(self.applied_index, self._storage.log.appended_index)

    def _flush_soon(self) -> None:
        self._unflushed_bytes = max(self._unflushed_bytes, FLUSH_BYTES + 1)

    def receive(self) -> TreeImport:
        """Begin a new tree."""
        name, target = self._storage.begin_import()
        return TreeImport(name, target, self._flusher, self._storage.discard)

    def discard(self, name: str) -> None:
        """Remove a received tree that is not needed."""
        self._storage.discard(name)
