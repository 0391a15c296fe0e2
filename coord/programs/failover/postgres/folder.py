"""The files in and beside a data folder.

The sidecar usually runs as root, and the folder belongs to the server's user. So no link is
followed, and each new file gets the folder's owner.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import BinaryIO, Final

from coord.base.frozen import frozen
from coord.base.host import unix
from coord.programs.failover.driver import StepError
from coord.server.storage.flushes import flush_file

STANDBY: Final = "standby.signal"
PROMOTING: Final = "coord.promoting"
"""The server may finish a promotion whose step was cancelled. 0.19's script has this file too."""
REWOUND: Final = "coord.rewound"
"""The copy has not answered since its rewind. The file holds the newest mark of its source."""
OWN_NAME: Final = "coord.name"
"""The user's `application_name` for this copy."""
SETTINGS: Final = "postgresql.auto.conf"
_DATABASE: Final = re.compile(r"base|global|pg_.*")
_HARMLESS: Final = b"A rewind is being prepared, and has changed nothing yet.\n"
_HARMFUL: Final = b"A rewind has begun. If it does not end, this copy must be rebuilt.\n"


class Rewind(Enum):
    """What the file beside the data folder says."""

    NONE = auto()
    RUNNING = auto()
    CUT_OFF = auto()


@frozen
class Folder:
    """A data folder. Its methods raise StepError."""

    path: Path

    def beside(self, suffix: str) -> Path:
        """Return a path that neither a rewind nor a base backup touches."""
        return self.path.with_name(f"{self.path.name}.{suffix}")

    def has(self, name: str) -> bool:
        """Whether the file is there."""
        return os.path.lexists(self.path / name)

    def read(self, name: str | Path) -> bytes:
        """Return a file's content; nothing if it cannot be read."""
        with suppress(OSError), open(self.path / name, "rb", opener=_without_links) as file:
            return file.read()
        return b""

    def write(self, name: str | Path, content: bytes = b"", mode: int | None = None) -> None:
        """Replace a file, durably."""
        path = self.path / name
        with _explained(path), self._draft(path, content) as (draft, file):
            if mode is not None:
                os.chmod(file.fileno(), mode)
            draft.replace(path)
            _flush(path.parent)

    def make_folder(self, name: str | Path) -> None:
        """Create a folder in the data folder, unless it is there."""
        path = self.path / name
        with _explained(path), suppress(FileExistsError):
            owner = self.path.stat()
            path.mkdir(owner.st_mode & 0o750)
            if unix.geteuid() == 0:
                unix.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
            _flush(path.parent)

    def users_entries(self) -> Iterator[tuple[Path, os.stat_result]]:
        """Yield the relative path and the status of all but the database's own subfolders."""
        for folder, subfolders, names in self.path.walk():
            if folder == self.path:
                subfolders[:] = (each for each in subfolders if not _DATABASE.fullmatch(each))
            for path in map(folder.joinpath, subfolders + names):
                with suppress(FileNotFoundError):
                    yield path.relative_to(self.path), path.lstat()

    def remove(self, *names: str | Path) -> None:
        """Remove files if they are there."""
        for path in (self.path / name for name in names):
            with _explained(path), suppress(FileNotFoundError):
                path.unlink()
                _flush(path.parent)

    def setting(self, name: str) -> str | None:
        """Return the value that `store_settings` or ALTER SYSTEM has stored."""
        text = self.read(SETTINGS).decode(errors="replace")
        values = re.findall(rf"^{name} = '(.*)'$", text, re.MULTILINE)
        return re.sub(r"([\\'])\1", r"\1", values[-1]) if values else None

    def store_settings(self, settings: Mapping[str, str | None]) -> None:
        """Do what ALTER SYSTEM does, for a server that takes no statements. None resets."""
        lines = self.read(SETTINGS).splitlines()
        names = {name.encode() for name in settings}
        lines = [each for each in lines if each.partition(b"=")[0].strip() not in names]
        lines += (_line(name, value) for name, value in settings.items() if value is not None)
        self.write(SETTINGS, b"".join(each + b"\n" for each in lines))

    def stamp(self) -> int | None:
        """Return a number that any write to the data changes; None if not all can be seen."""
        errors, total = list[OSError](), 0
        with suppress(OSError):  # tablespaces and the WAL may lie behind links
            for folder, _, names in self.path.walk(on_error=errors.append, follow_symlinks=True):
                total += hash(folder)
                for path in map(folder.joinpath, names):
                    status = path.lstat()
                    total += hash((path, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
            return None if errors else total
        return None

    def rewind(self) -> Rewind:
        """Rule 17: return the state of the last rewind. One that changed nothing is forgotten."""
        path = self.beside("rewinding")
        with (
            _explained(path),
            suppress(FileNotFoundError, NotADirectoryError),
            open(path, "rb", opener=_without_links) as file,
        ):
            try:
                unix.flock(file, unix.LOCK_EX | unix.LOCK_NB)
            except BlockingIOError:
                return Rewind.RUNNING
            if not os.path.samestat(os.fstat(file.fileno()), path.lstat()):
                return Rewind.RUNNING
            if file.read() != _HARMLESS:
                return Rewind.CUT_OFF
            path.unlink()
        return Rewind.NONE

    @contextmanager
    def rewinding(self) -> Iterator[BinaryIO]:
        """Create and lock the file that keeps the copy out. It stays until `end_rewind`."""
        path = self.beside("rewinding")
        with _explained(path), self._draft(path, _HARMLESS) as (draft, file):
            unix.flock(file, unix.LOCK_EX)
            path.hardlink_to(draft)  # unlike a rename, this fails beside another rewind
            draft.unlink()
            yield file

    def pass_point_of_no_return(self, file: BinaryIO) -> None:
        """Note in the file of `rewinding` that the copy is ruined unless the rewind ends."""
        with _explained(self.beside("rewinding")):
            file.seek(0)
            file.write(_HARMFUL)
            flush_file(file.fileno())
            _flush(self.path.parent)

    def end_rewind(self) -> None:
        """Let the copy start, vote and follow again."""
        self.remove(self.beside("rewinding"))

    @contextmanager
    def _draft(self, path: Path, content: bytes) -> Iterator[tuple[Path, BinaryIO]]:
        owner, draft = self.path.stat(), path.with_name(f"{path.name}.{os.getpid()}.tmp")
        draft.unlink(missing_ok=True)
        try:
            with open(draft, "xb", buffering=0, opener=_without_links) as file:
                if unix.geteuid() == 0:
                    unix.chown(file.fileno(), owner.st_uid, owner.st_gid)
                # A base backup may be taken by a member of the folder's group.
                os.chmod(
                    file.fileno(), owner.st_mode & 0o640 if path.parent == self.path else 0o600
                )
                if file.write(content) != len(content):
                    raise OSError(0, "the disk is full")
                flush_file(file.fileno())
                yield draft, file
        finally:
            draft.unlink(missing_ok=True)


def _line(name: str, value: str) -> bytes:
    escaped = value.replace("\\", "\\\\").replace("'", "''")
    return f"{name} = '{escaped}'".encode()


def _without_links(path: str, flags: int) -> int:
    return os.open(path, flags | unix.O_NOFOLLOW, 0o600)


def _flush(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        flush_file(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def _explained(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StepError(f"{error.filename or path} cannot be used: {error.strerror}") from None
