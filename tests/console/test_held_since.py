"""Since when a lock is held: when the console knows that exactly, and when it gives bounds."""

import pytest

from coord.core.console import contenders, held_since
from coord.core.console.held_since import HoldDates
from coord.core.operations.machine import StateMachine
from tests.console.queues import READER, UPGRADE, UUID, WRITER, QueueStage
from tests.console.visitors import Visitor, console
from tests.replica.ensemble import ServedEnsemble
from tests.support.episodes import twice


@pytest.fixture
def stage():
    return QueueStage()


def test_a_hold_counts_from_the_release_whoever_comes_and_goes_behind_it(stage, monkeypatch):
    monkeypatch.setattr(held_since, "DEPARTURES_MAX", 2)
    first, impatient = stage.join(), stage.join()
    stage.join()
    stage.wait(2)
    stage.leave(impatient)
    stage.wait(5)
    stage.leave(first)
    stage.wait(2)
    for _ in range(3):
        stage.leave(stage.join())
    stage.join()
    stage.wait(1)
    assert stage.ages() == [(True, 3, 3), (False, 1, 1)]


def test_a_release_in_this_moment_counts_and_one_before_the_arrival_does_not(stage):
    first, second = stage.join(), stage.join()
    stage.wait(3)
    stage.leave(first)
    assert stage.ages() == [(True, 0, 0)]
    stage.create("/q/other")
    stage.leave(second)
    stage.wait(3)
    stage.join()
    assert stage.ages() == [(True, 0, 0)]


def test_readers_hold_since_the_writer_left_and_an_upgrade_since_the_other_reader_left(stage):
    writer, other = stage.join(), stage.join(READER)
    stage.join(READER)
    stage.wait(4)
    stage.leave(writer)
    stage.join(UPGRADE)
    stage.wait(2)
    assert stage.ages() == [(True, 2, 2), (True, 2, 2), (False, 2, 2)]
    stage.leave(other)
    stage.wait(1)
    assert stage.ages() == [(True, 3, 3), (True, 1, 1)]


@pytest.mark.parametrize("loss", ["restart", "overrun", "eviction", "long path"])
def test_a_replica_that_has_missed_the_release_gives_bounds(monkeypatch, loss):
    limit = "PARENT_BYTES_MAX" if loss == "long path" else "PARENTS_MAX"
    monkeypatch.setattr(held_since, limit, 1)
    stage = QueueStage(deletions_kept=2 if loss == "overrun" else 100)
    stage.create("/z")
    first, others = stage.join(), [stage.join(parent="/z") for _ in range(3)]
    stage.join()
    stage.wait(5)
    stage.leave(first, *others[:2])
    if loss == "restart":
        stage.restart_console()
    stage.wait(2)
    assert stage.ages() == [(True, 2, 7)]


def test_a_holder_that_never_waited_is_dated_exactly_after_a_restart(stage):
    stage.join()
    stage.wait(3)
    stage.leave(stage.join())
    stage.restart_console()
    assert stage.ages() == [(True, 3, 3)]


@pytest.mark.parametrize(("parent", "name"), [("/q", READER), ("/q/leases", f"{UUID}-lease-")])
def test_dating_many_holders_does_not_compare_each_with_each_departure(stage, parent, name):
    class CountedDeparture(contenders.Departure):
        looks = 0

        def __getattribute__(self, field):
            CountedDeparture.looks += 1
            return super().__getattribute__(field)

    stage.create("/q/leases")
    for _ in range(50):
        stage.join(name, parent)
    left = [CountedDeparture(0, True, zxid, 0) for zxid in range(1000)]
    store = stage.ensemble[1].replica.machine.store
    queue = contenders.queue_at(store, parent.encode(), {b"/q": left, b"/q/locks": left})
    assert len(queue.holders) == 50
    assert CountedDeparture.looks < 5 * len(left)


def test_an_emptied_queue_leaves_nothing_behind(stage):
    def episode(dates):
        first, second = stage.join(), stage.join()
        for each in (first, second):
            stage.leave(each)
            dates.collect()

    world = dict.fromkeys(("<Replica>", "<StateMachine>"), "the replica goes on")
    twice(HoldDates(stage.ensemble[1].replica), episode, may_grow=world)


def test_a_hold_that_came_with_a_snapshot_has_bounds(stage):
    first, _second = stage.join(), stage.join()
    stage.wait(5)
    replica = stage.ensemble[1].replica
    stage.leave(first)
    replica.replies.deletions.clear()  # a snapshot brings the state without its deletes
    replica.machine = StateMachine(replica.machine.store)
    assert stage.ages() == [(True, 0, 5)]


def test_a_lease_of_curator_from_before_a_restart_has_bounds(stage):
    stage.create("/q/locks")
    stage.create("/q/leases")
    stage.join(f"{UUID}-lease-", "/q/leases")
    stage.wait(3)
    stage.create("/later")
    stage.restart_console()
    stage.wait(2)
    assert stage.ages() == [(True, 2, 5)]


def test_departures_behind_a_holder_do_not_pile_up(stage, monkeypatch):
    monkeypatch.setattr(held_since, "DEPARTURES_MAX", 2)
    stage.join()
    for _ in range(5):
        stage.leave(stage.join())
    stage.wait(1)
    assert len(stage.visitor.console._dates._departures.get(b"/q", ())) <= 2


def test_a_new_console_dates_a_hold_exactly_if_the_queue_has_not_changed_since(stage):
    stage.leave(stage.join())
    stage.join()
    stage.wait(3)
    stage.create("/elsewhere")
    stage.restart_console()
    stage.wait(2)
    assert stage.ages() == [(True, 5, 5)]


def test_the_queue_with_the_oldest_departure_is_forgotten_first(stage, monkeypatch):
    monkeypatch.setattr(held_since, "PARENTS_MAX", 2)
    for parent in ("/q", "/r", "/s"):
        stage.create(f"{parent}/other" if parent == "/q" else parent)
        stage.join(parent=parent)
    for parent in ("/q", "/r", "/q", "/s"):
        stage.leave(stage.join(parent=parent))
    stage.wait(1)
    assert [*stage.visitor.console._dates._departures] == [b"/q", b"/s"]


def test_a_release_that_was_dropped_while_the_queue_was_too_long_has_bounds(stage, monkeypatch):
    first, _second = stage.join(), stage.join()
    stage.wait(5)
    with monkeypatch.context() as patch:
        patch.setattr(held_since, "DEPARTURES_MAX", 0)
        patch.setattr(contenders, "first_names", lambda *_, count: ([], False))
        stage.leave(first)
        stage.wait(2)
    assert stage.ages() == [(True, 2, 7)]


def test_a_hold_is_aged_by_the_leaders_clock_and_never_below_zero():
    ensemble = ServedEnsemble.led(3)
    number = ensemble.followers[0]
    ensemble.hosts[number].clock.wall_offset_ms -= 3_600_000
    ensemble.client(number).create(f"/{WRITER}", flags=3)
    visitor = Visitor(console(ensemble, number))

    def age_ms():
        return visitor.told("locks")["queues"][0]["contenders"][0]["age_ms"][0]

    ensemble.run(2500)
    assert age_ms() // 1000 == 2
    ensemble.stop(*{1, 2, 3} - {number})
    ensemble.until(lambda: not ensemble[number].replica.serves)
    assert age_ms() == 0
