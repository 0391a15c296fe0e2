"""A command that cannot start is reported with the real cause."""

import math
import os

import pytest

from coord.cli.child.guardian_pipes import start_guardian
from coord.cli.child.start_failures import refuse_missing, start_failure
from coord.cli.znodes.watch import Watching


def test_a_missing_program_differs_from_one_that_is_not_executable(tmp_path):
    program = tmp_path / "program"
    for status in ("127", "126"):
        with pytest.raises(SystemExit, match=status):
            refuse_missing([str(program)])
        program.touch()


@pytest.mark.parametrize(
    ("content", "mode", "status", "words"),
    [
        (b"#!/bin/sh\r\ntrue\r\n", 0o755, 127, "CRLF"),
        (b"#!/usr/bin/env sh\r\ntrue\r\n", 0o755, 127, "CRLF"),
        (b"\xef\xbb\xbf#!/bin/sh\n", 0o755, 126, "byte order mark"),
        ("#!/bin/sh\n".encode("utf-16"), 0o755, 126, "byte order mark"),
        (b"#! /no/python -u\n", 0o755, 127, "interpreter '/no/python' does not exist"),
        (b"true\n", 0o755, 126, "begin it with #!/bin/sh"),
        (b"#!/bin/sh\n", 0o644, 126, "chmod +x"),
    ],
)
@pytest.mark.parametrize("by_path", [False, True])
def test_a_script_that_cannot_start_is_reported_with_the_cause(  # noqa: PLR0913
    tmp_path, monkeypatch, capsys, content, mode, status, words, by_path
):
    (script := tmp_path / "job").write_bytes(content)
    script.chmod(mode)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    command = ["job" if by_path else str(script)]

    def start():
        refuse_missing(command)
        with start_guardian() as guard, pytest.raises(OSError, match="Errno") as failed:
            guard.start(command, {}, math.inf)
        raise SystemExit(start_failure(command, failed.value))

    with pytest.raises(SystemExit, match=str(status)):
        start()
    assert words in capsys.readouterr().err


async def test_watch_says_why_its_command_cannot_start(tmp_path, capsys):
    flags = {"as_json": False, "once": False, "fail": False}
    watching = Watching(hosts="a:1", path="/", command=[str(tmp_path / "gone")], **flags)
    await watching._handle(None)
    assert watching._status == 127
    assert "gone: No such file or directory; check the program's name" in capsys.readouterr().err
