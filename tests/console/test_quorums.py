"""The quorums that the console shows."""

from types import SimpleNamespace

from coord.core.console.ensemble import QUORUMS_SHOWN, smallest_quorums, without
from coord.core.quorums import parse


def test_quorums_that_are_not_shown_are_counted():
    side = smallest_quorums(parse("majority", range(1, 8)).replicates)
    assert (side["count"], len(side["sets"]), side["sets"][0]) == (35, QUORUMS_SHOWN, (1, 2, 3, 4))


def test_a_missing_observer_changes_no_quorum():
    membership = SimpleNamespace(voters=(1, 2, 3))
    assert (
        without(4, membership, frozenset({1, 2, 3}), 1)
        == "Nothing would stop: this replica has no vote."
    )
