"""Which entries count as durable while truncations and snapshots are being written."""

import pytest

from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.log import position_after
from tests.consensus.journals import CONFIGURATION, Bench, chained


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_truncated_entries_leave_the_tails_memory_to_new_ones(bench):
    for number in range(1, 20):
        bench.journal.promise(number << 16)
        bench.journal.adopt(number << 16, (), min(1, number - 1))
        bench.journal.append(chained(bench.journal.log.last, number << 16, 2))
        bench.store()
        assert len(bench.journal.log.in_memory(9)) == bench.journal.log.last.index


def test_entries_that_a_pending_write_truncates_are_not_durable(bench):
    bench.lead(1 << 16, 4)
    bench.collect()
    bench.journal.promise(2 << 16)
    bench.journal.adopt(2 << 16, (), 2)
    bench.collect()
    bench.store(1)
    assert bench.journal.log.durable_index == 2


def test_cutting_the_disk_at_the_logs_end_keeps_a_deeper_truncation_of_the_same_write(bench):
    bench.lead(1 << 16, 4)
    bench.store()
    journal = bench.journal
    journal.promise(2 << 16)
    journal.adopt(2 << 16, (), 2)
    journal.append(chained(journal.log.last, 2 << 16, 1))
    journal.log.truncate_disk()
    bench.collect()
    assert bench.disk.under_way[-1].truncate_after == 2


def test_a_snapshot_voids_a_truncation_and_waits_for_its_own_write(bench):
    first, *_ = bench.lead(1 << 16, 4)
    bench.collect()
    bench.journal.promise(2 << 16)
    bench.journal.adopt(2 << 16, (), 1)
    last = chained(position_after(first), 2 << 16, 5)[-1]
    bench.journal.install(InstalledSnapshot(6, last.epoch, last.chain, "tree", CONFIGURATION))
    bench.collect()
    assert bench.disk.under_way[-1].truncate_after is None
    bench.store(1)
    assert bench.journal.log.is_installing


def test_a_snapshot_voids_the_old_entries_and_is_reported_though_a_later_write_shares_its_flush(
    bench,
):
    journal = bench.journal
    first, *_ = bench.lead(1 << 16, 4)
    journal.commit(1)
    bench.store()
    *_, last, following = chained(position_after(first), 1 << 16, 6, b"other")
    snapshot = InstalledSnapshot(6, last.epoch, last.chain, "tree", CONFIGURATION)
    journal.install(snapshot)
    assert journal.log.durable_index == 1
    bench.collect()
    journal.append([following, *chained(position_after(following), 1 << 16, 3)])
    bench.collect()
    bench.disk.sync(journal.number)
    assert journal.stored(journal.number) == snapshot
    assert len(journal.log.in_memory(9)) == 4
