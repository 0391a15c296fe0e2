"""Runs in which most requests are syncs, so that many meet an election or a change of members."""

import attrs
import pytest

from tests.simulation.invariant_table import exercised
from tests.simulation.plan import Faults, Plan, draw_plan
from tests.simulation.run import Run

FAULTS = Faults(
    change=400, wipe=600, resign=600, mutiny=1500, clog=1000, duplicates=0.3, stragglers=0.1
)


def plan_of(seed: int, quorums: str) -> Plan:
    plan = attrs.evolve(draw_plan(seed, may_place=False), voters=3, quorums=quorums, faults=FAULTS)
    return attrs.evolve(plan, clients=8, burst=1, think_us=12_000, faulty_ms=2500, syncs=150)


@pytest.mark.rule("L10")
@pytest.mark.parametrize("quorums", ["majority", "simple L=2 R=2 F=3"])
def test_no_barrier_is_stale_while_members_disks_and_leaders_change(quorums):
    run = Run(plan_of(0, quorums))
    run.to_the_end()
    assert run.world.counts[exercised(16)] > 50
