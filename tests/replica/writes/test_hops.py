"""For how many messages between replicas, one after the other, a client waits with its write."""

import pytest

from tests.support.timed_ensemble import Conditions, VirtualClient, VirtualEnsemble, overwrite

MESSAGE_MS = 10.0


@pytest.mark.parametrize(
    ("quorums", "at_leader", "at_follower"),
    [
        ("majority", 2, 4),
        ("simple L=4 R=2", 2, 2),  # a follower counts the leader's disk and its own
        ("simple L=5 R=1", 0, 2),
        ("simple L=3 R=3 F=4", 2, 2),  # voters commit without the leader
    ],
)
def test_a_write_waits_for_the_expected_number_of_message_delays(
    quorums: str, at_leader: int, at_follower: int
) -> None:
    ensemble = VirtualEnsemble(5, quorums, Conditions(travel_ms=lambda _from, _to: MESSAGE_MS))
    places = {ensemble.first_leader: at_leader} | dict.fromkeys(ensemble.followers, at_follower)
    for place, messages in places.items():
        client = VirtualClient(ensemble, place)
        client.run(overwrite, 1)  # it may be put together with what others have just begun
        assert client.run(overwrite, 2) == [messages * MESSAGE_MS] * 2
