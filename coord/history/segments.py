"""The files of a replica's own history.

    lasting.NUMBER, fleeting.NUMBER     the *segments* of the two shares: stretches of changes
    removed.json                        what the history has lost or forgotten on purpose
    NUMBER.backup, NUMBER.log           a followed backup, as earlier releases kept it
    older-dropped                       the zxid of the `forget` that removed that followed backup

A stretch is `CRC-32 u32 | ensemble, after, last, first_ms, last_ms, length i64 | changes`.

Rules

1. Each stretch of a share begins at the zxid where the one before it ends. Else there is a gap.
2. A segment ends at its first damaged stretch, so damage and a torn end are gaps like any other.
3. Each start of the replica begins new segments. Only `coord.history.tidying` rewrites one.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final

import attrs

from coord.state.record import crc32
from coord.state.unwritten_changes import Stretch, spans_in
from coord.storage.flushes import flush_data, flush_file
from coord.storage.lmdb_environment import sync_folder

LASTING: Final = "lasting"
FLEETING: Final = "fleeting"
DRAFT: Final = "draft"
OLDER_DROPPED: Final = "older-dropped"
_REMOVED: Final = "removed.json"
_HEAD: Final = Struct(">qqqqqq")
_CHECKSUM_BYTES: Final = 4


def segments_in(folder: Path, share: str) -> list[Path]:
    """Return the segments of a share, oldest first."""
    return sorted(folder.glob(f"{share}.{'[0-9]' * 10}"))


def older_files_in(folder: Path) -> list[Path]:
    """Return the files of the followed backup, oldest first."""
    return sorted(folder.glob("[0-9]*"))


def size_of(files: list[Path]) -> int:
    """Return the bytes of those files that still exist."""
    size = 0
    for each in files:
        with suppress(FileNotFoundError):
            size += each.stat().st_size
    return size


def encoded(ensemble: int, it: Stretch) -> bytes:
    """Return a stretch as a segment has it."""
    head = _HEAD.pack(ensemble, it.after, it.last, it.first_ms, it.last_ms, len(it.changes))
    return b"".join([crc32(it.changes, crc32(head)).to_bytes(_CHECKSUM_BYTES), head, it.changes])


def stretches_in(segment: Path) -> Iterator[tuple[int, Stretch]]:
    """Yield each stretch with the number of its ensemble."""
    with suppress(FileNotFoundError), segment.open("rb") as file:  # removed, as the oldest
        size = os.fstat(file.fileno()).st_size
        while True:
            checksum, head = file.read(_CHECKSUM_BYTES), file.read(_HEAD.size)
            if len(head) < _HEAD.size:
                return
            ensemble, after, last, first_ms, last_ms, length = _HEAD.unpack(head)
            changes = file.read(length) if 0 <= length <= size else b""
            if crc32(changes, crc32(head)) != int.from_bytes(checksum):
                return
            yield ensemble, Stretch(after, last, first_ms, last_ms, changes)


def replace(path: Path, content: bytes) -> None:
    """Replace a file in one step, durably."""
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
    """What a history has lost or forgotten on purpose."""

    forgotten_zxid: int = 0
    """The marks up to this zxid are applied to the files."""
    losses: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """Subtree -> zxid and time of the last lasting change there that had to make room."""

    @classmethod
    def read(cls, folder: Path) -> "Removed":
        """Raises OSError, and ValueError for a damaged file."""
        try:
            text = (folder / _REMOVED).read_bytes()
        except FileNotFoundError:
            return cls()
        checksum, _, body = text.partition(b"\n")
        if checksum != b"%d" % crc32(body):
            raise ValueError(f"{folder / _REMOVED} is damaged: remove the folder {folder}")
        forgotten_zxid, losses = json.loads(body)
        return cls(forgotten_zxid, {path: (zxid, ms) for path, (zxid, ms) in losses.items()})

    def write(self, folder: Path) -> None:
        """Store it durably."""
        body = json.dumps([self.forgotten_zxid, self.losses]).encode()
        replace(folder / _REMOVED, b"%d\n%s" % (crc32(body), body))


class ShareWriter:
    """Appends to one share. It blocks, and raises OSError and StorageError."""

    def __init__(self, folder: Path, share: str, segment_bytes: int) -> None:
        self.folder, self._share, self._segment_bytes = folder, share, segment_bytes
        segments = segments_in(folder, share)
        self._number = int(segments[-1].suffix[1:]) if segments else 0
        self._filled = 0
        self.size = size_of(segments)
        self._ensemble, self.last = self._end()

    def _end(self) -> tuple[int, int]:
        for segment in reversed(segments_in(self.folder, self._share)):
            if ends := [(ensemble, each.last) for ensemble, each in stretches_in(segment)]:
                return ends[-1]
        return 0, 0

    def seal(self) -> int:
        """Write no more to the segments so far; return the number of the last one."""
        self._filled = 0
        return self._number

    def append(self, ensemble: int, stretches: list[Stretch]) -> None:
        """Store durably what is new. A restart applies entries again that the history has."""
        pieces: list[bytes] = []
        last, size = self.last, 0
        for each in stretches:
            if each.last > last and (each.changes or self._share == LASTING):
                pieces.append(encoded(ensemble, self._behind(last, each)))
                last, size = each.last, size + len(pieces[-1])
            if pieces and (self._filled + size > self._segment_bytes or each is stretches[-1]):
                self._write(pieces, size)
                self._ensemble, self.last, pieces, size = ensemble, last, [], 0

    def clashes(self, ensemble: int, after: int) -> bool:
        """Tell whether the share is of another ensemble, whose zxids this one uses again."""
        return ensemble != self._ensemble and after < self.last

    def clear(self) -> None:
        """Remove all segments."""
        self.keep(-1)
        self.last = 0

    def _behind(self, last: int, it: Stretch) -> Stretch:
        changes = it.changes
        if it.after < last:
            starts = (start for zxid, _path, start, _end in spans_in(changes) if zxid > last)
            changes = changes[next(starts, len(changes)) :]
        # The lasting share tells the gaps of the whole history.
        after = max(last, it.after) if self._share == LASTING else last
        return Stretch(after, it.last, it.first_ms, it.last_ms, changes)

    def _write(self, pieces: list[bytes], size: int) -> None:
        filled, self._filled = self._filled, 0  # after a failure, nothing may follow the torn end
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

    def keep(self, bytes_max: int) -> None:
        """Remove the oldest segments, until the share has at most this size."""
        for segment in segments_in(self.folder, self._share) if self.size > bytes_max else ():
            if self.size <= bytes_max:
                return
            self.size -= size_of([segment])
            segment.unlink()
            if int(segment.suffix[1:]) == self._number:
                self.seal()

    def measure(self) -> None:
        """Take the size from the files, after they were rewritten."""
        self.size = size_of(segments_in(self.folder, self._share))


def append(
    ensemble: int, taken: list[tuple[Stretch, Stretch]], lasting: ShareWriter, fleeting: ShareWriter
) -> bool:
    """Store what `UnwrittenChanges` gave. Return whether the history had to begin anew."""
    is_anew = bool(taken) and lasting.clashes(ensemble, taken[0][0].after)
    if is_anew:
        for each in older_files_in(lasting.folder):
            each.unlink()
        (lasting.folder / OLDER_DROPPED).unlink(missing_ok=True)
        Removed().write(lasting.folder)
        fleeting.clear()
        lasting.clear()
    # The lasting share comes second, because it says how far the history is whole.
    fleeting.append(ensemble, [each for _, each in taken])
    lasting.append(ensemble, [each for each, _ in taken])
    return is_anew
