"""Lists the files of a followed backup, and finds those that are missing or damaged.

    NUMBER.backup               a backup, as `backup_file` describes it
    NUMBER.log                  a line of text, `coord log 1`, then entries of the log:
                                length u32 | CRC-32 u32 | the entry, as `coord.core.consensus.log`
                                has it
    NUMBER.backup.of-E-at-I     a receipt: that backup is of the ensemble E, after its entry I
    NUMBER.log.has-N            a receipt: that log has N bytes or more

Rules

1. A receipt is an empty file, created once what its name says is durable. It reveals a lost or
   truncated file, even the newest. A log gets a receipt when it begins and when it ends. Older
   folders have no receipts. In all folders, each backup has a log with its number.
2. A log may have a torn end: the first bytes of one record, or zeros in place of whole records, as
   after a power cut. Any other bad record is damage.
3. A record has its length twice: at its start, and inside the entry. So a damaged length does not
   pass for a torn end, and the records after damage can be found.
4. A disk loses whole sectors. So zeros that may have begun at a sector boundary count as damage,
   not as a torn end.
"""

import errno
import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final
from zlib import crc32

import attrs

from coord.core.consensus.log import LogPosition
from coord.server.backups.backup_file import BackupError, BackupReader, BackupSummary, pieces_in
from coord.server.storage.errors import StorageError

MAGIC: Final = b"coord log 1\n"
SECTOR_BYTES: Final = 512
MISSING: Final = "is missing"
_FRAME: Final = Struct("<II")
HEAD_BYTES: Final = _FRAME.size + 32
"""The bytes of a record before its payload. The last four hold the payload's length."""
_RECORD_START: Final = re.compile(rb"(?!\0{4})(?=.{8}\0\0.{14}\0\0\0[\0-\2])", re.DOTALL)
"""Where a record may begin: a length, a checksum, an index, an epoch and a kind."""
_NAME: Final = re.compile(r"(\d{10})\.(backup|log)(?:\.has-(\d+)|\.of-(\w+)-at-(\d+))?").fullmatch


@attrs.frozen
class Damage:
    """A fault in one file of a followed backup."""

    path: Path
    fault: str
    """The rest of a sentence that begins with the path."""
    is_torn_end: bool = False
    """Whether the log only ends within a record, which is no loss (rule 2)."""

    @property
    def number(self) -> int:
        """The file's number."""
        return int(self.path.stem)

    @property
    def is_of_backup(self) -> bool:
        """Whether the file is a backup rather than a log."""
        return self.path.suffix == ".backup"

    def __str__(self) -> str:
        return f"{self.path} {self.fault}"


@attrs.frozen
class KeptBackup:
    """A backup in a followed backup, and its position in the ensemble's log."""

    number: int
    summary: BackupSummary
    position: LogPosition


class FollowedFiles:
    """The files of a followed backup at one moment."""

    def __init__(self, folder: Path, known: Iterable[Damage] = ()) -> None:
        """List the folder; raises OSError. `known`: damage that was found by reading files."""
        self.folder = folder
        self.backups: dict[int, KeptBackup] = {}
        """The backups not known to be damaged, by number, the oldest first."""
        self.unusable = {each.number: each for each in known if each.is_of_backup}
        self.receipts: dict[int, tuple[str, int]] = {}
        """The ensemble and the index of each backup that has a receipt."""
        self.logs: dict[int, int] = {}
        """The minimum size of each log that should exist, by number, the oldest first."""
        numbers = set()
        for name in filter(None, map(_NAME, sorted(os.listdir(folder)))):
            number = int(name[1])
            self.logs[number] = max(self.logs.get(number, 0), int(name[3] or 0))
            if name[2] == "backup":
                numbers.add(number)
                if name[4]:
                    self.receipts[number] = name[4], int(name[5])
        self.places = dict(self.receipts)
        """The ensemble and the index of each backup, usable or not, where they are known."""
        for number in sorted(numbers):
            self._read_position(number)

    def path(self, number: int, kind: str) -> Path:
        """Return the path of a `backup` or a `log`."""
        return path_of(self.folder, number, kind)

    def place(self, number: int, kind: str) -> str:
        """Return `path` as a text: making a `Path` takes longer than reading a small log."""
        return f"{self.folder}/{number:010}.{kind}"

    def records(self, number: int) -> Iterator[bytes | Damage]:
        """Yield the encoded entries of a log, and any damage between them."""

        def damage(fault: str, *, is_torn_end: bool = False) -> Damage:
            return Damage(self.path(number, "log"), fault, is_torn_end)

        try:
            with open(self.place(number, "log"), "rb", buffering=0) as file:
                data = file.readall()
        except OSError as error:
            yield unreadable(self.path(number, "log"), error)
            return
        yield from _records_in(data, damage)
        if len(data) < self.logs[number]:
            yield damage(f"is cut off: it has {len(data)} of {self.logs[number]} bytes")

    def _read_position(self, number: int) -> None:
        path = self.path(number, "backup")
        try:
            found = kept_backup(path)
        except BackupError as error:
            self.unusable.setdefault(number, no_whole_backup(path, error))
        except OSError as error:
            self.unusable.setdefault(number, unreadable(path, error))
        else:
            self.places[number] = found.summary.ensemble, found.position.index
            if number not in self.unusable:
                self.backups[number] = found


def path_of(folder: Path, number: int, kind: str) -> Path:
    """Return the path of a `backup` or a `log`."""
    return folder / f"{number:010}.{kind}"


def kept_backup(path: Path) -> KeptBackup:
    """Read the summary and position of a backup; raises BackupError and OSError."""
    reading = BackupReader()
    with path.open("rb") as file:
        pieces = pieces_in(file)
        try:
            for _ in range(2):
                reading.take(next(pieces, b""))
        except StorageError as error:
            raise BackupError(str(error)) from None
    return KeptBackup(int(path.stem), reading.summary, reading.checkpoint.position)


def taken_at_s(folder: Path, backup: KeptBackup) -> float:
    """Return the Unix time from which a backup's age counts.

    Its own date is that of a replica's clock. If that is behind, the file's time is the right one.
    """
    taken_s = backup.summary.taken_ms / 1000
    with suppress(OSError):  # the scrub reports a lost file
        return max(taken_s, path_of(folder, backup.number, "backup").stat().st_mtime)
    return taken_s


def no_whole_backup(path: Path, error: BackupError) -> Damage:
    """Turn a BackupError into Damage, without its advice, which is for a single backup file."""
    return Damage(path, f"is not an intact backup: {str(error).partition('. ')[0]}")


def unreadable(path: Path, error: OSError) -> Damage:
    """Turn an OSError into Damage; raise it again if it does not prove damage.

    A backup that only lacks a permission must not be replaced.
    """
    if error.errno == errno.ENOENT:
        return Damage(path, MISSING)
    is_denied_log = isinstance(error, PermissionError) and path.suffix == ".log"
    if is_denied_log or error.errno in (errno.EIO, errno.EBADMSG):
        return Damage(path, f"cannot be read: {error.strerror}")
    raise error


def is_for_lack_of_room(error: OSError) -> bool:
    """Tell whether a write has failed because its volume or its quota is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def write_backup_receipt(folder: Path, backup: KeptBackup) -> None:
    """Write the receipt of a backup (rule 1)."""
    kind = f"backup.of-{backup.summary.ensemble}-at-{backup.position.index}"
    _make_empty(path_of(folder, backup.number, kind))


def write_log_receipt(log: Path, size: int) -> None:
    """Write the receipt for a log's size, and remove that of its beginning (rule 1)."""
    if _make_empty(log.with_name(f"{log.name}.has-{size}")) and size > len(MAGIC):
        log.with_name(f"{log.name}.has-{len(MAGIC)}").unlink(missing_ok=True)


def _make_empty(path: Path) -> bool:
    """Return False if there is no room: a writer must start on a full volume, to make room."""
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_CREAT, 0o600))
    except OSError as error:
        if not is_for_lack_of_room(error):
            raise
        return False
    return True


def framed(entry: bytes) -> bytes:
    """Return the record of an encoded entry."""
    return _FRAME.pack(len(entry), crc32(entry)) + entry


def _records_in(data: bytes, damage: Callable[..., Damage]) -> Iterator[bytes | Damage]:
    at = len(MAGIC)
    if not MAGIC.startswith(data[:at]):
        yield damage("is damaged: it does not begin as a log of `coord backup --follow` does")
    while at < len(data):
        if entry := _entry_at(data, at):
            yield entry
            at += _FRAME.size + len(entry)
        elif _is_torn(data, at):
            yield damage(f"has an unfinished write from byte {at} on", is_torn_end=True)
            return
        else:
            yield damage(f"is damaged at byte {at}")
            starts = (each.start() for each in _RECORD_START.finditer(data, at + 1))
            at = next((start for start in starts if _entry_at(data, start)), len(data))


def _end_of_record(data: bytes, at: int) -> int:
    """Return where a record ends; 0 when its two lengths differ (rule 3)."""
    payload_at = at + HEAD_BYTES
    end: int = at + _FRAME.size + _FRAME.unpack_from(data, at)[0]
    return end if end == payload_at + int.from_bytes(data[payload_at - 4 : payload_at]) else 0


def _entry_at(data: bytes, at: int) -> bytes:
    if at + HEAD_BYTES > len(data):
        return b""
    end = _end_of_record(data, at)
    entry = data[at + _FRAME.size : end] if end <= len(data) else b""
    return entry if crc32(entry) == _FRAME.unpack_from(data, at)[1] else b""


def _is_torn(data: bytes, at: int) -> bool:
    """Tell whether the log has a torn end here (rules 2 and 4)."""
    if at + HEAD_BYTES > len(data) or _end_of_record(data, at) > len(data):
        return True
    return at - at % SECTOR_BYTES < len(data.rstrip(b"\0")) <= at
