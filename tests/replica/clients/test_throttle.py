"""Limits on new connections and sessions, like ZooKeeper's throttle and `maxClientCnxns`."""

import pytest

from coord.core.replica.clients.local_modes import OFF, UPGRADE
from coord.core.replica.clients.throttle import CHECKS_PER_TICK, AbandonedSessions, Throttle
from coord.core.replica.driver_interface import ClientLimits
from tests.replica.served import Served, ServedClient, limited, resume_elsewhere

KNOWN = 7


def test_the_throttle_refuses_new_sessions_but_not_resumed_ones():
    throttle = Throttle(ClientLimits(connects_max=2, connects_per_s=100))
    asked = [(0, 5), (0, 5), (0, 5), (KNOWN, 5), (0, 14), (0, 15), (0, 24), (KNOWN, 25), (0, 25)]
    answers = [throttle.admits(session, now_ms) for session, now_ms in asked]
    assert answers == [True, True, False, True, False, True, False, True, False]
    assert [throttle.admits(0, 60_000) for _ in range(3)] == [True, True, False]
    assert throttle.admitted == 7
    assert throttle.refused == 5


@limited(connections_per_host=2)
def test_the_connections_of_one_host_are_limited(served: Served):
    first, second, third = (served.client() for _ in range(3))
    assert [client.is_cut for client in (first, second, third)] == [False, False, True]
    for client in (first, third):
        served.clients.closed(client.connection)
    assert not served.client().is_cut
    assert served.client().is_cut


@limited(connects_max=1)
def test_a_throttled_connection_is_closed_at_once(served: Served):
    first, second = served.client(), served.client()
    for client in (first, second):
        client.connect()
    served.commit()
    assert len(first.received_frames()) == 1
    assert second.is_cut
    assert second.received_frames() == []
    assert served.clients.refusal_log.count == 1


def abandon(served: Served, how: str) -> ServedClient:
    """Connect a client, and disconnect it without closing its session.

    Raises ConnectionRefusedError if the replica refuses the client.
    """
    client = served.client()
    client.connect()
    if how != "before the welcome":
        served.commit()
    if how == "upgrading":
        client.create(f"/{served.machine.zxid}", flags=1)
    if client.is_cut:
        raise ConnectionRefusedError
    served.clients.closed(client.connection)
    served.commit()
    return client


@pytest.mark.parametrize("how", ["attached", "before the welcome", "local", "upgrading"])
@limited(abandoned_max=10)
def test_a_host_that_leaves_many_sessions_behind_gets_no_more_and_others_do(served, how):
    if how in ("local", "upgrading"):
        served.clients.admission.local.mode = UPGRADE
    for _ in range(5):
        abandon(served, how)
    served.pass_time(10)
    with pytest.raises(ConnectionRefusedError):
        abandon(served, how)
    assert "has left too many sessions behind" in served.warnings[0]
    assert ServedClient(served, "10.0.0.2").attach().timeout_ms


@pytest.mark.parametrize("how", ["resumed", "expired"])
@limited(abandoned_max=2)
def test_a_session_that_was_left_counts_until_it_is_resumed_or_ends(served, how):
    served.clients.admission.local.mode = UPGRADE if how == "expired" else OFF
    first = served.attached()
    served.clients.closed(first.connection)
    with pytest.raises(ConnectionRefusedError):
        abandon(served, "attached")
    if how == "resumed":
        assert served.client().attach(first.session.session_id, first.session.password).timeout_ms
    for _ in range(6):
        served.pass_time(1000, is_led=True)
    assert served.attached().session.timeout_ms


def test_a_session_that_is_abandoned_again_counts_once_for_its_newest_host():
    abandoned = AbandonedSessions(2)
    abandoned.add(KNOWN, 1, "old")
    abandoned.add(KNOWN, 2, "new")
    assert (abandoned.admits("old"), abandoned.admits("new")) == (True, False)
    assert abandoned.next_to_check() == [(KNOWN, 2)]


def test_very_many_abandoned_sessions_are_all_checked_in_turn():
    abandoned, count = AbandonedSessions(10_000), CHECKS_PER_TICK + 1
    for session_id in range(count):
        abandoned.add(session_id, 1, "host")
    for _ in range(2):
        first, second = abandoned.next_to_check(), abandoned.next_to_check()
        assert (len(first), len({*first, *second})) == (CHECKS_PER_TICK, count)


@limited(abandoned_max=2)
def test_a_session_that_is_resumed_at_another_replica_counts_no_longer(served, client):
    served.clients.closed(client.connection)
    served.commit([resume_elsewhere(client)])
    served.pass_time(10)
    assert served.attached().session.timeout_ms
