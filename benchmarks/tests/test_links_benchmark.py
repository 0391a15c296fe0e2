"""`benchmarks links` spoils real packets as it says, and judges its figures by their targets."""

import socket
import time
from contextlib import ExitStack

import pytest

from benchmarks.links import targets
from benchmarks.links.programs import Record
from benchmarks.links.situations import ELECTIONS, LOST, LOST_IN_C, median_pause
from benchmarks.sites.layout import ip_of
from benchmarks.sites.network import delayed_network, namespaces_missing
from benchmarks.sites.router import QUEUE_S, Link
from tests.support.processes import PATIENCE_S


@pytest.fixture
def network():
    if reason := namespaces_missing():
        pytest.skip(reason)
    with delayed_network() as made:
        yield made


@pytest.fixture
def endpoints(network):
    """A UDP socket in each site."""
    with ExitStack() as stack:
        sockets = {}
        for site in "ABC":
            with network.at(site):
                sockets[site] = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            sockets[site].bind((ip_of(site), 0))
            sockets[site].settimeout(PATIENCE_S)
        yield sockets


def test_a_cut_drops_the_packets_of_one_pair_of_sites(network, endpoints):
    a, b, c = endpoints.values()
    network.set_link("A", "B", loss=1)
    for source, target in ((a, b), (b, a)):
        source.sendto(b"cut", target.getsockname())
        source.sendto(b"beside the cut", c.getsockname())
        assert c.recv(100) == b"beside the cut"
    network.set_link("A", "B")
    for source, target in ((a, b), (b, a)):
        source.sendto(b"healed", target.getsockname())
        assert target.recv(100) == b"healed"


def test_a_slow_link_takes_the_time_that_its_bandwidth_needs(network, endpoints):
    network.set_link("A", "B", mbit=0.04)
    begun = time.monotonic()
    endpoints["A"].sendto(bytes(1000), endpoints["B"].getsockname())
    assert len(endpoints["B"].recv(2000)) == 1000
    assert time.monotonic() - begun >= 0.2


def test_both_ends_of_a_connection_use_cubic(network):
    network.use_cubic()
    with network.at(3):
        listener = socket.create_server((ip_of(3), 0))
    with (
        listener,
        network.at("A"),
        socket.create_connection(listener.getsockname()) as dialed,
        listener.accept()[0] as accepted,
    ):
        for end in (dialed, accepted):
            name = end.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16)
            assert name.rstrip(b"\0") == b"cubic"


def test_a_link_loses_its_share_of_packets():
    link = Link()
    link.loss = 0.01
    link._random.seed(0)
    assert sum(link.send(1500, 0) is None for _ in range(100_000)) == pytest.approx(1000, rel=0.1)


def test_a_full_link_drops_what_its_queue_cannot_hold():
    link = Link()
    link.bytes_per_s = 1e6
    sent = [at for _ in range(1000) if (at := link.send(1000, 0)) is not None]
    assert len(sent) == pytest.approx(QUEUE_S * 1000, abs=2)


def test_a_pause_counts_in_full_for_the_period_in_which_it_begins():
    record = Record(acknowledged=[[0, 11, 12, 24, 25], [9, 12, 15, 18, 21, 24]])
    assert record.longest_pause_s(10, 20, now=26) == 12
    assert record.longest_pause_s(20, 26, now=26) == 4


def test_a_writer_that_never_writes_again_pauses_until_now():
    assert Record(acknowledged=[[9], [11, 39]]).longest_pause_s(10, 40, now=40) == 30


def test_only_coord_in_a_and_b_is_judged_and_only_against_a_baseline_that_has_run():
    theirs = {ELECTIONS: 1, LOST: 1, LOST_IN_C: 0} | {median_pause(site): 2.0 for site in "ABC"}
    ours = theirs | {ELECTIONS: 0, LOST_IN_C: 4, median_pause("B"): 2.5, median_pause("C"): 9.0}
    assert list(targets.misses("loss", {"majority": ours, "zookeeper": theirs})) == [
        "Missed with majority in `loss`: median pause of writes in B, s: 2.50,"
        " but the limit is 2.40."
    ]
    assert list(targets.misses("loss", {"majority": ours})) == []
    assert len(list(targets.unjudged("loss", {"majority": ours}))) == 3
