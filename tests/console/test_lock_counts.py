"""How the console counts holders and waiters, and how it orders and filters their queues."""

import pytest

from tests.console.queues import READER, UUID, WRITER, QueueStage


@pytest.fixture
def stage():
    return QueueStage()


def test_all_queues_are_counted_and_the_most_contended_are_described_first(stage, monkeypatch):
    monkeypatch.setattr("coord.core.console.locks.QUEUES_MAX", 3)
    monkeypatch.setattr("coord.core.console.locks.NAMES_AT_ONCE", 2)
    queues = {"a": [WRITER], "b": [READER] * 2, "c": [WRITER], "e": [f"{UUID}-latch-"]}
    for name, joined in (queues | {"y": [WRITER] * 2, "z": [READER, WRITER, READER]}).items():
        stage.create(f"/q/{name}")
        for each in joined:
            stage.join(each, f"/q/{name}")
    told = stage.visitor.told("locks")
    assert [each["path"] for each in told["queues"]] == ["/q/z", "/q/y", "/q/e"]
    assert [told[key] for key in ("holders", "waiting", "contended", "more")] == [7, 3, 2, 3]
    assert told["kinds"] == {"election": 1, "lease": 0, "semaphore": 0, "lock": 5, "failover": 0}
    rest = stage.visitor.told("locks", after=told["page"]["next"])
    assert [each["path"] for each in rest["queues"]] == ["/q/a", "/q/b", "/q/c"]


def test_a_filter_selects_by_path_and_kind_and_leaves_the_sums_alone(stage):
    for parent, name in (("/Übung", WRITER), ("/übung-2", f"{UUID}-latch-"), ("/other", WRITER)):
        stage.join(name, stage.create(parent))

    def found(**query):
        told = stage.visitor.told("locks", **query)
        return told["holders"], [each["path"] for each in told["queues"]]

    assert found(text="üB") == (3, ["/übung-2", "/Übung"])
    assert found(text="üB", kind="lock") == (3, ["/Übung"])
    assert found(text=" /übung/ ") == found(text="/übung//") == (3, ["/Übung"])
    assert found(text="nothing") == (3, [])
    assert stage.visitor.get("locks", kind="mutex")[0] == 400


def on_all_pages(stage):
    """Return the path of each contender of the lock or semaphore at /q, and whether it holds."""
    shown, after = [], ""
    while after is not None:
        (queue,) = stage.visitor.told("locks", **{"after:/q": after})["queues"]
        shown += [(each["path"], each["holds"]) for each in queue["contenders"]]
        after = queue["page"]["next"]
    assert (queue["holders"], queue["count"]) == (sum(holds for _, holds in shown), len(shown))
    return shown


@pytest.fixture(params=[3, 2000], ids=["long", "short"])
def small_pages(request, monkeypatch):
    monkeypatch.setattr("coord.core.console.contenders.HEAD_NAMES", request.param)
    monkeypatch.setattr("coord.core.console.paging.ROWS_ALONE", 2)


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("readers", [1, 3, 5])
def test_the_pages_of_a_queue_reach_each_contender(stage, readers):
    joined = [stage.join(name) for name in [READER] * readers + [WRITER, READER] * 3]
    assert on_all_pages(stage) == [(path, place < readers) for place, path in enumerate(joined)]


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("permits", [1, 5])
def test_the_pages_of_a_semaphore_reach_each_holder_and_waiter(stage, permits):
    stage.create("/q-__lock__")
    holders = [stage.create(f"/q/{number:032}", flags=1) for number in range(permits)]
    waiters = [stage.join(parent="/q-__lock__") for _ in range(5)]
    assert on_all_pages(stage) == [(path, path in holders) for path in holders + waiters]
