"""The `Journal`, which runs ahead of its disk: its writes, epochs, snapshots and lost entries."""

import random

import attrs
import pytest

from coord.core.consensus.effects import InstalledSnapshot
from coord.core.consensus.invariants import BrokenInvariant
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import (
    ORIGIN,
    EntryKind,
    HardState,
    LogEntry,
    LogPosition,
    position_after,
)
from coord.core.consensus.settings import Recovered
from tests.consensus.journals import CONFIGURATION, Bench, chained, with_new_disk


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_one_batch_of_changes_is_one_transaction_and_a_commit_alone_goes_with_the_next(bench):
    bench.lead(1 << 16, 3)
    persist = bench.journal.collect()
    assert persist.number == 1
    assert [entry.index for entry in persist.entries] == [1, 2, 3]
    assert persist.hard == HardState(1 << 16, 1 << 16, 0, 1, bench.journal.log.last)
    assert bench.journal.collect() is None
    bench.journal.commit(9)  # the log has only three entries
    assert bench.journal.commit_index == 3
    assert bench.journal.collect() is None
    bench.journal.append(chained(bench.journal.log.last, 1 << 16, 1))
    assert bench.journal.collect().hard.commit_index == 3


@pytest.mark.rule("J4")
def test_history_and_epoch_are_adopted_in_one_transaction(bench):
    shared = bench.lead(1 << 16, 3)
    bench.store()
    bench.journal.promise(2 << 16)
    bench.collect()
    other = chained(position_after(shared[1]), 2 << 16, 2, b"other")
    bench.journal.adopt(2 << 16, [shared[1], *other], 4)
    persist = bench.journal.collect()
    assert persist.truncate_after == 2
    assert list(persist.entries) == other
    assert persist.hard.current_epoch == 2 << 16


@pytest.mark.rule("J2", "J3", "J4", "log 3")
def test_only_the_promised_epoch_is_adopted_and_committed_entries_are_never_dropped(bench):
    """The journal adopts a leader's log only for the promised epoch, and keeps committed entries.

    It also refuses to append between a promise and that adoption, or to promise an epoch twice.
    """
    made = bench.lead(1 << 16, 3)
    bench.journal.commit(3)
    bench.journal.promise(2 << 16)
    with pytest.raises(BrokenInvariant, match="J4"):
        bench.journal.append(chained(bench.journal.log.last, 1 << 16, 1))
    other = chained(position_after(made[1]), 2 << 16, 2, b"other")
    with pytest.raises(BrokenInvariant, match="J3"):
        bench.journal.adopt(2 << 16, other, 4)
    with pytest.raises(BrokenInvariant, match="J2"):
        bench.journal.adopt(1 << 16, (), 0)
    with pytest.raises(BrokenInvariant, match="J2"):
        bench.journal.promise(2 << 16)


@pytest.mark.rule("J4")
def test_committed_entries_fill_the_log_ahead_of_the_epoch(bench):
    made = bench.lead(1 << 16, 3)
    bench.collect()
    bench.journal.promise(2 << 16)
    bench.journal.fill(chained(position_after(made[1]), 2 << 16, 2, b"other"))
    assert bench.journal.rank == (1 << 16, 4)
    assert bench.journal.commit_index == 4


def test_a_snapshot_replaces_the_log_once_it_is_stored(bench):
    made = bench.lead(1 << 16, 2)
    bench.store()
    later = chained(position_after(made[-1]), 1 << 16, 8)
    snapshot = InstalledSnapshot(10, 1 << 16, later[-1].chain, "tree.2", CONFIGURATION)
    bench.journal.install(snapshot)
    assert bench.journal.log.is_installing
    assert bench.journal.commit_index == bench.journal.log.last.index == 10
    bench.collect()
    bench.disk.sync(bench.journal.number)
    assert bench.journal.stored(bench.journal.number) == snapshot
    assert not bench.journal.log.is_installing
    assert bench.journal.log.base == bench.disk.base == position_after(later[-1])


def test_marks_lead_from_the_end_to_the_commit_index(bench):
    bench.lead(1 << 16, 40)
    bench.journal.commit(9)
    prefixes = bench.journal.prefixes()
    assert [mark.index for mark in prefixes] == [40, 39, 37, 33, 25, 9]
    assert all(bench.journal.log.holds(mark) for mark in prefixes)


class RandomLife(Bench):
    """Applies random operations to a journal, and to a plain list that models its entries."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(tail_bytes_max=rng.choice((0, 400, 2000)))
        self.random = rng
        self.model = self.lead(1 << 16, 3)
        self.steps = 0

    def step(self) -> None:
        self.steps += 1
        actions = (self.append, self.append, self.turn, self.commit, self.collect, self.sync)
        self.random.choice(actions)()

    def made(self, after: LogPosition) -> list[LogEntry]:
        epoch, count = self.journal.promised, self.random.randint(1, 4)
        return chained(after, epoch, count, b"%d." % self.steps)

    def append(self) -> None:
        if self.journal.current_epoch == self.journal.promised:
            made = self.made(self.journal.log.last)
            self.journal.append(made)
            self.model += made

    def turn(self) -> None:
        """Act as under a new leader: replace a random part of the log's uncommitted end.

        The journal either adopts the leader's log, or stores the new entries as committed ones.
        """
        journal, model = self.journal, self.model
        if journal.current_epoch == journal.promised:
            journal.promise(journal.promised + (1 << 16))
        keep = self.random.randint(journal.commit_index, len(model))
        made = self.made(position_after(model[keep - 1]) if keep else ORIGIN)
        entries = [*model[self.random.randint(journal.commit_index, keep) : keep], *made]
        if self.random.random() < 0.3:
            journal.fill(entries)
        else:
            journal.adopt(journal.promised, entries, made[-1].index)
        self.model = model[:keep] + made

    def commit(self) -> None:
        self.journal.commit(self.random.randint(0, len(self.model)))

    def sync(self) -> None:
        first = self.journal.stored_number + 1
        if first <= self.journal.number:
            self.store(self.random.randint(first, self.journal.number))

    def check(self) -> None:
        journal, model = self.journal, self.model
        assert journal.log.last == position_after(model[-1])
        first = self.random.randint(1, len(model))
        found = journal.log.entries(first, len(model), self.random.choice((1, 300, 1 << 20)))
        assert found
        assert list(found) == model[first - 1 : first - 1 + len(found)]
        assert self.disk.entries[: journal.log.durable_index] == model[: journal.log.durable_index]


@pytest.mark.rule("J5")
@pytest.mark.parametrize("seed", range(30))
def test_the_journal_reads_the_same_whatever_its_disk_has_stored_so_far(seed):
    """The disk lags behind the journal at random, and the journal keeps few entries in memory."""
    print(f"seed {seed}")
    life = RandomLife(random.Random(seed))
    for _ in range(200):
        life.step()
        life.check()
    life.store()
    assert life.disk.entries == life.model
    assert life.journal.log.durable_index == len(life.model)


def test_a_log_is_whole_without_votes_that_its_disk_has_lost(bench):
    """Fast-path votes that the disk has lost do not make the log count as damaged.

    They are not fetched from peers, because possibly no peer has them. The journal only notes that
    votes are missing, until entries fill their places.
    """
    bench.lead(1 << 16, 3)
    for payload in b"one", b"other":
        bench.journal.begin_voting().cast(1 << 16, payload)
    votes = [*bench.journal.voted]
    bench.collect()
    bench.store()
    del bench.disk.entries[-1]
    for _start in range(2):
        bench.journal = Journal(Recovered(bench.disk.hard), bench.disk, 600)
        assert bench.journal.voted == votes[:1]
        assert not bench.journal.votes.are_all
        assert bench.journal.owed is None
        assert bench.journal.collect() is None
    bench.journal.append(votes)
    assert bench.journal.votes.are_all


@pytest.mark.rule("J6", "log 4")
def test_a_damaged_log_remembers_what_it_had_until_it_adopts_another_history(bench):
    with_new_disk(bench)
    bench.journal.commit(2)
    bench.store()
    before = bench.disk.hard
    del bench.disk.entries[1:]
    journal = bench.recovered()
    journal.promise(2 << 16)
    assert journal.collect().hard == attrs.evolve(before, promised=2 << 16)
    journal.adopt(2 << 16, (), 1)
    assert journal.owed is None


@pytest.mark.rule("J2")
def test_an_epoch_is_adopted_only_once(bench):
    bench.lead(1 << 16, 2)
    with pytest.raises(BrokenInvariant, match="J2"):
        bench.journal.adopt(1 << 16, (), 1)


@pytest.mark.rule("J6")
def test_a_log_that_has_grown_past_its_loss_records_its_new_end(bench):
    bench.lead(1 << 16, 3)
    bench.store()
    bench.disk.entries.pop()
    journal = bench.recovered()
    journal.append(chained(journal.log.last, 1 << 16, 2))
    assert journal.collect().hard.reach == journal.log.last


@pytest.mark.rule("J1", "log 1")
def test_an_entry_that_leaves_a_gap_is_refused(bench):
    bench.lead(1 << 16, 2)
    _third, fourth = chained(bench.journal.log.last, 1 << 16, 2)
    with pytest.raises(BrokenInvariant, match="J1"):
        bench.journal.append([fourth])


@pytest.mark.rule("J1", "log 1")
def test_the_chain_of_an_entry_covers_all_earlier_entries(bench):
    bench.lead(1 << 16, 1)
    seconds = [chained(bench.journal.log.last, 1 << 16, 1, tag)[0] for tag in (b"a", b"b")]
    one, other = (chained(position_after(second), 1 << 16, 3)[-1] for second in seconds)
    assert (one.index, one.payload) == (other.index, other.payload)
    assert one.chain != other.chain


@pytest.mark.rule("log 3")
def test_the_commit_index_never_falls(bench):
    bench.lead(1 << 16, 3)
    for index in 3, 2:
        bench.journal.commit(index)
    assert bench.journal.commit_index == 3


@pytest.mark.rule("J7")
@pytest.mark.parametrize(("payload", "left"), [(b"one", [b"two"]), (b"other", [])])
def test_an_appended_entry_equals_the_first_vote_or_voids_all_votes(bench, payload, left):
    bench.lead(1 << 16, 3)
    for voted in b"one", b"two":
        bench.journal.begin_voting().cast(1 << 16, voted)
    bench.journal.append_new(EntryKind.OPERATIONS, payload)
    assert [vote.payload for vote in bench.journal.voted] == left
