"""`Checkpointer`: when it writes checkpoints, and how it serves snapshots and log entries."""

from contextlib import closing

import pytest

from coord.core.consensus.log import HardState, VoteState, position_after
from coord.core.replica.disk_reserve import MIB, Space
from coord.core.replica.peers.snapshot_transfers import TransferBrokenError
from coord.server.backups.catch_up import write_checkpoint
from coord.server.driver.disk import log_retention as module
from coord.server.driver.disk.checkpointer import (
    CHECKPOINT_AFTER_MS,
    CHECKPOINT_BYTES,
    HISTORY_WAIT_MS,
    Checkpointer,
)
from coord.server.storage.errors import TransferExpired
from coord.server.storage.storage import Storage
from tests.driver.disk.checkpoints import advance, apply, checkpointing, finish, held, install_tree
from tests.storage.samples import fill, history, persist
from tests.support.episodes import twice

__all__ = ["held"]

GIB = 1 << 30


@pytest.fixture
def checkpointer(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "volume_bytes", lambda _path: (GIB, GIB))
    with checkpointing(tmp_path) as made:
        yield made


def test_a_reader_of_the_log_learns_at_once_of_the_gap_that_a_snapshot_leaves(checkpointer):
    """After a snapshot is installed, a read of the entries that it replaced fails at once.

    Otherwise `coord backup --follow` would not notice until the next write that it lacks them.
    """
    install_tree(checkpointer)
    assert checkpointer.entries(50, 1 << 20) == []
    with pytest.raises(IndexError):
        checkpointer.entries(9, 1 << 20)


def test_a_large_tree_is_scrubbed_in_slices_before_it_is_flushed_or_sent(tmp_path):
    flushed, applied = history(2)
    with closing(Storage.open(tmp_path, 1)) as storage:
        storage.log.write([persist(flushed, applied)])
        fill(storage.tree, 3000, value=bytes(1500))
        write_checkpoint(storage.tree, position_after(flushed), b"")
    with checkpointing(tmp_path) as checkpointer:
        slices = 0
        while checkpointer._checkpoint is None:  # a checkpoint is due, but waits for the scrub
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
        checkpointer.disk_reserve.measured(Space(total, total, 0, 0))
        checkpointer.keep(0, 1, position_after(entry), b"")
        assert (checkpointer._checkpoint is not None) == is_due
    checkpointer.stop()


def test_a_checkpoint_waits_until_its_entries_are_written_to_the_history_files(checkpointer):
    (entry,) = history(1)
    for checkpointer.history_index in (0, 1):
        checkpointer.keep(10**9, 0, position_after(entry), b"")
        assert checkpointer._is_started == bool(checkpointer.history_index)
    checkpointer.stop()


def test_a_checkpoint_stops_waiting_for_a_stalled_history_writer_after_a_timeout(checkpointer):
    (entry,) = history(1)
    checkpointer.history_index = 0
    for waited_ms in (0, HISTORY_WAIT_MS, HISTORY_WAIT_MS + 1):
        checkpointer.keep(10**9 + waited_ms, 0, position_after(entry), b"")
        assert checkpointer._is_started == (waited_ms > HISTORY_WAIT_MS)
    checkpointer.stop()


def test_a_checkpoint_does_not_wait_for_the_history_writer_if_the_memtable_is_full(checkpointer):
    (entry,) = history(1)
    checkpointer.history_index = 0
    checkpointer.disk_reserve.data.under_way_bytes_max = 1000
    fill(checkpointer._storage.tree, 10, value=bytes(1000))
    checkpointer.keep(0, 0, position_after(entry), b"")
    assert checkpointer._is_started
    checkpointer.stop()


def test_on_a_nearly_full_disk_deletes_are_checkpointed_soon(checkpointer):
    (entry,) = history(1)
    for free, is_due in ((GIB, False), (0, True)):
        checkpointer.disk_reserve.measured(Space(GIB, free, 0, 0))
        checkpointer.keep(2000, 1, position_after(entry), b"")
        assert (checkpointer._checkpoint is not None) == is_due
    checkpointer.stop()


RISING = dict.fromkeys(
    ["applied_index", "applied_bytes", "commits", "Checkpointer.<number>*6"], "it follows the log"
)
STORED = {"<Storage>": "it has its own tests", "<LogRetention>": "it keeps the newest entries"}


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
    assert lines == [
        "sending a snapshot to another replica has failed, and starts again: the file has grown"
    ]


def test_a_large_memtable_causes_a_checkpoint_even_after_small_entries(held):
    apply(held, 1)
    held.log_is_durable(1)
    assert not advance(held)
    fill(held._storage.tree, 9, value=bytes(CHECKPOINT_BYTES // 8))
    assert advance(held)


def test_a_reader_of_the_log_gets_no_votes_in_place_of_applied_entries(held):
    entries = history(2)
    votes = VoteState(position_after(entries[0]), window=1)
    hard = HardState(1, 1, 1, 0, position_after(entries[1]), votes)
    held._storage.log.write([persist(*entries, hard=hard)])
    held.applied(2, 1, 0)
    assert held.entries(0, MIB) == entries[:1]


def test_a_large_memtable_holds_the_log_back_only_during_a_scrub_or_a_checkpoint(held):
    held.disk_reserve.measured(Space(96 * MIB, 96 * MIB, 0, 0))
    fill(held._storage.tree, 5, value=bytes(MIB))
    for held.is_scrubbing in (True, False):
        assert held.overloaded == held.is_scrubbing
    apply(held, 1)
    assert not advance(held)
    assert not held.overloaded, "the checkpoint waits for a log write"
    held.log_is_durable(1)
    assert advance(held)
    assert held.overloaded


def test_a_reader_of_the_log_gets_no_entry_that_may_be_uncommitted(held):
    entries = history(2)
    held._storage.log.write([persist(*entries)])
    apply(held, 1)
    assert held.entries(0, MIB) == entries[:1]


def test_a_reader_of_the_log_gets_applied_entries_that_the_disk_has_not_stored(held):
    """Applied entries that are not on disk yet are read from memory.

    The disk hangs, and still has a deposed leader's entry 2. Entry 4 may be uncommitted, and is not
    returned.
    """
    stored = history(2)
    held._storage.log.write([persist(*stored)])
    unstored = history(3, after=position_after(stored[0]), epoch=2)
    held.log_tail = lambda: unstored
    held.applied(3, 1, 0)
    found = [held.entries(after, MIB) for after in range(5)]
    assert found == [stored[:1], unstored[:2], unstored[1:2], [], []]
    assert held.entries(1, bytes_max=1) == unstored[:1]


def test_the_growth_of_a_received_tree_counts_from_its_own_size(held):
    fill(held._storage.tree, 100, value=bytes(10_000))
    apply(held, CHECKPOINT_BYTES + 1)
    finish(held)
    held.disk_reserve.measured(Space(32 * MIB, MIB, 0, 0))
    install_tree(held)
    assert not held._has_grown_into_reserve()
    fill(held._storage.tree, 70, value=bytes(10_000))
    apply(held, CHECKPOINT_BYTES + 1)
    finish(held)
    assert held._has_grown_into_reserve()
