"""`DurableLog`: appending, reading, truncating and trimming the log on disk, and reopening it."""

import threading
import time

import attrs
import pytest

from coord.core.consensus.log import ORIGIN, HardState, LogPosition, VoteState, position_after
from coord.server.storage.errors import DamagedEntry, DamagedLog
from coord.server.storage.log import TRIM_MAX
from coord.server.storage.log_format import (
    EPOCH_S,
    next_start,
    packed_hard,
    transaction_of,
    unpacked_hard,
)
from tests.storage.samples import flip_bit, history, opened_log, persist, snapshot_named


@pytest.fixture
def log(open_log, request):
    log = open_log()
    if getattr(request, "param", False):
        log.write_ahead()
    return log


either_way = pytest.mark.parametrize("log", [False, True], indirect=True)


def test_the_birth_number_stays_and_the_start_counter_rises(log, open_log, tmp_path, monkeypatch):
    disk_id = log.disk_id
    other = opened_log(tmp_path / "other")
    assert 0 < disk_id != other.disk_id > 0
    other.close()
    first = log.start
    assert abs(first - (time.time() - EPOCH_S)) < 3600, "or it might be below that of a lost folder"
    for start in (first + 1, first + 2):
        log = open_log()
        assert (log.disk_id, log.start) == (disk_id, start)
    log.outrun(10**9)
    assert open_log().start == 10**9 + 1
    monkeypatch.setattr(time, "time", lambda: 1e10)  # the year 2286
    assert next_start(None) < (1 << 32) - 10**7, "or no write could bear it"


@either_way
def test_a_staged_write_that_was_not_committed_is_lost(log, open_log):
    log.write([persist(*history(2))])
    log.stage([persist(*history(1, after=position_after(history(2)[-1])), hard=HardState(5, 5, 3))])
    assert log.last_index == 2
    log = open_log()
    assert log.last_index == 2
    assert log.hard == HardState()


def test_the_log_is_read_while_another_thread_commits(log):
    entries = history(300)
    log.write([persist(*entries[:100])])
    begin, over = threading.Barrier(2), threading.Event()

    def commits():
        for _ in range(200):
            begin.wait()
            log.commit()
            begin.wait()
        over.set()

    writer = threading.Thread(target=commits, daemon=True)
    writer.start()
    for number in range(200):
        log.stage([persist(entries[100 + number])], trim_to=number // 4)
        begin.wait()
        first = log.base.index + 1
        assert log.read(first, log.last_index, 10**6) == entries[first - 1 : log.last_index]
        begin.wait()
        log.finish()
        assert log.last_index == 101 + number
    writer.join()
    assert over.is_set()
    assert log.base.index == 49


@either_way
def test_reading_stops_at_the_size_but_gives_one_entry_at_least(log):
    entries = history(4, size=1000)
    log.write([persist(*entries)])
    assert log.read(1, 4, 0) == entries[:1]
    assert log.read(1, 4, 2001) == entries[:1]
    assert log.read(1, 4, 2002) == entries[:2]
    assert log.read(2, 3, 10**6) == entries[1:3]
    for first, last in ((0, 1), (1, 5), (3, 2), (5, 5)):
        with pytest.raises(IndexError, match="are not all in the log"):
            log.read(first, last, 100)


@either_way
def test_truncation_and_new_entries_are_one_write(log, open_log):
    old = history(5)
    new = history(3, after=position_after(old[1]), epoch=2)
    log.write([persist(*old)])
    log.write([persist(*new, truncate_after=2, hard=HardState(2, 2, 2))])
    log = open_log()
    assert log.read(1, 5, 10**6) == [*old[:2], *new]
    log.write([persist(truncate_after=0)])
    assert (log.base, log.last_index) == (ORIGIN, 0)


@either_way
def test_trimming_keeps_the_place_below_the_first_entry(log, open_log):
    entries = history(10)
    log.write([persist(*entries)])
    log.write([], trim_to=4)
    assert log.base == position_after(entries[3])
    log = open_log()
    assert log.base == position_after(entries[3])
    assert log.read(5, 10, 10**6) == entries[4:]
    with pytest.raises(IndexError):
        log.read(4, 10, 10**6)
    log.write([], trim_to=2)  # nothing to do
    log.write([], trim_to=99)
    assert (log.base, log.last_index) == (position_after(entries[9]), 10)
    log.write([persist(*history(1, after=log.base))])
    assert log.last_index == 11


def test_trimming_takes_a_bounded_bite_of_each_write(log):
    log.write([persist(*history(2 * TRIM_MAX + 10))])
    left, reusable_bytes = [], log.reusable_bytes
    for _ in range(3):
        log.write([], trim_to=2 * TRIM_MAX + 5)
        left.append(log.base.index)
    assert left == [TRIM_MAX, 2 * TRIM_MAX, 2 * TRIM_MAX + 5]
    assert log.reusable_bytes > reusable_bytes + 2 * TRIM_MAX * 20


@either_way
@pytest.mark.parametrize("index", [3, 100])
def test_a_snapshot_replaces_the_log_and_names_its_tree_in_one_write(log, open_log, index):
    log.write([persist(*history(5), hard=HardState(1, 1, 5))])
    point = LogPosition(index, 7, 12345)
    after = history(2, after=point, epoch=8)
    log.write([persist(*after, snapshot=snapshot_named("tree.2", point), hard=HardState(8, 8, 5))])
    log = open_log()
    assert log.base == point
    assert log.last_index == index + 2
    assert log.tree == "tree.2"
    assert log.read(index + 1, index + 2, 10**6) == after
    assert log.hard == HardState(8, 8, 5)


@pytest.mark.parametrize("at", [0, 4, 12, 13, -1])
def test_a_damaged_entry_is_found_and_named(log, open_log, tmp_path, at):
    log.write([persist(*history(3))])
    log.close()
    flip_bit(tmp_path / "log", b"entries", (2).to_bytes(8, "big"), at)
    log = open_log()
    assert log.last_index == 3
    with pytest.raises(DamagedEntry, match="entry 2 of the log is damaged") as caught:
        log.read(1, 3, 10**6)
    assert caught.value.index == 2
    assert len(log.read(3, 3, 10**6)) == 1


@pytest.mark.parametrize("name", [b"hard", b"birth", b"start"])
def test_damage_in_the_logs_own_state_is_found(log, open_log, tmp_path, name):
    log.write([persist(hard=HardState(5, 5, 0))])
    log.close()
    flip_bit(tmp_path / "log", b"state", name, 7)
    with pytest.raises(DamagedLog, match=f"'{name.decode()}'"):
        open_log()
    (tmp_path / "log" / "data.mdb").write_bytes(b"\xff" * 8192)  # not an LMDB file at all
    with pytest.raises(DamagedLog, match="is damaged"):
        open_log()


@either_way
def test_votes_behind_the_log_are_not_taken_for_entries(log, open_log):
    first, second = map(position_after, history(2))
    hard = HardState(1, 1, 1, 1, second, VoteState(behind=first, window=3, closed=1))
    log.write([attrs.evolve(persist(*history(2)), hard=hard)])
    log = open_log()
    assert log.hard == hard
    assert log.last_index == 2
    assert log.appended_index == 1


@pytest.mark.parametrize(
    "votes", [{}, {"window": 7}, {"closed": 8}, {"behind": LogPosition(5, 1, (1 << 64) - 1)}]
)
def test_each_field_of_the_hard_state_is_stored_with_the_transaction(votes):
    hard = HardState(4, 3, 2, 1, LogPosition(6, 3, 1 << 63), VoteState(**votes))
    packed = packed_hard(hard, 9)
    assert (unpacked_hard(packed), transaction_of(packed)) == (hard, 9)


def test_an_intact_entry_of_another_history_is_damage(open_log):
    log, ours, theirs = open_log(), history(3), history(3, epoch=2)
    log.write([persist(ours[0], theirs[1], ours[2])])
    assert (log.find_damage(ORIGIN), log.last_index) == (2, 1)


def test_a_long_reason_for_distrust_is_cut_between_characters(log, open_log):
    log.distrust_tree("x" + "é" * 1000, b"")
    assert open_log().distrust == "x" + "é" * 249


@either_way
def test_a_stop_writes_pending_entries_and_the_commit_index(log, open_log):
    entries = history(4)
    hard = attrs.evolve(log.hard, promised=1, commit_index=1, reach=position_after(entries[-1]))
    log.write([persist(*entries[:2])])
    log.write_last([persist(*entries[2:], hard=hard)], position_after(entries[2]))
    log = open_log()
    assert (log.last_index, log.hard) == (4, attrs.evolve(hard, commit_index=3))


@either_way
@pytest.mark.parametrize("committed", [history(1), history(3, epoch=2), history(4)])
def test_a_stop_marks_no_other_entry_as_committed_and_never_fewer(log, open_log, committed):
    entries = history(3)
    hard = attrs.evolve(log.hard, promised=2, commit_index=2, reach=position_after(entries[-1]))
    log.write([persist(*entries, hard=hard)])
    log.write_last([], position_after(committed[-1]))
    assert open_log().hard == hard


@either_way
def test_a_stop_writes_nothing_after_a_write_that_did_not_end(log):
    entries = history(2)
    log.write([persist(entries[0])])
    assert log.stage([persist(entries[1])])
    log.write_last([], position_after(entries[0]))
    assert (log.under_way, log.hard.commit_index) == (1, 0)
