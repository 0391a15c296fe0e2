"""What `coord backup` and `coord restore` refuse, and in which words."""

import io
import json
import os
from contextlib import redirect_stdout, suppress
from datetime import UTC, datetime, timedelta, timezone

import pytest
import trio
from click.testing import CliRunner

from coord.cli import backup_file
from coord.cli.backup import backup
from coord.cli.backup_file import opened
from coord.cli.restore import restore
from coord.storage.rehearsal import note_rehearsal
from coord.wire.errors import BadArguments, NoAuth, OperationTimeout
from tests.storage.test_archive_damage import flip, kept

__all__ = ["kept"]


def test_a_backup_that_cannot_be_read_or_is_damaged_is_named(tmp_path):
    """Nor is a folder without one taken for a whole one."""
    file = tmp_path / "0000000001.backup"
    for change, said in (
        (lambda: None, f"{tmp_path} holds no backup\n"),
        (file.mkdir, f"{file} cannot be used: Is a directory\n"),
        (lambda: (file.rmdir(), file.touch()), f"{file} is no whole backup: "),
    ):
        change()
        done = CliRunner().invoke(backup, ["check", str(tmp_path)])
        assert done.exit_code == 1
        assert f"coord: {said}" in done.output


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


def test_a_time_that_is_still_to_come_is_refused(tmp_path):
    """Who leaves out the zone of a clock ahead of UTC would else get the state of today."""
    ahead = datetime.now(UTC).astimezone(timezone(timedelta(hours=2)))
    local = ahead.replace(tzinfo=None).isoformat()
    for at in (local, ahead.isoformat()):
        told = CliRunner().invoke(restore, [str(tmp_path), "none.toml", "--at", at]).output
        assert ("is in the future" in told) == (at == local)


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


def test_a_stopped_replica_is_backed_up_to_standard_output_and_checked(kept, tmp_path):
    done = CliRunner().invoke(backup, ["-", "--data", str(tmp_path / "replica")])
    assert done.exit_code == 0
    checked = CliRunner().invoke(backup, ["check", "--json", "-"], done.stdout_bytes)
    assert f"-: zxid 0x{json.loads(checked.stdout)['zxid']:x}," in done.stderr


def test_the_periods_of_a_folder_as_json(kept):
    [whole] = json.loads(kept.check("--json").stdout)
    assert (whole["is_cut"], whole["damage"]) == (False, None)
    kept.logs[-1].unlink()
    [cut] = json.loads(kept.check("--json").stdout)
    assert (cut["is_cut"], cut["since"]) == (True, whole["since"])
    assert kept.logs[-1].name in cut["damage"]
    assert (cut["last"], cut["until_ms"]) == (whole["last"] - 4, whole["until_ms"] - 4000)


@pytest.mark.parametrize(("is_seekable", "attempts"), [(True, 5), (False, 1)])
async def test_a_download_is_tried_again_only_into_a_file(monkeypatch, is_seekable, attempts):
    tried = []

    async def lose_the_server(*_):
        tried.append(1)
        raise BadArguments

    monkeypatch.setattr(backup_file, "_copy_once", lose_the_server)
    target = io.BytesIO()
    target.seekable = lambda: is_seekable
    with pytest.raises(BadArguments):
        await backup_file.copy(None, target, print)
    assert len(tried) == attempts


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


@pytest.mark.parametrize(
    ("error", "status", "words"),
    [
        (trio.TooSlowError, 69, "no server of zk://a:1 answers"),
        (OperationTimeout, 69, "has no state to send"),
        (NoAuth, 1, "take it as the super user"),
    ],
)
def test_a_failed_download_says_why(tmp_path, monkeypatch, error, status, words):
    def fail(_config, _work):
        raise error

    monkeypatch.setattr("coord.cli.backup.run_connected", fail)
    hosts = "zk://a:1?auth=digest:ann:secret"
    done = CliRunner().invoke(backup, [str(tmp_path / "new"), "--hosts", hosts])
    assert (done.exit_code, words in done.stderr) == (status, True), done.stderr


def test_a_rehearsal_needs_room_to_restore_but_none_in_the_folder(kept, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(13, "denied")

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("coord.cli.backup.note_rehearsal", refuse)
    done = kept.check("--rehearse", "--json")
    assert (done.exit_code, len(json.loads(done.stdout))) == (0, 1)
    assert "the rehearsal is not recorded" in done.stderr
    monkeypatch.setenv("TMPDIR", str(tmp_path / "not mounted"))
    assert CliRunner().invoke(backup, ["check", "--rehearse", str(kept.backups[0])]).exit_code == 1


def test_a_check_gives_the_time_of_the_last_rehearsal(kept):
    note_rehearsal(kept.folder, 1_700_000_000)
    assert "last rehearsed 2023-11-1" in kept.check().stdout


def test_no_period_begins_at_a_backup_whose_end_is_damaged(kept):
    flip(kept.backups[0], kept.backups[0].stat().st_size - 50)
    [period] = json.loads(kept.check("--json").stdout)
    assert period["since"]["number"] == int(kept.backups[1].stem)
