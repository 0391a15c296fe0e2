"""The quorums that the console shows."""

from coord.console.ensemble import QUORUMS_SHOWN, smallest_quorums
from coord.quorums import parse


def test_quorums_that_are_not_shown_are_counted():
    side = smallest_quorums(parse("majority", range(1, 8)).replicates)
    assert (side["count"], len(side["sets"]), side["sets"][0]) == (35, QUORUMS_SHOWN, (1, 2, 3, 4))
