"""The changes that take an ensemble from one quorum system to another.

Any system can follow any other, because a change needs quorums of both, as in joint consensus.
Voters join and leave one at a time, so the system in between must be valid for each number of
voters. The planner picks the sequence that tolerates most failures at its weakest moment, and among
those the shortest.
"""

from collections.abc import Iterable, Iterator
from itertools import pairwise, product

import attrs

from coord.core.quorums.expression import Expression, all_of
from coord.core.quorums.system import QuorumError, QuorumSystem
from coord.core.quorums.text import parse
from coord.core.quorums.tolerance import LiveVoters, Tolerance, shortage, tolerance

ALWAYS_LEGAL = "majority"


@attrs.frozen
class Step:
    """One change: a voter joins or leaves, or the quorums change."""

    joins: int
    """The new voter; 0 for none."""
    leaves: int
    """The removed voter; 0 for none."""
    quorums: str
    """The system after the change."""
    is_other_system: bool
    """Whether its text differs from the previous system's."""
    during: Tolerance
    after: Tolerance
    stops_with: Expression
    """True for the sets of replicas whose failure blocks the change."""
    obstacle: str
    """Why the replicas that are up cannot make the change, and what to do; "" if they can."""


def migration(old: QuorumSystem, new: QuorumSystem, down: Iterable[int] = ()) -> tuple[Step, ...]:
    """Return the changes that lead from one system to another, while these replicas are down."""
    gone = frozenset(down)
    ways = []
    for texts in product(dict.fromkeys((old.text, new.text, ALWAYS_LEGAL)), repeat=2):
        try:
            systems = list(_way(old, new, *texts))
        except QuorumError:
            continue
        ways.append(tuple(_step(before, after, gone) for before, after in pairwise(systems)))
    return max(ways, key=_merit)


def _merit(way: tuple[Step, ...]) -> tuple[int, int, int]:
    weakest = [(step.during.orphaned, step.during.led) for step in way]
    return *min(weakest, default=(0, 0)), -len(way)


def _way(
    old: QuorumSystem, new: QuorumSystem, growing: str, shrinking: str
) -> Iterator[QuorumSystem]:
    """Yield the systems from `old` to `new`: first voters join, then voters leave.

    `growing` and `shrinking` are the texts of the quorums for those two phases. A text takes effect
    before its phase if it fits the voters of that moment, and otherwise with the phase's first
    step. Raises QuorumError if it does not fit some step.
    """
    voters, last = set(old.members), old
    yield old
    for text, others in (
        (growing, set(new.members) - voters),
        (shrinking, voters - set(new.members)),
        (new.text, set()),
    ):
        for change in (set(), *({voter} for voter in sorted(others))):
            voters ^= change
            try:
                system = parse(text, voters)
            except QuorumError:
                if change or not others:
                    raise
                continue
            if (system.text, system.members) != (last.text, last.members):
                yield system
                last = system


def _step(before: QuorumSystem, after: QuorumSystem, gone: frozenset[int]) -> Step:
    bodies = [LiveVoters(system, frozenset(system.members) - gone) for system in (before, after)]
    obstacles = [
        shortage(body.system, body.up, has_leader=True)
        for body in bodies
        if not body.system.is_replication_quorum(body.up)
    ]
    return Step(
        joins=min(set(after.members) - set(before.members), default=0),
        leaves=min(set(before.members) - set(after.members), default=0),
        quorums=after.text,
        is_other_system=after.text != before.text,
        during=tolerance(*bodies),
        after=tolerance(bodies[1]),
        stops_with=all_of((before.replicates, after.replicates)).dual(),
        obstacle=next(iter(obstacles), ""),
    )
