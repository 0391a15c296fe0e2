"""Which configurations of a log are in force, after appends, truncations and restarts."""

import attrs
import pytest

from coord.core.consensus.configuration import MemberRole
from coord.core.consensus.configuration_log import ConfigurationLog
from coord.core.consensus.invariants import BrokenInvariant
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import HardState, LogPosition
from coord.core.consensus.settings import Recovered
from tests.consensus.journals import CONFIGURATION, MEMBERS, Bench, chained, with_new_disk
from tests.simulation.disk import SimulatedDisk


@pytest.fixture
def bench() -> Bench:
    return Bench()


@pytest.mark.rule("J1")
def test_a_log_without_a_configuration_is_not_taken_for_an_empty_one():
    disk = SimulatedDisk(disk_id=1)
    disk.base = LogPosition(4, 1 << 16, 99)
    with pytest.raises(BrokenInvariant, match="J1"):
        Journal(Recovered(HardState(1 << 16, 1 << 16, 4, 0), 4, None), disk, 1000)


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


def test_after_a_restart_the_configuration_before_the_newest_is_known(bench):
    """A restarted replica also finds the second newest configuration in its log.

    It needs that one if an election truncates the newest. The tree's checkpoint has neither.
    """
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


@pytest.mark.rule("G2")
def test_a_truncated_configuration_is_no_longer_in_force(bench):
    with_new_disk(bench)
    assert len(bench.journal.configurations.in_force) == 2
    bench.journal.promise(2 << 16)
    bench.journal.adopt(2 << 16, (), 1)
    assert bench.journal.configurations.in_force == (CONFIGURATION,)


@pytest.mark.rule("N4")
def test_only_a_configuration_that_a_candidate_lacks_can_disqualify_its_disk(bench):
    with_new_disk(bench)
    known = bench.journal.configurations
    assert known.committed_index == 0
    assert known.has_replaced_disk(3, 3, after=0)
    assert not known.has_replaced_disk(3, 33, after=0)
    bench.journal.commit(2)
    assert known.committed_index == 2
    assert not known.has_replaced_disk(3, 44, after=2)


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


def test_a_truncated_configuration_gives_way_to_its_predecessor_and_not_to_an_older_one():
    second = attrs.evolve(CONFIGURATION, settings=b"2nd").after(CONFIGURATION, 3)
    third = attrs.evolve(CONFIGURATION, settings=b"3rd").after(second, 5)
    known = ConfigurationLog([CONFIGURATION, third], commit_index=4)
    known.truncate(after=4, commit_index=4)
    assert (known.newest.settings, known.newest_index) == (b"2nd", 3)


def test_a_configuration_that_names_no_disk_for_a_member_disqualifies_none():
    learner = attrs.evolve(MEMBERS[2], disk_id=0, role=MemberRole.LEARNER)
    newest = attrs.evolve(CONFIGURATION, members=(*MEMBERS[:2], learner)).after(CONFIGURATION, 5)
    assert not ConfigurationLog([newest], commit_index=5).has_replaced_disk(3, 33, after=0)
