"""Downtime: the long-run share of time in which nothing can be committed, elections included.

The model is a Markov chain. Replicas fail and are repaired independently and at random. The
ensemble serves while it has a leader and a replication quorum is up. After it loses either, a new
leader needs an election quorum, a replication quorum and some time. Each replica that is up is
equally likely to lead.

A *state* says how many replicas of each interchangeable class are up (see `classes`). Its
probability is known. The unknown is the probability of being in that state and having a leader.
Each state gives one balance equation; they are solved by iteration, fullest states first.
"""

from coord.core.quorums.planning.classes import Classes, State, above, below

SWEEPS_MAX = 20_000
PRECISION = 1e-10
"""The iteration ends when the result changes by less than this fraction."""


def share_without_service(
    classes: Classes,
    commits: set[State],
    elects: set[State],
    *,
    fails: float,
    repairs: float,
    leads: float,
) -> float:
    """Return the share of time without service, given the rates of failure, repair and election.

    `fails` and `repairs` are for one replica. All three rates use the same unit of time.
    """
    up = repairs / (fails + repairs)
    occurs = {s: classes.probability(s, up, 1 - up) for s in classes.states()}
    order = sorted(commits, key=sum, reverse=True)
    equations = [
        _equation(classes.sizes, state, commits, fails, repairs, leads if state in elects else 0.0)
        for state in order
    ]
    served = dict.fromkeys(order, 0.0)
    known = 0.0
    for _ in range(SWEEPS_MAX):
        for state, (rate, inflow, begins) in zip(order, equations, strict=True):
            found = begins * occurs[state]
            for other, share in inflow:
                found += share * served[other]
            served[state] = found / rate
        total = sum(sorted(served.values()))
        if abs(total - known) <= PRECISION * abs(1 - total):
            break
        known = total
    return max(0.0, 1 - total)


def _equation(
    sizes: State, state: State, commits: set[State], fails: float, repairs: float, begins: float
) -> tuple[float, list[tuple[State, float]], float]:
    count = sum(state)
    rate = count * fails + (sum(sizes) - count) * repairs + begins
    inflow = [
        (more, more[place] * fails * count / (count + 1))  # a follower fails
        for place, more in above(state, sizes)
        if more in commits
    ]
    for less in below(state):
        if less in commits:
            down = sum(s - n for s, n, now in zip(sizes, less, state, strict=True) if n != now)
            inflow.append((less, down * repairs))
    return rate, inflow, begins
