"""Opens LMDB environments, translates their errors, and creates files durably.

Rules

1. The memory map of a file is a large address range, and is never resized. A process usually has
   128 TiB, but only 512 GiB on small ARM boards, and less under `ulimit -v`. The map then gets a
   quarter of the largest free range, which leaves room for a second tree while a snapshot arrives.
   The file is only as long as what was written. `writemap` stays off: it would turn a full disk
   into a crash.
2. A failed commit raises `StorageFailed`. It is not retried, and nothing is stored after it.
3. A new file or folder is durable only after its parent folder is flushed.
4. A truncated file is extended with zeros to its recorded length, because reading a missing page
   would raise SIGBUS. LMDB rejects a page of zeros, and so do the checksums.
5. Only this process opens the environment: the data folder is locked (`folder.py`).
6. Files have the format of LMDB 0.9, which `lmdb_pages.py` reads, whatever the library's default
   is. That format depends on the host, which must be 64-bit and little-endian.
"""

import errno
import mmap
import os
import secrets
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import lmdb

from coord.base.host import unix
from coord.base.host.files import is_there
from coord.core.replica.disk_reserve import reserve_of
from coord.server.storage.errors import (
    Damaged,
    DataFolderError,
    DiskFull,
    StorageError,
    StorageFailed,
)
from coord.server.storage.flushes import flush_file
from coord.server.storage.lmdb_pages import MAGIC

if TYPE_CHECKING:
    Database = lmdb._Database  # noqa: SLF001 - its only name
    Transaction = lmdb.Transaction[bytes]
else:  # LMDB's classes cannot be subscripted
    Database = object
    Transaction = lmdb.Transaction

FOLDER_MODE: Final = 0o700
"""The mode of new folders: only the owner may read the data."""

DATA: Final = "data.mdb"
LOG: Final = "log"
"""The log's folder within the data folder; it may be a separate volume."""

SHARE: Final = 4
"""If address space is short, a map takes the largest free range divided by this."""
MAP_BYTES_MIN: Final = 128 << 20
"""The smallest usable map: the log keeps 16 MiB, plus all entries since the last checkpoint."""

_NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
_NO_ROOM_TEXTS: Final = tuple(os.strerror(code) for code in _NO_ROOM)
_ROOM_BYTES_MIN: Final = 4 << 20
"""With less than this free, any failed write counts as a full disk."""

_MAGIC_OF_LMDB_1_AT: Final = 24
"""The offset of the magic number in a file of LMDB 1. In LMDB 0.9 it is 16."""

_OPEN_FILE: Final = "/proc/self/fd/{}"
"""The path of an open file, even one without a name."""

_DAMAGE: Final = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CursorFullError,
)


def map_bytes_for(file: Path, wanted: int) -> int:
    """Return a file's map size, at most the power of two `wanted`; raises DataFolderError."""
    free = wanted
    while free and not _is_free(free):
        free //= 2
    if free == wanted:
        return wanted
    file_bytes = file.stat().st_size if is_there(file) else 0
    share = free // SHARE
    if file_bytes > share // 2:
        share = free
    if file_bytes > share or share < MAP_BYTES_MIN:
        raise DataFolderError(
            f"The file {file} ({file_bytes >> 20} MiB) does not fit into this process's address"
            f" space, of which {free >> 20} MiB are free in one piece: raise `ulimit -v`."
        )
    return share


def _is_free(size: int) -> bool:
    flags = unix.MAP_PRIVATE | unix.MAP_ANONYMOUS
    try:
        mmap.mmap(-1, size, flags=flags, prot=unix.PROT_READ).close()  # type: ignore[call-arg,unused-ignore]
    except OSError, OverflowError:
        return False
    return True


def refuse_other_hosts() -> None:
    """Raise DataFolderError on a host whose files `lmdb_pages.py` would call damaged (rule 6)."""
    is_narrow = sys.maxsize < 1 << 32
    if is_narrow or sys.byteorder != "little":
        raise DataFolderError(
            f"This Python is {'32-bit' if is_narrow else 'big-endian'}, and coord stores data only"
            " with a 64-bit, little-endian one, as on x86-64 and arm64: run the replica there."
            " Clients work here."
        )


def refuse_other_formats(file: Path) -> None:
    """Raise DataFolderError for a file of LMDB 1, which must not be mistaken for damage."""
    with suppress(FileNotFoundError), file.open("rb") as opened:
        opened.seek(_MAGIC_OF_LMDB_1_AT)
        if opened.read(4) == MAGIC.to_bytes(4, sys.byteorder):
            raise DataFolderError(
                f"The file {file} has the format of LMDB 1, but coord reads only that of LMDB 0.9."
                " Restore a backup, or start with an empty data folder while the other replicas"
                " serve."
            )


def _format() -> dict[str, Any]:
    """Return the arguments that select LMDB 0.9."""
    choice: dict[str, Any] = {"lib_version": 0}
    try:
        known = lmdb.version(**choice)
    except lmdb.Error:
        known = (1, 0, 0)
    if known[0] > 0:
        raise DataFolderError(
            "The installed Python package lmdb was built with LMDB 1 only, but coord needs LMDB"
            " 0.9: install lmdb again from its published wheel."
        )
    return choice


def sync_folder(path: Path) -> None:
    """Flush a folder, if its file system supports that."""
    try:
        descriptor = os.open(path, os.O_RDONLY | unix.O_DIRECTORY)
        try:
            flush_file(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno == errno.EINVAL:  # not supported, as on some shares
            return
        raise_if_full(error, path)
        raise StorageFailed(
            f"cannot flush the folder {path} to disk: {error.strerror}; check the disk"
        ) from error


@contextmanager
def whole_file(path: Path, *, is_large: bool = False) -> Iterator[BinaryIO]:
    """Write a file that gets its name only when it is complete and durable; mode 600.

    With `is_large`, a killed writer leaves no temporary file, if the file system supports that.
    """
    descriptor, name = (_nameless(path.parent) if is_large else None) or _hidden(path)
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            flush_file(descriptor)
            if name is None:
                name = path.with_name(f".{secrets.token_hex(8)}")
                # Python follows the link to a nameless file only if `src_dir_fd` is given.
                os.link(_OPEN_FILE.format(descriptor), name, src_dir_fd=descriptor)
        name.rename(path)
    except BaseException:
        if name is not None:
            name.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)


def _nameless(folder: Path) -> tuple[int, None] | None:
    """Open a file without a name, which vanishes with its writer; None if that is unsupported.

    A nightly backup that is killed would otherwise leave hidden files until the disk is full.
    """
    if sys.platform != "linux" or not hasattr(os, "O_DIRECTORY"):
        return None
    # Some Python builds lack os.O_TMPFILE, so fall back to its usual Linux value. On the few
    # architectures with another value, `open` fails and this function returns None.
    nameless = getattr(os, "O_TMPFILE", 0o20000000 | os.O_DIRECTORY)
    with suppress(OSError):
        descriptor = os.open(folder, nameless | os.O_WRONLY, 0o600)
        if Path(_OPEN_FILE.format(descriptor)).exists():
            return descriptor, None
        os.close(descriptor)
    return None


def _hidden(path: Path) -> tuple[int, Path]:
    descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    return descriptor, Path(name)


@contextmanager
def new_folder(path: Path) -> Iterator[Path]:
    """Create a folder and its parents if needed; remove the new ones if the block raises."""
    made = [each for each in (path, *path.parents) if not each.exists()]
    try:
        path.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        yield path
    except BaseException:
        for each in made:
            with suppress(OSError):  # somebody else uses it
                each.rmdir()
        raise


def failure(error: lmdb.Error | OSError, path: Path) -> StorageFailed:
    """Translate a failed write into DiskFull or StorageFailed."""
    text = str(error)
    if isinstance(error, lmdb.MapFullError) or os.strerror(errno.EFBIG) in text:
        return DiskFull(f"no room for a write in {path}: {text}; raise `ulimit -f` or `ulimit -v`")
    is_full = isinstance(error, lmdb.DiskError) or any(known in text for known in _NO_ROOM_TEXTS)
    if is_full or free_bytes(path) < _ROOM_BYTES_MIN:
        return _no_room(text, path)
    return StorageFailed(f"a write in {path} failed: {text}; check the disk")


def _no_room(reason: object, path: Path, kind: type[DiskFull] = DiskFull) -> DiskFull:
    return kind(f"no room for a write in {path}: {reason}; free some space on that disk", path)


def raise_if_full(error: OSError, path: Path, kind: type[DiskFull] = DiskFull) -> None:
    """Raise DiskFull if a write to `path` has failed because its volume or its quota is full."""
    if error.errno in _NO_ROOM:
        raise _no_room(error.strerror, path, kind) from error


def create_folder(path: Path) -> None:
    """Create the folder of a new environment; raises DiskFull or OSError."""
    try:
        path.mkdir(FOLDER_MODE)
    except OSError as error:
        raise_if_full(error, path)
        raise


@contextmanager
def reading(part: str, damage: type[Damaged]) -> Iterator[None]:
    """Turn LMDB's errors during a read into damage. Hot paths use `try` instead."""
    try:
        yield
    except lmdb.Error as error:
        raise damage(f"the {part} is damaged on disk: {error}; check the disk") from error


def volume_bytes(path: Path) -> tuple[int, int]:
    """Return a volume's size and the bytes available; unlimited if it reports no size."""
    status = unix.statvfs(path)
    if not status.f_blocks:
        return sys.maxsize, sys.maxsize
    return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize


def free_bytes(path: Path) -> int:
    """Return the bytes available on a volume."""
    try:
        return volume_bytes(path)[1]
    except OSError:
        return _ROOM_BYTES_MIN  # unknown: do not claim that the disk is full


def is_below_reserve(path: Path) -> bool:
    """Tell whether less than a replica's reserve is free on a volume; False if that is unknown."""
    try:
        total, free = volume_bytes(path)
    except OSError:
        return False
    return free < reserve_of(total)


def trial_write_errno(folder: Path) -> int | None:
    """Return why a trial write fails, or None. Free space does not show a used-up quota."""
    try:
        with tempfile.TemporaryFile(prefix=".", dir=folder) as trial:
            trial.write(os.urandom(_ROOM_BYTES_MIN))
    except OSError as error:
        return error.errno
    return None


def inodes_of(folder: Path) -> bytes:
    """Tell an environment from its copies. One inode alone could recur on another volume."""
    return b"%d %d" % (folder.stat().st_ino, (folder / DATA).stat().st_ino)


def _allocate_lock_file(folder: Path) -> None:
    """LMDB would create it without blocks, and write through a map: SIGBUS on a full volume."""
    file = folder / "lock.mdb"
    if not is_there(file) or not file.stat().st_size:
        file.touch(0o600)
        file.write_bytes(bytes(mmap.PAGESIZE))


class Environment:
    """One LMDB environment and its named databases."""

    def __init__(
        self, path: Path, *, map_bytes: int, locked: bool, durable: bool, damage: type[Damaged]
    ) -> None:
        """Open or create an environment.

        With `locked`, LMDB tracks readers: a read transaction may live for any time, and a write
        transaction must end in the thread that began it. Without, any thread may end it, but a read
        transaction survives only one commit. With `durable`, each commit flushes.
        """
        self.path = path
        self._damage = damage
        self.is_closed = False
        try:
            path.mkdir(FOLDER_MODE, exist_ok=True)
            map_bytes = map_bytes_for(path / DATA, map_bytes)
            if locked:
                _allocate_lock_file(path)
            self._lmdb: lmdb.Environment = lmdb.open(
                str(path),
                map_size=map_bytes,
                mode=FOLDER_MODE,  # files get it without the execute bit
                max_dbs=8,
                max_readers=256,
                max_spare_txns=2,
                lock=locked,
                sync=durable,
                metasync=durable,
                writemap=False,
                meminit=True,
                **_format(),
            )
            self.inodes = inodes_of(path)
        except lmdb.Error as error:
            raise self.failure(error) from error
        except OSError as error:
            raise_if_full(error, path)
            raise StorageFailed(
                f"cannot open {path}: {error.strerror}; check the disk and the permissions"
            ) from error
        self.page_bytes = int(self._lmdb.stat()["psize"])
        try:
            self._lengthen(map_bytes)
        except BaseException:
            self.close()
            raise

    def _lengthen(self, length_max: int) -> None:
        file = self.path / DATA
        length = self.pages_used * self.page_bytes
        if length > length_max:
            raise self._damage(
                f"{file} is damaged: its header claims an impossible size of {length} bytes; check"
                " the disk"
            )
        try:
            if file.stat().st_size < length:
                os.truncate(file, length)
        except OSError as error:
            raise_if_full(error, self.path)
            raise StorageFailed(
                f"cannot extend {file}: {error.strerror}; check the disk and its free space"
            ) from error

    def database(self, name: bytes) -> Database:
        """Open or create a named database. No write transaction may be open."""
        with self.failing():
            return self._lmdb.open_db(name)

    def write(self) -> Transaction:
        """Begin the one write transaction."""
        try:
            return self._lmdb.begin(write=True)
        except lmdb.Error as error:
            raise self.failure(error) from error

    def read(self) -> Transaction:
        """Begin a read transaction, which returns copies of the values."""
        try:
            return self._lmdb.begin()
        except lmdb.Error as error:
            raise self.failure(error) from error

    def commit(self, transaction: Transaction) -> None:
        """End the write transaction.

        LMDB reports a short write as an I/O error. The free space afterwards may not show that the
        volume was full, because the program that filled it may have deleted its file by then.
        """
        was_short = is_below_reserve(self.path)
        try:
            transaction.commit()
        except lmdb.Error as error:
            if os.strerror(errno.EIO) in str(error) and (
                was_short or is_below_reserve(self.path) or trial_write_errno(self.path) in _NO_ROOM
            ):
                raise _no_room(f"{error}, on a nearly full volume or quota", self.path) from error
            raise self.failure(error) from error

    @contextmanager
    def failing(self) -> Iterator[None]:
        """Translate LMDB's errors with `failure`."""
        try:
            yield
        except lmdb.Error as error:
            raise self.failure(error) from error

    def failure(self, error: lmdb.Error) -> StorageError:
        """Translate LMDB's error during a write into damage or StorageFailed."""
        if isinstance(error, _DAMAGE):
            return self._damage(f"{self.path} is damaged: {error}; check the disk")
        return failure(error, self.path)

    def flush(self) -> None:
        """Flush all commits."""
        try:
            self._lmdb.sync(True)  # noqa: FBT003
        except lmdb.Error as error:
            raise self.failure(error) from error

    def sync(self) -> None:
        """Flush all commits, the environment's folder and that folder's parent."""
        self.flush()
        sync_folder(self.path)
        sync_folder(self.path.parent)

    @property
    def pages_used(self) -> int:
        """How many pages the file has, free ones included."""
        return int(self._lmdb.info()["last_pgno"]) + 1

    def reusable_bytes(self, transaction: Transaction, databases: Iterable[Database]) -> int:
        """Return the bytes of free pages, which LMDB uses before it extends the file."""
        return max(0, self.pages_used * self.page_bytes - self.used_bytes(transaction, databases))

    def used_bytes(self, transaction: Transaction, databases: Iterable[Database]) -> int:
        """Return the bytes of the pages that these databases use."""
        return self.page_bytes * sum(
            stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
            for stat in map(transaction.stat, databases)
        )

    @property
    def map_space(self) -> tuple[int, int]:
        """The file's size limit, and how many bytes of it are left."""
        most = int(self._lmdb.info()["map_size"])
        return most, most - self.pages_used * self.page_bytes

    def close(self) -> None:
        """Close the file and its read transactions. No write transaction may be open."""
        self.is_closed = True
        self._lmdb.close()
