"""Changes of members, quorums and disks in a simulated ensemble, while it serves."""

from contextlib import nullcontext

import pytest

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.leader import ChangeRefusedError
from coord.core.consensus.log import EntryKind
from tests.simulation.bank.changes import elections_by_the_new_quorums
from tests.simulation.ensemble import SimulatedEnsemble
from tests.simulation.invariants import Violation


def configurations(ensemble: SimulatedEnsemble) -> list[Configuration]:
    entries = [ensemble.invariants.entries[each.chain] for each in ensemble.invariants.sequence]
    return [Configuration.decode(e.payload) for e in entries if e.kind == EntryKind.CONFIGURATION]


@pytest.mark.rule("L7")
def test_a_new_member_follows_and_is_counted_when_it_has_caught_up():
    ensemble = SimulatedEnsemble(3)
    ensemble.commit()
    ensemble.add_process()
    ensemble.change({1, 2, 3}, learners={4})
    ensemble.change({1, 2, 3, 4})
    assert ensemble.node(4).membership.is_voter
    learning, joint, ending = configurations(ensemble)[1:]
    assert (learning.is_joint, joint.is_joint, ending.is_joint) == (False, True, False)
    assert ending.ends_change
    ensemble.until(ensemble.is_level)
    ensemble.stop(ensemble.followers[0])
    ensemble.commit()  # three of four


@pytest.mark.rule("L7")
@pytest.mark.parametrize("place", [0, 1, 2])
def test_a_removed_leader_hands_over_even_if_one_voter_does_not_become_a_candidate(place):
    ensemble = SimulatedEnsemble.agreed(4)
    leader = ensemble.await_leader()
    ensemble.node(ensemble.followers[place]).abstain(abstains=True)
    ensemble.change(ensemble.followers)
    ensemble.await_leader(other_than=leader)


def test_a_change_is_refused_whose_voters_cannot_replicate():
    ensemble = SimulatedEnsemble(3)
    ensemble.commit()
    leader = ensemble.await_leader()
    ensemble.add_process().stop()
    with pytest.raises(ChangeRefusedError, match="4 is missing or behind"):
        ensemble.node(leader).change(ensemble.configuration({leader, 4}))
    assert len(configurations(ensemble)) == 1


@pytest.mark.rule("C2")
@pytest.mark.parametrize("is_broken", [False, True])
def test_an_uncommitted_configuration_does_not_elect_the_only_replica_that_has_it(
    monkeypatch, is_broken
):
    """An election during a change of members needs a quorum of the old members too.

    A leader and a learner are cut off, and the leader appends a change that makes the learner a
    voter in place of another. The two other voters commit without them, and then stop. The old
    leader restarts. The new quorums alone would elect it, although it lacks those commits.
    """
    if is_broken:
        elections_by_the_new_quorums(monkeypatch)
    ensemble = SimulatedEnsemble(3)
    leader = ensemble.await_leader()
    stays, goes = ensemble.followers
    new = ensemble.add_process().id
    ensemble.change({1, 2, 3}, learners={new})
    ensemble.until(ensemble.is_level)
    ensemble.network.isolate({leader, new})
    ensemble.node(leader).change(ensemble.configuration({leader, stays, new}))
    ensemble.await_leader(other_than=leader)
    ensemble.commit()
    ensemble.until(lambda: ensemble.is_level(stays, goes))
    ensemble.stop(stays, goes, leader)
    ensemble.network.mend()
    ensemble.start(leader)
    ensemble.run(3000)
    assert is_broken or ensemble.leader is None
    ensemble.start(*ensemble.replicas)
    with pytest.raises(Violation) if is_broken else nullcontext():
        ensemble.commit(limit_ms=3000)


def test_a_voter_that_knows_none_of_the_current_members_is_found_again():
    """While the voter was down, both other members were replaced."""
    ensemble = SimulatedEnsemble(3)
    ensemble.await_leader()
    ensemble.stop(3)
    for number in (4, 5):
        ensemble.add_process()
        ensemble.change({1, 2, 3}, learners={4, number})
    ensemble.change({3, 4, 5})
    ensemble.until(lambda: set(ensemble.replicas) == {3, 4, 5}, 10_000)
    ensemble.stop(4)
    ensemble.start(3)
    ensemble.until(lambda: ensemble.node(3).membership.voters == (3, 4, 5), 10_000)
