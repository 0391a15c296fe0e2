"""The drill detects alerts and `coord status` findings that are missing, false or harmful."""

import shutil

import pytest

from benchmarks.drill.prometheus import evaluated
from benchmarks.drill.signals import (
    HUNG_DISK,
    LOSSY,
    SLOW_DISK,
    STARVED,
    UNUSED_HUNG_DISK,
    Alert,
    Signals,
    Truth,
    misleading,
    missing,
)

ONE_HANGS = Truth({(2, HUNG_DISK)})
WRITES_STOP = ONE_HANGS._replace(stops_writes=True)
HANGS = Alert(HUNG_DISK.alert, {2}, summary="do not restart it")
STALL = Alert("CoordCommitsStall", set(), is_critical=True)
FINDING = "the disk hangs at replica 2"

needs_promtool = pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is missing")


@pytest.mark.parametrize(
    "signals",
    [
        Signals(ONE_HANGS, [HANGS, Alert("CoordWarning", {2})], FINDING),
        Signals(WRITES_STOP, [HANGS, STALL], f"writes stop. {FINDING}"),
        Signals(Truth({(1, UNUSED_HUNG_DISK), (2, UNUSED_HUNG_DISK)}), [HANGS], FINDING),
        Signals(Truth({(2, LOSSY)}), [Alert(LOSSY.alert, {1, 2})], "packets are lost between 1, 2"),
    ],
)
def test_true_signals_pass(signals):
    assert [*missing(signals), *misleading(signals)] == []


@pytest.mark.parametrize(
    ("signals", "lack"),
    [
        (Signals(ONE_HANGS, [HANGS._replace(replicas={1})], FINDING), "does not name replica 2"),
        (Signals(ONE_HANGS, [HANGS], "the disk hangs at replica 1"), "says nothing like"),
        (Signals(WRITES_STOP, [HANGS], f"writes stop. {FINDING}"), "no alert is critical"),
        (Signals(WRITES_STOP, [HANGS, STALL], FINDING), "does not say so"),
    ],
)
def test_the_sick_replica_and_a_stop_of_writes_must_be_reported(signals, lack):
    (found,) = missing(signals)
    assert lack in found


@pytest.mark.parametrize(
    ("truth", "alert", "flaw"),
    [
        (Truth(), Alert("CoordWarning", {1}), "healthy"),
        (ONE_HANGS, STALL, "although writes go on"),
        (ONE_HANGS, HANGS._replace(summary="writes stop"), "although writes go on"),
        (WRITES_STOP, HANGS._replace(summary="one failure less is survived"), "reassures"),
        (ONE_HANGS, HANGS._replace(replicas={1}), "blames"),
        (Truth({(2, STARVED)}), Alert(SLOW_DISK.alert, {2}), "blames"),
        (ONE_HANGS, HANGS._replace(summary="restart it"), "harmful"),
        (ONE_HANGS, HANGS._replace(summary="run `coord leader move`"), "harmful"),
    ],
)
def test_an_alert_must_be_true_and_harmless(truth, alert, flaw):
    (found,) = misleading(Signals(truth, [alert], ""))
    assert flaw in found


@pytest.mark.parametrize(
    ("truth", "status", "flaw"),
    [
        (ONE_HANGS, "writes stop", "although writes go on"),
        (ONE_HANGS, "the disk hangs at replicas 2 and 3", "blames"),
        (WRITES_STOP, "writes and reads work", "reassures"),
    ],
)
def test_the_status_must_be_true(truth, status, flaw):
    (found,) = misleading(Signals(truth, [], status))
    assert flaw in found


def test_a_busy_machine_excuses_only_slowness():
    signals = Signals(Truth(), [Alert(STARVED.alert, {1}), HANGS], "")
    (found,) = misleading(signals, is_machine_busy=True)
    assert found.startswith(HANGS.name)


@needs_promtool
@pytest.mark.parametrize(
    ("metric", "values", "fired"),
    [
        ("coord_disk_hangs", [1, 1, 1], [("CoordDiskHangs", {2}, False)]),
        ("coord_disk_hangs", [1, 0, 1], []),
        ("coord_commits_stall", [1, 1, 1], [("CoordCommitsStall", set(), True)]),
        ("coord_leaderless_seconds_count", [7, 8, 9], [("CoordElections", {2}, False)]),
        ("coord_leaderless_seconds_count", [9, 9, 9], []),
    ],
)
def test_gauges_repeat_and_counters_keep_their_rate(tmp_path, metric, values, fired):
    scrapes = [{f'{metric}{{job="coord",instance="2"}}': value} for value in values]
    assert [alert[:3] for alert in evaluated([scrapes], tmp_path)] == fired
