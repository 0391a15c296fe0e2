"""The console scans ephemeral znodes in small steps, up to a limit, and caches the result."""

import pytest

from coord.console import scans
from coord.console.scans import ReusedScan, scan
from coord.status.status import Status
from tests.console.queues import QueueStage
from tests.console.steps import ended


@pytest.fixture(scope="module")
def stage():
    stage = QueueStage()
    for number in range(9):
        stage.create(f"/{number}", flags=1)
    return stage


def test_no_step_reads_more_than_its_share_of_a_large_session(stage, monkeypatch):
    monkeypatch.setattr(scans, "NAMES_AT_ONCE", 4)
    seen = []
    steps = scan(Status(stage.ensemble[1].replica), lambda _session, paths: seen.extend(paths))
    assert [len(seen) for _ in steps] == [4, 8, 9]


@pytest.mark.parametrize("view", ["locks", "readers", "sessions"])
def test_a_page_says_when_its_scan_was_cut_off(stage, monkeypatch, view):
    monkeypatch.setattr(scans, "NAMES_AT_ONCE", 4)
    assert not stage.visitor.told(view)["is_cut_off"]
    monkeypatch.setattr(scans, "SCANNED_MAX", 8)
    assert stage.visitor.told(view)["is_cut_off"]


def test_a_result_is_reused_for_four_times_as_long_as_its_scan_took():
    now_ms = [0]

    def scanning(result):
        now_ms[0] += 100
        yield
        return result

    reused = ReusedScan(lambda: now_ms[0])
    assert ended(reused.result(scanning("first"))) == "first"
    now_ms[0] += 399
    assert ended(reused.result(scanning("second"))) == "first"
    now_ms[0] += 1
    assert ended(reused.result(scanning("third"))) == "third"
