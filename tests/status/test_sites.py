"""Status, the metrics and the console show sites and round trips."""

import pytest

from coord.core.status.diagnosis import WELL, diagnose
from coord.core.status.metrics import metrics
from coord.core.status.sites import layout, leader_notes, loss_verdicts, round_trips_of, sites_of
from coord.core.status.status import Status
from tests.console.ensemble_view import shown_at
from tests.replica.ensemble import ServedEnsemble
from tests.status.rows import replica, reports
from tests.support.pages import ROOT

SITES = {"site_1": "fra", "site_2": "fra", "site_3": "ams", "leader_sites": "fra"}


def rows_with(*round_trips_ms, **more):
    for pair, ms in zip(("1_2", "1_3", "2_3"), round_trips_ms, strict=False):
        more[f"round_trip_ms_{pair}"] = str(ms)
    more |= {"epoch": "1", "leader": "1"}
    return [replica(1, "leader", **more), replica(2, **more), replica(3, **more)]


def test_the_site_status_output_matches_the_example_in_the_manual():
    rows = rows_with(1, 40, 40, **SITES)
    lines = "\n".join([*layout(reports(rows)), *loss_verdicts(reports(rows))])
    assert f"```text\n{lines}\n```" in (ROOT / "docs/operating/monitoring.md").read_text()


def test_short_round_trips_are_summarized_in_one_line():
    assert list(layout(reports(rows_with(0, 2, 1)))) == [
        "round trips between replicas: at most 2 ms"
    ]


def test_round_trips_are_listed_instead_of_summarized_while_a_voter_is_unmeasured():
    rows = [row | {"coord_round_trip_ms_1_2": "2"} for row in rows_with()]
    assert list(layout(reports(rows))) == ["round trips from replica 1: 2 ms to 2"]


@pytest.mark.parametrize("rows", [rows_with(), [{"address": "c1:2181", "fault": "refused"}]])
def test_status_prints_no_site_lines_without_sites_or_round_trips(rows):
    assert [
        *layout(reports(rows)),
        *loss_verdicts(reports(rows)),
        *leader_notes(reports(rows)),
    ] == []


def test_the_site_failure_analysis_warns_when_a_voter_is_already_missing():
    assert "a voter is missing" in loss_verdicts(reports(rows_with(counting="1 3", **SITES)))[-1]


def test_sites_and_round_trips_from_another_ensemble_are_ignored():
    ours = rows_with(7, ensemble="1", commit_index="9")[1]
    rows = [ours, rows_with(1, 2, 3, ensemble="2", **SITES)[0]]
    assert round_trips_of(reports(rows)) == {(1, 2): 7, (2, 1): 7}
    assert sites_of(reports(rows)) == {}


def test_a_leader_with_slow_links_is_reported_without_changing_the_exit_status():
    rows = rows_with(400, 410, 1)
    (note,) = leader_notes(reports(rows))
    assert "replica 1 reaches a replication quorum in 400 ms, and replica 2 in 1 ms" in note
    assert diagnose(reports(rows)).exit_status == WELL


@pytest.mark.parametrize("round_trips_ms", [(1, 400, 400), (40, 40, 1), (190, 190, 100), (400,)])
def test_a_distant_follower_or_small_latency_gap_causes_no_slow_leader_note(round_trips_ms):
    assert list(leader_notes(reports(rows_with(*round_trips_ms)))) == []


class InSites(ServedEnsemble):
    settings = ServedEnsemble.settings.with_site(1, "fra").with_site(2, "ams").with_site(3, "lon")


def test_metrics_and_console_show_sites_and_round_trips():
    ensemble = InSites.led(3)
    ensemble.run(8000)
    page = metrics(Status(ensemble[2].replica))
    assert 'coord_site_info{site="ams"} 1' in page
    assert [n for n in (1, 2, 3) if f'coord_peer_round_trip_seconds{{peer="{n}"}}' in page] == [
        1,
        3,
    ]
    shown = shown_at(ensemble, 2, {})["sites"]
    assert shown["site_of"] == {"1": "fra", "2": "ams", "3": "lon"}
    assert len(shown["round_trips_ms"]) == 6
    assert "writes go on" in shown["site_loss"][0]


def test_a_leader_that_an_operator_chose_is_reported():
    (note,) = leader_notes(reports(rows_with(leader_pinned="1")))
    assert note.startswith("automatic hand-overs are suspended while replica 1 leads")


def test_no_site_is_said_to_be_dispensable_while_no_replica_leads():
    rows = [row | {"coord_serving": "0"} for row in rows_with(**SITES)]
    assert loss_verdicts(reports(rows)) == ["writes have stopped already, because no replica leads"]
