"""The planner computes the known optimal load of some quorum systems.

If each request picks a quorum at random, the *load* is the share of requests that the busiest
replica serves. The probabilities of the quorums are chosen to minimize it.
"""

import pytest

from coord.core.quorums.planning.load import load


@pytest.mark.parametrize(
    ("minimal", "sizes", "expected"),
    [
        pytest.param([(3,)], (5,), 3 / 5, id="a majority of five"),
        pytest.param([(1, 1)], (1, 3), 1, id="one replica is in every quorum"),
        pytest.param([(1, 1), (0, 3)], (1, 3), 3 / 5, id="a wheel with three spokes"),
    ],
)
def test_the_load_is_that_of_the_best_strategy(minimal, sizes, expected):
    assert load(minimal, sizes) == pytest.approx(expected)
