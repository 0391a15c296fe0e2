"""Trees that are received, flushed and sent, and how much of the log is kept beside them."""

from contextlib import closing, contextmanager
from operator import methodcaller
from types import SimpleNamespace

import pytest

from coord.backups.catch_up import write_checkpoint
from coord.consensus.log import HardState, LogPosition, VoteState, position_after
from coord.driver.disk import log_retention as module
from coord.driver.disk.checkpointer import CHECKPOINT_AFTER_MS, CHECKPOINT_BYTES, Checkpointer
from coord.driver.disk.tree_transfers import TreeImport
from coord.driver.disk.writer import Writer
from coord.driver.net.poller import Poller
from coord.replica.disk_reserve import MIB, DiskReserve, Space
from coord.replica.peers.snapshot_transfers import TransferBrokenError
from coord.storage.errors import DiskFull, TransferExpired
from coord.storage.storage import Storage
from coord.storage.tree_file import Checkpoint
from tests.storage.samples import fill, history, persist, snapshot_named
from tests.support.episodes import twice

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


def install_tree(checkpointer):
    """Receive and install a tree that stands at entry 50."""
    storage, point = checkpointer._storage, LogPosition(50, 1, 7)
    name, target = storage.begin_import()
    target.finish(Checkpoint(point))
    storage.log.write([persist(snapshot=snapshot_named(name, point))])
    checkpointer.install()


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
    install_tree(checkpointer)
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


class HeldJobs(list):
    """A tree writer that works only when the test lets it."""

    def submit(self, job, done):
        self.append((job, done))

    def run(self, job=lambda: None):
        while self:
            waiting, done = self.pop(0)
            done(waiting())
        job()


@pytest.fixture
def held(tmp_path):
    with closing(Storage.open(tmp_path, 1)) as storage:
        room = DiskReserve()
        made = Checkpointer(storage, HeldJobs(), room=lambda: room)
        yield made
        made.stop()


def apply(checkpointer, size):
    checkpointer.applied(checkpointer.applied_index + 1, size, 0)


def advance(checkpointer, now_ms=0):
    """Do one round, in which entry N is in log write N. Return whether a commit waits."""
    index = checkpointer.applied_index
    checkpointer.keep(now_ms, index, LogPosition(index, 1, 1), b"")
    return bool(checkpointer._writer)


def finish(checkpointer):
    checkpointer.log_is_durable(checkpointer.applied_index)
    while advance(checkpointer) or checkpointer._checkpoint is not None:
        checkpointer._writer.run()


RISING = dict.fromkeys(
    [
        *("applied_index", "applied_bytes", "_awaited_number", "_durable_number"),
        *("_segment_after", "_segment_after_bytes"),
    ],
    "it follows the log",
)
STORED = {"_storage": "it has its own tests", "_retention": "it keeps the newest entries"}


@pytest.mark.parametrize("end", [finish, Checkpointer.stop])
def test_a_checkpoint_waits_for_its_log_write_and_leaves_nothing_behind(held, end):
    def episode(checkpointer):
        apply(checkpointer, CHECKPOINT_BYTES + 1)
        checkpointer.log_is_durable(checkpointer.applied_index - 1)
        assert not advance(checkpointer)
        checkpointer.log_is_durable(checkpointer.applied_index)
        assert advance(checkpointer)
        end(checkpointer)
        if end is not finish:  # as when a snapshot has arrived
            assert not checkpointer._is_started
            checkpointer._storage.close()
            checkpointer._storage = Storage.open(checkpointer._storage.folder.path, 1)

    twice(held, episode, may_differ=RISING, may_grow=STORED)
    held._storage.close()


def test_the_time_until_a_checkpoint_counts_from_the_first_change(held):
    advance(held, 10 * CHECKPOINT_AFTER_MS)
    apply(held, 1)
    held.log_is_durable(1)
    assert not advance(held, 11 * CHECKPOINT_AFTER_MS)
    assert advance(held, 11 * CHECKPOINT_AFTER_MS + 1)


def test_a_snapshot_that_would_be_too_old_causes_a_checkpoint_first(held):
    for index in (1, 2):
        apply(held, 1)
        assert held.export(index) is None
        finish(held)
        with closing(held.export(index)) as snapshot:
            assert snapshot.point.index == index


def test_the_log_is_kept_for_a_restart_and_for_a_transfer(held):
    for _ in range(5):
        apply(held, module.LOG_KEPT_BYTES)
    assert held.trim_to() == 0
    finish(held)
    assert (held.trim_to(), held.trim_to(2), held.trim_to(5)) == (4, 2, 4)


def test_the_exception_of_a_job_is_raised_in_the_loop():
    with closing(Poller()) as poller, closing(Writer(poller, "writer")) as writer:
        for _ in range(2):
            writer.submit(lambda: 1 // 0, print)
            with pytest.raises(ZeroDivisionError):
                poller.serve(poller.wait(30))
            assert not writer.busy


def test_without_a_tree_nothing_is_trimmed_checkpointed_or_sent(held):
    for _ in range(3):
        apply(held, module.LOG_KEPT_BYTES)
    finish(held)
    assert held.trim_to()
    held._storage.lacks_tree = True
    apply(held, CHECKPOINT_BYTES + 1)
    held.log_is_durable(held.applied_index)
    assert (held.trim_to(), held.export(1), held.backup(1, None)) == (0, None, None)
    assert not advance(held)


def test_a_commit_that_ends_after_its_checkpoint_was_aborted_changes_nothing(held):
    apply(held, CHECKPOINT_BYTES + 1)
    held.log_is_durable(1)
    assert advance(held)
    _commit, committed = held._writer.pop()
    held.stop()
    committed(None)
    assert not held._is_filling
    install_tree(held)
    apply(held, CHECKPOINT_BYTES + 1)
    assert not advance(held)  # the next checkpoint waits for its log write
    committed(None)
    assert not held._is_filling


def test_a_snapshot_that_had_to_give_up_the_tree_restarts(held, monkeypatch):
    def expire():
        raise TransferExpired("the file has grown")
        yield

    lines = []
    held.tell = lines.append
    apply(held, CHECKPOINT_BYTES + 1)
    finish(held)
    with closing(held.export(1)) as snapshot, monkeypatch.context() as patch:
        patch.setattr(snapshot, "_export", expire())
        with pytest.raises(TransferBrokenError):
            snapshot.next_chunk()
    assert lines == ["a snapshot to another replica restarts: the file has grown"]


def test_a_received_tree_that_is_not_needed_is_removed(held, tmp_path):
    name, target = held._storage.begin_import()
    target.finish(Checkpoint(LogPosition(50, 1, 7)))
    held.discard(name)
    assert folders(tmp_path) == ["tree.1"]


def test_a_closed_writer_leaves_the_poller():
    with closing(Poller()) as poller:
        Writer(poller, "writer").close()
        assert not poller._handlers


def test_the_result_of_a_job_is_delivered_in_the_loop():
    with closing(Poller()) as poller, closing(Writer(poller, "writer")) as writer:
        results = []
        writer.submit(lambda: 7, results.append)
        poller.serve(poller.wait(30))
        assert results == [7]


def test_a_large_memtable_causes_a_checkpoint_even_after_small_entries(held):
    apply(held, 1)
    held.log_is_durable(1)
    assert not advance(held)
    fill(held._storage.tree, 9, value=bytes(CHECKPOINT_BYTES // 8))
    assert advance(held)


def test_who_reads_the_log_gets_no_votes_in_place_of_applied_entries(held):
    entries = history(2)
    votes = VoteState(position_after(entries[0]), window=1)
    hard = HardState(1, 1, 1, 0, position_after(entries[1]), votes)
    held._storage.log.write([persist(*entries, hard=hard)])
    held.applied(2, 1, 0)
    assert held.entries(0, MIB) == entries[:1]


def test_a_large_segment_that_was_given_up_no_longer_counts(checkpointer):
    retention = checkpointer._retention
    retention.add(1, module.LOG_KEPT_BYTES, 0)
    for index in range(2, 2 + module.LOG_KEPT_BYTES // MIB):
        retention.add(index, MIB, 0)
    retention.add(100, 1, 0)
    assert retention.given_up == 1


@pytest.mark.parametrize("step", [methodcaller("feed", b"", print), methodcaller("finish", print)])
def test_a_disk_error_during_a_transfer_is_not_taken_for_a_damaged_chunk(step):
    """Else the transfer would restart for ever."""

    def fail(*_chunk):
        raise DiskFull("no room")

    jobs = HeldJobs()
    step(TreeImport("tree.2", SimpleNamespace(feed=fail, finish=fail), jobs, print))
    with pytest.raises(DiskFull):
        jobs.run()


def test_a_large_memtable_holds_the_log_back_only_during_a_scrub_or_a_checkpoint(held):
    held._room().looked(Space(96 * MIB, 96 * MIB, 0, 0))
    fill(held._storage.tree, 5, value=bytes(MIB))
    for held.is_scrubbing in (True, False):
        assert held.overloaded == held.is_scrubbing
    apply(held, 1)
    assert not advance(held)
    assert not held.overloaded, "the checkpoint waits for a log write"
    held.log_is_durable(1)
    assert advance(held)
    assert held.overloaded


def test_an_abandoned_import_ends_before_another_tree_is_installed(held):
    held.receive().abandon()
    install_tree(held)
    assert held._writer == []


def test_who_reads_the_log_gets_no_entry_that_may_be_uncommitted(held):
    entries = history(2)
    held._storage.log.write([persist(*entries)])
    apply(held, 1)
    assert held.entries(0, MIB) == entries[:1]
