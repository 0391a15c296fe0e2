"""Which data folders a replica may use."""

import json
import os
import stat
import sys
from contextlib import closing

import pytest

from coord.server.storage.errors import DataFolderError, StorageFailed
from coord.server.storage.folder import (
    FORMAT,
    DataFolder,
    give_to_owner,
    identity_command,
    replica_of,
)
from coord.server.storage.storage import Storage


def test_a_folder_in_use_one_of_another_replica_and_a_file_are_refused(tmp_path):
    first = DataFolder(tmp_path / "data", 1)
    with pytest.raises(DataFolderError, match="is in use by another process"):
        DataFolder(tmp_path / "data", 1)
    first.close()
    with pytest.raises(DataFolderError, match="belongs to replica 1, not to replica 2"):
        DataFolder(tmp_path / "data", 2)
    (tmp_path / "data" / "log").mkdir()
    # A file that nobody may write.
    (tmp_path / "data" / "log" / "foreign").symlink_to("/sys/kernel/uevent_seqnum")
    for path, fault in {"data/identity.json": "Not a directory", "data": r".*/foreign\)"}.items():
        with pytest.raises(DataFolderError, match=f"cannot be used: {fault}"):
            DataFolder(tmp_path / path, 1)  # the refused attempts above have left no lock


@pytest.mark.parametrize(
    ("name", "value", "kind"),
    [("maxsize", 2**31 - 1, "32-bit"), ("byteorder", "big", "big-endian")],
)
def test_a_host_with_another_layout_is_refused_before_anything_is_stored(
    tmp_path, monkeypatch, name, value, kind
):
    with monkeypatch.context() as patch:
        patch.setattr(sys, name, value)
        with pytest.raises(DataFolderError, match=f"This Python is {kind}"):
            Storage.open(tmp_path / "data", 1)
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("name", ["lost+found", ".snapshot", "..data", "aquota.user", "myid"])
def test_the_files_of_a_new_volume_do_not_block_a_start(tmp_path, name):
    for volume in (tmp_path, tmp_path / "log"):
        (volume / name).mkdir(mode=0, parents=True)
    for _ in range(2):
        folder = DataFolder(tmp_path, 1)
        assert folder.trees() == []
        folder.close()
    assert (tmp_path / name).exists()


def test_only_its_user_can_read_what_a_replica_stores(tmp_path):
    path = tmp_path / "deep" / "data"
    Storage.open(path, 1).close()
    modes = {file.name: stat.S_IMODE(file.stat().st_mode) for file in path.rglob("*")}
    assert {modes.pop(name) for name in ("log", "tree.1")} == {0o700}
    assert {"data.mdb", "identity.json", "lock"} <= modes.keys()
    assert set(modes.values()) == {0o600}
    assert stat.S_IMODE(path.stat().st_mode) == 0o700


LEFT = (["log/", "log/data.mdb"], ["log/", "tree.1/"], ["tree.1/"])
NEWER = json.dumps({"format": FORMAT + 1, "replica": 1})


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ({"photo.jpg": "..."}, r"not a data folder of coord .*photo\.jpg"),
        ({"version-2/": "", "myid": "1"}, "data of a ZooKeeper server .*name another folder"),
        # A folder that has lost its identity file must not pass for a new one, whose trees no log
        # names.
        *((dict.fromkeys(left, ""), f"it holds '{left[0][:-1]}'") for left in LEFT),
        ({"identity.json": NEWER}, "format 3, written by a newer coord"),
        *(
            ({"identity.json": text}, r"identity\.json is damaged")
            for text in ("", "{}", "[1]", '{"format": "x", "replica": 1}', '{"format": 1')
        ),
    ],
)
def test_a_folder_of_something_else_is_refused_and_left_alone(tmp_path, content, complaint):
    for name, text in content.items():
        (tmp_path / name).mkdir() if name.endswith("/") else (tmp_path / name).write_text(text)
    with pytest.raises(DataFolderError, match=complaint):
        DataFolder(tmp_path, 1)
    left = {str(entry.relative_to(tmp_path)) for entry in tmp_path.rglob("*")} - {"lock"}
    assert left == {name.strip("/") for name in content}


def test_a_crash_before_the_identity_was_complete_leaves_a_new_folder(tmp_path):
    (tmp_path / "lock").write_bytes(b"")
    (tmp_path / "identity.json.new").write_text('{"form')
    DataFolder(tmp_path, 1).close()
    assert json.loads((tmp_path / "identity.json").read_text()) == {"format": 1, "replica": 1}


def test_names_of_trees_are_never_used_twice_at_a_time(tmp_path):
    folder = DataFolder(tmp_path / "data", 1)
    for _ in range(3):
        folder.tree_path(folder.new_tree()).mkdir()
    assert folder.trees() == ["tree.1", "tree.2", "tree.3"]
    folder.remove_tree("tree.2")
    folder.remove_tree("tree.2")
    assert folder.new_tree() == "tree.4"
    with pytest.raises(ValueError, match="name of a tree's folder"):
        folder.tree_path("../elsewhere")
    folder.close()


def test_the_tree_after_the_tenth_is_the_eleventh(start):
    folder = start().folder
    for name in ("tree.9", "tree.10"):
        folder.tree_path(name).mkdir()
    assert folder.new_tree() == "tree.11"


def test_the_trees_of_a_folder_that_took_this_ones_place_are_left_alone(tmp_path):
    with closing(DataFolder(tmp_path / "data", 1)) as folder:
        folder.path.rename(tmp_path / "moved")
        (folder.path / "tree.1").mkdir(parents=True)
        with pytest.raises(StorageFailed, match="gone or replaced"):
            folder.remove_trees(None)
    assert (folder.path / "tree.1").exists()


def test_the_command_for_a_lost_identity_names_the_folders_format(start):
    storage = start()
    assert '"format": 1, "replica": 1' in identity_command(storage.folder.path, 1)
    storage.write_ahead()
    assert '"format": 2, "replica": ID' in identity_command(storage.folder.path, None)


def test_a_folder_with_a_tree_and_no_identity_is_told_how_to_write_it(start, tmp_path):
    start()
    (tmp_path / "data" / "identity.json").unlink()
    with pytest.raises(DataFolderError, match=r"identity\.json is gone.*echo '"):
        start()
    with pytest.raises(DataFolderError, match=r"identity\.json is gone"):
        replica_of(tmp_path / "data")


def test_a_folder_that_is_closed_again_leaves_the_next_owners_lock_alone(tmp_path):
    first = DataFolder(tmp_path / "data", 1)
    first.close()
    with closing(DataFolder(tmp_path / "data", 1)):
        first.close()
        with pytest.raises(DataFolderError, match="is in use by another process"):
            DataFolder(tmp_path / "data", 1)


@pytest.mark.parametrize(("named", "kept"), [("tree.9", {"tree.9"}), ("tree.10", set())])
def test_the_tenth_tree_is_newer_than_the_ninth(start, named, kept):
    folder = start().folder
    for name in ("tree.9", "tree.10"):
        folder.tree_path(name).mkdir()
    folder.remove_trees(named, but_newer=True)
    assert {*folder.trees()} == {"tree.10", *kept}


def test_root_gives_a_link_to_the_owner_and_not_the_file_behind_it(tmp_path, monkeypatch):
    def chown(path, _user, _group, *, follow_symlinks=True):
        given.append(path.resolve() if follow_symlinks else path)

    given, link = [], tmp_path / "data" / "link"
    link.parent.mkdir()
    link.symlink_to(tmp_path / "foreign")
    (link.parent / "lost+found").mkdir()  # root remains its owner
    if not os.geteuid():
        os.chown(link.parent, 1234, 1234)
    monkeypatch.setattr("coord.base.host.unix.geteuid", lambda: 0)
    monkeypatch.setattr("coord.base.host.unix.chown", chown)
    give_to_owner(link.parent)
    assert given == [link]


def test_the_write_ahead_file_is_not_used_in_a_folder_that_took_this_ones_place(start, tmp_path):
    storage = start()
    storage.folder.path.rename(tmp_path / "moved")
    storage.folder.log_path.mkdir(parents=True)
    with pytest.raises(StorageFailed, match="gone or replaced"):
        storage.write_ahead()
    assert not storage.log.writes_ahead
    assert list(storage.folder.path.rglob("*")) == [storage.folder.log_path]


def test_a_tree_that_cannot_be_written_is_refused_and_not_called_damaged(tmp_path):
    Storage.open(tmp_path, 1).close()
    # A file that nobody may write.
    (tmp_path / "tree.1" / "foreign").symlink_to("/sys/kernel/uevent_seqnum")
    with pytest.raises(DataFolderError, match=r"cannot be used: .*tree\.1/foreign"):
        DataFolder(tmp_path, 1)
