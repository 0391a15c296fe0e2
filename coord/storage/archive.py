"""A folder with backups of an ensemble and its log since: the state of every moment in between.

`archive_files` describes its files.

Rules

1. A backup has its name only when it is whole. A log grows at its end, and no other byte of it is
   ever changed: entries that damage has cost are fetched again, into a later log.
2. Numbers rise with time, from the seconds since 1970 on: so a folder that was lost and is begun
   anew has other names than its copies elsewhere, and goes on behind them. What follows a backup is
   in the logs from its number on; they may begin with entries that it has already.
3. Entries are as the ensemble made them, but for the key of its passwords. Where their indexes
   leave a gap, or their chains do not meet, nothing is known of the time between.
"""

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

import attrs

from coord import jute, unix
from coord.consensus.configuration import shown_number
from coord.consensus.log import (
    ORIGIN,
    EntryKind,
    LogEntry,
    LogPosition,
    follows,
    position_after,
)
from coord.operations.batch import time_of
from coord.storage.archive_files import (
    MAGIC,
    ArchiveFiles,
    Damage,
    KeptBackup,
    framed,
    kept_backup,
    path_of,
    write_backup_receipt,
    write_log_receipt,
)
from coord.storage.device import flush_file
from coord.storage.environment import FOLDER_MODE, sync_folder, whole_file
from coord.storage.errors import StorageError
from coord.storage.folder import give_to_owner

FILE_BYTES: Final = 16 << 20
"""Then another log begins: what copies the folder elsewhere copies whole files."""


class ArchiveError(StorageError):
    """The folder cannot be used, or lacks what is asked for; one sentence says why."""


class GapError(ArchiveError):
    """Entries do not follow what is there: another backup has to come first."""


def backups_in(folder: Path) -> list[KeptBackup]:
    """Return the backups whose beginning is whole, the oldest first; raises OSError."""
    return list(ArchiveFiles(folder).backups.values())


class Trail:
    """The entries that follow a backup, until there are no more or some are missing."""

    def __init__(self, files: ArchiveFiles, backup: KeptBackup) -> None:
        self._files = files
        self._backup = backup
        self.position = backup.position
        """Behind the last entry so far."""
        ensemble = backup.summary.ensemble
        others = (number for number, place in files.places.items() if place[0] != ensemble)
        self._end = min((each for each in others if each > backup.number), default=sys.maxsize)
        """The backup with which another ensemble has taken the place of this one. Its entries might
        seem to follow: not all of them bear a chain that can be checked."""
        self._behind: list[Damage] = []
        """What is wrong behind the last entry so far: it may hide more of them."""
        self._ahead: list[tuple[int, Damage]] = []
        """The logs that go on behind missing entries, and why those are missing."""

    def __iter__(self) -> Iterator[LogEntry]:
        """Go through the logs, and again if a later one had what an earlier one waited for."""
        numbers = [each for each in self._files.logs if self._backup.number <= each <= self._end]
        while True:
            self._behind, self._ahead, stuck_at = [], [], None
            for number in numbers:
                yield from self._entries_in(number)
                if self._ahead and stuck_at is None:
                    stuck_at = self.position
            if stuck_at in (None, self.position):
                return

    def _entries_in(self, number: int) -> Iterator[LogEntry]:
        for found in self._files.records(number):
            if isinstance(found, Damage):
                self._behind.append(found)
                continue
            entry = jute.decode_all(LogEntry, found)
            if entry.index > self.position.index:
                if not _is_next(self.position, entry):
                    fault = "follows a log that is cut off or missing"
                    unknown = Damage(self._files.path(number, "log"), fault)
                    self._ahead.append((number, (*self._behind, unknown)[0]))
                    return
                self.position = position_after(entry)
                yield entry
            if entry.index == self.position.index:
                self._behind.clear()

    def loss(self) -> Damage | None:
        """Return why the entries have ended too early, once they have; None: nothing is lost.

        A gap before a usable backup is no loss by itself: the follower was away.
        """
        files, ensemble = self._files, self._backup.summary.ensemble
        passed = max(
            number
            for number, (of, index) in files.places.items()
            if of == ensemble and index <= self.position.index and number < self._end
        )
        end = min((number for number in files.backups if number > passed), default=sys.maxsize)
        # A backup that bridges a gap has an empty log. Where receipts do not tell a gap from a log
        # that was cut off, entries in the log of the backup do.
        last = end - 1 if end in files.receipts else end
        causes = [
            *(
                each
                for each in self._behind
                if passed <= each.number < end and not each.is_torn_end
            ),
            *(each for number, each in files.unusable.items() if passed < number < end),
            *(cause for number, cause in self._ahead if number <= last),
        ]
        return causes[0] if causes else None


@attrs.frozen
class Stretch:
    """A time of which every moment is kept."""

    since: KeptBackup
    """What it begins with."""
    end: LogPosition
    """Behind its last entry."""
    until_ms: int
    """When the last of it was written."""
    loss: Damage | None
    """Why it ends too early; None: it does not."""


def stretches_in(folder: Path, known: Sequence[Damage] = ()) -> list[Stretch]:
    """Return the times of which every moment is kept, the oldest first; raises OSError.

    known: damage that was found by reading files.
    """
    while True:
        files = ArchiveFiles(folder, known)
        found = _stretches_of(files)
        if files.logs.keys() <= ArchiveFiles(folder).logs.keys():  # or old files have just gone
            return found


def _stretches_of(files: ArchiveFiles) -> list[Stretch]:
    found: list[Stretch] = []
    ensemble, last = "", 0
    for backup in files.backups.values():
        if backup.summary.ensemble == ensemble and backup.position.index <= last:
            continue  # it is of a moment that the stretch before has
        trail, until_ms = Trail(files, backup), backup.summary.taken_ms
        for entry in trail:
            if entry.kind == EntryKind.OPERATIONS:
                until_ms = time_of(entry.payload)  # not the latest: a clock may have been ahead
        ensemble, last = backup.summary.ensemble, trail.position.index
        found.append(Stretch(backup, trail.position, until_ms, trail.loss()))
    return found


def _is_next(position: LogPosition, entry: LogEntry) -> bool:
    if entry.index != position.index + 1:
        return False
    # The others may have lost the key, and their chains are of what they were.
    return entry.kind != EntryKind.OPERATIONS or follows(position.chain, entry)


class ArchiveWriter:
    """The one who adds to such a folder, which is locked until `close`."""

    def __init__(self, folder: Path) -> None:
        """Go on with what is there, or make the folder; raises StorageError and OSError."""
        folder.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        self.folder = folder
        self._lock = _locked(folder)
        self._file: BinaryIO | None = None
        self.position = ORIGIN
        """Where the ensemble's log goes on."""
        self.newest: KeptBackup | None = None
        """The newest backup; None before the first."""
        self.log_bytes = 0
        """So much of the log has come since."""
        for unfinished in folder.glob(".*.backup.*"):
            unfinished.unlink()
        files = ArchiveFiles(folder)
        for number, known_size in files.logs.items():  # the writer before this one has ended
            log = files.path(number, "log")
            if log.exists() and (size := log.stat().st_size) > known_size:
                write_log_receipt(log, size)
        self.loss: Damage | None = None
        """What has cost entries behind `position`, as the folder was found."""
        if files.backups:  # a damaged one is no reason to lose what is written now
            self.newest = files.backups[max(files.backups)]
            trail = Trail(files, self.newest)
            self.log_bytes = sum(len(entry.payload) for entry in trail)
            self.position, self.loss = trail.position, trail.loss()
        elif files.unusable:
            self.loss = files.unusable[max(files.unusable)]

    def append(self, ensemble: int, entries: Sequence[bytes]) -> None:
        """Add entries of an ensemble durably; raises GapError when they do not follow.

        ensemble: 0 when it is not known.
        """
        newest = self.newest
        if newest is None or (ensemble and shown_number(ensemble) != newest.summary.ensemble):
            raise GapError("there is no backup of this ensemble")
        if not self.is_in_place():
            raise GapError("the log was removed or cut off while it was written")
        if not entries:
            return
        position, parts = self.position, []
        for data in entries:
            entry = jute.decode_all(LogEntry, data)
            if not _is_next(position, entry):
                raise GapError(f"entry {entry.index} does not follow what is kept")
            position = position_after(entry)
            parts.append(framed(data))
        file = self._file or self._begin_log()
        file.write(b"".join(parts))
        file.flush()
        flush_file(file.fileno())
        self.position = position
        self.log_bytes += sum(map(len, parts))
        if file.tell() > FILE_BYTES:
            self._end_log()

    @contextmanager
    def backup(self) -> Iterator[BinaryIO]:
        """Write a backup, which is newer than all entries so far."""
        self._end_log()
        number = self._next_number()
        path = path_of(self.folder, number, "backup")
        with whole_file(path, is_large=True) as file:
            # What comes meanwhile follows it, too.
            self._begin_log(number)
            self.log_bytes = 0
            yield file
        before, self.newest = self.newest, kept_backup(path)
        write_backup_receipt(self.folder, self.newest)
        give_to_owner(self.folder)
        if before is not None and before.summary.ensemble != self.newest.summary.ensemble:
            self.go_on_after_newest()

    def go_on_after_newest(self) -> None:
        """Let the next entries be those behind the newest backup: some before it are missing."""
        assert self.newest is not None, "it was made"
        self.go_on_at(self.newest.position)

    def go_on_at(self, position: LogPosition) -> None:
        """Let the next entries be those behind a position, in another log."""
        self._end_log()
        self.position = position

    def set_aside(self, backup: Damage) -> None:
        """Give a damaged backup a name that no reader takes; it is removed with its log."""
        with suppress(FileNotFoundError):
            backup.path.rename(f"{backup.path}.damaged")

    def keep(self, count: int) -> None:
        """Remove what only backups older than the newest usable ones need."""
        self._remove(0, backups_in(self.folder)[-count:][0].number)

    def drop(self, number: int) -> None:
        """Remove a backup that is not the newest, and the log up to the next one."""
        self._remove(number, min(b.number for b in backups_in(self.folder) if b.number > number))

    def _remove(self, first: int, end: int) -> None:
        """Remove the files from a number to below another; the folder is whole after each step.

        A receipt goes before its file and a backup before its log, or a file would be missed. A
        log behind a gap would look as if one before it was missing: so the oldest files go first
        at the beginning of the folder, and the newest go first in its middle.
        """
        numbers = [number for number in ArchiveFiles(self.folder).logs if first <= number < end]
        for number in reversed(numbers) if first else numbers:
            for kind in ("backup.of-*", "backup", "backup.damaged", "log.has-*", "log"):
                for path in self.folder.glob(f"{number:010}.{kind}"):
                    path.unlink()

    def close(self) -> None:
        """Let another one add to it."""
        if self._file is not None:
            self._file.close()
        os.close(self._lock)

    def _next_number(self) -> int:
        return max(ArchiveFiles(self.folder).logs, default=int(time.time())) + 1

    def _begin_log(self, number: int = 0) -> BinaryIO:
        path = path_of(self.folder, number or self._next_number(), "log")
        self._file = path.open("xb")
        path.chmod(0o600)
        self._file.write(MAGIC)
        self._file.flush()
        flush_file(self._file.fileno())
        sync_folder(self.folder)
        write_log_receipt(path, len(MAGIC))
        give_to_owner(self.folder)
        return self._file

    def is_in_place(self) -> bool:
        """Whether what was written can be read: others take it for a log of events, and rotate it.

        They remove it, give it another name, put an empty one in its place, or make it empty.
        """
        with suppress(FileNotFoundError):
            return self._file is None or Path(self._file.name).stat().st_size == self._file.tell()
        return False

    def _end_log(self) -> None:
        if self._file is not None:
            write_log_receipt(Path(self._file.name), self._file.tell())
            self._file.close()
            self._file = None


def _locked(folder: Path) -> int:
    """Return the descriptor that holds the lock."""
    lock = os.open(folder, os.O_RDONLY | unix.O_DIRECTORY)
    try:
        unix.flock(lock, unix.LOCK_EX | unix.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise ArchiveError(f"another process adds to {folder}") from None
    return lock
