"""The rules of reservations, write by write."""

import attrs
import pytest

from coord.client import OPEN_ACL
from coord.consensus.configuration import Configuration
from coord.operations.machine import StateMachine
from coord.operations.refounding import refound
from coord.operations.reservations import ENDED_AT_ONCE, STARTED_AT_ONCE
from coord.operations.sessions import ElapseRequest, Internal
from coord.state.store import Table
from coord.state.tree import recompute_digest
from coord.wire.errors import NoAuth, QuotaExceeded, Unimplemented
from coord.wire.numbers import OpCode
from coord.wire.records import Acl, Id
from coord.wire.requests import CreateRequest
from coord.wire.reservations import Act, ChangeReservationRequest, ReserveRequest, Stage
from tests.operations.server import SETTINGS, TIME_MS, LoneReplica, configuration


class Reserving(LoneReplica):
    def __init__(self, settings=SETTINGS):
        super().__init__(settings)
        self.client = self.connect()

    def reserve(self, time_ms=1000, key=b"a", path="/x"):
        request = ReserveRequest(path, b"me", OPEN_ACL, key, time_ms, 5000)
        return self.client.ask(OpCode.RESERVE, request)

    def change(self, act, time_ms=0, key=b"a", token=0):
        request = ChangeReservationRequest("/x", key, token, act, time_ms)
        return self.client.ask(OpCode.CHANGE_RESERVATION, request).stage

    def create(self, path, data=b"", acl=OPEN_ACL):
        self.client.ask(OpCode.CREATE, CreateRequest(path, data, acl, 0))

    def elapse(self, elapsed_ms, seen_zxid=None):
        self.internal(Internal.ELAPSE, ElapseRequest(seen_zxid or self.machine.zxid, elapsed_ms))

    @property
    def names(self):
        return set(self.machine.store.children(b"/x"))

    def assert_ends_after(self, time_ms):
        names = self.names
        self.elapse(time_ms - 1)
        assert self.names == names != set()
        self.elapse(1)
        assert not self.names
        store = self.machine.store
        assert not [*store.rows(Table.RESERVATIONS), *store.rows(Table.TIMERS)]
        assert recompute_digest(store) == self.machine.digest


@pytest.fixture
def server():
    return Reserving()


def test_time_that_was_measured_before_a_write_does_not_count_against_it(server):
    before = server.reserve(key=b"earlier", path="/y").token
    server.reserve()
    server.elapse(60_000, seen_zxid=before)
    server.elapse(60_000)  # it began before the write, too
    server.assert_ends_after(1000)


def test_time_that_two_leaders_have_measured_counts_once(server):
    server.reserve()
    server.elapse(0)
    seen = server.machine.zxid
    server.elapse(600, seen)
    server.elapse(700, seen)
    server.assert_ends_after(400)


def test_the_time_of_day_does_not_count(server):
    server.reserve()
    server.elapse(0)
    server.time_ms += 10**10
    server.assert_ends_after(1000)


@pytest.mark.parametrize("has_started", [False, True])
def test_a_renewal_changes_no_znode_and_never_shortens(server, has_started):
    server.reserve(60_000)
    if has_started:
        server.elapse(0)
    assert server.change(Act.RENEW, 1000) == Stage.HELD
    assert [each[0] for each in server.audience.heard] == ["applied"]
    server.elapse(0)
    server.assert_ends_after(60_000)


@pytest.mark.parametrize("act", Act)
def test_no_act_reaches_a_reservation_that_has_ended_or_its_successor(server, act):
    first = server.reserve()
    server.change(Act.RELEASE)
    assert (server.change(act, 9000), server.names) == (Stage.OVER, set())
    assert server.reserve().token > first.token
    assert server.change(act, 9000, token=first.token) == Stage.OVER
    assert server.change(act, 9000, key=b"guess") == Stage.OVER
    server.elapse(0)
    server.assert_ends_after(1000)


def test_a_waiter_lasts_only_its_short_time_and_a_renewal_does_not_grant_it(server):
    server.reserve(key=b"holder")
    assert server.reserve(600_000).stage == Stage.WAITING
    server.change(Act.RELEASE, key=b"holder")
    assert server.change(Act.RENEW, 600_000) == Stage.WAITING
    server.elapse(0)
    server.assert_ends_after(5000)


def test_a_release_may_leave_the_queue_blocked_for_a_time(server):
    server.reserve(60_000)
    server.change(Act.RELEASE, 3000)
    assert server.change(Act.RENEW, 60_000) == server.reserve().stage == Stage.OVER
    server.elapse(0)
    server.assert_ends_after(3000)


def test_many_that_are_due_end_in_bounded_steps(server):
    for number in range(STARTED_AT_ONCE + ENDED_AT_ONCE):
        server.reserve(0, path=f"/{number}")
    while left := server.machine.ephemeral_count:
        server.elapse(1)
        assert server.machine.ephemeral_count == max(0, left - 5 * ENDED_AT_ONCE)


def test_a_quota_or_an_acl_refuses_all_its_znodes(server):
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


def test_after_a_restore_it_blocks_for_its_whole_time_but_neither_renews_nor_guards(server):
    server.reserve(60_000)
    server.elapse(0)
    server.elapse(50_000)
    guarded, store = server.names, server.machine.store
    refound(store, Configuration.decode(configuration()), TIME_MS)
    server.machine, server.n = StateMachine(store), 0
    server.client = server.connect()
    assert server.change(Act.RENEW) == server.reserve().stage == Stage.OVER
    assert not guarded & server.names
    assert {each[49:] for each in guarded} == {each[49:] for each in server.names}
    server.elapse(0)
    server.assert_ends_after(60_000)


def test_they_wait_for_their_format_level():
    with pytest.raises(Unimplemented):
        Reserving(attrs.evolve(SETTINGS, format_level=11)).reserve()
