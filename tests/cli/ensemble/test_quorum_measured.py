"""The sites and delays that the quorum planner derives from the replicas' status reports."""

import click
import pytest

from coord.cli.ensemble.quorum_measured import layout_of
from tests.status.rows import reports

LEADER = {
    "server_state": "leader",
    "coord_replica": "4",
    "coord_ensemble": "a1",
    "coord_voters": "1 4 7",
    "coord_quorums": "majority",
    "avg_fsynctime": "2.0",
}
TRIPS = {
    "coord_round_trip_ms_1_4": "1",
    "coord_round_trip_ms_1_7": "40",
    "coord_round_trip_ms_4_7": "42",
    "coord_round_trip_ms_4_9": "90",
}


def test_measured_delays_are_half_a_round_trip_between_voters_and_the_flush_time_locally():
    layout = layout_of(reports([LEADER | TRIPS])).completed()
    assert layout.delays.ms == ((2, 0.5, 20), (0.5, 2, 21), (20, 21, 2))
    assert layout.site_of == {1: "A", 4: "A", 7: "B"}
    assert layout.is_inferred
    assert layout.leader == 4


@pytest.mark.parametrize(("flushes", "disk_ms"), [("10", 1), ("1000", 12)])
def test_the_planner_uses_the_mean_flush_time_only_after_many_flushes(flushes, disk_ms):
    disk = {"cnt_fsynctime": flushes, "min_fsynctime": "1", "avg_fsynctime": "12.0"}
    assert layout_of(reports([LEADER | TRIPS | disk])).delays.ms[0][0] == disk_ms


def test_the_layout_keeps_named_sites_and_warns_if_round_trips_are_not_measured(capsys):
    layout = layout_of(
        reports([LEADER | {"coord_site_1": "fra", "coord_site_4": "ams"}])
    ).completed()
    assert layout.site_of == {1: "fra", 4: "ams", 7: "unnamed-7"}
    assert layout.delays is None
    assert "between replicas 1 and 4 is not known" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("rows", "complaint"),
    [
        ([{"address": "a:1", "fault": "refused"}], "no replica of a founded"),
        ([LEADER, LEADER | {"coord_ensemble": "b2"}], "different ensembles"),
    ],
)
def test_measuring_fails_if_no_replica_answers_or_replicas_are_of_different_ensembles(
    rows, complaint
):
    with pytest.raises(click.ClickException, match=complaint):
        layout_of(reports(rows))
