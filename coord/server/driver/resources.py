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

from coord.base.host import unix
from coord.core.replica.disk_reserve import DiskReserve, Space
from coord.core.replica.measurements import DiskUse, ProcessStats
from coord.server.driver.chores import Submit, run_now
from coord.server.storage.folder import HISTORY
from coord.server.storage.lmdb_environment import LOG, volume_bytes
from coord.server.storage.storage import Storage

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

    def measure(self, submit: Submit = run_now) -> float:
        """Measure the volumes. Return the seconds until the next call: few if one may fill soon."""
        submit(self._ask_volumes, self._report)
        left = [each.space.free_bytes for each in self._room.volumes if each.space is not None]
        return ROOMY_EVERY_S if min(left, default=0) > ROOMY_BYTES else DISK_EVERY_S

    def _ask_volumes(self) -> list[tuple[int, int] | None]:
        """Return the size and the free bytes of both volumes. Network storage can block here."""
        folder = self._storage.folder.path
        return [_volume_of(folder), _volume_of(folder / LOG) if self._has_log_volume else None]

    def _report(self, volumes: list[tuple[int, int] | None]) -> None:
        storage = self._storage
        tree = storage.tree
        of_data, of_log = volumes
        if of_data is not None:
            # `ulimit -v` may limit the tree's file more than its volume does.
            total, free = map(min, of_data, storage.map_space(), strict=True)
            self._room.measured(Space(total, free, tree.file.reusable_bytes, tree.unflushed_bytes))
        if of_log is not None:
            self._room.log_measured(Space(*of_log, storage.log.reusable_bytes, 0))


def _volume_of(folder: Path) -> tuple[int, int] | None:
    try:
        return volume_bytes(folder)
    except OSError:
        return None  # the previous figures stay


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


def work_and_faults() -> tuple[int, int]:
    """Return the process's processor time in ms, and its page faults that have read the disk."""
    used = unix.getrusage(unix.RUSAGE_SELF)
    return round((used.ru_utime + used.ru_stime) * 1000), used.ru_majflt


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
    except OSError, ValueError, IndexError:
        return peak if sys.platform == "darwin" else peak << 10


SIZES_EVERY_S: Final = 4.0


class FileSizes:
    """Keeps a recent `disk_use`, so that admin commands need not wait for the disk."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.latest = disk_use(data_dir)

    def measure(self, submit: Submit) -> float:
        """Measure the files. Return the seconds until the next call."""
        submit(lambda: disk_use(self._data_dir), self._keep)
        return SIZES_EVERY_S

    def _keep(self, use: DiskUse) -> None:
        self.latest = use


def disk_use(data_dir: Path) -> DiskUse:
    """Measure the files of the tree and the log."""
    return DiskUse(tree_bytes=_bytes_below(data_dir), log_bytes=_bytes_below(data_dir / LOG))


def _bytes_below(folder: Path) -> int:
    """Leave out the subfolders of the log and the history, and hidden ones: old data, set aside."""
    taken = 0
    for path, folders, files in os.walk(folder):
        folders[:] = [name for name in folders if name not in (LOG, HISTORY) and name[0] != "."]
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
