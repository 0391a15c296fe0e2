"""The subprocess that compacts a replica's history.

It merges small batches, evicts changes and applies `forget`. It reads its job as JSON from standard
input. It is safe to kill at any moment:

1. It records an eviction before it removes the changes, and records `forget` requests as applied
   only after it has rewritten all files.
2. A merged segment replaces the first of its sources. If the other sources survive a crash, readers
   skip their duplicate changes.
3. It locks the folder, because it may outlive a killed replica. The next compaction waits for it.
"""

import json
import shutil
import sys
from collections.abc import Sequence
from itertools import dropwhile
from pathlib import Path
from typing import Final

from coord.base import jute
from coord.base.host.files import matching
from coord.core.state.forget_marks import ForgetMark
from coord.core.state.unwritten_changes import BATCH_BYTES, ChangeBatch
from coord.server.history.eviction import Eviction
from coord.server.history.older_history import drop_if_marked
from coord.server.history.segments import (
    DRAFT,
    FLEETING,
    LASTING,
    Removed,
    encoded,
    has_more_batches,
    joined_batches_in,
    locked,
    older_files_in,
    replace,
    segments_in,
    size_of,
)
from coord.server.history.stored_changes import after_forgetting
from coord.server.storage.errors import StorageError
from coord.server.storage.lmdb_environment import sync_folder

SEGMENT_BYTES_MAX: Final = 8 << 20


class Bounds:
    """Divides `history_bytes_max` among the kinds of history files.

    Some space stays unassigned, for changes that arrive during a compaction.
    """

    def __init__(self, bytes_max: int) -> None:
        sixteenth = bytes_max // 16
        self.all = bytes_max
        self.segment = min(sixteenth // 2, SEGMENT_BYTES_MAX)
        self.lasting = 11 * sixteenth
        self.lasting_compacted = 8 * sixteenth
        self.lasting_with_older = 14 * sixteenth
        self._sixteenth = sixteenth

    def fleeting(self, lasting: int, older: int) -> int:
        """Return the byte limit for the history of non-persistent znodes.

        The limit shrinks if the `lasting` share and the `older` files of coord 0.4 take too many
        bytes.
        """
        others = min(lasting, self.lasting) + older
        return max(self._sixteenth, min(4 * self._sixteenth, 15 * self._sixteenth - others))


def compact(
    folder: Path, bounds: Bounds, sealed: dict[str, int], marks: Sequence[ForgetMark]
) -> None:
    """Compact the history: merge small batches, evict changes if it is too large, apply `forget`.

    `sealed` has the number of the last closed segment of each share. Later segments are left alone,
    because the replica appends to them.
    """
    removed = Removed.read(folder)
    lasting, fleeting = (
        [each for each in segments_in(folder, share) if int(each.suffix[1:]) <= sealed[share]]
        for share in (LASTING, FLEETING)
    )
    size = size_of(lasting)
    _remove_leftovers(folder)
    drop_if_marked(folder, marks)
    _evict_old_backups(folder, bounds.lasting_with_older - size)
    fleeting_max = bounds.fleeting(size, size_of(older_files_in(folder)))
    for segments, bytes_max, bytes_left in (
        (lasting, bounds.lasting, bounds.lasting_compacted),
        (fleeting, fleeting_max, fleeting_max * 5 // 8),
    ):
        eviction = Eviction(is_lasting=segments is lasting)
        is_full = size_of(segments) > bytes_max
        if is_full:
            for segment in segments:
                for _ensemble, batch in joined_batches_in(segment):
                    eviction.count(batch.changes)
            eviction.make_room(eviction.total - bytes_left)
        chosen = segments if is_full or marks else _unmerged(segments, bounds)
        _Rewriter(folder, removed, eviction, marks).rewrite(chosen, bounds.segment)
    if marks:
        sync_folder(folder)
        removed.forgotten_zxid = marks[-1].zxid
        removed.write(folder)


def _unmerged(segments: list[Path], bounds: Bounds) -> list[Path]:
    """Return the segments from the first one that is short or has many small batches."""

    def is_merged(segment: Path) -> bool:
        size = size_of([segment])
        # Two neighbours that stay apart have `BATCH_BYTES` together. The factor allows for gaps.
        return size > bounds.segment // 2 and not has_more_batches(
            segment, 4 * (size // BATCH_BYTES + 1)
        )

    return list(dropwhile(is_merged, segments))


def _remove_leftovers(folder: Path) -> None:
    """Delete temporary files of killed processes, which may hold values that must be erased."""
    for each in (folder / DRAFT, *matching(folder, ".*.backup.*")):
        each.unlink(missing_ok=True)
    for unpacked in matching(folder, ".export-*"):
        shutil.rmtree(unpacked)


def _evict_old_backups(folder: Path, bytes_max: int) -> None:
    """Delete the oldest 0.4-format backups and their logs until the rest fits `bytes_max`."""
    while (files := older_files_in(folder)) and size_of(files) > bytes_max:
        backups = [each.name[:10] for each in files if each.suffix == ".backup"]
        for each in files:
            if len(backups) < 2 or each.name < backups[1]:
                each.unlink()


class _Rewriter:
    def __init__(
        self, folder: Path, removed: Removed, eviction: Eviction, marks: Sequence[ForgetMark]
    ) -> None:
        self._folder = folder
        self._removed = removed
        self._eviction = eviction
        self._evictions = removed.evictions if eviction.is_lasting else removed.fleeting_evictions
        self._marks = marks
        self._sources: list[Path] = []
        self._kept: list[tuple[int, ChangeBatch]] = []
        self._last = 0

    def rewrite(self, segments: list[Path], segment_bytes: int) -> None:
        for segment in segments:
            self._sources.append(segment)
            for ensemble, batch in joined_batches_in(segment):
                if batch.last > self._last:
                    self._take(ensemble, batch)
            size = sum(len(each.changes) for _, each in self._kept)
            if size > segment_bytes // 2 or segment is segments[-1]:
                self._store()

    def _take(self, ensemble: int, batch: ChangeBatch) -> None:
        if batch.changes:
            changes = self._eviction.evict(batch.changes, self._evictions)
            batch.changes = after_forgetting(changes, self._marks)
        self._last = batch.last
        if self._kept:
            previous_ensemble, before = self._kept[-1]
            is_small = len(before.changes) + len(batch.changes) < BATCH_BYTES
            if (previous_ensemble, before.last) == (ensemble, batch.after) and is_small:
                before.last = batch.last
                before.last_ms = batch.last_ms
                before.changes += batch.changes
                return
        self._kept.append((ensemble, batch))

    def _store(self) -> None:
        first, *others = self._sources
        content = b"".join(encoded(*each) for each in self._kept)
        if content != first.read_bytes():
            self._removed.write(self._folder)
            replace(first, content)
        for each in others:
            each.unlink()
        self._sources = []
        self._kept = []


def marks_in(texts: list[str]) -> list[ForgetMark]:
    """Decode the hex-encoded `forget` requests that the replica passes to a subprocess."""
    return [jute.decode_all(ForgetMark, bytes.fromhex(each)) for each in texts]


def main() -> None:
    """Run the compaction job that arrives on standard input."""
    job = json.load(sys.stdin)
    folder = Path(job["folder"])
    try:
        with locked(folder):
            compact(folder, Bounds(job["bytes_max"]), job["sealed"], marks_in(job["marks"]))
    except (OSError, StorageError, ValueError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
