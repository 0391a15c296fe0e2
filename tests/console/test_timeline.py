"""The samples behind the console's charts."""

import pytest

from coord.core.console import timeline
from coord.core.console.timeline import ReplicaTimeline
from tests.console.samples import sampled
from tests.replica.ensemble import ServedEnsemble


@pytest.fixture
def three():
    ensemble = ServedEnsemble.led(3)
    ensemble.run(300)
    return ensemble


def test_samples_count_their_own_writes_and_old_ones_go(monkeypatch):
    monkeypatch.setattr(timeline, "KEPT_MS", 20_000)
    ensemble = ServedEnsemble.led(1)
    client, past = ensemble.client(1), ReplicaTimeline(ensemble[1].replica, ())
    sampled(ensemble, past, 10, lambda: client.set("/", b""))
    samples = sampled(ensemble, past, 40, lambda: client.get("/"))
    assert len(samples) <= 4
    assert {each[2:] for each in samples} == {(0, None, 0)}
    *_, (_age_ms, length_ms, writes, latency_ms, _lag) = sampled(
        ensemble, past, 15, lambda: client.set("/", b"")
    )
    assert writes == round(length_ms / 1000)
    assert latency_ms is not None
    ensemble.run(21_000)
    assert past.samples()["samples"] == []


def test_a_time_without_a_leader_has_no_sample(three):
    leader = three.leader
    past = ReplicaTimeline(three[leader].replica, ())
    three.stop(*three.followers)
    assert sampled(three, past, 12) == []


def test_the_leader_keeps_the_greatest_lag_of_a_follower(three):
    leader, slow = three.leader, three.followers[0]
    client, past = three.client(leader), ReplicaTimeline(three[leader].replica, ())
    with three.stuck_disk(slow):
        samples = sampled(three, past, 6, lambda: client.set("/", b""))
    assert samples[0][4] >= 4
    assert sampled(three, past, 12, lambda: client.get("/"))[-1][4] == 0
