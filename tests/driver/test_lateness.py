"""Which delays of a replica's loop count as time in which the host did not run the process."""

import pytest

from coord.core.replica.measurements import Measurements
from coord.server.driver.lateness import WAIT_MS, Lateness


class Process:
    def __init__(self):
        self.worked_ms = self.faults = self.readings = 0
        self.totals = Measurements()
        self.lateness = Lateness(self.totals, self.usage)

    def usage(self):
        self.readings += 1
        return self.worked_ms, self.faults

    def run_round(self, *, waits_ms=0, works_ms=0, pauses_ms=0, faults=0):
        self.worked_ms += works_ms
        self.faults += faults
        self.lateness.add_round(waits_ms, works_ms + pauses_ms)


@pytest.mark.parametrize(
    ("round_", "late_ms"),
    [
        ({"works_ms": 10, "pauses_ms": 90}, 900),
        ({"works_ms": 500}, 0),
        ({"waits_ms": 400}, 0),
        ({"works_ms": 1, "pauses_ms": 8}, 0),
        ({"pauses_ms": 90, "faults": 50}, 0),
    ],
    ids=["quota", "own work", "idle", "busy host", "cold tree"],
)
def test_only_long_pauses_without_work_or_page_faults_count(round_, late_ms):
    process = Process()
    for _ in range(10):
        process.run_round(**round_)
    assert process.totals.late_ms == late_ms


def test_idle_rounds_cost_no_system_call_and_hardly_dilute_a_pause():
    process = Process()
    for _ in range(5):
        process.run_round(waits_ms=400)
    assert (process.readings, process.totals.observed_ms) == (1, 5 * WAIT_MS)
