"""Figures that only unequal replicas or unusual quorums bring out."""

import pytest

from coord.quorums import parse
from coord.quorums.planning import Assumptions, Delays, analyse, look_ahead


def test_a_follower_that_counts_commits_waits_for_the_slower_of_the_two_disks():
    delays = Delays(((30, 10), (10, 0)))
    figures = analyse(parse("majority", (1, 2)), Assumptions(delays=delays))
    at_the_leader, at_the_follower = (30, 50), (50, 50)
    assert figures.client_wait == pytest.approx(sum(at_the_leader + at_the_follower) / 4)


def test_reads_stop_without_a_replication_quorum_even_if_no_election_is_possible():
    assert not look_ahead(parse("simple L=3 R=2", (1, 2, 3)), down=(2, 3)).now.reads


@pytest.mark.parametrize("rows", [(), ((0.0, 1.0),), ((0.0, 1.0), (1.0,))])
def test_delays_are_a_square_of_at_least_one_row(rows):
    with pytest.raises(ValueError, match="rows of delays must be as long as there are rows"):
        Delays(rows)
