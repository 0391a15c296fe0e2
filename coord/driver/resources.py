"""Measures the machine's resources: disk space, memory, processor time and descriptors."""

import contextlib
import ctypes
import gc
import mmap
import os
import sys
from pathlib import Path
from time import monotonic, time
from typing import Final

from coord.host import unix
from coord.replica.disk_reserve import DiskReserve, Space
from coord.replica.measurements import DiskUse, ProcessStats
from coord.storage.folder import HISTORY
from coord.storage.lmdb_environment import LOG, volume_bytes
from coord.storage.storage import Storage

DISK_EVERY_S: Final = 0.05
"""A disk writes a few hundred megabytes a second at most, so it cannot fill the space that the
replica keeps in reserve between two measurements."""
ROOMY_EVERY_S: Final = 1.0
ROOMY_BYTES: Final = 8 << 30


class DiskSpace:
    """Reports the free space of the data and log volumes to `DiskReserve`."""

    def __init__(self, storage: Storage, room: DiskReserve) -> None:
        self._storage = storage
        self._room = room
        self._has_log_volume = False
        with contextlib.suppress(OSError):
            folder = storage.folder.path
            self._has_log_volume = (folder / LOG).stat().st_dev != folder.stat().st_dev

    def measure(self) -> float:
        """Measure the volumes. Return the seconds until the next call: few if one may fill soon."""
        storage = self._storage
        tree = self._storage.tree
        with contextlib.suppress(OSError):  # the previous figures stay
            # `ulimit -v` may limit the tree's file more than its volume does.
            total, free = map(min, volume_bytes(storage.folder.path), storage.map_space())
            self._room.measured(Space(total, free, tree.file.reusable_bytes, tree.unflushed_bytes))
        if self._has_log_volume:
            with contextlib.suppress(OSError):
                total, free = volume_bytes(storage.folder.path / LOG)
                self._room.log_measured(Space(total, free, storage.log.reusable_bytes, 0))
        left = [each.space.free_bytes for each in self._room.volumes if each.space is not None]
        return ROOMY_EVERY_S if min(left, default=0) > ROOMY_BYTES else DISK_EVERY_S


MEMORY_EVERY_S: Final = 3.0
"""One measurement costs about 20 µs."""
WORTH_BYTES: Final = 8 << 20
"""`trim` is tried when the process has grown this much above its smallest size."""
SHARE: Final = 0.001
"""Trimming gets at most this share of the time. In a large fragmented heap it takes 50 ms."""

_STATM: Final = Path("/proc/self/statm")
_PAGE_BYTES: Final = mmap.PAGESIZE
_malloc_trim: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)


def own_bytes() -> int:
    """Return the resident memory of this process, without mapped files."""
    _size, resident, shared, *_ = map(int, _STATM.read_text().split())
    return (resident - shared) * _PAGE_BYTES


def trim() -> None:
    """Have glibc return its free pages."""
    if _malloc_trim is not None:
        _malloc_trim(0)


class MemoryTrimmer:
    """Periodically returns freed memory to the system.

    glibc keeps free memory that lies below a live object, so one small object can pin a hundred
    megabytes of replies. `malloc_trim` returns all free pages. Other allocators need no help.
    """

    def __init__(self) -> None:
        self._least_bytes = sys.maxsize
        self._rests_until = 0.0
        self.trim_if_grown()

    def trim_if_grown(self) -> float:
        """Trim the heap if it has grown enough."""
        try:
            taken = own_bytes()
        except OSError:  # no /proc, or no descriptor is left
            return MEMORY_EVERY_S
        self._least_bytes = min(self._least_bytes, taken)
        begun = monotonic()
        if taken > self._least_bytes + WORTH_BYTES and begun >= self._rests_until:
            trim()
            ended = monotonic()
            self._rests_until = ended + (ended - begun) / SHARE
        return MEMORY_EVERY_S


COLLECT_EVERY_S: Final = 60.0


def collect_young() -> float:
    """Free the reference cycles made since the last call; return the seconds until the next one.

    Python collects only after GARBAGE_OBJECTS more objects. The few cycles that libraries leave
    with each HTTP request would take hours to get there, and look like a leak meanwhile.
    """
    gc.collect(0)
    return COLLECT_EVERY_S


OWN_DESCRIPTORS: Final = 64
"""Descriptors reserved for links, snapshots and the admin address; at most a quarter of all."""


def client_descriptors() -> int:
    """Return the number of open descriptors at which new clients are refused."""
    soft, _ = unix.getrlimit(unix.RLIMIT_NOFILE)
    return sys.maxsize if soft < 0 else soft - min(OWN_DESCRIPTORS, soft // 4)


STARTED_S = time()
"""Close to the start of the process, because a replica imports this module as it starts."""


def process_usage() -> ProcessStats:
    """Measure the process. This takes about 50 µs."""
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
    """Measure the files of the tree and the log."""
    log = data_dir / LOG
    log_bytes = _bytes_below(log)
    counted_twice = 0 if log.is_symlink() else log_bytes  # os.walk follows no links
    if not (history := data_dir / HISTORY).is_symlink():
        counted_twice += _bytes_below(history)
    return DiskUse(tree_bytes=_bytes_below(data_dir) - counted_twice, log_bytes=log_bytes)


def _bytes_below(folder: Path) -> int:
    taken = 0
    for path, folders, files in os.walk(folder):
        folders[:] = [name for name in folders if not name.startswith(".")]  # old data, set aside
        for name in files:
            with contextlib.suppress(OSError):
                taken += os.stat(os.path.join(path, name)).st_blocks * 512  # type: ignore[attr-defined,unused-ignore]
    return taken


def _open_files() -> int:
    with contextlib.suppress(OSError):
        # Newer Linux kernels report the count as the size. Listing thousands is slow.
        if count := os.stat("/proc/self/fd").st_size:
            return count
    try:
        return len(os.listdir("/dev/fd")) - 1
    except OSError:
        return 0
