"""Groups interchangeable replicas into classes, so that the planner counts instead of listing sets.

A quorum system has two *sides*: its election quorums and its replication quorums. Two replicas are
in one class if swapping them changes neither side. A set is then described by its *state*: how many
replicas of each class it holds. A majority of nine has 10 states for its 512 sets, and a grid of
three by three has 64. If no two replicas are alike, each set is a state.
"""

from collections.abc import Iterator
from itertools import product
from math import comb, prod

from coord.core.quorums.expression import Expression, Single, mask_of
from coord.core.quorums.system import QuorumSystem

STATES_MAX = 20_000
"""With more states, the figures would take minutes."""

State = tuple[int, ...]


class TooLargeError(Exception):
    """The system has too many different replicas for its figures to be computed."""


class Classes:
    """The voters of a system in classes."""

    def __init__(self, system: QuorumSystem, sides: tuple[Expression, ...] = ()) -> None:
        """Group voters that are interchangeable in `sides`; by default election and replication."""
        sides = sides or (system.elects, system.replicates)
        canonical = [_canonical(side, {}) for side in sides]
        classes: list[list[int]] = []
        for voter in system.members:
            for alike in classes:
                swapped = {voter: alike[0], alike[0]: voter}
                if [_canonical(side, swapped) for side in sides] == canonical:
                    alike.append(voter)
                    break
            else:
                classes.append([voter])
            if 2 ** len(classes) > STATES_MAX:
                raise TooLargeError
        self.members = tuple(map(tuple, classes))
        self.sizes: State = tuple(map(len, classes))
        if prod(size + 1 for size in self.sizes) > STATES_MAX:
            raise TooLargeError

    def states(self) -> Iterator[State]:
        """Yield every state."""
        return product(*[range(size + 1) for size in self.sizes])

    def mask(self, state: State) -> int:
        """Return one set that has this state."""
        counted = zip(self.members, state, strict=True)
        return mask_of(replica for alike, count in counted for replica in alike[:count])

    def sufficient(self, expression: Expression) -> set[State]:
        """Return the states whose sets contain a quorum of this expression."""
        return {state for state in self.states() if expression.holds(self.mask(state))}

    def minimal(self, expression: Expression) -> list[State]:
        """Return the states of the minimal quorums of a side."""
        found = self.sufficient(expression)
        return sorted(state for state in found if not any(less in found for less in below(state)))

    def probability(self, state: State, up: float, down: float) -> float:
        """Return how likely the replicas that are up have this state, from the odds of each."""
        count = sum(state)
        return ways(self.sizes, state) * up**count * down ** (sum(self.sizes) - count)


def ways(sizes: State, state: State) -> int:
    """Return how many sets have a state, given the sizes of the classes."""
    return prod([comb(size, count) for size, count in zip(sizes, state, strict=True)])


def below(state: State) -> Iterator[State]:
    """Yield the states with one replica less."""
    for place, count in enumerate(state):
        if count:
            yield (*state[:place], count - 1, *state[place + 1 :])


def above(state: State, sizes: State) -> Iterator[tuple[int, State]]:
    """Yield the states with one replica more, each with the number of that replica's class."""
    for place, count in enumerate(state):
        if count < sizes[place]:
            yield place, (*state[:place], count + 1, *state[place + 1 :])


def _canonical(expression: Expression, names: dict[int, int]) -> str:
    """Write an expression with renamed replicas, independently of the order of its parts."""
    if isinstance(expression, Single):
        return str(names.get(expression.replica, expression.replica))
    parts = sorted(
        f"{_canonical(part, names)}={weight}"
        for part, weight in zip(expression.parts, expression.weights, strict=True)
    )
    return f"{expression.need}({','.join(parts)})"
