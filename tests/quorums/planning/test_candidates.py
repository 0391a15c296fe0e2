"""In the planner's table of quorum systems, none dominates another, and the best comes first."""

import contextlib
from operator import attrgetter

import pytest

from coord.core.quorums import QuorumError, parse
from coord.core.quorums.planning import Assumptions, Delays, Objective, plan
from coord.core.quorums.planning.candidates import texts

NEAR = 1.0
FAR = 40.0
TWO_SITES = Delays(
    tuple(
        tuple(0.5 if a == b else NEAR if (a < 2) == (b < 2) else FAR for b in range(5))
        for a in range(5)
    )
)
"""Replicas 1 and 2 at one site, 3, 4 and 5 at another; each disk takes half a millisecond."""
COMPARED = attrgetter(
    "replication.unavailable", "election.unavailable", "downtime_min",
    "commit_wait", "failover_wait", "replication.load",
)  # fmt: skip


@pytest.mark.parametrize("count", range(1, 8))
def test_each_kind_is_among_the_candidates_that_are_accepted(count):
    accepted = []
    for text in texts(range(1, count + 1)):
        with contextlib.suppress(QuorumError):
            accepted.append(parse(text, range(1, count + 1)).text.split("=")[0].split(" ")[0])
    kinds = {"majority", "simple"} | ({"weighted", "replication"} if count > 2 else set())
    assert set(accepted) >= kinds | ({"grid", "hierarchical"} if count in (4, 6) else set())


@pytest.mark.parametrize("objective", list(Objective))
@pytest.mark.parametrize("count", [1, 2, 3, 4, 6])
def test_no_line_of_the_table_beats_another_and_the_first_is_the_best(count, objective):
    found = plan(count, Assumptions(), objective)
    assert found
    for one in found:
        for other in found:
            figures = zip(COMPARED(one), COMPARED(other), strict=True)
            worse = [a > b * (1 + 1e-6) for a, b in figures]
            assert one is other or any(worse)
    first = {
        Objective.LATENCY: attrgetter("commit_wait"),
        Objective.AVAILABILITY: attrgetter("downtime_min"),
        Objective.LOAD: attrgetter("replication.load"),
    }[objective]
    assert first(found[0]) == min(map(first, found))


def test_the_majority_is_the_most_available_of_three_and_five_and_its_even_form_of_four():
    for count, best in ((3, "majority"), (5, "majority"), (4, "majority even")):
        found = [each.text for each in plan(count, Assumptions(), Objective.AVAILABILITY)]
        assert found[0] == best
        # With four voters, "majority even" dominates it.
        assert count % 2 or "majority" not in found


def test_with_delays_the_site_with_most_replicas_is_where_commits_are_quick():
    found = plan(5, Assumptions(delays=TWO_SITES), Objective.LATENCY)
    waits = {analysis.text: analysis.commit_wait for analysis in found}
    assert waits["simple L=4 R=2"] == 2 * NEAR + 0.5
    assert any("choose(2, 3, 4, 5)" in text for text in waits)
    assert found[0].commit_wait <= 0.5


def test_a_system_that_cannot_replace_its_leader_has_an_infinite_wait():
    found = {a.text: a for a in plan(3, Assumptions(), Objective.LATENCY)}
    assert found["simple L=3 R=1"].failover_wait == float("inf")
    assert found["majority"].failover_wait < 10
