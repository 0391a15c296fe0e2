"""Log entries that have become unreadable: their repair, and their effect on elections."""

import random

import pytest

from coord.core.consensus.log import position_after
from coord.core.consensus.messages import FoundEntries, LogPrefix, Lost
from coord.core.consensus.repair import LogRepair
from coord.core.consensus.role import NodeState
from coord.core.consensus.settings import NodeSettings
from tests.consensus.damaged_logs import damage
from tests.consensus.journals import CONFIGURATION, Bench, chained
from tests.consensus.scripted import prefix
from tests.simulation.ensemble import SimulatedEnsemble


@pytest.mark.rule("M3")
def test_a_peer_sends_lost_entries_even_without_a_leader():
    ensemble = SimulatedEnsemble.agreed(3, entries=5)
    damaged, other = ensemble.followers
    ensemble.stop(*ensemble.replicas)
    damage(ensemble, damaged, lost=2)
    ensemble.start(damaged)
    ensemble.run(1000)
    assert ensemble.node(damaged).owes
    ensemble.start(other)  # a quorum of two, which needs the damaged one
    ensemble.await_leader()
    assert not ensemble.node(damaged).owes
    ensemble.demand_progress()


@pytest.mark.rule("C4", "M4")
def test_a_committed_entry_that_cannot_be_read_is_not_voted_away():
    """No leader is elected while the only running voter with a committed entry cannot read it.

    That voter and one that never had the entry are a quorum, but would lose the committed entry.
    """
    ensemble = SimulatedEnsemble.agreed(3)
    leader = ensemble.await_leader()
    damaged, late = ensemble.followers
    ensemble.stop(late)
    ensemble.commit()
    ensemble.until(ensemble.is_level)
    ensemble.stop(leader)
    for _ in range(2):  # the loss is also remembered after a second restart
        damage(ensemble, damaged, lost=1)
        ensemble.start(damaged, late)
        assert ensemble.stays_without_leader(1500)
        assert ensemble.node(damaged).owes
    ensemble.demand_progress()
    assert not ensemble.node(damaged).owes


@pytest.mark.rule("M2")
@pytest.mark.parametrize("lost", [1, 2])
def test_a_damaged_entry_that_no_peer_has_gives_way_to_the_next_leaders_history(lost):
    ensemble = SimulatedEnsemble.agreed(3)
    first = ensemble.await_leader()
    ensemble.network.isolate({first})
    for _ in range(2):
        ensemble.propose(first)
        ensemble.run(20)
    damage(ensemble, first, lost=lost)
    ensemble.network.mend()
    ensemble.await_leader()
    ensemble.start(first)
    ensemble.demand_progress()
    assert not ensemble.node(first).owes


@pytest.mark.rule("C4", "M4")
@pytest.mark.parametrize("count", [2, 4])
def test_a_damaged_entry_that_cannot_have_been_committed_blocks_no_election(count):
    """An unreadable entry blocks no election if it provably was never committed.

    Half of all voters report that they never had the entry, so no majority has stored it. The
    running voters are a majority only together with the damaged one.
    """
    ensemble = SimulatedEnsemble.agreed(count)
    first = ensemble.await_leader()
    others = ensemble.followers
    ensemble.stop(*others)
    ensemble.propose(first)
    ensemble.run(20)
    damage(ensemble, first, lost=1)
    ensemble.start(first, *others[: count // 2])
    ensemble.commit()
    assert not ensemble.node(first).owes


@pytest.mark.rule("M3")
def test_lost_entries_are_not_appended_to_another_history():
    """A replica does not append repaired entries from a peer if they no longer continue its log.

    The lost entries arrive after a later leader's history has replaced the entry before them.
    """
    bench = Bench()
    entries = bench.lead(1 << 16, 5)
    bench.store()
    del bench.disk.entries[-2:]
    journal = bench.recovered()
    settings = NodeSettings(id=1, disk_id=101, members=CONFIGURATION.members, quorums="majority")
    repair = LogRepair(NodeState(settings, journal, random.Random(1).randint, 0))
    repair.tick()
    journal.promise(2 << 16)
    other = chained(position_after(entries[1]), 2 << 16, 1)
    journal.fill(other)
    repair.receive(2, FoundEntries(LogPrefix(3, entries[2].chain), tuple(entries[3:])))
    assert journal.log.last == position_after(other[-1])
    assert journal.owed == position_after(entries[-1])


def test_a_lost_configuration_is_in_force_again_once_it_is_repaired():
    bench = Bench()
    entries = bench.lead(1 << 16, 3)
    bench.store()
    bench.disk.entries.clear()
    bench.journal = bench.recovered()
    assert bench.journal.configurations.newest is None
    bench.journal.promise(2 << 16)
    bench.store()
    bench.disk.entries = entries
    journal = bench.recovered()
    assert journal.owed is None
    assert journal.configurations.newest is not None


@pytest.mark.rule("M3")
def test_lost_entries_come_in_pieces_and_those_of_another_history_are_dropped():
    bench = Bench()
    entries = bench.lead(1 << 16, 5)
    bench.store()
    del bench.disk.entries[-2:]
    journal = bench.recovered()
    kept = prefix(entries[2])
    end = prefix(entries[4])
    settings = NodeSettings(id=1, disk_id=101, members=CONFIGURATION.members, quorums="majority")
    state = NodeState(settings, journal, random.Random(1).randint, 0)
    repair = LogRepair(state)
    repair.tick()
    repair.receive(2, FoundEntries(kept, tuple(chained(journal.log.last, 2 << 16, 2))))
    state.now_ms = repair.deadline_ms
    repair.tick()
    repair.receive(3, FoundEntries(kept, (entries[3],)))
    asked = [(2, kept), (3, kept), (2, kept), (3, kept), (3, prefix(entries[3]))]
    assert state.effects.send == [(peer, Lost(7, before, end)) for peer, before in asked]
    repair.receive(3, FoundEntries(prefix(entries[3]), (entries[4],)))
    assert (journal.owed, journal.log.end) == (None, end)
