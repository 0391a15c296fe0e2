"""How much of the log a replica keeps, and in which steps it trims the rest."""

import pytest

from coord.core.consensus.log import LogPosition
from coord.core.replica.disk_reserve import MIB
from coord.server.backups.catch_up import write_checkpoint
from coord.server.driver.disk import log_retention as module
from tests.driver.disk.checkpoints import apply, checkpointing, finish, held

__all__ = ["held"]

GIB, LARGE = 1 << 30, 400 << 20


@pytest.fixture
def checkpointer(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "volume_bytes", lambda _path: (GIB, GIB))
    with checkpointing(tmp_path) as made:
        yield made


@pytest.mark.parametrize(
    ("size", "tree_size", "kept", "segment"),
    [
        (100, 0, module.LOG_KEPT_ENTRIES, module.SEGMENT_ENTRIES),
        # A quarter of this tree is as much as the volume has.
        (1 << 19, 4 * GIB, GIB // module.LOG_VOLUME_SHARE >> 19, module.SEGMENT_BYTES >> 19),
        (1 << 17, 0, module.LOG_KEPT_BYTES >> 17, module.SEGMENT_BYTES >> 17),
        # For a large tree, the log keeps a share of the tree's size, which is less to send.
        (1 << 19, LARGE, int(LARGE * module.LOG_KEPT_SHARE) >> 19, module.SEGMENT_BYTES >> 19),
        (100, LARGE, LARGE // module.ENTRY_WORTH_BYTES, module.SEGMENT_ENTRIES),
        (2 * module.SEGMENT_BYTES, 0, module.LOG_KEPT_BYTES // (2 * module.SEGMENT_BYTES), 1),
    ],
)
def test_the_log_is_trimmed_in_segments(checkpointer, size, tree_size, kept, segment):
    # The checkpoint is ahead of all entries, so a restart needs none of them.
    write_checkpoint(checkpointer._storage.tree, LogPosition(10**9, 1, 1), b"")
    segments = []
    for index in range(1, kept + 5 * segment + 1):
        before = checkpointer.trim_to()
        checkpointer.applied(index, size, tree_size)
        assert index - checkpointer.trim_to() < kept + 2 * segment
        if checkpointer.trim_to() > before:
            segments.append(checkpointer.trim_to() - before)
            assert index - checkpointer.trim_to() >= kept
    assert checkpointer.applied_bytes == index * size
    assert len(segments) >= 4
    assert set(segments) == {segment}


def test_the_log_is_kept_for_a_restart_and_for_a_transfer(held):
    for _ in range(5):
        apply(held, module.LOG_KEPT_BYTES)
    assert held.trim_to() == 0
    finish(held)
    assert (held.trim_to(), held.trim_to(2), held.trim_to(5)) == (4, 2, 4)


def test_a_large_segment_that_was_given_up_no_longer_counts(checkpointer):
    retention = checkpointer._retention
    retention.add(1, module.LOG_KEPT_BYTES, 0)
    for index in range(2, 2 + module.LOG_KEPT_BYTES // MIB):
        retention.add(index, MIB, 0)
    retention.add(100, 1, 0)
    assert retention.given_up == 1
