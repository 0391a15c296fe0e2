"""The delays from which the planner computes latencies."""

import pytest

from coord.core.quorums import parse
from coord.core.quorums.planning import Assumptions, Delays, analyse


def test_delays_must_be_those_of_the_voters():
    with pytest.raises(ValueError, match="do not fit"):
        analyse(parse("majority", (1, 2, 3)), Assumptions(delays=Delays(((0.0,),))))


@pytest.mark.parametrize("rows", [(), ((0.0, 1.0),), ((0.0, 1.0), (1.0,))])
def test_delays_are_a_square_of_at_least_one_row(rows):
    with pytest.raises(ValueError, match="the table of delays must be square"):
        Delays(rows)
