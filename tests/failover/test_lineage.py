"""Rules 12, 13 and 17: what a standby may do, given its lineage and the primary's."""

import pytest
from attrs import evolve

from coord.programs.failover.rules.lineage import Course, Lineage, Mark, Timeline, course
from coord.programs.failover.rules.state import Voters

VOTERS = Voters(("a", "b", "c"), since=10)


def copy(marks, forks, position):
    """`marks` has the timeline of each token, and `forks` the begin of each timeline after 1."""
    return Lineage(
        marks=frozenset(Mark(*each) for each in marks.items()),
        history=tuple(Timeline(*each) for each in {1: 0, **forks}.items()),
        position=position,
    )


PRIMARY = copy({10: 1, 30: 2}, {2: 500}, 900)
"""It holds the term 30, and has left the timeline 1 at position 500."""
SUCCESSOR = copy({10: 1, 30: 2, 40: 3}, {2: 500, 3: 900}, 950)


@pytest.mark.parametrize("voters", [VOTERS, None])
def test_a_standby_acknowledges_only_with_the_mark_of_the_term(voters):
    assert course(copy({}, {}, 100), PRIMARY, 30, voters) is Course.CONNECT
    assert course(copy({10: 1}, {}, 500), PRIMARY, 30, voters) is Course.CONNECT
    assert course(copy({10: 1, 30: 2}, {2: 500}, 600), PRIMARY, 30, voters) is Course.ACKNOWLEDGE
    assert course(copy({10: 1, 30: 2}, {2: 500}, 600), SUCCESSOR, 40, voters) is Course.CONNECT


def test_a_standby_past_the_fork_is_rewound_unasked_only_with_voters():
    standby = copy({10: 1}, {}, 501)
    assert course(standby, PRIMARY, 30, VOTERS) is Course.REWIND
    assert course(standby, PRIMARY, 30, None) is Course.ASK


def test_a_copy_that_has_not_followed_since_a_forced_term_is_not_rewound_unasked():
    assert course(copy({10: 1}, {}, 501), PRIMARY, 30, evolve(VOTERS, since=30)) is Course.ASK


@pytest.mark.parametrize("voters", [VOTERS, None])
@pytest.mark.parametrize("begin", [500, 520])
def test_a_rewind_cannot_tell_two_promotions_on_one_timeline_apart(voters, begin):
    assert course(copy({10: 1, 20: 2}, {2: begin}, 600), PRIMARY, 30, voters) is Course.REBUILD


@pytest.mark.parametrize("voters", [VOTERS, None])
def test_a_later_promotion_helps_only_if_the_two_began_at_different_positions(voters):
    assert course(copy({10: 1, 20: 2}, {2: 500}, 600), SUCCESSOR, 40, voters) is Course.REBUILD
    rewound = Course.REWIND if voters else Course.ASK
    assert course(copy({10: 1, 20: 2}, {2: 520}, 600), SUCCESSOR, 40, voters) is rewound


def test_a_timeline_without_a_mark_counts_as_diverged_only_since_the_voters():
    standby = copy({10: 1}, {2: 500}, 600)
    assert course(standby, PRIMARY, 30, VOTERS) is Course.REBUILD
    assert course(standby, SUCCESSOR, 40, VOTERS) is Course.REBUILD
    assert course(standby, PRIMARY, 30, evolve(VOTERS, since=30)) is Course.CONNECT
    assert course(standby, PRIMARY, 30, None) is Course.CONNECT


def test_a_standby_that_is_ahead_on_the_timeline_of_the_primary_has_diverged():
    assert course(evolve(PRIMARY, position=901), PRIMARY, 30, None) is Course.REBUILD


def test_a_copy_of_another_database_must_be_rebuilt():
    assert course(evolve(copy({}, {}, 100), system=7), PRIMARY, 30, None) is Course.REBUILD
