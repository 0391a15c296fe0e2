"""A link is lossy above about 5% loss, whether it carries many packets or few."""

import random

import pytest

from coord.core.replica.peers.placement.packet_loss import SCORE_MAX, Loss, LossMeter


def share_of_time_lossy(loss, packets_per_reading):
    rng = random.Random(0)
    meter = LossMeter()
    verdicts = []
    for _ in range(20_000 // packets_per_reading):
        meter.add(packets_per_reading, sum(rng.random() < loss for _ in range(packets_per_reading)))
        verdicts.append(meter.loss is Loss.LOSSY)
    return sum(verdicts) / len(verdicts)


@pytest.mark.parametrize("packets_per_reading", [1, 10, 200])
@pytest.mark.parametrize(
    ("loss", "least", "most"),
    [(0, 0, 0), (0.01, 0, 0.02), (0.03, 0, 0.3), (0.08, 0.9, 1), (0.15, 0.98, 1)],
)
def test_the_verdict_changes_at_about_five_percent(loss, least, most, packets_per_reading):
    assert least <= share_of_time_lossy(loss, packets_per_reading) <= most


@pytest.mark.parametrize(("sent", "lost"), [(1, 1), (9, 8), (1000, 300)])
def test_one_lost_packet_or_one_burst_of_losses_is_only_a_doubt(sent, lost):
    meter = LossMeter()
    meter.add(sent, lost)
    assert meter.loss is Loss.DOUBTFUL


def test_only_delivered_packets_clear_a_lossy_link():
    meter = LossMeter()
    for _ in range(1000):
        meter.add(6, 1)
    for _ in range(1000):
        meter.add(0, 0)
    assert meter.loss is Loss.LOSSY
    meter.add(SCORE_MAX, 0)
    assert meter.loss is Loss.NONE
