"""The quorums that the console shows."""

from coord.console.quorums import QUORUMS_SHOWN, told_quorums
from coord.quorums import parse


def test_quorums_that_are_not_shown_are_counted():
    side = told_quorums(parse("majority", range(1, 8)))["replication"]
    assert (side["count"], len(side["sets"]), side["sets"][0]) == (35, QUORUMS_SHOWN, (1, 2, 3, 4))
