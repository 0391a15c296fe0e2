"""The planner groups interchangeable replicas into classes."""

from hypothesis import given

from coord.core.quorums.planning.classes import Classes, ways
from tests.quorums import drawn


@given(drawn.systems())
def test_replicas_of_one_class_can_stand_for_each_other(system):
    classes = Classes(system)
    assert sorted(sum(classes.members, ())) == list(system.members)
    for side in (system.elects, system.replicates):
        states = classes.sufficient(side)
        for chosen in drawn.subsets(len(system.members)):
            state = tuple(sum(chosen >> r & 1 for r in alike) for alike in classes.members)
            assert (state in states) == drawn.meaning(side, chosen)
        assert sum(ways(classes.sizes, each) for each in states) == len(
            drawn.sufficient(side, len(system.members))
        )
