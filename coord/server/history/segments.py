"""The files in which a replica records the history of its znodes.

The history has two *shares*, each with its own size limit. The *lasting* share has the changes of
persistent znodes. The *fleeting* share has those of all other znodes, such as locks.

    lasting.NUMBER, fleeting.NUMBER  the append-only segment files of the two shares
    removed.json                     what was evicted, and how far `forget` has been applied
    removed-fleeting.json            what was evicted from the fleeting share
    NUMBER.backup, NUMBER.log        history in the format of coord 0.4
    older-dropped                    the zxid of the `forget` that deleted the 0.4-format history

A segment is a sequence of *batches*. A batch has the changes in one range of zxids:

    CRC-32 u32 | ensemble, after, last, first_ms, last_ms, length i64 | changes

Rules
1. Each batch begins at the zxid where the previous one ends. Otherwise readers report a gap.
2. Readers stop at a segment's first damaged batch, so corruption and torn writes become gaps.
3. The replica opens new segments at each start. Only `coord.server.history.tidying` rewrites
   segments.
4. A range of zxids without a lasting change still gets a batch, or rule 1 would make it a gap. So
   lock traffic appends several small batches a second to both shares, and compaction merges them.
"""

import io
import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from struct import Struct
from typing import IO, Any, Final

import attrs

from coord.base.host import unix
from coord.base.host.files import matching
from coord.core.state.record import crc32
from coord.core.state.unwritten_changes import ChangeBatch, spans_in
from coord.server.storage.flushes import flush_data, flush_file
from coord.server.storage.lmdb_environment import sync_folder

LASTING: Final = "lasting"
FLEETING: Final = "fleeting"
DRAFT: Final = "draft"
OLDER_DROPPED: Final = "older-dropped"
_REMOVED: Final = "removed.json"
_REMOVED_FLEETING: Final = "removed-fleeting.json"
"""A file of its own, because 0.19 must be able to read the other after a downgrade."""
_HEAD: Final = Struct(">qqqqqq")
_CHECKSUM_BYTES: Final = 4
_EMPTY_RUN: Final = re.compile(
    rb"""(?:
        (?P<ensemble>.{8}) .{8} (?P<last>.{8}) .{16} \x00{8}  # a header with the length 0
        .{4} (?= (?P=ensemble) (?P=last) )                    # the next batch begins where it ends
    ){1,1000}""",
    re.DOTALL | re.VERBOSE,
)


def segments_in(folder: Path, share: str) -> list[Path]:
    """Return the segment files of one share (`LASTING` or `FLEETING`), oldest first."""
    return matching(folder, f"{share}.{'[0-9]' * 10}")


def older_files_in(folder: Path) -> list[Path]:
    """Return the history files in the format of coord 0.4, oldest first."""
    return matching(folder, "[0-9]*")


def size_of(files: list[Path]) -> int:
    """Return the total size of the files in bytes, ignoring files that were deleted."""
    size = 0
    for each in files:
        with suppress(FileNotFoundError):
            size += each.stat().st_size
    return size


def encoded(ensemble: int, batch: ChangeBatch) -> bytes:
    """Encode a batch of changes for a segment file: checksum, header and changes."""
    head = _HEAD.pack(
        ensemble,
        batch.after,
        batch.last,
        batch.first_ms,
        batch.last_ms,
        len(batch.changes),
    )
    return b"".join(
        [crc32(batch.changes, crc32(head)).to_bytes(_CHECKSUM_BYTES), head, batch.changes]
    )


def batches_in(segment: Path) -> Iterator[tuple[int, ChangeBatch]]:
    """Yield (ensemble id, batch of changes) from a segment, up to the first damaged batch."""
    # The segment may have been evicted since it was listed.
    with suppress(FileNotFoundError), segment.open("rb") as file:
        yield from _batches_from(file, os.fstat(file.fileno()).st_size)


def joined_batches_in(segment: Path) -> Iterator[tuple[int, ChangeBatch]]:
    """Yield as `batches_in` does, but join runs of empty batches. That is much quicker.

    Inside a run no checksum is computed, because each batch confirms its neighbour's zxid.
    """
    with suppress(FileNotFoundError):
        content = segment.read_bytes()
        file = io.BytesIO(content)
        for ensemble, batch in _batches_from(file, len(content)):
            if not batch.changes and (run := _EMPTY_RUN.match(content, file.tell() - _HEAD.size)):
                end = run.end() - _CHECKSUM_BYTES
                _, _, batch.last, _, batch.last_ms, _ = _HEAD.unpack_from(content, end - _HEAD.size)
                file.seek(end)
            yield ensemble, batch


def _batches_from(file: IO[bytes], size: int) -> Iterator[tuple[int, ChangeBatch]]:
    while True:
        checksum = file.read(_CHECKSUM_BYTES)
        head = file.read(_HEAD.size)
        if len(head) < _HEAD.size:
            return
        ensemble, after, last, first_ms, last_ms, length = _HEAD.unpack(head)
        changes = file.read(length) if 0 <= length <= size else b""
        if crc32(changes, crc32(head)) != int.from_bytes(checksum):
            return
        yield ensemble, ChangeBatch(after, last, first_ms, last_ms, changes)


def has_more_batches(segment: Path, count: int) -> bool:
    """Return whether a segment has more than `count` batches. Only their headers are read."""
    with segment.open("rb", buffering=0) as file:
        size = os.fstat(file.fileno()).st_size
        for _ in range(count + 1):
            head = file.read(_CHECKSUM_BYTES + _HEAD.size)[_CHECKSUM_BYTES:]
            if len(head) < _HEAD.size or not 0 <= (length := _HEAD.unpack(head)[-1]) <= size:
                return False
            file.seek(length, os.SEEK_CUR)
    return True


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Wait until no other process rewrites or deletes the folder's files, and keep others out."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        unix.flock(descriptor, unix.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def replace(path: Path, content: bytes) -> None:
    """Replace a file atomically and durably."""
    draft = path.with_name(DRAFT)
    with open(draft, "wb", opener=_private) as file:
        file.write(content)
        file.flush()
        flush_file(file.fileno())
    draft.replace(path)
    sync_folder(path.parent)


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


@attrs.define
class Removed:
    """The durable record of what was evicted from the history or erased by `forget`."""

    forgotten_zxid: int = 0
    """All `forget` requests up to this zxid have been applied to the files."""
    evictions: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """Subtree -> zxid and time of the newest evicted change of a persistent znode in it."""
    fleeting_evictions: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """The same for all other znodes."""

    @classmethod
    def read(cls, folder: Path) -> Removed:
        """Load the record. Raises OSError, or ValueError if the checksum is wrong."""
        forgotten_zxid, lasting = _read_checked(folder / _REMOVED) or (0, {})
        evictions = (
            {path: (zxid, ms) for path, (zxid, ms) in each.items()}
            for each in (lasting, _read_checked(folder / _REMOVED_FLEETING) or {})
        )
        return cls(forgotten_zxid, *evictions)

    def write(self, folder: Path) -> None:
        """Save the record durably, with a checksum."""
        _write_checked(folder / _REMOVED, [self.forgotten_zxid, self.evictions])
        if self.fleeting_evictions:
            _write_checked(folder / _REMOVED_FLEETING, self.fleeting_evictions)
        else:
            (folder / _REMOVED_FLEETING).unlink(missing_ok=True)


def _read_checked(file: Path) -> Any:
    """Return the JSON value in a file; None if the file is missing."""
    try:
        text = file.read_bytes()
    except FileNotFoundError:
        return None
    checksum, _, body = text.partition(b"\n")
    if checksum != b"%d" % crc32(body):
        raise ValueError(f"{file} is damaged: remove the folder {file.parent}")
    return json.loads(body)


def _write_checked(file: Path, value: object) -> None:
    body = json.dumps(value).encode()
    replace(file, b"%d\n%s" % (crc32(body), body))


class ShareWriter:
    """Appends changes to one series of segment files.

    Its methods block on disk I/O, and may raise OSError or StorageError.
    """

    def __init__(self, folder: Path, share: str, segment_bytes: int) -> None:
        self.folder = folder
        self._share = share
        self._segment_bytes = segment_bytes
        segments = segments_in(folder, share)
        self._number = int(segments[-1].suffix[1:]) if segments else 0
        self._filled = 0
        self.size = size_of(segments)
        self._ensemble, self.last = self._end()

    def _end(self) -> tuple[int, int]:
        for segment in reversed(segments_in(self.folder, self._share)):
            if ends := [(ensemble, each.last) for ensemble, each in joined_batches_in(segment)]:
                return ends[-1]
        return 0, 0

    def seal(self) -> int:
        """Make the next append start a new segment, and return the current segment's number."""
        self._filled = 0
        return self._number

    def append(self, ensemble: int, batches: list[ChangeBatch]) -> None:
        """Append changes durably, skipping the zxids that are already stored.

        Such duplicates occur when the replica replays its log after a restart.
        """
        pieces: list[bytes] = []
        last = self.last
        size = 0
        for each in batches:
            if each.last > last and (each.changes or self._share == LASTING):
                pieces.append(encoded(ensemble, self._part_after(last, each)))
                last = each.last
                size = size + len(pieces[-1])
            if pieces and (self._filled + size > self._segment_bytes or each is batches[-1]):
                self._write(pieces, size)
                self._ensemble = ensemble
                self.last = last
                pieces = []
                size = 0

    def overlaps_other_ensemble(self, ensemble: int, after: int) -> bool:
        """Return whether the files are from another ensemble and overlap the new zxids."""
        return ensemble != self._ensemble and after < self.last

    def clear(self) -> None:
        """Remove all segments."""
        for segment in segments_in(self.folder, self._share):
            segment.unlink()
        self.seal()
        self.size = self.last = 0

    def _part_after(self, last: int, batch: ChangeBatch) -> ChangeBatch:
        changes = batch.changes
        if batch.after < last:
            starts = (start for zxid, _path, start, _end in spans_in(changes) if zxid > last)
            changes = changes[next(starts, len(changes)) :]
        # Only the files for persistent znodes record a range of missed zxids. Readers apply that
        # gap to the whole history.
        after = max(last, batch.after) if self._share == LASTING else last
        return ChangeBatch(after, batch.last, batch.first_ms, batch.last_ms, changes)

    def _write(self, pieces: list[bytes], size: int) -> None:
        # If this write fails, the next write must start a new segment, because readers stop at a
        # torn record.
        filled = self._filled
        self._filled = 0
        self._number += not filled
        path = self.folder / f"{self._share}.{self._number:010}"
        with open(path, "ab", opener=_private) as file:
            file.writelines(pieces)
            file.flush()
            flush_data(file.fileno())
        if not filled:
            sync_folder(self.folder)
        self.size += size
        if filled + size <= self._segment_bytes:
            self._filled = filled + size

    def measure(self) -> None:
        """Recompute `size` from the files, after compaction has rewritten them."""
        self.size = size_of(segments_in(self.folder, self._share))


def append(
    ensemble: int,
    taken: list[tuple[ChangeBatch, ChangeBatch]],
    lasting: ShareWriter,
    fleeting: ShareWriter,
) -> bool:
    """Append the batches from `UnwrittenChanges.take` to the history files.

    Return True if the old history was deleted first, because it came from another ensemble with
    overlapping zxids.
    """
    is_reset = bool(taken) and lasting.overlaps_other_ensemble(ensemble, taken[0][0].after)
    if is_reset:
        with locked(lasting.folder):  # a running compaction would bring the old segments back
            for each in older_files_in(lasting.folder):
                each.unlink()
            (lasting.folder / OLDER_DROPPED).unlink(missing_ok=True)
            Removed().write(lasting.folder)
            fleeting.clear()
            lasting.clear()
    # Write the persistent znodes' changes last. Their last zxid marks how far the history is
    # complete, so it must not be ahead of the other files after a crash.
    fleeting.append(ensemble, [each for _, each in taken])
    lasting.append(ensemble, [each for each, _ in taken])
    return is_reset
