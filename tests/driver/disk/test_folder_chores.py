"""When a running replica warns that one of its files is removed, emptied or replaced."""

import shutil
from contextlib import closing

import pytest

from coord.core.status.event_log import Level
from coord.server.driver.disk.folder_chores import OpenFiles
from coord.server.storage.errors import StorageFailed
from coord.server.storage.storage import Storage
from tests.driver.disk.checkpoints import HeldJobs

LOST, ANEW = "first take a backup", "restart this replica, and it creates the files again"


@pytest.fixture
def storage(tmp_path):
    with closing(Storage.open(tmp_path / "data", 1)) as opened:
        yield opened


def watched(storage):
    lines = []
    files = OpenFiles(storage, lambda: True, lines.append)
    storage.write_ahead()
    files.log_lost_files()
    assert lines == []
    return files, lines


@pytest.mark.parametrize(
    ("name", "way"),
    [
        *((name, LOST) for name in ("", "log", "log/data.mdb", "log/ahead", "tree.1/data.mdb")),
        *((name, ANEW) for name in ("lock", "log/flushed")),
        ("identity.json", """`echo '{"format": 2, "replica": 1}' > """),
    ],
)
def test_a_file_that_is_moved_away_is_logged_once_and_again_when_it_is_back(
    storage, tmp_path, name, way
):
    files, lines = watched(storage)
    away = (storage.folder.path / name).rename(tmp_path / "away")
    for _ in range(2):
        files.log_lost_files()
    assert [(line.level, line.text) for line in lines] == [(Level.ERROR, files.warning)]
    assert name in files.warning
    assert way in files.warning
    away.rename(storage.folder.path / name)
    files.log_lost_files()
    assert (files.warning, lines[-1].text) == ("", "the files of the data folder are back")


def test_a_copy_in_the_place_of_the_folder_is_logged_and_left_alone(storage, tmp_path):
    files, _lines = watched(storage)
    shutil.copytree(storage.folder.path.rename(tmp_path / "away"), storage.folder.path)
    files.log_lost_files()
    assert LOST in files.warning
    for change in (storage.begin_import, lambda: storage.folder.remove_tree("tree.1")):
        with pytest.raises(StorageFailed, match="is gone or replaced"):
            change()
    assert [path.name for path in storage.folder.path.glob("tree.*")] == ["tree.1"]


def test_a_tree_that_was_received_takes_the_place_of_the_old_one(storage):
    files, lines = watched(storage)
    name, target = storage.begin_import()
    target.finish(target.checkpoint)
    storage.log.name_tree(name)
    storage.install()
    files.log_lost_files()
    assert lines == []
    storage.folder.remove_tree(name)
    files.log_lost_files()
    assert "gone or replaced: tree.2/data.mdb." in files.warning


def test_an_identity_file_that_is_written_anew_is_no_trouble(storage):
    files, lines = watched(storage)
    identity = storage.folder.path / "identity.json"
    for _ in range(2):
        shutil.copy(identity, identity.with_name("new")).replace(identity)
        files.log_lost_files()
    assert lines == []


def test_a_file_that_is_emptied_counts_as_gone(storage):
    files, _lines = watched(storage)
    (storage.folder.log_path / "ahead").write_bytes(b"")
    files.log_lost_files()
    assert LOST in files.warning


def test_a_look_that_began_before_the_tree_was_replaced_raises_no_alarm(storage):
    files, lines = watched(storage)
    thread = HeldJobs()
    files.log_lost_files(thread.submit)
    name, target = storage.begin_import()
    target.finish(target.checkpoint)
    storage.log.name_tree(name)
    storage.install()
    thread.run()
    assert lines == []
