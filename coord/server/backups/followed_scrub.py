"""Rereads the files of a followed backup, to find damage before a restore does."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import attrs

from coord.server.backups.backup_file import BackupError, read
from coord.server.backups.followed_files import (
    MISSING,
    Damage,
    FollowedFiles,
    no_whole_backup,
    unreadable,
)
from coord.server.storage.flushes import drop_cached, read_ahead

NEWEST_LOGS: Final = 2
"""So many of the newest log files are reread often, while the ensemble can still resend them."""
BYTES_PER_S: Final = 1 << 20
"""Each of those files is read at no more than this rate: a full one every 16 s."""
READ_AGAIN_S: Final = 6 * 3600.0
"""An unchanged file is reread after this time."""
SCRUBS_FOR_ALL: Final = 300
"""Those readings are spread over so many scrubs, which run at least once a minute."""
FILES_AT_ONCE: Final = 64
AHEAD_BYTES: Final = 128 << 10
"""The disk is asked for the beginnings of several files at once, because a hook leaves a small log
file for each of its runs."""
_File = tuple[int, str]
"""A number, and `log` or `backup`."""


@attrs.frozen
class _Reading:
    """A file as it was when it was read; a missing one has the size -1."""

    size: int
    changed_ns: int
    read_s: float

    @classmethod
    def of(cls, place: str, now_s: float) -> _Reading:
        try:
            status = os.stat(place)
        except FileNotFoundError:
            return cls(-1, 0, now_s)
        return cls(status.st_size, status.st_ctime_ns, now_s)

    def is_outdated(self, now: _Reading, *, is_newest: bool) -> bool:
        if is_newest and now.read_s - self.read_s > now.size / BYTES_PER_S:
            return True
        only_grows = is_newest and now.size > self.size
        return now.changed_ns != self.changed_ns and not only_grows


class FollowedScrub:
    """Remembers which files were read and when. `coord backup --follow` may write meanwhile."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._read: dict[_File, _Reading] = {}
        self._told: set[Damage] = set()

    def reread(
        self, now_s: float, advance: Callable[[int, int], None] = lambda _done, _all: None
    ) -> list[Damage]:
        """Read the files that are new, changed or due; return newly found damage. Raises OSError.

        `advance` gets the number of files read and the total.
        """
        files = FollowedFiles(self._folder)
        self._told = {each for each in self._told if each.number in files.logs}
        chosen = self._choose(files, now_s)
        found: list[Damage] = []
        for done in range(0, len(chosen), FILES_AT_ONCE):
            advance(done, len(chosen))
            some = chosen[done : done + FILES_AT_ONCE]
            for file in some:
                _ask_the_disk(files.place(*file))
            for file in some:
                found += (each for each in _damage_in(files, *file) if each not in self._told)
        if any(each.fault == MISSING for each in found):  # it may have just been removed as too old
            kept = FollowedFiles(self._folder).logs
            found = [each for each in found if each.number in kept]
        self._told.update(found)
        return found

    def _choose(self, files: FollowedFiles, now_s: float) -> list[_File]:
        """Return the files to read, and note that they are read now."""
        logs = [(number, "log") for number in files.logs]
        every = logs + [(number, "backup") for number in (*files.backups, *files.unusable)]
        self._read = {file: self._read[file] for file in every if file in self._read}
        late = [file for file, last in self._read.items() if now_s - last.read_s > READ_AGAIN_S]
        due = {*late[: len(every) // SCRUBS_FOR_ALL + 1]}
        newest = logs[-NEWEST_LOGS:]
        chosen = []
        for file in every:
            last, now = self._read.get(file), _Reading.of(files.place(*file), now_s)
            if last is None or file in due or last.is_outdated(now, is_newest=file in newest):
                self._read[file] = now
                chosen.append(file)
        return chosen


def _ask_the_disk(place: str) -> None:
    """Bypass the page cache, which would hide that the disk has lost the bytes."""
    try:
        descriptor = os.open(place, os.O_RDONLY)
    except OSError:
        return  # `_damage_in` reports it
    try:
        drop_cached(descriptor)
        read_ahead(descriptor, AHEAD_BYTES)
    finally:
        os.close(descriptor)


def _damage_in(files: FollowedFiles, number: int, kind: str) -> Iterator[Damage]:
    if kind == "log":
        yield from (each for each in files.records(number) if isinstance(each, Damage))
        return
    path = files.path(number, kind)
    try:
        with path.open("rb") as file:
            for _chunk in read(file):
                pass
    except BackupError as error:
        yield no_whole_backup(path, error)
    except OSError as error:
        yield unreadable(path, error)
