"""Measures what a large election quorum costs when the leader dies.

`python -m benchmarks papers B8` runs this comparison.
"""

import random
from statistics import fmean

import attrs

from benchmarks.papers.findings import Finding, PaperComparison
from benchmarks.papers.links import reply_wait, simple
from coord.core.consensus.membership import Disk
from coord.core.consensus.role import RoleName
from tests.support.timed_ensemble import Conditions, VirtualEnsemble

VOTERS = 7
LINK_MS, EXTRA_MS = 5.0, 40.0
RUNS = 25
NEVER_MS = 10_000


def ensemble_of(election: int, seed: int) -> VirtualEnsemble:
    """Return a simulated ensemble of 7 with this election quorum size, on links of random delay."""
    chance = random.Random(seed)

    def travel_ms(sender: int, receiver: int) -> float:
        return LINK_MS + (chance.expovariate(1 / EXTRA_MS) if sender > receiver else 0.0)

    quorums = simple(VOTERS, VOTERS + 1 - election)
    return VirtualEnsemble(VOTERS, quorums, Conditions(travel_ms=travel_ms, heartbeat_ms=100), seed)


@attrs.frozen
class FailOver:
    """The measurements of one failover, from the leader's death until there is a new leader."""

    took_ms: float
    seen_ms: float
    """The part of `took_ms` until an election quorum had noticed that the leader was gone."""
    stood: int
    """The number of replicas that became candidates."""


def kill(ensemble: VirtualEnsemble, count: int, election: int) -> FailOver | None:
    """Kill `count` replicas, the leader first, and time the election. None if it exceeds 10 s."""
    begun_ms = ensemble.now_ms
    for each in [ensemble.first_leader, *ensemble.followers][:count]:
        ensemble.stop(each)
    nodes = [replica.node for replica in ensemble.running.values()]
    blind_ms = begun_ms
    stood: set[Disk] = set()

    def has_leader() -> bool:
        nonlocal blind_ms
        if not stood and sum(node.leader is None for node in nodes) < election:
            blind_ms = ensemble.now_ms
        stood.update(node.disk for node in nodes if node.role is RoleName.CANDIDATE)
        return ensemble.leader is not None

    if not ensemble.run_until(has_leader, NEVER_MS):
        return None
    return FailOver(ensemble.now_ms - begun_ms, blind_ms - begun_ms, len(stood))


def leader_killed() -> Finding:
    """Measure the failover time of 7 voters, with election quorums of 4, 5 and 6."""
    rows, computed, measured = [], [], []
    for election in range(VOTERS // 2 + 1, VOTERS):
        replication = VOTERS + 1 - election
        # The dead leader does not answer: the candidate waits for the others' replies.
        rounds = 2 * reply_wait(VOTERS - 1, election) + reply_wait(VOTERS - 1, replication)
        computed_ms = 3 * 2 * LINK_MS + EXTRA_MS * rounds
        runs = [kill(ensemble_of(election, seed), 1, election) for seed in range(RUNS)]
        found = [run for run in runs if run is not None]
        took_ms, seen_ms = fmean(run.took_ms for run in found), fmean(run.seen_ms for run in found)
        computed.append((election, computed_ms))
        measured.append((election, took_ms))
        rows += [
            (f"L={election}", f"{computed_ms:.0f} ms", f"{took_ms:.0f} ms"),
            (f"... until {election} see that the leader is gone", "0 ms", f"{seen_ms:.0f} ms"),
            ("... replicas that stand", "1", f"{fmean(run.stood for run in found):.1f}"),
        ]
    for election in range(VOTERS // 2 + 1, VOTERS + 1):
        is_stuck = kill(ensemble_of(election, 0), VOTERS + 1 - election, election) is None
        outcome = "no leader" if is_stuck else "a leader"
        rows.append((f"L={election}, {election - 1} alive", "no leader", outcome))
    return Finding(
        "N=7, the leader dies; a round trip takes 10 ms and an exponential part, 40 ms on average",
        [PaperComparison(*row) for row in rows],
        "Computed: two rounds with an election quorum, the first of which changes nothing, and one"
        " with a replication quorum, for a single replica that begins at once. coord's have to see"
        " first that the leader is gone; and several may stand, of whom the latest leads.",
        {
            ("failover", "coord, N=7"): measured,
            ("failover", "three rounds, computed"): computed,
        },
    )
