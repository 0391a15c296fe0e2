"""Writing a checkpoint of the tree, and power cuts at each of its steps."""

import shutil
import tracemalloc

import pytest

from coord.core.consensus.log import LogPosition
from coord.core.state.dict_store import DictStore
from coord.core.state.store import Table
from coord.server.backups.catch_up import finish_checkpoint
from coord.server.storage.checkpoint import CheckpointLimits, read_journal
from coord.server.storage.errors import DamagedTree, DiskFull, StorageFailed
from coord.server.storage.tree import TreeStore
from tests.storage.samples import begin_flush, everything, fill, flip_bit, flush_all

SMALL = CheckpointLimits(pages=0, records=30, step_bytes=3000, turn=4)
"""Limits that make a checkpoint use a journal, and merge it in many transactions."""
LARGE = CheckpointLimits(turn=4)
"""Limits that let a checkpoint be one transaction, without a journal."""


@pytest.fixture
def limits():
    return SMALL


@pytest.fixture
def trees(open_tree, limits):
    """A tree with changes since its last checkpoint, and its contents before and after them."""
    tree = open_tree(limits=limits)
    model = DictStore()
    for store in (tree, model):
        fill(store, 100)
    flush_all(tree, 1, b"one")
    before = everything(model)
    for store in (tree, model):
        for number in range(0, 100, 3):
            path = b"/parent%d/node%06d" % (number % 10, number)
            if number % 2:
                store.delete(path)
            else:
                store.put(path, b"changed")
        for number in range(40):
            store.put(b"/parent1/new%d" % number, b"new" * 20)
            store.put_row(Table.ORIGINS, b"%d" % number, b"new")
            store.delete_row(Table.SESSIONS, b"%08d" % number)
    return tree, before, everything(model)


@pytest.mark.parametrize("limits", [SMALL, LARGE])
def test_an_interrupted_checkpoint_is_seen_whole_or_not_at_all(trees, tmp_path, limits):
    """A copy of the folder simulates a power cut, because LMDB flushes every commit.

    The folder is copied after each commit, and again before the next one. Each copy is opened as
    after a restart.
    """
    tree, before, after = trees
    flush = tree.freeze(LogPosition(2, 1, 2), b"two")
    cuts = []

    def power_cut():
        cuts.append(tmp_path / f"tree.{len(cuts) + 2}")
        shutil.copytree(tree.file.environment.path, cuts[-1])

    power_cut()
    while not flush.is_done:
        flush.commit()
        power_cut()
        if not flush.is_done:
            while not flush.fill(0):
                pass
            power_cut()
        assert everything(tree) == after  # readers see all changes all the time
    tree.finish(flush)
    assert everything(tree) == after
    seen = []
    for cut in cuts:
        restarted = TreeStore.open(cut, limits=limits)
        seen.append(restarted.point.index)
        assert everything(restarted) == (before if seen[-1] == 1 else after)
        assert restarted.configuration == (b"one" if seen[-1] == 1 else b"two")
        unfinished = restarted.unfinished()
        if unfinished is not None:
            unfinished.write()
            restarted.finish(unfinished)
            assert everything(restarted) == after
        flush_all(restarted, 3)
        restarted.close()
    assert seen == sorted(seen)
    assert set(seen) == {1, 2}
    assert len(cuts) > 10 if limits is SMALL else len(cuts) == 4


def test_an_unfinished_journal_is_not_taken_for_part_of_the_next(trees, open_tree):
    tree, before, _ = trees
    begin_flush(tree, 2).abort()  # only a part of the journal is written
    tree = open_tree(limits=SMALL)
    assert everything(tree) == before
    tree.put(b"/other", b"x")
    begin_flush(tree, 2).abort()
    tree = open_tree(limits=SMALL)
    assert tree.point.index == 2
    assert tree.get(b"/other") == b"x"
    tree.delete(b"/other")
    assert everything(tree) == before


def test_a_full_map_is_recognised(open_tree):
    tree = open_tree(map_bytes=1 << 20)
    fill(tree, 100, value=b"x" * 20_000)
    flush = tree.freeze(LogPosition(1, 1, 1), b"")
    with pytest.raises(DiskFull, match="no room for a write"):
        flush.write()
    flush.abort()
    assert issubclass(DiskFull, StorageFailed)


def test_a_checkpoint_without_a_journal_drops_an_incomplete_one(trees, open_tree):
    begin_flush(trees[0], 2).abort()
    tree = open_tree(limits=LARGE)
    flush_all(tree, 2)
    with tree.file.environment.read() as transaction:
        assert transaction.stat(tree.file.journal)["entries"] == 0


def test_a_journal_is_merged_in_transactions_of_the_given_size(open_tree):
    tree = open_tree(limits=CheckpointLimits(pages=0, records=40, turn=4))
    fill(tree, 100)  # 212 records
    merging, commits = begin_flush(tree, 1), 0
    while not merging.is_done:
        merging.fill(float("inf"))
        merging.commit()
        commits += 1
    assert commits == 6


def test_an_empty_value_in_a_journal_is_no_deletion(open_tree):
    tree = open_tree(limits=SMALL)
    fill(tree, 1)
    tree.put_row(Table.ORIGINS, b"key", b"")
    begin_flush(tree, 1).abort()
    assert open_tree().row(Table.ORIGINS, b"key") == b""


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_complete_journal_is_merged_offline_unless_it_is_damaged(open_tree, is_damaged):
    tree = open_tree(limits=SMALL)
    fill(tree, 2)
    held, path = everything(tree), tree.file.environment.path
    begin_flush(tree, 1).abort()
    if is_damaged:
        flip_bit(path, b"journal", bytes(4), 0)
        with pytest.raises(DamagedTree):
            open_tree()
    else:
        finish_checkpoint(open_tree(checked_bytes_max=0))
        tree = open_tree()
        assert (tree.unfinished(), everything(tree)) == (None, held)


@pytest.mark.parametrize(
    ("database", "key", "finding"),
    [(b"journal", bytes(4), "piece 0 of the tree's journal"), (b"state", b"journal", "'journal'")],
)
def test_a_journal_that_rots_after_the_scrub_is_not_read(open_tree, database, key, finding):
    tree = open_tree(limits=SMALL)
    fill(tree, 2)
    begin_flush(tree, 1).abort()
    flip_bit(tree.file.environment.path, database, key, 0)
    with tree.file.environment.read() as transaction, pytest.raises(DamagedTree, match=finding):
        read_journal(tree.file, transaction)


def test_a_journal_is_committed_alone_merged_in_bounded_bytes_and_dropped(open_tree):
    tree = open_tree(limits=CheckpointLimits(pages=0, step_bytes=10_000, turn=1))
    fill(tree, 20, value=bytes(3000))
    writer, stored = tree.freeze(LogPosition(1, 1, 1), b""), []
    writer.commit()
    while not writer.is_done:
        writer.fill(float("inf"))
        writer.commit()
        with tree.file.environment.read() as transaction:
            if tree.file.get_state(transaction, b"point"):
                stored.append(transaction.stat(tree.file.nodes)["entries"])
            pieces = transaction.stat(tree.file.journal)["entries"]
    assert (stored[0], stored[-1], pieces) == (0, 31, 0)
    assert len(stored) > 5


def test_a_start_holds_an_unmerged_journal_in_memory_only_once(open_tree):
    tree = open_tree(limits=CheckpointLimits(pages=0))
    fill(tree, 40, value=bytes(100_000))
    before, running_bytes = everything(tree), tree.unflushed_bytes
    begin_flush(tree, 1).abort()
    tracemalloc.start()
    try:
        tree = open_tree()
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1.25 * running_bytes
    assert tree.unfinished() is not None
    assert everything(tree) == before
