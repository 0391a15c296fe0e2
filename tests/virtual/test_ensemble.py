"""The ensemble of real replicas in memory: its leader, its links and its partitions."""

import random
from types import SimpleNamespace

import trio

from coord.client.testing.chance import decided_by
from coord.client.testing.loop import Loop
from coord.virtual.disk import MemoryDisk
from coord.virtual.network import Pipe, VirtualNetwork
from coord.virtual.process import leader_among
from coord.virtual.timeline import Timeline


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


def test_a_seeded_block_restores_the_state_of_random():
    before = random.getstate()
    with decided_by(1):
        random.random()
    assert random.getstate() == before


def test_a_read_of_the_disk_fills_its_limit_and_has_at_least_one_entry():
    disk = MemoryDisk(1)
    disk.entries = [SimpleNamespace(payload=b"12345")] * 3
    assert [len(disk.read(1, 3, limit)) for limit in (0, 9, 10, 99)] == [1, 1, 2, 3]


async def test_a_time_just_below_a_millisecond_counts_as_that_millisecond(autojump_clock):
    await trio.sleep_until(1.001)
    assert Loop().now_ms == 1001


def test_of_two_established_leaders_the_later_one_counts():
    def leading(number, epoch):
        node = SimpleNamespace(epoch=epoch, leader=number, established=True)
        return SimpleNamespace(id=number, node=node)

    assert leader_among([leading(3, 1), leading(1, 2)]) == 1
    assert leader_among([]) is None


def test_healing_without_parties_undoes_every_cut_and_partition():
    network = VirtualNetwork(Timeline())
    network.cut(1, 2)
    network.part(frozenset({3}))
    network.heal(frozenset({4}))
    assert [network.reaches(1, other) for other in (2, 3)] == [False, False]
    network.heal(frozenset())
    assert [network.reaches(1, other) for other in (2, 3)] == [True, True]
