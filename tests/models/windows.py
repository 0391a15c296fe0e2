"""The instances of `fast.pml` that spin checks: correct ones, and broken ones that must fail.

That model covers the fast path, on which voters commit a write without the leader.
"""

from pathlib import Path

import attrs

from coord.core.quorums import QuorumSystem, parse
from coord.core.quorums.expression import Expression, count_of
from tests.models.checker import Fault


@attrs.frozen
class FastModel:
    quorums: str
    """The quorum system in coord's syntax, such as `simple L=2 R=2 F=3`.

    L, R and F are the sizes of election, replication and fast quorums. Bare sizes such as `L=2 R=2
    F=2` skip coord's parser, so they can describe an unsafe system.
    """
    replicas: int = 3
    epochs: int = 2
    entries: int = 1
    """The most entries that a log can have."""
    windows: int = 1
    """The most windows (periods of voting without the leader) in an epoch.

    If there are several epochs, the last has none.
    """
    variant: str = ""
    """Space-separated macros of `fast.pml`, which select a variant such as a planted bug."""
    file = Path(__file__).with_name("fast.pml")

    @property
    def macros(self) -> dict[str, str]:
        elects, replicates, fast = self._sides()
        sizes = {"N": self.replicas, "E": self.epochs, "K": self.entries, "W": self.windows}
        macros = {name: str(size) for name, size in sizes.items()}
        macros["FAST_EPOCHS"] = str(max(1, self.epochs - 1))
        macros["ELECTION"] = self._table(elects)
        macros["REPLICATION"] = self._table(replicates)
        macros["FAST"] = self._table(fast)
        return macros | dict.fromkeys(self.variant.split(), "")

    def _sides(self) -> tuple[Expression, Expression, Expression]:
        voters = range(1, self.replicas + 1)
        if self.quorums.startswith("L="):
            sizes = [int(word[2:]) for word in self.quorums.split()]
            elects, replicates, fast = [count_of(size, voters) for size in sizes]
            return elects, replicates, fast
        system: QuorumSystem = parse(self.quorums, voters)
        return system.elects, system.replicates, system.replicates_fast

    def _table(self, side: Expression) -> str:
        """Encode the quorums as a truth table: an integer, as text, with a bit per replica set."""
        return str(sum(side.holds(mask << 1) << mask for mask in range(1 << self.replicas)))

    def __str__(self) -> str:
        sizes = f"N={self.replicas} E={self.epochs} K={self.entries} W={self.windows}"
        return f"{self.quorums}, {sizes} {self.variant}".rstrip()


ALL_ABOARD = "simple L=2 R=2 F=3"
ALL_ELECT = "simple L=3 R=1 F=2"
FOUR = "simple L=3 R=2 F=3"

CLEAN = (
    FastModel(ALL_ABOARD),
    FastModel(ALL_ELECT, epochs=1, entries=2),
    FastModel(FOUR, replicas=4, epochs=1),
    FastModel(ALL_ELECT),
)
"""Small instances of the correct model, in which all invariants must hold."""

CLEAN_AT_LENGTH = (
    FastModel(ALL_ABOARD, epochs=1, entries=2),
    FastModel(ALL_ELECT, epochs=1, entries=2, windows=2),
    FastModel(FOUR, replicas=4),
    FastModel("election=choose(2,1,2,3) replication=choose(2,1,2,3) fast=1*2*3"),
)
"""Larger instances of the correct model, which only `python -m tests.models` searches."""


def _election(variant: str) -> FastModel:
    return FastModel(ALL_ABOARD, variant=variant)


def _window(variant: str, windows: int = 1) -> FastModel:
    return FastModel(ALL_ELECT, epochs=1, entries=2, windows=windows, variant=variant)


BROKEN = (
    Fault("a new leader ignores votes", _election("VOTES_IGNORED"), 1),
    Fault("who has settled its vote answers none", _election("LEARNED_IS_NONE"), 3),
    Fault("who voted for something else counts as done", _window("ONE_VOTE_IS_ALL"), 1),
    Fault("a read is confirmed while a window is open", _election("READS_WHILE_OPEN"), 3),
    Fault("who is silent counts as one without a vote", _election("SILENT_IS_NO"), 1),
    Fault("votes are forgotten in a crash", _election("VOTES_FORGOTTEN"), 1),
    Fault("a vote after a promise", _election("VOTE_AFTER_PROMISE"), 1),
    Fault("what is forced gets the new epoch", _election("RELABELLED"), 1),
    Fault("the leader proposes in an open window", _election("PROPOSES_WHILE_OPEN"), 2),
    Fault("equal batches behind different logs", _window("BATCH_ALONE"), 1),
    Fault("votes of two windows count together", _window("ACROSS_WINDOWS", windows=2), 1),
    Fault("a window is joined behind its end", _window("JOINS_ANYWHERE"), 1),
    Fault(
        "an answer after a later epoch was adopted",
        FastModel(FOUR, replicas=4, variant="ANSWERS_LATER"),
        3,
    ),
    Fault("two fast quorums that an election misses", FastModel("L=3 R=2 F=2", replicas=4), 1),
    Fault("... by one: L + 2 F = 2 N", FastModel("L=2 R=2 F=2", variant="PICKS_ONE"), 1),
    Fault("a promise after the history was chosen", _election("LATE_PROMISE"), 2),
    Fault(
        "entries of an epoch whose history one has not",
        FastModel(ALL_ABOARD, epochs=3, variant="APPENDS_EARLY"),
        2,
    ),
)
"""Variants with a bug in the fast path (commits without the leader). spin must find each."""
