"""The folder of `coord config fetch --follow`, in which each release appears at once.

    conf -> .conf.releases/7-DIGEST       the folder is a symbolic link
    .conf.releases/6-DIGEST, 7-DIGEST     the newest releases
    .conf.releases/spare                  the expired release, if releases have many files
    .conf.releases/reloaded               names the release that the program has been told of

1. A release is written to a directory of its own, and flushed. One rename then switches the link.
   So a program, and a start after a crash, find one whole release.
2. The two releases before the current one stay, for a program that is still reading them.
3. A directory that was there before the first release is moved aside, and never deleted.
4. Somebody may delete the hidden directory to make room. It is then made and locked again.
5. The next release takes its unchanged files from the spare (see `staged_release`).
"""

import os
import re
import shutil
import stat
import sys
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final
lazy import ctypes

from coord.base.host import unix
from coord.base.host.files import matching
from coord.base.text.difference import first_few
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import contents, inherit, write_file
from coord.programs.publishing.staged_release import (
    CAN_TAKE,
    Files,
    Spare,
    StagedRelease,
    open_to_owner,
)
from coord.server.storage.flushes import flush_file
lazy from coord.server.storage.file_systems import kind_of

OLD_RELEASES: Final = 2
SPARE_FILES_MIN: Final = 100
"""Fewer files are written so fast that a spare is not worth its room."""
FLUSHES_AT_ONCE: Final = 16
"""A file system commits concurrent flushes together."""
FLUSHES_MAX: Final = 1000
"""So many flushes take longer than one of the whole file system, with other programs' files."""
_WITH_SYNCFS: Final = ("btrfs", "ext4", "overlay", "tmpfs", "xfs")
"""On others, such as those in user space, `syncfs` may succeed without a flush."""
_number_in: Final = re.compile(r"(\d+)-\w+").fullmatch


class StraysError(PublishError):
    """The folder is the user's, and has files that no release would have."""


class SwitchedFolder:
    """A symbolic link, and the directories of releases beside it. Methods raise OSError."""

    def __init__(self, folder: Path, mode: int | None = None) -> None:
        """`mode` sets the permissions of all files. With None, each keeps its previous mode."""
        self.mode = mode
        self.link = Path(os.path.abspath(folder))
        if os.path.ismount(self.link):
            raise PublishError(
                f"{folder} is a mount point, which cannot be replaced by a link: name a folder"
                " inside it"
            )
        self._store = self.link.with_name(f".{self.link.name}.releases")
        self._reloaded = self._store / "reloaded"
        self._lock = ExitStack()
        self._locked_store: os.stat_result | None = None
        self._descriptor = -1
        """That of the locked store."""
        self._staged: StagedRelease | None = None
        self._spare = Spare(self._store / "spare", 0)
        self._keeps_spare = False
        self._flushed_ns: dict[Path, int] = {}
        """For each release that this process has flushed, the `flushed_ns` of its `Spare`."""

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from following into this folder. Raises PublishError."""
        with self._lock:
            self._lock_store()
            try:
                yield
            finally:
                self._locked_store = None

    def _lock_store(self) -> None:
        """Make the hidden directory and lock it, unless that is done (rule 4)."""
        if not self._store.exists():
            self._store.mkdir(parents=True, exist_ok=True)
            inherit(self._store, None)
        if self._locked_store and os.path.samestat(self._locked_store, self._store.stat()):
            return
        with ExitStack() as new:
            descriptor = new.enter_context(_opened(self._store))
            try:
                unix.flock(descriptor, unix.LOCK_EX | unix.LOCK_NB)
            except BlockingIOError:
                raise PublishError(
                    f"another `fetch --follow` writes {self.link}: stop it, or name another folder"
                ) from None
            self._lock.close()
            self._lock.push(new.pop_all())
            self._locked_store = os.fstat(descriptor)
            self._descriptor = descriptor

    @property
    def current(self) -> Path | None:
        """The directory of the release in the folder; None before the first."""
        target = self.link.parent / self.link.readlink() if self.link.is_symlink() else self.link
        return target if target.parent == self._store and _number_in(target.name) else None

    @property
    def digest(self) -> str | None:
        """The digest of the release in the folder."""
        return self.current.name.partition("-")[2] if self.current else None

    @property
    def _number(self) -> int:
        return int(self.current.name.partition("-")[0]) if self.current else 0

    @property
    def is_reloaded(self) -> bool:
        """Whether `note_reload` was called since the last switch."""
        with suppress(FileNotFoundError):
            return self._store / self._reloaded.read_text() == self.current
        return False

    def note_reload(self) -> None:
        """Record that the program has been told of the current release."""
        write_file(self._reloaded, os.fsencode(self.link.readlink().name))

    def holds(self, digest: str, files: Files) -> bool:
        """Whether the folder has this release, and nobody has edited its files."""
        with suppress(OSError):
            return self.digest == digest and all(
                (self.link / name).is_dir() if data is None else self._has(self.link / name, data)
                for name, data in files.items()
            )
        return False

    def _has(self, file: Path, data: bytes) -> bool:
        return contents(file) == data and self.mode in (None, stat.S_IMODE(file.stat().st_mode))

    def require_no_strays(self, files: Files) -> None:
        """Raise StraysError if the first release would take files out of the user's folder."""
        if self.current is None:
            found = [each.relative_to(self.link) for each in _all_below(self.link)]
            if strays := [str(each) for each in found if str(each) not in files]:
                raise StraysError(
                    f"{self.link} has files that the znodes lack: {first_few(strays)}. Name a new"
                    f" folder, or let --delete move this one into {self._store}"
                )

    def discard_staged(self) -> None:
        """Remove the releases that were never current, and those that are too old (rule 2)."""
        if self._locked_store is not None:
            self._lock_store()
        now = self._number
        for each in [*self._store.iterdir()]:
            if (named := _number_in(each.name)) and not now - OLD_RELEASES <= int(named[1]) <= now:
                flushed_ns = self._flushed_ns.pop(each, 0)
                if self._keeps_spare and int(named[1]) < now and not self._spare.folder.exists():
                    each.rename(self._spare.folder)
                    self._spare = self._spare._replace(flushed_ns=flushed_ns)
                else:
                    _remove(each)

    def stage(self, digest: str, files: Files, secrets: Collection[str] = ()) -> Path:
        """Write a release to a new directory, and return that. `secrets` get `SECRET_MODE`."""
        self._keeps_spare = CAN_TAKE and len(files) >= SPARE_FILES_MIN
        self.discard_staged()
        new = self._store / f"{self._number + 1}-{digest}"
        self._staged = staged = StagedRelease(new, self.link, self.mode)
        staged.make_directories(files)
        if self._spare.folder.exists():
            if self._keeps_spare:
                staged.take_files(files, self._spare)
            _remove(self._spare.folder)  # first, to make room
        staged.write_files(files, secrets)
        return new

    def switch(self, new: Path) -> None:
        """Make the staged release the current one."""
        staged, self._staged = self._staged, None
        assert staged is not None, "a release is switched to unstaged: report this bug in coord"
        self._flush_all([*staged.unflushed(), self._store])
        self._flushed_ns[new] = staged.newest_ns
        link = self._store / "next"
        link.unlink(missing_ok=True)
        link.symlink_to(new.relative_to(self.link.parent))
        if self.link.is_dir() and not self.link.is_symlink():
            self.link.rename(self._store / f"before-{os.urandom(4).hex()}")
        self._reloaded.unlink(missing_ok=True)
        link.replace(self.link)
        _flush(self.link.parent)

    def _flush_all(self, places: Collection[str | Path]) -> None:
        if len(places) < FLUSHES_MAX or not self._flush_volume():
            with ThreadPoolExecutor(FLUSHES_AT_ONCE) as threads:
                list(threads.map(_flush, places))

    def _flush_volume(self) -> bool:
        """Flush the whole file system; return whether that has made every file durable.

        Linux reports each failure since the descriptor was opened, also of other programs' files.
        """
        if sys.platform != "linux" or self._locked_store is None:
            return False
        kernel = [*map(int, re.findall(r"\d+", os.uname().release)[:2])]
        if kernel < [5, 8] or kind_of(self._store) not in _WITH_SYNCFS:  # older ones report nothing
            return False
        return bool(ctypes.CDLL(None).syncfs(self._descriptor) == 0)


def _all_below(folder: Path) -> Iterator[Path]:
    for each in matching(folder):
        yield each
        if not each.is_symlink():
            yield from _all_below(each)


def _remove(release: Path) -> None:
    open_to_owner(release)
    for parent, names, _files in os.walk(release):
        for folder in (Path(parent, name) for name in names):
            if not folder.is_symlink():
                open_to_owner(folder)
    shutil.rmtree(release)


@contextmanager
def _opened(place: str | Path) -> Iterator[int]:
    descriptor = os.open(place, os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _flush(place: str | Path) -> None:
    with _opened(place) as descriptor:
        flush_file(descriptor)
