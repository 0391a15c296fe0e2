"""Tests `coord backup check --rehearse`, which tries a restore into a temporary folder.

The tests check when such a rehearsal fails, and that the backup folder records the time of the last
successful one.
"""

import io

import pytest
from click.testing import CliRunner

from coord.cli.data.backup import backup
from coord.server.backups.backup_file import Backup
from coord.server.backups.rehearsal import note_rehearsal, rehearse_file, rehearsed_s
from coord.server.storage.errors import DamagedTree
from tests.backups.followed_folders import FollowedFolder, flip
from tests.backups.restores import replica
from tests.operations.server import TIME_MS

__all__ = ["replica"]


@pytest.fixture
def kept(tmp_path):
    return FollowedFolder(tmp_path)


def test_a_rehearsal_finds_a_znode_that_no_parent_lists(replica, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    tree = replica.server.machine._tree
    tree.place(b"/nobody/orphan", tree.node(b"/app"))
    tree.save()
    replica.flush()
    backup = b"".join(Backup.begin(replica.storage.tree, TIME_MS))
    with pytest.raises(DamagedTree, match="do not match the backup's digest"):
        rehearse_file(io.BytesIO(backup), print)


def test_only_the_last_rehearsal_is_noted_even_if_the_clock_was_ahead_before(tmp_path):
    for now_s in (2000, 1000):
        note_rehearsal(tmp_path, now_s)
    assert rehearsed_s(tmp_path) == 1000


def test_a_rehearsal_restores_and_leaves_only_a_note_of_its_time(kept, tmp_path, monkeypatch):
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    data = kept.logs[-1].read_bytes()
    flip(kept.logs[-1], 60)
    assert (kept.check("--rehearse").exit_code, rehearsed_s(kept.folder)) == (1, 0)
    kept.logs[-1].write_bytes(data)
    assert f"was restored: zxid 0x{kept.zxid:x}," in kept.check("--rehearse").stdout
    assert rehearsed_s(kept.folder) >= int(kept.config.stat().st_mtime)
    assert "last rehearsed" in kept.check().stdout
    done = CliRunner().invoke(backup, ["check", "--rehearse", "-"], kept.backups[0].read_bytes())
    assert "is whole, and was restored" in done.stdout
    assert not list(scratch.iterdir())


def test_a_rehearsal_fails_where_the_restore_would_although_all_files_are_whole(
    kept, tmp_path, monkeypatch
):
    monkeypatch.setenv("TMPDIR", str(tmp_path / "not mounted"))
    done = kept.check("--rehearse")
    assert (done.exit_code, rehearsed_s(kept.folder)) == (1, 0)
    assert "not mounted" in done.stderr
