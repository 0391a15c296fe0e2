"""How the state machine creates, renews, releases and expires reservations (locks with a TTL)."""

import random
from contextlib import suppress

import attrs
import pytest

from coord.base import jute
from coord.base.wire.errors import (
    BadArguments,
    NoAuth,
    QuotaExceeded,
    Unimplemented,
    ZooKeeperError,
)
from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import Acl, Id
from coord.base.wire.requests import CreateRequest, DeleteRequest, SetDataRequest
from coord.base.wire.reservations import (
    Act,
    ChangeReservationRequest,
    GetReservationRequest,
    ReserveRequest,
    Stage,
    owner_of,
    seal_of,
)
from coord.client import OPEN_ACL
from coord.core.consensus.configuration import Configuration
from coord.core.operations.machine import StateMachine
from coord.core.operations.refounding import refound
from coord.core.operations.reservations import BYTES_AT_ONCE, ENDED_AT_ONCE, STARTED_AT_ONCE
from coord.core.state.store import Table
from coord.core.state.tree import recompute_digest
from tests.operations.reserving import Reserving
from tests.operations.server import SETTINGS, TIME_MS, configuration


@pytest.fixture
def server():
    return Reserving()


def test_time_measured_before_a_reservation_was_created_does_not_count_toward_its_ttl(server):
    before = server.reserve(key=b"earlier", path="/y").token
    server.reserve()
    server.elapse(60_000, seen_zxid=before)
    server.elapse(60_000)  # this interval also started before the reservation
    server.assert_ends_after(1000)


def test_an_interval_reported_by_two_leaders_counts_toward_the_ttl_only_once(server):
    server.reserve()
    server.elapse(0)
    seen = server.machine.zxid
    server.elapse(600, seen)
    server.elapse(700, seen)
    server.assert_ends_after(400)


def test_a_wall_clock_jump_does_not_expire_a_reservation(server):
    server.reserve()
    server.elapse(0)
    server.time_ms += 10**10
    server.assert_ends_after(1000)


@pytest.mark.parametrize("has_started", [False, True])
def test_a_renewal_changes_no_znode_and_never_shortens_the_ttl(server, has_started):
    server.reserve(60_000)
    if has_started:
        server.elapse(0)
    assert server.change(Act.RENEW, 1000) == Stage.HELD
    assert [each[0] for each in server.audience.heard] == ["applied"]
    server.elapse(0)
    server.assert_ends_after(60_000)


@pytest.mark.parametrize("act", Act)
def test_requests_with_a_stale_token_or_wrong_key_change_no_reservation(server, act):
    first = server.reserve()
    server.change(Act.RELEASE)
    assert (server.change(act, 9000), server.names) == (Stage.OVER, set())
    assert server.reserve().token > first.token
    assert server.change(act, 9000, token=first.token) == Stage.OVER
    assert server.change(act, 9000, key=b"guess") == Stage.OVER
    server.elapse(0)
    server.assert_ends_after(1000)


def test_renewing_a_waiter_neither_gives_it_the_lock_nor_extends_its_ttl(server):
    server.reserve(key=b"holder")
    assert server.reserve(600_000).stage == Stage.WAITING
    server.change(Act.RELEASE, key=b"holder")
    assert server.change(Act.RENEW, 600_000) == Stage.WAITING
    server.elapse(0)
    server.assert_ends_after(5000)


def test_a_release_with_a_delay_keeps_the_lock_taken_until_the_delay_ends(server):
    server.reserve(60_000)
    server.change(Act.RELEASE, 3000)
    assert server.change(Act.RENEW, 60_000) == server.reserve().stage == Stage.OVER
    server.elapse(0)
    server.assert_ends_after(3000)


def test_many_expired_reservations_are_deleted_in_bounded_batches(server):
    for number in range(STARTED_AT_ONCE + ENDED_AT_ONCE):
        server.reserve(0, path=f"/{number}")
    while left := server.machine.ephemeral_count:
        server.elapse(1)
        assert server.machine.ephemeral_count == max(0, left - 5 * ENDED_AT_ONCE)


def test_a_stale_clock_update_continues_expiry_but_starts_no_newer_ttl(server):
    for number in range(ENDED_AT_ONCE + 1):
        seen = server.reserve(0, path=f"/{number}").token
    later = server.reserve().token
    server.elapse(1, seen)
    server.elapse(60_000, later)
    assert server.machine.ephemeral_count == 5
    server.elapse(60_000)
    server.assert_ends_after(1000)


def test_expiry_batches_are_smaller_when_the_reservation_znodes_are_large(server):
    for key in (b"a", b"b", b"c"):
        server.reserve(key=key)
    for name in server.names:
        request = SetDataRequest(f"/x/{name.decode()}", bytes(BYTES_AT_ONCE // 5), -1)
        server.client.ask(OpCode.SET_DATA, request)
    server.elapse(0)
    for left in (10, 5, 0):
        server.elapse(5000)
        assert len(server.names) == left
        assert server.machine.reservations.clock().is_behind == bool(left)


def test_a_reservation_rejected_by_a_quota_or_acl_creates_no_znodes(server):
    server.create("/x")
    server.create("/zookeeper/quota/x")
    server.create("/zookeeper/quota/x/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=3")
    server.create("/zookeeper/quota/x/zookeeper_stats", b"count=0,bytes=0")
    server.create("/closed", acl=(Acl(1, Id("world", "anyone")),))
    count = server.machine.node_count
    for path, error in (("/x", QuotaExceeded), ("/closed", NoAuth), ("/closed/below", NoAuth)):
        with pytest.raises(error):
            server.reserve(path=path)
        assert "changed" not in [each[0] for each in server.audience.heard]
    assert (server.machine.node_count, server.change(Act.RENEW)) == (count, Stage.OVER)


def test_a_restored_reservation_blocks_the_lock_for_its_full_ttl_and_cannot_be_renewed(server):
    server.reserve(60_000)
    server.elapse(0)
    server.elapse(50_000)
    guarded = server.names
    store = server.machine.store
    refound(store, Configuration.decode(configuration()), TIME_MS * 1000, print)
    server.machine = StateMachine(store)
    server.n = 0
    server.client = server.connect()
    assert server.change(Act.RENEW) == server.reserve().stage == Stage.OVER
    assert not guarded & server.names
    assert {each[49:] for each in guarded} == {each[49:] for each in server.names}
    server.elapse(0)
    server.assert_ends_after(60_000)


def test_reservations_are_unimplemented_below_their_format_level():
    with pytest.raises(Unimplemented):
        Reserving(attrs.evolve(SETTINGS, format_level=11)).reserve()


ODD_PATHS = (
    "/x/y", "", "/", "x", "//x", "/x/", "/x/..", "/x\0", "/" + "ü" * 2047, "/zookeeper/config",
    "/zookeeper/quota/x", "/zookeeper/quota/x/zookeeper_limits",
    "/zookeeper/quota/x/zookeeper_stats",
)  # fmt: skip


def odd_request(pick, names):
    child = f"/x/{pick([*names, b'y']).decode()}"
    path = pick(("/x", "/x", "/x", child, pick(ODD_PATHS)))
    key = pick((b"", b"a", b"b"))
    one, other = (pick((0, 1, 900, 5000, 5000, 604_800_000, pick((-1, 2**31 - 1)))) for _ in "12")
    token, block = (pick((0, 0, 0, 1, -(2**63), 2**63 - 1)) for _ in "12")
    data = pick((None, b"", b"countHardLimit=12", bytes(16384)))
    acl = pick((*[OPEN_ACL] * 6, None, (), (Acl(31, Id("auth", "")),)))
    deletes = [MultiOperation(OpCode.DELETE, DeleteRequest(each, -1)) for each in (child, path)]
    change = ChangeReservationRequest(path, key, token, pick(range(7)), one, block, other)
    read = GetReservationRequest(path, token or owner_of(seal_of(path.encode(), key)))
    return pick(
        (
            *[(OpCode.RESERVE, ReserveRequest(path, data, acl, key, one, other))] * 4,
            *[(OpCode.CHANGE_RESERVATION, change)] * 8,
            (OpCode.GET_RESERVATION, read),
            (OpCode.MULTI, MultiRequest(tuple(deletes))),
            (OpCode.DELETE, DeleteRequest(path, -1)),
            (OpCode.CREATE, CreateRequest(path, data, acl, 0)),
            (OpCode.SET_DATA, SetDataRequest(path, data, -1)),
        )
    )


def test_fuzzed_requests_neither_corrupt_the_state_nor_keep_a_reservation_from_expiring(server):
    store = server.machine.store
    names = []
    for _ in range(5000):
        names = sorted(server.names) or names
        opcode, request = odd_request(random.choice, names)
        body = bytearray(jute.encode(request))
        if random.random() < 0.1:
            at = random.randrange(len(body))
            body[at : at + random.choice((1, 1, 99))] = random.randbytes(1)
        with suppress(ZooKeeperError):
            # Skip corrupted creates: they might make an ephemeral znode that outlives the test's
            # reservations.
            if opcode != OpCode.CREATE or body == jute.encode(request):
                server.client.ask_bytes(opcode, bytes(body))
        if random.random() < 0.05:
            server.elapse(random.choice((0, 1000, 10**9)))
    assert names
    for _ in range(2):
        server.elapse(10**9)
    assert not [*store.rows(Table.RESERVATIONS), *store.rows(Table.TIMERS)]
    assert (server.machine.ephemeral_count, recompute_digest(store)) == (0, server.machine.digest)


def withdraw(server, waiter):
    request = ChangeReservationRequest("/x", b"a", waiter.token, Act.WITHDRAW, 0, waiter.version)
    return server.client.ask(OpCode.CHANGE_RESERVATION, request).stage


def test_only_the_latest_request_of_a_waiter_can_withdraw_it(server):
    server.reserve(key=b"holder")
    names = server.names
    first = server.reserve()
    second = server.reserve()
    server.change(Act.WAIT, 5000)
    assert withdraw(server, first) == Stage.REFUSED
    assert withdraw(server, second) == Stage.WAITING
    assert server.names == names


def test_a_waiter_that_has_acquired_the_lock_cannot_be_withdrawn(server):
    server.reserve(key=b"holder")
    waiter = server.reserve()
    server.change(Act.RELEASE, key=b"holder")
    server.change(Act.GRANT, 1000)
    assert withdraw(server, waiter) == Stage.REFUSED
    server.elapse(0)
    server.assert_ends_after(1000)


def test_format_level_12_does_not_support_withdrawing_a_waiter():
    server = Reserving(attrs.evolve(SETTINGS, format_level=12))
    server.reserve(key=b"holder")
    waiter = server.reserve()
    assert waiter.version == 0
    with pytest.raises(BadArguments):
        withdraw(server, waiter)
