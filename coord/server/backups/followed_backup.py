"""A followed backup: a folder of backups and the log entries since, to restore any moment.

`coord backup --follow` writes its files, and `followed_files` describes them. A *receipt* is an
empty file whose name records that another file exists. An entry's *chain* is a checksum over it and
all earlier entries.

Rules

1. A backup gets its name only when it is whole. A log file is only appended to: entries lost to
   damage are fetched again, into a later log file.
2. File numbers rise, starting at the seconds since 1970. So if a followed backup is lost and begun
   again, its new files do not overwrite older ones in a copy of it. The entries after a backup are
   in the log files with the backup's number or a higher one. These may begin with entries that the
   backup already contains.
3. Entries are stored unchanged, except for the key for session passwords. Where indexes or chains
   leave a gap, nothing is known about that time.
4. A *sealed* log file never changes again. A tool such as rclone may rewrite a changed file in
   place, so its death could cut entries that it had copied before.
"""

import os
import re
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

import attrs

from coord.base import jute
from coord.base.host import unix
from coord.base.host.files import is_there
from coord.core.consensus.configuration import shown_number
from coord.core.consensus.log import (
    ORIGIN,
    EntryKind,
    LogEntry,
    LogPosition,
    follows,
    position_after,
)
from coord.core.operations.batch import time_of
from coord.server.backups.followed_files import (
    HEAD_BYTES,
    MAGIC,
    Damage,
    FollowedFiles,
    KeptBackup,
    framed,
    kept_backup,
    path_of,
    write_backup_receipt,
    write_log_receipt,
)
from coord.server.storage.errors import StorageError
from coord.server.storage.flushes import flush_file
from coord.server.storage.folder import give_to_owner, locked
from coord.server.storage.lmdb_environment import FOLDER_MODE, sync_folder, whole_file

FILE_BYTES: Final = 16 << 20
"""A new log file begins after so many bytes, because tools such as rsync copy whole files."""
_IN_ORDER_OF_REMOVAL: Final = re.compile(
    r"(\d{10})\.(?:(backup\.of-.*)|(backup)|(backup\.damaged)|(log\.has-.*)|(log))"
).fullmatch


class FollowedBackupError(StorageError):
    """The followed backup is unusable, or lacks the wanted state; the text says why."""


class GapError(FollowedBackupError):
    """The entries do not follow those in the followed backup, so a new backup is needed first."""


def backups_in(folder: Path) -> list[KeptBackup]:
    """Return the backups with an intact beginning, the oldest first; raises OSError."""
    return list(FollowedFiles(folder).backups.values())


class Trail:
    """Yields the entries that follow a backup, up to the end or the first gap."""

    def __init__(self, files: FollowedFiles, backup: KeptBackup) -> None:
        self._files = files
        self._backup = backup
        self.position = backup.position
        ensemble = backup.summary.ensemble
        others = (number for number, place in files.places.items() if place[0] != ensemble)
        self._end = min((each for each in others if each > backup.number), default=sys.maxsize)
        """The number of a later ensemble's first backup, where reading stops. That ensemble's
        entries might seem to follow, because not every entry has a chain that can be checked."""
        self._behind: list[Damage] = []
        """The damage found after the last entry so far, which may hide more entries."""
        self._ahead: list[tuple[int, Damage]] = []
        """The log files that continue after a gap, each with the gap's cause."""

    def __iter__(self) -> Iterator[LogEntry]:
        """Read the log files, and read them again if a later one has filled a gap."""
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
                    fault = "cannot be replayed, because the log before it is cut off or missing"
                    unknown = Damage(self._files.path(number, "log"), fault)
                    self._ahead.append((number, (*self._behind, unknown)[0]))
                    return
                self.position = position_after(entry)
                yield entry
            if entry.index == self.position.index:
                self._behind.clear()

    def loss(self) -> Damage | None:
        """After the iteration, return the damage that ended it early; None if nothing is lost.

        A gap before a usable backup is no loss by itself: `coord backup --follow` was not running.
        """
        files, ensemble = self._files, self._backup.summary.ensemble
        passed = max(
            number
            for number, (of, index) in files.places.items()
            if of == ensemble and index <= self.position.index and number < self._end
        )
        end = min((number for number in files.backups if number > passed), default=sys.maxsize)
        # A backup taken after a gap has an empty log file. In a folder without receipts, entries
        # in that file are the only sign that an earlier file was truncated.
        last = end - 1 if end in files.receipts else end
        causes = [x for x in self._behind if passed <= x.number < end and not x.is_torn_end]
        causes += [each for number, each in files.unusable.items() if passed < number < end]
        causes += [cause for number, cause in self._ahead if number <= last]
        return causes[0] if causes else None


@attrs.frozen
class Stretch:
    """A period of which every moment can be restored: from a backup to the entry at `end`."""

    since: KeptBackup
    end: LogPosition
    until_ms: int
    """The time of its last write."""
    loss: Damage | None
    """The damage that ends it early, if any."""


def stretches_in(folder: Path, known: Sequence[Damage] = ()) -> list[Stretch]:
    """Return all stretches, the oldest first; raises OSError. `known` is damage found earlier."""
    while True:
        files = FollowedFiles(folder, known)
        found = _stretches_of(files)
        if all(each.loss is None for each in found):
            return found
        if files.logs.keys() <= FollowedFiles(folder).logs.keys():  # else files were just removed
            return found


def _stretches_of(files: FollowedFiles) -> list[Stretch]:
    found: list[Stretch] = []
    ensemble, last = "", 0
    for backup in files.backups.values():
        if backup.summary.ensemble == ensemble and backup.position.index <= last:
            continue  # the previous stretch covers it
        trail, until_ms = Trail(files, backup), backup.summary.taken_ms
        for entry in trail:
            if entry.kind == EntryKind.OPERATIONS:
                until_ms = time_of(entry.payload)  # not the maximum: a clock may have been ahead
        ensemble, last = backup.summary.ensemble, trail.position.index
        found.append(Stretch(backup, trail.position, until_ms, trail.loss()))
    return found


def _is_next(position: LogPosition, entry: LogEntry) -> bool:
    if entry.index != position.index + 1:
        return False
    # Other kinds of entry may have lost the password key (rule 3), and no longer fit their chain.
    return entry.kind != EntryKind.OPERATIONS or follows(position.chain, entry)


class FollowedWriter:
    """Adds to a followed backup, and locks it until `close`."""

    def __init__(self, folder: Path, *, is_resumed: bool = True) -> None:
        """Continue a followed backup, or create it; raises StorageError and OSError.

        Without `is_resumed`, the caller must run `resume` to its end before it adds anything.
        """
        folder.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        self.folder = folder
        in_use = FollowedBackupError(
            f"another process, such as `coord backup --follow`, is writing to {folder}; stop it or"
            " name another folder"
        )
        self._lock = locked(os.open(folder, os.O_RDONLY | unix.O_DIRECTORY), in_use)
        self._file: BinaryIO | None = None
        self._is_sealed = False
        """Whether `_file` takes no more entries. It stays open for `is_in_place`."""
        self.position = ORIGIN
        self.newest: KeptBackup | None = None
        self.log_bytes = 0
        """The bytes of entries since the newest backup."""
        self.loss: Damage | None = None
        """The damage that hid entries after `position` when the folder was opened, if any."""
        if is_resumed:
            for _index in self.resume():
                pass

    def resume(self) -> Iterator[int]:
        """Find the followed backup's end; yield the index of each entry on the way."""
        for unfinished in self.folder.glob(".*.backup.*"):
            unfinished.unlink()
        files = FollowedFiles(self.folder)
        for number, known_size in files.logs.items():  # the previous writer has ended
            if known_size > len(MAGIC):
                continue  # it has the receipt of its end
            log = files.path(number, "log")
            if is_there(log) and (size := log.stat().st_size) > known_size:
                write_log_receipt(log, size)
        if files.backups:  # a damaged backup is no reason to stop recording entries
            self.newest = files.backups[max(files.backups)]
            trail = Trail(files, self.newest)
            for entry in trail:
                self.log_bytes += HEAD_BYTES + len(entry.payload)
                yield entry.index
            self.position, self.loss = trail.position, trail.loss()
        elif files.unusable:
            self.loss = files.unusable[max(files.unusable)]

    def append(self, ensemble: int, entries: Sequence[bytes]) -> None:
        """Append entries durably; raise GapError if they do not follow. `ensemble` 0: unknown.

        After an OSError, the same entries can be appended again.
        """
        newest = self.newest
        if newest is None or (ensemble and shown_number(ensemble) != newest.summary.ensemble):
            raise GapError(
                "the folder holds no backup of this ensemble; coord takes a new backup before it"
                " appends log entries"
            )
        if not self.is_in_place():
            raise GapError(
                "the backup's log file was removed or truncated while it was written; coord takes a"
                " new backup by itself"
            )
        if not entries:
            return
        position, parts = self.position, []
        for data in entries:
            entry = jute.decode_all(LogEntry, data)
            if not _is_next(position, entry):
                raise GapError(
                    f"entry {entry.index} does not follow the last entry in the folder; coord takes"
                    " a new backup by itself"
                )
            position = position_after(entry)
            parts.append(framed(data))
        file = self._begin_log() if self._file is None or self._is_sealed else self._file
        self._write(file, b"".join(parts))
        self.position = position
        self.log_bytes += sum(map(len, parts))
        if file.tell() > FILE_BYTES:
            self._end_log()

    @contextmanager
    def backup(self) -> Iterator[BinaryIO]:
        """Write a backup, which is newer than all entries so far."""
        # Entries that arrive during the backup go into the log file with its number.
        log = self._unused_log() or self._begin_log()
        path = Path(log.name).with_suffix(".backup")
        with whole_file(path, is_large=True) as file:
            self.log_bytes = 0
            yield file
        before, self.newest = self.newest, kept_backup(path)
        write_backup_receipt(self.folder, self.newest)
        give_to_owner(self.folder)
        if before is not None and before.summary.ensemble != self.newest.summary.ensemble:
            self.go_on_after_newest()

    def go_on_after_newest(self) -> None:
        """Continue after the newest backup, because entries before it are missing."""
        assert self.newest is not None, (
            "a bug in coord: the followed backup must hold a backup before its log can continue"
        )
        self.go_on_at(self.newest.position)

    def go_on_at(self, position: LogPosition) -> None:
        """Continue after a position, in a new log file."""
        self._end_log()
        self.position = position

    def seal(self) -> None:
        """Leave all entries so far in files that never change (rule 4). This adds no log file."""
        file = self._file
        if file is not None and file.tell() > len(MAGIC) and self.is_in_place():
            write_log_receipt(Path(file.name), file.tell())
            self._is_sealed = True

    def set_aside(self, backup: Damage) -> None:
        """Rename a damaged backup so that readers skip it; it is removed with its log file."""
        with suppress(FileNotFoundError):
            backup.path.rename(f"{backup.path}.damaged")

    def keep(self, count: int) -> None:
        """Keep the newest `count` usable backups, and remove all older files."""
        self.drop_before(backups_in(self.folder)[-count:][0].number)

    def drop_before(self, number: int) -> None:
        """Remove all files with a lower number."""
        self._remove(0, number)

    def drop(self, number: int) -> None:
        """Remove a backup that is not the newest, and the log up to the next one."""
        self._remove(number, min(b.number for b in backups_in(self.folder) if b.number > number))

    def _remove(self, first: int, end: int) -> None:
        """Remove the files from number `first` to before `end`; no step may look like damage.

        A receipt goes before its file, and a backup before its log file. At the followed backup's
        start the oldest files go first, and in its middle the newest: else a gap would look like a
        lost file.
        """
        lowest, above = f"{first:010}", f"{end:010}"
        steps = [
            (-int(found[1]) if first else int(found[1]), found.lastindex, name)
            for name in os.listdir(self.folder)
            if lowest <= name < above and (found := _IN_ORDER_OF_REMOVAL(name))
        ]
        for *_order, name in sorted(steps):
            with suppress(FileNotFoundError):  # `set_aside` may just have renamed it
                os.unlink(f"{self.folder}/{name}")

    def close(self) -> None:
        """Close the log file and release the lock."""
        if self._file is not None:
            self._file.close()
        os.close(self._lock)

    def _next_number(self) -> int:
        return max(FollowedFiles(self.folder).logs, default=int(time.time())) + 1

    def _unused_log(self) -> BinaryIO | None:
        """Return the empty log file of a backup that has failed, so that retries add no files."""
        file = self._file
        if file is None or file.tell() > len(MAGIC) or not self.is_in_place():
            return None
        return None if self.newest and self.newest.number == int(Path(file.name).stem) else file

    def _begin_log(self) -> BinaryIO:
        self._end_log()
        path = path_of(self.folder, self._next_number(), "log")
        file = self._file = path.open("xb")
        self._is_sealed = False
        path.chmod(0o600)
        try:
            self._write(file, MAGIC)
        except OSError:
            path.unlink(missing_ok=True)  # else each retry on a full volume would leave a file
            raise
        sync_folder(self.folder)
        write_log_receipt(path, len(MAGIC))
        give_to_owner(self.folder)
        return file

    def _write(self, log: BinaryIO, data: bytes) -> None:
        """Write durably. A failure may leave a torn end, so the next write begins a new file."""
        try:
            log.write(data)
            log.flush()
            flush_file(log.fileno())
        except OSError:
            self._file = None
            with suppress(OSError):
                log.close()
            raise

    def is_in_place(self) -> bool:
        """Tell whether the open log file still has its name and size; logrotate may change both."""
        with suppress(FileNotFoundError):
            return self._file is None or Path(self._file.name).stat().st_size == self._file.tell()
        return False

    def _end_log(self) -> None:
        if self._file is not None:
            write_log_receipt(Path(self._file.name), self._file.tell())
            self._file.close()
            self._file = None
