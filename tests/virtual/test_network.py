"""The network in memory: its cuts and partitions."""

import pytest

from coord.core.virtual.network import Pipe, VirtualNetwork
from coord.core.virtual.timeline import Timeline

pytestmark = pytest.mark.short


def test_data_wait_for_the_end_of_their_own_cut_each_time():
    network, arrived = VirtualNetwork(Timeline()), []
    pipe = Pipe(network, 1, 2, arrived.append)
    for data in (b"a", b"b"):
        network.cut(1, 2)
        pipe.send(data)
        network.heal(frozenset({3}))
        assert data not in arrived
        network.heal(frozenset({2}))
    assert (arrived, network.blocked) == ([b"a", b"b"], {})


def test_healing_without_parties_undoes_every_cut_and_partition():
    network = VirtualNetwork(Timeline())
    network.cut(1, 2)
    network.part(frozenset({3}))
    network.heal(frozenset({4}))
    assert [network.reaches(1, other) for other in (2, 3)] == [False, False]
    network.heal(frozenset())
    assert [network.reaches(1, other) for other in (2, 3)] == [True, True]
