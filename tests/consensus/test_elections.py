"""Elections in a simulated ensemble: its founding, lost leaders, partitions and hand-overs."""

import pytest

from coord.core.consensus.messages import Prepare
from coord.core.consensus.node import NotLeading
from tests.simulation.ensemble import SimulatedEnsemble
from tests.simulation.plan import Faults

FEW_REPLICATE = "simple L=4 R=2"


@pytest.mark.rule("G3")
def test_the_first_entry_names_the_members_with_the_births_of_their_disks():
    ensemble = SimulatedEnsemble(3, observers=1)
    ensemble.until(lambda: ensemble.node(4).configuration is not None)
    configuration = ensemble.node(4).configuration
    disk_ids = [member.disk_id for member in configuration.members]
    assert disk_ids == [ensemble.hosts[n].disk.disk_id for n in (1, 2, 3)] + [0]
    assert (configuration.voters(), configuration.settings) == ((1, 2, 3), ensemble.genesis)


def test_an_observer_drops_the_first_entry_of_a_failed_founding():
    ensemble = SimulatedEnsemble(3, observers=1)
    voters = [ensemble.hosts[number] for number in (1, 2, 3)]
    for voter in voters:
        voter.slow_until = 1 << 62
    ensemble.until(lambda: ensemble.hosts[4].disk.last_index == 1)
    assert ensemble.node(4).ensemble == 0  # so any ensemble accepts it
    for voter in voters:
        voter.disk.under_way.clear()
        voter.stop()
    ensemble.demand_progress()


@pytest.mark.rule("C5")
@pytest.mark.parametrize("leader", [None, 2])
def test_a_single_voter_with_a_new_disk_founds_nothing_beside_a_member_with_the_data(leader):
    """A wiped replica founds no new ensemble if it finds another member that still has the data.

    Its configuration file names it as the only voter, but that may be outdated.
    """
    ensemble = SimulatedEnsemble(1, observers=1)
    ensemble.commit()
    if leader:
        ensemble.change([leader], learners=[1])
    ensemble.until(ensemble.is_level)
    ensemble.hosts[1].wipe()
    ensemble.start(1)
    ensemble.run(3000)
    assert ensemble.node(1).leader == leader


def test_an_ensemble_is_relied_on_after_it_has_served_for_a_minute_and_while_it_serves():
    """`is_relied_on` is true once a replica has run for a minute, and only while it serves.

    Clients may then depend on the ensemble, so the replica does not give way to a newer ensemble
    that claims to replace it.
    """
    ensemble = SimulatedEnsemble(3, heartbeat_ms=1000, election_ms=5000)
    for running, is_relied_on in (3, False), (3, True), (1, False):
        ensemble.stop(*range(1, 4 - running))
        ensemble.run(50_000)
        assert ensemble.node(3).is_relied_on == is_relied_on


@pytest.mark.rule("F5")
def test_a_replica_that_was_cut_off_neither_raises_the_epoch_nor_deposes_the_leader():
    ensemble = SimulatedEnsemble(3)
    leader = ensemble.await_leader()
    epoch = ensemble.node(leader).epoch
    ensemble.network.isolate({ensemble.followers[0]})
    ensemble.run(3000)
    ensemble.network.mend()
    ensemble.run(1000)
    assert ensemble.leader == leader
    assert {ensemble.node(n).epoch for n in ensemble.replicas} == {epoch}


def test_a_replica_without_an_election_quorum_does_not_raise_the_epoch():
    """Replicas that are too few for an election do not raise the epoch.

    So the old leader serves again once one follower returns: here two of five replicas can commit,
    but an election needs four.
    """
    ensemble = SimulatedEnsemble.agreed(5, FEW_REPLICATE)
    leader = ensemble.await_leader()
    epoch = ensemble.node(leader).epoch
    others = ensemble.followers
    ensemble.stop(*others)
    ensemble.run(2000)
    assert ensemble.leader is None
    with pytest.raises(NotLeading):
        ensemble.node(leader).propose(b"to nobody")
    ensemble.start(others[0])
    assert ensemble.await_leader() == leader
    ensemble.run(500)  # lets the pre-votes in flight end
    ensemble.stop(leader)
    ensemble.start(*others[1:3])
    assert ensemble.stays_without_leader()
    assert {ensemble.node(n).epoch for n in ensemble.living} == {epoch}


@pytest.mark.rule("L4")
def test_a_leader_that_is_heard_but_hears_nobody_is_replaced():
    ensemble = SimulatedEnsemble(3)
    deaf = ensemble.await_leader()
    ensemble.network.partition({(n, deaf) for n in ensemble.followers})
    ensemble.await_leader(other_than=deaf)
    ensemble.commit()


@pytest.mark.rule("L5")
def test_a_member_that_promised_a_later_epoch_is_taken_back_by_a_new_epoch_of_the_leader():
    ensemble = SimulatedEnsemble(3)
    leader = ensemble.await_leader()
    lost, other = ensemble.followers
    disk_id = ensemble.hosts[lost].disk.disk_id
    stray = Prepare(ensemble=0, epoch=(100 << 16) | (lost << 8), disk_id=disk_id)
    ensemble.node(other).receive(lost, stray)
    ensemble.run(1000)
    assert ensemble.leader == leader
    assert ensemble.node(leader).epoch > stray.epoch
    ensemble.commit()
    ensemble.until(ensemble.is_level)


@pytest.mark.parametrize("seed", range(5))
def test_a_new_leader_is_elected_soon_after_the_old_one_closes_its_connections(seed):
    """On a fast network and disk, failover takes under 80 ms, with an election timeout of 1 s."""
    faults = Faults(delay_us=100, disk_us=1000)
    ensemble = SimulatedEnsemble(5, seed=seed, faults=faults, heartbeat_ms=100, election_ms=1000)
    ensemble.commit()
    ensemble.stop(ensemble.await_leader())
    began_ms = ensemble.now_ms
    ensemble.await_leader()
    assert ensemble.now_ms - began_ms < 80


@pytest.mark.parametrize("delay_us", [100, 80_000])
def test_a_hand_over_passes_the_leadership_on_without_a_timeout(delay_us):
    """A leader that resigns has a successor in less than an election timeout.

    This also holds on links so slow that voters answer only after the next heartbeat.
    """
    faults = Faults(delay_us=delay_us, disk_us=1000)
    ensemble = SimulatedEnsemble.agreed(5, faults=faults, heartbeat_ms=100, election_ms=1000)
    old = ensemble.await_leader()
    began_ms = ensemble.now_ms
    ensemble.node(old).resign()
    ensemble.await_leader(other_than=old)
    assert ensemble.now_ms - began_ms < ensemble.plan.election_ms
    assert not ensemble.node(old)._role.is_resigning
    ensemble.commit()


def test_a_hand_over_without_an_election_quorum_changes_nothing():
    ensemble = SimulatedEnsemble(5, FEW_REPLICATE)
    leader = ensemble.await_leader()
    ensemble.stop(*ensemble.followers[:2])
    epoch = ensemble.node(leader).epoch
    ensemble.node(leader).resign()
    assert not ensemble.node(leader).can_propose
    ensemble.run(2000)
    assert (ensemble.leader, ensemble.node(leader).epoch) == (leader, epoch)
    ensemble.commit()
