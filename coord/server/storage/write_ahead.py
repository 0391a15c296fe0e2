"""The write-ahead file, which holds the log's newest small writes until LMDB takes them over.

A small LMDB transaction changes seven scattered pages. So a small write is appended here instead,
as one checksummed record: a *frame*. See docs/design/storage.md.

Rules

1. A frame names the LMDB transaction that it follows, and has a sequence number from 0. The frame
   is valid until the next transaction, which takes over its entries.
2. A frame starts on a new page. It is in flight until it and all frames before it are flushed. Each
   frame records how many were in flight when it was written, so a start knows that the frames
   before those were flushed: if one of them is unreadable, it is damaged and not merely torn.
3. Frames and a transaction are never in flight together, and the file is reused only after the
   transaction's flush. So an intact first frame shows that its transaction was flushed.
4. Each frame carries a secret that is drawn at each start, so a client's data cannot pass for a
   frame.
5. One thread writes and flushes a frame, and erases it if either fails. The kernel reports a failed
   write only once to each descriptor, so that thread keeps one descriptor for both steps: else
   another flush could hide the error from it.
"""

import errno
import os
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final

from librt.strings import BytesWriter, read_i32_be, write_i16_be, write_i32_be, write_i64_be

from coord.base.frozen import record
from coord.core.consensus.log import HardState, LogEntry
from coord.core.state.record import crc32
from coord.server.storage import log_format as records
from coord.server.storage.checksum import signed_i32
from coord.server.storage.flushes import drop_cached, flush_data, flush_file
from coord.server.storage.lmdb_environment import failure, sync_folder

AHEAD: Final = "ahead"
FILE_BYTES: Final = 1 << 20
"""Room for 256 small writes. It is allocated up front, so that no write waits for new blocks."""
FRAME_BYTES_MAX: Final = 64 << 10
"""A larger write would gain little, and would be written twice."""
ENTRIES_MAX: Final = 1000
"""One transaction takes over all entries of the file: 3 ms for this many."""
UNDER_WAY_MAX: Final = 4
_SEQUENCE_BITS: Final = 16
"""The sequence number has so many low bits; above them is the number of frames in flight."""
PAGE_BYTES: Final = 4096
SECRET_BYTES: Final = 8

_HEAD: Final = Struct(">II8sQIQH")
"""A frame begins with: checksum of the rest, total length, secret, transaction, sequence number,
index of the first entry, length of the hard state. The hard state and the entries follow."""
_HEAD_BYTES: Final[int] = _HEAD.size
_CHECKSUM_BYTES: Final = 4
_LENGTH_BYTES: Final = 4


@record
class Cycle:
    """One pass through the file: the frames that follow the transaction with this number."""

    number: int
    secret: bytes


@record
class Frame:
    """One write: its entries, and the full hard state after it."""

    hard: HardState
    entries: tuple[LogEntry, ...]
    flushed: int
    """How many frames of the cycle were flushed when this one was written."""


def encode_frame(
    cycle: Cycle, sequence: int, hard: HardState, entries: Sequence[LogEntry], under_way: int = 0
) -> bytes:
    """Return a frame, padded to whole pages."""
    packed = records.packed_hard(hard, cycle.number)
    size = _HEAD_BYTES + len(packed) + _bytes_of(entries)
    frame = BytesWriter()  # first the layout of _HEAD
    write_i32_be(frame, size)
    frame.write(cycle.secret)
    write_i64_be(frame, cycle.number)
    write_i32_be(frame, under_way << _SEQUENCE_BITS | sequence)
    write_i64_be(frame, entries[0].index if entries else 0)
    write_i16_be(frame, len(packed))
    frame.write(packed)
    for entry in entries:
        write_i32_be(frame, records.ENTRY_BYTES + len(entry.payload))
        records.write_entry_head(frame, entry)
        frame.write(entry.payload)
    checked, checksum = frame.getvalue(), BytesWriter()
    write_i32_be(checksum, signed_i32(crc32(checked)))
    return (checksum.getvalue() + checked).ljust(size + -size % PAGE_BYTES, b"\0")


def _bytes_of(entries: Sequence[LogEntry]) -> int:
    size = 0
    for entry in entries:
        size += _LENGTH_BYTES + records.ENTRY_BYTES + len(entry.payload)
    return size


def _is_intact(data: bytes, at: int) -> bool:
    checksum, size = _HEAD.unpack_from(data, at)[:2]
    checked = data[at + _CHECKSUM_BYTES : at + size]
    return size >= _HEAD_BYTES and bool(crc32(checked) == checksum)


def read_file(folder: Path) -> bytes:
    """Return the whole file; b"" when there is none."""
    try:
        return (folder / AHEAD).read_bytes()
    except FileNotFoundError:
        return b""


def proven_in(data: bytes) -> int:
    """Return the transaction whose flush the first frame proves (rule 3); 0 for none."""
    is_intact = len(data) >= _HEAD_BYTES and _is_intact(data, 0)
    return int(_HEAD.unpack_from(data)[3]) if is_intact else 0


def frames_in(data: bytes, cycle: Cycle) -> dict[int, Frame]:
    """Return the intact frames of a cycle, by sequence number."""
    frames: dict[int, Frame] = {}
    at = 0
    while at + _HEAD_BYTES <= len(data):
        _checksum, size, secret, number, sequence, index, hard_bytes = _HEAD.unpack_from(data, at)
        pages = 1
        if (secret, number) == (cycle.secret, cycle.number) and _is_intact(data, at):
            under_way, sequence = divmod(sequence, 1 << _SEQUENCE_BITS)
            content = _decoded(data[at : at + size], index, hard_bytes)
            frames[sequence] = Frame(*content, flushed=sequence - under_way)
            pages = -(-size // PAGE_BYTES)
        at += pages * PAGE_BYTES
    return frames


def _decoded(frame: bytes, index: int, hard_bytes: int) -> tuple[HardState, tuple[LogEntry, ...]]:
    at = _HEAD_BYTES + hard_bytes
    hard = records.unpacked_hard(frame[_HEAD_BYTES:at])
    entries: list[LogEntry] = []
    while at < len(frame):
        size: int = read_i32_be(frame, at)
        value = frame[at + _LENGTH_BYTES : at + _LENGTH_BYTES + size]
        entries.append(records.entry_in(index + len(entries), value))
        at += _LENGTH_BYTES + size
    return hard, tuple(entries)


class _StagedFrame:
    """A frame in flight."""

    __slots__ = ("at", "data", "entries", "is_flushed")

    def __init__(self, at: int, data: bytes, entries: Sequence[LogEntry]) -> None:
        self.at = at
        self.data = data
        self.entries = entries
        self.is_flushed = False


class WriteAhead:
    """Appends frames. `flush` may run in any thread, and in several at once."""

    def __init__(self, folder: Path, cycle: Cycle) -> None:
        """The cycle's transaction must be flushed."""
        self.cycle = cycle
        self.count = 0
        """How many frames of the cycle are flushed and no longer in flight."""
        self.entries: list[LogEntry] = []
        """The entries of those frames, which LMDB does not have yet."""
        self._folder = folder
        self._descriptors: list[int] = []
        """The descriptors that no flush is using."""
        self._end = 0
        self._staged_entries = 0
        """The number of entries in all frames, including those in flight."""
        self._under_way: deque[_StagedFrame] = deque()
        self._unflushed: deque[_StagedFrame] = deque()

    def open(self) -> None:
        """Open the file, and allocate it if it is new; blocks on the disk."""
        if not self._descriptors:
            try:
                self._descriptors = _opened(self._folder)
            except OSError as error:
                raise failure(error, self._folder) from error

    def follow(self, number: int) -> None:
        """Begin a new cycle after a flushed transaction that has taken over all frames."""
        assert not self._under_way, (
            "a bug in coord: the write-ahead file must have no write under way when a cycle begins"
            " (rule 3)"
        )
        self.cycle = Cycle(number, self.cycle.secret)
        self.count = self._end = self._staged_entries = 0
        self.entries = []

    def stage(self, hard: HardState, entries: Sequence[LogEntry]) -> bool:
        """Encode a frame and give it its place; return False if it does not fit."""
        under_way = len(self._under_way)
        size = _HEAD_BYTES + records.HARD_BYTES_MAX + _bytes_of(entries)
        count = self._staged_entries + len(entries)
        is_large = size > FRAME_BYTES_MAX or count > ENTRIES_MAX
        if is_large or size > FILE_BYTES - self._end or under_way == UNDER_WAY_MAX:
            return False
        frame = encode_frame(self.cycle, self.count + under_way, hard, entries, under_way)
        staged = _StagedFrame(self._end, frame, entries)
        self._under_way.append(staged)
        self._unflushed.append(staged)
        self._end += len(frame)
        self._staged_entries = count
        return True

    def flush(self) -> None:
        """Write and flush the oldest frame that no other call has taken; blocks on the disk."""
        descriptor = self._descriptors.pop()
        frame = self._unflushed.popleft()
        try:
            _write(descriptor, frame.data, frame.at)
            flush_data(descriptor)
        except OSError as error:
            self._erase(descriptor, frame)
            raise failure(error, self._folder) from error
        finally:
            self._descriptors.append(descriptor)
        frame.is_flushed = True

    def _erase(self, descriptor: int, frame: _StagedFrame) -> None:
        with suppress(OSError):
            os.pwrite(descriptor, bytes(_HEAD_BYTES), frame.at)  # type: ignore[attr-defined,unused-ignore]

    def finish(self) -> bool:
        """Finish the oldest frame in flight if it is flushed; return whether it was."""
        if not self._under_way or not self._under_way[0].is_flushed:
            return False
        self.entries += self._under_way.popleft().entries
        self.count += 1
        return True

    def close(self) -> None:
        """Close the file; may be repeated."""
        while self._descriptors:
            os.close(self._descriptors.pop())


def _write(descriptor: int, data: bytes, at: int) -> None:
    """Raise OSError for a short write, which the kernel reports as a success."""
    if os.pwrite(descriptor, data, at) < len(data):  # type: ignore[attr-defined,unused-ignore]
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _opened(folder: Path) -> list[int]:
    file = folder / AHEAD
    descriptors: list[int] = []
    try:
        while len(descriptors) < UNDER_WAY_MAX:
            descriptors.append(os.open(file, os.O_RDWR | os.O_CREAT, 0o600))
        if os.fstat(descriptors[0]).st_size != FILE_BYTES:
            _fill(descriptors[0], folder)
        # Linux may cache a file that was written or read at once in one large piece (a folio). Each
        # write and each flush of a frame would then visit all its blocks.
        with suppress(OSError):
            drop_cached(descriptors[0])
    except BaseException:
        for descriptor in descriptors:
            os.close(descriptor)
        raise
    return descriptors


def _fill(descriptor: int, folder: Path) -> None:
    try:
        os.truncate(descriptor, 0)
        _write(descriptor, bytes(FILE_BYTES), 0)
        flush_file(descriptor)
        sync_folder(folder)
    except BaseException:
        with suppress(OSError):
            (folder / AHEAD).unlink()
        raise
