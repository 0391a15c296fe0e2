"""How many message delays between replicas a write or a sync takes, in several quorum systems."""

import pytest

from coord.base.wire.opcodes import OpCode
from tests.support.frames import buffer, int32
from tests.support.timed_ensemble import PATH, Conditions, VirtualClient, VirtualEnsemble, overwrite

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
        # The first write may be batched with writes that others have just begun.
        client.run(overwrite, 1)
        assert client.run(overwrite, 2) == [messages * MESSAGE_MS] * 2


def sync(xid: int) -> bytes:
    return buffer(int32(xid) + int32(OpCode.SYNC) + PATH)


@pytest.mark.parametrize(
    ("voters", "quorums", "messages"),
    [(3, "majority", 2), (5, "majority", 4), (5, "simple L=4 R=2", 2)],
)
def test_a_followers_sync_takes_one_round_trip_if_it_and_the_leader_meet_every_election_quorum(
    voters: int, quorums: str, messages: int
) -> None:
    ensemble = VirtualEnsemble(voters, quorums, Conditions(travel_ms=lambda _from, _to: MESSAGE_MS))
    client = VirtualClient(ensemble, ensemble.followers[0])
    assert client.run(sync, 2) == [messages * MESSAGE_MS] * 2


def test_with_a_copy_in_any_two_sites_a_sync_in_another_site_takes_as_long_as_a_write() -> None:
    site = dict(enumerate("AABBC", 1))
    around = Conditions(travel_ms=lambda one, other: 20.0 * (site[one] != site[other]))
    ensemble = VirtualEnsemble(5, "hierarchical [1,2] [3,4] [5] groups=2 members=1", around)
    for place in ensemble.followers:
        client = VirtualClient(ensemble, place)
        client.run(overwrite, 1)
        assert client.run(sync, 2) == client.run(overwrite, 2) == [40.0, 40.0]
