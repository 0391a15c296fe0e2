"""The loop flushes the log itself while the disk is quick, and else a thread does."""

from itertools import permutations

import pytest

from coord.replica.disk_waits import (
    LARGE_WRITE_BYTES,
    LOOK_WRITES,
    WRITES_AFTER_LARGE,
    WRITES_BEFORE_ANOTHER_LOOK,
    DiskWaits,
)

DISKS = {  # ms for a write, share of it for which the loop is wanted: whether the loop waits
    (0.3, 1.0): True,
    (3.0, 0.1): True,
    (3.0, 0.9): False,
    (9.0, 0.0): False,
}


def write(waits, ms, wanted, size=100):
    """Write once; whether the loop waited for it."""
    if in_loop := waits.is_for_loop(size):
        waits.written_in_loop(ms, ms)
    else:
        waits.written_in_thread(ms, wanted * ms)
    return in_loop


@pytest.mark.parametrize(("before", "now"), [*permutations(DISKS, 2)])
def test_the_loop_flushes_a_quick_disk_itself_and_notices_when_its_speed_changes(before, now):
    waits = DiskWaits()
    for disk in (before, now):
        for _ in range(2 * WRITES_BEFORE_ANOTHER_LOOK):
            write(waits, *disk)
        latest = [write(waits, *disk) for _ in range(WRITES_BEFORE_ANOTHER_LOOK)]
        assert latest.count(DISKS[disk]) >= WRITES_BEFORE_ANOTHER_LOOK - LOOK_WRITES


def test_writes_that_follow_each_other_at_once_had_to_wait_and_go_to_the_thread():
    waits = DiskWaits()
    for _ in range(100):
        is_in_loop = write(waits, 3.0, 0.1)
    assert is_in_loop
    for _ in range(5):
        waits.written_in_loop(3.0, 0.1)
    assert not waits.is_for_loop(100)


def test_one_slow_write_does_not_make_a_slow_disk():
    waits = DiskWaits()
    assert all(write(waits, ms, 1.0) for ms in (0.3, 0.3, 5000.0, 0.3, 5000.0, 0.3))


def test_a_large_write_and_those_after_it_go_to_the_thread_even_on_a_quick_disk():
    waits = DiskWaits()
    for _ in range(2):
        assert write(waits, 0.3, 1.0, LARGE_WRITE_BYTES - 1)
        assert not write(waits, 0.3, 1.0, LARGE_WRITE_BYTES)
        assert not any(write(waits, 0.3, 1.0) for _ in range(WRITES_AFTER_LARGE))


def test_the_first_write_after_a_thread_measures_the_disk_and_the_next_only_corrects():
    for first_ms, second_ms, is_for_loop in ((9.0, 9.0, False), (0.3, 9.0, True)):
        waits = DiskWaits()
        waits.written_in_thread(1.0, 1.0)
        for ms in (first_ms, second_ms):
            waits.written_in_loop(ms, 0.0)
            assert waits.is_for_loop(100) == is_for_loop
