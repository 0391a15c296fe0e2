"""Latency: how long a commit and a new leader wait for their quorums.

With measured delays, each reply arrives at a known time, and the wait ends when the replies form a
quorum. Without delays, replies take exponentially distributed times, and results are in units of
their mean.

A fail-over takes three round trips after the election timeout, without the old leader. The pre-vote
and the vote each wait for an election quorum. Then a replication quorum must store the new leader's
log. Results are means over all leaders; a fail-over that cannot succeed takes infinite time.
"""

from collections.abc import Iterable
from itertools import product
from math import comb, inf
from statistics import fmean

import attrs

from coord.core.quorums.expression import Expression
from coord.core.quorums.planning.classes import Classes, State, ways
from coord.core.quorums.system import QuorumSystem


def _is_square(_instance: object, _attribute: object, rows: tuple[tuple[float, ...], ...]) -> None:
    if not rows or any(len(row) != len(rows) for row in rows):
        raise ValueError(
            "the table of delays must be square, with a row and a column for each replica, but"
            f" its rows have the lengths {[len(row) for row in rows]}"
        )
    if any(not 0 <= delay < inf for row in rows for delay in row):
        raise ValueError(
            "the table of delays has a negative or non-finite value: delays must be numbers of"
            " ms, 0 or more"
        )


@attrs.frozen
class Delays:
    """How long messages take."""

    ms: tuple[tuple[float, ...], ...] = attrs.field(validator=_is_square)
    """Row i, column j: the one-way delay from voter i to voter j. The diagonal: disk writes."""

    @property
    def count(self) -> int:
        """The number of replicas."""
        return len(self.ms)

    def reply_ms(self, asker: int, other: int) -> float:
        """Return the time for a request, a write to the other's disk, and the reply."""
        there = self.ms[asker][other] + self.ms[other][asker] if asker != other else 0.0
        return there + self.ms[other][other]


def measured_waits(system: QuorumSystem, delays: Delays) -> tuple[float, float]:
    """Return the wait of a commit and that of a fail-over, in ms."""
    voters = range(len(system.members))
    commits = [_reached_ms(system, delays, leader, voters, system.replicates) for leader in voters]
    failovers = []
    for dead in voters:
        alive = [voter for voter in voters if voter != dead]
        for candidate in alive:
            elects = _reached_ms(system, delays, candidate, alive, system.elects)
            synchronised = _reached_ms(system, delays, candidate, alive, system.replicates)
            failovers.append(2 * elects + synchronised)
    return fmean(commits), fmean(failovers) if failovers else inf


def client_waits(system: QuorumSystem, delays: Delays, fast: Expression) -> tuple[float, float]:
    """Return a client's mean wait for a write, in ms: through the leader, and on the fast path.

    On the fast path, the client's replica sends the write straight to a quorum of `fast`.
    """
    voters = range(len(system.members))
    led = [write_ms(system, delays, at, leader) for at in voters for leader in voters]
    alone = [fast_write_ms(system, delays, at, fast) for at in voters]
    return fmean(led), fmean(alone)


def fast_write_ms(system: QuorumSystem, delays: Delays, at: int, fast: Expression) -> float:
    """Return the time until a fast quorum has answered the voter in row `at` of the delays."""
    return _reached_ms(system, delays, at, range(len(system.members)), fast)


def write_ms(system: QuorumSystem, delays: Delays, at: int, leader: int) -> float:
    """Return the time until replica `at` knows that a write that it forwarded is committed.

    The leader tells it. If the two alone are a replication quorum, it knows once both have stored
    the write.
    """
    voters = range(len(system.members))
    commit_ms = _reached_ms(system, delays, leader, voters, system.replicates)
    if at == leader:
        return commit_ms
    there_ms = delays.ms[at][leader]
    back_ms = delays.ms[leader][at]
    told_ms = there_ms + commit_ms + back_ms
    if not system.is_replication_quorum({system.members[at], system.members[leader]}):
        return told_ms
    disks_ms = max(delays.ms[leader][leader], delays.ms[at][at])
    return min(told_ms, there_ms + back_ms + disks_ms)


def _reached_ms(
    system: QuorumSystem, delays: Delays, asker: int, alive: Iterable[int], side: Expression
) -> float:
    mask = 0
    for reply_ms, other in sorted((delays.reply_ms(asker, other), other) for other in alive):
        mask |= 1 << system.members[other]
        if side.holds(mask):
            return reply_ms
    return inf


def random_waits(classes: Classes, elects: set[State], commits: set[State]) -> tuple[float, float]:
    """Return the wait of a commit and that of a fail-over, in mean delays of a reply."""
    sizes = classes.sizes
    count = sum(sizes)
    commit = failover = 0.0
    for leader in range(len(sizes)):
        own = tuple([int(n == leader) for n in range(len(sizes))])
        commit += sizes[leader] / count * _mean_wait(own, sizes, commits)
        for dead in range(len(sizes)):
            alive = tuple([size - (n == dead) for n, size in enumerate(sizes)])
            if not alive[leader] or count == 1:
                continue
            weight = sizes[dead] / count * alive[leader] / (count - 1)
            failover += weight * 2 * _mean_wait(own, alive, elects)
            failover += weight * _mean_wait(own, alive, commits)
    return commit, failover if count > 1 else inf


def _mean_wait(own: State, alive: State, suffices: set[State]) -> float:
    """Return the mean time until a replica and those that have answered it are a quorum."""
    if alive not in suffices:
        return inf
    others = tuple([a - o for a, o in zip(alive, own, strict=True)])
    total = sum(others)
    wait = 0.0
    for state in product(*[range(other + 1) for other in others]):
        if tuple([s + o for s, o in zip(state, own, strict=True)]) in suffices:
            continue
        replied = sum(state)
        share = ways(others, state) / comb(total, replied)
        wait += share / (total - replied)
    return wait
