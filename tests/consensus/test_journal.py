"""The journal: ahead of the disk, and never wrong about it."""

import random

import attrs
import pytest

from coord.consensus.configuration import Configuration, EnsembleMember, MemberRole
from coord.consensus.configuration_log import ConfigurationLog
from coord.consensus.effects import InstalledSnapshot
from coord.consensus.invariants import BrokenInvariant
from coord.consensus.journal import Journal
from coord.consensus.log import (
    ORIGIN,
    EntryKind,
    HardState,
    LogEntry,
    LogPosition,
    make_entry,
    position_after,
)
from coord.consensus.settings import Recovered
from tests.proofs.simulation.disk import SimulatedDisk

MEMBERS = tuple(EnsembleMember(n, n, MemberRole.VOTER, "peer:1", "client:1") for n in (1, 2, 3))
CONFIGURATION = Configuration(7, b"", "majority", MEMBERS)


def chained(after: LogPosition, epoch: int, count: int, tag: bytes = b"") -> list[LogEntry]:
    made: list[LogEntry] = []
    for number in range(count):
        is_first = after.index == 0
        kind = EntryKind.CONFIGURATION if is_first else EntryKind.OPERATIONS
        payload = CONFIGURATION.encode() if is_first else tag + b"%d" % number
        made.append(make_entry(after, epoch, kind, payload))
        after = position_after(made[-1])
    return made


class Bench:
    """A journal and its disk; what is handed over waits until it is stored."""

    def __init__(self, tail_bytes_max: int = 600) -> None:
        self.disk = SimulatedDisk(disk_id=1)
        self.disk.is_damaged = True  # nothing is said of the epochs of its entries
        self.journal = Journal(Recovered(), self.disk, tail_bytes_max)

    def collect(self) -> None:
        persist = self.journal.collect()
        if persist is not None:
            self.disk.write(persist)

    def store(self, number: int | None = None) -> None:
        """Store what was handed over up to a number; without one, all that there is."""
        if number is None:
            self.collect()
            number = self.journal.number
        self.disk.sync(number)
        self.journal.stored(number)

    def recovered(self) -> Journal:
        """The journal after a restart."""
        return Journal(Recovered(self.disk.hard), self.disk, 600)

    def lead(self, epoch: int, entries: int = 0) -> list[LogEntry]:
        self.journal.promise(epoch)
        self.journal.adopt(epoch, (), self.journal.log.last.index)
        made = chained(self.journal.log.last, epoch, entries)
        self.journal.append(made)
        return made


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
    bench.journal.commit(9)  # the log has three
    assert bench.journal.commit_index == 3
    assert bench.journal.collect() is None
    bench.journal.append(chained(bench.journal.log.last, 1 << 16, 1))
    assert bench.journal.collect().hard.commit_index == 3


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


def test_after_a_promise_only_its_epoch_is_adopted_and_what_is_committed_never_dropped(bench):
    """And nothing is appended until then, nor is the same promised again."""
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
    marks = bench.journal.marks()
    assert [mark.index for mark in marks] == [40, 39, 37, 33, 25, 9]
    assert all(bench.journal.log.holds(mark) for mark in marks)


def test_a_log_without_a_configuration_is_not_taken_for_an_empty_one():
    disk = SimulatedDisk(disk_id=1)
    disk.base = LogPosition(4, 1 << 16, 99)
    with pytest.raises(BrokenInvariant, match="J1"):
        Journal(Recovered(HardState(1 << 16, 1 << 16, 4, 0), 4, None), disk, 1000)


class RandomLife(Bench):
    """A random life of a journal beside a model that is a list."""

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
        """Take another history, or committed entries, under a new epoch."""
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


def test_a_log_that_lost_its_newest_configuration_knows_the_one_before(bench):
    bench.lead(1 << 16, entries=4)
    journal = bench.journal
    for quorums in ("simple L=1 R=1", "majority"):
        journal.commit(journal.log.last.index)
        journal.append_configuration(attrs.evolve(CONFIGURATION, quorums=quorums))
        if journal.configurations.needs_final_entry:
            journal.commit(journal.log.last.index)
        journal.append(chained(journal.log.last, 1 << 16, 3))
    bench.store()
    assert journal.configurations.newest.index == 9
    del bench.disk.entries[-4:]
    found = Journal(Recovered(bench.disk.hard), bench.disk, tail_bytes_max=1).configurations.newest
    assert (found.index, found.quorums) == (5, "simple L=1 R=1")


@pytest.mark.parametrize("seed", range(30))
def test_whatever_happens_the_journal_reads_as_if_there_were_no_disk(seed):
    """The disk lags, and little is kept in memory."""
    print(f"seed {seed}")
    life = RandomLife(random.Random(seed))
    for _ in range(200):
        life.step()
        life.check()
    life.store()
    assert life.disk.entries == life.model
    assert life.journal.log.durable_index == len(life.model)


def test_after_a_restart_the_configuration_before_the_newest_is_known(bench):
    """The tree is older than both, and the newest may have to give way."""
    bench.lead(1 << 16, 1)
    bench.journal.commit(1)
    bench.store()
    second, third = (attrs.evolve(CONFIGURATION, settings=text) for text in (b"2nd", b"3rd"))
    bench.journal.append_configuration(second)
    bench.journal.commit(2)
    bench.journal.append_configuration(third)
    bench.store()
    again = Journal(Recovered(bench.disk.hard, 1, CONFIGURATION), bench.disk, 600)
    (found,) = again.configurations.in_force_after(2, (), 2)
    assert found.alone == second


def test_a_log_is_whole_without_votes_that_its_disk_has_lost(bench):
    """Nobody else may have them, and what they were is not known until others stand there."""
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


def with_new_disk(bench: Bench) -> None:
    """Entry 2 is an uncommitted configuration that gives replica 3 disk 33."""
    bench.lead(1 << 16, 1)
    bench.journal.commit(1)
    members = (*MEMBERS[:2], attrs.evolve(MEMBERS[2], disk_id=33))
    bench.journal.append_configuration(attrs.evolve(CONFIGURATION, members=members))


def test_a_truncated_configuration_is_no_longer_in_force(bench):
    with_new_disk(bench)
    assert len(bench.journal.configurations.in_force) == 2
    bench.journal.promise(2 << 16)
    bench.journal.adopt(2 << 16, (), 1)
    assert bench.journal.configurations.in_force == (CONFIGURATION,)


def test_only_a_configuration_that_a_candidate_lacks_speaks_against_its_disk(bench):
    with_new_disk(bench)
    known = bench.journal.configurations
    assert known.committed_index == 0
    assert known.has_replaced_disk(3, 3, after=0)
    assert not known.has_replaced_disk(3, 33, after=0)
    bench.journal.commit(2)
    assert known.committed_index == 2
    assert not known.has_replaced_disk(3, 44, after=2)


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


def test_a_configuration_brings_its_predecessor_along():
    newest = attrs.evolve(CONFIGURATION, members=MEMBERS[:2]).after(CONFIGURATION, 5)
    known = ConfigurationLog([newest], commit_index=4)
    assert [known.has_named(replica) for replica in (2, 3, 4)] == [True, True, False]
    known.truncate(after=4, commit_index=4)
    assert known.in_force == (CONFIGURATION,)


def test_nothing_is_in_force_once_the_founding_entry_is_truncated():
    configurations = ConfigurationLog([CONFIGURATION], 0)
    assert configurations.in_force == (CONFIGURATION,)
    configurations.truncate(0, 0)
    assert (configurations.in_force, configurations.newest_index) == ((), 0)


def test_an_epoch_is_adopted_only_once(bench):
    bench.lead(1 << 16, 2)
    with pytest.raises(BrokenInvariant, match="J2"):
        bench.journal.adopt(1 << 16, (), 1)


def test_a_truncated_configuration_gives_way_to_its_predecessor_and_not_to_an_older_one():
    second = attrs.evolve(CONFIGURATION, settings=b"2nd").after(CONFIGURATION, 3)
    third = attrs.evolve(CONFIGURATION, settings=b"3rd").after(second, 5)
    known = ConfigurationLog([CONFIGURATION, third], commit_index=4)
    known.truncate(after=4, commit_index=4)
    assert (known.newest.settings, known.newest_index) == (b"2nd", 3)


def test_a_configuration_that_names_no_disk_for_a_member_speaks_against_none():
    learner = attrs.evolve(MEMBERS[2], disk_id=0, role=MemberRole.LEARNER)
    newest = attrs.evolve(CONFIGURATION, members=(*MEMBERS[:2], learner)).after(CONFIGURATION, 5)
    assert not ConfigurationLog([newest], commit_index=5).has_replaced_disk(3, 33, after=0)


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


def test_a_log_that_has_grown_past_its_loss_records_its_new_end(bench):
    bench.lead(1 << 16, 3)
    bench.store()
    bench.disk.entries.pop()
    journal = bench.recovered()
    journal.append(chained(journal.log.last, 1 << 16, 2))
    assert journal.collect().hard.reach == journal.log.last
