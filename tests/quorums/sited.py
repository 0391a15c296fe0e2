"""Voters in sites: their delays, and a simulated ensemble with those delays."""

from coord.core.quorums.planning import Delays
from tests.replica.ensemble import ServedEnsemble
from tests.simulation.plan import Faults

ANY_TWO = "hierarchical [1,2] [3,4] [5] groups=2 members=1"
ONE_WAY_MS = {"AB": 20, "AC": 40, "BC": 50, "AD": 30, "BD": 30, "CD": 30}
SYSTEMS = [
    ("AABBC", "majority"),
    ("AABBC", "simple L=4 R=2"),
    ("AABBC", "simple L=4 R=3"),
    ("AABBC", "simple L=2 R=4"),
    ("AABBC", ANY_TWO),
    ("AABBB", "majority"),
    ("AABB", "majority"),
    ("AABB", "majority even"),
    ("ABAB", "hierarchical [1,3] [2,4] groups=2 members=1"),
    ("ABC", "majority"),
    ("ABC", "weighted 1=3 2=1 3=1 R=3"),
]
"""Pairs of layout and quorum system. The layout "AAB" puts voters 1 and 2 into site A, and voter 3
into site B."""


def sites(layout):
    return dict(enumerate(layout, 1))


def delays(layout, within=0.2, between=ONE_WAY_MS):
    def delay(one, other):
        pair = "".join(sorted(layout[one] + layout[other]))
        return 0.5 if one == other else between.get(pair, within)

    rows = range(len(layout))
    return Delays(tuple(tuple(delay(one, other) for other in rows) for one in rows))


def sited_ensemble(layout, quorums, leader_site):
    """Return a simulated ensemble whose leader is in `leader_site`, and a client at each voter."""
    ensemble = ServedEnsemble.led(len(layout), quorums, faults=Faults(delay_us=10, disk_us=500))
    leader = layout.index(leader_site) + 1
    if ensemble.await_leader() != leader:
        ensemble.node(ensemble.leader).resign(leader)
        ensemble.run(1000)
    assert ensemble.leader == leader
    clients = {voter: ensemble.client(voter) for voter in sites(layout)}
    one_way = delays(layout).ms
    carry = ensemble.network.carry

    def carry_slowly(end):
        sender = end.process.id
        ensemble.network.hold(sender, end.peer, int(1000 * one_way[sender - 1][end.peer - 1]))
        carry(end)

    ensemble.network.carry = carry_slowly
    return ensemble, clients


def timed_write(ensemble, client):
    """Return the ms until a write is acknowledged, or None if it is not within a second."""
    began_ms = ensemble.now_ms
    xid = client.set("/", b"x")
    replies = []

    def is_acknowledged():
        replies.extend(reply[:2] for reply in client.replies())
        return (xid, 0) in replies

    return ensemble.now_ms - began_ms if ensemble.run(1000, is_acknowledged) else None
