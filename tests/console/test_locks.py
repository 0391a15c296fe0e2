"""The console's list of locks, on a replica in memory whose time the tests control."""

import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest, IntroduceRequest, SetAclRequest
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReserveRequest
from coord.core.console import contenders
from coord.core.operations.machine import StateMachine
from coord.core.status.admin_pages import AdminRequest
from tests.console.queues import HEX, READER, UUID, WRITER, QueueStage
from tests.console.steps import ended
from tests.console.visitors import BOBS
from tests.replica.served import OPEN

pytestmark = pytest.mark.short


@pytest.fixture
def stage():
    return QueueStage()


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


def test_a_holder_and_a_waiter_have_the_zxid_of_their_creation_as_token(stage):
    stage.join(), stage.join()
    zxid = stage.ensemble[1].replica.machine.zxid
    assert [each["token"] for each in stage.queue()["contenders"]] == [str(zxid - 1), str(zxid)]


@pytest.mark.parametrize(("readers", "holders"), [(0, 1), (1, 1), (5, 5)])
def test_a_long_queue_is_read_in_steps_and_names_its_first_holder(
    stage, monkeypatch, readers, holders
):
    monkeypatch.setattr(contenders, "HEAD_NAMES", 3)
    monkeypatch.setattr(contenders, "NAMES_AT_ONCE", 2)
    first, *_ = [stage.join(name) for name in [READER] * readers + [WRITER, READER] * 2]
    told = stage.visitor.told("locks")
    (queue,) = told["queues"]
    assert (queue["holders"], queue["count"]) == (holders, readers + 4)
    assert (told["holders"], told["waiting"]) == (holders, readers + 4 - holders)
    assert (queue["contenders"][0]["path"], queue["contenders"][0]["holds"]) == (first, True)


def test_a_contenders_data_and_session_need_its_acl(stage):
    stage.client.send(OpCode.CREATE, CreateRequest(f"/q/{WRITER}", b"private", BOBS, 3))
    stage.wait(1)
    assert not {"says", "session", "client"} & stage.queue()["contenders"][0].keys()
    stage.visitor.authorization = b"digest bob:secret"
    assert stage.queue()["contenders"][0]["says"] == "private"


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


def test_an_answer_stops_when_the_replica_replaces_its_tree(stage):
    stage.join()
    steps = stage.visitor.console.page(AdminRequest("/console/locks", "", b""))
    next(steps)
    replica = stage.ensemble[1].replica
    replica.machine = StateMachine(replica.machine.store)
    assert ended(steps).status == 503


def test_an_answer_stops_when_the_replica_distrusts_its_tree(stage):
    stage.join()
    steps = stage.visitor.console.page(AdminRequest("/console/locks", "", b""))
    next(steps)
    stage.ensemble[1].replica.reload.is_needed = True
    assert ended(steps).status == 503
    assert stage.visitor.get("znode", path="/q")[0] == 503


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
    first = stage.join(parent="")
    _second = stage.join(parent="")
    stage.wait(3)
    stage.leave(first)
    stage.wait(1)
    assert (stage.queue()["path"], stage.ages()) == ("/", [(True, 1, 1)])


def test_a_semaphore_with_too_many_permits_to_list_says_so(stage, monkeypatch):
    monkeypatch.setattr(contenders, "SLICE_NAMES", 1)
    stage.create("/q-__lock__")
    for digit in "01":
        stage.create(f"/q/{digit * 32}", flags=1)
    assert (stage.queue()["what"], stage.queue()["is_complete"]) == ("semaphore", False)
    assert stage.visitor.told("locks")["holders"] == 2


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


def test_a_lock_holder_is_shown_with_the_host_and_pid_that_its_client_reported(stage):
    stage.client.send(OpCode.INTRODUCE, IntroduceRequest("<b>web", 7))
    stage.ensemble.run(20)
    stage.join()
    [holder] = stage.queue()["contenders"]
    assert (holder["host"], holder["pid"]) == ("<b>web", "7")


def test_reservations_are_shown_as_a_lock_with_a_ttl_and_are_not_listed_as_sessions(
    stage, monkeypatch
):
    monkeypatch.setattr("coord.core.state.sessions.OWNERS_AT_ONCE", 2)
    for key in (b"a", b"b", b"c"):
        stage.client.send(OpCode.RESERVE, ReserveRequest("/q", key, OPEN, key, 60_000, 30_000))
    stage.wait(10)
    told = stage.visitor.told("locks")
    assert (told["holders"], told["waiting"], told["kinds"]["lock"]) == (1, 2, 1)
    holder, waiter, _ = stage.queue()["contenders"]
    assert (stage.queue()["what"], holder["session"], waiter["left_ms"]) == ("lock", "", None)
    assert 50_000 <= holder["left_ms"] <= 52_000
    assert len(stage.visitor.told("sessions")["sessions"]) == 1


def test_a_reservation_is_shown_as_holder_once_granted_and_for_as_long_as_it_blocks_others(stage):
    def holders_after(key, act, time_ms):
        request = ChangeReservationRequest("/q", key, 0, act, time_ms)
        stage.client.send(OpCode.CHANGE_RESERVATION, request)
        stage.wait(10)
        told = stage.visitor.told("locks")
        [shown] = stage.queue()["contenders"]
        assert (told["holders"], told["waiting"]) == ((1, 0) if shown["holds"] else (0, 1))
        return told["holders"]

    for key in (b"a", b"b"):
        stage.client.send(OpCode.RESERVE, ReserveRequest("/q", key, OPEN, key, 60_000, 60_000))
    assert holders_after(b"a", Act.RELEASE, 0) == 0
    assert holders_after(b"b", Act.GRANT, 60_000) == 1
    assert holders_after(b"b", Act.RELEASE, 60_000) == 1


def test_a_folder_of_many_locks_is_summarised_by_holder_and_listed_on_request(stage):
    locks = [stage.create(f"/q/{number}") for number in range(16)]
    holders = [stage.create(f"{each}/{WRITER}", b"ann", flags=3) for each in locks]
    stage.create(f"/q/7/{WRITER}", b"waiter", flags=3)
    stage.client.send(OpCode.SET_ACL, SetAclRequest(holders[0], BOBS, -1))
    stage.wait(1)
    told = stage.visitor.told("locks", summary="1")
    [folder] = told["folders"]
    assert (folder["path"], folder["locks"], told["more"]) == ("/q", 16, 0)
    readable, hidden = folder["shares"]
    assert (readable["locks"], readable["says"], hidden) == (15, "ann", {"locks": 1})
    assert [each["path"] for each in told["queues"]] == ["/q/7"], "a client waits there"
    for query in ({}, {"summary": "1", "text": "/q/"}):
        listed = stage.visitor.told("locks", **query)
        assert (len(listed["queues"]), listed.get("folders", [])) == (16, [])
