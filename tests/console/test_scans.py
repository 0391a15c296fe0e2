"""The console scans ephemeral znodes in small steps, up to a limit, and caches the result."""

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest
from coord.core.console import scans
from coord.core.console.scans import ReusedScan, scan
from tests.console.queues import WRITER, QueueStage
from tests.console.steps import ended
from tests.console.visitors import BOBS, Visitor


@pytest.fixture(scope="module")
def stage():
    stage = QueueStage()
    for number in range(9):
        stage.create(f"/{number}", flags=1)
    return stage


def test_no_step_reads_more_than_its_share_of_a_large_session(stage, monkeypatch):
    monkeypatch.setattr(scans, "NAMES_AT_ONCE", 4)
    seen = []
    steps = scan(stage.ensemble[1].replica, lambda _session, paths: seen.extend(paths))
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


@pytest.mark.parametrize(("view", "count"), [("sessions", "ephemerals"), ("locks", "holders")])
def test_viewers_of_a_large_ensemble_share_an_answer_for_one_poll(monkeypatch, view, count):
    monkeypatch.setattr(scans, "SHARED_FROM", 1)
    stage = QueueStage()
    assert stage.visitor.told(view)[count] == 0
    stage.join()
    assert stage.visitor.told(view)[count] == 0
    stage.wait(2)
    assert stage.visitor.told(view)[count] == 1


def test_viewers_with_other_rights_share_no_answer(monkeypatch):
    monkeypatch.setattr(scans, "SHARED_FROM", 1)
    stage = QueueStage()
    stage.client.send(OpCode.CREATE, CreateRequest(f"/q/{WRITER}", b"private", BOBS, 3))
    stage.ensemble.run(20)
    bob = Visitor(stage.visitor.console, b"digest bob:secret")
    assert ["private" in str(each.told("locks")) for each in (bob, stage.visitor)] == [True, False]


def test_a_long_queue_is_read_again_once_it_has_changed(monkeypatch):
    monkeypatch.setattr(scans, "SHARED_FROM", 1)
    monkeypatch.setattr("coord.core.console.lock_counts.LONG_QUEUE", 1)
    stage = QueueStage()
    first, second = stage.join(), stage.join()
    assert stage.queue()["contenders"][0]["path"] == first
    stage.leave(first)
    (holder,) = stage.visitor.told("locks", text="/q")["queues"][0]["contenders"]
    assert (holder["path"], holder["holds"]) == (second, True)
