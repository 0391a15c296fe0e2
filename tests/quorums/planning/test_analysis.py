"""The planner's figures for a quorum system: sizes, load, availability and waits."""

import pytest

from coord.core.quorums import parse
from coord.core.quorums.planning import Analysis, Assumptions, Delays, TooLargeError, analyse


def figures(text: str, count: int, **assumed: float) -> Analysis:
    return analyse(parse(text, range(1, count + 1)), Assumptions(**assumed))


FIGURES = {
    ("majority", 1): "1 1 0 1 0.1 | 1 1 0 1 0.1 | 0 1 0 inf 52549",
    ("majority", 3): "3 2 1 0.66667 0.028 | 3 2 1 0.66667 0.028 | 0 3 0.5 3 18454",
    ("majority even", 4): "4 3 1 0.75 0.0523 | 6 2 2 0.5 0.0037 | 0 3 0.33333 3.5 15627",
    ("simple L=4 R=2", 5): "5 4 1 0.8 0.08146 | 10 2 3 0.4 0.00046 | 0 4 0.25 4 17256",
    ("weighted 1=3 2=1 3=1 4=1 5=0 R=3", 5): (
        "3 2 0 1 0.1009 | 2 1 1 0.5 0.0271 | 0 5 0.55 inf 32757"
    ),
    ("hierarchical [1,2,3] [4,5]", 5): (
        "5 1 3 0.28571 0.00028 | 3 4 0 1 0.21268 | 0 5 1.4833 inf 1.1343e+05"
    ),
    ("grid [[1,2],[3,4]]", 4): "4 2 1 0.5 0.0199 | 2 2 1 0.5 0.0361 | 0 4 0.66667 2.8333 25739",
    ("replication=1*2+2*3*4", 4): "3 1 1 0.5 0.0109 | 2 2 0 1 0.1171 | 0 4 1 inf 64275",
    ("replication=choose(2,1,2,3) election=1*2*3", 3): (
        "1 3 0 1 0.271 | 3 2 1 0.66667 0.028 | 1 2 0.5 inf 71004"
    ),
}
"""The expected figures, found by brute force over all sets of replicas, reply orders and loads.

The first two parts are for election and for replication quorums: the number of minimal quorums, the
smallest size, how many replicas may be down, load, and unavailability. The third is for the system:
slack, fast quorums, the waits of a commit and of a failover, and downtime.
"""


@pytest.mark.parametrize(("text", "count"), FIGURES)
def test_the_figures_are_those_of_brute_force(text, count):
    found = figures(text, count, p=0.1, mttf_h=10, mttr_h=1, election_s=360)
    sides = [
        (side.quorums, side.smallest, side.resilience, side.load, side.unavailable)
        for side in (found.election, found.replication)
    ]
    whole = found.slack, found.fast, found.commit_wait, found.failover_wait, found.downtime_min
    told = [" ".join(f"{number:.5g}" for number in part) for part in (*sides, whole)]
    assert " | ".join(told) == FIGURES[text, count]


def test_a_system_of_the_largest_size_has_figures_unless_too_many_replicas_differ():
    with pytest.raises(TooLargeError):
        figures(f"weighted {' '.join(f'{each}={each}' for each in range(1, 40))} R=300", 39)
    groups = [",".join(map(str, range(first, first + 7))) for first in range(1, 36, 7)]
    with pytest.raises(TooLargeError):  # five classes, and 8 ** 5 states
        figures(f"hierarchical [{'] ['.join(groups)}]", 35)
    assert figures("majority", 255).replication.resilience == 127


def test_a_follower_that_counts_commits_waits_for_the_slower_of_the_two_disks():
    delays = Delays(((30, 10), (10, 0)))
    figures = analyse(parse("majority", (1, 2)), Assumptions(delays=delays))
    at_the_leader, at_the_follower = (30, 50), (50, 50)
    assert figures.client_wait == pytest.approx(sum(at_the_leader + at_the_follower) / 4)
