"""The virtual time, network and disk on which the test kit and the simulations run."""

import random
from types import SimpleNamespace

import pytest
import trio

from benchmarks.papers.virtual import Conditions, VirtualClient, VirtualEnsemble
from coord.client.testing.chance import decided_by
from coord.client.testing.connections import ClientStream, Mishap
from coord.client.testing.loop import Loop
from coord.virtual.disk import MemoryDisk
from coord.virtual.ensemble import PipedLinkEnd
from coord.virtual.network import Pipe, VirtualNetwork
from coord.virtual.process import ConnectionEnd, leader_among
from coord.virtual.timeline import OrderedChannel, Timeline
from coord.wire.numbers import OpCode

AT_ONCE = Conditions(travel_ms=lambda _from, _to: 0.0)


def test_a_run_includes_the_events_of_its_last_moment():
    timeline, ran = Timeline(), []
    for time in (11, 10):
        timeline.at(time, ran.append, time)
    assert not timeline.run(10, lambda: False)
    assert (ran, timeline.now) == ([10], 10)


def test_nothing_overtakes_in_a_channel():
    timeline, arrived = Timeline(), []
    channel = OrderedChannel(timeline)
    for delay in (5, 1):
        channel.carry(delay, arrived.append, delay)
    timeline.run(10, lambda: False)
    assert arrived == [5, 1]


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


def test_a_mishap_waits_for_its_own_client_and_lets_pings_pass():
    ours, other = object(), object()
    mishap = Mishap("ignore", ours, None)
    assert mishap.meets(ours, OpCode.CREATE)
    assert not mishap.meets(other, OpCode.CREATE)
    assert not mishap.meets(ours, OpCode.PING)
    assert Mishap("ignore", None, OpCode.PING).meets(other, OpCode.PING)


async def test_a_time_just_below_a_millisecond_counts_as_that_millisecond(autojump_clock):
    await trio.sleep_until(1.001)
    assert Loop().now_ms == 1001


async def test_a_stream_yields_all_its_data_before_its_end():
    stream = ClientStream()
    stream.arrived(b"abc")
    stream.arrived(None)
    assert [await stream.receive_some(2) for _ in range(3)] == [b"ab", b"c", b""]


async def test_a_closed_stream_neither_sends_nor_receives():
    stream, sent = ClientStream(), []
    stream.up = SimpleNamespace(send=sent.append)
    stream.arrived(b"abc")
    await stream.aclose()
    with pytest.raises(trio.ClosedResourceError):
        await stream.send_all(b"d")
    with pytest.raises(trio.ClosedResourceError):
        await stream.receive_some()
    assert sent == [None]


def test_of_two_established_leaders_the_later_one_counts():
    def leading(number, epoch):
        node = SimpleNamespace(epoch=epoch, leader=number, established=True)
        return SimpleNamespace(id=number, node=node)

    assert leader_among([leading(3, 1), leading(1, 2)]) == 1
    assert leader_among([]) is None


def test_a_link_that_has_ended_is_reported_once_and_carries_nothing():
    inputs, sent = [], []
    end = PipedLinkEnd(None, SimpleNamespace(input=inputs.append), 2)
    end.pipe = SimpleNamespace(send=sent.append)
    for _ in range(2):
        end.ended()
    end.send(b"late")
    assert (len(inputs), sent) == (1, [])


def test_several_inputs_wake_a_replica_for_one_round():
    process, rounds = VirtualEnsemble(1, "majority", AT_ONCE).running[1], []
    process._timeline = SimpleNamespace(schedule_round=lambda number, _round: rounds.append(number))
    process.is_due = False
    for _ in range(2):
        process.input(print)
    assert rounds == [1]


def test_a_replica_forgets_a_connection_that_it_has_closed():
    ensemble = VirtualEnsemble(1, "majority", AT_ONCE)
    client = VirtualClient(ensemble, 1)
    assert [*ensemble.running[1].connections.values()] == [client]
    ConnectionEnd.close(client)
    assert not ensemble.running[1].connections


def test_a_link_that_its_replica_has_closed_delivers_no_queued_frame():
    received, queued = [], []
    replica = SimpleNamespace(received=lambda _link, frame: received.append(frame))
    process = SimpleNamespace(replica=replica, input=lambda *call: queued.append(call))
    end = PipedLinkEnd(None, process, 2)
    end.link = None
    end.arrived([b"late"])
    end.ended()
    end.close()
    receive, frames = queued[0]
    receive(frames)
    assert not received


def test_healing_without_parties_undoes_every_cut_and_partition():
    network = VirtualNetwork(Timeline())
    network.cut(1, 2)
    network.part(frozenset({3}))
    network.heal(frozenset({4}))
    assert [network.reaches(1, other) for other in (2, 3)] == [False, False]
    network.heal(frozenset())
    assert [network.reaches(1, other) for other in (2, 3)] == [True, True]
