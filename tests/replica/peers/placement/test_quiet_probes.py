"""How long a leader pauses writes, so that it can probe its idle links for packet loss."""

import pytest

from coord.replica.messages import ProbeReply
from coord.replica.peers.links import Link, Links
from coord.replica.peers.placement.quiet_probes import QuietProbes
from coord.replica.peers.placement.round_trips import RETRANSMISSION_MS
from tests.replica.peers.greetings import FakeTransport, known

PEER = 2
ROUND_TRIP_MS = 40


@pytest.mark.parametrize(
    ("late", "quiet_rounds", "shows_loss"),
    [((), 6, False), ((0, 7), 6, False), ((6,), 20, False), ((6, 15), 15, True), ((1, 3), 3, True)],
)
def test_a_pause_ends_after_six_quiet_rounds_unless_one_was_late(late, quiet_rounds, shows_loss):
    """A round is one probe and its reply; a late reply suggests a lost packet.

    Round 0 travels behind the last writes, so it does not count as quiet.
    """
    transport = FakeTransport()
    links = Links(known(1), pytest.fail)
    links.ready[PEER] = Link(transport, PEER)
    probes = QuietProbes(links, busy_ms=lambda: 0, pause_ms=2000, second_ms=1000)
    now_ms = 1
    probes.start([PEER], now_ms)
    probes.seek_loss(PEER, ROUND_TRIP_MS)

    for number in range(1 + quiet_rounds):
        assert probes.take_result(now_ms) is None
        now_ms += ROUND_TRIP_MS + RETRANSMISSION_MS * (number in late)
        reply = ProbeReply(transport.sent[-1].sent_ms, 0, False, ())
        probes.answered(PEER, reply, now_ms)

    assert transport.sent[-1].pause_ms == 1
    assert probes.take_result(now_ms) == {PEER: ROUND_TRIP_MS}
    assert (probes.lossy_until_ms > now_ms) == shows_loss
