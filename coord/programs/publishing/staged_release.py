"""Writes the directory of one release for `coord config fetch --follow`, and flushes it.

To create, flush and later delete a file costs several times as much as to move it. So a release
takes its unchanged files from the *spare*, the directory of a release that has expired.

1. Two releases never share a file, as they would with hard links. An edit of one release, also by
   the check, changes no other.
2. The directories are always new. A program that keeps an expired one open sees it become empty.
3. A file is taken only if it cannot be told from a new one. It has the right bytes, owner and
   permissions, has no other name, and no process has it open. Only Linux can tell the last.
4. A file that was taken is flushed only if somebody has written to it since its last flush.
"""

import os
import signal
import stat
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.base.host import unix
from coord.programs.publishing.folder import create_like, inherit

SECRET_MODE: Final = 0o600
"""The permissions of a new file whose znode not everybody may read."""
CAN_TAKE: Final = sys.platform == "linux"
"""See rule 3."""
_PLAIN_FILE: Final = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)
"""With these flags, `open` neither follows a link nor waits for a pipe."""
Files = Mapping[str, bytes | None]
"""The files of a release by relative path, parents first; None for a directory. "." is the top."""


class Spare(NamedTuple):
    """The directory of an expired release."""

    folder: Path
    flushed_ns: int
    """The newest time of modification among its files when they were flushed; 0 if unknown."""


class Permissions(NamedTuple):
    """What a file inherits from its predecessor."""

    user: int
    group: int
    mode: int
    """With the type of the file."""
    attributes: dict[str, bytes]
    """The extended ones, such as POSIX ACLs and labels."""


class StagedRelease:
    """A new directory, whose files inherit from those in `current`. Methods raise OSError."""

    def __init__(self, folder: Path, current: Path, mode: int | None) -> None:
        """`mode` sets the permissions of all files. With None, each keeps its previous mode."""
        self.folder = folder
        # Strings, and no link on the way: both count with thousands of files.
        self._new, self._current = str(folder), os.path.realpath(current)
        self._mode = mode
        self._taken: set[str] = set()
        self._flushed: set[tuple[int, int, int]] = set()
        """The `_version` of each file that was durable when it was taken."""
        self.newest_ns = 0
        """The newest time of modification that `unflushed` has seen."""

    def make_directories(self, files: Files) -> None:
        """Create the directory, and those in it."""
        for name, data in files.items():
            if data is None:
                (self.folder / name).mkdir()
                inherit(self.folder / name, Path(self._current, name))
                open_to_owner(self.folder / name)

    def take_files(self, files: Files, spare: Spare) -> None:
        """Move the files that rule 3 allows out of the spare."""
        source, alike = str(spare.folder), self._directories_like(spare.folder, files)
        # No write can give a file this time, so a write shows even within one tick of the clock.
        stamp_ns = self.folder.stat().st_mtime_ns - 1
        for name, data in files.items():
            if data is None or (name.rpartition("/")[0] or ".") not in alike:
                continue
            old, new = f"{source}/{name}", f"{self._new}/{name}"
            try:
                os.rename(old, new)  # first, so that nobody opens it there after the test
            except OSError:
                continue
            with suppress(OSError):
                self._adopt(name, data, spare.flushed_ns, stamp_ns)
            if name not in self._taken:
                os.rename(new, old)

    def _directories_like(self, spare: Path, files: Files) -> set[str]:
        """Return those that the spare has too. A link is none, and a default ACL must be equal."""
        alike = set[str]()
        for name, data in files.items():
            if data is None and (name == "." or (name.rpartition("/")[0] or ".") in alike):
                with suppress(OSError):
                    old, new = (_permissions_of(str(each / name)) for each in (spare, self.folder))
                    if old == new:
                        alike.add(name)
        return alike

    def _adopt(self, name: str, data: bytes, flushed_ns: int, stamp_ns: int) -> None:
        """Count a file as taken if rule 3 allows it, and give it the time of a new one."""
        wanted = self._inherited(name)
        descriptor = os.open(f"{self._new}/{name}", os.O_RDONLY | _PLAIN_FILE)
        try:
            found = os.fstat(descriptor)
            if found.st_nlink > 1 or _permissions(descriptor, found) != wanted:
                return
            _require_sole_user(descriptor)
            if found.st_size != len(data) or os.read(descriptor, len(data) + 1) != data:
                return
            os.utime(descriptor, ns=(stamp_ns, stamp_ns))
            stamped = os.fstat(descriptor)
            if found.st_mtime_ns <= flushed_ns and stamped.st_mtime_ns == stamp_ns:
                self._flushed.add(_version(stamped))
            self._taken.add(name)
        finally:
            os.close(descriptor)

    def _inherited(self, name: str) -> Permissions | None:
        """Return the permissions for a file; None unless its predecessor is a plain file."""
        with suppress(OSError):
            old = _permissions_of(f"{self._current}/{name}")
            if stat.S_ISREG(old.mode):
                return old if self._mode is None else old._replace(mode=stat.S_IFREG | self._mode)
        return None

    def write_files(self, files: Files, secrets: Collection[str]) -> None:
        """Write the files that were not taken. `secrets` get `SECRET_MODE`."""
        for name, data in files.items():
            if data is None or name in self._taken:
                continue
            wanted = self._inherited(name) if CAN_TAKE and name not in secrets else None
            if wanted is not None and not wanted.attributes:
                _write_plain(f"{self._new}/{name}", data, wanted)
            else:
                mode = SECRET_MODE if name in secrets else self._mode
                with create_like(self.folder / name, Path(self._current, name), mode) as file:
                    file.write(data)

    def unflushed(self) -> Iterator[str]:
        """Yield what must be flushed, which includes all that the check has written."""
        folders = [self._new]
        for folder in folders:
            with os.scandir(folder) as entries:
                for each in entries:
                    found = each.stat(follow_symlinks=False)
                    if stat.S_ISDIR(found.st_mode):
                        folders.append(each.path)
                    elif stat.S_ISREG(found.st_mode):
                        self.newest_ns = max(self.newest_ns, found.st_mtime_ns)
                        if _version(found) not in self._flushed:
                            yield each.path
        yield from folders


def open_to_owner(folder: Path) -> None:
    """Undo a `chmod -w`, after which only root could fill or empty the directory."""
    if (mode := folder.stat().st_mode) & stat.S_IRWXU != stat.S_IRWXU:
        folder.chmod(mode | stat.S_IRWXU)


def _version(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns


def _permissions_of(place: str) -> Permissions:
    return _permissions(place, os.lstat(place))


def _write_plain(place: str, data: bytes, wanted: Permissions) -> None:
    """Do as `create_like` does for the usual file, with a third of its system calls."""
    descriptor = os.open(place, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        made = os.fstat(descriptor)
        if (made.st_uid, made.st_gid) != (wanted.user, wanted.group):
            for owner in ((-1, wanted.group), (wanted.user, -1)):
                with suppress(OSError):  # not permitted, or an id that this container lacks
                    unix.chown(descriptor, *owner)
        os.chmod(descriptor, stat.S_IMODE(wanted.mode))
        while data:
            data = data[os.write(descriptor, data) :]
    finally:
        os.close(descriptor)


def _permissions(place: str | int, found: os.stat_result) -> Permissions:
    attributes: dict[str, bytes] = {}
    if sys.platform == "linux":
        attributes = {name: os.getxattr(place, name) for name in os.listxattr(place)}
    return Permissions(found.st_uid, found.st_gid, found.st_mode, attributes)


def _require_sole_user(descriptor: int) -> None:
    """Raise OSError if the file is open elsewhere. The kernel grants no write lease then."""
    if sys.platform == "linux":
        # Another process that opens the file causes a signal. The usual SIGIO would end this one.
        unix.fcntl.fcntl(descriptor, unix.fcntl.F_SETSIG, signal.SIGURG)
        unix.fcntl.fcntl(descriptor, unix.fcntl.F_SETLEASE, unix.fcntl.F_WRLCK)
