"""How the leader advances the replicated clock by which reservations expire.

A reservation is a lock that lasts for a fixed time instead of for a session.
"""

import pytest

from coord.base.wire.numbers import OpCode
from coord.base.wire.reservations import ReserveRequest
from coord.client import OPEN_ACL
from coord.core.replica.clients.origin import Origin
from coord.core.replica.timekeeper import Timekeeper
from tests.operations.reserving import Reserving
from tests.replica.ensemble import ServedEnsemble


class Leader(Reserving):
    def __init__(self):
        super().__init__()
        self.origin = Origin(1, 1)
        self.keeper = Timekeeper(self.origin)

    def tick(self, now_ms, leads=True):
        """Apply the write that the previous tick proposed, then poll the timekeeper."""
        if self.origin.pending:
            self.write(self.origin.pending[0][0])
            self.origin.resolve(1, self.origin.first_pending)
        self.keeper.poll(self.machine, now_ms, leads=leads)

    def end_ms(self, now_ms):
        while self.names:
            self.tick(now_ms := now_ms + 100)
        return now_ms


def test_commit_latency_does_not_accumulate_and_delay_a_reservations_expiry():
    leader = Leader()
    leader.reserve(600_000)
    assert 600_000 <= leader.end_ms(0) < 601_000


@pytest.mark.parametrize("paused_at_ms", range(1000, 2100, 100))
def test_a_leader_stall_just_before_a_reservation_is_created_does_not_shorten_its_ttl(paused_at_ms):
    leader = Leader()
    leader.reserve(600_000, path="/other")
    for now_ms in range(0, paused_at_ms, 100):
        leader.tick(now_ms)
    leader.reserve(5000)  # arrives in a 60 s stall, after the leader has read its clock
    leader.tick(paused_at_ms)
    assert leader.end_ms(paused_at_ms + 60_000) >= paused_at_ms + 65_000


def test_a_new_leader_counts_the_time_it_observed_as_a_follower_toward_ttls():
    follower = Leader()
    follower.reserve(10_000)
    follower.elapse(0)
    for now_ms in range(500_000, 508_000, 100):
        follower.tick(now_ms, leads=False)
        assert not follower.origin.pending
    assert 510_000 <= follower.end_ms(508_000) < 510_500


def test_an_idle_leader_deletes_a_batch_of_expired_reservations_in_every_tick(monkeypatch):
    monkeypatch.setattr("coord.core.operations.reservations.ENDED_AT_ONCE", 1)
    ensemble = ServedEnsemble.led(3)
    client = ensemble.client(1)
    for number in range(100):
        client.send(OpCode.RESERVE, ReserveRequest(f"/{number}", b"", OPEN_ACL, b"", 1000, 0))
    ensemble.run(1000)
    replica = ensemble[1].replica
    assert replica.machine.ephemeral_count == 500
    ensemble.run(1000 + 100 * replica.tick_every_ms)
    assert replica.machine.ephemeral_count == 0
