"""Checks that quorums meet (share a voter), and finds examples when they do not.

Every election quorum must meet every replication quorum. As in Fast Paxos, it must also share a
voter with any two fast quorums, or a new leader could not tell which of two values may be
committed.

The *dual* of an expression is true for the sets that meet all its quorums. Two cases need no
search: one expression is the dual of the other, or both are thresholds over the same weights and
together need more than the total. Otherwise each minimal replication quorum is tested against the
dual of the election quorums.

A *minimal* quorum has no replica to spare. The search decides for one replica after another whether
it is in the set. A branch ends when the set is a quorum or can no longer become one, so the time
grows with the number of quorums. WORK_MAX bounds it.
"""

from collections.abc import Iterator

from coord.core.quorums.expression import Expression, Threshold, replicas_of

WORK_MAX = 1_000_000
"""The limit of a search's steps times the size of its expression: about half a second."""


class TooManyQuorumsError(Exception):
    """There are too many minimal quorums to list."""


def minimal_quorums(expression: Expression) -> Iterator[int]:
    """Yield each minimal quorum once, as a mask; raise TooManyQuorumsError beyond WORK_MAX."""
    replicas = replicas_of(expression.support)[::-1]
    left_over = [0] * (len(replicas) + 1)
    for place in range(len(replicas) - 1, -1, -1):
        left_over[place] = left_over[place + 1] | 1 << replicas[place]
    steps = WORK_MAX // sum(1 for _ in expression.leaves())
    branches = [(0, 0)]
    while branches:
        chosen, place = branches.pop()
        steps -= 1
        if steps < 0:
            raise TooManyQuorumsError
        if expression.holds(chosen):
            if not any(expression.holds(chosen & ~(1 << each)) for each in replicas_of(chosen)):
                yield chosen
        elif expression.holds(chosen | left_over[place]):
            branches.append((chosen, place + 1))
            branches.append((chosen | 1 << replicas[place], place + 1))


def smallest_within(expression: Expression, mask: int) -> int:
    """Return a minimal quorum within a set that contains one, preferring low ids."""
    for replica in replicas_of(mask)[::-1]:
        smaller = mask & ~(1 << replica)
        if expression.holds(smaller):
            mask = smaller
    return mask


FAST_QUORUMS_MAX = 1000
"""Fast quorums are checked in pairs, which takes half a second for this many."""


def missing_pair(elects: Expression, replicates: Expression) -> tuple[int, int] | None:
    """Return an election quorum and a replication quorum that do not meet; None if all do.

    Raises TooManyQuorumsError if the search takes too long.
    """
    meets = elects.dual()
    if meets == replicates or _outweigh(elects, replicates, times=1):
        return None
    for quorum in minimal_quorums(replicates):
        if not meets.holds(quorum):
            return smallest_within(elects, elects.support & ~quorum), quorum
    return None


def missing_triple(elects: Expression, fast: Expression) -> tuple[int, int, int] | None:
    """Return an election quorum and two fast quorums that share no replica; None if all do.

    Raises TooManyQuorumsError if the search takes too long.
    """
    meets = elects.dual()
    if _outweigh(elects, fast, times=2):
        return None
    quorums = []
    for quorum in minimal_quorums(fast):
        quorums.append(quorum)
        if len(quorums) > FAST_QUORUMS_MAX:
            raise TooManyQuorumsError
        for other in quorums:
            if not meets.holds(quorum & other):
                return smallest_within(elects, elects.support & ~(quorum & other)), other, quorum
    return None


def _outweigh(elects: Expression, other: Expression, *, times: int) -> bool:
    """Tell whether the weights prove that an election quorum and `times` others share a voter."""
    if not isinstance(elects, Threshold) or not isinstance(other, Threshold):
        return False
    is_alike = (elects.parts, elects.weights) == (other.parts, other.weights)
    is_flat = len(elects.parts) == elects.support.bit_count() == sum(1 for _ in elects.leaves())
    total = sum(elects.weights)
    return is_alike and is_flat and elects.need + times * other.need > times * total


def listed(mask: int) -> str:
    """Write a set as `{1, 2}`."""
    return "{" + ", ".join(map(str, replicas_of(mask))) + "}"
