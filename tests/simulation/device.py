"""A simulated storage device under real files, which tracks the bytes that a power cut can lose.

The files are in tmpfs, which stands for the page cache. `Devices` intercepts `fsync`, `fdatasync`
and LMDB's flushes, and the device then copies the flushed file or folder: that copy is durable. A
power cut replaces the files by a random state that could have survived. Each page written since the
last flush is kept, lost, or torn between two sectors. Each change of a folder's entries since then
is kept or lost.
"""

import os
import random
import re
import shutil
import stat
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import lmdb
import pytest

from coord.server.storage import lmdb_environment, recovery
from tests.simulation.disk import Crash
from tests.support.systems.stubs import LIKE

MEMORY = Path("/dev/shm")
PAGE = 4096
SECTOR = 512
META_BYTES = 2 * PAGE
"""The size of the two meta pages at the start of an LMDB file, which point to committed states."""

needs_device = pytest.mark.skipif(
    not MEMORY.is_dir() or LIKE in os.environ, reason="the simulated device needs Linux"
)

Names = dict[str, int]
Data = bytes | bytearray
Inodes = dict[int, Data | Names]
"""The content of each file and folder, by inode number."""


class Device:
    """The storage device of one host, mounted at `path`."""

    def __init__(
        self, path: Path, rng: random.Random, counts: Counter[str], cuts: Callable[[], bool]
    ) -> None:
        """Create the device's folder at `path`.

        Each flush calls `cuts`, which returns True to cut the power, or raises OSError for a full
        disk.
        """
        path.mkdir()
        self.path = path
        self.environments: list[lmdb.Environment] = []
        """The LMDB environments that the process has opened. They are closed when it dies."""
        self._rng = rng
        self._counts = counts
        self._cuts = cuts
        self._durable: Inodes = {}
        self._left: Inodes | None = None
        """The files that the next start will find; None while the process is alive."""

    @property
    def is_dead(self) -> bool:
        """Whether the process has died, and the files are not remounted yet."""
        return self._left is not None

    def flush(self, descriptor: int) -> None:
        """Make a file or a folder durable. Raises Crash at a power cut, OSError on a full disk."""
        if self.is_dead:
            return
        if self._cuts():
            self._fail_in_flush(self._cached())
        status = os.fstat(descriptor)
        if stat.S_ISDIR(status.st_mode):
            self._durable[status.st_ino] = {e.name: e.inode() for e in os.scandir(descriptor)}
            return
        copy = self._durable.get(status.st_ino)
        if not isinstance(copy, bytearray) or len(copy) != status.st_size:  # new memory is slow
            copy = self._durable[status.st_ino] = bytearray(status.st_size)
        os.preadv(descriptor, [copy], 0)

    def commit(self, file: Path) -> None:
        """Flush as LMDB's synchronous commit does: the data pages first, then the meta page."""
        inode = file.stat().st_ino
        data = file.read_bytes()
        old_meta = self._durable.get(inode, b"")[:META_BYTES].ljust(META_BYTES, b"\0")
        if self.is_dead:
            return
        for step in (old_meta + data[META_BYTES:], data):
            try:
                is_cut = self._cuts()
            except OSError:  # LMDB does not write the meta page then, and the replica ends
                self._left = self._cached() | {inode: old_meta + data[META_BYTES:]}
                raise
            if is_cut:
                self._fail_in_flush(self._cached() | {inode: step})
            self._durable[inode] = step

    def _fail_in_flush(self, cached: Inodes) -> None:
        self._counts["fault power cut in a flush"] += 1
        self._lose_power(cached)
        raise Crash

    # -------------------------------------------------------------------------- how a process ends

    def die(self, *, loses_power: bool) -> None:
        """Record the process's death.

        Whatever it does to its files after this call is discarded.
        """
        if self.is_dead:
            return
        if loses_power:
            self._lose_power(self._cached())
        else:
            self._left = self._cached()

    def rot(self) -> None:
        """Flush everything, then flip a few bits of one file, or replace one of its pages."""
        rng = self._rng
        files = sorted(self.path.glob("*/*/*"))
        self._left = self._durable = self._cached()
        files = [each for each in files if each.name != "lock.mdb"]
        weights = [1 if each.stat().st_size < PAGE else 5 for each in files]
        inode = rng.choices(files, weights)[0].stat().st_ino
        data = bytearray(self._left[inode])
        used = [found.start() for found in re.finditer(rb"[^\0]{1,16}", data.rstrip(b"\0"))] or [0]
        if rng.random() < 0.3:
            at = rng.choice(used) // PAGE * PAGE
            data[at : at + PAGE] = rng.choice((bytes, rng.randbytes))(len(data[at : at + PAGE]))
        elif data:
            for at in rng.choices(used, k=rng.choice((1, 3, 10))):
                data[at] ^= 1 << rng.randrange(8)
        self._left[inode] = bytes(data)
        self._counts["fault rotten page"] += 1

    def close(self) -> None:
        while self.environments:
            self.environments.pop().close()

    def remount(self) -> None:
        """Replace the files by what the dead process has left."""
        self.close()
        left = self._left
        self._left = None
        root = self.path.stat().st_ino
        shutil.rmtree(self.path)
        moved: dict[int, int] = {}
        _write_out(self.path, root, left, moved)
        self._durable = {
            moved.get(inode, inode): content
            if isinstance(content, Data)
            else {name: moved.get(each, each) for name, each in content.items()}
            for inode, content in self._durable.items()
        }

    def _cached(self) -> Inodes:
        """Return the files and folders as the process sees them, unflushed changes included.

        The content of LMDB's lock files is left out.
        """
        found: Inodes = {}
        folders = [(self.path, self.path.stat().st_ino)]
        for folder, inode in folders:
            entries = list(os.scandir(folder))
            found[inode] = {entry.name: entry.inode() for entry in entries}
            for entry in entries:
                if entry.is_dir():
                    folders.append((Path(entry), entry.inode()))
                elif entry.name != "lock.mdb":  # LMDB recreates this file; it holds process ids
                    found[entry.inode()] = Path(entry).read_bytes()
        return found

    def _lose_power(self, cached: Inodes) -> None:
        self._counts["fault power cut"] += 1
        kept_share = self._rng.choice((0.0, 0.5, 0.9))
        left: Inodes = {}
        inodes = [self.path.stat().st_ino]
        for inode in inodes:
            new = cached.get(inode, self._durable.get(inode))
            if isinstance(new, Data):
                left[inode] = self._pages_left(self._durable.get(inode, b""), new, kept_share)
            elif new is not None:
                left[inode] = self._names_left(self._durable.get(inode, {}), new, kept_share)
                inodes += left[inode].values()
        self._left = self._durable = left

    def _names_left(self, old: Names, new: Names, kept_share: float) -> Names:
        left = {}
        for name in sorted({*old, *new}):
            is_kept = old.get(name) == new.get(name) or self._rng.random() < kept_share
            self._counts["fault name lost"] += not is_kept
            if inode := (new if is_kept else old).get(name):
                left[name] = inode
        return left

    def _pages_left(self, old: bytes, new: bytes, kept_share: float) -> bytes:
        if old == new:
            return new
        rng = self._rng
        left = bytearray(old)
        for at in range(0, len(new), PAGE):
            page = new[at : at + PAGE]
            if old.startswith(page, at) or not (at < len(old) or page.strip(b"\0")):
                continue
            fate = "lost" if rng.random() >= kept_share else rng.choice(("kept",) * 4 + ("torn",))
            self._counts[f"fault page {fate}"] += 1
            if fate != "lost":
                left.extend(bytes(max(0, at + len(page) - len(left))))
                cut = SECTOR * rng.randrange(1, PAGE // SECTOR) if fate == "torn" else 0
                first, end = rng.choice(((0, cut), (cut, PAGE))) if cut else (0, PAGE)
                left[at + first : at + min(end, len(page))] = page[first:end]
        return bytes(left.ljust(len(new), b"\0") if rng.random() < 0.5 else left)


def _write_out(path: Path, inode: int, inodes: Inodes, moved: dict[int, int]) -> None:
    """Write a simulated file or folder to `path`. `moved` maps simulated inodes to real ones."""
    content = inodes.get(inode)
    if content is None:
        return
    if isinstance(content, Data):
        path.write_bytes(content)
    else:
        path.mkdir()
        for name, child in content.items():
            _write_out(path / name, child, inodes, moved)
    moved[inode] = path.stat().st_ino


@contextmanager
def _as_lmdb_error() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise lmdb.DiskError(error.strerror) from None


class WatchedEnvironment:
    """An LMDB environment whose flushes, which happen in C, are reported to a device."""

    def __init__(self, real: lmdb.Environment, device: Device) -> None:
        self._real = real
        self._device = device
        self._file = Path(real.path(), "data.mdb")
        self._is_synchronous = real.flags()["sync"] and real.flags()["metasync"]
        self._newest = real.info()["last_txnid"]
        device.environments.append(real)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def sync(self, is_forced: bool = False) -> None:
        if is_forced or self._is_synchronous:
            with self._file.open("rb") as file, _as_lmdb_error():
                self._device.flush(file.fileno())

    def open_db(self, name: bytes) -> Any:
        database = self._real.open_db(name)
        self.committed()
        return database

    def begin(self, *, write: bool = False) -> Any:
        transaction = self._real.begin(write=write)
        is_watched = write and self._is_synchronous
        return WatchedTransaction(transaction, self) if is_watched else transaction

    def committed(self) -> None:
        """Report a synchronous commit to the device.

        A commit that changed nothing does not flush.
        """
        before = self._newest
        self._newest = self._real.info()["last_txnid"]
        if self._is_synchronous and self._newest != before:
            with _as_lmdb_error():
                self._device.commit(self._file)


class WatchedTransaction:
    """An LMDB write transaction that reports its commit to the simulated device as a flush."""

    def __init__(self, real: lmdb.Transaction, environment: WatchedEnvironment) -> None:
        self._real = real
        self._environment = environment

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def commit(self) -> None:
        self._real.commit()
        self._environment.committed()


class Devices:
    """The simulated devices of one run. Routes `fsync`, `fdatasync` and LMDB's flushes to them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._devices: list[Device] = []
        self._open_lmdb = lmdb.open

    @classmethod
    @contextmanager
    def mounted(cls, replace: Callable[[object, str, object], None]) -> Iterator[Devices]:
        """Yield a `Devices` in a temporary folder, and route flushes to it.

        `replace` is a function like `monkeypatch.setattr`, whose patches the caller must undo.
        """
        with tempfile.TemporaryDirectory(prefix="coord-simulation-", dir=MEMORY) as folder:
            devices = cls(Path(folder).resolve())
            replace(os, "fsync", devices._flush)
            replace(os, "fdatasync", devices._flush)
            replace(lmdb, "open", devices._watch)
            # Use fixed inode numbers: real ones do not follow the seed, and `remount` changes them.
            for module in (lmdb_environment, recovery):
                replace(module, "inodes_of", lambda _folder: b"1 2")
            try:
                yield devices
            finally:
                for device in devices._devices:
                    device.close()

    def add(self, rng: random.Random, counts: Counter[str], cuts: Callable[[], bool]) -> Device:
        self._devices.append(Device(self._folder / str(len(self._devices)), rng, counts, cuts))
        return self._devices[-1]

    def _device_of(self, path: str) -> Device:
        return self._devices[int(path.removeprefix(str(self._folder)).split("/")[1])]

    def _flush(self, descriptor: int) -> None:
        self._device_of(os.readlink(f"/proc/self/fd/{descriptor}")).flush(descriptor)

    def _watch(self, path: str, **options: Any) -> WatchedEnvironment:
        return WatchedEnvironment(self._open_lmdb(path, **options), self._device_of(path))
