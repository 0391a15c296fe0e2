"""A replica's lease from the leader, and the read barriers that a sync has to wait for.

A replica's *lease* is the time for which the leader lets it answer its clients' pings. A *read
barrier* is a log index, confirmed by the leader, that the replica must have applied before it
answers a sync.
"""

import pytest

from coord.core.replica.clients.connections import InFlightRequest
from coord.core.replica.clients.leases import ReadBarriers, ReplicaLease
from coord.core.replica.messages import BarrierReply, BarrierRequest, Echo, encode
from tests.replica.ensemble import ServedEnsemble


def test_a_lease_counts_from_the_newest_report_that_was_echoed():
    lease = ReplicaLease(1000)
    assert not lease.holds(0)
    for sent_ms in (500, 400):
        lease.echo(sent_ms)
    assert (lease.holds(1500), lease.holds(1501)) == (True, False)


@pytest.fixture
def syncs(client):
    return [(InFlightRequest(client.connection, xid, 0, 0, 0), b"") for xid in (1, 2)]


def test_a_sync_needs_a_barrier_that_was_asked_for_after_it_came(syncs):
    barriers = ReadBarriers(1)
    barriers.add(*syncs[0])
    first = barriers.ask(0)
    barriers.add(*syncs[1])
    assert barriers.ask(0) is None
    barriers.confirmed(first, 5)
    second = barriers.ask(0)
    barriers.confirmed(first, 5)
    assert [barriers.passed(index) for index in (4, 5, 9)] == [[], [syncs[0]], []]
    barriers.confirmed(second, 7)
    assert barriers.passed(9) == [syncs[1]]


def test_a_question_that_is_asked_again_has_a_new_token_and_a_new_timeout(syncs):
    barriers = ReadBarriers(1)
    barriers.add(*syncs[0])
    old = barriers.ask(100)
    assert (barriers.is_lost(2100, 2000), barriers.is_lost(2101, 2000)) == (False, True)
    barriers.add(*syncs[1])
    barriers.ask_again()
    new = barriers.ask(2101)
    barriers.confirmed(old, 5)
    assert (barriers.passed(9), barriers.is_lost(4101, 2000)) == ([], False)
    barriers.confirmed(new, 5)
    assert (barriers.passed(9), barriers.is_lost(9999, 2000)) == (syncs, False)


def overlapping(syncs):
    """Return a `ReadBarriers` that has asked the leader at 0 and 4 ms, and the two tokens."""
    barriers = ReadBarriers(1)
    barriers.add(*syncs[0])
    first = barriers.ask(0)
    barriers.add(*syncs[1])
    assert barriers.ask(3) is None
    return barriers, first, barriers.ask(4)


def test_a_barrier_reply_releases_only_the_syncs_that_arrived_before_its_request(syncs):
    barriers, first, second = overlapping(syncs)
    barriers.confirmed(first, 5)
    assert barriers.passed(5) == [syncs[0]]
    barriers.confirmed(second, 6)
    assert [barriers.passed(index) for index in (5, 6)] == [[], [syncs[1]]]


def test_a_later_barrier_reply_also_releases_the_syncs_of_a_lost_reply(syncs):
    barriers, _, second = overlapping(syncs)
    barriers.confirmed(second, 6)
    assert barriers.passed(6) == syncs


def test_a_barrier_reply_with_an_unknown_token_is_ignored(syncs):
    barriers, _, second = overlapping(syncs)
    barriers.confirmed(second + 1, 6)
    assert barriers.passed(6) == []


def test_all_syncs_are_requeued_when_the_oldest_barrier_request_times_out(syncs):
    barriers, _, _ = overlapping(syncs)
    assert barriers.is_lost(2001, 2000)
    barriers.ask_again()
    assert barriers.waiting == syncs


def test_a_restarted_replica_uses_no_token_of_its_last_process(syncs):
    before = ReadBarriers(1)
    after = ReadBarriers(2)
    for barriers in (before, after):
        barriers.add(*syncs[0])
    assert before.ask(0) != after.ask(0)


@pytest.fixture
def follower(ensemble):
    return ensemble[ensemble.followers[0]].replica


def test_only_the_leader_renews_a_lease_or_confirms_a_barrier(ensemble, follower):
    client = ensemble.client(follower.id)
    ensemble.network.hold(follower.id, ensemble.leader, 500_000)
    client.sync()
    ensemble.run(10)
    link = follower.links.ready[ensemble.followers[1]]
    echoed_ms = follower.lease.echoed_ms
    follower.received(link, encode(Echo(follower.now_ms, 0, is_short=False)))
    follower.received(link, encode(BarrierReply(follower.clients.barriers._token, 0)))
    assert (follower.lease.echoed_ms, client.xids()) == (echoed_ms, [])


@pytest.mark.rule("effects 6")
def test_a_sync_that_the_old_leader_never_got_goes_to_the_new_one_at_once(ensemble):
    leader = ensemble.leader
    (home, heir) = ensemble.followers
    client = ensemble.client(home)
    ensemble[leader].replica._receivers[BarrierRequest] = lambda _peer, _message: None
    xid = client.sync()
    ensemble.run(10)
    ensemble.node(leader).resign(heir)
    ensemble.until(lambda: ensemble.leader == heir)
    ensemble.run(200)
    assert client.xids() == [xid]


@pytest.mark.rule("effects 6")
def test_a_sync_is_answered_when_the_entries_that_waited_before_it_are_applied(ensemble, follower):
    reader = ensemble.client(follower.id)
    writer = ensemble.client(ensemble.leader)
    fan_out = follower.clients.back_pressure.fan_out
    fan_out.is_behind = True  # so no entry is applied
    writer.create("/a")
    ensemble.until(lambda: follower.is_behind)
    xid = reader.sync()
    ensemble.run(100)
    assert reader.xids() == []
    fan_out.is_behind = False
    ensemble[follower.id].round([])
    assert reader.xids() == [xid]


def delay_heartbeats(ensemble):
    """Hold back the leader's messages for the next 500 ms, so that no heartbeat confirms a read."""
    for peer in ensemble.followers:
        ensemble.network.hold(ensemble.leader, peer, 500_000)


def test_replicas_schedule_a_wakeup_for_the_next_overlapping_read_confirmation():
    ensemble = ServedEnsemble.led(5)
    follower = ensemble[ensemble.followers[0]].replica
    one, other = (ensemble.client(peer) for peer in ensemble.followers[:2])
    delay_heartbeats(ensemble)
    for client in one, other, one:
        client.sync()
        ensemble.run(1)
    for replica in follower, ensemble[ensemble.leader].replica:
        assert replica.now_ms < replica.due_ms <= replica.now_ms + 4


def test_syncs_cause_bounded_traffic_while_no_confirmation_comes():
    ensemble = ServedEnsemble.led(5)
    clients = [ensemble.client(peer) for peer in ensemble.followers[:2]]
    delay_heartbeats(ensemble)
    before = ensemble.network.sent
    xids = [[], []]
    for step in range(400):
        xids[step % 2].append(clients[step % 2].sync())
        ensemble.run(1)
    for name, links in ("BarrierRequest", 2), ("Heartbeat", 4):
        per_link = (ensemble.network.sent[name] - before[name]) / links
        assert 30 <= per_link <= 55
    ensemble.run(200)
    assert [client.xids() for client in clients] == xids


@pytest.mark.rule("L10")
def test_a_new_disk_that_follows_a_deposed_leader_gets_no_barrier_from_it(ensemble):
    """A follower has helped to elect a new leader, and then restarts with an empty disk.

    It no longer knows of that election, and follows the deposed leader. That leader must not count
    the new disk to confirm a read.
    """
    old = ensemble.leader
    wiped, other = ensemble.followers
    for peer in wiped, other:
        ensemble.network.break_link(old, peer)
    ensemble.network.isolate({old})
    ensemble.await_leader(other_than=old)
    ensemble.hosts[wiped].wipe()
    ensemble.network.isolate({other})
    ensemble.start(wiped)
    ensemble.until(lambda: ensemble.node(wiped).established)
    assert ensemble.node(wiped).leader == old
    barriers = ensemble[wiped].clients.barriers
    token = barriers.reserve()
    ensemble.run(1000)
    assert ensemble.network.sent["BarrierRequest"]
    assert not barriers.has_passed(token)
