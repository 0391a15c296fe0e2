"""Complete replicas in memory: how they cooperate when leaders change and links break."""

from contextlib import nullcontext

import attrs
import pytest

from coord.base.wire.opcodes import OpCode
from coord.core.operations.batch import encode_bundle
from coord.core.replica.clients.origin import OvertakenError
from coord.core.replica.messages import (
    BarrierRequest,
    Echo,
    Forward,
    LinkRefusal,
    PeerMessageError,
    RefusalGround,
    encode,
)
from coord.core.replica.peers import snapshot_transfers
from tests.replica.ensemble import ServedEnsemble
from tests.replica.peers.greetings import hello
from tests.simulation import checkpoints
from tests.storage.samples import snapshot_named


def test_clients_that_never_pause_do_not_hold_up_the_reports(ensemble):
    """A follower keeps reporting to the leader under a constant stream of pings.

    Without those reports it would lose its lease, and could not answer the pings.
    """
    client = ensemble.client(ensemble.followers[0])
    for _ in range(3000):
        ensemble.run(1)
        client.send(OpCode.PING, xid=-2)
    assert len(client.xids()) == 3000


def test_a_barrier_that_is_asked_of_a_deposed_leader_does_no_harm(ensemble):
    old = ensemble.leader
    other = ensemble.followers[0]
    ensemble.pause(old)
    ensemble.run(3000)
    new = ensemble.leader
    assert new != old
    # In one round, the old leader reads both the new leader's messages and this barrier request.
    replica = ensemble[old].replica
    ensemble[old].input(replica.received, replica.links.ready[other], encode(BarrierRequest(1)))
    ensemble.resume()
    ensemble.run(1000)
    assert ensemble.leader == new


def test_a_sync_sees_a_write_that_a_follower_answered_before_the_leader_committed_it(ensemble):
    """Rule L6 of `consensus.leader`: a read waits for what a follower may have committed.

    Here the leader receives the sync's barrier request before that follower's Ack.
    """
    leader = ensemble.leader
    (behind, quick) = ensemble.followers
    reader = ensemble.client(behind)
    writer = ensemble.client(quick)
    ensemble.network.cut = {(leader, behind)}
    writer.create("/answered")
    ensemble.until(lambda: ensemble.node(leader).last_index > ensemble.node(quick).last_index)
    ensemble.network.hold(quick, leader, 500_000)
    ensemble.until(lambda: writer.xids() == [1])
    assert ensemble.node(leader).commit_index < ensemble.node(quick).commit_index
    ensemble.network.cut = set()
    reader.sync()
    reader.exists("/answered")
    ensemble.run(1000)
    assert [error for _xid, error, _body in reader.replies()] == [0, 0]


def test_nothing_is_added_to_the_backlog_of_a_slow_link(ensemble):
    """A follower forwards no write while its link to the leader has much unsent data.

    Otherwise the resent writes would pile up, and delay its heartbeat replies and reports.
    """
    number = ensemble.followers[0]
    client = ensemble.client(number)
    transport = ensemble[number].replica.links.ready[ensemble.leader].transport
    transport.unsent_bytes = 1 << 20
    client.create("/late")
    ensemble.run(2500)
    assert client.xids() == []
    transport.unsent_bytes = 0
    ensemble.run(1000)
    assert client.xids() == [1]


@pytest.fixture
def with_trees(monkeypatch):
    """An ensemble that sends snapshots in many small chunks, and the id of a stopped follower."""
    monkeypatch.setattr(checkpoints, "CHUNK_RECORDS", 1)
    monkeypatch.setattr(snapshot_transfers, "STANDSTILL_MS_MAX", 3000)
    ensemble = ServedEnsemble.led(3, flush_every=1)
    stopped = ensemble.followers[0]
    client = ensemble.client(ensemble.leader)
    for number in range(9):
        client.create(f"/{number}")
    ensemble.run(550)
    ensemble.stop(stopped)
    return ensemble, stopped


def test_a_transfer_goes_on_when_its_link_is_replaced(with_trees, monkeypatch):
    """The snapshot is sent only once, although the link is replaced during the transfer.

    The test pauses the leader, which may then read two messages in one turn of its loop: that the
    receiver has no log, and that the snapshot has arrived.
    """
    monkeypatch.setattr(snapshot_transfers, "CHUNKS_UNDER_WAY", 99)
    ensemble, behind = with_trees
    links = ensemble[ensemble.leader].replica.links.ready
    ensemble.hosts[behind].wipe()
    ensemble.start(behind)
    ensemble.until(lambda: ensemble[behind].replica.transfers.is_receiving)
    before = links[behind]
    offered = ensemble.counts["snapshot sent"]  # the receiver may have refused some offers
    with ensemble.stuck_disk(behind):
        assert ensemble.network.dial_too(behind, ensemble.leader)
        ensemble.until(lambda: links[behind] is not before)
        ensemble.pause(ensemble.leader)
        ensemble.run(50)
    ensemble.run(50)
    ensemble.resume()
    ensemble.run(100)
    assert (ensemble.counts["snapshot installed"], ensemble.counts["snapshot sent"]) == (1, offered)


def test_the_log_is_not_kept_for_a_stalled_receiver_of_a_snapshot(with_trees):
    """The leader trims its log although a snapshot's receiver hangs.

    When the receiver recovers, it catches up from another snapshot.
    """
    ensemble, behind = with_trees
    disk = ensemble.hosts[ensemble.leader].disk
    for _ in range(5):
        ensemble.commit()
    with ensemble.stuck_disk(behind):
        ensemble.start(behind)
        ensemble.until(lambda: ensemble[behind].replica.transfers.is_receiving)
        last = disk.last_index
        for _ in range(5):
            ensemble.commit()
            ensemble.run(1000)
        assert disk.base.index > last
    ensemble.until(ensemble.is_level)


@pytest.mark.parametrize("terms", [1, 2])
def test_a_snapshot_arrives_across_changes_of_the_leader(with_trees, terms):
    ensemble, behind = with_trees
    ensemble.plan = attrs.evolve(ensemble.plan, log_kept=99)
    sender = ensemble.leader
    ensemble.hosts[behind].wipe()
    ensemble.start(behind)
    ensemble.until(lambda: ensemble[behind].replica.transfers.is_receiving)
    with ensemble.stuck_disk(behind):
        for _ in range(terms):
            ensemble.node(ensemble.leader).resign()
            ensemble.await_leader(other_than=ensemble.leader)
            ensemble.commit()
    ensemble.until(ensemble.is_level)
    ensemble.until(lambda: behind in ensemble[sender].replica.transfers.delivered)
    assert ensemble.counts["snapshot installed"] == 1


def test_a_replica_without_a_state_does_not_wait_for_a_stalled_sender(with_trees):
    """The leader hangs while it sends a snapshot, so the replica gets one from the next leader."""
    ensemble, lacking = with_trees
    ensemble.hosts[lacking].disk.distrust_tree()
    ensemble.start(lacking)
    ensemble.until(lambda: ensemble[lacking].replica.transfers.is_receiving)
    ensemble.pause(ensemble.leader)
    ensemble.until(lambda: not ensemble[lacking].replica.reload.is_needed, 10_000)


@pytest.mark.parametrize("counter", ["start", "first_pending"])
def test_a_replica_that_reuses_write_numbers_stops_instead_of_stalling_its_clients(
    ensemble, counter
):
    """A replica stops with an error if the log shows that it is reusing its writes' numbers.

    The test simulates two causes: the clock was ahead when the replica's previous data folder was
    created, or somebody has put an older copy of the folder back.
    """
    ensemble.client(2)
    origin = ensemble[2].clients.origin
    setattr(origin, counter, getattr(origin, counter) - 1)
    with pytest.raises(OvertakenError, match="a clock was ahead, an older data folder"):
        ensemble.run(100)


@pytest.mark.parametrize("count", [1, 9])
def test_a_tree_of_a_later_leader_is_not_taken_before_that_is_heard(count):
    """A replica gets a snapshot from a later epoch before it has heard of that epoch's leader.

    This can happen because a replica without a state asks the old leader for a snapshot, and the
    old leader may already follow the new one. The ensemble must still make progress.
    """
    ensemble = ServedEnsemble.led(5)
    old = ensemble.leader
    lacking = ensemble.followers[0]
    ensemble.network.isolate({old, lacking})
    for _ in range(5):
        ensemble.propose(old)
    for _ in range(count):
        ensemble.commit()
    tree = snapshot_named("", ensemble.hosts[ensemble.leader].disk.last)
    ensemble[lacking].input(ensemble.node(lacking).snapshot_received, tree)
    ensemble.demand_progress()


@pytest.mark.parametrize("bundle", [b"", b"short", encode_bundle(1, 1, 1, [b"x"]) + b"more"])
def test_a_forward_that_is_no_bundle_of_its_sender_ends_the_link_only(ensemble, bundle):
    leader = ensemble[ensemble.leader].replica
    link = leader.links.ready[ensemble.followers[0]]
    for wrong in (bundle, encode_bundle(leader.id, 1, 1, [b"x"])):
        with pytest.raises(PeerMessageError):
            leader.received(link, encode(Forward(wrong)))


@pytest.fixture
def offering():
    """An ensemble of five voters with the fast path, a follower's id, and a client of it.

    On the fast path, the voters commit a write without the leader.
    """
    ensemble = ServedEnsemble.led(5, "simple L=3 R=3 F=4")
    return ensemble, ensemble.followers[0], ensemble.client(ensemble.followers[0])


@pytest.mark.parametrize("is_known", [True, False])
def test_a_replica_without_a_lease_does_not_use_the_fast_path(offering, is_known):
    """Without a lease, the leader may be expiring the session, so a write must take the usual path.

    A successful reply would promise the client that its session lives. If the replica was paused in
    the middle of a round, only its clock shows that the lease has ended.

    A replica's *lease* is its permission to answer pings, which the leader grants for a limited
    time.
    """
    ensemble, home, client = offering
    ensemble.network.hold(home, ensemble.leader, 2_000_000)
    ensemble.run(1200 if is_known else 100)
    life = ensemble[home]
    if not is_known:
        life.now_ms = lambda: life.clients.now_ms + 1200
    assert ensemble.node(home).window
    client.create("/late")
    ensemble.run(500)
    assert client.xids() == []


@pytest.mark.parametrize("is_at_leader", [False, True])
def test_a_large_write_goes_through_the_leader_and_the_fast_path_resumes(offering, is_at_leader):
    ensemble, home, _client = offering
    home = ensemble.leader if is_at_leader else home
    client = ensemble.client(home)
    counts = ensemble.node(home).window_counts
    for size, fast_commits in [(10, 1), (100_000, 0), (10, 1)]:
        ensemble.until(lambda: ensemble.node(home).window)
        before = counts.by_votes
        xid = client.create(f"/{before}-{size}", bytes(size))
        ensemble.run(100)
        assert (client.xids(), counts.by_votes - before) == ([xid], fast_commits)


def test_a_leader_that_learns_of_fast_decisions_last_ends_no_lease():
    """A follower keeps its lease although it is ahead of the leader for as long as writes go on.

    On the fast path, followers can learn that an entry is committed before the leader does. The
    *lease* is the follower's permission to answer pings, which the leader must keep renewing.
    """
    ensemble = ServedEnsemble.led(3, "simple L=2 R=2 F=3")
    home, slow = ensemble.followers
    client = ensemble.client(home)
    for number in range(150):
        ensemble.network.hold(slow, ensemble.leader, 150_000)
        client.create(f"/{number}")
        ensemble.run(10)
        assert ensemble[home].clients.lease.holds(ensemble[home].clients.now_ms)
    assert ensemble.node(home).window_counts.by_votes > 100


@pytest.mark.parametrize("is_leaders", [False, True])
def test_the_backlog_of_a_slow_disk_outside_the_fast_quorum_is_bounded(offering, is_leaders):
    """Entries wait in memory until the slow disk has stored them, so their size must be limited."""
    ensemble, _home, client = offering
    other = ensemble.followers[1]
    slow = ensemble.leader if is_leaders else other
    with ensemble.stuck_disk(slow):
        for number in range(150):
            ensemble.network.hold(ensemble.leader, other, 20_000)
            client.create(f"/{number}", bytes(500))
            ensemble.run(10)
        assert (
            ensemble.node(slow)._journal.log.unstored_bytes < 2 * ensemble.plan.limits.uncommitted
        )
    ensemble.until(ensemble.is_level)


def test_entries_carry_the_leaders_time_on_the_fast_path_too(offering):
    """An entry's time must come from the leader's clock, not from that of the client's replica.

    A client that waits for a `zk.lease` compares the times of two writes, which may have come
    through different replicas.
    """
    ensemble, home, client = offering
    ensemble.hosts[home].clock.wall_offset_ms += 60_000
    client.create("/written")
    ensemble.run(100)
    assert ensemble.node(home).window_counts.by_votes
    written_ms = ensemble[home].replica.machine.time_ms
    assert 0 < ensemble.hosts[ensemble.leader].clock.wall_ms() - written_ms < 200


def test_a_new_window_is_not_taken_for_a_stuck_one_because_the_last_is_long_over(offering):
    ensemble, home, client = offering
    leader = ensemble.node(ensemble.leader)
    leader.want_log()
    ensemble.until(lambda: ensemble.node(home).window > 1)
    # So that this replica receives the other voters' votes first.
    ensemble.network.hold(home, ensemble.leader, 20_000)
    ensemble[home].input(client.create, "/written")
    ensemble.run(100)
    assert client.xids() == [1]
    assert leader.window_counts.collisions == 0


def test_no_more_is_offered_over_a_link_that_is_slower_than_the_others(offering):
    ensemble, home, client = offering
    ensemble[home].replica.links.ready[ensemble.followers[1]].transport.unsent_bytes = 3 << 20
    before = ensemble.network.sent["Offer"]
    client.create("/written")
    ensemble.run(100)
    assert client.xids() == [1]
    assert ensemble.network.sent["Offer"] == before + 3


@pytest.mark.parametrize("voters", [3, 5])
def test_a_leader_whose_disk_hangs_hands_over(voters):
    """The other replicas commit without the leader's disk, until its backlog in memory is full.

    The leader then resigns. With five voters, a follower's disk hangs as well.
    """
    ensemble = ServedEnsemble.led(voters)
    old = ensemble.leader
    (home, *others) = ensemble.followers
    client = ensemble.client(home)
    with ensemble.stuck_disk(old), ensemble.stuck_disk(others[0]) if others[1:] else nullcontext():
        for number in range(60):
            client.create(f"/{number}", bytes(ensemble.plan.limits.uncommitted // 40))
            ensemble.run(100)
            assert ensemble.leader == old or number > 20
        ensemble.run(1000)
        assert ensemble.leader != old
        assert len(client.xids()) == 60


def test_a_leader_whose_log_waits_for_a_checkpoint_leads_on_while_that_makes_progress():
    """A leader does not hand over while its log only waits for a checkpoint that advances.

    One client's bulk load can cause that wait, and would cause it at the next leader too.
    """
    ensemble = ServedEnsemble.led(3)
    old = ensemble.leader
    client = ensemble.client(ensemble.followers[0])
    with ensemble.stuck_disk(old):
        for number in range(60):
            client.create(f"/{number}", bytes(ensemble.plan.limits.uncommitted // 40))
            ensemble.node(old).note_disk_progress()
            ensemble.run(100)
        assert ensemble.leader == old
    ensemble.run(1000)
    assert len(client.xids()) == 60


@pytest.mark.rule("effects 4")
def test_a_replica_serves_the_snapshot_that_includes_its_own_pending_write():
    ensemble = ServedEnsemble.led(3, flush_every=1)
    writer = ensemble.client(ensemble.leader)
    behind = ensemble[ensemble.followers[0]].replica
    early = ensemble.client(behind.id)
    machine = behind.machine
    early.create("/own")
    ensemble.network.partition({(ensemble.leader, behind.id)})
    for number in range(30):
        writer.create(f"/{number}")
        ensemble.run(100)
    ensemble.network.break_link(ensemble.leader, behind.id)
    ensemble.network.mend()
    ensemble.until(lambda: behind.machine is not machine)
    assert (early.is_cut, len(behind.origin.pending)) == (True, 0)
    ensemble.run(500)
    reader = ensemble.client(behind.id)
    for path in ("/own", "/29"):
        reader.exists(path)
    assert [error for _xid, error, _body in reader.replies()] == [0, 0]


def test_only_a_gap_of_an_election_timeout_counts_as_a_pause(ensemble):
    follower = ensemble[ensemble.followers[0]].replica
    for gap_ms, paused_ms in ((999, 0), (1000, 1000)):
        follower.take_time(follower.now_ms + gap_ms)
        assert follower.paused_ms == paused_ms


def test_a_message_on_a_replaced_link_is_ignored(ensemble):
    follower = ensemble[ensemble.followers[0]].replica
    old = follower.links.ready[ensemble.leader]
    ensemble.network.dial_too(follower.id, ensemble.leader)
    ensemble.run(500)
    assert follower.links.ready[ensemble.leader] is not old
    echoed_ms = follower.lease.echoed_ms
    follower.received(old, encode(Echo(echoed_ms + 1, 0, is_short=False)))
    assert follower.lease.echoed_ms == echoed_ms


def test_an_open_link_takes_a_refusal_but_no_second_hello(ensemble):
    follower = ensemble[ensemble.followers[0]].replica
    link = follower.links.ready[ensemble.leader]
    with pytest.raises(PeerMessageError, match="a Hello message, which is not allowed"):
        follower.received(link, encode(hello(ensemble.leader, follower.id)))
    follower.received(link, encode(LinkRefusal("no", RefusalGround.OTHER)))
    assert follower.links.refusals == {ensemble.leader: "no"}


def test_a_snapshot_brings_the_configuration_for_the_next_checkpoint(with_trees):
    ensemble, behind = with_trees
    ensemble.hosts[behind].wipe()
    ensemble.start(behind)
    replica = ensemble[behind].replica
    ensemble.until(lambda: replica.applied.index > 0)
    assert replica.configuration == ensemble[ensemble.leader].replica.configuration
