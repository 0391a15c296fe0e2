"""How the console counts holders and waiters, and how it orders and filters their queues."""

import pytest

from tests.console.queues import READER, UUID, WRITER, QueueStage


@pytest.fixture
def stage():
    return QueueStage()


def test_all_queues_are_counted_and_the_most_contended_are_described_first(stage, monkeypatch):
    monkeypatch.setattr("coord.console.locks.QUEUES_MAX", 3)
    monkeypatch.setattr("coord.console.locks.NAMES_AT_ONCE", 2)
    queues = {"a": [WRITER], "b": [READER] * 2, "c": [WRITER], "e": [f"{UUID}-latch-"]}
    for name, joined in (queues | {"y": [WRITER] * 2, "z": [READER, WRITER, READER]}).items():
        stage.create(f"/q/{name}")
        for each in joined:
            stage.join(each, f"/q/{name}")
    told = stage.visitor.told("locks")
    assert [each["path"] for each in told["queues"]] == ["/q/z", "/q/y", "/q/e"]
    assert [told[key] for key in ("holders", "waiting", "contended", "more")] == [7, 3, 2, 3]
    assert told["kinds"] == {"election": 1, "lease": 0, "semaphore": 0, "lock": 5}


def test_a_filter_selects_by_path_and_kind_and_leaves_the_sums_alone(stage):
    for parent, name in (("/Übung", WRITER), ("/übung-2", f"{UUID}-latch-"), ("/other", WRITER)):
        stage.join(name, stage.create(parent))

    def found(**query):
        told = stage.visitor.told("locks", **query)
        return told["holders"], [each["path"] for each in told["queues"]]

    assert found(text="üB") == (3, ["/übung-2", "/Übung"])
    assert found(text="üB", kind="lock") == (3, ["/Übung"])
    assert found(text="nothing") == (3, [])
    assert stage.visitor.get("locks", kind="mutex")[0] == 400


def test_a_long_queue_is_counted_and_its_first_contenders_are_described(stage, monkeypatch):
    monkeypatch.setattr("coord.console.locks.CONTENDERS_MAX", 1)
    for name in (READER, READER, WRITER, WRITER):
        stage.join(name)
    queue = stage.queue()
    assert (queue["holders"], queue["count"]) == (2, 4)
    assert [each["number"] for each in queue["contenders"]] == [0, 2]
