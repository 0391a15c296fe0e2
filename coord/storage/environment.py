"""An LMDB environment as coord uses it: how it is opened, how transactions end, how errors read.

Rules

1. The map is a large fixed range of addresses and is never resized. Usually there are 128 TiB. Some
   kernels, as those of small ARM boards, have 512 GiB, and `ulimit -v` may leave less. Then the map
   gets a quarter of the largest range that is free: the process needs addresses for other things,
   and a tree that is being received needs a map beside the present one. The file is sparse and only
   as long as what was written: without `writemap`, which stays off (it would turn a full disk into
   a crash), LMDB never extends the file to the size of the map.
2. A commit that fails is not retried and nothing is written after it: `StorageFailed`.
3. A new file or folder is durable only after an fsync of the folder that holds its name.
4. A file that is shorter than it says, because its end was lost, would end the process with a
   SIGBUS when a page is read that is not there. It is made as long as it says: a page of zeros is
   no page to LMDB, and no value to its checksum.
5. Only this process opens the environment: the data folder is locked (`folder.py`).
6. A file has the format of LMDB 0.9, which `pages.py` reads, whatever the library makes by default.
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

from coord import unix
from coord.storage.device import flush_file
from coord.storage.errors import Damaged, DataFolderError, DiskFull, StorageError, StorageFailed
from coord.storage.pages import MAGIC

if TYPE_CHECKING:
    Database = lmdb._Database  # noqa: SLF001 - its only name
    Transaction = lmdb.Transaction[bytes]
else:  # LMDB's classes cannot be subscripted
    Database = object
    Transaction = lmdb.Transaction

FOLDER_MODE: Final = 0o700
"""Of the folders that are made: what is in them is nobody else's business."""

DATA: Final = "data.mdb"
"""The file in the folder of an environment."""
LOG: Final = "log"
"""The folder of the log's environment, beside those of trees; it may be a volume of its own."""

SHARE: Final = 4
"""A map that does not get what it wants takes this part of what is free."""
MAP_BYTES_MIN: Final = 128 << 20
"""With less, no replica serves for long: the log keeps 16 MiB, and what no flush has taken yet."""

_NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
_NO_ROOM_TEXTS: Final = tuple(os.strerror(code) for code in _NO_ROOM)
_ROOM_BYTES_MIN: Final = 4 << 20
"""With less than this free, any failed write is put down to a full disk."""

_MAGIC_OF_LMDB_1_AT: Final = 24
"""LMDB 0.9 has it at 16."""

_OPEN_FILE: Final = "/proc/self/fd/{}"
"""What leads to an open file, be it without a name."""

_DAMAGE: Final = (
    lmdb.CorruptedError,
    lmdb.PageNotFoundError,
    lmdb.InvalidError,
    lmdb.VersionMismatchError,
    lmdb.CursorFullError,
)


def map_bytes_for(file: Path, wanted: int) -> int:
    """Return how large the map of a file is to be; raises DataFolderError when too little is free.

    wanted: a power of two.
    """
    free = wanted
    while not _is_free(free):
        free //= 2
    if free == wanted:
        return wanted
    file_bytes = file.stat().st_size if file.exists() else 0
    share = free // SHARE
    if file_bytes > share // 2:
        share = free
    if file_bytes > share or share < MAP_BYTES_MIN:
        raise DataFolderError(
            f"The file {file} ({file_bytes >> 20} MiB) does not fit into the addresses that this"
            f" process may use, of which {free >> 20} MiB are free in one piece: see `ulimit -v`."
        )
    return share


def _is_free(size: int) -> bool:
    """Whether so many addresses are free in one piece; nothing is taken."""
    flags = unix.MAP_PRIVATE | unix.MAP_ANONYMOUS
    try:
        mmap.mmap(-1, size, flags=flags, prot=unix.PROT_READ).close()  # type: ignore[call-arg,unused-ignore]
    except (OSError, OverflowError):
        return False
    return True


def refuse_other_formats(file: Path) -> None:
    """Raise DataFolderError for a file of LMDB 1: it is not damaged, but it cannot be read here."""
    with suppress(FileNotFoundError), file.open("rb") as opened:
        opened.seek(_MAGIC_OF_LMDB_1_AT)
        if opened.read(4) == MAGIC.to_bytes(4, sys.byteorder):
            raise DataFolderError(
                f"The file {file} has the format of LMDB 1, and coord reads that of LMDB 0.9."
            )


def _format() -> dict[str, Any]:
    """Return what asks LMDB for rule 6; a library that knows one format has no such argument."""
    choice: dict[str, Any] = {"lib_version": 0} if hasattr(lmdb.Environment, "lib_version") else {}
    try:
        known = lmdb.version(**choice)
    except lmdb.Error:
        known = (1, 0, 0)
    if known[0] > 0:
        raise DataFolderError(
            "The Python package lmdb is built here with LMDB 1 alone, and coord needs LMDB 0.9:"
            " install the package as it is published."
        )
    return choice


def sync_folder(path: Path) -> None:
    """Make the names in a folder durable, where its file system has a way to ask for that."""
    try:
        descriptor = os.open(path, os.O_RDONLY | unix.O_DIRECTORY)
        try:
            flush_file(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno == errno.EINVAL:  # as on some shares: nothing has failed
            return
        raise StorageFailed(f"cannot sync the folder {path}: {error.strerror}") from error


@contextmanager
def whole_file(path: Path, *, is_large: bool = False) -> Iterator[BinaryIO]:
    """Write a file that has its name only when it is whole and durable; only its owner reads it.

    Of a large one nothing is left where its writer is killed, if the file system can do that.
    """
    descriptor, name = (_nameless(path.parent) if is_large else None) or _hidden(path)
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            flush_file(descriptor)
            if name is None:
                name = path.with_name(f".{secrets.token_hex(8)}")
                # Only with `src_dir_fd` does Python follow the link to what has no name.
                os.link(_OPEN_FILE.format(descriptor), name, src_dir_fd=descriptor)
        name.rename(path)
    except BaseException:
        if name is not None:
            name.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)


def _nameless(folder: Path) -> tuple[int, None] | None:
    """Open a new file that has no name, which takes no room once its writer has ended.

    Nobody would look for what is hidden, as large as a backup, and there again each night.
    """
    if not hasattr(os, "O_TMPFILE"):
        return None
    with suppress(OSError):
        descriptor = os.open(folder, os.O_TMPFILE | os.O_WRONLY, 0o600)
        if Path(_OPEN_FILE.format(descriptor)).exists():
            return descriptor, None
        os.close(descriptor)
    return None


def _hidden(path: Path) -> tuple[int, Path]:
    descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    return descriptor, Path(name)


@contextmanager
def new_folder(path: Path) -> Iterator[Path]:
    """Make a folder where there is none; what was made for it goes again if its use fails."""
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
    """Return what a failed write to a folder means to the replica."""
    text = str(error)
    is_full = isinstance(error, lmdb.DiskError | lmdb.MapFullError) or any(
        known in text for known in _NO_ROOM_TEXTS
    )
    # A write that was cut short for lack of room is reported by LMDB as an input/output error.
    if is_full or free_bytes(path) < _ROOM_BYTES_MIN:
        return DiskFull(f"no room for a write in {path}: {text}")
    return StorageFailed(f"a write in {path} failed: {text}")


def volume_bytes(path: Path) -> tuple[int, int]:
    """Return the size of a volume, and what this process may still take of it.

    Some tell no size, as some shares do: then no limit is known.
    """
    status = unix.statvfs(path)
    if not status.f_blocks:
        return sys.maxsize, sys.maxsize
    return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize


def free_bytes(path: Path) -> int:
    """Return how much this process may still take of a volume."""
    try:
        return volume_bytes(path)[1]
    except OSError:
        return _ROOM_BYTES_MIN  # then nothing is known


def _lengthen(file: Path, length: int, length_max: int, damage: type[Damaged]) -> None:
    """Make a file as long as it says that it is (rule 4)."""
    if length > length_max:
        raise damage(f"{file} is damaged: it cannot have {length} bytes")
    try:
        if file.stat().st_size < length:
            os.truncate(file, length)
    except OSError as error:
        raise StorageFailed(f"cannot lengthen {file}: {error.strerror}") from error


class Environment:
    """One LMDB environment and its named databases."""

    def __init__(self, path: Path, environment: lmdb.Environment, damage: type[Damaged]) -> None:
        """Use `open`."""
        self.path = path
        self._damage = damage
        self.is_closed = False
        self._lmdb = environment

    @classmethod
    def open(
        cls, path: Path, *, map_bytes: int, locked: bool, durable: bool, damage: type[Damaged]
    ) -> "Environment":
        """Open an environment, making it when it is not there.

        `locked`: LMDB keeps a table of readers, so a read transaction may live as long as it likes,
        and a write transaction must begin and end in the same thread. Without, any thread may end
        it, but a read transaction survives one commit only.
        `durable`: a commit returns when a power cut cannot undo it; else only after `flush`.
        """
        try:
            path.mkdir(FOLDER_MODE, exist_ok=True)
            map_bytes = map_bytes_for(path / DATA, map_bytes)
            environment = lmdb.open(
                str(path),
                map_size=map_bytes,
                mode=FOLDER_MODE,  # files get it without the right to be executed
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
        except _DAMAGE as error:
            raise damage(f"{path} is damaged: {error}") from error
        except lmdb.Error as error:
            raise failure(error, path) from error
        except OSError as error:
            raise StorageFailed(f"cannot open {path}: {error.strerror}") from error
        opened = cls(path, environment, damage)
        try:
            _lengthen(path / DATA, opened.pages_used * opened.page_bytes, map_bytes, damage)
        except BaseException:
            opened.close()
            raise
        return opened

    def database(self, name: bytes) -> Database:
        """Open a named database; outside of transactions, when the environment is new."""
        with self.failing():
            return self._lmdb.open_db(name)

    def write(self) -> Transaction:
        """Begin the one write transaction."""
        try:
            return self._lmdb.begin(write=True)
        except lmdb.Error as error:
            raise self.failure(error) from error

    def read(self) -> Transaction:
        """Begin a read transaction on what was committed last; what it returns is copied."""
        try:
            return self._lmdb.begin()
        except lmdb.Error as error:
            raise self.failure(error) from error

    def commit(self, transaction: Transaction) -> None:
        """End the write transaction."""
        try:
            transaction.commit()
        except lmdb.Error as error:
            raise self.failure(error) from error

    @contextmanager
    def failing(self) -> Iterator[None]:
        """Turn LMDB's errors into ours, for everything that is not a read."""
        try:
            yield
        except lmdb.Error as error:
            raise self.failure(error) from error

    def failure(self, error: lmdb.Error) -> StorageError:
        """Return what a failed write means to the replica."""
        if isinstance(error, _DAMAGE):
            return self._damage(f"{self.path} is damaged: {error}")
        return failure(error, self.path)

    def flush(self) -> None:
        """Wait once for the device: all that was committed is durable."""
        try:
            self._lmdb.sync(True)  # noqa: FBT003 (positional in older versions)
        except lmdb.Error as error:
            raise self.failure(error) from error

    def sync(self) -> None:
        """Make all that was committed durable, the names in the folder and its own included."""
        self.flush()
        sync_folder(self.path)
        sync_folder(self.path.parent)

    @property
    def pages_used(self) -> int:
        """How many pages the file has, free ones included."""
        return int(self._lmdb.info()["last_pgno"]) + 1

    def reusable_bytes(self, transaction: Transaction, databases: Iterable[Database]) -> int:
        """Bytes of pages that hold nothing: changes go there before the file gets longer."""
        used = sum(
            stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
            for stat in map(transaction.stat, databases)
        )
        return max(0, self.pages_used - used) * self.page_bytes

    @property
    def map_space(self) -> tuple[int, int]:
        """Bytes that the file may have at most, and how many of them are left."""
        info = self._lmdb.info()
        most = int(info["map_size"])
        return most, most - (int(info["last_pgno"]) + 1) * self.page_bytes

    @property
    def page_bytes(self) -> int:
        """Size of a page."""
        return int(self._lmdb.stat()["psize"])

    def close(self) -> None:
        """Let go of the file; read transactions that are open end, no other may be."""
        self.is_closed = True
        self._lmdb.close()
