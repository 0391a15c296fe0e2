"""The test kit seeds `random` for a block, and restores its state afterwards."""

import random

from coord.client.testing.chance import decided_by


def test_a_seeded_block_restores_the_state_of_random():
    before = random.getstate()
    with decided_by(1):
        random.random()
    assert random.getstate() == before
