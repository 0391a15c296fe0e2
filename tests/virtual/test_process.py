"""A simulated process around a real replica: its rounds, links and connections."""

from types import SimpleNamespace

from coord.core.virtual.ensemble import PipedLinkEnd
from coord.core.virtual.process import ConnectionEnd
from tests.support.timed_ensemble import Conditions, VirtualClient, VirtualEnsemble

AT_ONCE = Conditions(travel_ms=lambda _from, _to: 0.0)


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
