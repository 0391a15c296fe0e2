"""Which sessions a leader expires, and which it must not."""

from itertools import pairwise
from struct import unpack_from

import attrs
import pytest

from coord.replica import session_reports
from coord.replica.messages import Report
from coord.replica.session_expiry import NOTES_MAX, SessionExpiry, WriteAges
from coord.replica.session_reports import EXPIRED_AT_ONCE
from coord.wire.opcodes import OpCode
from coord.wire.requests import CreateRequest, CreateTtlRequest, DeleteRequest
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import OPEN, ServedClient

LEASE_MS = 1000
TIMEOUT_MS = 4000
HOME = 2


def new_leader() -> SessionExpiry:
    """A leader that began at 0 and has heard of session 7 from nobody."""
    expiry = SessionExpiry(LEASE_MS)
    expiry.attached(7, TIMEOUT_MS, 0)
    return expiry


def expiry_with_home() -> SessionExpiry:
    """A leader that has heard session 7 in a report which replica 2 sent at its own 50,000."""
    expiry = new_leader()
    expiry.reported(HOME, 50_000, [7], 1)
    return expiry


def first_overdue_ms(expiry: SessionExpiry, until_ms: int, reports: bool = False) -> int | None:
    for now_ms in range(0, until_ms, 10):
        if reports and now_ms % 100 == 0:
            expiry.reported(HOME, 50_000 + now_ms, [], now_ms + 1)
        if list(expiry.overdue(now_ms + 2)):
            return now_ms
    return None


def test_a_session_that_its_home_reports_no_more_is_overdue_after_its_timeout():
    assert first_overdue_ms(expiry_with_home(), 20_000, reports=True) == TIMEOUT_MS


@pytest.mark.parametrize(("begun", "leases"), [(expiry_with_home, 1), (new_leader, 2)])
def test_a_session_lives_one_more_lease_if_its_home_is_silent_and_two_without_a_home(begun, leases):
    assert 0 <= first_overdue_ms(begun(), 20_000) - TIMEOUT_MS - leases * LEASE_MS <= 20


def test_the_sessions_of_a_home_that_is_gone_when_the_leader_is_back_live_one_lease_longer():
    expiry = expiry_with_home()
    expiry.was_away(30_000, away_ms=29_000)
    assert list(expiry.overdue(30_000 + TIMEOUT_MS)) == []
    assert list(expiry.overdue(30_000 + TIMEOUT_MS + LEASE_MS + 10)) == [7]


def test_a_leader_that_stands_still_now_and_then_ends_the_sessions_of_the_dead_all_the_same():
    expiry = expiry_with_home()
    now_ms = 0
    while now_ms < 5 * TIMEOUT_MS:
        now_ms += 1_200  # a pause
        expiry.was_away(now_ms, away_ms=1_200)
        for _ in range(28):
            now_ms += 100
            expiry.reported(HOME, 50_000 + now_ms, [], now_ms)
            if list(expiry.overdue(now_ms)):
                return
    raise AssertionError("a dead client's session lives for ever")


def test_a_home_that_stood_still_has_time_to_hear_its_clients():
    expiry = expiry_with_home()
    back_ms = TIMEOUT_MS + LEASE_MS - 100
    for now_ms in range(back_ms, back_ms + TIMEOUT_MS, 100):
        expiry.reported(HOME, 50_000 + now_ms, [], now_ms)
        assert list(expiry.overdue(now_ms)) == []
    expiry.reported(HOME, 50_000 + back_ms + TIMEOUT_MS, [], back_ms + TIMEOUT_MS)
    assert list(expiry.overdue(back_ms + TIMEOUT_MS)) == [7]


def test_a_late_report_of_the_old_home_does_not_count_for_a_moved_session():
    expiry = expiry_with_home()
    expiry.attached(7, TIMEOUT_MS, 3_900, 20)
    expiry.reported(3, 1_000, [7], 3_950, 20)
    expiry.reported(HOME, 54_000, [7], 4_000, 19)
    for later_ms in range(0, TIMEOUT_MS + 100, 100):
        expiry.reported(3, 1_000 + later_ms, [], 3_950 + later_ms, 20)
    assert list(expiry.overdue(3_950 + TIMEOUT_MS)) == [7]


@pytest.mark.parametrize("until_ms", [2_000, 99_000])
def test_a_lagging_replica_keeps_newer_sessions_alive_only_for_a_bounded_time(until_ms):
    expiry = new_leader()
    expiry.attached(7, TIMEOUT_MS, 0, 20)
    end_ms = min(until_ms, TIMEOUT_MS) + TIMEOUT_MS + 2 * LEASE_MS
    for now_ms in range(0, end_ms, 100):
        if now_ms <= until_ms:
            expiry.reported(HOME, 50_000 + now_ms, [], now_ms, 19)
        assert list(expiry.overdue(now_ms)) == []
    assert list(expiry.overdue(end_ms)) == [7]


def test_a_report_ahead_of_the_leader_is_not_echoed_so_its_sessions_are_shown_again(ensemble):
    leader = ensemble[ensemble.leader].replica
    ahead = Report(0, (7,), leader.applied.index + 1, 0, is_short=False)
    assert leader.sessions.reported(HOME, ahead, leader.now_ms) is None
    level = attrs.evolve(ahead, index=ahead.index - 1)
    assert leader.sessions.reported(HOME, level, leader.now_ms) is not None


def test_a_session_that_is_resumed_with_a_shorter_timeout_gets_that_timeout():
    expiry = SessionExpiry(LEASE_MS)
    expiry.attached(7, 10 * TIMEOUT_MS, 0)
    expiry.attached(7, TIMEOUT_MS, 0)
    assert first_overdue_ms(expiry, 20_000) == TIMEOUT_MS + 2 * LEASE_MS


def test_an_overdue_session_is_named_again_only_after_another_timeout():
    expiry = new_leader()
    named = [now_ms for now_ms in range(0, 20_000, 10) for _ in expiry.overdue(now_ms)]
    assert [later - earlier for earlier, later in pairwise(named)] == [TIMEOUT_MS] * 3


def test_a_home_that_comes_back_may_have_heard_its_sessions_until_its_last_report():
    """It answered a ping at 39 s and died before it could report that."""
    expiry = SessionExpiry(1000)
    expiry.attached(7, 40_000, 0)
    expiry.reported(1, 500, [7], 100)
    expiry.reported(1, 39_400, [], 39_000)
    expiry.restarted(1)
    assert list(expiry.overdue(79_000)) == []
    assert list(expiry.overdue(82_000)) == [7]


@pytest.mark.parametrize("leader_changes", [False, True])
def test_an_answered_ping_holds_the_session_of_a_home_cut_off_at_once(ensemble, leader_changes):
    """Even if the leader heard of the session before its own next tick, or is a new one."""
    heir, home = ensemble.followers
    ensemble.stop(home)
    ensemble.run(12)  # from now on it reports between two ticks of the leader
    ensemble.start(home)
    ensemble.run(1000)
    clients = [ServedClient(ensemble[home]) for _ in range(20)]
    for client in clients:
        client.connect()
        ensemble.run(9)
    if leader_changes:
        ensemble.node(ensemble.leader).resign(heir)
    ensemble.run(TIMEOUT_MS - 700)
    assert (ensemble.leader == heir) is leader_changes
    for client in clients:
        client.send(OpCode.PING, xid=-2)
        assert client.xids()[-1] == -2
    ensemble.stop(home)
    ensemble.run(TIMEOUT_MS)
    machine = ensemble[ensemble.leader].clients.machine
    assert machine.session_count == len(clients)
    ensemble.run(3 * LEASE_MS)
    assert machine.session_count == 0


def test_when_very_many_sessions_end_at_once_others_go_on_writing(ensemble):
    home = ensemble.followers[0]
    for _ in range(3 * EXPIRED_AT_ONCE):
        ServedClient(ensemble[home]).connect()
    ensemble.run(1000)
    ensemble.stop(home)
    clients = ensemble[ensemble.leader].clients
    ahead = set()
    while clients.machine.session_count:
        ensemble.run(5)
        ahead.add(len(clients.origin.pending))  # of what somebody would write now
    assert max(ahead) == EXPIRED_AT_ONCE


# ------------------------------------------------------------------------------- how old a znode is
DAY_MS = 86_400_000
WALL_MS = 1_800_000_000_000


def test_ages_follow_the_replicas_own_clock_whatever_the_time_of_day():
    """What is older than its memory was as old at the beginning of that as the time of day tells.
    What was written while the clock was ahead is looked for after it was set right."""
    ages = WriteAges(10, WALL_MS, 0)
    assert ages.latest_ms(3000) == WALL_MS + 3000
    ages.note(11, WALL_MS + DAY_MS, 1000)
    ages.note(12, WALL_MS + 2000, 2000)
    assert ages.latest_ms(3000) == WALL_MS + DAY_MS + 2000
    assert ages.age_ms(11, WALL_MS + DAY_MS, 5000) == 4000
    assert ages.age_ms(12, WALL_MS + 2000, 5000) == 3000
    assert ages.age_ms(13, WALL_MS - DAY_MS, 5000) == 0  # it is not noted yet
    assert ages.age_ms(3, WALL_MS - 700, 5000) == 5700
    assert ages.age_ms(3, WALL_MS + DAY_MS, 5000) == 5000


def test_a_year_of_notes_is_bounded_and_gives_each_age_within_one_percent():
    ages = WriteAges(0, WALL_MS, 0)
    seconds = 0
    for zxid in range(1, 60_000):
        seconds += 1 if zxid % 1000 else 500_000
        ages.note(zxid, WALL_MS, 1000 * seconds)
    now_ms = 1000 * seconds
    assert len(ages._zxids) <= NOTES_MAX + 1
    for zxid in range(1, 60_000, 997):
        age_ms = now_ms - 1000 * (zxid + 499_999 * (zxid // 1000))
        assert 0.99 * age_ms - 1000 <= ages.age_ms(zxid, 0, now_ms) <= age_ms


# --------------------------------------------------------------------------- znodes with a lifetime
TTL_MS = 5000
PERSISTENT_WITH_TTL = 5
NO_NODE = -101


def set_clocks(ensemble: ServedEnsemble, ahead_ms: int) -> None:
    for host in ensemble.hosts.values():
        host.clock.wall_offset_ms = ahead_ms


@pytest.fixture
def ensemble() -> ServedEnsemble:
    ensemble = ServedEnsemble(3, founded_with={"ttl_nodes": True})
    set_clocks(ensemble, 0)
    ensemble.run(2000)
    return ensemble


def create(ensemble: ServedEnsemble, path: str) -> None:
    client = ensemble.client(ensemble.leader)
    client.send(OpCode.CREATE_TTL, CreateTtlRequest(path, b"", OPEN, PERSISTENT_WITH_TTL, TTL_MS))
    ensemble.run(100)
    assert [error for _, error, _ in client.replies()] == [0]


def ask(ensemble: ServedEnsemble, path: str) -> int:
    """The node's ctime, or an error."""
    client = ensemble.client(ensemble.leader)
    client.exists(path)
    ((_, error, body),) = client.replies()
    return error or int(unpack_from(">qqq", body)[2])


def test_a_clock_that_jumps_ahead_ends_no_node_before_its_time(ensemble):
    create(ensemble, "/a")
    set_clocks(ensemble, DAY_MS)
    ensemble.run(TTL_MS - 1000)
    create(ensemble, "/b")
    assert ask(ensemble, "/a") > 0
    ensemble.run(3000)
    assert ask(ensemble, "/a") == NO_NODE
    assert ask(ensemble, "/b") > DAY_MS


def test_a_node_from_while_the_clock_was_ahead_goes_in_time_also_under_another_leader(ensemble):
    set_clocks(ensemble, DAY_MS)
    create(ensemble, "/a")
    set_clocks(ensemble, 0)
    create(ensemble, "/b")
    assert 0 < ask(ensemble, "/b") < ensemble.now_ms
    ensemble.stop(ensemble.leader)
    ensemble.run(TTL_MS - 2000)
    assert ask(ensemble, "/a") > DAY_MS
    ensemble.run(4000)
    assert ask(ensemble, "/a") == NO_NODE


def test_a_leader_that_started_with_its_clock_ahead_expires_no_znode_early(ensemble):
    create(ensemble, "/a")
    heir = ensemble.followers[0]
    ensemble.stop(heir)
    ensemble.hosts[heir].clock.wall_offset_ms = DAY_MS
    ensemble.start(heir)
    ensemble.run(1500)
    set_clocks(ensemble, 0)
    ensemble.node(ensemble.leader).resign(heir)
    ensemble.run(2000)
    assert (ensemble.leader, ask(ensemble, "/a") > 0) == (heir, True)


def test_a_container_outlives_its_last_child_by_up_to_a_minute():
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    for path in ("/c", "/c/a"):
        client.send(OpCode.CREATE_CONTAINER, CreateRequest(path, b"", OPEN, 4))
    client.send(OpCode.DELETE, DeleteRequest("/c/a", -1))
    ensemble.run(30_000)
    assert ask(ensemble, "/c") > 0
    ensemble.run(31_000)
    assert ask(ensemble, "/c") == NO_NODE


@pytest.mark.parametrize("clock_ms", [0, 900_000])
def test_the_clock_of_a_restarted_home_is_not_compared_with_its_old_one(clock_ms):
    """The timeout begins anew, by the new clock, when the session is next checked."""
    expiry = expiry_with_home()
    expiry.restarted(HOME)
    overdue_ms = []
    for now_ms in range(100, 3 * TIMEOUT_MS, 100):
        expiry.reported(HOME, clock_ms + now_ms, [], now_ms)
        overdue_ms += [now_ms for _ in expiry.overdue(now_ms)]
    assert overdue_ms[0] == 2 * TIMEOUT_MS


def test_an_early_report_that_is_taken_up_late_moves_no_session_from_its_home():
    expiry = expiry_with_home()
    expiry.caught_up(3, 70_000, [7], 3000, 0)
    assert first_overdue_ms(expiry, 9000) == first_overdue_ms(expiry_with_home(), 9000)


def test_after_a_long_pause_of_the_leader_a_session_has_its_timeout_and_no_more():
    expiry = new_leader()
    expiry.was_away(60_000, 60_000)
    end_ms = 60_000 + TIMEOUT_MS + 2 * LEASE_MS
    assert [list(expiry.overdue(now_ms)) for now_ms in (end_ms - 1, end_ms)] == [[], [7]]


def test_a_leader_expires_sessions_only_while_it_has_a_lease(ensemble):
    leader = ensemble[ensemble.leader].replica
    ensemble.client(leader.id)
    late_ms = leader.now_ms + 60_000
    for pending in (0, 1):
        leader.sessions.tick(leader.machine, late_ms)
        assert len(leader.origin.pending) == pending
        leader.lease.echo(late_ms)


def test_more_empty_containers_than_one_batch_go_in_the_same_minute(monkeypatch):
    monkeypatch.setattr(session_reports, "REAPED_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(1)
    client = ensemble.client(1)
    for path in ("/c", "/d"):
        client.send(OpCode.CREATE_CONTAINER, CreateRequest(path, b"", OPEN, 4))
        client.create(f"{path}/a")
        client.send(OpCode.DELETE, DeleteRequest(f"{path}/a", -1))
    ensemble.run(65_000)
    assert (ask(ensemble, "/c"), ask(ensemble, "/d")) == (NO_NODE, NO_NODE)


def test_an_early_report_gives_a_home_to_the_session_that_it_was_early_for():
    expiry = SessionExpiry(LEASE_MS)
    expiry.reported(HOME, 50_000, [7], 1, 20)
    expiry.attached(7, TIMEOUT_MS, 1, 20)
    expiry.caught_up(HOME, 50_000, [7], 1, 20)
    assert first_overdue_ms(expiry, 9000) == first_overdue_ms(expiry_with_home(), 9000)


def test_a_pause_of_a_home_begins_beyond_one_lease():
    for away_ms, overdue_ms in (LEASE_MS, 4000), (LEASE_MS + 100, 5100):
        expiry = expiry_with_home()
        for now_ms in range(away_ms, 10_000, 100):
            expiry.reported(HOME, 50_000 + now_ms, [], now_ms + 1)
            if list(expiry.overdue(now_ms + 1)):
                break
        assert now_ms == overdue_ms


def test_a_timeout_must_pass_on_the_leaders_clock_too():
    expiry = new_leader()
    expiry.reported(HOME, 50_000, [7], 3000)
    for later_ms in range(LEASE_MS, TIMEOUT_MS + 1, LEASE_MS):  # they arrive together
        expiry.reported(HOME, 50_000 + later_ms, [], 3500)
    assert [list(expiry.overdue(now_ms)) for now_ms in (4000, 6999, 7000)] == [[], [], [7]]


def test_a_revoked_session_does_not_expire_while_a_lagging_replica_reports_its_pings():
    expiry = expiry_with_home()
    expiry.barred(7, TIMEOUT_MS, 100, index=5)
    for now_ms in range(200, 5 * TIMEOUT_MS, 100):
        expiry.reported(HOME, 50_000 + now_ms, [7], now_ms, index=4)
        assert not list(expiry.overdue(now_ms))
