"""The steps that migrate one quorum system to another, and the failures that each tolerates."""

import pytest
from hypothesis import given

from coord.core.quorums import QuorumSystem, parse
from coord.core.quorums.expression import mask_of
from coord.core.quorums.planning.migration import Step, migration
from coord.core.quorums.tolerance import LiveVoters, tolerance
from tests.quorums.drawn import systems


def system(text: str, count: int) -> QuorumSystem:
    return parse(text, range(1, count + 1))


def told(step: Step) -> str:
    """Format a step from one quorum system towards another, such as `+4 majority` or `-4`.

    `+4` adds replica 4, and `-4` removes it. If the step changes the text of the quorum system,
    the new text follows.
    """
    who = [f"+{step.joins}"] * bool(step.joins) + [f"-{step.leaves}"] * bool(step.leaves)
    return " ".join([*who, *[step.quorums] * step.is_other_system])


@pytest.mark.parametrize(
    ("old", "new", "steps"),
    [
        (("majority", 3), ("majority", 3), []),
        (("majority", 5), ("simple L=4 R=2", 5), ["simple L=4 R=2"]),
        (("majority", 3), ("simple L=4 R=2", 5), ["+4", "+5", "simple L=4 R=2"]),
        (("simple L=4 R=2", 5), ("majority", 3), ["majority", "-4", "-5"]),
        # The old sizes suit three voters and the new ones five, so four use "majority".
        (("simple L=2 R=2", 3), ("simple L=3 R=3", 5), ["majority", "+4", "+5", "simple L=3 R=3"]),
        # A text that names the voters changes with them.
        (("grid [[1],[2]]", 2), ("grid [[1],[2],[3]]", 3), ["+3 grid [[1],[2],[3]]"]),
    ],
)
def test_a_migration_is_the_shortest_of_those_that_tolerate_most_failures(old, new, steps):
    assert [told(step) for step in migration(system(*old), system(*new))] == steps


def test_a_change_that_needs_a_replica_that_is_down_is_blocked():
    five, majority = system("simple L=4 R=2", 5), system("majority", 5)
    [step] = migration(five, majority, down=[1, 2, 3])
    assert step.obstacle.startswith("writes stop: start replica 1, 2 or 3")
    assert step.during.led < 0
    [step] = migration(five, majority, down=[1, 2])
    assert not step.obstacle
    assert step.stops_with.holds(mask_of([1, 2, 3]))
    assert not step.stops_with.holds(mask_of([1, 2]))


@given(systems(), systems())
def test_each_system_is_reached_by_single_changes(old, new):
    voters, weakest = set(old.members), tolerance(LiveVoters(old, frozenset(old.members)))
    for step in migration(old, new):
        voters ^= {step.joins, step.leaves} - {0}
        reached = parse(step.quorums, voters)
        assert step.after == tolerance(LiveVoters(reached, frozenset(voters)))
        assert step.during.led <= min(weakest.led, step.after.led)
        weakest = step.after
        assert reached.text == step.quorums
    if migration(old, new):
        assert (reached.text, reached.members) == (new.text, new.members)
    else:
        assert (old.text, old.members) == (new.text, new.members)
