"""A replica whose log and tree do not match: when it refuses to start, and what files it keeps."""

import shutil
from contextlib import closing

import pytest

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.log import position_after
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.errors import DamagedLog, DataFolderError
from coord.server.storage.lmdb_environment import Environment
from coord.server.storage.log_file import FlushMark
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from tests.storage.samples import fill, history, opened_log, persist, spoil


def make(path, ensemble=5, tree="tree.1", *, base=10, point=20, distrust=""):
    """Make a data folder whose log ends 5 entries after its tree's checkpoint."""
    entries = history(point + 5, epoch=ensemble)
    configuration = Configuration(ensemble, b"", "majority", ()).encode()
    with closing(Storage.open(path, 1)) as storage:
        storage.log.write([persist(*entries)])
        fill(storage.tree, 5)
        write_checkpoint(storage.tree, position_after(entries[point - 1]), configuration)
        storage.log.write([], trim_to=base, configuration=configuration)
        storage.log.name_tree(tree)
        if distrust:
            storage.log.distrust_tree(distrust, b"")
    (path / "tree.1").rename(path / tree)
    return path


def swap_logs(one, other):
    (one / "log").rename(one / "swapped")
    (other / "log").rename(one / "log")
    (one / "swapped").rename(other / "log")


def stored(path):
    with closing(opened_log(path)) as log:
        trees = {file: file.read_bytes() for file in path.glob("tree.*/data.mdb")}
        return trees, log.tree, log.distrust, log.base


OTHER_LOGS = {
    "names an earlier tree": lambda path: make(path, 4),
    "names a later tree": lambda path: make(path, 4, "tree.3"),
    "is an old one of the same ensemble": make,
    "begins after the tree": lambda path: make(path, 4, "tree.2", base=30, point=40),
    "ends before the tree": lambda path: make(path, 4, "tree.2", base=2, point=5),
    "spans the tree": lambda path: make(path, 4, "tree.2"),
    "is damaged at the tree's entry": lambda path: spoil(make(path, 4, "tree.2"), 20),
    "distrusts the same name": lambda path: make(path, 4, "tree.2", distrust="damaged"),
    "distrusts another name": lambda path: make(path, 4, distrust="damaged"),
    "has no entries": lambda path: Storage.open(path, 1).close(),
    "names no tree": lambda path: opened_log(path).close(),
}


@pytest.mark.parametrize("has_peers", [False, True])
@pytest.mark.parametrize("kind", OTHER_LOGS)
def test_a_start_with_another_log_changes_nothing(tmp_path, start, kind, has_peers):
    data, other = make(tmp_path / "data", tree="tree.2"), tmp_path / "other"
    TreeStore.create(data / "tree.7").close()
    OTHER_LOGS[kind](other)
    swap_logs(data, other)
    before = stored(data)
    with pytest.raises(DataFolderError, match=r"do not belong together: .* right volume"):
        start(may_lack_tree=has_peers)
    assert stored(data) == before
    swap_logs(data, other)
    storage = start()
    assert (storage.tree.point.index, storage.folder.trees()) == (20, ["tree.2"])


def test_a_young_tree_is_not_taken_for_an_unfinished_transfer(tmp_path, start):
    Storage.open(tmp_path / "data", 1).close()
    swap_logs(tmp_path / "data", make(tmp_path / "other", tree="tree.2"))
    with pytest.raises(DataFolderError, match=r"names tree\.2, but the folder holds tree\.1"):
        start(may_lack_tree=True)


def test_the_tree_of_an_interrupted_first_start_goes(tmp_path, start):
    opened_log(tmp_path / "data").close()
    TreeStore.create(tmp_path / "data/tree.1").close()
    assert start().folder.trees() == ["tree.1"]


@pytest.mark.parametrize("harm", ["missing", "cut", "older"])
def test_a_damaged_tree_is_replaced_and_leftovers_do_not_pile_up(tmp_path, start, harm):
    tree = make(tmp_path / "data") / "tree.1"
    shutil.rmtree(tree)
    if harm != "missing":
        (make(tmp_path / "older", base=2, point=5) / "tree.1").rename(tree)
    if harm == "cut":
        (tree / "data.mdb").write_bytes(b"cut")
    for _ in range(3):
        TreeStore.create(tree.with_name("tree.7")).close()
        storage = start(may_lack_tree=True)
        assert storage.lacks_tree
        assert set(storage.folder.trees()) <= {"tree.1", "tree.2"}


def test_a_complete_tree_stays_while_the_named_one_is_distrusted(tmp_path, start):
    data = make(tmp_path / "data", distrust="damaged")
    (make(tmp_path / "other", point=40) / "tree.1").rename(data / "tree.5")
    assert start(may_lack_tree=True).folder.trees() == ["tree.1", "tree.5", "tree.6"]


def test_a_flush_mark_from_the_first_start_does_not_cost_the_log(tmp_path, start):
    with closing(FlushMark(make(tmp_path / "data") / "log")) as mark:
        mark.write_durably(0)
    storage = start()
    assert (storage.log.last_index, storage.tree.point.index) == (25, 20)


def test_meta_pages_from_the_first_start_cost_no_file(tmp_path, start):
    data = make(tmp_path / "data")
    (data / "log/ahead").write_bytes(bytes(4096))
    (data / "log/data.mdb").unlink()
    Environment(
        data / "log", map_bytes=1 << 20, locked=False, durable=False, damage=DamagedLog
    ).close()
    before = sorted(data.rglob("*"))
    with pytest.raises(DamagedLog, match="holds no transaction"):
        start(may_lack_tree=True)
    assert sorted(data.rglob("*")) == before


@pytest.mark.parametrize("has_peers", [False, True])
def test_a_start_on_an_old_data_volume_does_not_cost_the_right_tree(tmp_path, start, has_peers):
    data, old = make(tmp_path / "data"), make(tmp_path / "old", base=2, point=5)
    swap_logs(data, old)
    with closing(Storage.open(old, 1, may_lack_tree=True)) as storage:
        assert storage.lacks_tree
    swap_logs(data, old)
    storage = start(may_lack_tree=has_peers)
    assert (storage.lacks_tree, storage.tree.point.index) == (False, 20)


@pytest.mark.parametrize("has_file", [False, True])
def test_a_tree_that_a_crash_has_left_empty_does_not_stop_the_first_start(
    tmp_path, start, has_file
):
    opened_log(tmp_path / "data").close()
    (tmp_path / "data/tree.1").mkdir()
    if has_file:
        (tmp_path / "data/tree.1/data.mdb").touch()
    assert start().folder.trees() == ["tree.1"]
