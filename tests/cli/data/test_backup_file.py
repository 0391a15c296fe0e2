"""How `coord backup` writes to a file, a pipe or standard output."""

import io
import os
from contextlib import redirect_stderr, redirect_stdout, suppress

import pytest

from coord.base.wire.errors import BadArguments
from coord.cli.data import backup_file
from coord.cli.data.backup_file import opened
from coord.server.backups.backup_file import BackupSummary


def test_a_pipe_a_device_and_a_link_stay_what_they_are(tmp_path):
    pipe, link, far = tmp_path / "pipe", tmp_path / "link", tmp_path / "far"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    link.symlink_to(far)
    for path in (pipe, link):
        with opened(str(path)) as file:
            file.write(b"all of it")
    assert os.read(reader, 100) == far.read_bytes() == b"all of it"
    assert pipe.is_fifo()
    assert link.is_symlink()
    os.close(reader)


def test_of_two_backups_that_write_one_file_at_once_the_later_one_stays_whole(tmp_path):
    path = tmp_path / "backup"
    with opened(str(path)) as slow:
        slow.write(b"begun first, ")
        with opened(str(path)) as quick:
            quick.write(b"ended first")
        assert path.read_bytes() == b"ended first"
        slow.write(b"ended last")
    assert path.read_bytes() == b"begun first, ended last"
    assert list(tmp_path.iterdir()) == [path]


def test_a_failed_backup_leaves_the_one_before(tmp_path):
    (path := tmp_path / "backup").write_bytes(b"yesterday")
    with suppress(BadArguments), opened(str(path)) as file:
        file.write(b"half")
        raise BadArguments
    assert path.read_bytes() == b"yesterday"


def test_a_backup_to_standard_output_is_flushed_before_it_counts_as_written():
    with io.TextIOWrapper(io.BufferedWriter(pipe := io.BytesIO())) as out, redirect_stdout(out):
        with opened("-") as file:
            file.write(b"all")
        assert pipe.getvalue() == b"all"


def test_the_summary_stays_out_of_a_backup_on_standard_output_by_any_name(capsys):
    reader, writer = os.pipe()
    with open(writer, "w", encoding="utf-8") as output, redirect_stdout(output):
        with opened(f"/dev/fd/{writer}") as file:
            file.write(b"the backup")
        backup_file.report(f"/dev/fd/{writer}", BackupSummary(7, "", "", 0, 0, 0, 0))
    with open(reader, "rb") as piped:
        assert piped.read() == b"the backup"
    assert "zxid 0x7" in capsys.readouterr().err


def test_the_summary_stays_out_of_a_backup_if_standard_error_is_closed(capsys):
    with redirect_stderr(None):
        backup_file.report("-", BackupSummary(7, "", "", 0, 0, 0, 0))
    assert capsys.readouterr().out == ""


def test_a_backup_is_refused_if_messages_would_land_in_it(tmp_path):
    refused = pytest.raises(ValueError, match="send standard error elsewhere")
    with (
        (tmp_path / "both").open("w") as both,
        redirect_stdout(both),
        redirect_stderr(both),
        refused,
        opened("-"),
    ):
        pass
