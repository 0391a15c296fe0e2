"""The rules under seeded faults. `simulation.World` checks each promotion."""

import pytest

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
