"""When a disk counts as nearly full, and which writes a replica refuses then."""

from itertools import permutations
from struct import pack

import pytest

from coord.base.wire import requests as r
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.reservations import Act, ChangeReservationRequest, ReserveRequest
from coord.core.replica.clients.memory_budget import BACKLOG_BYTES
from coord.core.replica.disk_reserve import COPIES, MIB, RESERVE_BYTES, DiskReserve, Space
from coord.core.replica.messages import Echo
from coord.core.state.permissions import SUPER
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import OPEN, Served, ServedClient, limited

TIB = 1 << 40
QUOTA_EXCEEDED = -125

CREATE = r.CreateRequest("/new", b"", OPEN, 0)
SET = r.SetDataRequest("/a", b"x", -1)
DELETE = r.DeleteRequest("/a", -1)
CHECK = r.CheckRequest("/a", -1)


def space(free: float, reusable: float = 0.0, unflushed: float = 0.0, total: int = TIB) -> Space:
    """Return a measurement of a disk. The first three arguments are multiples of its reserve.

    The *reserve* is the free space below which a disk counts as nearly full.
    """
    reserve = Space(total, 0, 0, 0).reserve_bytes
    return Space(total, int(free * reserve), int(reusable * reserve), int(unflushed * reserve))


def multi(*parts: tuple[OpCode, object]) -> MultiRequest:
    return MultiRequest(tuple(MultiOperation(opcode, request) for opcode, request in parts))


def test_each_volume_is_short_below_its_reserve_and_recovers_a_quarter_above_it():
    room = DiskReserve()
    seen = []
    for free in (2.0, 1.01, 0.99, 1.01, 1.24, 1.26, 1.01, 0.99):
        room.measured(space(free))
        seen.append(room.is_refused)
    assert seen == [False, False, True, True, True, False, False, True]
    room = DiskReserve()
    room.measured(space(1.1))
    for free, is_refused in ((0.9, True), (1.1, True), (1.3, False)):
        room.log_measured(space(free))
        assert room.is_refused == is_refused


def test_half_of_the_freed_pages_count_as_room_and_the_next_flush_does_not():
    for has_room in (space(0.6, reusable=0.5), space(1.5, unflushed=0.4)):
        assert has_room.leaves(RESERVE_BYTES)
    for short in (space(0.4, 5.0), space(1.5, unflushed=0.6), space(0.6, 5.0, unflushed=0.2)):
        assert not short.leaves(RESERVE_BYTES)


@pytest.mark.parametrize(("total", "reserve"), [(TIB, RESERVE_BYTES), (800, 100)])
def test_the_reserve_of_a_small_volume_is_an_eighth_of_it_and_it_fills_below_two(total, reserve):
    assert Space(total, 0, 0, 0).reserve_bytes == reserve
    room = DiskReserve()
    for free, reusable, is_filling in ((2.1, 0, False), (1.9, 0, True), (1.1, 1, False)):
        room.log_measured(space(free, reusable, total=total))
        assert (room.log.is_filling, room.data.is_filling) == (is_filling, False)


def test_the_warning_explains_why_free_pages_in_the_file_are_not_enough():
    room = DiskReserve()
    for reusable, why in (
        (0, "its reserve is 512 MiB"),
        (5, "256 MiB must be free on"),
    ):
        room.measured(space(0.4, reusable))
        assert why in room.warnings()[0]


def test_pending_writes_on_a_small_volume_stay_below_its_reserve():
    """A write that the replica has accepted reaches the disk even if the disk fills meanwhile.

    So the replica must limit the bytes of accepted writes that are not yet applied.
    """
    served = Served()
    client = served.attached()
    served.clients.disk_reserve.measured(space(8.0, total=96 * MIB))
    served.pass_time(25)
    for _ in range(3):
        client.set("/", bytes(900_000))
    assert (len(served.clients.origin.pending), len(client.connection.parked)) == (2, 1)


@pytest.fixture
def client() -> ServedClient:
    served = Served()
    client = served.attached()
    client.create("/a")
    served.commit()
    client.replies()
    served.clients.disk_reserve.measured(space(0.1))
    return client


@pytest.mark.parametrize(
    ("opcode", "request_", "code"),
    [
        (OpCode.CREATE, CREATE, QUOTA_EXCEEDED),
        (OpCode.CREATE2, CREATE, QUOTA_EXCEEDED),
        (OpCode.CREATE_CONTAINER, r.CreateRequest("/new", b"", OPEN, 4), QUOTA_EXCEEDED),
        (OpCode.CREATE_TTL, r.CreateTtlRequest("/new", b"", OPEN, 5, 1000), QUOTA_EXCEEDED),
        (OpCode.SET_DATA, SET, QUOTA_EXCEEDED),
        (OpCode.SET_ACL, r.SetAclRequest("/a", OPEN, -1), QUOTA_EXCEEDED),
        (OpCode.MULTI, multi((OpCode.CHECK, CHECK), (OpCode.SET_DATA, SET)), QUOTA_EXCEEDED),
        (OpCode.MULTI, multi((OpCode.DELETE, DELETE), (OpCode.CREATE, CREATE)), QUOTA_EXCEEDED),
        (OpCode.RESERVE, ReserveRequest("/a", b"", OPEN, b"key", 1000, 0), QUOTA_EXCEEDED),
        (OpCode.CHANGE_RESERVATION, ChangeReservationRequest("/a", b"key", 0, Act.RENEW), 0),
        (OpCode.DELETE, DELETE, 0),
        (OpCode.MULTI, multi((OpCode.CHECK, CHECK), (OpCode.DELETE, DELETE)), 0),
        (OpCode.CLOSE_SESSION, None, 0),
    ],
)
def test_writes_that_need_room_are_refused_before_they_are_proposed_and_others_pass(
    client, opcode, request_, code
):
    client.send(opcode, request_)
    assert bool(client.served.clients.origin.pending) == (code == 0)
    client.served.commit()
    assert [error for _xid, error, _body in client.replies()] == [code]


LIMITS = "/zookeeper/quota/a/zookeeper_limits"
SET_LIMIT = r.SetDataRequest(LIMITS, b"count=-1,bytes=-1=;countHardLimit=1", -1)


@pytest.fixture
def operator(client) -> ServedClient:
    operator = ServedClient(client.served, shown=(SUPER,))
    operator.attach()
    return operator


def test_only_a_super_user_can_set_a_quota_while_the_disk_is_nearly_full(client, operator):
    for each in (client, operator):
        each.create("/zookeeper/quota/a")
        each.create(LIMITS, b"count=5,bytes=-1")
        each.create("/zookeeper/quota/a/zookeeper_stats", b"count=0,bytes=0")
        each.send(OpCode.SET_DATA, SET_LIMIT)
        each.send(OpCode.MULTI, multi((OpCode.CHECK, CHECK), (OpCode.SET_DATA, SET_LIMIT)))
    client.served.commit()
    assert errors(client) == [QUOTA_EXCEEDED] * 5
    assert errors(operator) == [0] * 5

    client.served.clients.disk_reserve.measured(space(8.0))
    client.create("/a/child")
    client.create("/b")
    client.served.commit()
    assert errors(client) == [QUOTA_EXCEEDED, 0]


def test_a_super_users_non_quota_writes_are_rejected_while_the_disk_is_nearly_full(operator):
    operator.create("/new")
    operator.create("/zookeeper/quotas")
    operator.create("/zookeeper/quota/a", bytes(2000))
    operator.send(OpCode.SET_ACL, r.SetAclRequest("/zookeeper/quota", OPEN, -1))
    operator.send(OpCode.MULTI, multi((OpCode.SET_DATA, SET_LIMIT), (OpCode.CREATE, CREATE)))
    assert errors(operator) == [QUOTA_EXCEEDED] * 5


def test_a_refusal_keeps_its_place_and_is_marked_by_its_zxid_alone(client):
    """A write refused for lack of disk space gets the error QuotaExceeded, with the zxid 0.

    The reply has no body, because ClickHouse and aiozk read nothing after an error's header.
    """
    first = client.create("/b")
    deleted = client.send(OpCode.DELETE, DELETE)
    last = client.create("/c")
    assert client.received_frames() == [pack(">iqi", first, 0, QUOTA_EXCEEDED)]
    client.served.commit()
    assert client.received_frames() == [
        pack(">iqi", deleted, client.served.clients.machine.zxid, 0),
        pack(">iqi", last, 0, QUOTA_EXCEEDED),
    ]


# ---------------------------------------------------------------------------- long writes
LONG = bytes(5 * MIB)


def with_room(mib: int) -> Space:
    """Return a 1 GiB volume with space for `mib` MiB of writes above its reserve."""
    return Space(1024 * MIB, (128 + COPIES * mib) * MIB, 0, 0)


def errors(*clients: ServedClient) -> list[int]:
    return [error for client in clients for _xid, error, _body in client.replies()]


@limited(request_bytes_max=16 * MIB)
def test_a_large_write_is_rejected_if_pending_writes_leave_too_little_disk_space(served):
    clients = [served.attached() for _ in range(4)]
    served.clients.disk_reserve.measured(with_room(12))
    for client, data in zip(clients, (LONG, LONG, LONG, b"short"), strict=True):
        client.set("/", data)
    served.commit()
    assert errors(*clients) == [0, 0, QUOTA_EXCEEDED, 0]
    assert "a disk is nearly full, and has no room for a write of that" in served.warnings[0]


@limited(request_bytes_max=16 * MIB)
def test_writes_but_not_deletes_wait_while_pending_writes_would_fill_the_disk(served):
    *writers, deleter = [served.attached() for _ in range(9)]
    served.clients.disk_reserve.measured(with_room(28))
    for client in writers:
        client.set("/", LONG)
    deleter.send(OpCode.DELETE, DELETE)
    assert len(served.clients.origin.pending) == 5 + 1
    served.pass_time(25, is_led=True)
    assert writers[-1].connection.session_id in served.clients.activity.heard
    for _ in range(2):
        served.commit()
        served.clients.go_on()
    assert errors(*writers) == [0] * 8
    assert [each for each in writers if each.connection.paused] == []


def test_small_writes_from_many_clients_wait_when_disk_space_is_low(served):
    clients = [served.attached() for _ in range(150)]
    served.clients.disk_reserve.measured(space(1.1, total=64 * MIB))
    for client in clients:
        client.set("/", bytes(10_000))
    assert served.clients.origin.pending_bytes < MIB + 11_000
    for _ in range(2):
        served.commit()
        served.clients.go_on()
    assert errors(*clients) == [0] * 150


def test_long_writes_that_wait_for_the_disk_hold_bounded_memory(served):
    served.clients.disk_reserve.measured(space(1.1, total=64 * MIB))
    *clients, last = [served.attached() for _ in range(BACKLOG_BYTES // 1_000_000 + 2)]
    for client in clients:
        client.set("/", bytes(1_000_000))
    assert len(served.clients.origin.pending) == 2
    served.clients.received(last.connection, pack(">i", 1_000_000))
    assert last.connection.stops == 1


def test_free_database_pages_admit_a_large_write_only_if_the_volume_also_has_space():
    room = DiskReserve(16 * MIB)
    for free, reusable, is_too_long in ((130, 0, True), (130, 800, False), (63, 800, True)):
        room.measured(Space(1024 * MIB, free * MIB, reusable * MIB, 0))
        assert room.is_too_long(16 * MIB, 0) == room.needs_room == is_too_long


def test_applied_entries_are_subtracted_from_free_space_measured_before_them():
    room = DiskReserve()
    room.measured(with_room(20))
    room.applied(7, 8 * MIB)
    assert room.room_bytes == 12 * MIB
    assert [room.left_of(20 * MIB, index) for index in (6, 7)] == [12 * MIB, 20 * MIB]


# ---------------------------------------------------------------------------- in an ensemble
@pytest.mark.parametrize(
    ("rooms_mib", "is_too_long"),
    [((900, 12, 12), True), ((900, 12, 18), False), ((12, 900, 900), True)],
)
def test_a_replica_limits_writes_to_its_share_of_local_and_quorum_disk_space(
    ensemble, rooms_mib, is_too_long
):
    for order in permutations((1, 2, 3)):
        for number, mib in zip(order, rooms_mib, strict=True):
            ensemble[number].clients.disk_reserve.measured(with_room(mib))
        ensemble.run(1500)
        assert ensemble[order[0]].clients.disk_reserve.is_too_long(len(LONG), 0) == is_too_long


def test_a_write_through_one_replica_reduces_the_free_space_estimate_on_all(ensemble):
    reserves = [ensemble[number].clients.disk_reserve for number in (1, 2, 3)]
    for reserve in reserves:
        reserve.measured(with_room(10))
    ensemble.client(1).set("/", bytes(1_000_000))
    ensemble.run(200)
    assert [reserve.room_bytes // MIB for reserve in reserves] == [9, 9, 9]


def outcome(ensemble: ServedEnsemble, number: int) -> int:
    client = ensemble.client(number)
    client.create(f"/{ensemble.timeline.now}")
    ensemble.run(200)
    ((_xid, error, _body),) = client.replies()
    return error


def test_all_replicas_refuse_writes_only_while_no_replication_quorum_has_room(ensemble):
    for number in (2, 3):
        ensemble[number].clients.disk_reserve.measured(space(0.1))
    ensemble.run(500)
    assert [outcome(ensemble, number) for number in (1, 2, 3)] == [QUOTA_EXCEEDED] * 3
    ensemble[2].clients.disk_reserve.measured(space(2.0))
    ensemble.run(500)
    assert [outcome(ensemble, number) for number in (1, 2, 3)] == [0, 0, 0]


@pytest.mark.parametrize("role", ["leader", "follower", "observer"])
def test_one_short_replica_serves_its_writers_without_a_break(role):
    ensemble = ServedEnsemble.led(3, observers=1)
    short = {"leader": ensemble.leader, "follower": min(ensemble.followers), "observer": 4}[role]
    client = ensemble.client(short)
    ensemble[short].clients.disk_reserve.measured(space(0.1))
    for _ in range(10):
        client.set("/", b"")
        ensemble.run(200)
    assert errors(client) == [0] * 10


def test_a_short_replica_accepts_writes_throughout_a_hand_over(ensemble):
    ensemble.run(1500)
    short = ensemble.leader
    reserve = ensemble[short].clients.disk_reserve
    reserve.measured(space(0.1))
    for heir in (*ensemble.followers, short):
        ensemble.node(ensemble.leader).resign(heir)
        for _ in range(750):
            ensemble.run(2)
            assert not reserve.is_refused
        assert ensemble.leader == heir


def test_a_short_replica_refuses_writes_while_it_has_no_lease(ensemble):
    short = ensemble[ensemble.followers[0]]
    reserve = short.clients.disk_reserve
    reserve.measured(space(0.1))
    ensemble.network.isolate({short.id})
    ensemble.run(1500)
    assert reserve.is_refused
    late = Echo(short.replica.now_ms - 1400, 0, is_short=False)
    short.replica.sessions.echoed(late, short.replica.now_ms)
    assert reserve.is_refused
    ensemble.network.mend()
    ensemble.until(lambda: not reserve.is_refused)


@pytest.mark.parametrize(("voters", "observers"), [(1, 0), (1, 2), (2, 0)])
def test_a_short_voter_that_every_quorum_needs_refuses_at_once_and_still_deletes(voters, observers):
    ensemble = ServedEnsemble.led(voters, observers=observers)
    ensemble.until(lambda: ensemble[1].replica.serves)
    client = ensemble.client(1)
    client.create("/a")
    ensemble.run(200)
    ensemble[1].clients.disk_reserve.measured(space(0.1))
    client.create("/b")
    client.send(OpCode.DELETE, DELETE)
    ensemble.run(200)
    assert errors(client) == [0, QUOTA_EXCEEDED, 0]


def test_disks_that_fill_together_refuse_writes_before_the_leader_has_heard_of_it(ensemble):
    reserves = [ensemble[number].clients.disk_reserve for number in (1, 2, 3)]
    for reserve in reserves:
        reserve.measured(with_room(1))
    ensemble.run(2000)
    for reserve in reserves:
        reserve.measured(with_room(-1))
        assert not reserve.is_refused
        for index in range(100, 164):
            reserve.applied(index, MIB // 64)
        assert reserve.is_refused


def test_a_short_replica_believes_an_older_leader_that_announces_no_amount():
    room = DiskReserve()
    room.measured(space(0.1))
    for is_ensemble_short in (False, True, False):
        room.told(is_ensemble_short=is_ensemble_short, room_bytes=0)
        assert room.is_refused == is_ensemble_short


@limited(request_bytes_max=16 * MIB)
def test_a_short_replica_refuses_long_writes_and_limits_the_pending_ones(served):
    long, *others = [served.attached() for _ in range(6)]
    reserve = served.clients.disk_reserve
    reserve.told(is_ensemble_short=False, room_bytes=TIB)
    reserve.measured(space(0.4, reusable=9))
    long.set("/", bytes(MIB + 1))
    assert errors(long) == [QUOTA_EXCEEDED]
    reserve.measured(space(0.4, total=64 * MIB))
    for client in others:
        client.set("/", bytes(1_000_000))
    assert len(served.clients.origin.pending) == 2
    for _ in others:
        served.commit()
        served.clients.go_on()
    assert errors(*others) == [0] * 5


def test_replicas_that_are_gone_are_no_full_disks(ensemble):
    leader = ensemble[ensemble.leader]
    client = ensemble.client(leader.id)
    ensemble.pause(*ensemble.followers)
    ensemble.run(1500)
    assert not leader.clients.disk_reserve.is_refused
    assert client.replies() == []


def test_a_replica_that_is_gone_has_no_room(ensemble):
    gone, short = ensemble.followers
    ensemble.pause(gone)
    ensemble[short].clients.disk_reserve.measured(space(0.1))
    ensemble.run(3000)
    assert outcome(ensemble, ensemble.leader) == QUOTA_EXCEEDED


def test_the_smaller_volume_bounds_the_pending_writes():
    for data_bytes, log_bytes in ((TIB, 64 * MIB), (64 * MIB, TIB)):
        reserve = DiskReserve()
        reserve.measured(Space(data_bytes, data_bytes, 0, 0))
        reserve.log_measured(Space(log_bytes, log_bytes, 0, 0))
        assert reserve.under_way_bytes_max == MIB


def test_a_volume_with_room_does_not_lift_the_refusal_that_the_other_volume_caused():
    for short, roomy in permutations((DiskReserve.measured, DiskReserve.log_measured)):
        room = DiskReserve()
        short(room, space(0.1))
        roomy(room, space(9))
        assert room.is_refused
        short(room, space(9))
        assert not room.is_refused


def test_either_volume_or_the_leader_alone_is_enough_to_refuse():
    room = DiskReserve()
    room.log_measured(space(0.1))
    room.measured(space(9))
    assert (room.is_short, room.is_refused, room.is_filling) == (True, True, True)
    room.told(is_ensemble_short=True)
    room.log_measured(space(9))
    assert (room.is_short, room.is_refused, room.is_filling) == (False, True, False)
