"""When an idle ensemble sends fewer heartbeats, and how soon it reacts to requests and silence."""

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.core.replica.idle import Idleness
from coord.core.replica.messages import Echo
from tests.replica.ensemble import ServedEnsemble

PING_XID = -2


def idle(*arguments, **plan):
    """Return an ensemble that has been idle for 2 s, and a client of one of its followers."""
    ensemble = ServedEnsemble.led(*arguments or (3,), **plan)
    client = ensemble.client(ensemble.followers[0])
    ensemble.run(2000)
    return ensemble, client


def last_heartbeat(ensemble):
    """The number of the newest heartbeat that a follower has answered."""
    progress = ensemble.node(ensemble.leader)._role.progress
    return max(each.answered_beat for each in progress.values())


def heartbeats_in(ensemble, duration_ms, each_100_ms=lambda: None):
    before = last_heartbeat(ensemble)
    for _ in range(duration_ms // 100):
        each_100_ms()
        ensemble.run(100)
        assert all(ensemble[number].replica.serves for number in ensemble.living)
    return last_heartbeat(ensemble) - before


def test_pings_are_answered_and_leave_the_ensemble_idle():
    ensemble, client = idle()
    assert heartbeats_in(ensemble, 3000, lambda: client.send(OpCode.PING, xid=PING_XID)) <= 8
    assert client.xids() == [PING_XID] * 30


def test_an_idle_replica_is_due_only_when_a_heartbeat_is():
    ensemble, _client = idle()
    for number in ensemble.living:
        replica = ensemble[number].replica
        ensemble.until(lambda replica=replica: replica._ticked_ms == replica.now_ms)
        assert 400 <= replica.due_ms - replica.now_ms <= 425


@pytest.mark.parametrize("request_of", [lambda c: c.exists("/"), lambda c: c.create("/a")])
def test_any_other_request_brings_all_heartbeats_back(request_of):
    ensemble, client = idle()
    assert heartbeats_in(ensemble, 3000, lambda: request_of(client)) >= 26


def test_heartbeats_are_as_frequent_as_the_least_patient_replica_needs_them():
    ensemble, client = idle(sleeps=True)
    replica = ensemble[ensemble.followers[0]].replica
    settings = attrs.evolve(replica.settings.node, election_ms=375)
    replica.idleness = Idleness(settings, replica.node, replica.lease, replica.links)
    ensemble.run(1000)
    assert 18 <= heartbeats_in(ensemble, 3000, lambda: client.send(OpCode.PING, xid=PING_XID)) <= 21


def test_a_replica_that_reports_no_idleness_gets_every_heartbeat():
    ensemble, _client = idle()
    sessions = ensemble[ensemble.followers[0]].replica.sessions
    sessions.take_report = lambda state, now_ms, _, take=sessions.take_report, **_new: take(
        state, now_ms, 0
    )
    ensemble.run(500)
    assert heartbeats_in(ensemble, 3000) >= 26


def test_a_leader_that_falls_silent_is_replaced_as_soon_as_a_busy_one():
    ensemble, _client = idle(sleeps=True)
    silent, begun_ms = ensemble.leader, ensemble.now_ms
    ensemble.pause(silent)
    ensemble.until(lambda: any(ensemble.node(n).epoch & 0xFF00 != silent << 8 for n in (1, 2, 3)))
    assert ensemble.now_ms - begun_ms <= 1550


def test_a_short_lease_outlasts_heartbeats_that_come_a_little_early():
    ensemble, _client = idle(tick_ms=300, sleeps=True)
    replicas = [ensemble[number].replica for number in ensemble.living]
    assert not ensemble.run(10_000, lambda: not all(each.serves for each in replicas))


def test_a_silent_session_expires_within_two_idle_heartbeats_of_its_timeout():
    ensemble = ServedEnsemble.led(3, sleeps=True)
    client = ensemble.client(ensemble.followers[0])
    ensemble.run(2000)
    client.send(OpCode.PING, xid=PING_XID)
    heard_ms, timeout_ms = ensemble.now_ms, client.connection.timeout_ms
    ensemble.until(lambda: client.is_cut, 60_000)
    assert 0 <= ensemble.now_ms - heard_ms - timeout_ms <= 2 * 425 + 100


def test_a_window_stays_open_while_the_ensemble_is_idle():
    ensemble, client = idle(5, "simple L=3 R=3 F=4")
    window = ensemble.node(ensemble.leader).window
    assert heartbeats_in(ensemble, 3000, lambda: client.send(OpCode.PING, xid=PING_XID)) <= 8
    client.create("/a")
    ensemble.run(500)
    assert {ensemble.node(number).window for number in ensemble.living} == {window} != {0}


def test_a_peer_on_a_new_link_allows_nothing_until_it_has_reported():
    """The leader sends heartbeats at the full rate until a reconnected peer has reported.

    The peer may have restarted, and then needs every heartbeat.
    """
    ensemble, _client = idle()
    leader, peer = ensemble[ensemble.leader].replica, ensemble.followers[0]
    ensemble[peer].replica._report = lambda: None
    leader.idleness.link_changed(peer, 0)
    before = last_heartbeat(ensemble)
    ensemble.run(1200)
    assert last_heartbeat(ensemble) - before >= 8


def test_a_replica_without_a_lease_is_not_idle():
    ensemble, _client = idle()
    replica = ensemble[ensemble.followers[0]].replica
    replica._receivers[Echo] = lambda _peer, _message: None
    ensemble.run(1500)
    assert (replica.serves, replica.idleness.is_idle) == (False, False)


def test_a_request_ends_the_long_wait_for_the_next_heartbeat_at_once():
    ensemble, _client = idle()
    leader, client = ensemble[ensemble.leader].replica, ensemble.client(ensemble.leader)
    ensemble.until(lambda: leader.node.deadline_ms - leader.now_ms > 350)
    assert heartbeats_in(ensemble, 200, lambda: client.exists("/")) >= 1
