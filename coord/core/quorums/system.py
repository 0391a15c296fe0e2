"""Quorum systems, and the questions that each one answers.

An *election quorum* (Q1) elects the leader of an epoch. A *replication quorum* (Q2) stores an entry
to commit it. Every election quorum must meet (share a voter with) every replication quorum. Two
election quorums need not meet, because only one replica may ever lead a given epoch. On the
optional fast path, *fast quorums* commit without the leader, as in Fast Paxos. Every election
quorum must then also share a voter with any two fast quorums.

A system has one `Expression` for each kind of quorum, and derives every answer from them. A
superset of a quorum is a quorum. Replicas that are not voters are ignored, so a caller may pass
observers along.
"""

from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet

from coord.core.quorums.expression import Expression, Single, all_of, mask_of, replicas_of
from coord.core.quorums.intersection import (
    TooManyQuorumsError,
    listed,
    missing_pair,
    missing_triple,
)


class QuorumError(ValueError):
    """The text of a quorum system is wrong, or two quorums that must meet do not."""


class QuorumSystem:
    """The election quorums and the replication quorums over a set of voters."""

    def __init__(
        self,
        text: str,
        members: Iterable[int],
        *,
        elects: Expression,
        replicates: Expression,
        fast: Expression | None = None,
        rules: tuple[str, str] = ("", ""),
    ) -> None:
        """Make a system; raise QuorumError if quorums that must meet do not.

        `rules` are two hints at safe sizes. The first is appended to the error about a replication
        quorum, the second to the error about fast quorums.
        """
        self.text = text
        """The form in which this system is configured and stored; `parse` reads it back."""
        self.members = tuple(sorted(set(members)))
        self.elects = elects
        self.replicates = replicates
        self.replicates_fast = fast
        """None without the fast path."""
        self.meets_elections = elects.dual()
        """True for the sets that meet every election quorum."""
        self.meets_replications = replicates.dual()
        """True for the sets that meet every replication quorum."""
        self._check_members()
        self._check_intersection(rules)

    def is_election_quorum(self, replicas: AbstractSet[int]) -> bool:
        """Tell whether the set contains an election quorum."""
        return self.elects.holds(mask_of(replicas))

    def is_replication_quorum(self, replicas: AbstractSet[int]) -> bool:
        """Tell whether the set contains a replication quorum."""
        return self.replicates.holds(mask_of(replicas))

    def meets_every_election_quorum(self, replicas: AbstractSet[int]) -> bool:
        """Tell whether no election can succeed without a member of the set."""
        return self.meets_elections.holds(mask_of(replicas))

    def meets_every_replication_quorum(self, replicas: AbstractSet[int]) -> bool:
        """Tell whether nothing can be committed without a member of the set."""
        return self.meets_replications.holds(mask_of(replicas))

    def missing_for_election(self, replicas: AbstractSet[int]) -> str:
        """Say in a few words which voters the set lacks for an election; "" for none."""
        return lack(self.elects, mask_of(replicas))

    def missing_for_replication(self, replicas: AbstractSet[int]) -> str:
        """Say in a few words which voters the set lacks for a commit; "" for none."""
        return lack(self.replicates, mask_of(replicas))

    def highest_replicated(self, positions: dict[int, int]) -> int:
        """Return the greatest position (log index) that a replication quorum has reached, or -1."""
        return self.replicates.highest(positions)

    def highest_confirmed(self, positions: dict[int, int]) -> int:
        """Return the greatest position reached by a set that meets every election quorum, or -1."""
        return self.meets_elections.highest(positions)

    def __str__(self) -> str:
        return self.text

    def _check_members(self) -> None:
        voters = mask_of(self.members)
        for expression in (self.elects, self.replicates, self.replicates_fast):
            if expression is not None and (strangers := expression.support & ~voters):
                names = ", ".join(map(str, replicas_of(strangers)[:5]))
                raise QuorumError(
                    f"the quorums name replica {names}, which is not among the voters"
                    f" ({', '.join(map(str, self.members))}): name only voters in the quorum text"
                )

    def _check_intersection(self, rules: tuple[str, str]) -> None:
        try:
            if pair := missing_pair(self.elects, self.replicates):
                raise QuorumError(
                    f"unsafe: election quorum {listed(pair[0])} and replication quorum"
                    f" {listed(pair[1])} share no voter{rules[0]}. A new leader could miss"
                    " committed writes: choose larger quorums"
                )
            fast = self.replicates_fast
            if fast is not None and (triple := missing_triple(self.elects, fast)):
                elects, one, other = map(listed, triple)
                raise QuorumError(
                    f"unsafe: election quorum {elects} and the fast quorums {one} and {other}"
                    f" share no voter{rules[1]}. A new leader could not tell which write was"
                    " committed: choose larger quorums"
                )
        except TooManyQuorumsError:
            raise QuorumError(
                "there are too many quorums to check that they all intersect; omit election= from"
                " the quorum text, and coord derives a safe one"
            ) from None


class Joint(QuorumSystem):
    """The system during a change of the ensemble: a quorum of each of these systems.

    Its text is only for display; `parse` does not read it.
    """

    def __init__(self, systems: Sequence[QuorumSystem]) -> None:
        super().__init__(
            " and ".join(dict.fromkeys(system.text for system in systems)),
            [member for system in systems for member in system.members],
            elects=all_of([system.elects for system in systems]),
            replicates=all_of([system.replicates for system in systems]),
        )

    def _check_intersection(self, rules: tuple[str, str]) -> None:
        """Check nothing: each of the systems was checked when it was made."""


def joint(systems: Sequence[QuorumSystem]) -> QuorumSystem:
    """Return the system whose quorums contain a quorum of each of these systems."""
    return systems[0] if len(systems) == 1 else Joint(systems)


def lack(expression: Expression, mask: int) -> str:
    """Say in a few words which replicas a set lacks to be a quorum; "" for none.

    Examples: `2 of 3, 4, 5`; `1 of 1, 3 and 1 of 2, 4`; with weights, `weight 3 of 1=3, 2`.
    """
    if expression.holds(mask):
        return ""
    if isinstance(expression, Single):
        return str(expression.replica)
    missing = [
        (part, weight)
        for part, weight in zip(expression.parts, expression.weights, strict=True)
        if not part.holds(mask)
    ]
    present = sum(expression.weights) - sum(weight for _, weight in missing)
    lacking = expression.need - present
    if len(missing) == 1:
        return lack(missing[0][0], mask)
    if any(weight > 1 for _, weight in missing):
        words = [_words(part, mask) + (f"={w}" if w > 1 else "") for part, w in missing]
        return f"weight {lacking} of {', '.join(words)}"
    words = [_words(part, mask) for part, _ in missing]
    if all(isinstance(part, Single) for part, _ in missing) or 1 < lacking < len(words):
        return f"{lacking} of {', '.join(words)}"
    return (" or " if lacking == 1 else " and ").join(words)


def _words(part: Expression, mask: int) -> str:
    words = lack(part, mask)
    return f"({words})" if " " in words else words
