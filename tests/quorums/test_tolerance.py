"""How many failures an ensemble tolerates, under one configuration or during a change.

Also, which replicas the operator is advised to start if too many have failed.
"""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.core.quorums import parse
from coord.core.quorums.system import joint
from coord.core.quorums.tolerance import LiveVoters, remedy, shortage, spare, tolerance
from tests.quorums.drawn import systems

FLEX = "simple L=4 R=2"
FIVE = range(1, 6)
NINE = "hierarchical [1,2,3] [4,5,6] [7,8,9]"


@pytest.mark.parametrize(
    ("text", "count", "down", "words"),
    [
        ("majority", 1, "", "the next failure may stop writes"),
        ("majority", 3, "", "the ensemble tolerates one more failure"),
        ("majority", 5, "", "the ensemble tolerates 2 more failures"),
        ("majority", 3, "12", "writes stop"),
        (
            FLEX,
            5,
            "",
            "the ensemble tolerates 3 more failures while this leader lives,"
            " or 1 if it must be replaced",
        ),
        (
            FLEX,
            5,
            "12",
            "the ensemble tolerates one more failure, and this leader could not be replaced",
        ),
        (FLEX, 5, "123", "the next failure may stop writes, and this leader could not be replaced"),
    ],
)
def test_the_tolerated_failures_are_described_in_words(text, count, down, words):
    voters = frozenset(range(1, count + 1))
    assert str(tolerance(LiveVoters(parse(text, voters), voters - {*map(int, down)}))) == words


@given(systems(), systems(), st.frozensets(st.integers(1, 6)))
def test_the_number_of_tolerated_failures_is_exact(one, other, down):
    bodies = [LiveVoters(system, frozenset(system.members) - down) for system in (one, other)]
    borne = tolerance(*bodies)
    up = frozenset().union(*(each.up for each in bodies))

    def outlive(failures: int, *, is_led: bool) -> bool:
        return all(
            each.system.is_replication_quorum(each.up - set(gone))
            and (is_led or each.system.is_election_quorum(each.up - set(gone)))
            for gone in combinations(up, failures)
            for each in bodies
        )

    for most, is_led in ((borne.led, True), (borne.orphaned, False)):
        assert most < 0 or outlive(most, is_led=is_led)
        assert most == len(up) or not outlive(most + 1, is_led=is_led)


@pytest.mark.parametrize(
    ("text", "members", "up", "words"),
    [
        ("majority", range(1, 4), {1, 2}, ""),
        ("majority", range(1, 4), {3}, "start replica 1 or 2"),
        ("majority", range(1, 4), set(), "start 2 of replicas 1, 2 and 3"),
        ("majority", [1], set(), "start replica 1"),
        ("majority", [1, 2], {2}, "start replica 1"),
        (FLEX, FIVE, {1, 2}, "start 2 of replicas 3, 4 and 5"),
        ("simple L=5 R=1", FIVE, {2, 3}, "start replicas 1, 4 and 5"),
        ("grid [[1,2],[3,4]]", range(1, 5), {1, 4}, "start replica 2 or 3"),
        ("weighted 1=3 2=1 3=1 R=3", range(1, 4), {2, 3}, "start replica 1"),
        (NINE, range(1, 10), {1, 2, 4}, "start replica 5 or 6"),
        (
            NINE,
            range(1, 10),
            {1, 2, 3},
            "start replicas 4 and 5, or replicas 4 and 6, or replicas 5 and 6, or others",
        ),
    ],
)
def test_the_fewest_replicas_that_help_are_named(text, members, up, words):
    assert remedy(parse(text, members), up) == words


def test_to_start_a_replica_that_runs_without_its_disk_is_no_remedy():
    three = parse("majority", range(1, 4))
    assert remedy(three, {1}, voteless={2}) == "start replica 3"
    assert remedy(three, {1}, voteless={2, 3}) == (
        "bring replica 2 or 3 back with the old data folder, or, if that data is lost for good,"
        " create a new ensemble with `coord rescue`"
    )
    five = parse(FLEX, FIVE)
    assert "bring 2 of replicas 1, 3 and 4" in shortage(five, {2, 5}, {1, 3, 4}, has_leader=False)
    assert "3 and 4 will vote again in some s" in shortage(five, {2, 5}, {1, 3, 4}, has_leader=True)
    assert "start replica 3 or 4 (" in shortage(five, {2, 5}, {1}, has_leader=True)


def test_an_ensemble_of_the_largest_size_has_an_answer_in_no_time():
    many = range(1, 256)
    assert remedy(parse("majority", many), set()).startswith("start more replicas: 128 of 1, 2,")
    assert spare(parse("majority", many).replicates, set(many)) == 127


def test_a_change_of_the_quorums_needs_the_old_ones_and_the_new_ones():
    sides = [parse(FLEX, FIVE), parse("majority", FIVE)]
    for both in (joint(sides), joint(sides[::-1])):
        assert "(there is no election quorum; " in shortage(both, {1, 2, 3}, has_leader=True)
        assert "no replication quorum; " in shortage(both, {1, 2}, has_leader=True)


def test_a_voter_that_no_quorum_names_is_no_spare():
    system = parse("replication=choose(2, 1, 2, 3)", FIVE)
    assert [spare(system.replicates, up) for up in (set(FIVE), {2, 3, 4}, {3, 4, 5})] == [1, 0, -1]


def test_a_search_that_is_cut_short_promises_no_more_than_it_has_tried():
    """Two failures stop this system. There are too many pairs to try, so `spare` must answer 1."""
    others = ",".join(map(str, range(3, 101)))
    system = parse(f"replication=(1+2)*choose(50,{others})", range(1, 101))
    assert spare(system.replicates, set(range(1, 101))) == 1
