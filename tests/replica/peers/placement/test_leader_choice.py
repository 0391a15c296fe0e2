"""Which replica should take over as leader, given preferred sites and measured commit times."""

import math
import random

import pytest

from coord.core.quorums import parse
from coord.core.replica.peers.placement.leader_choice import (
    can_risk_election,
    commit_times,
    successors,
    with_lossy_links,
)
from tests.simulation.world import World

pytestmark = pytest.mark.short

SETTINGS = World.settings.with_site(1, "A").with_site(2, "B").with_leader_sites(["A", "B"])


def chosen(leader, times, usual, settings=SETTINGS):
    found = successors(leader, settings, dict(enumerate(times, 1)), dict(enumerate(usual, 1)))
    return found[0].id if found else None


@pytest.mark.parametrize(
    ("times", "successor"),
    [((45, 1, 1), None), ((190, 100, 100), None), ((60, 2, 1), 3), ((math.inf, 1, 1), None)],
)
def test_a_successor_is_chosen_only_if_its_measured_commit_time_is_much_shorter(times, successor):
    assert chosen(1, times, [math.inf] * 3, World.settings) == successor


def test_with_leader_by_links_off_only_site_preference_picks_the_successor():
    settings = SETTINGS.with_leader_by_links(is_on=False)
    assert chosen(1, (400, 1, 1), (1, 1, 1), settings) is None
    assert chosen(2, (400, 1, 1), (1, 1, 1), settings) == 1


def test_a_preferred_site_with_moderately_slow_links_neither_loses_nor_regains_leadership():
    assert chosen(1, (40, 1, 1), (1, 1, 1)) is None
    assert chosen(2, (40, 1, 1), (1, 1, 1)) is None


def test_leadership_never_moves_in_a_cycle_while_round_trips_are_constant():
    rng = random.Random(0)
    for _ in range(1000):
        usual = [rng.choice((1, 30, 80, 200)) for _ in range(5)]
        times = [ms + rng.choice((0, 0, 30, 60, 400)) for ms in usual]
        leaders = [rng.randint(1, 5)]
        while successor := chosen(leaders[-1], times, usual):
            assert successor not in leaders
            leaders.append(successor)


def test_commit_time_is_the_round_trip_to_the_nearest_available_replication_quorum():
    times = commit_times(parse("majority", range(1, 6)), {1, 2, 3, 5}, lambda a, b: abs(a - b))
    assert times == {1: 2, 2: 1, 3: 2, 5: 3}


@pytest.mark.parametrize(
    ("quorums", "present", "can"),
    [
        ("majority", {1, 2, 3}, True),
        ("simple L=4 R=2", {1, 2, 3, 4, 5}, True),
        ("simple L=4 R=2", {1, 2, 3, 4}, False),
        ("simple L=2 R=4", {1, 2, 3}, False),
    ],
)
def test_transfer_requires_elections_to_survive_any_failure_that_writes_survive(
    quorums, present, can
):
    assert can_risk_election(parse(quorums, range(1, 6)), present) == can


@pytest.mark.parametrize(
    ("lossy", "barred"),
    [
        ([], set()),
        (["AB", "AC"], {1, 2}),
        (["AC", "BC"], {5}),
        (["AB"], {1, 2, 3, 4}),
        (["AB", "AC", "BC"], {1, 2, 3, 4, 5}),
    ],
)
def test_lossy_links_bar_the_site_at_fault_or_else_both_ends(lossy, barred):
    def is_lossy(one, other):
        return "".join(sorted("AABBC"[each - 1] for each in (one, other))) in lossy

    voters = {1, 2, 3, 4, 5}
    assert with_lossy_links(parse("majority", voters), voters, is_lossy) == barred
