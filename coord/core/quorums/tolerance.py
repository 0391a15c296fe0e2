"""How many more voters may fail; and if too many have failed, what stops and what to do.

Both answers come from trying sets of replicas, the smallest first. TRIED_MAX bounds that work,
because a replica computes them while it serves.

A *voteless* replica runs, but with another data folder than the one with which it was admitted. It
may have forgotten its votes, so it counts in no quorum until it is readmitted.

During a change, an ensemble needs quorums of the old and of the new configuration. So it tolerates
as many failures as the weaker of the two.

A leader needs a link to each voter of its quorums, because no replica relays messages.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from functools import lru_cache
from itertools import combinations, islice
from math import comb
from typing import Final

from coord.base.frozen import frozen
from coord.core.quorums.expression import Expression, Threshold, mask_of, replicas_of
from coord.core.quorums.system import Joint, QuorumSystem, lack

TRIED_MAX: Final = 4096
"""The sets that are tried for one answer: a few milliseconds. Answers are cached."""
RESCUE: Final = "or, if that data is lost for good, create a new ensemble with `coord rescue`"
HALF_WAY: Final = "; the previous quorums are needed too until the change is over"
READMIT: Final = "`coord member readmit`"
NAMED_MAX: Final = 3

Pairs = frozenset[tuple[int, int]]
"""Pairs of replicas, each with the lower id first."""


def shortage(
    system: QuorumSystem,
    up: AbstractSet[int],
    voteless: AbstractSet[int] = frozenset(),
    *,
    has_leader: bool,
    has_room: bool = True,
) -> str:
    """Say which quorum is missing, what that stops, and what to do; "" if none is missing.

    `up` excludes the voteless replicas. A leader that can commit readmits those by itself.
    `has_room` is False while full disks refuse writes.
    """
    elects, replicates = system.is_election_quorum(up), system.is_replication_quorum(up)
    if elects and replicates:
        return ""
    is_healing = replicates and has_leader and bool(voteless)
    help_ = remedy(system, up | voteless if is_healing else up, voteless)
    if not help_:
        help_ = f"{named(sorted(voteless))} will vote again in some seconds, or by {READMIT}"
    if not replicates:
        which = "replication quorum" if elects else "election quorum and no replication quorum"
        stops = "writes stop"
    else:
        which = "election quorum"
        working = "writes" if has_room else "deletes"
        stops = (
            f"{working} go on, but the leader could not be replaced"
            if has_leader
            else "writes stop"
        )
    why = f"there is no {which}{HALF_WAY if isinstance(system, Joint) else ''}"
    return f"{stops}: {help_} ({why})"


def remedy(
    system: QuorumSystem, up: AbstractSet[int], voteless: AbstractSet[int] = frozenset()
) -> str:
    """Say which replicas to start so that a leader can be elected and can commit; "" for none."""
    return _remedy(system.elects, system.replicates, mask_of(up), mask_of(voteless))


def spare(expression: Expression, up: AbstractSet[int]) -> int:
    """Return how many more failures leave a quorum, whichever replicas fail; -1 if none is up.

    If there are too many sets to try, the result is a lower bound.
    """
    return _spare(expression, mask_of(up) & expression.support)


def reached_by(replica: int, up: AbstractSet[int], unlinked: Pairs) -> set[int]:
    """Return those of `up` to which a replica has a link, and the replica itself if it is up."""
    return {peer for peer in up if (min(replica, peer), max(replica, peer)) not in unlinked}


def possible_leaders(system: QuorumSystem, up: AbstractSet[int], unlinked: Pairs) -> list[int]:
    """Return the voters that have links to an election quorum and to a replication quorum."""
    reached = {voter: reached_by(voter, up, unlinked) for voter in system.members if voter in up}
    return [
        voter
        for voter, peers in sorted(reached.items())
        if system.is_election_quorum(peers) and system.is_replication_quorum(peers)
    ]


def named(replicas: Iterable[int], joint: str = "and") -> str:
    """Return `replica 1`, `replica 1 or 2`, `replicas 1, 2 and 3`."""
    *others, last = map(str, replicas)
    noun = "replicas" if others and joint == "and" else "replica"
    return f"{noun} {', '.join(others)} {joint} {last}" if others else f"{noun} {last}"


@lru_cache(maxsize=64)
def _remedy(elects: Expression, replicates: Expression, up: int, voteless: int) -> str:
    def suffices(more: int) -> bool:
        return elects.holds(up | more) and replicates.holds(up | more)

    if suffices(0):
        return ""
    away = (elects.support | replicates.support) & ~up
    if suffices(away & ~voteless):
        what, candidates = "start {}", replicas_of(away & ~voteless)
    else:
        what, candidates = f"bring {{}} back with the old data folder, {RESCUE}", replicas_of(away)
    left = TRIED_MAX
    for size in range(1, len(candidates) + 1):
        left -= comb(len(candidates), size)
        if left < 0:
            break
        found = [way for way in combinations(candidates, size) if suffices(mask_of(way))]
        if found:
            return what.format(_ways(found, candidates))
    return what.format(f"more replicas: {lack(elects, up) or lack(replicates, up)}")


@lru_cache(maxsize=64)
def _spare(expression: Expression, up: int) -> int:
    if isinstance(expression, Threshold) and expression.counted:
        return max(-1, up.bit_count() - expression.need)
    if not expression.holds(up):
        return -1
    left = TRIED_MAX
    for size in range(1, up.bit_count() + 1):
        left -= comb(up.bit_count(), size)
        if left < 0 or not all(
            expression.holds(up & ~mask_of(gone)) for gone in combinations(replicas_of(up), size)
        ):
            return size - 1
    raise AssertionError(
        "an empty set of replicas counts as a quorum. This is a bug in coord: please report it,"
        " with your quorum system"
    )


@lru_cache(maxsize=64)
def _spare_with_links(system: QuorumSystem, up: frozenset[int], unlinked: Pairs) -> int:
    """Return how many more failures leave a possible leader; a lower bound, as in `spare`."""
    left = TRIED_MAX
    for failures in range(len(up)):
        left -= comb(len(up), failures) * len(up)
        rests = (up.difference(gone) for gone in combinations(up, failures))
        if left < 0 or not all(possible_leaders(system, rest, unlinked) for rest in rests):
            return failures - 1
    return len(up) - 1


def _ways(found: list[tuple[int, ...]], down: tuple[int, ...]) -> str:
    size = len(found[0])
    if size == 1:
        return named([replica for (replica,) in found], "or")
    if len(found) == 1:
        return named(found[0], "and")
    if len(found) == comb(len(down), size):
        return f"{size} of {named(down, 'and')}"
    ways = [named(way, "and") for way in islice(found, NAMED_MAX)]
    return ", or ".join(ways) + (", or others" if len(found) > NAMED_MAX else "")


@frozen
class LiveVoters:
    """The quorum system of one configuration, and its voters that answer and are not voteless."""

    system: QuorumSystem
    up: frozenset[int]
    unlinked: Pairs = frozenset()
    """The pairs of voters that have no link. The present leader has links to all of `up`."""


@frozen
class Tolerance:
    """How many more voters may fail, whichever they are; -1 if too many have failed."""

    led: int
    """The failures that writes survive as long as the leader lives."""
    orphaned: int
    """The failures that writes survive even if the leader is among them."""

    def __str__(self) -> str:
        if self.led < 0:
            return "writes stop"
        failures = "one more failure" if self.led == 1 else f"{self.led} more failures"
        text = f"the ensemble tolerates {failures}"
        if not self.led:
            text = "the next failure may stop writes"
        if self.orphaned < 0:
            return f"{text}, and this leader could not be replaced"
        if self.orphaned < self.led:
            return f"{text} while this leader lives, or {self.orphaned} if it must be replaced"
        return text


def tolerance(*bodies: LiveVoters) -> Tolerance:
    """Return the tolerance while quorums of all these configurations are needed."""
    led = min(spare(body.system.replicates, body.up) for body in bodies)
    elects = min(spare(body.system.elects, body.up) for body in bodies)
    linked = [_spare_with_links(b.system, b.up, b.unlinked) for b in bodies if b.unlinked]
    return Tolerance(led, min(led, elects, *linked))
