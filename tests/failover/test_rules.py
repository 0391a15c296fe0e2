"""The rules under seeded faults. `simulation.World` checks each promotion."""

import pytest

from coord.failover.rules.actions import Outcome, Task
from coord.failover.rules.decisions import decide
from coord.failover.rules.memory import Memory
from coord.failover.rules.state import Election, Phase, Report, Switch, View
from tests.failover.simulation import World


@pytest.mark.parametrize("seed", range(30))
def test_no_fault_makes_two_primaries_or_promotes_a_stale_copy_and_a_primary_returns(seed):
    world = World(seed)
    world.run(15, faults_per_second=world.chance.choice([0.5, 1, 3]))
    world.run(7)
    election = world.view.election
    assert [name for name, host in world.hosts.items() if host.is_primary] == [election.primary]
    assert election.candidates == ("a", "b", "c"), "a standby stays barred"

    trouble = world.chance.choice([None, "lag", "history", "empty"])
    dead = world.lose_primary(trouble)
    assert world.view.election.primary in ({""} if trouble else set("abc") - {dead})


def test_the_first_primary_is_not_demoted_if_its_claim_has_to_be_repeated():
    """The write fails if another sidecar has just joined, or coord is slow."""
    report = Report(position=5)
    memory = Memory(
        name="a", timeout=1, has_position=True, has_follow=True, trusted_until=1, report=report
    )
    view = View(Election(candidates=()), {"a": report}, Switch("a", 0))
    memory.observe(view, 0, is_joined=True)
    claim = decide(view, memory, 0)
    assert claim.phase is Phase.PROMOTING
    memory.begin(claim, 0)
    memory.end(Task.STORE_ELECTION, view, 0, Outcome())
    assert decide(view, memory, 0) == claim
