"""Who holds what, and since when: on a replica in memory, whose time the tests control."""

from functools import partial

import pytest

from coord.console import contenders, departures
from coord.console.departures import HoldDates
from coord.operations.machine import StateMachine
from coord.status.admin_pages import AdminRequest
from coord.wire.opcodes import OpCode
from coord.wire.requests import CreateRequest, DeleteRequest, SetAclRequest
from tests.console.steps import ended
from tests.console.test_pages import BOBS, Visitor, console
from tests.replica.ensemble import ServedEnsemble
from tests.support.episodes import twice

HEX, UUID = "0" * 32, "_c_00000000-0000-0000-0000-000000000000"
WRITER, READER, UPGRADE = f"{HEX}__lock__", f"{HEX}__rlock__", f"{HEX}-up__lock__"


class QueueStage:
    """One replica, one client, and the replica's console."""

    def __init__(self, deletions_kept=4096):
        self.ensemble = ServedEnsemble.led(1, deletions_kept=deletions_kept)
        self.client = self.ensemble.client(1)
        self.restart_console()
        self.create("/q")

    def restart_console(self):
        self.visitor = Visitor(console(self.ensemble, 1))

    def create(self, path, data=b"", flags=0):
        self.client.replies()
        self.client.create(path, data, flags)
        self.ensemble.run(20)
        ((_xid, error, body),) = self.client.replies()
        assert not error
        return body[4:].decode()

    def join(self, name=WRITER, parent="/q"):
        return self.create(f"{parent}/{name}", flags=3)

    def leave(self, *paths):
        for path in paths:
            self.client.send(OpCode.DELETE, DeleteRequest(path, -1))
            self.ensemble.run(20)

    def wait(self, seconds):
        for _ in range(seconds):
            self.client.send(OpCode.PING, xid=-2)
            self.ensemble.run(1000)
            for chore in self.visitor.console.chores:
                chore()

    def queue(self):
        return self.visitor.told("locks")["queues"][0]

    def ages(self):
        """Whether each contender holds, and the bounds of its age in seconds."""
        shown = self.queue()["contenders"]
        return [(each["holds"], *(ms // 1000 for ms in each["age_ms"])) for each in shown]


@pytest.fixture
def stage():
    return QueueStage()


def test_a_hold_counts_from_the_release_whoever_comes_and_goes_behind_it(stage, monkeypatch):
    monkeypatch.setattr(departures, "DEPARTURES_MAX", 2)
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
    monkeypatch.setattr(departures, limit, 1)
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


def test_curators_waiter_has_a_lease_and_holds_it_only_when_it_leaves_the_door(stage):
    stage.create("/q/locks")
    stage.create("/q/leases")

    def enter():
        return stage.join(f"{UUID}-lock-", "/q/locks"), stage.join(f"{UUID}-lease-", "/q/leases")

    door, first = enter()
    stage.leave(door)
    door, _second = enter()
    stage.leave(stage.join(f"{UUID}-lock-", "/q/locks"))  # gives up
    stage.wait(4)
    assert stage.ages() == [(True, 4, 4), (False, 4, 4)]
    stage.leave(first, door)
    stage.wait(1)
    assert (stage.queue()["path"], stage.ages()) == ("/q", [(True, 1, 1)])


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


def test_a_name_alone_makes_no_semaphore(stage):
    for parent in ("/q/door", "/q/leases", "/q/locks", "/q/party"):
        stage.create(parent)
    for parent in ("/q/door", "/q/locks"):
        stage.join(parent=parent)
    stage.create(f"/q/leases/{WRITER}0000000000")
    stage.create(f"/q/party/{HEX}", flags=1)
    stage.create("/q/party/lock-" + "9" * 5000, flags=1)
    found = [(each["path"], each["what"]) for each in stage.visitor.told("locks")["queues"]]
    assert found == [("/q/door", "lock or election"), ("/q/locks", "lock or election")]


def test_the_first_in_the_queue_of_a_lease_waits(stage):
    stage.create(f"/q/term-{HEX}", b"30\nann")
    stage.join()
    queue = stage.queue()
    assert (queue["what"], [each["holds"] for each in queue["contenders"]]) == ("lease", [1, 0])


def test_a_contenders_data_and_session_need_its_acl(stage):
    stage.client.send(OpCode.CREATE, CreateRequest(f"/q/{WRITER}", b"private", BOBS, 3))
    stage.wait(1)
    assert not {"says", "session", "client"} & stage.queue()["contenders"][0].keys()
    stage.visitor.authorization = b"digest bob:secret"
    assert stage.queue()["contenders"][0]["says"] == "private"


def test_an_emptied_queue_leaves_nothing_behind(stage):
    def episode(dates):
        first, second = stage.join(), stage.join()
        for each in (first, second):
            stage.leave(each)
            dates.collect()

    world = dict.fromkeys(("_replica", "_machine"), "the replica goes on")
    twice(HoldDates(stage.ensemble[1].replica), episode, may_grow=world)


def test_a_client_that_waits_in_the_door_without_a_lease_does_not_own_the_newest(stage):
    stage.create("/q/locks")
    stage.create("/q/leases")
    door, _next = (stage.join(f"{UUID}-lock-", "/q/locks") for _ in range(2))
    stage.join(f"{UUID}-lease-", "/q/leases")
    stage.leave(door)
    assert stage.ages() == [(True, 0, 0), (False, 0, 0)]


def test_a_writer_of_curator_that_also_reads_holds_both(stage):
    writer = stage.join(f"{UUID}-__WRIT__")
    stage.create(writer.replace("WRIT", "READ"), flags=1)
    stage.join(f"{UUID}-__READ__")
    assert [holds for holds, *_age in stage.ages()] == [True, True, False]


def test_a_queue_that_is_too_long_to_list_names_no_holder(stage, monkeypatch):
    monkeypatch.setattr(contenders, "first_names", partial(contenders.first_names, count=2))
    for _ in range(3):
        stage.join()
    queue = stage.queue()
    assert (queue["is_complete"], queue["contenders"]) == (False, [])


def test_a_hold_that_came_with_a_snapshot_has_bounds(stage):
    first, _second = stage.join(), stage.join()
    stage.wait(5)
    replica = stage.ensemble[1].replica
    stage.leave(first)
    replica.replies.deletions.clear()  # a snapshot brings the state without its deletes
    replica.machine = StateMachine(replica.machine.store)
    assert stage.ages() == [(True, 0, 5)]


def test_an_answer_stops_when_the_replica_replaces_its_tree(stage):
    stage.join()
    steps = stage.visitor.console.page(AdminRequest("/console/locks", "", b""))
    next(steps)
    replica = stage.ensemble[1].replica
    replica.machine = StateMachine(replica.machine.store)
    assert ended(steps).status == 503


def test_a_lease_of_curator_from_before_a_restart_has_bounds(stage):
    stage.create("/q/locks")
    stage.create("/q/leases")
    stage.join(f"{UUID}-lease-", "/q/leases")
    stage.wait(3)
    stage.create("/later")
    stage.restart_console()
    stage.wait(2)
    assert stage.ages() == [(True, 2, 5)]


def test_an_answer_stops_when_the_replica_distrusts_its_tree(stage):
    stage.join()
    steps = stage.visitor.console.page(AdminRequest("/console/locks", "", b""))
    next(steps)
    stage.ensemble[1].replica.reload.is_needed = True
    assert ended(steps).status == 503
    assert stage.visitor.get("znode", path="/q")[0] == 503


def test_departures_behind_a_holder_do_not_pile_up(stage, monkeypatch):
    monkeypatch.setattr(departures, "DEPARTURES_MAX", 2)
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


def test_the_limit_of_a_semaphore_needs_its_acl(stage):
    stage.create("/s", b"3")
    stage.create("/s-__lock__")
    stage.create(f"/s/{HEX}", flags=1)
    stage.client.send(OpCode.SET_ACL, SetAclRequest("/s", BOBS, -1))
    stage.wait(1)
    assert (stage.queue()["what"], stage.queue()["limit"]) == ("semaphore", None)
    stage.visitor.authorization = b"digest bob:secret"
    assert stage.queue()["limit"] == 3


def test_a_lock_at_the_root_is_found_and_dated_beside_what_looks_like_a_permit(stage):
    stage.create(f"/{HEX}", flags=1)
    first, _second = stage.join(parent=""), stage.join(parent="")
    stage.wait(3)
    stage.leave(first)
    stage.wait(1)
    assert (stage.queue()["path"], stage.ages()) == ("/", [(True, 1, 1)])


def test_a_long_queue_is_counted_and_its_first_contenders_are_described(stage, monkeypatch):
    monkeypatch.setattr("coord.console.locks.CONTENDERS_MAX", 1)
    for name in (READER, READER, WRITER, WRITER):
        stage.join(name)
    queue = stage.queue()
    assert (queue["holders"], queue["count"]) == (2, 4)
    assert [each["number"] for each in queue["contenders"]] == [0, 2]


def test_a_semaphore_with_too_many_permits_to_list_says_so(stage, monkeypatch):
    monkeypatch.setattr(contenders, "first_names", partial(contenders.first_names, count=1))
    stage.create("/q-__lock__")
    for digit in "01":
        stage.create(f"/q/{digit * 32}", flags=1)
    assert (stage.queue()["what"], stage.queue()["is_complete"]) == ("semaphore", False)


@pytest.mark.parametrize("is_same_session", [False, True])
def test_a_lease_of_curator_is_held_unless_its_own_request_is_in_the_door(stage, is_same_session):
    stage.create("/q/locks")
    stage.create("/q/leases")
    steps = [(f"{UUID}-lease-", "/q/leases"), (f"{UUID}-lock-", "/q/locks")]
    for name, parent in steps if is_same_session else reversed(steps):
        stage.join(name, parent)
        if not is_same_session:
            stage.client = stage.ensemble.client(1)
    assert [holds for holds, *_age in stage.ages()] == [True, False]


def test_the_queue_with_the_oldest_departure_is_forgotten_first(stage, monkeypatch):
    monkeypatch.setattr(departures, "PARENTS_MAX", 2)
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
        patch.setattr(departures, "DEPARTURES_MAX", 0)
        patch.setattr(contenders, "first_names", lambda *_: ([], False))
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
