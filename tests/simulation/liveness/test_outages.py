"""A sample of the short outages. `python -m tests.simulation.liveness.outages` runs them all."""

import pytest

from tests.simulation.liveness.outages import Outage


@pytest.mark.parametrize(
    ("kind", "seconds", "surviving"),
    [
        ("one-pauses", 3, {"sync", "ping"}),
        ("all-pause", 5, {"sync", "ping"}),
        ("all-pause", 8, {"ping"}),
        ("dropped", 4.5, {"sync", "ping"}),
        ("dropped", 7.5, {"ping"}),
        ("refused", 4, {"sync", "ping"}),
    ],
)
def test_no_holder_fares_worse_than_recorded_and_those_with_three_addresses_survive(
    kind, seconds, surviving
):
    outage = Outage(kind, seconds).run()
    assert outage.regressions() == []
    losers = [holder for holder, harm in outage.harms.items() if harm.lost]
    assert [each for each in losers if each.prove in surviving and each.addresses == 3] == []
