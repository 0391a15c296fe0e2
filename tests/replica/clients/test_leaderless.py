"""When a replica without a leader closes the connections that wait for one."""

import pytest

from coord.base.wire.numbers import CreateFlag
from coord.core.consensus.messages import PreVoteReply
from coord.core.replica.clients.leaderless import QUESTION_NONCE, Leaderless
from tests.replica.ensemble import ServedEnsemble, WakingClient

REQUESTS = {"write": lambda client: client.create("/a"), "sync": lambda client: client.sync()}


def cut(ensemble, number, *peers):
    """Drop a replica's messages to and from `peers`, and wait until it has lost its leader."""
    ensemble.network.partition(
        {pair for peer in peers for pair in [(number, peer), (peer, number)]}
    )
    ensemble.until(lambda: not ensemble.node(number).established)


def time_until_cut(ensemble, client):
    begun_ms = ensemble.now_ms
    ensemble.until(lambda: client.is_cut)
    return ensemble.now_ms - begun_ms


@pytest.mark.parametrize("request_kind", REQUESTS)
@pytest.mark.parametrize(("reaches_a_peer", "limit_ms"), [(False, 2000), (True, 600)])
def test_a_client_that_waits_for_the_leader_is_closed_and_an_idle_one_stays(
    request_kind, reaches_a_peer, limit_ms
):
    ensemble = ServedEnsemble.led(3)
    own, other = ensemble.followers
    waiting, idle = ensemble.client(own), ensemble.client(own)
    cut(ensemble, own, ensemble.leader, *[] if reaches_a_peer else [other])
    REQUESTS[request_kind](waiting)
    assert time_until_cut(ensemble, waiting) == pytest.approx(limit_ms, abs=150)
    assert not idle.is_cut

    REQUESTS[request_kind](idle)
    assert time_until_cut(ensemble, idle) < 100


@pytest.mark.parametrize(("voters", "followers"), [(3, 0), (5, 1)])
def test_a_leader_without_a_quorum_counts_as_none_for_itself_and_its_followers(voters, followers):
    ensemble = ServedEnsemble.led(voters)
    minority = [ensemble.leader, *ensemble.followers[:followers]]
    majority = ensemble.followers[followers:]
    clients = [ensemble.client(number) for number in minority]
    ensemble.network.partition(
        {pair for a in minority for b in majority for pair in [(a, b), (b, a)]}
    )
    for client in clients:
        client.create("/a")
    lost_ms, cut_ms = {}, {}
    for _ in range(100):
        ensemble.run(50)
        for number, client in zip(minority, clients, strict=True):
            if not ensemble.node(number).established:
                lost_ms.setdefault(number, ensemble.now_ms)
            if client.is_cut:
                cut_ms.setdefault(number, ensemble.now_ms)
    for number in minority:
        assert cut_ms[number] - lost_ms[number] == pytest.approx(2000, abs=150)


@pytest.mark.parametrize("observers", [0, 1])
def test_a_new_client_is_turned_away_at_once_while_a_peer_serves(observers):
    ensemble = ServedEnsemble.led(3, observers=observers)
    own = 4 if observers else ensemble.followers[0]
    cut(ensemble, own, ensemble.leader)
    ensemble.run(800)
    client = WakingClient(ensemble[own])
    client.connect()
    assert time_until_cut(ensemble, client) < 100


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("end", ["stop", "pause"])
@pytest.mark.parametrize("voters", [3, 5])
def test_an_ordinary_election_loses_no_reply(voters, end, seed):
    ensemble = ServedEnsemble.led(voters, seed=seed)
    clients = [ensemble.client(number) for number in ensemble.followers]
    getattr(ensemble, end)(ensemble.leader)
    xids = [[client.create("/a"), client.sync()] for client in clients]
    ensemble.run(2600)
    assert [client.xids() for client in clients] == xids
    assert not any(client.is_cut for client in clients)


def test_peers_that_hear_the_old_leader_and_then_the_new_one_prove_nothing():
    ensemble = ServedEnsemble.led(3)
    own, other = ensemble.followers
    client = ensemble.client(own)
    cut(ensemble, own, ensemble.leader, other)
    client.sync()
    ensemble.run(200)
    replica = ensemble[own].replica
    now_ms = replica.now_ms
    period = Leaderless(
        replica.settings, replica.node, replica.clients, lambda _question: None, now_ms
    )
    for epoch, after_ms in [(7, 0), (7, 400), (8, 600), (8, 700), (7, 1200), (8, 1200)]:
        assert not client.is_cut
        reply = PreVoteReply(QUESTION_NONCE, disk_id=1, granted=False, promised=epoch)
        period.hear(reply, now_ms + after_ms)
        period.tick(now_ms + after_ms)
    assert client.is_cut


def test_short_outages_do_not_add_up():
    ensemble = ServedEnsemble.led(3)
    own, other = ensemble.followers
    client = ensemble.client(own)
    for _ in range(3):
        xid = client.sync()
        cut(ensemble, own, ensemble.leader, other)
        ensemble.run(800)
        ensemble.network.mend()
        ensemble.run(1000)
        assert (client.xids(), client.is_cut) == ([xid], False)


def test_a_replica_keeps_its_clients_while_the_leaders_data_keep_arriving():
    ensemble = ServedEnsemble.led(3)
    own, leader = ensemble.followers[0], ensemble.leader
    client = ensemble.client(own)
    ensemble.network.hold(leader, own, 3_300_000)
    xid = client.create("/a")
    for _ in range(33):
        ensemble.node(own).await_message(leader)
        ensemble.run(100)
    ensemble.run(200)
    assert (client.xids(), client.is_cut) == ([xid], False)


def test_the_close_does_not_end_a_session_with_release_on_crash():
    ensemble = ServedEnsemble.led(3)
    own, other = ensemble.followers
    client = ensemble.client(own)
    client.connection.release_on_crash()
    client.create("/lock", flags=CreateFlag.EPHEMERAL)
    ensemble.run(100)
    cut(ensemble, own, ensemble.leader)
    client.sync()
    ensemble.until(lambda: client.is_cut)
    ensemble[own].clients.closed_in_order(client.connection)
    ensemble[own].clients.closed(client.connection)
    ensemble.network.mend()
    ensemble.run(1000)
    assert ensemble[own].replica.serves
    assert ensemble[other].replica.machine.ephemeral_count == 1
