"""A link counts as faulty or clean only on enough evidence of packet loss, or of its absence."""

import random

import pytest

from coord.core.replica.peers.placement.loss_evidence import RECENT_MS, Finding, LossEvidence


def surveyed():
    evidence = LossEvidence()
    evidence.survey(is_on=True)
    return evidence


@pytest.mark.parametrize(
    ("loss", "least", "most"), [(0, 0.99, 1), (0.01, 0.9, 1), (0.03, 0, 0.1), (0.05, 0, 0.005)]
)
def test_a_clean_link_loses_far_less_than_a_faulty_one(loss, least, most):
    rng = random.Random(0)
    evidence = surveyed()
    findings = []
    for now_ms in range(50_000):
        evidence.add(1, int(rng.random() < loss), now_ms)
        findings.append(evidence.finding(now_ms))
    assert least <= findings.count(Finding.CLEAN) / len(findings) <= most


def test_packets_from_before_the_survey_do_not_make_a_link_clean():
    evidence = surveyed()
    evidence.add(1000, 0, 0)
    assert evidence.finding(0) is Finding.CLEAN
    evidence.survey(is_on=False)
    evidence.add(1000, 0, 0)
    evidence.survey(is_on=True)
    assert evidence.finding(0) is None


def test_an_idle_link_stays_faulty_only_while_it_keeps_losing_packets():
    evidence = LossEvidence()
    for _ in range(10):
        evidence.add(6, 1, 0)
    assert evidence.finding(RECENT_MS - 1) is Finding.FAULTY
    assert evidence.finding(RECENT_MS) is None
