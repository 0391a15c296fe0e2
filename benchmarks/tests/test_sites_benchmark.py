"""`benchmarks sites` delays packets between sites, and detects a client at a far server."""

import socket
import time

import pytest

from benchmarks.sites.clients import LOCK, SYNC_READ, WRITE
from benchmarks.sites.deployment import BY_HAND, Measurement
from benchmarks.sites.layout import ip_of
from benchmarks.sites.network import delayed_network, namespaces_missing
from benchmarks.sites.targets import against_hand_placed, against_writes
from tests.support.processes import PATIENCE_S


def test_the_tcp_handshake_takes_a_round_trip_between_the_sites():
    if reason := namespaces_missing():
        pytest.skip(reason)
    with delayed_network() as network:
        with network.at("C"):
            listener = socket.create_server((ip_of("C"), 0))
        with listener:
            for site, round_trip_s in {"A": 0.08, "B": 0.1}.items():
                begun = time.monotonic()
                with network.at(site), socket.create_connection(listener.getsockname(), PATIENCE_S):
                    assert time.monotonic() - begun >= round_trip_s


def test_one_client_left_at_a_far_server_fails_the_latency_target():
    def locks(*in_a):
        return Measurement(1, {LOCK: {"A": list(in_a), "B": [90.0]}})

    measured = {"kill": locks(9, 9, 9), "outage": locks(4, 4, 172), BY_HAND: locks(4, 4, 4)}
    assert list(against_hand_placed(measured)) == [
        "after the outage, a lock in A took 60.0 ms; the hand-placed time allows 9.8 ms"
    ]


def test_a_sync_read_that_takes_two_round_trips_fails_its_target():
    def misses(read_ms):
        measurement = Measurement(1, {WRITE: {"B": [47.0]}, SYNC_READ: {"B": [read_ms]}})
        return list(against_writes({BY_HAND: measurement}))

    assert misses(51.0) == []
    assert misses(85.0) == ["a sync read in B took 1.81 times as long as a write"]
