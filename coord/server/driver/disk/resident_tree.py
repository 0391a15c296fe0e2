"""Keeps a large tree in the kernel's cache, or warns that the tree does not fit into memory.

The loop waits for the disk whenever LMDB touches an evicted page. All replicas apply the same
writes, so a few thousand writes to such pages stop them all for seconds. A thread therefore passes
over the tree's file from time to time, which makes the kernel read back what it has evicted.

A pass sends the file to /dev/null. Unlike LMDB or a memory map, `sendfile` waits without the GIL,
and copies nothing. `posix_fadvise` would take the GIL from the loop after every 128 KiB, and would
not wait for a slow disk, so its reads would pile up ahead of the log's flushes.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from time import monotonic
from typing import Final

from coord.base.host import unix
from coord.base.host.memory import Memory, measure_memory
from coord.core.status.event_log import Level, Line
from coord.server.driver.chores import Submit, run_now
from coord.server.storage.lmdb_environment import DATA
from coord.server.storage.storage import Storage

MIB: Final = 1 << 20
SMALL_BYTES: Final = 32 * MIB
"""A cloud volume reads such a tree in half a second, which causes no election."""
LOOK_EVERY_S: Final = 5.0
STEP_BYTES: Final = MIB
BYTES_PER_S: Final = 32 * MIB
"""A quarter of what a common cloud volume reads."""
CACHED_STEP_S: Final = 0.002
"""A slower step may have read from a file system that does not count its reads."""
HEADROOM: Final = 1.1
"""A pass needs this multiple of the file's size available, since other files need the cache too."""
AMPLE_ROOM: Final = 1.3
"""Only this multiple ends a lack of room, so that memory which wavers does not fill the log."""
CHECK_EVERY_BYTES: Final = 8 * MIB
"""A pass measures the memory again after reading this much. That takes about 1 ms."""
EVICTED_SHARE: Final = 1 / 16
"""A file counts as evicted if a pass had to read more than this share of it."""
RESTS_S: Final = (30, 30, 120, 480, 900)
"""The time until the next pass, by how many passes in a row have found the file evicted."""
NO_ROOM: Final = (
    "evicted pages of the tree are not read back while its file, with its free pages, exceeds the"
    ' available memory. Free some memory, or compact the file: see "The disk is nearly full" in'
    " docs/operating/failures.md"
)


def read_step(descriptor: int, sink: int, offset: int) -> tuple[int, float]:
    """Bring a piece of a file into the cache. Return the bytes from the disk, and the seconds."""
    blocks, begun = _blocks_read(), monotonic()
    os.sendfile(sink, descriptor, offset, STEP_BYTES)  # type: ignore[attr-defined,unused-ignore]
    return (_blocks_read() - blocks) * 512, monotonic() - begun


def _blocks_read() -> int:
    rusage_thread = 1  # only Linux has it, and no other system reports available memory
    blocks: int = unix.getrusage(rusage_thread).ru_inblock
    return blocks


class ReadBack:
    """Passes over a file, and sets the pace of the passes."""

    def __init__(
        self,
        memory: Callable[[], Memory],
        read: Callable[[int, int, int], tuple[int, float]] = read_step,
    ) -> None:
        self._memory = memory
        self._read = read
        self._evictions = 0

    def one_pass(self, path: Path) -> Iterator[float]:
        """Read the file. Yield the seconds of each rest, and last those until the next pass."""
        # LMDB's POSIX locks are on its lock file, so closing this file releases none. A failure is
        # left to the parts of the replica that depend on the file.
        with suppress(OSError), path.open("rb", 0) as file, open(os.devnull, "wb", 0) as sink:
            yield from self._steps(file.fileno(), sink.fileno())
        yield RESTS_S[min(self._evictions, len(RESTS_S) - 1)]

    def _steps(self, descriptor: int, sink: int) -> Iterator[float]:
        if not self._may_read(descriptor):
            return
        size = os.fstat(descriptor).st_size
        missing_bytes = checked_bytes = 0
        for offset in range(0, size, STEP_BYTES):
            read_bytes, took_s = self._read(descriptor, sink, offset)
            missing_bytes += read_bytes
            if read_bytes or took_s > CACHED_STEP_S:
                # A slow disk keeps at least half of its time for the log.
                yield max(read_bytes / BYTES_PER_S - took_s, took_s)
            if missing_bytes >= checked_bytes + CHECK_EVERY_BYTES:
                checked_bytes = missing_bytes
                if not self._may_read(descriptor):
                    self._evictions += 1
                    return
        self._evictions = self._evictions + 1 if missing_bytes > size * EVICTED_SHARE else 0

    def _may_read(self, descriptor: int) -> bool:
        """Whether no snapshot has replaced the file, and the cache has room for all of it.

        Only LMDB knows which pages are free, so they count here. With less room, the end of the
        file would evict its beginning.
        """
        file = os.fstat(descriptor)
        return file.st_nlink > 0 and file.st_size * HEADROOM <= self._memory().available_bytes


class ResidentTree:
    """Compares the tree with the memory, and runs the thread while a large tree fits."""

    def __init__(
        self,
        storage: Storage,
        tell: Callable[[Line], None],
        memory: Callable[[], Memory] = measure_memory,
    ) -> None:
        self._storage = storage
        self._tell = tell
        self._memory = memory
        self._kept: Path | None = None
        self._stopped = Event()
        self._lacks_room = False
        self.warning = ""

    @property
    def used_bytes(self) -> int:
        """The size of the tree's pages in use, as of the last checkpoint."""
        return self._storage.tree.file.used_bytes

    def look(self, submit: Submit = run_now) -> float:
        """Follow changes of the tree and of the limits. Return the seconds until the next call."""
        if self.used_bytes > SMALL_BYTES:
            submit(self._measure, self._compare)
        elif self._kept is not None or self.warning:
            self.stop()
            self._set_warning("")
        return LOOK_EVERY_S

    def stop(self) -> None:
        """Tell the thread to end. Do not wait for it, because its disk may hang."""
        self._kept = None
        self._stopped.set()

    def _measure(self) -> Memory | None:
        try:
            return self._memory()
        except OSError:
            return None  # the previous verdict stays

    def _compare(self, memory: Memory | None) -> None:
        if memory is None:
            return
        file = self._storage.tree.file
        self._set_warning(_shortage(file.used_bytes, memory))
        if self.warning or not memory.tells_available:
            self.stop()
            return
        if (path := file.environment.path / DATA) != self._kept:
            self._start(path)
        self._log_lack_of_room(file.used_bytes + file.reusable_bytes, memory)

    def _log_lack_of_room(self, file_bytes: int, memory: Memory) -> None:
        if memory.available_bytes >= file_bytes * AMPLE_ROOM:
            self._lacks_room = False
        elif memory.available_bytes < file_bytes * HEADROOM and not self._lacks_room:
            self._lacks_room = True
            self._tell(Line(Level.INFO, NO_ROOM))

    def _set_warning(self, warning: str) -> None:
        if warning and not self.warning:
            self._tell(Line(Level.WARNING, warning))
        elif self.warning and not warning:
            self._tell(Line(Level.INFO, "the tree fits in memory again"))
        self.warning = warning

    def _start(self, path: Path) -> None:
        self.stop()
        self._stopped = Event()
        arguments = ReadBack(self._memory), path, self._stopped
        with suppress(RuntimeError):  # at a limit on threads, the next look tries again
            Thread(target=_keep, args=arguments, name="tree reader", daemon=True).start()
            self._kept = path


def _keep(reader: ReadBack, path: Path, stopped: Event) -> None:
    while True:
        for rest_s in reader.one_pass(path):
            if stopped.wait(rest_s):
                return


def _shortage(tree_bytes: int, memory: Memory) -> str:
    """Return the warning for a tree that takes more than half of the memory; else ""."""
    if 2 * tree_bytes <= memory.total_bytes:
        return ""
    tree_mib = -(-tree_bytes // MIB)
    bound = "this replica's cgroup allows" if memory.is_cgroup else "this host has"
    remedy = "Raise the memory limit" if memory.is_cgroup else "Add memory"
    return (
        f"the tree of {tree_mib} MiB needs {2 * tree_mib} MiB of memory, but {bound} only"
        f" {memory.total_bytes // MIB} MiB. Requests for many znodes may wait for the disk long"
        f" enough to cost clients their locks. {remedy}, or delete znodes, a few at a time"
    )
