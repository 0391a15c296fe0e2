"""A replica's log on stderr: its text and JSON formats, a slow reader, and a full disk."""

import json
import logging
import os
import subprocess
import sys
from contextlib import closing
from datetime import datetime
from types import SimpleNamespace

import pytest

from coord.cli.serve.log_output import (
    CHARACTERS_MAX,
    LINES_MAX,
    JsonLine,
    StandardError,
    TextLine,
    _write,
    logging_to_stderr,
    printable,
)

LOG = logging.getLogger("coord.test")


def record(level, text, *values, **extra):
    return LOG.makeRecord(LOG.name, level, "", 0, text, values, None, extra=extra)


def test_a_text_line_has_time_zone_level_and_replica_except_for_a_fatal_message():
    line = TextLine().format(record(30, "%s is lost", "it", replica=2))
    time, level, message = line.split(" ", 2)
    assert datetime.fromisoformat(time).utcoffset() is not None
    assert (level, message) == ("WARNING", "replica 2: it is lost")
    assert TextLine().format(record(50, "no such file")) == "coord: no such file"


def test_a_json_line_has_the_same_content_in_fields():
    fields = json.loads(JsonLine().format(record(20, "started", replica=3)))
    assert datetime.fromisoformat(fields.pop("time")).utcoffset() is not None
    assert fields == {"level": "INFO", "replica": 3, "message": "started"}


@pytest.mark.parametrize("form", [TextLine(), JsonLine()])
def test_an_entry_of_the_audit_log_is_json_in_either_form(form):
    entry = {"operation": "create", "path": "/a\n2026-01-01 INFO forged"}
    line = form.format(record(20, "", replica=3, audit=entry))
    fields = json.loads(line)
    assert (fields["replica"], fields["audit"]) == (3, entry)
    assert "\n" not in line


@pytest.mark.parametrize(
    ("said", "shown"),
    [
        ("a\n2026-01-01 INFO forged", r"a\n2026-01-01 INFO forged"),
        ("\x1b[2Jcleared", r"\x1b[2Jcleared"),
        ("\u202egnp.exe \udcff", r"\u202egnp.exe \udcff"),
        ("Grüße 日本", "Grüße 日本"),
        ("x" * CHARACTERS_MAX, "x" * CHARACTERS_MAX),
        ("x" * (CHARACTERS_MAX + 1), "x" * CHARACTERS_MAX + "..."),
    ],
)
def test_no_message_can_break_out_of_its_line(said, shown):
    assert printable(said) == shown
    assert TextLine().format(record(20, "%s", said)).endswith(f"INFO {shown}")


PATIENT = "from coord.cli.serve import log_output; log_output.LAST_LINES_S = 60"
"""Python code that makes a program wait up to 60 s for its last log lines to be written."""

PROGRAM = f"""
import logging
from coord.cli.serve.log_output import logging_to_stderr
with logging_to_stderr("info", "text"):
    for number in range({2 * LINES_MAX}):
        logging.info("%d %s", number, "x" * 1000)
    print(flush=True)
"""


def test_a_full_pipe_holds_up_neither_the_replica_nor_its_end():
    read, write = os.pipe()
    try:
        subprocess.run([sys.executable, "-c", PROGRAM], stderr=write, timeout=60, check=True)
    finally:
        os.close(write)
    with os.fdopen(read, "rb") as pipe:
        assert b"INFO 0 xxx" in pipe.readline()


def test_systemds_journal_learns_the_level_of_a_line():
    read, write = os.pipe()
    with os.fdopen(read, "rb") as pipe, os.fdopen(write, "wb") as journal:
        there = os.fstat(write)
        environment = {**os.environ, "JOURNAL_STREAM": f"{there.st_dev}:{there.st_ino}"}
        command = [sys.executable, "-c", PROGRAM.replace("logging.info", "logging.warning")]
        with subprocess.Popen(command, stderr=journal, env=environment):
            assert b"WARNING 0 xxx" in (line := pipe.readline())
    assert line.startswith(b"<4>")


def test_lines_that_were_lost_are_counted():
    program = PATIENT + PROGRAM.replace("flush=True)", "flush=True); input()")
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", program], text=True, **pipes) as process:
        process.stdout.readline()  # all lines are logged by now, and none has been read
        lines = process.communicate("\n", timeout=60)[1].splitlines()
    kept = len(lines) - 1
    assert LINES_MAX <= kept < 2 * LINES_MAX
    assert f"WARNING {2 * LINES_MAX - kept} lines are lost" in lines[-1]


def test_lines_wait_for_room_on_their_disk():
    program = """
import logging, os
from coord.cli.serve.log_output import logging_to_stderr
log = os.dup(2)
os.dup2(os.open("/dev/full", os.O_WRONLY), 2)
with logging_to_stderr("info", "text"):
    logging.info("the disk is full")
    while logging.getLogger().handlers[-1]._lines.qsize():
        pass
    os.dup2(log, 2)
"""
    done = subprocess.run(
        [sys.executable, "-c", PATIENT + program], capture_output=True, check=True
    )
    assert done.stderr.endswith(b"INFO the disk is full\n")


def test_a_traceback_reaches_a_standard_error_without_a_descriptor(capsys, caplog):
    caplog.set_level("WARNING")
    with logging_to_stderr("info", "json"):
        LOG.info("ended", exc_info=KeyError("gone"))
        [handler] = logging.getLogger().handlers[-1:]
    handler._thread.join()
    assert handler not in logging.getLogger().handlers
    assert logging.getLogger().level == logging.WARNING
    assert json.loads(capsys.readouterr().err)["traceback"] == "KeyError: 'gone'"


def test_lost_lines_are_reported_once_the_queue_is_empty(monkeypatch):
    written = []
    monkeypatch.setattr("coord.cli.serve.log_output._write", written.append)
    with closing(StandardError()) as handler:
        handler._lost = 3
    handler._thread.join()
    assert b"3 lines are lost" in b"".join(written)


def test_a_line_that_is_taken_in_parts_arrives_whole(monkeypatch, capfd):
    room = iter([2, None, 3, 100])

    def write(descriptor, data):
        if (count := next(room)) is None:
            raise BlockingIOError
        return os.write(descriptor, data[:count])

    monkeypatch.setattr("coord.cli.serve.log_output.os", SimpleNamespace(write=write))
    _write(b"one whole line\n")
    assert capfd.readouterr().err == "one whole line\n"


def test_each_report_of_lost_lines_counts_only_the_new_ones():
    with closing(StandardError()) as handler:
        handler._lost = 3
        assert handler._lost_lines().startswith(b"3 lines are lost")
        handler._lost += 2
        assert handler._lost_lines().startswith(b"2 lines are lost")


def test_the_log_waits_for_its_last_lines_only_once():
    handler = StandardError()
    handler.close()
    handler._thread = SimpleNamespace(join=lambda _seconds: pytest.fail("it waits again"))
    handler.close()
