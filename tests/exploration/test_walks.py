"""Random walks keep the safety rules, reach rare states, and find deliberate fast-path bugs."""

from collections import Counter

import pytest

from tests.exploration.walks import RARE, Walk
from tests.exploration.window_faults import FAULTS, first_find


def test_walks_keep_the_rules_and_reach_every_rare_state():
    happened = Counter()
    for seed in range(25):  # more: python -m tests.exploration.walks --seeds A:B
        walk = Walk(seed)
        walk.run(5)
        happened += walk.happened
    assert not [what for what in RARE if not happened[what]]


@pytest.mark.parametrize("name", [name for name, fault in FAULTS.items() if fault.seed is not None])
def test_a_walk_finds_a_known_fault(name):
    first = FAULTS[name].seed
    assert first_find(name, range(first, first + 60))
