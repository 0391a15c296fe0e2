"""Damaged frames in `log/ahead`: which entries peers must send again, and when a start refuses.

A *frame* is one small log write in that write-ahead file. Each frame repeats the hard state, such
as the promised epoch. A later intact frame therefore keeps the promises of a damaged one. If the
last frame is damaged and the log has proof that it was flushed, the log refuses to open.
"""

import shutil

import attrs
import pytest

from coord.core.consensus.log import HardState, VoteState, position_after
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.errors import DamagedEntry, DamagedLog, StorageFailed
from coord.server.storage.lmdb_environment import Environment
from coord.server.storage.log_file import FLUSHED, LARGE_BYTES, FlushMark
from coord.server.storage.write_ahead import AHEAD, PAGE_BYTES
from tests.storage import ahead_flips
from tests.storage.samples import begin_frames, flip_bit, history, persist, plant

ENTRIES = history(9)


def hard_at(last, promised=1):
    return HardState(promised, 1, 0, 0, position_after(ENTRIES[last - 1]))


def appending(first, last, promised=1):
    return [persist(*ENTRIES[first - 1 : last], hard=hard_at(last, promised))]


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "data" / "log"


@pytest.fixture
def storage(start):
    """A storage whose entries 1 and 2 are in LMDB. Its next write is frame 0 of `log/ahead`."""
    storage = start()
    storage.write_ahead()
    storage.log.write(appending(1, 2))
    return storage


def damage(folder, *pages):
    with (folder / AHEAD).open("r+b") as file:
        for page in pages:
            file.seek(page * PAGE_BYTES + 45)
            file.write(b"\xff")


@pytest.mark.parametrize("mark_lags", [False, True])
@pytest.mark.parametrize(("frames", "entry"), [((0,), 3), ((1,), 5), ((0, 1), 3), ((0, 2), 3)])
def test_a_damaged_frame_before_a_good_one_is_a_damaged_entry(
    storage, start, folder, frames, entry, mark_lags
):
    mark = (folder / FLUSHED).read_bytes()
    for first, last, promised in ((3, 4, 1), (5, 6, 7), (7, 7, 7), (8, 9, 7)):
        storage.log.write(appending(first, last, promised))
    if mark_lags:  # then the last frame proves that the others were flushed
        (folder / FLUSHED).write_bytes(mark)
    damage(folder, *frames)
    for _start in range(2):
        storage = start(may_lack_tree=True)
        assert (storage.damaged_index, storage.log.last_index) == (entry, entry - 1)
        assert storage.log.hard == hard_at(9, promised=7)
        assert len(storage.warnings) == 1
    storage.log.write(appending(entry, 9, 7))
    storage = start()
    assert (storage.log.read(1, 9, 1 << 20), storage.warnings) == (ENTRIES, [])


def test_a_later_promise_tells_where_the_log_ended(storage, start, folder):
    storage.log.write(appending(3, 5))
    storage.log.write([persist(hard=hard_at(5, promised=2))])
    damage(folder, 0)
    with pytest.raises(DamagedEntry, match="entry 3 "):
        start()
    assert start(may_lack_tree=True).log.hard == hard_at(5, promised=2)


def test_a_damaged_promise_costs_nothing_when_a_later_frame_repeats_it(storage, start, folder):
    storage.log.write([persist(hard=hard_at(2, promised=5))])
    storage.log.write(appending(3, 3, promised=5))
    damage(folder, 0)
    storage = start()
    assert (storage.log.hard.promised, storage.log.last_index) == (5, 3)
    assert storage.warnings == [
        "a write in log/ahead is damaged; it held no entry, so nothing is lost. Check the disk"
    ]


def test_damaged_votes_are_remembered(storage, start, folder):
    votes = VoteState(position_after(ENTRIES[1]), window=1)
    for last in (3, 4):
        hard = attrs.evolve(hard_at(last), votes=votes)
        storage.log.write([persist(ENTRIES[last - 1], hard=hard)])
    damage(folder, 0)
    log = start(may_lack_tree=True).log
    assert (log.hard, log.last_index) == (hard, 2)


@pytest.mark.parametrize("applied", [3, 4, 5])
def test_a_damaged_frame_that_the_tree_has_applied_needs_no_peer(storage, start, folder, applied):
    for index in range(3, 7):
        storage.log.write(appending(index, index))
    plant(storage.tree)
    write_checkpoint(storage.tree, position_after(ENTRIES[applied - 1]), b"configuration")
    damage(folder, 0)
    log = start().log
    assert (log.base.index, log.read(applied + 1, 6, 1 << 20)) == (applied, ENTRIES[applied:6])


@pytest.mark.parametrize("frames", [(2,), (1, 2), (0, 2), (0, 1, 2)])
def test_a_damaged_end_that_was_flushed_is_a_lost_disk(storage, start, folder, frames):
    for index in range(3, 6):
        storage.log.write(appending(index, index))
    damage(folder, *frames)
    for _start in range(2):
        with pytest.raises(DamagedLog, match="ahead is damaged or gone: some of the newest"):
            start(may_lack_tree=True)


def test_frames_of_an_earlier_cycle_do_not_stand_in_for_a_damaged_end(storage, start, folder):
    for index in range(3, 8):
        storage.log.write(appending(index, index))
    storage.log.write([persist(hard=hard_at(3, promised=2), truncate_after=3)])  # a transaction
    storage.log.write([persist(hard=hard_at(3, promised=3))])
    damage(folder, 0)
    with pytest.raises(DamagedLog, match="ahead is damaged"):
        start(may_lack_tree=True)


def test_truncated_entries_do_not_come_back_with_a_damaged_frame(storage, start, folder):
    for index in range(3, 8):
        storage.log.write(appending(index, index))
    storage.log.write([persist(hard=hard_at(3), truncate_after=3)])
    storage.log.write([persist(hard=hard_at(3, promised=2))])
    storage.log.write([persist(hard=hard_at(3, promised=3))])
    damage(folder, 0)
    log = start().log
    assert (log.hard, log.last_index) == (hard_at(3, promised=3), 3)


@pytest.mark.parametrize(("frames", "last", "reach"), [((1,), 3, 3), ((2,), 4, 4), ((0, 1), 2, 5)])
def test_a_frame_in_flight_is_torn_and_one_before_it_is_damaged(
    storage, start, folder, frames, last, reach
):
    storage.log.write(appending(3, 3))
    mark = (folder / FLUSHED).read_bytes()
    for index in (4, 5):
        assert storage.log.stage(appending(index, index))
    storage.log.commit()
    storage.log.commit()
    (folder / FLUSHED).write_bytes(mark)
    damage(folder, *frames)
    log = start(may_lack_tree=True).log
    assert (log.last_index, log.hard.reach.index) == (last, reach)


def test_a_power_cut_during_the_start_forgets_neither_damage_nor_promise(storage, start, folder):
    storage.log.write(appending(3, 3))
    storage.log.write(appending(4, 4, promised=2))
    damage(folder, 0)
    shutil.copy(folder / FLUSHED, folder.parent / ".mark")
    start(may_lack_tree=True)
    shutil.copy(folder.parent / ".mark", folder / FLUSHED)
    storage = start(may_lack_tree=True)
    assert (storage.damaged_index, storage.log.hard) == (3, hard_at(4, promised=2))


def test_a_shorter_history_of_a_later_epoch_replaces_damaged_entries(storage, start, folder):
    """Adopting a leader's shorter log also removes the damaged entries after its end.

    If they stayed on disk beyond the log's recorded end (`reach`), the transaction that adopts the
    shorter log would look torn after a power cut.
    """
    storage.log.write(appending(3, 3))
    storage.log.write(appending(4, 4))
    damage(folder, 0)
    log = start(may_lack_tree=True).log
    mark = (folder / FLUSHED).read_bytes()
    adopted = HardState(2, 2, 0, 0, position_after(ENTRIES[1]))
    log.write([persist(hard=adopted)])
    (folder / FLUSHED).write_bytes(mark)
    assert start().log.hard == adopted


def test_one_of_three_replicas_serves_again_after_a_flipped_bit_or_says_why_not():
    outcomes = ahead_flips.play(sample=40, rest=3, seed=1)
    assert set(outcomes) == set(ahead_flips.OUTCOMES)


def test_the_first_frame_proves_that_its_transaction_is_not_torn(storage, start, folder):
    mark = (folder / FLUSHED).read_bytes()
    storage.log.write([persist(truncate_after=2), *appending(3, 4)])
    storage.log.write(appending(5, 5, promised=2))
    (folder / FLUSHED).write_bytes(mark)
    flip_bit(folder, b"entries", (3).to_bytes(8, "big"), 20)
    storage = start(may_lack_tree=True)
    assert (storage.damaged_index, storage.log.hard) == (3, hard_at(5, promised=2))


def test_a_start_that_fails_keeps_the_proof_of_flushed_frames(storage, start, folder, monkeypatch):
    def fail(_environment):
        raise StorageFailed("EIO")

    storage.log.write(appending(3, 3))
    with monkeypatch.context() as failing, pytest.raises(StorageFailed):  # noqa: PT012
        failing.setattr(Environment, "flush", fail)
        start()
    damage(folder, 0)
    with pytest.raises(DamagedLog, match="ahead is damaged"):
        start()


def test_a_repair_that_lacks_one_committed_entry_goes_on_after_a_restart(storage, start, folder):
    storage.log.write(appending(3, 3))
    storage.log.write([persist(ENTRIES[3], hard=attrs.evolve(hard_at(4), commit_index=4))])
    damage(folder, 0)
    storage = start(may_lack_tree=True)
    begin_frames(storage.log)
    storage.log.write([persist(ENTRIES[2])])
    assert start(may_lack_tree=True).damaged_index == 4


def test_a_half_repaired_log_is_not_taken_for_whole(storage, start, folder):
    """A log that has got back only some of its damaged entries must still report the damage.

    The stored commit index lags, so a rescue would otherwise silently drop acknowledged entries.
    """
    storage.log.write(appending(3, 3))
    storage.log.write(appending(4, 4))
    damage(folder, 0)
    start(may_lack_tree=True).log.write([persist(ENTRIES[2])])
    assert start(may_lack_entries=True).damaged_index == 4
    with pytest.raises(DamagedEntry, match="entry 4 "):
        start()


def test_only_a_start_and_a_large_record_cost_a_flush_of_the_mark(start, monkeypatch):
    flushed = []
    log = start().log
    monkeypatch.setattr(FlushMark, "write_durably", lambda _mark, number: flushed.append(number))
    log.write(appending(1, 2))
    assert not flushed
    log.distrust_tree("wrong", configuration=bytes(LARGE_BYTES + 1))
    log.write(appending(3, 4))
    assert len(flushed) == 1


def test_votes_that_are_gone_are_not_missing_entries(storage, start):
    votes = VoteState(position_after(ENTRIES[1]), window=1)
    storage.log.write([persist(hard=attrs.evolve(hard_at(4), votes=votes))])
    assert (start().damaged_index, start().warnings) == (None, [])


def test_a_lagging_mark_demands_no_frames_of_a_later_transaction(storage, start, folder):
    storage.log.write(appending(3, 3))
    mark = (folder / FLUSHED).read_bytes()
    storage.log.write([persist(truncate_after=3), *appending(4, 4)])  # a transaction
    (folder / FLUSHED).write_bytes(mark)
    assert start().log.last_index == 4


def test_a_frame_repeats_the_promise_of_one_that_is_still_in_flight(storage, start):
    promise, log = hard_at(4, promised=7), storage.log
    assert log.stage([persist(ENTRIES[2], hard=promise)])
    assert log.stage([persist(ENTRIES[3])])
    for _ in range(2):
        log.commit()
    log.finish()
    assert log.hard == start().log.hard == promise


def test_the_tree_may_stand_in_a_damaged_frame_that_only_a_promise_follows(storage, start, folder):
    storage.log.write(appending(3, 4))
    storage.log.write([persist(hard=hard_at(4, promised=2))])
    write_checkpoint(storage.tree, position_after(ENTRIES[3]), b"configuration")
    damage(folder, 0)
    log = start().log
    assert (log.base.index, log.hard) == (4, hard_at(4, promised=2))
