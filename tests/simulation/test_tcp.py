"""The simulated TCP: bandwidth, loss, full sockets, cuts, offline machines and handshakes."""

import random
import statistics
from collections import Counter

import pytest
import trio

from coord.core.virtual.timeline import Timeline
from tests.simulation.clock import MS
from tests.simulation.flavours import SECOND, TimelineClock
from tests.simulation.tcp import (
    CLIENT_HELLO_BYTES,
    SEGMENT_BYTES,
    SERVER_HELLO_BYTES,
    TCP_NOTSENT_LOWAT,
    TCP_USER_TIMEOUT,
    Line,
    Machine,
    Socket,
    TcpNetwork,
)

pytestmark = pytest.mark.short


class TwoSites:
    """Two machines with a connection between them."""

    def __init__(self, delay_ms: int, mbit: int = 1000, loss: float = 0.0, seed: int = 0) -> None:
        self.timeline = Timeline(SECOND)
        lines = {way: Line(delay_ms * MS, mbit, loss) for way in (("A", "B"), ("B", "A"))}
        self.tcp = TcpNetwork(TimelineClock(self.timeline), lines, random.Random(seed), Counter())
        self.a = Machine("a", "A")
        self.b = Machine("b", "B")
        self.here, self.there = self.tcp.pair(self.a, self.b)

    def seconds_until_received(self, size: int) -> float:
        assert self.timeline.run(60 * SECOND, lambda: len(self.there.received) >= size)
        return self.timeline.now / SECOND

    def wait(self, seconds: float) -> None:
        self.timeline.run(int(seconds * SECOND), lambda: False)


def test_a_large_frame_arrives_in_pieces_at_the_bandwidth_and_delays_what_follows():
    sites = TwoSites(delay_ms=1, mbit=8)
    frame = random.Random(0).randbytes(1_000_000)
    sites.here.send_all(frame)
    sites.here.send_all(b"heartbeat")
    sites.wait(0.5)
    assert 300_000 < len(sites.there.received) <= 500_000
    assert 1 < sites.seconds_until_received(len(frame) + 9) < 1.3
    assert sites.there.take() == frame + b"heartbeat"


@pytest.mark.parametrize("delay_ms", [20, 50])
def test_lost_packets_limit_the_throughput_as_the_formula_of_mathis_says(delay_ms):
    def seconds(seed: int) -> float:
        sites = TwoSites(delay_ms, loss=0.01, seed=seed)
        sites.here.send_all(bytes(9_000_000))
        return sites.seconds_until_received(9_000_000)

    bytes_per_s = 1.22 * SEGMENT_BYTES / (2 * delay_ms / 1000) / 0.01**0.5
    median = statistics.median(map(seconds, range(5)))
    assert median == pytest.approx(9_000_000 / bytes_per_s, rel=0.25)


def test_a_full_socket_takes_nothing_and_reports_when_it_has_room():
    sites = TwoSites(delay_ms=20)
    sites.here.options[TCP_NOTSENT_LOWAT] = 128 << 10
    reports = []
    sites.here.on_ready = lambda: reports.append(sites.here.has_room)
    assert sites.here.send(bytes(1 << 20)) < 256 << 10
    with pytest.raises(BlockingIOError):
        sites.here.send(b"x")
    sites.wait(1)
    assert reports == [True]


def test_a_cut_in_one_direction_stops_the_other_soon_and_the_user_timeout_ends_the_socket():
    sites = TwoSites(delay_ms=20)
    sites.here.options[TCP_USER_TIMEOUT] = 10_000
    sites.tcp.cut([sites.b], [sites.a])
    for data in b"soon", b"late":
        sites.here.send_all(data)
        sites.there.send_all(data)
        sites.wait(4)
    assert (sites.here.take(), sites.there.take()) == (b"", b"soon")
    assert not sites.here.has_ended
    sites.wait(3)
    assert sites.here.has_ended


def test_a_stream_goes_on_at_the_first_retransmission_after_its_machine_was_offline():
    sites = TwoSites(delay_ms=1)
    sites.a.offline_until = 2 * SECOND
    for data in b"first", b"second":
        sites.here.send_all(data)
        sites.wait(0.5)
    assert sites.seconds_until_received(11) == pytest.approx(0.2 + 0.4 + 0.8 + 1.6, abs=0.05)


def test_a_connection_takes_one_round_trip_to_open_and_tls_another():
    sites = TwoSites(delay_ms=50)

    def accept(sock: Socket) -> None:
        sock.on_ready = lambda: (
            sock.take(CLIENT_HELLO_BYTES) and sock.send(bytes(SERVER_HELLO_BYTES))
        )

    async def dial() -> None:
        with trio.fail_after(1):
            sock = await sites.tcp.connect(sites.a, sites.b, 1)
            assert trio.current_time() == pytest.approx(0.1, abs=0.001)
            await sites.tcp.shake_hands(sock)
            assert trio.current_time() == pytest.approx(0.2, abs=0.001)

    sites.b.ports[1] = accept
    trio.run(dial, clock=sites.tcp.clock)
