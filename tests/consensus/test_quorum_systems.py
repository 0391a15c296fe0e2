"""Consensus with quorum systems of several shapes: what still works, and what has to wait."""

import random

import pytest

from coord.core.consensus.node import Backlogged
from coord.core.consensus.role import RoleName
from coord.core.consensus.settings import Limits
from coord.core.quorums.planning import look_ahead
from coord.core.status.quorums import majority_lag
from tests.simulation.ensemble import SimulatedEnsemble
from tests.simulation.plan import Faults, draw_quorums

PATIENCE_MS = 1000
"""How long a test waits for progress: more than six election timeouts."""


@pytest.mark.parametrize("first", range(0, 30, 10))
def test_with_replicas_down_the_ensemble_behaves_as_the_planner_predicts(first):
    """For random quorums and failures, commits, elections and reads work as `look_ahead` predicts.

    `coord quorum whatif` shows that prediction.
    """
    for seed in range(first, first + 10):
        chance = random.Random(seed)
        count = chance.randint(1, 6)
        text = draw_quorums(chance, range(1, count + 1))
        ensemble = SimulatedEnsemble.agreed(count, text, seed=seed)
        leader = ensemble.await_leader()
        epoch = ensemble.node(leader).epoch
        down = sorted(chance.sample(ensemble.replicas, chance.randint(0, count)))
        now = look_ahead(ensemble.system, down).now
        ensemble.stop(*down)
        ensemble.run(PATIENCE_MS)
        is_led = leader not in down
        serves = now.commits if is_led else now.replaces
        foretold = (serves, is_led or now.elects, serves and now.reads)
        has_committed = commits(ensemble)
        nodes = [ensemble.node(number) for number in ensemble.living]
        has_elected = any(n.role is RoleName.LEADER and n.epoch > epoch for n in nodes)
        found = (has_committed, is_led or has_elected, reads(ensemble))
        assert found == foretold, f"seed {seed}: {text} without {down}, led by {leader}"


def commits(ensemble):
    leader = ensemble.leader
    payload = None if leader is None else ensemble.propose(leader)
    return ensemble.run(PATIENCE_MS, lambda: payload in ensemble.applied)


def reads(ensemble):
    """Whether the ensemble has a leader that confirms a read barrier within PATIENCE_MS."""
    if ensemble.leader is None:
        return False
    node = ensemble.node(ensemble.leader)
    take_effects = node.take_effects
    confirmed = []

    def noting_confirmed():
        effects = take_effects()
        confirmed.extend(token for token, _index in effects.confirmed)
        return effects

    node.take_effects = noting_confirmed
    node.barrier(token := ensemble.leader)
    return ensemble.run(PATIENCE_MS, lambda: token in confirmed)


def test_a_majority_with_slow_disks_lags_by_little_and_stalls_no_commit():
    """Three slow disks among five stall no commit if the replication quorum is two.

    The slow replicas stay close behind, because they get each entry at once, up to the limit of
    bytes in flight.
    """
    faults = Faults(delay_us=500, disk_us=500)
    ensemble = SimulatedEnsemble.agreed(5, "simple L=4 R=2", faults=faults)
    leader = ensemble.await_leader()
    for number in ensemble.followers[:3]:
        ensemble.hosts[number].slow_until = 1 << 62  # 20 ms for each write
    node = ensemble.node(leader)
    limits = ensemble.plan.limits
    lags = []
    in_flight = []
    for _ in range(100):
        ensemble.commit(size=200, limit_ms=60)
        ensemble.run(5)
        lags.append(majority_lag(node))
        in_flight.append(max(each.in_flight_bytes for each in node._role.progress.values()))
    assert ensemble.leader == leader
    assert 1 < max(lags) < 20
    assert max(in_flight) < limits.in_flight + limits.message


def test_proposals_are_refused_beyond_the_limits_of_uncommitted_and_unflushed_entries():
    """A leader refuses proposals while too many bytes are uncommitted, or unflushed on its disk.

    The second limit bounds its memory when the followers commit faster than its own disk writes.
    """
    ensemble = SimulatedEnsemble(3, limits=Limits(uncommitted=3000))
    leader = ensemble.await_leader()
    ensemble.network.isolate({leader})
    node = ensemble.node(leader)
    while node.can_propose:
        node.propose(b"payload")
    with pytest.raises(Backlogged):
        node.propose(b"payload")
    assert node.last_index < 30
    ensemble = SimulatedEnsemble.agreed(3, limits=Limits(uncommitted=3000))
    leader = ensemble.await_leader()
    ensemble.hosts[leader].slow_until = 1 << 62
    node = ensemble.node(leader)
    ensemble.until(lambda: ensemble.propose(leader) is None)
    ensemble.until(lambda: node.commit_index > node.durable_index)
    assert node._journal.log.unstored_bytes < 4000
    ensemble.until(lambda: node.can_propose)


def test_a_follower_applies_nothing_that_the_leaders_disk_lacks():
    """A follower whose weight alone is a quorum applies no entry that the leader's disk lacks.

    Otherwise a read at the leader would miss an entry that the follower has applied.
    """
    ensemble = SimulatedEnsemble.agreed(3, "weighted 1=1 2=2 3=1 R=2")
    leader = ensemble.await_leader()
    assert leader != 2
    ensemble.network.partition({(2, leader)})
    with ensemble.stuck_disk(leader):
        payload = ensemble.propose(leader)
        ensemble.run(20)
        assert ensemble.hosts[2].disk.last_index == ensemble.node(leader).last_index
        assert payload not in ensemble.applied
    ensemble.network.mend()
    ensemble.until(lambda: payload in ensemble.applied)
