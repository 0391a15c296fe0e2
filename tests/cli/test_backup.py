"""What `coord backup` and `coord restore` refuse, and in which words."""

import io
import json
import os
from datetime import UTC, datetime, timedelta, timezone

import pytest
from click.testing import CliRunner

from coord.cli import backup_file
from coord.cli.backup import backup
from coord.cli.backup_file import opened
from coord.cli.restore import restore
from coord.wire.errors import BadArguments
from tests.storage.test_archive_damage import kept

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
