"""The log's recovery from power cuts (see `power_cuts`), failed flushes and earlier damage."""

import random
from contextlib import closing, contextmanager
from itertools import islice

import pytest

from coord.core.consensus.log import ORIGIN, HardState, position_after
from coord.server.storage import recovery, write_ahead
from coord.server.storage.errors import DamagedEntry, DamagedLog, StorageFailed
from coord.server.storage.lmdb_environment import Environment
from coord.server.storage.lmdb_pages import NUMBER_AT, meta_pages
from coord.server.storage.log_file import FLUSHED, LARGE_BYTES, FlushMark
from tests.storage.power_cuts import (
    AHEAD_BYTES,
    PAGE,
    ending_with,
    found_after,
    lagging_mark,
    play,
    writes,
)
from tests.storage.samples import begin_frames, flip_bit, history, persist


@pytest.fixture(autouse=True)
def small_file(monkeypatch):
    monkeypatch.setattr(write_ahead, "FILE_BYTES", AHEAD_BYTES)


@pytest.fixture
def failing_disk(monkeypatch):
    """A context manager within which flushes to disk fail with EIO."""

    @contextmanager
    def fail():
        with monkeypatch.context() as failing:
            failing.setattr("os.fdatasync", raising(OSError(5, "EIO")))
            failing.setattr(Environment, "flush", raising(StorageFailed("EIO")))
            yield

    return fail


def raising(error):
    def fail(_):
        raise error

    return fail


@pytest.mark.parametrize("seed", [3, 11])
def test_any_selection_of_the_pages_of_a_write_leaves_the_state_before_it_or_after(tmp_path, seed):
    assert min(play(tmp_path, cuts=300, seed=seed)) > 5


def test_without_the_chain_of_entries_a_torn_write_may_pass_for_a_whole_one(tmp_path, monkeypatch):
    """With the check for torn writes disabled, the simulated power cuts must find a failure.

    A page that has missed the disk shows its old version, which may hold other entries with the
    same indexes.
    """
    monkeypatch.setattr(recovery, "_is_torn", lambda *_: False)
    with pytest.raises((DamagedEntry, AssertionError)):
        play(tmp_path, cuts=500, seed=1)


def test_without_its_checksum_a_torn_frame_would_be_accepted(tmp_path, monkeypatch):
    monkeypatch.setattr(write_ahead, "crc32", lambda _: 7)
    with pytest.raises((AssertionError, IndexError, DamagedLog)):
        play(tmp_path, cuts=500, seed=1)


def test_frames_behind_a_torn_write_do_not_count(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery, "_choose_frames", lambda _, frames, __: ([*frames.values()], 0))
    with pytest.raises((AssertionError, DamagedEntry)):
        play(tmp_path, cuts=500, seed=1)


def test_a_disk_that_lost_entries_earlier_keeps_later_writes(open_log, tmp_path):
    """An entry that was damaged before the last transaction does not make that transaction torn.

    Such old damage is left for the peers to repair.
    """
    log = open_log()
    entries = history(6)
    log.write([persist(*entries, hard=HardState(1, 1, 0, 0, position_after(entries[-1])))])
    log.close()
    flip_bit(tmp_path / "log", b"entries", (4).to_bytes(8, "big"), 30)
    log = open_log()
    flushed = (tmp_path / "log" / FLUSHED).read_bytes()
    assert log.find_damage(ORIGIN) == 4
    log.write([persist(hard=HardState(2, 1, 0, 0, position_after(entries[-1])))])
    log.close()
    (tmp_path / "log" / FLUSHED).write_bytes(flushed)
    assert open_log().hard.promised == 2


def test_a_torn_older_meta_page_proves_that_the_last_write_was_flushed(open_log, tmp_path):
    log, file, entries = open_log(), tmp_path / "log" / "data.mdb", history(3)
    log.write([persist(entries[0])])
    flushed = (tmp_path / "log" / FLUSHED).read_bytes()
    log.write([persist(entries[1])])
    left, place = bytearray(file.read_bytes()), PAGE * (~numbers(tmp_path) & 1)
    log.write([persist(entries[2])])
    log.close()
    left[place : place + NUMBER_AT] = file.read_bytes()[place : place + NUMBER_AT]
    file.write_bytes(left)
    (tmp_path / "log" / FLUSHED).write_bytes(flushed)
    assert open_log().last_index == 2


def test_a_fault_in_a_flushed_state_is_damage_and_not_a_torn_write(tmp_path):
    """A flushed write may have been acknowledged, so recovery must never drop it as torn."""
    *_, cut = islice(writes(tmp_path, random.Random(1)), 10)
    flushed = (tmp_path / "log" / FLUSHED).read_bytes()
    outcomes = []
    for selection in cut.selections(random.Random(1)):
        try:
            outcomes.append(found_after(tmp_path / "cut", cut.left(selection), flushed))
        except DamagedLog, DamagedEntry:
            outcomes.append(None)
    assert set(outcomes) == {None, cut.shown[1]}


@pytest.mark.parametrize("ahead", [False, True])
def test_a_write_whose_flush_failed_is_gone_after_a_restart(open_log, failing_disk, ahead):
    """After a failed flush, the kernel may keep the unwritten pages in its cache, marked clean.

    The next start must not accept that write, because the disk does not have it.
    """
    log = open_log()
    entries = history(3)
    if ahead:
        begin_frames(log)
    log.write([persist(*entries[:2])])
    log.stage([persist(entries[2])])
    with failing_disk():
        with pytest.raises(StorageFailed):
            log.commit()
        with pytest.raises(StorageFailed):  # and no later write is accepted
            log.distrust_tree("", b"")
    with pytest.raises(StorageFailed):
        log.write([persist(hard=HardState(1))])
    assert open_log().last_index == 2


def test_a_start_whose_flush_fails_leaves_the_log_unchanged(open_log, failing_disk, tmp_path):
    open_log().write([persist(*history(2))])
    number = numbers(tmp_path)
    with failing_disk(), pytest.raises(StorageFailed):
        open_log()
    assert numbers(tmp_path) == number


def numbers(folder):
    return meta_pages((folder / "log" / "data.mdb").read_bytes())[1].number


def test_a_flush_that_fails_at_a_start_takes_back_nothing_acknowledged(
    open_log, failing_disk, tmp_path
):
    log = open_log()
    entries = history(2)
    log.write([persist(entries[0])])
    flushed = (tmp_path / "log" / FLUSHED).read_bytes()
    log.write([persist(entries[1])])
    log.close()
    (tmp_path / "log" / FLUSHED).write_bytes(flushed)  # the flush mark lags behind
    with failing_disk(), pytest.raises(StorageFailed):
        open_log()
    assert open_log().last_index == 2


def test_a_large_record_is_torn_until_the_mark_covers_it(open_log, tmp_path):
    log, entries = open_log(), history(3)
    log.write([ending_with(*entries[:2])])
    with lagging_mark(log, tmp_path):
        log.write([ending_with(entries[2])], 1, bytes(2 * LARGE_BYTES))
    assert open_log().last_index == 2


def test_old_damage_does_not_excuse_a_transaction_that_lacks_more(open_log, tmp_path):
    log, entries = open_log(), history(6)
    log.write([ending_with(*entries)])
    flip_bit(tmp_path / "log", b"entries", (5).to_bytes(8, "big"), 20)
    others = history(2, after=position_after(entries[1]), epoch=2)
    with lagging_mark(log, tmp_path):
        log.write([persist(truncate_after=2), ending_with(*others, promised=2)])
    flip_bit(tmp_path / "log", b"entries", (3).to_bytes(8, "big"), 20)
    assert open_log().hard.promised == 1


def test_the_log_of_an_interrupted_first_start_is_created_anew(open_log, tmp_path):
    open_log().close()
    (tmp_path / "log" / "data.mdb").write_bytes(b"torn" * PAGE)
    with closing(FlushMark(tmp_path / "log")) as mark:
        mark.write(0)
    assert open_log().last_index == 0


def test_entries_that_a_truncation_should_have_removed_make_it_torn(open_log, tmp_path):
    log, entries = open_log(), history(3)
    log.write([ending_with(*entries)])
    with lagging_mark(log, tmp_path):
        log.write([persist(hard=ending_with(entries[1], promised=2).hard)])
    assert open_log().hard.promised == 1


def test_a_file_that_lacks_a_flushed_transaction_is_damaged(open_log, tmp_path):
    log, file = open_log(), tmp_path / "log" / "data.mdb"
    before = file.read_bytes()
    log.write([ending_with(*history(1))])
    log.close()
    file.write_bytes(before)
    with pytest.raises(DamagedLog, match=r"transaction \d+ is lost"):
        open_log()
