"""The disk side of sending and receiving snapshots: abandoned imports, and disk errors."""

from operator import methodcaller
from types import SimpleNamespace

import pytest

from coord.core.consensus.log import LogPosition
from coord.server.driver.disk import log_retention as module
from coord.server.driver.disk.tree_transfers import TreeImport
from coord.server.storage.errors import DiskFull
from coord.server.storage.tree_file import Checkpoint
from tests.driver.disk.checkpoints import HeldJobs, checkpointing, held, install_tree

__all__ = ["held"]

GIB = 1 << 30


@pytest.fixture
def checkpointer(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "volume_bytes", lambda _path: (GIB, GIB))
    with checkpointing(tmp_path) as made:
        yield made


def folders(path):
    return sorted(entry.name for entry in path.iterdir() if entry.name.startswith("tree."))


def test_a_received_tree_that_is_given_up_leaves_nothing_behind(checkpointer, tmp_path):
    target = checkpointer.receive()
    assert folders(tmp_path) == ["tree.1", "tree.2"]
    target.feed(b"not a chunk", lambda _whole: None)
    target.abandon()
    checkpointer._writer.run(lambda: None)
    assert folders(tmp_path) == ["tree.1"]


def test_a_tree_that_was_never_flushed_is_not_exported_and_not_held(checkpointer):
    assert checkpointer.export(0) is None
    assert checkpointer._storage.tree._view._holders == 1


def test_a_received_tree_that_is_not_needed_is_removed(held, tmp_path):
    name, target = held._storage.begin_import()
    target.finish(Checkpoint(LogPosition(50, 1, 7)))
    held.discard(name)
    assert folders(tmp_path) == ["tree.1"]


@pytest.mark.parametrize("step", [methodcaller("feed", b"", print), methodcaller("finish", print)])
def test_a_disk_error_during_a_transfer_is_not_taken_for_a_damaged_chunk(step):
    """A disk error is raised, because treating it as damage would restart the transfer for ever."""

    def fail(*_chunk):
        raise DiskFull("no room")

    jobs = HeldJobs()
    step(TreeImport("tree.2", SimpleNamespace(feed=fail, finish=fail), jobs, print))
    with pytest.raises(DiskFull):
        jobs.run()


def test_an_abandoned_import_ends_before_another_tree_is_installed(held):
    held.receive().abandon()
    install_tree(held)
    assert held._writer == []
