"""Runs in which followers' trees turn stale, and the leader often dies while one reloads.

A stale tree keeps its right records here, and only says that its sum is wrong. So the clients'
model and all invariants still apply.
"""

import attrs
import pytest

from coord.core.replica.peers.divergence import StateDiffersError
from coord.core.state.store import SumCheck
from tests.simulation.plan import Faults, Plan, draw_plan
from tests.simulation.replica_process import ReplicaProcess
from tests.simulation.run import Run
from tests.simulation.world import World

FAULTS = Faults(resign=1500, clog=1000, duplicates=0.3, stragglers=0.1)
MS = 1000


class StaleProcess(ReplicaProcess):
    """Reports the sum of its tree, and reloads as the server does."""

    def __init__(self, host):
        super().__init__(host)
        self._with_sum(self.replica.machine.store)

    def install(self):
        return self._with_sum(super().install())

    def _with_sum(self, store):
        stale = self.host.world.stale
        store.sum_check = lambda: SumCheck.WRONG if self.id in stale else SumCheck.RIGHT
        return store

    def round(self, inbox):
        try:
            super().round(inbox)
        except StateDiffersError:
            self.host.world.reload(self.host)


class StaleWorld(World):
    life_class = StaleProcess

    def __init__(self, plan, **options):
        self.stale = set()
        super().__init__(plan, **options)
        for at_ms in range(300, plan.faulty_ms, 600):
            self.timeline.after(at_ms * MS, self._lose_writes)

    def _lose_writes(self):
        """Make two followers stale, unless a tree still is: a stale leader would heal nobody."""
        if not self.stale and self.leader is not None:
            self.stale.update(self.random.sample(sorted(self.hosts.keys() - {self.leader}), 2))

    def reload(self, host):
        assert host.id in self.stale, "only a stale replica reloads"
        self.stale.remove(host.id)
        self.counts["stale tree"] += 1
        host.stop()
        host.disk.distrust_tree()
        assert sum(each.disk.distrust for each in self.hosts.values()) == 1, "voters take turns"
        host.start()
        if self.leader is not None and self.chance(0.5):
            self.timeline.after(self.draw(0, 10 * MS), self._kill, self.hosts[self.leader])

    def _kill(self, leader):
        self.counts["leader died in a reload"] += any(h.disk.distrust for h in self.hosts.values())
        leader.stop()
        self.timeline.after(self.draw(100, 1000) * MS, self._revive, leader)

    def _revive(self, host):
        if host.life is None:
            host.start()


class StaleRun(Run):
    world_class = StaleWorld


def plan_of(seed: int, voters: int) -> Plan:
    plan = attrs.evolve(draw_plan(seed, may_place=False), voters=voters, observers=0, faults=FAULTS)
    return attrs.evolve(plan, quorums="majority", clients=3, think_us=40_000, faulty_ms=3000)


@pytest.mark.parametrize("voters", [3, 5])
def test_stale_voters_reload_in_turn_and_the_ensemble_outlives_its_leader_meanwhile(voters):
    run = StaleRun(plan_of(0, voters))
    run.to_the_end()
    assert run.world.counts["stale tree"]
    assert run.world.counts["leader died in a reload"]
