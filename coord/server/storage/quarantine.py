"""Keeps a replica from starting again on a data folder that a peer has shown to be outdated.

Exiting is not enough: Kubernetes and Docker restart the replica until that peer happens to be away.

Rules

1. The record is a file beside the log, so it goes wherever the log is moved, copied or mounted.
2. The file's name says the cause, and the file is written in place. So even a file that a power cut
   or a full disk has left empty quarantines the folder.
3. The record is about the log as it was then. It says nothing about a log of another disk, or about
   one that has come further: newer files were put over the old ones, or the folder was rescued.
4. A *key* lifts the quarantine of a replaced ensemble, because the later ensemble may be a trial,
   or unrelated. All replicas that have met that ensemble get the same key. A replica never records
   a key that its environment already has, so a forgotten variable lifts no later quarantine.
5. Only a replica's start obeys the record. Commands read the folder as any other.
"""

import json
import os
import secrets
import struct
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from enum import Enum
from pathlib import Path
from typing import Final

from coord.base.frozen import frozen
from coord.core.consensus.configuration import shown_number
from coord.server.storage import write_ahead
from coord.server.storage.checksum import verified, with_checksum
from coord.server.storage.errors import StorageError
from coord.server.storage.flushes import flush_file
from coord.server.storage.folder import TO_EMPTY
from coord.server.storage.lmdb_environment import DATA, LOG, sync_folder
from coord.server.storage.lmdb_pages import Broken
from coord.server.storage.log_file import LogFile, writing_to

LIFT: Final = "COORD_LIFT_QUARANTINE"
"""The environment variable with the keys to lift, separated by commas."""

_Extent = list[int]
"""A log's disk id, promised epoch, current epoch and last index. The last three never fall."""


class Cause(Enum):
    """Why a folder is quarantined. The value is the name of the record's file."""

    OLDER_COPY = "quarantine.older-copy"
    REPLACED = "quarantine.replaced"

    def file_in(self, folder: Path) -> Path:
        """Return the path of this record in a data folder."""
        return folder / LOG / self.value


@frozen
class Quarantine:
    """The quarantine of one data folder."""

    folder: Path
    cause: Cause
    evidence: str
    """When which peer showed what."""
    key: str = ""
    """The value of LIFT that lifts it; "" if none does."""

    @property
    def finding(self) -> str:
        """What is wrong with the folder, without advice."""
        if self.cause is Cause.OLDER_COPY:
            reason = "it is an older copy of this replica's"
        else:
            reason = "its ensemble seems to be replaced"
        return f"the data folder {self.folder} is quarantined, because {reason}: {self.evidence}"

    @property
    def explained(self) -> str:
        """The finding, and what the operator can do."""
        if self.cause is Cause.OLDER_COPY:
            return (
                f"{self.finding}. The copy lacks promises that this replica made, so it must not"
                f" vote. First {TO_EMPTY}. Then put this replica's newest folder in its place. If"
                " that is lost, start with the empty one: the replica fetches the state, and the"
                " leader gives its vote back. If the replica runs on another host by now, leave"
                " this process stopped"
            )
        return (
            f"{self.finding}. First check whether that ensemble has replaced this one: was it"
            " restored or rescued from this ensemble's data, in order to take its place? If it is"
            " unrelated, or only a trial, keep this folder, and separate the addresses: move that"
            " ensemble off every address that these replicas or their clients use, and take these"
            " replicas out of its members. Then lift the quarantine: start this replica with"
            f" {LIFT}={self.key} in its environment. Only if that ensemble has replaced this one,"
            f" {TO_EMPTY} to join it"
        )

    def is_lifted(self, environ: Mapping[str, str]) -> bool:
        """Whether the environment has this quarantine's key."""
        return self.cause is Cause.REPLACED and self.key in _keys(environ)


def new_key(ensemble: int, environ: Mapping[str, str]) -> str:
    """Return the key for a meeting with a later ensemble, whose number may be unknown (0)."""
    name = shown_number(ensemble or secrets.randbits(64))
    parts = (key.partition("-") for key in _keys(environ))
    used = [int(count) for other, _, count in parts if other == name and count.isdecimal()]
    return f"{name}-{max(used, default=0) + 1}"


def _keys(environ: Mapping[str, str]) -> list[str]:
    return environ.get(LIFT, "").replace(",", " ").split()


def impose(folder: Path, cause: Cause, seen: str, key: str = "") -> str:
    """Quarantine a folder durably, and return the line for the operator.

    The caller holds the folder's lock, and no write of the log is in flight.
    """
    evidence = f"on {time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())}, {seen}"
    explained = Quarantine(folder, cause, evidence, key).explained
    try:
        _write(cause.file_in(folder), {"evidence": evidence, "key": key, "log": _extent(folder)})
    except StorageError as error:
        return (
            f"{explained}. The quarantine could not be recorded, so a later start may not be"
            f" refused: keep this replica from restarting on this folder ({error})"
        )
    return explained


def _write(file: Path, fields: Mapping[str, object]) -> None:
    with writing_to(file.parent):
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with open(descriptor, "wb") as opened:
            try:
                opened.write(with_checksum(file.name.encode(), json.dumps(fields).encode()))
                opened.flush()
                flush_file(descriptor)
            finally:
                sync_folder(file.parent)  # also after a failed write: rule 2


def quarantines(folder: Path) -> Iterator[Quarantine]:
    """Yield the quarantines that apply to a data folder as it is now. It writes nothing."""
    for cause in Cause:
        file = cause.file_in(folder)
        try:
            written_ns = file.lstat().st_mtime_ns
        except OSError:  # if there is a log that cannot be reached, opening it fails too
            continue
        try:
            fields = json.loads(verified(file.name.encode(), file.read_bytes()) or b"")
        except OSError, ValueError:
            evidence = f"its record {file} is damaged or unreadable"
            yield Quarantine(folder, cause, evidence, f"{written_ns:016x}-0")
        else:
            if not _has_outgrown(_extent(folder), fields["log"]):
                yield Quarantine(folder, cause, fields["evidence"], fields["key"])


def _has_outgrown(now: _Extent | None, then: _Extent | None) -> bool:
    """Apply rule 3. A log that cannot be read stays quarantined."""
    return now is not None and then is not None and (now[0] != then[0] or now > then)


def _extent(folder: Path) -> _Extent | None:
    """Read the log without opening it, which would write; None if it is damaged."""
    with (
        suppress(OSError, ValueError, Broken, struct.error, StorageError),
        closing(LogFile(folder / LOG / DATA)) as log,
    ):
        disk_id, hard = log.disk_and_hard_state()
        cycle = write_ahead.Cycle(log.states()[1].number, log.secret())
        if frames := write_ahead.frames_in(write_ahead.read_file(folder / LOG), cycle):
            hard = frames[max(frames)].hard
        end = hard.votes.behind.index or hard.reach.index
        return [disk_id, hard.promised, hard.current_epoch, end]
    return None


def records_in(folder: Path) -> list[Path]:
    """Return the records in a data folder, whether they apply or not."""
    return [file for cause in Cause if os.path.lexists(file := cause.file_in(folder))]


def remove_records(folder: Path) -> None:
    """End any quarantine durably; raises StorageFailed. The caller holds the folder's lock."""
    for file in records_in(folder):
        with writing_to(file.parent):
            file.unlink()
        sync_folder(file.parent)
