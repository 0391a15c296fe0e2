"""`Storage`, a replica's log and tree together: starts, restarts, and installing snapshots."""

import os
from contextlib import nullcontext

import pytest

from coord.core.consensus.log import ORIGIN, HardState, position_after
from coord.core.state.store import Table
from coord.server.backups import catch_up
from coord.server.storage.errors import DamagedLog, DamagedTree, DataFolderError
from coord.server.storage.lmdb_environment import Environment
from coord.server.storage.snapshots import SnapshotReader
from coord.server.storage.storage import Storage
from tests.storage.samples import everything, fill, flush_all, history, persist, snapshot_named

ENTRIES = history(6)


@pytest.fixture
def storage(start):
    return start()


def flush_at(storage, entry, configuration=b""):
    catch_up.write_checkpoint(storage.tree, position_after(entry), configuration)


def test_the_first_start_makes_an_empty_tree_and_names_it(storage, start):
    assert storage.log.tree == "tree.1"
    assert (storage.tree.point, storage.log.base) == (ORIGIN, ORIGIN)
    first = storage.log.start
    storage = start()
    assert storage.log.tree == "tree.1"
    assert storage.log.start == first + 1


def test_trees_without_a_name_in_the_log_are_removed_at_the_start(storage, start):
    name, unfinished = storage.begin_import()
    unfinished.abort()
    (storage.folder.path / "tree.77").mkdir()
    assert storage.folder.trees() == ["tree.1", name, "tree.77"]
    assert start().folder.trees() == ["tree.1"]


def test_a_restart_is_the_tree_as_flushed_and_the_log_behind_it(storage, start):
    fill(storage.tree, 5)
    storage.log.write([persist(*ENTRIES, hard=HardState(1, 1, 2))])
    flush_at(storage, ENTRIES[2])
    storage.tree.put(b"/lost", b"applied, not flushed")
    storage = start()
    assert storage.tree.point == position_after(ENTRIES[2])
    assert storage.tree.get(b"/lost") is None
    assert storage.log.read(4, 6, 10**6) == ENTRIES[3:]
    assert storage.hard_state() == HardState(1, 1, 3), "what is in the tree is committed"


def test_a_tree_whose_log_is_gone_is_left_alone(storage, start):
    """A start without the log's file is refused, and keeps the tree.

    That happens if the log has a volume of its own, and that volume is not mounted.
    """
    storage.close()
    (storage.folder.log_path / "data.mdb").unlink()
    with pytest.raises(DataFolderError, match=r"its log .* is gone"):
        start()
    assert storage.folder.trees() == ["tree.1"]


@pytest.mark.parametrize(
    ("index", "fault"), [(1, DamagedTree), (3, None), (4, None), (6, None), (7, DamagedLog)]
)
def test_the_trees_index_must_be_within_the_log(storage, index, fault, start):
    """A start is refused, even with peers, if the log ends before the tree's checkpoint.

    Such a log has lost data.
    """
    entries = history(7)
    storage.log.write([persist(*entries[:6])])
    flush_at(storage, entries[index - 1])
    storage.log.write([], trim_to=3)
    said = f"stands at entry {index}, but the log begins after entry 3"
    with pytest.raises(fault, match=said) if fault else nullcontext():
        assert start(may_lack_tree=fault is DamagedLog).applied_index() == index


@pytest.mark.parametrize("trim_to", [0, 4])
def test_a_tree_of_another_history_is_refused(storage, trim_to, start):
    storage.log.write([persist(*ENTRIES)])
    flush_at(storage, history(4, epoch=2)[3])
    storage.log.write([], trim_to=trim_to)
    with pytest.raises(DamagedLog, match="differ at entry 4"):
        start()


@pytest.fixture
def leader(tmp_path):
    """The storage of a second replica, with a checkpoint at entry 50, to send snapshots from."""
    leader = Storage.open(tmp_path / "leader", 2)
    fill(leader.tree, 50)
    flush_all(leader.tree, 50, b"members")
    yield leader
    leader.close()


def receive(storage, leader):
    name, target = storage.begin_import()
    for chunk in SnapshotReader.begin(leader.tree):
        target.feed(chunk)
    return name, target.finish().position


def test_a_snapshot_is_installed_by_one_write_to_the_log(storage, leader, start):
    storage.log.write([persist(*history(3))])
    old = SnapshotReader.begin(storage.tree)
    name, point = receive(storage, leader)
    hard = HardState(9, 9, 0)
    after = history(2, after=point, epoch=9)
    storage.log.write([persist(*after, hard=hard, snapshot=snapshot_named(name, point))])
    storage.install()
    old.close()
    assert everything(storage.tree) == everything(leader.tree)
    assert storage.folder.trees() == [name]
    storage = start()
    assert everything(storage.tree) == everything(leader.tree)
    assert storage.tree.point == point
    assert storage.log.base == point
    assert storage.log.last_index == 52


def test_an_install_right_behind_the_commit_serves_the_new_tree(storage, leader):
    name, point = receive(storage, leader)
    storage.log.stage([persist(snapshot=snapshot_named(name, point))])
    storage.log.commit()
    storage.install()
    assert storage.folder.trees() == [name]
    assert storage.tree.point == storage.log.base == point


def test_a_tree_that_came_meanwhile_stays_until_the_log_names_it(storage, leader):
    for name, point in [receive(storage, leader), receive(storage, leader)]:
        storage.log.write([persist(snapshot=snapshot_named(name, point))])
        storage.install()
        assert everything(storage.tree) == everything(leader.tree)
    storage.discard(receive(storage, leader)[0])
    assert storage.folder.trees() == [name]
    with pytest.raises(AssertionError, match="the log names as valid"):
        storage.discard(name)


def test_a_crash_keeps_the_old_tree_before_the_logs_write_and_the_new_one_after_it(
    storage, leader, start
):
    storage.log.write([persist(*history(3))])
    name, point = receive(storage, leader)
    storage = start()
    assert storage.folder.trees() == ["tree.1"]
    assert storage.log.last_index == 3
    storage.distrust_tree("it is wrong")  # this must not apply to the tree that replaces it
    name, point = receive(storage, leader)
    storage.log.write([persist(snapshot=snapshot_named(name, point))])
    storage.distrust_tree("the old one is damaged, too")
    storage = start()  # a crash before `install`
    assert storage.folder.trees() == [name]
    assert everything(storage.tree) == everything(leader.tree)


def test_a_received_tree_is_durable_by_name_before_it_can_be_named(storage, leader, monkeypatch):
    """A received tree is flushed, then its folder, then the data folder.

    A power cut loses directory entries that were not flushed.
    """
    steps = []
    fsync, sync = os.fsync, Environment.sync
    data = storage.folder.path

    def recorded(descriptor):
        steps.append(os.readlink(f"/proc/self/fd/{descriptor}"))
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", recorded)
    monkeypatch.setattr(Environment, "sync", lambda self: (steps.append("records"), sync(self)))
    name, _ = receive(storage, leader)
    assert steps == ["records", str(data / name), str(data)]


def test_a_replica_with_a_damaged_tree_starts_with_its_log_and_an_empty_tree(storage, start):
    storage.log.write([persist(*ENTRIES, hard=HardState(3, 2, 5))])
    flush_at(storage, ENTRIES[3])
    storage.folder.remove_tree("tree.1")
    storage = start(may_lack_tree=True)
    assert storage.lacks_tree
    assert "tree.1, which is not in the data folder" in storage.log.distrust
    assert (storage.tree.point, storage.applied_index()) == (ORIGIN, 0)
    assert storage.hard_state() == HardState(3, 2, 5)
    assert storage.log.read(1, 6, 10**6) == ENTRIES


def test_a_tree_that_was_found_wrong_is_not_used_by_a_later_start(storage, start):
    fill(storage.tree, 5)
    storage.log.write([persist(*history(3))])
    storage.distrust_tree(f"it is wrong: {'ä' * 300}")  # so long that it is truncated
    storage = start(may_lack_tree=True)
    assert storage.lacks_tree
    assert everything(storage.tree) == ({}, {table: [] for table in Table})
    with pytest.raises(DamagedTree, match="it is wrong"):
        start()


def test_a_received_tree_takes_the_place_of_one_that_is_not_trusted(storage, leader, start):
    entries = history(60)
    storage.log.write([persist(*entries)])
    flush_at(leader, entries[49], b"members")
    storage.distrust_tree("it is wrong")
    storage = start(may_lack_tree=True)
    name, point = receive(storage, leader)
    storage.log.name_tree(name)
    storage.install()
    assert not storage.lacks_tree
    assert storage.folder.trees() == [name]
    assert everything(storage.tree) == everything(leader.tree)
    assert (storage.log.base, storage.log.last_index) == (ORIGIN, 60)
    storage = start()
    assert storage.tree.point == point
    assert storage.log.distrust == ""


@pytest.mark.parametrize("known", [b"members", b""])
def test_a_trimmed_log_is_whole_without_its_tree_if_it_has_the_configuration(storage, start, known):
    storage.log.write([persist(*ENTRIES, hard=HardState(1, 1, 6))])
    flush_at(storage, ENTRIES[4], known)
    storage.log.write([], trim_to=3, configuration=storage.tree.configuration)
    storage.folder.remove_tree("tree.1")
    with nullcontext() if known else pytest.raises(DamagedTree, match="the tree is missing"):
        storage = start(may_lack_tree=True)
        assert (storage.applied_index(), storage.configuration()) == (3, known)
        assert storage.hard_state().commit_index == 6


def test_a_fault_of_the_old_tree_right_behind_the_commit_spares_the_new(storage, leader, start):
    name, point = receive(storage, leader)
    storage.log.stage([persist(snapshot=snapshot_named(name, point))])
    storage.log.commit()
    storage.distrust_tree("the old one is damaged")
    assert start().tree.point == point


def test_a_replica_that_loses_a_received_tree_knows_the_members_and_is_not_new(
    storage, leader, start
):
    assert storage.is_new
    name, point = receive(storage, leader)
    snapshot = snapshot_named(name, point)
    storage.log.write([persist(snapshot=snapshot)])
    storage.install()
    storage.folder.remove_tree(name)
    storage = start(may_lack_tree=True)
    assert (storage.configuration(), storage.is_new) == (snapshot.configuration.encode(), False)
