"""Measured round trips reflect the network distance between replicas, not their load."""

from itertools import permutations

import pytest

from coord.replica.measurements import Measurements
from coord.replica.peers.links import BUSY_BYTES, Links
from coord.replica.peers.round_trips import WINDOW_MS, RoundTrips
from coord.state.genesis import SITES_LEVEL
from tests.replica.ensemble import ServedEnsemble
from tests.replica.peers.test_links import FakeTransport, known


class End:
    def __init__(self, own, peer):
        links = Links(known(own), print)
        self.link = links.ready[peer] = links.accepted(FakeTransport())
        self.link.peer = peer
        self.link.level = SITES_LEVEL
        self.sent = self.link.transport.sent
        self.measurements = Measurements()
        self.round_trips = RoundTrips(own, links, self.measurements)


class Pair:
    """The round-trip trackers of replicas 1 and 2, joined by a fake link."""

    def __init__(self):
        self.ends = End(1, 2), End(2, 1)
        self.now_ms = 0
        self.probes = 0

    def run(self, seconds, takes_ms, each_second=lambda: None, is_idle=False):
        """Exchange probes, and return both ends' estimates. `takes_ms=None` drops the probes."""
        one, two = self.ends
        for _ in range(seconds):
            self.now_ms += 1000
            each_second()
            for end in self.ends:
                end.round_trips.tick(self.now_ms, is_idle=is_idle)
            if one.sent:
                self.probes += 1
                probe = one.sent.pop()
                if takes_ms is not None:
                    two.round_trips.probed(1, probe, self.now_ms + takes_ms // 2)
                    one.round_trips.answered(2, two.sent.pop(), self.now_ms + takes_ms)
        return {end.round_trips.between(1, 2) for end in self.ends}


def test_the_round_trip_estimate_rises_only_after_the_sample_window_but_falls_at_once():
    pair = Pair()
    assert pair.run(3, 40) == {40}
    assert pair.run(18, 400) == {40}
    assert pair.run(4, 400) == {400}
    assert pair.run(2, 40) == {40}


def busy_loop(end):
    end.measurements.last_round_ms = 200


def backlog(end):
    end.link.transport.unsent_bytes = 2 * BUSY_BYTES


def long_frames(end):
    end.link.received_bytes += 1 << 20


@pytest.mark.parametrize("place", [0, 1])
@pytest.mark.parametrize("load", [busy_loop, backlog, long_frames])
@pytest.mark.parametrize(("calm_seconds", "expected"), [(0, None), (3, 40)])
def test_sustained_load_does_not_raise_the_round_trip_estimate(load, place, calm_seconds, expected):
    pair = Pair()
    pair.run(calm_seconds, 40)
    assert pair.run(120, 400, lambda: load(pair.ends[place])) == {expected}


def test_moderate_load_does_not_hide_a_slow_link():
    pair = Pair()
    pair.run(3, 1)
    pair.ends[0].measurements.last_round_ms = 5
    assert pair.run(25, 400) == {390}


def test_a_silent_peers_round_trip_expires_and_a_single_late_reply_does_not_restore_it():
    pair = Pair()
    pair.run(3, 40)
    assert pair.run(25, None) == {None}
    assert pair.run(1, 900) == {None}
    assert pair.run(2, 40) == {40}


def test_an_idle_pair_probes_every_five_seconds():
    pair = Pair()
    pair.run(3, 40)
    for _ in range(100):
        assert pair.run(1, 40, is_idle=True) == {40}
    assert pair.probes == 3 + 20


def test_a_peer_that_runs_an_older_version_is_sent_no_round_trip_probe():
    pair = Pair()
    pair.ends[0].link.level = SITES_LEVEL - 1
    assert pair.run(10, 40) == {None}
    assert pair.probes == 0


def test_every_replica_knows_the_round_trips_between_all_running_replicas():
    ensemble = ServedEnsemble.led(5, sleeps=True)

    def assert_known(running):
        for number in running:
            between = ensemble[number].replica.round_trips.between
            pairs = {pair for pair in permutations(range(1, 6), 2) if between(*pair) is not None}
            assert pairs == set(permutations(running, 2))

    ensemble.run(10_000)
    assert_known([1, 2, 3, 4, 5])
    ensemble.stop(2)
    ensemble.pause(4)
    ensemble.run(WINDOW_MS + 7000)
    assert_known([1, 3, 5])
