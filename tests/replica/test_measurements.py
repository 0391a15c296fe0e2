"""A replica's statistics: latency histograms, the time without a leader, and recent digests."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.core.replica.measurements import BOUNDS_MS, Latency, Measurements


@given(st.lists(st.integers(0, 100_000)))
def test_a_histogram_loses_no_write_and_understates_no_duration(took):
    latency = Latency()
    for each in took:
        latency.add(each)
    found = latency.durations()
    assert (found.count, found.sum_ms) == (len(took), sum(took))
    assert (found.least_ms, found.greatest_ms) == (min(took, default=0), max(took, default=0))
    for place, bound_ms in enumerate(BOUNDS_MS, 1):
        # Durations are truncated to whole ms, so a value of 5 may have been nearly 6.
        assert sum(found.counts[:place]) == sum(each < bound_ms for each in took)


def test_the_time_without_a_leader_is_measured_until_there_is_one():
    vitals = Measurements()
    vitals.led_by(1, 1000)
    vitals.led_by(0, 5000)
    vitals.led_by(2, 5700)
    vitals.led_by(3, 9000)
    assert (vitals.elections.count, vitals.elections.sum_ms) == (3, pytest.approx(700))


def test_a_restart_empties_the_recent_durations_and_loses_none():
    latency = Latency()
    for count in (1, 2, 3):
        latency.add(1)
        latency.add(1000)
        assert (latency.recent().count, latency.durations().count) == (2, 2 * count)
        latency.restart()


def test_a_digest_is_kept_when_an_entry_passes_a_multiple_of_128_operations(served):
    measurements = Measurements()
    for zxid in (200, 255, 256, 383, 700):
        served.machine._tree.zxid = zxid
        measurements.applied(served.machine)
    assert [zxid for zxid, _digest in measurements.digests] == [256, 700]
