"""`coord export` writes a ZooKeeper server's data, and says how to start that server."""

from pathlib import Path

from click.testing import CliRunner

from coord.cli.data.export import export
from coord.cli.data.importing import import_
from coord.zookeeper.export import state_in
from tests.zookeeper.files import snapshot_of


def test_a_second_export_does_not_touch_the_first(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "snapshot.0").write_bytes(snapshot_of(2, 4))
    assert CliRunner().invoke(import_, ". backup").exit_code == 0
    assert [CliRunner().invoke(export, "backup out").exit_code for _ in range(2)] == [0, 2]
    assert len(list((tmp_path / "out/version-2").glob("snapshot.*"))) == 1


def test_export_names_what_zookeeper_must_be_configured_with(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("coord.cli.data.export.FRAME_BYTES_MAX", -1)
    (tmp_path / "snapshot.0").write_bytes(snapshot_of(2, 4))
    CliRunner().invoke(import_, ". backup --digest-algorithm SHA3-256")
    said = CliRunner().invoke(export, "backup out").stdout
    assert "digestAlg=SHA3-256 into each zoo.cfg" in said
    assert "start the ZooKeeper servers with -Djute.maxbuffer=" in said


def test_an_export_reports_its_progress_up_to_the_end(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "snapshot.0").write_bytes(snapshot_of(2, 4))
    CliRunner().invoke(import_, ". backup")
    steps = []
    with Path("backup").open("rb") as file, state_in(file, tmp_path, lambda *at: steps.append(at)):
        done, total = steps[-1]
    assert done == total > 0
