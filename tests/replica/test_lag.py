"""How a replica measures its lag, and at which lags it turns clients away or is not ready."""

from types import SimpleNamespace

import pytest

from coord.core.replica.lag import CALM_MS, STEP_MS, STEPS_KEPT, CommitTimes, Lag, WritePace

pytestmark = pytest.mark.short


def test_the_lag_is_the_age_of_the_oldest_commit_that_is_lacking():
    times = CommitTimes()
    assert (times.lag_ms(0, 1000), times.index_at(1000)) == (0, 0)
    for index, now_ms in (5, 1000), (7, 1050), (7, 2000), (3, 2500), (9, 3000):
        times.note(index, now_ms)
    assert [times.lag_ms(index, 4000) for index in (0, 6, 7, 8, 9)] == [3000, 3000, 1000, 1000, 0]
    assert [times.index_at(then_ms) for then_ms in (999, 1000, 2999, 3000)] == [0, 7, 7, 9]


def test_old_commits_are_forgotten_but_a_replica_that_lacks_them_still_lags():
    times, last = CommitTimes(), 5 * STEPS_KEPT
    for index in range(1, last + 1):
        times.note(index, index * STEP_MS)
    assert STEPS_KEPT - 1 <= times.lag_ms(0, last * STEP_MS) // STEP_MS <= 2 * STEPS_KEPT


class Follower:
    """The `Lag` of a fake follower, which learns at N * 100 ms that entry N is committed."""

    def __init__(self) -> None:
        self._node = SimpleNamespace(
            known_commit_index=1, leader=1, disk=(2, 2), hears_leader=True, commit_index=0
        )
        self.lag = Lag(self._node)
        self.lag.are_writes_quick = True
        for _ in range(200):
            self.lags_by(0)

    def lags_by(self, ms: int, *, has_lease=True, is_busy=False, stalled_ms=0) -> Lag:
        index = self._node.known_commit_index = self._node.known_commit_index + 1
        applied = index - ms // 100 - bool(ms)
        self.lag.tick(
            applied, index * 100, has_lease=has_lease, is_busy=is_busy, stalled_ms=stalled_ms
        )
        assert self.lag.ms == ms
        return self.lag


def test_no_decision_flaps_while_the_lag_hovers_around_its_threshold():
    follower = Follower()
    turns_away = [follower.lags_by(ms).turns_away for ms in (400, 500, 400, 500, 300, 200, 400)]
    assert turns_away == [False, True, True, True, True, False, False]
    for ms, is_far in (9900, False), (10_000, True), (9900, True), (1000, True), (900, False):
        lag = follower.lags_by(ms)
        assert (lag.sends_away, lag.is_behind, not lag.is_ready) == (is_far,) * 3
    assert follower.lags_by(9900).is_ready


def test_clients_are_sent_away_early_only_while_a_stalled_log_lags_and_writes_are_quick():
    follower = Follower()
    assert not follower.lags_by(900, stalled_ms=60_000).sends_away
    assert not follower.lags_by(9000, stalled_ms=2000).sends_away
    assert follower.lags_by(1000, stalled_ms=2500).sends_away
    assert not follower.lags_by(1100).sends_away
    follower.lag.are_writes_quick = False
    assert not follower.lags_by(9000, stalled_ms=60_000).sends_away


def test_a_log_that_waits_until_entries_are_applied_does_not_count_as_stalled():
    assert not Follower().lags_by(5000, is_busy=True, stalled_ms=5000).sends_away


def test_a_replica_that_has_sent_clients_away_stays_unready_when_writes_become_slow():
    follower = Follower()
    follower.lags_by(10_000).are_writes_quick = False
    lag = follower.lags_by(10_000)
    assert (lag.sends_away, lag.is_ready) == (False, False)


@pytest.mark.parametrize("is_busy", [False, True])
def test_while_writes_are_slow_only_a_replica_that_waits_for_entries_turns_clients_away(is_busy):
    follower = Follower()
    follower.lag.are_writes_quick = False
    follower.lags_by(14_900, is_busy=is_busy)
    lag = follower.lags_by(15_000)
    assert lag.turns_away != is_busy
    assert (lag.sends_away, lag.is_ready, lag.is_behind) == (False, True, True)


def test_a_replica_that_has_caught_up_but_gets_no_lease_is_soon_no_longer_called_behind():
    follower = Follower()
    assert follower.lags_by(1000, has_lease=False).is_behind
    is_behind = [follower.lags_by(0, has_lease=False).is_behind for _ in range(60)]
    assert is_behind == [True] * 50 + [False] * 10


@pytest.mark.parametrize(
    ("waiting", "is_busy", "is_quick"), [(3, False, True), (12, False, False), (0, True, False)]
)
def test_writes_are_quick_unless_the_leader_is_busy_or_its_queue_holds_a_second_of_them(
    waiting, is_busy, is_quick
):
    """`WritePace` calls writes quick only if the leader is not busy and its queue is short.

    In this test the leader takes one write every 100 ms, and applies it 100 ms later.
    """
    node = SimpleNamespace(last_index=0, has_current_quorum=True)
    pace = WritePace(node, 0)
    said = []
    for node.last_index in range(1, 200):
        now_ms = 100 * node.last_index
        pace.tick(node.last_index, waiting, node.last_index - 1, now_ms, is_busy=is_busy)
        said.append(pace.are_writes_quick(now_ms))
    assert set(said[: CALM_MS // 100 - 1]) == {False}
    assert set(said[CALM_MS // 100 :]) == {is_quick}


def test_commits_from_a_time_without_a_lease_allow_no_proof_until_they_are_applied():
    follower = Follower()
    assert follower.lags_by(300).allows_proofs(applied=200, now_ms=20_200)
    assert not follower.lags_by(300, has_lease=False).allows_proofs(applied=203, now_ms=20_300)
    lag = follower.lags_by(300)
    assert [lag.allows_proofs(applied, 20_400) for applied in (203, 204)] == [False, True]
