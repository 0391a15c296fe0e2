"""Rereads the files of a followed backup, to find damage before a restore does."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from coord.backups.backup_file import BackupError, read
from coord.backups.followed_files import MISSING, Damage, FollowedFiles, no_whole_backup, unreadable
from coord.storage.flushes import drop_cached

NEWEST_LOGS: Final = 2
"""So many of the newest log files are reread often, while the ensemble can still resend them."""
BYTES_PER_S: Final = 1 << 20
"""Each of those files is read at no more than this rate: a full one every 16 s."""
READ_AGAIN_S: Final = 6 * 3600.0
"""An unchanged file is reread after this time; each `reread` rereads at most one."""


@attrs.frozen
class _Reading:
    """A file as it was when it was read; a missing one has the size -1."""

    size: int
    changed_ns: int
    read_s: float

    @classmethod
    def of(cls, path: Path, now_s: float) -> "_Reading":
        with suppress(FileNotFoundError):
            status = path.stat()
            return cls(status.st_size, status.st_ctime_ns, now_s)
        return cls(-1, 0, now_s)

    def is_outdated(self, now: "_Reading", *, is_newest: bool) -> bool:
        if is_newest and now.read_s - self.read_s > now.size / BYTES_PER_S:
            return True
        only_grows = is_newest and now.size > self.size
        return now.changed_ns != self.changed_ns and not only_grows


class FollowedScrub:
    """Remembers which files were read and when. `coord backup --follow` may write meanwhile."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._read: dict[Path, _Reading] = {}
        self._told: set[Damage] = set()

    def reread(
        self, now_s: float, advance: Callable[[int, int], None] = lambda _done, _all: None
    ) -> list[Damage]:
        """Read the files that are new, changed or due; return newly found damage. Raises OSError.

        `advance` gets the number of files read and the total.
        """
        files = FollowedFiles(self._folder)
        logs = [files.path(number, "log") for number in files.logs]
        paths = logs + [files.path(each, "backup") for each in (*files.backups, *files.unusable)]
        self._read = {path: self._read[path] for path in paths if path in self._read}
        self._told = {each for each in self._told if each.number in files.logs}
        due = [path for path, last in self._read.items() if now_s - last.read_s > READ_AGAIN_S]
        found: list[Damage] = []
        for done, path in enumerate(paths):
            advance(done, len(paths))
            last, now = self._read.get(path), _Reading.of(path, now_s)
            is_newest = path in logs[-NEWEST_LOGS:]
            if last is None or path in due[:1] or last.is_outdated(now, is_newest=is_newest):
                self._read[path] = now
                found += (each for each in _damage_in(files, path) if each not in self._told)
        if any(each.fault == MISSING for each in found):  # it may have just been removed as too old
            kept = FollowedFiles(self._folder).logs
            found = [each for each in found if each.number in kept]
        self._told.update(found)
        return found


def _damage_in(files: FollowedFiles, path: Path) -> Iterator[Damage]:
    try:
        with path.open("rb") as file:
            # The page cache would hide that the disk has lost the bytes.
            drop_cached(file.fileno())
            if path.suffix == ".log":
                records = files.records(int(path.stem))
                yield from (each for each in records if isinstance(each, Damage))
            else:
                for _chunk in read(file):
                    pass
    except BackupError as error:
        yield no_whole_backup(path, error)
    except OSError as error:
        yield unreadable(path, error)
