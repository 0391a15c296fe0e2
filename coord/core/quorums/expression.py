"""Expressions: nested thresholds that say which sets of replicas are quorums.

`1+2` is either replica, `1*2` is both, and `choose(2, 1, 2, 3)` is two of the three. Each is a
`Threshold`: parts, their weights, and the weight that is needed. An expression *holds*, or is true,
for a set that contains a quorum. Sets are bit masks, in which replica r is bit r.

X1. An expression that holds for a set holds for every superset.
X2. The *dual* of an expression holds for exactly the sets that meet (intersect) all its quorums. If
    the parts weigh T in total and n is needed, the dual needs T - n + 1 of the parts' duals: the
    remaining parts then weigh less than n. So computing a dual needs no list of quorums.
X3. Each replica has reached a *position*, such as a log index. To find the highest that a quorum
    has reached, a threshold sorts its parts by position, highest first. The answer is the position
    of the part that completes the needed weight.
"""

from collections.abc import Iterable, Iterator, Sequence

import attrs

from coord.base.frozen import frozen


def mask_of(replicas: Iterable[int]) -> int:
    """Return the set as a bit mask."""
    mask = 0
    for replica in replicas:
        mask |= 1 << replica
    return mask


def replicas_of(mask: int) -> tuple[int, ...]:
    """Return the replicas of a bit mask, ascending."""
    return tuple([replica for replica in range(mask.bit_length()) if mask >> replica & 1])


@frozen
class Single:
    """One replica."""

    replica: int

    @property
    def support(self) -> int:
        """The replicas that the expression names, as a mask."""
        return 1 << self.replica

    def holds(self, mask: int) -> bool:
        """Tell whether the replica is in the set."""
        return mask >> self.replica & 1 == 1

    def highest(self, positions: dict[int, int]) -> int:
        """Return the replica's position; -1 where it has none."""
        return positions.get(self.replica, -1)

    def dual(self) -> Expression:
        """Return itself: a set meets the replica only by containing it."""
        return self

    def leaves(self) -> Iterator[int]:
        """Yield the replica."""
        yield self.replica

    def __str__(self) -> str:
        return str(self.replica)


@frozen
class Threshold:
    """Holds when the parts that hold weigh at least `need`."""

    need: int
    parts: tuple[Expression, ...]
    weights: tuple[int, ...]
    support: int = attrs.field(init=False, eq=False, repr=False)
    """The replicas that the expression names, as a mask."""
    counted: tuple[int, ...] = attrs.field(init=False, eq=False, repr=False)
    """The replicas, if the parts are distinct replicas of weight 1; otherwise empty."""

    def __attrs_post_init__(self) -> None:
        if not 1 <= self.need <= sum(self.weights) or min(self.weights) < 1:
            raise ValueError(
                "the threshold of a quorum expression is invalid: need must be 1 to"
                f" {sum(self.weights)}, and each weight at least 1, not {self.need} with the"
                f" weights {self.weights}"
            )
        support = 0
        for part in self.parts:
            support |= part.support
        singles = [part.replica for part in self.parts if isinstance(part, Single)]
        counts = len(set(singles)) == len(self.parts) == sum(self.weights)
        object.__setattr__(self, "support", support)
        object.__setattr__(self, "counted", tuple(singles) if counts else ())

    def holds(self, mask: int) -> bool:
        """Tell whether the set contains a quorum."""
        if self.counted:
            return (mask & self.support).bit_count() >= self.need
        lacking = self.need
        for part, weight in zip(self.parts, self.weights, strict=True):
            if part.holds(mask):
                lacking -= weight
                if lacking <= 0:
                    return True
        return False

    def highest(self, positions: dict[int, int]) -> int:
        """Return the highest position that a quorum has reached, or -1 (X3)."""
        if self.counted:
            each = [positions.get(replica, -1) for replica in self.counted]
            each.sort()
            return each[-self.need]
        reached = [
            (part.highest(positions), weight)
            for part, weight in zip(self.parts, self.weights, strict=True)
        ]
        reached.sort(reverse=True)
        lacking = self.need
        for position, weight in reached:
            lacking -= weight
            if lacking <= 0:
                return position
        return -1

    def dual(self) -> Expression:
        """Return the expression that holds for the sets that meet every quorum (X2)."""
        parts = tuple([part.dual() for part in self.parts])
        return Threshold(sum(self.weights) - self.need + 1, parts, self.weights)

    def leaves(self) -> Iterator[int]:
        """Yield each replica as often as the expression names it."""
        for part in self.parts:
            yield from part.leaves()

    @property
    def sign(self) -> str:
        """The operator between the parts: "+" for any, "*" for all, "" for other thresholds."""
        if len(self.parts) != sum(self.weights):
            return ""
        return {1: "+", len(self.parts): "*"}.get(self.need, "")

    def __str__(self) -> str:
        if sign := self.sign:
            return sign.join([_bracketed(part, sign) for part in self.parts])
        items = [
            f"{part}={weight}" if weight > 1 else str(part)
            for part, weight in zip(self.parts, self.weights, strict=True)
        ]
        return f"choose({self.need}, {', '.join(items)})"


def _bracketed(part: Expression, sign: str) -> str:
    inner = part.sign if isinstance(part, Threshold) else ""
    is_apart = inner == "" or (inner == "*" and sign == "+")
    return str(part) if is_apart else f"({part})"


Expression = Single | Threshold


def choose(need: int, parts: Sequence[Expression]) -> Expression:
    """Return "`need` of these parts"; raise ValueError if there are too few."""
    if len(parts) == need == 1:
        return parts[0]
    return Threshold(need, tuple(parts), (1,) * len(parts))


def any_of(parts: Sequence[Expression]) -> Expression:
    """Return the sum: one of these is enough."""
    return choose(1, parts)


def all_of(parts: Sequence[Expression]) -> Expression:
    """Return the product: all of these are needed."""
    return choose(len(parts), parts)


def count_of(need: int, replicas: Iterable[int]) -> Expression:
    """Return "`need` of these replicas"."""
    return choose(need, [Single(replica) for replica in replicas])
