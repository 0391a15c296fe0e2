"""Load: how busy the busiest replica is when quorums are chosen as well as possible.

A strategy picks each quorum with some probability. Its load is the highest probability with which
any replica is picked, and the load of a system is that of its best strategy (Naor and Wool, The
load, capacity and availability of quorum systems, 1998). It is optimal to pick interchangeable
replicas, a *class*, equally often. So a quorum is given as a `State`: its count from each class.

The linear program maximises the sum of x subject to A x <= 1, where x has a weight for each quorum
and A holds the share of each class that a quorum takes. The load is 1 over that sum. x = 0 is
feasible, so the plain simplex method works.
"""

from collections.abc import Sequence

from coord.core.quorums.planning.classes import State

EPSILON = 1e-9
PIVOTS_MAX = 10_000
"""Bland's rule guarantees an end; this limit guards against rounding errors."""


def load(minimal: Sequence[State], sizes: State) -> float:
    """Return the load, from 1/N to 1, given the minimal quorums and the sizes of the classes."""
    count = len(minimal)
    tableau = []
    for place, size in enumerate(sizes):
        shares = [state[place] / size for state in minimal]
        slacks = [float(other == place) for other in range(len(sizes))]
        tableau.append([*shares, *slacks, 1.0])
    goal = [-1.0] * count + [0.0] * (len(sizes) + 1)
    basis = list(range(count, count + len(sizes)))
    for _ in range(PIVOTS_MAX):
        entering = next((n for n, value in enumerate(goal[:-1]) if value < -EPSILON), None)
        if entering is None:
            break
        ratios = [
            (row[-1] / row[entering], basis[place], place)
            for place, row in enumerate(tableau)
            if row[entering] > EPSILON
        ]
        place = min(ratios)[2]
        basis[place] = entering
        _pivot(tableau, goal, place, entering)
    return 1 / goal[-1]


def _pivot(tableau: list[list[float]], goal: list[float], place: int, entering: int) -> None:
    pivot = tableau[place][entering]
    leaving = tableau[place] = [value / pivot for value in tableau[place]]
    for row in [*tableau, goal]:
        factor = row[entering]
        if row is not leaving and factor:
            row[:] = [value - factor * other for value, other in zip(row, leaving, strict=True)]
