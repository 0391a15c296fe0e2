"""Texts of quorum systems: their meaning, which are refused, and how they are printed."""

import pytest
from hypothesis import given

from coord.core.quorums import Counting, QuorumError, parse
from coord.core.quorums.expression import mask_of
from coord.core.quorums.intersection import minimal_quorums
from tests.quorums import drawn
from tests.quorums.drawn import over, refusal


def quorums(*sets: str) -> set[int]:
    """Return the masks of sets of replicas that are written as digits: quorums("12", "34")."""
    return {mask_of(map(int, digits)) for digits in sets}


@given(drawn.texts())
def test_a_parsed_system_prints_a_text_that_parses_to_itself(drawn_text):
    text, count = drawn_text
    if refusal(count, text):
        return
    system = over(count, text)
    again = over(count, system.text)
    assert again.text == system.text
    assert (again.elects, again.replicates) == (system.elects, system.replicates)


@pytest.mark.parametrize(
    ("count", "text", "elects", "replicates"),
    [
        (4, "grid [[1,2],[3,4]]", ("12", "14", "23", "34"), ("13", "24")),
        (4, "replication=(1+2)*(3+4)", ("12", "34"), ("13", "14", "23", "24")),
        (4, "election=1*2+3*4", ("12", "34"), ("13", "14", "23", "24")),
        (5, "replication=choose(2, 1,2,3)", ("12", "13", "23"), ("12", "13", "23")),
        (3, "weighted 1=3 2=1 3=1 R=3", ("1",), ("1",)),
        (3, "weighted 1=2 2=1 3=1 R=2", ("12", "13"), ("1", "23")),
        (2, "weighted 1=3 2=3 L=4 R=2", ("12",), ("1", "2")),
        (3, "weighted 1=1 2=1 3=0 R=1", ("12",), ("1", "2")),
        (5, "hierarchical [1,2,3] [4=0] [5]", ("12", "13", "23", "5"), ("125", "135", "235")),
        (4, "hierarchical [1,2] [3,4] groups=1 members=1", ("1234",), ("1", "2", "3", "4")),
        (4, "hierarchical [1=3,2] [3,4] groups=1", ("13", "14"), ("1", "34")),
    ],
)
def test_a_text_has_the_expected_minimal_quorums(count, text, elects, replicates):
    system = over(count, text)
    assert set(minimal_quorums(system.elects)) == quorums(*elects)
    assert set(minimal_quorums(system.replicates)) == quorums(*replicates)


@pytest.mark.parametrize(
    ("count", "text", "election", "replication"),
    [
        (1, "majority", 1, 1),
        (4, "majority", 3, 3),
        (5, "majority", 3, 3),
        (4, "majority even", 3, 2),
        (5, "simple R=2", 4, 2),
        (5, "simple L=4", 4, 2),
        (5, "simple L=4 R=2 F=4", 4, 2),
    ],
)
def test_a_text_has_the_expected_quorum_sizes(count, text, election, replication):
    system = over(count, text)
    assert isinstance(system, Counting)
    assert (system.election, system.replication) == (election, replication)


def test_groups_are_zookeepers_hierarchical_quorums():
    """A quorum has over half of the weight in over half of the groups that have any weight."""
    weights = {1: 2, 2: 1, 3: 1, 4: 1, 5: 1, 6: 0, 7: 1}
    system = over(7, "hierarchical [1=2,2,3] [4,5] [6=0] [7]")
    groups = [(1, 2, 3), (4, 5), (7,)]
    for chosen in drawn.subsets(7):
        full = [
            sum(weights[r] for r in group if chosen & 1 << r) * 2 > sum(weights[r] for r in group)
            for group in groups
        ]
        assert system.replicates.holds(chosen) == (sum(full) >= 2)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("", "unknown quorum system"),
        ("majority odd", "only 'even' may follow"),
        ("simple", "needs L= (the size"),
        ("simple L=2 R=2", "{1, 2} and replication quorum {3, 4} share no voter"),
        ("simple L=5 R=2", "L=5 must be between 1 and 4"),
        ("simple L=4 R=0", "R=0 must be between 1 and 4"),
        ("simple L=2 L=2", "once, not 'L'"),
        ("simple L=two", "a number for L is expected in the quorum text, not 'two'"),
        ("simple L=3 R=2 F=2", "L=3 + 2 x F=2 must be more than 8"),
        ("simple L=4 R=2 F=5", "F=5 must be"),
        ("grid [[1,2],[3]]", "equally long"),
        ("grid 2x2", "a grid is 'grid [[1,2,3],[4,5,6]]'"),
        ("grid [[1,2]]", "replica 3 is not in the grid"),
        ("grid [[1,2],[3,5]]", "replica 5 is not among the voters"),
        ("grid [[1,2],[3,3]]", "replica 3 is listed twice"),
        ("grid [[1,2],[3,4]] R=2", "nothing may follow"),
        ("grid [1,2]", "'[' is expected in the quorum text, not '1'"),
        ("weighted 1=1 2=1 3=1 R=2", "replica 4 has no weight; give each voter one"),
        ("weighted 1=1 2=1 3=1 4=1 4=1 R=2", "replica 4 has two weights"),
        ("weighted 1=1 2=1 3=1 4=1 5=1 R=2", "replica 5 is not among the voters"),
        ("weighted 1=1 2=1 3=1 4=1", "'weighted' needs L="),
        ("weighted 1=0 2=0 3=0 4=0 R=1", "R=1 must be between 1 and 0"),
        ("weighted 1=1 2=1 3=1 4=1 L=2 R=2", "share no voter; L=2 + R=2 is safe if above 4"),
        ("weighted 1=1 2=1 3=1 4=1 L=3 R=2 F=2", "share no voter"),
        ("hierarchical [1,2] [3]", "replica 4 is in no group"),
        ("hierarchical [1,2] [3,4] [5]", "replica 5 is not among the voters"),
        ("hierarchical [1,2] [2,3,4]", "replica 2 is listed twice"),
        ("hierarchical [1=0,2=0] [3=0,4=0]", "no group has any weight"),
        ("hierarchical [1,2] [3,4] groups=3", "groups=3 must be between 1 and 2"),
        ("hierarchical [1,2] [3,4] members=3", "members=3 must be between 1 and the weight"),
        ("hierarchical", "'hierarchical' needs groups"),
        ("replication=1*2 election=3*4", "{3, 4} and replication quorum {1, 2} share no voter"),
        ("hierarchical [1,2] [3,4] rows=1", "only groups= and members="),
        ("hierarchical [1,2] [3,4] groups=1 groups=1", "only groups= and members="),
        ("replication=256", "replica 256 is not among the voters"),
        ("replication=1*5", "replica 5, which is not among the voters (1, 2, 3, 4)"),
        ("replication=1+", "is expected in the quorum text, not the end"),
        ("replication=(1+2", "')' is expected in the quorum text, not the end"),
        ("replication=choose(3, 1, 2)", "choose(3, ...) must choose 1 to 2"),
        ("replication=choose(0, 1, 2)", "each weight must be above 0"),
        ("replication=choose(1, 1=0, 2)", "each weight must be above 0"),
        ("replication=1 replication=2", "each at most once"),
        ("fast=1", "the quorum text has only fast="),
        ("election=choose(3,1,2,3,4) fast=choose(2,1,2,3,4)", "share no voter"),
        ("majority; rm -rf", "'; rm -rf' is not understood"),
        ("simple L=-1 R=2", "'-1 R=2' is not understood"),
        ("simple L=٣ R=2", "is not understood"),
    ],
)
def test_a_meaningless_or_unsafe_text_is_refused(text, complaint):
    assert complaint in refusal(4, text)


def test_a_text_must_fit_the_number_of_voters():
    assert "even number" in refusal(3, "majority even")
    assert "at least one voter" in refusal(0, "majority")


def test_a_weighted_system_keeps_its_fast_quorums_in_its_text():
    text = "weighted 1=2 2=1 3=1 L=3 R=2 F=4"
    assert parse(text, (1, 2, 3)).text == text


def test_a_counting_system_needs_a_voter():
    with pytest.raises(QuorumError, match="at least one voter"):
        Counting((), election=1, replication=1)
