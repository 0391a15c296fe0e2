"""A file that cannot be seen is not missing: the functions, and the decisions that rest on them."""

from contextlib import closing

import pytest

from coord.base.host.files import is_file, is_folder, is_there, matching, may_be_file
from coord.cli.serve.zoo_takeover import take_over
from coord.programs.certificates.issuing import certified_hosts
from coord.programs.publishing.folder import read_folder
from coord.programs.publishing.release_folder import SwitchedFolder
from coord.server.config import ConfigError, load
from coord.server.config.java_flags import JavaFlags
from coord.server.history.segments import LASTING, segments_in
from coord.server.storage.errors import DataFolderError
from coord.server.storage.folder import DataFolder
from coord.server.storage.served import is_unserved
from coord.server.storage.tree_file import checkpoint_in
from coord.server.zookeeper.folder import has_logs
from tests.support.closed_folders import closed

NAMES_ONLY = 0o400
"""The mode of a folder that can be listed, but whose files cannot be reached."""


@pytest.fixture
def make(tmp_path):
    def make(name, text="x"):
        (file := tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    return make


@pytest.mark.parametrize("look", [is_there, is_file, is_folder, matching])
def test_only_what_is_known_to_be_missing_counts_as_missing(tmp_path, make, look):
    file = make("a/file")
    (tmp_path / "loop").symlink_to("loop")
    assert not any(map(look, (tmp_path / "none", file / "below", tmp_path / "loop")))
    with closed(file.parent), pytest.raises(PermissionError):
        look(file)


def test_a_file_in_a_closed_folder_may_be_there(tmp_path):
    assert not may_be_file(tmp_path / "a")
    with closed(tmp_path):
        assert may_be_file(tmp_path / "a")


@pytest.mark.parametrize(
    ("file", "folder", "mode", "decide"),
    [
        ("tree.1/data.mdb", "tree.1", 0, lambda top: checkpoint_in(top / "tree.1")),
        ("lasting.0000000001", ".", 0o300, lambda top: segments_in(top, LASTING)),
        ("version-2/log.1", ".", NAMES_ONLY, has_logs),
        ("host/coord.pem", "host", 0, certified_hosts),
        ("a/b", "a", NAMES_ONLY, lambda top: read_folder(top, "/")),
        ("a/b", "a", 0, lambda top: SwitchedFolder(top).require_no_strays({"a": None})),
    ],
    ids=["tree", "history", "ZooKeeper's logs", "certificates", "apply", "fetch --follow"],
)
def test_a_closed_folder_is_not_taken_for_an_empty_one(tmp_path, make, file, folder, mode, decide):
    make(file)
    with closed(tmp_path / folder, mode), pytest.raises(PermissionError):
        decide(tmp_path)


def test_a_replica_whose_log_is_closed_has_not_lost_it(tmp_path, make):
    DataFolder(tmp_path, 1).close()
    with closed(make("log/data.mdb").parent, NAMES_ONLY):
        assert not is_unserved(tmp_path)
        with pytest.raises(DataFolderError, match="Permission"), closing(DataFolder(tmp_path, 1)):
            pass


def test_no_takeover_begins_if_the_folder_above_the_logs_is_closed(tmp_path, make):
    make("disk/logs/version-2/log.1")
    file = make("data/coord/zoo.cfg", f"dataDir={tmp_path}/data/coord/replica\nclientPort=2181")
    config = load(file)
    with closed(tmp_path / "disk"), pytest.raises(PermissionError):
        take_over(tmp_path / "data", tmp_path / "disk/logs", config, file)


def test_a_myid_in_a_closed_folder_is_not_called_missing(tmp_path, make):
    servers = "server.1=a:2888:3888\nserver.2=b:2888:3888"
    file = make("zoo.cfg", f"dataDir={tmp_path}/data\nclientPort=2181\n{servers}")
    with closed(make("data/myid", "2").parent), pytest.raises(ConfigError, match="cannot be read"):
        load(file)


def test_a_script_behind_a_link_into_a_closed_folder_is_reported(tmp_path, make):
    (tmp_path / "java.env").symlink_to(script := make("secrets/java.env"))
    with closed(script.parent):
        (unread,) = JavaFlags(tmp_path, {}, {}).unread
    assert "java.env cannot be read" in unread
