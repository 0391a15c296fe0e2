"""When a replica reports that it lacks processor time, or that its disk is slow."""

import pytest

from coord.core.replica.measurements import Measurements
from coord.server.driver.lateness import Lateness
from coord.server.driver.slow_host import WINDOW_MS, SlowHost


class Host:
    def __init__(self, *, leads=False):
        self.leads = leads
        self.now_ms = 0
        self.measured = Measurements()
        self.judge = SlowHost(self.measured)
        self.lines = []

    def after(self, windows, *, late_ms=0, observed_ms=WINDOW_MS, flush_ms=1):
        for _ in range(windows):
            self.now_ms += max(WINDOW_MS, observed_ms)
            self.measured.late_ms += late_ms
            self.measured.observed_ms += observed_ms
            if flush_ms:
                self.measured.log_syncs.add(flush_ms)
            self.lines += self.judge.look(self.now_ms, leads_others=self.leads)
        verdicts = {"starved": self.judge.starvation, "disk": self.judge.slow_disk}
        return [name for name, verdict in verdicts.items() if verdict.is_there]


@pytest.mark.parametrize("leads", [False, True])
def test_lasting_starvation_is_logged_once_even_if_it_wavers(leads):
    host = Host(leads=leads)
    assert host.after(2, late_ms=4500) == []
    for _ in range(3):
        assert host.after(1, late_ms=4500) == ["starved"]
        assert host.after(5, late_ms=2000) == host.after(2) == ["starved"]
    assert host.after(1) == []
    warning, _relief = host.lines
    assert "more processor time" in warning.text
    assert ("coord leader move" in warning.text) == ("pins" in warning.text) == leads


def test_one_long_pause_is_neither_starvation_nor_a_slow_disk():
    host = Host()
    assert host.after(1, late_ms=600_000, observed_ms=600_000, flush_ms=600_000) == []
    assert host.after(2) == []


def test_rare_pauses_do_not_starve_an_idle_replica():
    assert Host().after(10, late_ms=150, observed_ms=250) == []


def test_a_pause_of_a_second_in_every_twenty_does_not_starve_an_idle_replica():
    host = Host()
    lateness = Lateness(host.measured, lambda: (0, 0))
    for _ in range(5):
        lateness.add_round(waited_ms=100, wanted_ms=1000)
        assert host.after(4, observed_ms=250) == []


def test_the_disk_is_not_blamed_for_starvation():
    assert Host().after(10, late_ms=4600, flush_ms=600) == ["starved"]
    assert Host().after(10, late_ms=2600, flush_ms=4000) == ["starved", "disk"]


def test_idle_times_between_the_work_hide_no_starvation():
    host = Host()
    for _ in range(5):
        host.after(1, late_ms=900, observed_ms=1200)
        verdict = host.after(5, observed_ms=250)
    assert (verdict, len(host.lines)) == (["starved"], 1)


def test_a_slow_disk_is_named_despite_rare_writes_until_the_verdict_is_outdated():
    host = Host()
    for _ in range(3):
        assert host.after(4, flush_ms=0) == []
        host.after(1, flush_ms=300)
    assert host.after(11, flush_ms=0) == ["disk"]
    assert host.after(3, flush_ms=0) == []
