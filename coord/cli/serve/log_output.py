"""Writes a replica's log to standard error: one line per record, as text or JSON.

1. A replica never waits for the reader of its log. A thread writes, and up to LINES_MAX lines queue
   for it while a pipe is full or a disk hangs or is full. Further lines are only counted.
2. A record is one line of bounded length without control characters, whatever a client, a peer or a
   file put into it. Only a traceback, at `--log-level debug`, is longer.
3. Times are ISO 8601 with their zone.
"""

import errno
import json
import logging
import os
import select
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from queue import Full, Queue
from threading import Thread
from typing import Any, Final

import click

from coord.cli.options import Decorator, combined, option

LEVELS: Final = ("debug", "info", "warning", "error")
FORMATS: Final = ("text", "json")
LINES_MAX: Final = 1000
"""More than a normal night's log: a few hundred kilobytes."""
CHARACTERS_MAX: Final = 2000
"""Per message. A replica's own messages take under a quarter of this."""
LAST_LINES_S: Final = 1.0
"""At exit, the process waits this long for its last lines to be written."""
FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})
"""Writes to a full disk are retried: if it holds the data too, the lines report that trouble."""
FULL_AGAIN_S: Final = 0.2
PRIORITIES: Final = {"DEBUG": 7, "INFO": 6, "WARNING": 4, "ERROR": 3, "CRITICAL": 2}
"""The levels of systemd's journal."""


def _log_option(name: str, choices: tuple[str, ...], default: str, meaning: str) -> Decorator:
    kind = click.Choice(choices, case_sensitive=False)
    variable = f"COORD_LOG_{name.upper()}"
    return option(
        f"--log-{name}", type=kind, default=default, envvar=variable, show_envvar=True, help=meaning
    )


log_options = combined(
    _log_option("level", LEVELS, "info", "The lowest level that a replica logs to standard error."),
    _log_option("format", FORMATS, "text", "The log's format; json has one object per line."),
)


@contextmanager
def logging_to_stderr(level: str, form: str) -> Iterator[None]:
    """Log to standard error in this block."""
    handler = StandardError()
    handler.setFormatter(JsonLine() if form == "json" else TextLine())
    root = logging.getLogger()
    level_before = root.level
    root.addHandler(handler)
    root.setLevel(level.upper())
    try:
        yield
    finally:
        root.setLevel(level_before)
        root.removeHandler(handler)
        handler.close()


def printable(text: str) -> str:
    """Return the text in one line, without control characters, and not too long."""
    if len(text) <= CHARACTERS_MAX and text.isprintable():
        return text
    shown = "".join(
        letter if letter.isprintable() else letter.encode("unicode_escape").decode()
        for letter in text[:CHARACTERS_MAX]
    )
    return shown if len(text) <= CHARACTERS_MAX else f"{shown}..."


def _time(record: logging.LogRecord) -> str:
    return datetime.fromtimestamp(record.created).astimezone().isoformat(timespec="milliseconds")


class JsonLine(logging.Formatter):
    """`{"time": …, "level": …, "replica": …, "message": …}`."""

    def format(self, record: logging.LogRecord) -> str:
        """Return a record as JSON."""
        fields: dict[str, Any] = {"time": _time(record), "level": record.levelname}
        if (replica := getattr(record, "replica", None)) is not None:
            fields["replica"] = replica
        if (audit := getattr(record, "audit", None)) is not None:
            return json.dumps(fields | {"audit": audit})
        fields["message"] = printable(record.getMessage())
        if (access := getattr(record, "access", None)) is not None:
            fields["access"] = access | {"path": printable(access["path"])}
        if record.exc_info:
            fields["traceback"] = self.formatException(record.exc_info)
        return json.dumps(fields, ensure_ascii=False)


class TextLine(JsonLine):
    """`2026-01-31T23:59:59.999+01:00 WARNING replica 1: …`, or `coord: …` for a fatal error."""

    def format(self, record: logging.LogRecord) -> str:
        """Format a record. Audit records are always JSON."""
        if hasattr(record, "audit"):
            return super().format(record)
        message = printable(record.getMessage())
        if record.levelno >= logging.CRITICAL:
            return f"coord: {message}"
        replica = getattr(record, "replica", None)
        who = f"replica {replica}: " if replica is not None else ""
        line = f"{_time(record)} {record.levelname} {who}{message}"
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class StandardError(logging.Handler):
    """Hands lines to a thread that writes them (rule 1)."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: Queue[bytes | None] = Queue(LINES_MAX)
        self._lost = 0
        self._is_closed = False
        self._is_journal = _is_journal()
        self._thread = Thread(target=self._write_all, name="standard error", daemon=True)
        self._thread.start()

    def format(self, record: logging.LogRecord) -> str:
        """Format a record, with the journal's priority if needed."""
        line = super().format(record)
        priority = PRIORITIES.get(record.levelname, PRIORITIES["INFO"])
        return f"<{priority}>{line}" if self._is_journal else line

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record."""
        try:
            self._lines.put_nowait(f"{self.format(record)}\n".encode(errors="backslashreplace"))
        except Full:
            self._lost += 1

    def close(self) -> None:
        """Wait briefly for the last lines. Wait only once, though `logging` calls this again."""
        if not self._is_closed:
            self._is_closed = True
            with suppress(Full):
                self._lines.put(None, timeout=LAST_LINES_S)
            self._thread.join(LAST_LINES_S)
        super().close()

    def _write_all(self) -> None:
        line: bytes | None = b""
        while line is not None:
            line = self._lines.get()
            _write(line or b"")
            if self._lost and self._lines.empty():
                _write(self._lost_lines())

    def _lost_lines(self) -> bytes:
        lost = self._lost
        self._lost = 0
        text = (
            f"{lost} lines are lost: standard error was blocked; check the program that reads this"
            " log"
        )
        record = logging.LogRecord(__name__, logging.WARNING, "", 0, text, None, None)
        return f"{self.format(record)}\n".encode()


def _is_journal() -> bool:
    """Whether systemd's journal reads the lines. It takes their levels from a prefix."""
    try:
        there = os.fstat(sys.stderr.fileno())
    except AttributeError, OSError, ValueError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{there.st_dev}:{there.st_ino}"


def _write(line: bytes) -> None:
    """Write a line in one call if possible, because replicas may share a terminal.

    This bypasses Python's buffer, whose lock the thread might hold when the process exits.
    """
    try:
        descriptor = sys.stderr.fileno()
    except AttributeError, OSError, ValueError:  # it is missing, or replaced by an object
        with suppress(AttributeError, OSError, ValueError):
            sys.stderr.write(line.decode())
        return
    while line:
        try:
            line = line[os.write(descriptor, line) :]
        except BlockingIOError:
            select.select([], [descriptor], [])
        except OSError as error:
            if error.errno not in FULL:
                return  # the reader is gone; the replica keeps running
            time.sleep(FULL_AGAIN_S)
