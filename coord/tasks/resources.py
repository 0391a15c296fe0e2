"""Looks at what the machine gives: room on the disk, again and again, memory, time, descriptors.

`coord.replica.disk_reserve` draws conclusions about the disk. It takes some hundred megabytes a
second at the most, and the reserve is larger than that.
"""

import contextlib
import ctypes
import mmap
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from coord import unix
from coord.replica.disk_reserve import DiskReserve, Space
from coord.replica.measurements import DiskUse, ProcessStats
from coord.storage.environment import LOG, volume_bytes

DISK_EVERY_S: Final = 0.05
"""Between two looks, where the disk may be full before long."""
ROOMY_EVERY_S: Final = 1.0
"""The same where more is free than anybody writes meanwhile."""
ROOMY_BYTES: Final = 8 << 30


class DiskSpace:
    """The disk of one replica, or both, where its log has a volume of its own.

    `tree_bytes` gives the last two fields of a `Space`; `file_space` how long the tree's file may
    become, and what is left of that, where the machine sets a limit below that of the volume;
    `log_bytes` the pages of the log's file that hold nothing.
    """

    def __init__(
        self,
        path: Path,
        tree_bytes: Callable[[], tuple[int, int]],
        file_space: Callable[[], tuple[int, int]],
        log_bytes: Callable[[], int],
        room: DiskReserve,
    ) -> None:
        self._path = path
        self._has_log_volume = _has_own_volume(path / LOG)
        self._tree_bytes = tree_bytes
        self._file_space = file_space
        self._log_bytes = log_bytes
        self._room = room

    def look(self) -> float:
        """Look once; a chore."""
        with contextlib.suppress(OSError):  # a disk that cannot be asked says no more than before
            total_bytes, free_bytes = volume_bytes(self._path)
            file_bytes_max, file_bytes_left = self._file_space()
            total_bytes = min(total_bytes, file_bytes_max)
            free_bytes = min(free_bytes, file_bytes_left)
            self._room.looked(Space(total_bytes, free_bytes, *self._tree_bytes()))
        if self._has_log_volume:
            with contextlib.suppress(OSError):
                log_bytes = volume_bytes(self._path / LOG)
                self._room.looked_at_log(Space(*log_bytes, self._log_bytes(), 0))
        spaces = [volume.space for volume in self._room.volumes if volume.space is not None]
        return min(map(next_look_s, spaces), default=DISK_EVERY_S)


def next_look_s(space: Space) -> float:
    """After how long to look again."""
    return ROOMY_EVERY_S if space.free_bytes > ROOMY_BYTES else DISK_EVERY_S


def _has_own_volume(folder: Path) -> bool:
    """Whether a folder lies on another volume than the one that it stands in."""
    try:
        return folder.stat().st_dev != folder.parent.stat().st_dev
    except OSError:
        return False


MEMORY_EVERY_S: Final = 3.0
"""Between two looks; one costs some 20 µs."""
WORTH_BYTES: Final = 8 << 20
"""With so much more than at the least, some of it may be free."""
SHARE: Final = 0.001
"""Of the time, and no more, goes into it: in a large heap full of holes it takes 50 ms."""

_STATM: Final = Path("/proc/self/statm")
_PAGE_BYTES: Final = mmap.PAGESIZE
_malloc_trim: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)


def own_bytes() -> int:
    """Return how much this process takes, but for the pages of files that it has mapped."""
    _size, resident, shared, *_ = map(int, _STATM.read_text().split())
    return (resident - shared) * _PAGE_BYTES


def trim() -> None:
    """Let glibc give back what it can; other allocators see to that by themselves."""
    if _malloc_trim is not None:
        _malloc_trim(0)


class MemoryTrimmer:
    """Gives memory back to the system that this process has freed.

    glibc keeps what is free below something in use: one small object above a hundred megabytes of
    replies is enough. `malloc_trim` gives back all whole pages that are free, wherever they lie.
    """

    def __init__(
        self,
        measure: Callable[[], int] = own_bytes,
        give_back: Callable[[], None] = trim,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._measure = measure
        self._give_back = give_back
        self._clock = clock
        self._least_bytes = sys.maxsize
        self._rests_until = 0.0
        self.look()

    def look(self) -> float:
        """Give back what is free, if it may be much; a chore."""
        try:
            taken = self._measure()
        except OSError:  # there is no /proc, or no descriptor is left to ask with
            return MEMORY_EVERY_S
        self._least_bytes = min(self._least_bytes, taken)
        begun = self._clock()
        if taken > self._least_bytes + WORTH_BYTES and begun >= self._rests_until:
            self._give_back()
            ended = self._clock()
            self._rests_until = ended + (ended - begun) / SHARE
        return MEMORY_EVERY_S


def take_descriptors() -> None:
    """Let this process open as many as it may: clients take them, and the usual limit is 1024."""
    soft, hard = unix.getrlimit(unix.RLIMIT_NOFILE)
    # macOS has no hard limit as a rule, but refuses more than kern.maxfilesperproc.
    lesser = (1 << bits for bits in range(20, 8, -1) if 0 <= soft < 1 << bits)
    for wanted in (hard, *lesser):
        with contextlib.suppress(ValueError, OSError):
            unix.setrlimit(unix.RLIMIT_NOFILE, (wanted, hard))
            return


OWN_DESCRIPTORS: Final = 64
"""Clients leave so many to the replica, or a quarter where there are few: for links, for a tree
that comes, for its admin address."""


def client_descriptors() -> int:
    """Return how many may be open when one more client is let in."""
    soft, _ = unix.getrlimit(unix.RLIMIT_NOFILE)
    return sys.maxsize if soft < 0 else soft - min(OWN_DESCRIPTORS, soft // 4)


STARTED_S = time.time()
"""This module is imported while a replica starts."""


def process_usage() -> ProcessStats:
    """Look at the process: some 50 µs."""
    used = unix.getrusage(unix.RUSAGE_SELF)
    files_max, _ = unix.getrlimit(unix.RLIMIT_NOFILE)
    return ProcessStats(
        cpu_s=used.ru_utime + used.ru_stime,
        resident_bytes=_resident_bytes(used.ru_maxrss),
        open_files=_open_files(),
        files_max=max(0, files_max),
        started_s=STARTED_S,
    )


def _resident_bytes(peak: int) -> int:
    """Without /proc only the peak is known: in bytes on macOS, elsewhere in KiB."""
    try:
        return int(_STATM.read_bytes().split()[1]) * _PAGE_BYTES
    except (OSError, ValueError, IndexError):
        return peak if sys.platform == "darwin" else peak << 10


def disk_use(data_dir: Path) -> DiskUse:
    """Look at the files of a replica: there are few."""
    log = data_dir / LOG
    log_bytes = _bytes_below(log)
    counted_twice = 0 if log.is_symlink() else log_bytes  # no link is followed on the way down
    return DiskUse(tree_bytes=_bytes_below(data_dir) - counted_twice, log_bytes=log_bytes)


def _bytes_below(folder: Path) -> int:
    """What all files below take on the disk; one may go meanwhile."""
    taken = 0
    for path, _folders, files in os.walk(folder):
        for name in files:
            with contextlib.suppress(OSError):
                taken += os.stat(os.path.join(path, name)).st_blocks * 512  # type: ignore[attr-defined,unused-ignore]
    return taken


def _open_files() -> int:
    with contextlib.suppress(OSError):
        # Newer kernels of Linux tell their number so; it takes long to list thousands.
        if count := os.stat("/proc/self/fd").st_size:
            return count
    try:
        return len(os.listdir("/dev/fd")) - 1
    except OSError:
        return 0
