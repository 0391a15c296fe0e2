"""The leader's record of elapsed time."""

import pytest

from coord.client import OPEN_ACL
from coord.replica.clients.origin import Origin
from coord.replica.timekeeper import Timekeeper
from coord.wire.numbers import OpCode
from coord.wire.reservations import ReserveRequest
from tests.operations.test_reservations import Reserving
from tests.replica.ensemble import ServedEnsemble


class Leader(Reserving):
    def __init__(self):
        super().__init__()
        self.origin = Origin(1, 1)
        self.keeper = Timekeeper(self.origin)

    def tick(self, now_ms, leads=True):
        """Apply what the previous tick has proposed, and look."""
        if self.origin.pending:
            self.write(self.origin.pending[0][0])
            self.origin.resolve(1, self.origin.first_pending)
        self.keeper.look(self.machine, now_ms, leads=leads)

    def end_ms(self, now_ms):
        while self.names:
            self.tick(now_ms := now_ms + 100)
        return now_ms


def test_the_latency_of_commits_does_not_add_up():
    leader = Leader()
    leader.reserve(600_000)
    assert 600_000 <= leader.end_ms(0) < 601_000


@pytest.mark.parametrize("paused_at_ms", range(1000, 2100, 100))
def test_a_pause_between_reading_the_time_and_a_write_does_not_count(paused_at_ms):
    leader = Leader()
    leader.reserve(600_000, path="/other")
    for now_ms in range(0, paused_at_ms, 100):
        leader.tick(now_ms)
    leader.reserve(5000)  # sent a minute after the time that this round has read
    leader.tick(paused_at_ms)
    assert leader.end_ms(paused_at_ms + 60_000) >= paused_at_ms + 65_000


def test_a_new_leader_counts_the_time_that_it_has_seen_pass_as_a_follower():
    follower = Leader()
    follower.reserve(10_000)
    follower.elapse(0)
    for now_ms in range(500_000, 508_000, 100):
        follower.tick(now_ms, leads=False)
        assert not follower.origin.pending
    assert 510_000 <= follower.end_ms(508_000) < 510_500


def test_a_leader_with_nothing_else_to_do_works_off_a_backlog_at_each_tick(monkeypatch):
    monkeypatch.setattr("coord.operations.reservations.ENDED_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(3)
    client = ensemble.client(1)
    for number in range(100):
        client.send(OpCode.RESERVE, ReserveRequest(f"/{number}", b"", OPEN_ACL, b"", 1000, 0))
    ensemble.run(1000)
    replica = ensemble[1].replica
    assert replica.machine.ephemeral_count == 500
    ensemble.run(1000 + 100 * replica.tick_every_ms)
    assert replica.machine.ephemeral_count == 0
