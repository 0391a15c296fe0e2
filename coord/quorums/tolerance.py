"""Tolerance: how many more voters may fail; and where too many have, what stops and what to do.

Both are found by trying sets of replicas, the smallest first. What ensembles there are has few; the
work is bounded all the same, since a replica says this of itself while it serves.

While an ensemble changes, quorums of the old and of the new configuration are needed. So it bears
what the weaker of the two bears: any k failures leave both their quorums if they leave each its
own.
"""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from functools import lru_cache
from itertools import combinations, islice
from math import comb
from typing import Final

from coord.frozen import frozen
from coord.quorums.expression import Expression, Threshold, mask_of, replicas_of
from coord.quorums.system import Joint, QuorumSystem, lack

TRIED_MAX: Final = 4096
"""Sets that are tried for one answer: some milliseconds, and the answer is kept."""
RESCUE: Final = "or found a new ensemble with `coord rescue` if that is lost for good"
HALF_WAY: Final = "; until the change of the ensemble is over, those of before are needed, too"
READMIT: Final = "`coord member readmit`"
NAMED_MAX: Final = 3
"""So many ways out are named where there are more."""


def shortage(
    system: QuorumSystem,
    up: AbstractSet[int],
    voteless: AbstractSet[int] = frozenset(),
    *,
    has_leader: bool,
) -> str:
    """Say which quorum is missing, what that stops, and what to do; "" when none is missing.

    up: the voters that count, and are heard; the others as in `remedy`. But a leader that has a
    replication quorum takes back who has lost its disk.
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
        then = "go on, but the leader could not be replaced" if has_leader else "stop"
        stops = f"writes {then}"
    why = f"there is no {which}{HALF_WAY if isinstance(system, Joint) else ''}"
    return f"{stops}: {help_} ({why})"


def remedy(
    system: QuorumSystem, up: AbstractSet[int], voteless: AbstractSet[int] = frozenset()
) -> str:
    """Say who is to be started so that a leader can be elected and can commit; "" when nobody.

    up: the voters that count, and are heard.
    voteless: those that run without the disk with which they were admitted: to start them is of no
    use.
    """
    return _remedy(system.elects, system.replicates, mask_of(up), mask_of(voteless))


def spare(expression: Expression, up: AbstractSet[int]) -> int:
    """Return how many more may fail, whichever they are, and a quorum is left; -1: none is there.

    Where there are very many ways to fail, it is at least so many.
    """
    return _spare(expression, mask_of(up) & expression.support)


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
    raise AssertionError("an empty set is no quorum")


def _ways(found: list[tuple[int, ...]], down: tuple[int, ...]) -> str:
    """The smallest sets that help, in words."""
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
    """The voters of one configuration."""

    system: QuorumSystem
    """What their quorums are."""
    up: frozenset[int]
    """Those whose word counts, and who are there."""


@frozen
class Tolerance:
    """So many more may fail, whichever they are; -1: too many have."""

    led: int
    """While the leader goes on: writes do."""
    orphaned: int
    """When the leader is among them: another can take its place."""

    def __str__(self) -> str:
        if self.led < 0:
            return "writes stop"
        if self.orphaned < 0:
            return f"{self._while_led}, and this leader could not be replaced"
        if self.orphaned < self.led:
            return (
                f"{self._while_led} while this leader goes on, {self.orphaned} where it must be"
                " replaced"
            )
        return self._while_led

    @property
    def _while_led(self) -> str:
        if not self.led:
            return "the next failure may stop writes"
        return f"any {_counted(self.led)} more may fail"


def tolerance(*bodies: LiveVoters) -> Tolerance:
    """Return what is borne while the quorums of all these are needed."""
    led = min(spare(body.system.replicates, body.up) for body in bodies)
    elects = min(spare(body.system.elects, body.up) for body in bodies)
    return Tolerance(led, min(led, elects))


def _counted(number: int) -> str:
    return "one" if number == 1 else str(number)
