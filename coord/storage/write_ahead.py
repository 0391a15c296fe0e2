"""The newest writes of the log, one behind the other in a file of their own.

A small write changes seven pages of LMDB, all over its file, and a disk has to go to each of them.
Here it is one frame in one place. LMDB gets all of them at once, with the first write that finds no
room behind them, or is of another kind.

Rules

1. A frame names the transaction that it follows, and its place among those that follow it. It
   counts as long as that transaction is the newest: the next one holds what the frames say.
2. It begins on a page of its own, and counts when it and all before it are flushed. Until then it
   is under way; a few may be at once. A power cut may tear any of those, and no other: the next
   start takes the frames before the first that is torn. Which were flushed, later frames tell, for
   each says how many were under way when it was written; so does the number that `recovery` notes.
   If one of these is missing, it is damaged: then there is no start, for what this replica has
   promised may be forgotten.
3. No frame is under way beside a transaction, and the file is written from its beginning again only
   when that is flushed. So its first frame also proves that the flush of the one which it follows
   was complete.
4. What clients write is never taken for a frame, wherever it lies: each has a secret, which the log
   draws at every start.
5. When a flush fails, the frame is taken back, as a transaction is. The system tells each
   descriptor of a lost page, but only once: so each of the flushes that run at once has its own.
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

from coord.consensus.log import HardState, LogEntry
from coord.frozen import record
from coord.state.record import crc32
from coord.storage import log_format as records
from coord.storage.device import flush_data, flush_file
from coord.storage.environment import failure, sync_folder

AHEAD: Final = "ahead"
FILE_BYTES: Final = 1 << 20
"""Room for 256 small writes. It is taken before the first: none has to wait for new blocks."""
FRAME_BYTES_MAX: Final = 64 << 10
"""What is larger gains little, and would be written twice."""
ENTRIES_MAX: Final = 1000
"""They go into LMDB in one step: 3 ms."""
UNDER_WAY_MAX: Final = 4
"""Frames that may wait for their flushes at once."""
_PLACE_BITS: Final = 16
"""Of the field with a frame's place; above them stands how many before it were under way."""
PAGE_BYTES: Final = 4096
SECRET_BYTES: Final = 8

_HEAD: Final = Struct(">II8sQIQH")
"""Checksum of all that follows; length of all; the secret; transaction; place; index of the first
entry; length of the hard state, which comes next. Then the entries."""
_HEAD_BYTES: Final[int] = _HEAD.size
_CHECKSUM_BYTES: Final = 4
_LENGTH_BYTES: Final = 4
"""An entry's length stands before it."""
_BLANK: Final = bytes(PAGE_BYTES)


@record
class Cycle:
    """What the frames of one transaction have in common."""

    number: int
    """Of the transaction that they follow."""
    secret: bytes


@record
class Frame:
    """What one write says."""

    hard: HardState
    """As it is from then on."""
    entries: tuple[LogEntry, ...]
    """What is new in the log."""
    flushed: int
    """So many frames before it were flushed when it was written: none of them may be missing."""


def encode_frame(
    cycle: Cycle, place: int, hard: HardState, entries: Sequence[LogEntry], under_way: int = 0
) -> bytes:
    """Return a frame, as long as the pages that it takes."""
    packed = records.packed_hard(hard, cycle.number)
    size = _HEAD_BYTES + len(packed) + _bytes_of(entries)
    head = BytesWriter()  # as _HEAD says
    write_i32_be(head, size)
    head.write(cycle.secret)
    write_i64_be(head, cycle.number)
    write_i32_be(head, under_way << _PLACE_BITS | place)
    write_i64_be(head, entries[0].index if entries else 0)
    write_i16_be(head, len(packed))
    parts = [head.getvalue(), packed]
    for entry in entries:
        value = records.packed_entry(entry)
        parts += (len(value).to_bytes(_LENGTH_BYTES, "big"), value)
    checked = b"".join(parts)
    checksum = crc32(checked).to_bytes(_CHECKSUM_BYTES, "big")
    return b"".join((checksum, checked, _BLANK[: -size % PAGE_BYTES]))


def _bytes_of(entries: Sequence[LogEntry]) -> int:
    """Return what entries take in a frame."""
    size = 0
    for entry in entries:
        size += _LENGTH_BYTES + records.ENTRY_BYTES + len(entry.payload)
    return size


def _pages_of(size: int) -> int:
    return -(-size // PAGE_BYTES)


def _is_whole(data: bytes, at: int) -> bool:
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
    """Return the number of a transaction whose flush is proved (rule 3); 0: of none."""
    return int(_HEAD.unpack_from(data)[3]) if len(data) >= _HEAD_BYTES and _is_whole(data, 0) else 0


def frames_in(data: bytes, cycle: Cycle) -> dict[int, Frame]:
    """Return the whole frames that follow one transaction, by their places."""
    frames: dict[int, Frame] = {}
    at = 0
    while at + _HEAD_BYTES <= len(data):
        _checksum, size, secret, number, place, index, hard_bytes = _HEAD.unpack_from(data, at)
        pages = 1
        if (secret, number) == (cycle.secret, cycle.number) and _is_whole(data, at):
            under_way, place = divmod(place, 1 << _PLACE_BITS)
            said = _decoded(data[at : at + size], index, hard_bytes)
            frames[place] = Frame(*said, flushed=place - under_way)
            pages = _pages_of(size)
        at += pages * PAGE_BYTES
    return frames


def _decoded(frame: bytes, index: int, hard_bytes: int) -> tuple[HardState, tuple[LogEntry, ...]]:
    """Return what stands in a frame that is whole."""
    at = _HEAD_BYTES + hard_bytes
    hard = records.unpacked_hard(frame[_HEAD_BYTES:at])
    entries: list[LogEntry] = []
    while at < len(frame):
        size: int = read_i32_be(frame, at)
        if size:
            value = frame[at + _LENGTH_BYTES : at + _LENGTH_BYTES + size]
        else:  # an older frame: what an epoch begins with; the length is that of the payload alone
            end = at + records.ENTRY_BYTES
            size = records.ENTRY_BYTES + read_i32_be(frame, end)
            value = frame[at:end] + frame[end + _LENGTH_BYTES : at + _LENGTH_BYTES + size]
        entries.append(records.entry_in(index + len(entries), value))
        at += _LENGTH_BYTES + size
    return hard, tuple(entries)


class _WrittenFrame:
    """A frame under way: its flush, or one before it, is not over."""

    __slots__ = ("at", "entries", "is_flushed")

    def __init__(self, at: int, entries: Sequence[LogEntry]) -> None:
        self.at = at
        """Where it begins."""
        self.entries = entries
        self.is_flushed = False


class WriteAhead:
    """The file while its replica runs; `flush` may run in any thread, several times at once."""

    def __init__(self, folder: Path, cycle: Cycle) -> None:
        """Begin behind a transaction that is flushed."""
        self.cycle = cycle
        self.count = 0
        """How many frames follow the transaction."""
        self.entries: list[LogEntry] = []
        """What they hold, and LMDB does not."""
        self._folder = folder
        self._descriptors: list[int] = []
        """Of the file: those that no flush uses at the moment."""
        self._end = 0
        """Where the next frame begins."""
        self._staged_entries = 0
        """Those of all frames, under way or not."""
        self._under_way: deque[_WrittenFrame] = deque()
        self._unflushed: deque[_WrittenFrame] = deque()
        """Those whose flush has not begun."""

    def open(self) -> None:
        """Make the file, with all its blocks, if it is not there; blocks on the disk."""
        if not self._descriptors:
            try:
                self._descriptors = _opened(self._folder)
            except OSError as error:
                raise failure(error, self._folder) from error

    def follow(self, number: int) -> None:
        """This transaction holds all that the frames say, and is flushed."""
        assert not self._under_way, "rule 3"
        self.cycle = Cycle(number, self.cycle.secret)
        self.count = self._end = self._staged_entries = 0
        self.entries = []

    def stage(self, hard: HardState, entries: Sequence[LogEntry]) -> bool:
        """Write a frame, which counts when it is flushed; False when there is no place for it."""
        under_way = len(self._under_way)
        size = _HEAD_BYTES + records.HARD_BYTES_MAX + _bytes_of(entries)
        count = self._staged_entries + len(entries)
        is_large = size > FRAME_BYTES_MAX or count > ENTRIES_MAX
        if is_large or size > FILE_BYTES - self._end or under_way == UNDER_WAY_MAX:
            return False
        frame = encode_frame(self.cycle, self.count + under_way, hard, entries, under_way)
        try:
            _write(self._descriptors[-1], frame, self._end)
        except OSError as error:
            raise failure(error, self._folder) from error
        written = _WrittenFrame(self._end, entries)
        self._under_way.append(written)
        self._unflushed.append(written)
        self._end += len(frame)
        self._staged_entries = count
        return True

    def flush(self) -> None:
        """Make the next frame durable that nobody has flushed yet; blocks on the disk."""
        descriptor = self._descriptors.pop()  # first: it may have been told of a frame before this
        frame = self._unflushed.popleft()
        try:
            flush_data(descriptor)
        except OSError as error:
            self._take_back(descriptor, frame)
            raise failure(error, self._folder) from error
        finally:
            self._descriptors.append(descriptor)
        frame.is_flushed = True

    def _take_back(self, descriptor: int, frame: _WrittenFrame) -> None:
        """Let a frame be none; as well as a disk that fails allows."""
        with suppress(OSError):
            os.pwrite(descriptor, bytes(_HEAD_BYTES), frame.at)  # type: ignore[attr-defined,unused-ignore]

    def finish(self) -> bool:
        """Let the first frame under way count, if it is flushed."""
        if not self._under_way or not self._under_way[0].is_flushed:
            return False
        self.entries += self._under_way.popleft().entries
        self.count += 1
        return True

    def close(self) -> None:
        """Let go of the file; may be repeated."""
        while self._unflushed:
            self._take_back(self._descriptors[-1], self._unflushed.popleft())
        while self._descriptors:
            os.close(self._descriptors.pop())


def _write(descriptor: int, data: bytes, at: int) -> None:
    """Write all of it: the system may stop where the room ends, and call that a success."""
    if os.pwrite(descriptor, data, at) < len(data):  # type: ignore[attr-defined,unused-ignore]
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _opened(folder: Path) -> list[int]:
    """Return descriptors of the file, one for each frame that may be under way."""
    file = folder / AHEAD
    descriptors: list[int] = []
    try:
        while len(descriptors) < UNDER_WAY_MAX:
            descriptors.append(os.open(file, os.O_RDWR | os.O_CREAT, 0o600))
        if os.fstat(descriptors[0]).st_size != FILE_BYTES:
            _fill(descriptors[0], folder)
    except BaseException:
        for descriptor in descriptors:
            os.close(descriptor)
        raise
    return descriptors


def _fill(descriptor: int, folder: Path) -> None:
    """Give the file all its blocks, durably; or remove it."""
    try:
        os.truncate(descriptor, 0)
        _write(descriptor, bytes(FILE_BYTES), 0)
        flush_file(descriptor)
        sync_folder(folder)
    except BaseException:
        with suppress(OSError):
            (folder / AHEAD).unlink()
        raise
