"""Which sessions a leader expires, and when it deletes TTL znodes and empty containers."""

from itertools import pairwise
from struct import unpack_from

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.base.wire.requests import CreateRequest, CreateTtlRequest, DeleteRequest
from coord.base.wire.reservations import ReserveRequest
from coord.core.replica import session_reports
from coord.core.replica.messages import Report
from coord.core.replica.session_expiry import NOTES_MAX, SessionExpiry, WriteAges
from coord.core.replica.session_reports import EXPIRED_AT_ONCE
from tests.replica.ensemble import ServedEnsemble
from tests.replica.served import OPEN, ServedClient

LEASE_MS = 1000
TIMEOUT_MS = 4000
HOME = 2
LONG_AGO_MS = -100_000


def leader_of_a_session() -> SessionExpiry:
    """Return the `SessionExpiry` of a leader that was elected long ago, and has one session.

    Session 7 has connected at time 0, with entry 20.
    """
    expiry = SessionExpiry(LEASE_MS, LONG_AGO_MS, 20)
    expiry.attached(7, TIMEOUT_MS, 0, 20)
    return expiry


def expiry_with_claim() -> SessionExpiry:
    """Return a leader's `SessionExpiry` in which replica 2 has reported session 7 as alive.

    That report gives replica 2 a *claim*, which keeps the session from expiring. Replica 2 sent the
    report at 50,000 ms by its own clock.
    """
    expiry = leader_of_a_session()
    expiry.reported(HOME, 50_000, [7], 0, 20)
    return expiry


def is_overdue(expiry: SessionExpiry, now_ms: int) -> bool:
    return list(expiry.overdue(now_ms, contact_ms=now_ms)) == [7]


def first_overdue_ms(expiry, *, from_ms=0, reports_until_ms=-1, clock_ms=50_000, index=20):
    """Advance the time until session 7 is due to expire, and return that time, or None.

    Until `reports_until_ms`, replica 2 sends reports that do not list the session.
    """
    for now_ms in range(from_ms, from_ms + 60_000, 100):
        if now_ms <= reports_until_ms:
            expiry.reported(HOME, clock_ms + now_ms, [], now_ms, index)
        if is_overdue(expiry, now_ms):
            return now_ms
    return None


def test_a_claim_ends_when_its_replica_has_reported_for_a_timeout_without_the_session():
    assert first_overdue_ms(expiry_with_claim(), reports_until_ms=99_000) == TIMEOUT_MS


@pytest.mark.parametrize("last_ms", [0, 1000, TIMEOUT_MS - 100])
def test_a_claim_ends_when_its_replica_has_been_silent_for_a_timeout_and_a_lease(last_ms):
    overdue_ms = first_overdue_ms(expiry_with_claim(), reports_until_ms=last_ms)
    assert overdue_ms == last_ms + TIMEOUT_MS + LEASE_MS


def test_a_session_that_nobody_claims_is_overdue_a_timeout_after_its_attachment():
    assert first_overdue_ms(leader_of_a_session(), reports_until_ms=99_000) == TIMEOUT_MS


@pytest.mark.parametrize(("last_index", "leases"), [(19, 2), (18, 0)])
def test_a_new_leader_waits_two_leases_longer_for_a_session_of_an_earlier_epoch(last_index, leases):
    """A new leader delays the expiry of an older session, even if that session has reconnected.

    A previous connection of that session may still be getting replies.
    """
    expiry = SessionExpiry(LEASE_MS, 0, last_index)
    for index in (19, 20):
        expiry.attached(7, TIMEOUT_MS, 0, index)
    assert first_overdue_ms(expiry, reports_until_ms=99_000) == TIMEOUT_MS + leases * LEASE_MS


def test_silence_counts_only_while_no_newer_leader_can_exist():
    expiry, end_ms = expiry_with_claim(), TIMEOUT_MS + LEASE_MS
    assert list(expiry.overdue(end_ms + 1500, contact_ms=end_ms - 1)) == []
    assert list(expiry.overdue(end_ms + 1600, contact_ms=end_ms)) == [7]


def test_a_contact_that_the_leader_forgets_for_a_moment_delays_no_expiry():
    expiry = SessionExpiry(LEASE_MS, 900_000, 20)
    expiry.attached(7, TIMEOUT_MS, 1_000_000, 20)
    due_ms = 1_000_000 + TIMEOUT_MS
    assert not is_overdue(expiry, due_ms - 100)
    assert list(expiry.overdue(due_ms, contact_ms=-1)) == [7]


def test_a_report_of_one_replica_does_not_end_the_claim_of_another():
    expiry = expiry_with_claim()
    for now_ms in range(0, TIMEOUT_MS + LEASE_MS, 100):
        expiry.reported(3, now_ms, [] if now_ms else [7], now_ms, 20)
        assert not is_overdue(expiry, now_ms)
    assert is_overdue(expiry, TIMEOUT_MS + LEASE_MS)


def test_a_claim_outlasts_a_new_attachment():
    expiry = expiry_with_claim()
    expiry.attached(7, TIMEOUT_MS, 0, 20)
    assert first_overdue_ms(expiry) == TIMEOUT_MS + LEASE_MS


def test_the_reports_of_a_lagging_replica_keep_a_session_alive():
    expiry = leader_of_a_session()
    for now_ms in range(0, 9 * TIMEOUT_MS, 100):
        expiry.reported(HOME, 50_000 + now_ms, [7], now_ms, 19)
        assert not is_overdue(expiry, now_ms)


@pytest.mark.parametrize(
    ("last_ms", "overdue_ms"),
    [(2000, 2000 + TIMEOUT_MS + LEASE_MS), (99_000, 2 * TIMEOUT_MS + 2 * LEASE_MS)],
)
def test_a_replica_that_lacks_the_attachment_has_a_claim_for_a_bounded_time(last_ms, overdue_ms):
    expiry = leader_of_a_session()
    assert first_overdue_ms(expiry, reports_until_ms=last_ms, index=19) == overdue_ms


def test_a_lagging_replica_keeps_the_claim_of_its_report_when_that_of_the_attachment_has_ended():
    expiry, listed_ms = leader_of_a_session(), 9 * TIMEOUT_MS
    expiry.reported(HOME, 50_000 + listed_ms, [7], listed_ms, 19)
    last_ms = listed_ms + 3000
    overdue_ms = first_overdue_ms(expiry, from_ms=listed_ms, reports_until_ms=last_ms, index=19)
    assert overdue_ms == last_ms + TIMEOUT_MS + LEASE_MS


def test_a_report_ahead_of_the_leader_claims_a_session_that_the_leader_learns_of_later():
    expiry = SessionExpiry(LEASE_MS, LONG_AGO_MS, 20)
    expiry.reported(HOME, 50_000, [7], 0, 20)
    expiry.attached(7, TIMEOUT_MS, 0, 20)
    assert first_overdue_ms(expiry) == TIMEOUT_MS + LEASE_MS


def test_a_leader_keeps_no_claims_on_ended_sessions():
    expiry = expiry_with_claim()
    expiry.ended(7)
    for sessions in ([7, 8], []):
        expiry.reported(HOME, 50_100, sessions, 100, 20)
    reporter = expiry._reporters[HOME]
    assert (reporter.claims, reporter.unknown) == ({}, set())


@pytest.mark.parametrize("clock_ms", [0, 900_000])
def test_the_claims_of_an_old_link_end_a_timeout_after_its_lease(clock_ms):
    """A replica may have answered a ping under the old link's lease, and died before its report.

    So the session must last for its timeout after the end of that lease. A replica's *lease* is its
    permission to answer pings, which the leader grants for a limited time. A replica that reports a
    session as alive gets a *claim*, which keeps that session from expiring.
    """
    expiry = expiry_with_claim()
    expiry.reported(HOME, 51_000, [], 1000, 20)
    expiry.link_replaced(HOME)
    overdue_ms = first_overdue_ms(expiry, from_ms=3000, reports_until_ms=99_000, clock_ms=clock_ms)
    assert overdue_ms == 1000 + LEASE_MS + TIMEOUT_MS


def test_a_link_that_breaks_again_and_again_keeps_no_dead_session_alive():
    expiry = expiry_with_claim()
    for now_ms in range(500, TIMEOUT_MS + 500, 500):
        expiry.link_replaced(HOME)
        expiry.reported(HOME, 50_000 + now_ms, [], now_ms, 20)
    assert is_overdue(expiry, TIMEOUT_MS + 500)


def test_a_timeout_must_pass_on_the_leaders_clock_too():
    expiry = leader_of_a_session()
    expiry.reported(HOME, 50_000, [7], 3000, 20)
    for later_ms in range(LEASE_MS, TIMEOUT_MS + 1, LEASE_MS):  # the reports arrive together
        expiry.reported(HOME, 50_000 + later_ms, [], 3500, 20)
    assert [is_overdue(expiry, now_ms) for now_ms in (4000, 6999, 7000)] == [False, False, True]


@pytest.mark.parametrize(("begun", "leases"), [(leader_of_a_session, 0), (expiry_with_claim, 1)])
def test_after_a_long_pause_of_the_leader_a_session_has_its_timeout_and_no_more(begun, leases):
    expiry = begun()
    expiry.was_away(60_000, 60_000)
    assert first_overdue_ms(expiry, from_ms=60_000) == 60_000 + TIMEOUT_MS + leases * LEASE_MS


def test_a_leader_that_stands_still_now_and_then_ends_the_sessions_of_the_dead_all_the_same():
    expiry = expiry_with_claim()
    now_ms = 0
    while now_ms < 5 * TIMEOUT_MS:
        now_ms += 1_200  # a pause
        expiry.was_away(now_ms, away_ms=1_200)
        for _ in range(28):
            now_ms += 100
            expiry.reported(HOME, 50_000 + now_ms, [], now_ms, 20)
            if is_overdue(expiry, now_ms):
                return
    raise AssertionError("a dead client's session lives for ever")


@pytest.mark.parametrize(("away_ms", "overdue_ms"), [(1000, 4000), (1100, 5100), (4900, 8900)])
def test_a_replica_that_was_away_for_over_a_lease_has_time_to_hear_its_clients(away_ms, overdue_ms):
    expiry = expiry_with_claim()
    assert first_overdue_ms(expiry, from_ms=away_ms, reports_until_ms=99_000) == overdue_ms


def test_a_gap_in_the_reports_revives_no_claim_that_has_ended():
    expiry = expiry_with_claim()
    expiry.attached(7, TIMEOUT_MS, 2000, 20)  # the session has moved to another replica
    for now_ms in range(0, TIMEOUT_MS + 1, 500):
        expiry.reported(HOME, 50_000 + now_ms, [], now_ms, 20)
    assert first_overdue_ms(expiry, from_ms=5900, reports_until_ms=99_000) == 2000 + TIMEOUT_MS


def test_a_report_ahead_of_the_leader_is_not_echoed_so_its_sessions_are_shown_again(ensemble):
    leader = ensemble[ensemble.leader].replica
    ahead = Report(0, (7,), leader.applied.index + 1, 0, is_short=False)
    assert leader.sessions.reported(HOME, ahead, leader.now_ms) is None
    level = attrs.evolve(ahead, index=ahead.index - 1)
    assert leader.sessions.reported(HOME, level, leader.now_ms) is not None


def test_below_level_14_a_session_that_is_resumed_with_a_shorter_timeout_gets_that_timeout():
    expiry = SessionExpiry(LEASE_MS, LONG_AGO_MS, 20)
    expiry.attached(7, 10 * TIMEOUT_MS, 0, 19)
    expiry.attached(7, TIMEOUT_MS, 0, 20)
    assert first_overdue_ms(expiry) == TIMEOUT_MS


def test_an_overdue_session_is_named_again_only_after_another_timeout():
    expiry = leader_of_a_session()
    named = [now_ms for now_ms in range(0, 20_000, 10) if is_overdue(expiry, now_ms)]
    assert [later - earlier for earlier, later in pairwise(named)] == [TIMEOUT_MS] * 3


def test_a_leader_expires_sessions_only_while_it_has_a_lease(ensemble):
    leader = ensemble[ensemble.leader].replica
    ensemble.run(TIMEOUT_MS + 2 * LEASE_MS)
    session_id = ensemble.client(leader.id).connection.session_id
    ensemble.run(500)
    leader.sessions._leadership.expiry.attached(session_id, 100, leader.now_ms, 0)
    late_ms = leader.now_ms + 60_000
    for pending in (0, 1):
        leader.sessions.tick(leader.machine, late_ms)
        assert len(leader.origin.pending) == pending
        leader.lease.echo(late_ms)


@pytest.mark.parametrize("leader_changes", [False, True])
def test_an_answered_ping_holds_the_session_of_a_home_cut_off_at_once(ensemble, leader_changes):
    """A session lasts for its timeout after a ping, even if its replica stops right afterwards.

    That also holds if the leader got the session's first report between two of its own ticks, or if
    the leader is new.
    """
    heir, home = ensemble.followers
    ensemble.stop(home)
    ensemble.run(12)  # after this offset, the replica reports between two ticks of the leader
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
        ahead.add(len(clients.origin.pending))  # the writes that a new write would wait behind
    assert max(ahead) == EXPIRED_AT_ONCE


# ------------------------------------------------------------------------------- how old a znode is
DAY_MS = 86_400_000
WALL_MS = 1_800_000_000_000


def test_ages_follow_the_replicas_own_clock_whatever_the_time_of_day():
    """The age of a write is measured on the replica's monotonic clock.

    Only for a write from before `WriteAges` was created does the wall clock count: it gives the age
    at that moment. `latest_ms`, the latest timestamp that any write can have, allows for a wall
    clock that was ahead, even after that clock has been corrected.
    """
    ages = WriteAges(10, WALL_MS, 0)
    assert ages.latest_ms(3000) == WALL_MS + 3000
    ages.note(11, WALL_MS + DAY_MS, 1000)
    ages.note(12, WALL_MS + 2000, 2000)
    assert ages.latest_ms(3000) == WALL_MS + DAY_MS + 2000
    assert ages.age_ms(11, WALL_MS + DAY_MS, 5000) == 4000
    assert ages.age_ms(12, WALL_MS + 2000, 5000) == 3000
    assert ages.age_ms(13, WALL_MS - DAY_MS, 5000) == 0  # zxid 13 is not noted yet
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
    """Send `exists` to the leader, and return the znode's ctime, or the error code."""
    client = ensemble.client(ensemble.leader)
    client.exists(path)
    ((_, error, body),) = client.replies()
    return error or int(unpack_from(">qqq", body)[2])


def test_a_leader_without_a_quorum_proposes_no_expiry_no_reaping_and_no_time(ensemble):
    leader = ensemble[ensemble.leader].replica
    create(ensemble, "/a")
    ensemble.client(leader.id).send(OpCode.RESERVE, ReserveRequest("/r", b"", OPEN, b"", 9000, 0))
    session_id = ensemble.client(leader.id).connection.session_id
    assert leader.machine.reservations.clock() is not None
    ensemble.pause(*ensemble.followers)
    ensemble.until(lambda: not leader.node.established)
    # The session falls due while the leader's own lease still holds.
    leader.sessions._leadership.expiry.attached(session_id, 100, leader.now_ms, 0)
    leader.sessions.timekeeper._proposed_number = 0  # as if its last write had been committed
    number = leader.origin.next_number
    ensemble.run(2 * TTL_MS)
    assert leader.origin.next_number == number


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
