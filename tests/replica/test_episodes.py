"""Looks for state that a replica keeps after episodes such as a broken link or a full disk.

Each episode is a scenario that ends where it began. `tests.support.episodes` runs it twice, and
compares the replicas' fields with their values before, except those in `MAY_DIFFER` and `MAY_GROW`.
"""

import pytest

from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import ReconfigRequest
from coord.core.replica.disk_reserve import MIB, Space
from tests.replica.disk_space import ROOMY
from tests.replica.ensemble import ServedEnsemble, superuser
from tests.replica.served import ServedClient
from tests.simulation import checkpoints
from tests.support.episodes import twice

pytestmark = pytest.mark.costly

CLOCKS = "now_ms echoed_ms heard_ms quiet_since_ms paused_ms next_poll_ms"
INDEXES = (
    "RefusalLog.count admitted first_pending applied Transfers.<number> PendingChanges.<number>"
)
MAY_DIFFER = {
    **dict.fromkeys(CLOCKS.split(), "a time"),
    **dict.fromkeys(INDEXES.split(), "a counter"),
    **dict.fromkeys(("Reaper.<number>", "Changes.<number>", "PeerLatency.<number>"), "a time"),
    **dict.fromkeys(
        ("newest_size", "GroupCommit.<number>", "MemoryBudget.<number>"), "an estimate"
    ),
    "<running>": "clocks, counters and indexes",
    "Clients.<number>*3": "a time and two counters",
    "BackPressure.<number>": "each turn adds up the unsent bytes anew",
    "unanswered_bytes": "it depends on the moment",
    "Link.received_bytes": "a counter",
    "Link.bulk_bytes": "a counter",
    "Leadership.epoch": "a counter",
    "Link.sent_bytes": "a counter",
    "ProposalQueue.taken": "a counter",
    "Lag.<number>": "times and indexes",
    "WritePace.<number>": "times and counters",
    "Link.arriving_ms": "a time",
    "WritePath.<number>": "a time",
    "LeaderPlacement.<number>*4": "three times and an index",
    "configuration": "it has the index of its entry",
    "Link.disk_id": "a lost disk is replaced",
    "hello": "it tells of the peer at the handshake",
    "reports": "the newest of each replica",
    "SessionExpiry.<dict>": "the newest report of each replica",
}
MAY_GROW = {
    **dict.fromkeys(("node", "<Node>", "machine"), "they have their own episodes"),
    **dict.fromkeys(
        ("<ReplicaProcess>", "transport", "<SimulatedCheckpoints>", "__self__"),
        "the simulated world",
    ),
    **dict.fromkeys(("measurements", "latency"), "histograms"),
    "SessionTracker.<dict>": "DIGESTS_KEPT bounds the digests",
    "<CommitTimes>": "STEPS_KEPT bounds it",
    "<WriteAges>": "NOTES_MAX bounds it",
    "round_trips": "a window of samples for each peer",
    "rollback_detector": "it remembers every disk",
    "SessionExpiry.<list>": "an entry goes when its time has come",
    "Idleness.<dict>": "one entry for each peer",
    "Transfers.<tuple>": "the last complete transfer",
    "delivered": "one entry for each peer",
}


def leave(ensemble: ServedEnsemble, client: ServedClient) -> None:
    client.served.clients.closed(client.connection)
    ensemble.until(lambda: not client.served.replica.machine.session_count, 20_000)


def under_way(ensemble: ServedEnsemble, number: int) -> ServedClient:
    """Return a new client that has just sent a write and a reconfig, both still unanswered."""
    client = superuser(ensemble, number)
    client.create("/own", flags=CreateFlag.EPHEMERAL)
    client.send(OpCode.RECONFIG, ReconfigRequest(None, "9", None, -1))
    return client


def a_session_expires(ensemble, leader, follower):
    client = ensemble.client(follower)
    client.create("/own", flags=CreateFlag.EPHEMERAL)
    client.sync()
    ensemble.run(100)
    leave(ensemble, client)


def a_link_breaks_with_requests_under_way(ensemble, leader, follower):
    client = under_way(ensemble, follower)
    ensemble.run(1)
    ensemble.network.break_link(leader, follower)
    ensemble.run(1000)
    leave(ensemble, client)


def a_follower_is_cut_off(ensemble, leader, follower):
    client = under_way(ensemble, follower)
    ensemble.network.isolate({follower})
    ensemble.run(5000)
    ensemble.network.mend()
    leave(ensemble, client)


def the_leader_is_cut_off_with_requests_under_way(ensemble, leader, follower):
    clients = under_way(ensemble, leader), under_way(ensemble, follower)
    ensemble.network.isolate({leader})
    successor = ensemble.await_leader(other_than=leader)
    ensemble.network.mend()
    ensemble.run(2000)
    ensemble.node(successor).resign(leader)
    ensemble.until(lambda: ensemble.leader == leader)
    clients[0].served.clients.closed(clients[0].connection)
    leave(ensemble, clients[1])


def a_transfer_is_broken_off_and_begins_again(ensemble, leader, follower):
    ensemble.stop(follower)
    ensemble.hosts[follower].wipe()
    for _ in range(2):
        ensemble.start(follower)
        ensemble.until(lambda: ensemble[follower].replica.transfers.is_receiving)
        ensemble.stop(follower)
    ensemble.start(follower)
    ensemble.until(ensemble.is_level)
    ensemble.run(3000)  # until the leader lets the follower vote with its new disk


def a_follower_falls_behind_the_log_and_its_link_breaks_in_the_transfer(ensemble, leader, follower):
    ensemble.network.isolate({follower})
    client = ensemble.client(leader)
    for _ in range(30):
        client.set("/", b"")
        ensemble.run(100)
    ensemble.network.break_link(leader, follower)
    ensemble.network.mend()
    ensemble.until(lambda: ensemble[follower].replica.transfers.is_receiving)
    ensemble.network.break_link(leader, follower)
    ensemble.until(ensemble.is_level)
    leave(ensemble, client)


def the_disks_fill_and_empty(ensemble, leader, follower):
    reserves = [ensemble[number].replica.disk_reserve for number in ensemble.living]
    for space in (Space(100_000 * MIB, MIB, 0, 0), ROOMY):
        for reserve in reserves:
            reserve.measured(space)
        ensemble.run(1500)
        assert {reserve.is_ensemble_short for reserve in reserves} == {space is not ROOMY}
    assert {len(reserve.take_changes()) for reserve in reserves} == {4}


EPISODES = [
    a_session_expires,
    a_link_breaks_with_requests_under_way,
    a_follower_is_cut_off,
    the_leader_is_cut_off_with_requests_under_way,
    a_transfer_is_broken_off_and_begins_again,
    a_follower_falls_behind_the_log_and_its_link_breaks_in_the_transfer,
    the_disks_fill_and_empty,
]


@pytest.mark.parametrize("episode", EPISODES)
def test_an_episode_leaves_nothing_behind(episode, monkeypatch):
    monkeypatch.setattr(checkpoints, "CHUNK_RECORDS", 1)
    ensemble = ServedEnsemble.led(3, flush_every=1)
    leader = ensemble.leader
    (follower, bystander) = ensemble.followers
    for number in ensemble.living:
        ensemble[number].replica.disk_reserve.measured(ROOMY)
    a_session_expires(ensemble, leader, follower)
    ensemble.run(2000)
    restarts = episode is a_transfer_is_broken_off_and_begins_again
    watched = (leader, bystander) if restarts else (leader, bystander, follower)

    def run(_replicas) -> int:
        episode(ensemble, leader, follower)
        ensemble.run(3000)
        return ensemble.leader

    replicas = [ensemble[number].replica for number in watched]
    assert twice(replicas, run, may_differ=MAY_DIFFER, may_grow=MAY_GROW) == leader
