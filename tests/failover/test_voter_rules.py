"""Rules 12 to 17 under seeded faults. `voter_simulation.World` checks each step."""

import pytest

from tests.failover.voter_simulation import check


@pytest.mark.parametrize("seed", range(12))
def test_no_fault_loses_an_acknowledged_write_and_two_voters_resume_unaided(seed):
    assert check(seed) == ""
