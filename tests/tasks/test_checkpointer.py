"""Trees that are received, flushed and sent, and how much of the log is kept beside them."""

from contextlib import closing, contextmanager

import pytest

from coord.consensus.log import LogPosition, position_after
from coord.replica.disk_reserve import MIB, DiskReserve, Space
from coord.storage.catch_up import write_checkpoint
from coord.storage.storage import Storage
from coord.storage.tree_file import Checkpoint
from coord.tasks import log_retention as module
from coord.tasks.checkpointer import Checkpointer
from coord.tasks.poller import Poller
from coord.tasks.writer import Writer
from tests.storage.samples import fill, history, persist, snapshot_named

GIB, LARGE = 1 << 30, 400 << 20


@contextmanager
def checkpointing(path):
    """The checkpointer of the storage in a folder."""
    with (
        closing(Storage.open(path, 1)) as storage,
        closing(Poller()) as poller,
        closing(Writer(poller, "flusher")) as flusher,
    ):
        room = DiskReserve()
        yield Checkpointer(storage, flusher, room=lambda: room)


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


def test_who_reads_the_log_learns_at_once_that_a_received_tree_has_left_a_gap(checkpointer):
    """Or a followed backup would lack all of that until somebody writes again."""
    storage, point = checkpointer._storage, LogPosition(50, 1, 7)
    name, target = storage.begin_import()
    target.finish(Checkpoint(point))
    storage.log.write([persist(snapshot=snapshot_named(name, point))])
    checkpointer.install()
    assert checkpointer.entries(50, 1 << 20) == []
    with pytest.raises(IndexError):
        checkpointer.entries(9, 1 << 20)


def test_a_large_tree_is_looked_at_in_slices_before_it_is_flushed_or_sent(tmp_path):
    flushed, applied = history(2)
    with closing(Storage.open(tmp_path, 1)) as storage:
        storage.log.write([persist(flushed, applied)])
        fill(storage.tree, 3000, value=bytes(1500))
        write_checkpoint(storage.tree, position_after(flushed), b"")
    with checkpointing(tmp_path) as checkpointer:
        slices = 0
        while checkpointer._checkpoint is None:  # it is due
            assert checkpointer._storage.tree.share() is None
            goes_on = checkpointer.keep(10**9, 0, position_after(applied), b"")
            assert goes_on == checkpointer.is_scrubbing
            slices += 1
        assert slices > 3
        assert not checkpointer.is_scrubbing
        checkpointer.stop()


def test_on_a_small_volume_a_checkpoint_is_due_earlier(checkpointer):
    (entry,) = history(1)
    checkpointer.applied(1, 2 * MIB, 0)
    for total, is_due in ((GIB, False), (96 * MIB, True)):
        checkpointer._room().looked(Space(total, total, 0, 0))
        checkpointer.keep(0, 1, position_after(entry), b"")
        assert (checkpointer._checkpoint is not None) == is_due
    checkpointer.stop()


def test_where_the_disk_is_short_what_was_deleted_is_checkpointed_soon(checkpointer):
    (entry,) = history(1)
    for free, is_due in ((GIB, False), (0, True)):
        checkpointer._room().looked(Space(GIB, free, 0, 0))
        checkpointer.keep(2000, 1, position_after(entry), b"")
        assert (checkpointer._checkpoint is not None) == is_due
    checkpointer.stop()


@pytest.mark.parametrize(
    ("size", "tree_size", "kept", "segment"),
    [
        (100, 0, module.LOG_KEPT_ENTRIES, module.SEGMENT_ENTRIES),
        # A quarter of this tree is as much as the volume has.
        (1 << 19, 4 * GIB, GIB // module.LOG_VOLUME_SHARE >> 19, module.SEGMENT_BYTES >> 19),
        (1 << 17, 0, module.LOG_KEPT_BYTES >> 17, module.SEGMENT_BYTES >> 17),
        # Of a large tree a share is kept, which is less to send than the tree.
        (1 << 19, LARGE, int(LARGE * module.LOG_KEPT_SHARE) >> 19, module.SEGMENT_BYTES >> 19),
        (100, LARGE, LARGE // module.ENTRY_WORTH_BYTES, module.SEGMENT_ENTRIES),
        (2 * module.SEGMENT_BYTES, 0, module.LOG_KEPT_BYTES // (2 * module.SEGMENT_BYTES), 1),
    ],
)
def test_the_log_is_trimmed_in_segments(checkpointer, size, tree_size, kept, segment):
    # Nothing below is needed for a restart.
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
