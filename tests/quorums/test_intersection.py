"""A quorum system is refused if its quorums do not intersect, or are too many to check."""

from itertools import product

import pytest
from hypothesis import given

from coord.core.quorums import QuorumError, parse
from coord.core.quorums.expression import mask_of
from tests.quorums import drawn
from tests.quorums.drawn import over, refusal


@given(drawn.texts())
def test_a_system_is_accepted_exactly_when_its_quorums_meet(drawn_text):
    text, count = drawn_text
    complaint = refusal(count, text)
    if complaint:
        if "share no voter" in complaint:
            elects, replicates = named_quorums(complaint)
            assert not elects & replicates
        return
    system = over(count, text)
    everybody = [drawn.sufficient(side, count) for side in (system.elects, system.replicates)]
    assert all(everybody)
    assert all(one & other for one, other in product(*everybody))


@given(drawn.expressions(5), drawn.expressions(5))
def test_two_sides_are_refused_exactly_when_two_quorums_miss_each_other(elects, replicates):
    misses = any(
        not one & other
        for one, other in product(drawn.sufficient(elects, 5), drawn.sufficient(replicates, 5))
    )
    complaint = refusal(5, f"replication={replicates} election={elects}")
    assert bool(complaint) == misses
    if misses:
        one, other = named_quorums(complaint)
        assert not one & other
        assert one in drawn.minimal(elects, 5)
        assert other in drawn.minimal(replicates, 5)


@given(drawn.expressions(4), drawn.expressions(4))
def test_a_fast_side_is_refused_exactly_when_three_quorums_share_nobody(elects, fast):
    elections, quick = drawn.sufficient(elects, 4), drawn.sufficient(fast, 4)
    misses = any(not one & a & b for one, a, b in product(elections, quick, quick))
    complaint = refusal(4, f"election={elects} fast={fast}")
    assert ("share no voter" in complaint) == misses == bool(complaint)


def named_quorums(complaint: str) -> tuple[int, int]:
    """Return the election and the replication quorum that an error message names, as masks."""
    sets = [part.partition("}")[0] for part in complaint.split("{")[1:]]
    one, other = (mask_of(map(int, listed.split(", "))) for listed in sets)
    return one, other


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("replication=choose(2, 1+2, 3, 4) election=choose(2, 1+2, 3, 4)", "share no voter"),
        ("replication=choose(3, 1=3, 2, 3) election=choose(3, 1, 2, 3=3)", "share no voter"),
        ("replication=choose(2, 1, 2, 3) election=choose(2, 2, 3, 4)", "share no voter"),
        ("replication=1 fast=1*5", "replica 5, which is not among the voters"),
    ],
)
def test_every_part_of_every_side_is_checked(text, cause):
    with pytest.raises(QuorumError, match=cause):
        parse(text, (1, 2, 3, 4))


def test_too_many_fast_quorums_are_refused_unchecked():
    others = ",".join(map(str, range(1, 15)))
    assert "too many quorums" in refusal(15, f"replication=15 fast=15*choose(7,{others})")
