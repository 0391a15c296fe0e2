"""How long a leader pauses writes, so that it can probe its idle links for packet loss."""

import pytest

from coord.core.replica.messages import ProbeReply
from coord.core.replica.peers.links import Link, Links
from coord.core.replica.peers.placement.quiet_probes import QuietProbes
from coord.core.replica.peers.placement.round_trips import RETRANSMISSION_MS
from tests.replica.peers.greetings import FakeTransport, known

PEER = 2
ROUND_TRIP_MS = 40


@pytest.mark.parametrize(
    ("is_counted", "is_late", "known_ms"),
    [
        pytest.param(False, True, ROUND_TRIP_MS, id="the reply is late"),
        pytest.param(True, False, ROUND_TRIP_MS, id="the kernel repairs the loss at once"),
        pytest.param(True, True, ROUND_TRIP_MS, id="both signs are one loss"),
        pytest.param(True, True, None, id="the link is new"),
    ],
)
@pytest.mark.parametrize(
    ("lossy", "quiet_rounds", "shows_loss"),
    [((), 6, False), ((0, 7), 6, False), ((6,), 20, False), ((6, 15), 15, True), ((1, 3), 3, True)],
)
def test_a_pause_ends_after_six_quiet_rounds_unless_one_has_lost_a_packet(
    is_counted, is_late, known_ms, lossy, quiet_rounds, shows_loss
):
    """A round is one probe and its reply.

    Round 0 travels behind the last writes, so it does not count as quiet.
    """
    transport = FakeTransport()
    links = Links(known(1), pytest.fail)
    links.ready[PEER] = Link(transport, PEER)
    lost = 500  # under the load before the pause
    links.ready[PEER].count_packets = lambda: (10_000, lost)
    probes = QuietProbes(links, busy_ms=lambda: 0, pause_ms=2000, second_ms=1000)
    now_ms = 1
    probes.start([PEER], now_ms)
    probes.seek_loss(PEER, known_ms)

    for number in range(1 + quiet_rounds):
        assert probes.take_result(now_ms) is None
        lost += is_counted and number in lossy
        now_ms += ROUND_TRIP_MS + RETRANSMISSION_MS * (is_late and number in lossy)
        reply = ProbeReply(transport.sent[-1].sent_ms, 0, False, ())
        probes.answered(PEER, reply, now_ms)

    assert transport.sent[-1].pause_ms == 1
    assert probes.take_result(now_ms) == {PEER: ROUND_TRIP_MS}
    assert (probes.lossy_until_ms > now_ms) == shows_loss
