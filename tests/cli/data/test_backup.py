"""What `coord backup` writes, checks and refuses."""

import json
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner

from coord.base.wire.errors import NoAuth, OperationTimeout
from coord.cli.data.backup import _report_damage, backup
from coord.cli.data.restore import restore
from coord.server.backups.followed_files import MISSING, Damage
from coord.server.backups.rehearsal import note_rehearsal
from tests.backups.followed_folders import flip, kept

__all__ = ["kept"]


def test_a_backup_that_cannot_be_read_or_is_damaged_is_named(tmp_path):
    """`backup check` also fails for a folder that holds no backup at all."""
    file = tmp_path / "0000000001.backup"
    for change, said in (
        (lambda: None, f"{tmp_path} holds no backup: "),
        (file.mkdir, f"{file} cannot be used: Is a directory; check the path"),
        (lambda: (file.rmdir(), file.touch()), f"{file} is not an intact backup: "),
    ):
        change()
        done = CliRunner().invoke(backup, ["check", str(tmp_path)])
        assert done.exit_code == 1
        assert f"coord: {said}" in done.output


def test_a_time_that_is_still_to_come_is_refused(tmp_path):
    """A user east of UTC who omits the time zone would otherwise restore the latest state."""
    ahead = datetime.now(UTC).astimezone(timezone(timedelta(hours=2)))
    local = ahead.replace(tzinfo=None).isoformat()
    for at in (local, ahead.isoformat()):
        told = CliRunner().invoke(restore, [str(tmp_path), "none.toml", "--at", at]).output
        assert ("is in the future" in told) == (at == local)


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


@pytest.mark.parametrize(
    ("error", "status", "words"),
    [
        (trio.TooSlowError, 69, "no server of zk://a:1 answers"),
        (OperationTimeout, 69, "has no data to back up"),
        (NoAuth, 1, "take it as the super user"),
    ],
)
def test_a_failed_download_says_why(tmp_path, monkeypatch, error, status, words):
    def fail(_config, _work):
        raise error

    monkeypatch.setattr("coord.cli.data.backup.run_connected", fail)
    hosts = "zk://a:1?auth=digest:ann:secret"
    done = CliRunner().invoke(backup, [str(tmp_path / "new"), "--hosts", hosts])
    assert (done.exit_code, words in done.stderr) == (status, True), done.stderr


@pytest.mark.parametrize(
    "variables",
    [{"COORD_HOSTS": "zk://a:1?read_only=true"}, {"COORD_HOSTS": "a:1", "COORD_READ_ONLY": "true"}],
)
def test_a_followed_backup_accepts_no_read_only_replica(tmp_path, monkeypatch, variables):
    used = []
    monkeypatch.setattr("coord.cli.data.backup.run_connected", lambda first, _: used.append(first))
    CliRunner().invoke(backup, ["--follow", str(tmp_path / "new")], env=variables)
    assert [config.read_only for config in used] == [False]


def test_a_rehearsal_needs_room_to_restore_but_none_in_the_folder(kept, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(13, "denied")

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("coord.cli.data.backup.note_rehearsal", refuse)
    done = kept.check("--rehearse", "--json")
    assert (done.exit_code, len(json.loads(done.stdout))) == (0, 1)
    assert "the rehearsal is not recorded" in done.stderr
    monkeypatch.setenv("TMPDIR", str(tmp_path / "not mounted"))
    assert CliRunner().invoke(backup, ["check", "--rehearse", str(kept.backups[0])]).exit_code == 1


def test_a_check_gives_the_time_of_the_last_rehearsal(kept):
    note_rehearsal(kept.folder, 1_700_000_000)
    assert "last rehearsed at 2023-11-1" in kept.check().stdout


def test_no_period_begins_at_a_backup_whose_end_is_damaged(kept):
    flip(kept.backups[0], kept.backups[0].stat().st_size - 50)
    [period] = json.loads(kept.check("--json").stdout)
    assert period["since"]["number"] == int(kept.backups[1].stem)


@pytest.mark.parametrize(
    ("name", "fault", "is_torn_end", "is_whole", "ending"),
    [
        (
            "1.backup",
            "is damaged",
            False,
            False,
            "can be restored without this backup; check the disk of the backup folder",
        ),
        ("1.backup", MISSING, False, True, "no action is needed unless you need other times"),
        ("1.log", "is damaged", False, True, "no action is needed unless you need other times"),
        ("1.log", "ends within a record", True, True, "no damage, and needs no action"),
    ],
)
def test_a_check_says_what_a_fault_costs(capsys, name, fault, is_torn_end, is_whole, ending):
    assert _report_damage([Damage(Path(name), fault, is_torn_end)], []) is is_whole
    assert capsys.readouterr().err.endswith(f"{ending}\n")
