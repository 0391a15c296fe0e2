"""The file in which all programs of a row note what happens to them, by the monotonic clock."""

import json
import time
from enum import StrEnum, auto
from pathlib import Path
from typing import NamedTuple


class Event(StrEnum):
    """What a note says."""

    # The lock at the path `subject` was held from `since` until `at`.
    TERM = auto()
    RESERVATION = auto()
    PERMIT = auto()
    SHARD = auto()
    SHORT_HOLD = auto()
    # A call that began at `since` has returned. A write has its path as the subject.
    LOCK = auto()
    TRY = auto()
    WRITE = auto()
    PUBLICATION = auto()
    # A reader has the setting whose publication began at `since`.
    CONFIG = auto()
    WATCH = auto()
    BACKUP = auto()
    # Something has failed, and `subject` says what.
    LOST_HOLD = auto()
    LOST_RESERVATION = auto()
    TIMEOUT = auto()
    ERROR = auto()
    # The drill has reached the step `subject`, at that time of the logs' clock.
    STEP = auto()


LASTING_HOLDS = (Event.TERM, Event.RESERVATION, Event.PERMIT, Event.SHARD)
Activity = tuple[str, Event]
"""A client, and an event that it notes again and again while it works."""


class Note(NamedTuple):
    who: str
    event: Event
    since: float
    at: float
    subject: str = ""

    @property
    def worked_after(self) -> float:
        """The latest time after which the activity has certainly worked."""
        return self.at if self.event in LASTING_HOLDS else self.since


class Notebook:
    """One client's access to the notes. Any thread may write; only one may read."""

    def __init__(self, folder: str | Path, who: str) -> None:
        self._file = Path(folder, "notes.jsonl")
        self._file.touch()
        self._who = who
        self._notes: list[Note] = []
        self._bytes_read = 0

    def note(self, event: Event, subject: str = "", *, since: float = 0, at: float = 0) -> None:
        """Append a note. Both times default to now."""
        at = at or time.monotonic()
        line = json.dumps(Note(self._who, event, since or at, at, subject))
        with self._file.open("ab", buffering=0) as file:  # one system call, so lines never mix
            file.write(f"{line}\n".encode())

    def read(self) -> list[Note]:
        """Return the notes of all clients."""
        with self._file.open("rb") as file:
            file.seek(self._bytes_read)
            *lines, _unfinished = file.read().split(b"\n")
        for line in lines:
            self._bytes_read += len(line) + 1
            who, event, *rest = json.loads(line)
            self._notes.append(Note(who, Event(event), *rest))
        return self._notes.copy()
