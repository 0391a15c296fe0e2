"""What the backup of a stopped replica's folder holds, with an intact, damaged or missing log."""

import shutil

import pytest

from coord.core.operations.machine import StateMachine
from coord.server.backups.offline import stopped_backup
from coord.server.storage.errors import DamagedEntry, DamagedLog, DataFolderError
from coord.server.storage.storage import Storage
from tests.backups.restores import replica, restored, whole
from tests.storage.samples import persist, spoil
from tests.storage.survivors import StoredReplica, StoredShell

__all__ = ["replica"]


@pytest.mark.parametrize(
    ("voters", "wrecked", "there", "told"),
    [
        ((1, 2, 3), "nothing", "app box empty fading later null secret zookeeper", 1),
        # All entries on the only voter's disk are committed, and may have been acknowledged.
        ((1,), "nothing", "app box empty fading last later newest null secret zookeeper", 0),
        # The backup has only what the tree has.
        ((1,), "data.mdb", "app box empty fading null secret zookeeper", 1),
        ((1,), "all", "app box empty fading null secret zookeeper", 1),
        ((1,), "an entry", "app box empty fading later null secret zookeeper", 1),
    ],
)
def test_the_folder_of_a_stopped_replica_is_backed_up_as_far_as_it_is_committed(
    replica, tmp_path, voters, wrecked, there, told
):
    replica.server.machine.change(voters)
    replica.run("create /later x; create /last x; create /newest x")
    replica.storage.close()
    if wrecked == "an entry":
        spoil(tmp_path / "old", replica.server.machine.point.index - 1)
    elif wrecked == "all":
        shutil.rmtree(tmp_path / "old" / "log")
    else:
        (tmp_path / "old" / "log" / wrecked).write_bytes(b"?" * 9999)
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        restored(tmp_path, b"".join(pieces))
    storage = Storage.open(tmp_path / "new", 1)
    assert StoredShell(StateMachine(storage.tree)).run("ls /") == there
    assert len(said) == told
    storage.close()


def test_the_backup_of_a_half_repaired_log_says_what_is_missing(replica, tmp_path):
    replica.run("create /1 x; create /2 x; create /3 x; create /4 x; create /5 x")
    log, place = replica.storage.log, replica.server.machine.point.index - 4
    mended = log.read(place, place, 0)
    replica.storage.close()
    spoil(tmp_path / "old", place)
    storage = Storage.open(tmp_path / "old", 1, may_lack_tree=True)
    storage.log.write([persist(*mended)])
    storage.close()
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        whole(b"".join(pieces))
    assert [f"entry {place + 1} of the log is damaged" in line for line in said] == [True]


def test_a_newly_founded_replica_has_a_backup_only_if_it_is_the_only_voter(tmp_path):
    """With several voters, a newly founded replica's disk shows no entry as committed yet."""
    for name, voters in (("alone", (1,)), ("old", (1, 2, 3))):
        StoredReplica(tmp_path / name, voters=voters).storage.close()
    with stopped_backup(tmp_path / "alone", print) as pieces:
        whole(b"".join(pieces))
    with (
        pytest.raises(DataFolderError, match="do not show that any write was committed"),
        stopped_backup(tmp_path / "old", print),
    ):
        pass


def test_a_voter_that_was_adding_others_does_not_take_its_log_for_committed(tmp_path):
    replica = StoredReplica(tmp_path / "old", voters=(1,))
    replica.run("create /a x; create /b x")
    replica.server.machine.change((1, 2, 3))
    replica.run("create /unknown x")
    replica.storage.close()
    said = []
    with stopped_backup(tmp_path / "old", said.append) as pieces:
        assert b"unknown" not in b"".join(pieces)
    assert "are left out" in said[0]


def test_without_its_log_a_folder_with_two_trees_gives_no_backup(replica, tmp_path):
    replica.storage.close()
    shutil.copytree(tmp_path / "old" / "tree.1", tmp_path / "old" / "tree.2")
    shutil.rmtree(tmp_path / "old" / "log")
    with pytest.raises(DamagedLog, match="No tree"), stopped_backup(tmp_path / "old", print):
        pass


def test_without_its_log_a_tree_that_has_no_checkpoint_gives_no_backup(tmp_path):
    StoredReplica(tmp_path / "old").storage.close()
    shutil.rmtree(tmp_path / "old" / "log")
    with pytest.raises(DamagedLog, match="No tree"), stopped_backup(tmp_path / "old", print):
        pass


def test_a_folder_whose_first_entry_is_damaged_is_not_called_empty(tmp_path):
    StoredReplica(tmp_path / "old").storage.close()
    spoil(tmp_path / "old", 1)
    with pytest.raises(DamagedEntry, match="entry 1"), stopped_backup(tmp_path / "old", print):
        pass
