"""The instances of the consensus model `broadcast.pml` that spin checks, correct and broken."""

from collections.abc import Callable, Set
from pathlib import Path
from typing import Any

import attrs

from coord.core.quorums import parse
from tests.models.checker import Fault

Test = Callable[[Set[int]], bool]


@attrs.frozen
class Quorums:
    """A quorum system for the model: three predicates on sets of replicas, one for each purpose."""

    name: str
    election: Test
    replication: Test
    barrier: Test
    """Tests whether the heartbeat replies of a set of replicas let the leader confirm a read."""


def written(text: str, members: tuple[int, ...] = (1, 2, 3)) -> Quorums:
    """Return the quorum system of `text`, parsed by the same code that the replicas use."""
    system = parse(text, members)
    return Quorums(
        name=text if members == (1, 2, 3) else f"{text} of {members}",
        election=system.is_election_quorum,
        replication=system.is_replication_quorum,
        barrier=system.meets_every_election_quorum,
    )


def counted(election: int, replication: int, barrier: int) -> Quorums:
    """Return a system whose quorums are any sets of these sizes, even if that is unsafe."""
    return Quorums(
        name=f"any {election} elect, {replication} replicate, {barrier} confirm",
        election=lambda replicas: len(replicas) >= election,
        replication=lambda replicas: len(replicas) >= replication,
        barrier=lambda replicas: len(replicas) >= barrier,
    )


@attrs.frozen
class SizedModel:
    old: Quorums
    new: Quorums | None = None
    """The quorums to which `old` may be changed; None for no change."""
    next: Quorums | None = None
    """The quorums to which `new` may be changed in a second change."""
    replicas: int = 3
    epochs: int = 3
    entries: int = 1
    """The most entries that a log can have."""
    variant: tuple[str, ...] = ()
    """Further macros to define, which select a variant of the model."""
    goal: str = ""
    """A Promela condition that the model must be able to reach; "" for none.

    A state that meets the condition fails an assertion, so spin's report proves it reachable.
    """
    file = Path(__file__).with_name("broadcast.pml")

    @property
    def macros(self) -> dict[str, str]:
        macros = {"N": str(self.replicas), "E": str(self.epochs), "K": str(self.entries)}
        macros |= self._tables("OLD", self.old)
        if self.new is not None:
            macros |= {"CHANGE": ""} | self._tables("NEW", self.new)
        if self.next is not None:
            macros |= {"SECOND": ""} | self._tables("NEXT", self.next)
        if self.replicas == 3:
            macros["ALIKE"] = ""  # with three only counts matter; in a grid, identities do
        if self.goal:
            macros["GOAL"] = f"'({self.goal})'"  # spin hands it to a shell
        return macros | dict.fromkeys(self.variant, "")

    def _tables(self, age: str, quorums: Quorums) -> dict[str, str]:
        roles = ("election", "replication", "barrier")
        return {f"{r.upper()}_{age}": str(self._table(getattr(quorums, r))) for r in roles}

    def _table(self, test: Test) -> int:
        """Encode a quorum test as a truth table in one integer, with a bit for each replica set."""
        table = 0
        for mask in range(1 << self.replicas):
            members = {1 + bit for bit in range(self.replicas) if mask >> bit & 1}
            table |= test(members) << mask
        return table

    def __str__(self) -> str:
        change = "".join(f" -> {each.name}" for each in (self.new, self.next) if each)
        sizes = f"N={self.replicas} E={self.epochs} K={self.entries}"
        return f"{self.old.name}{change}, {sizes} {' '.join(self.variant)}".rstrip()


MAJORITY = written("simple L=2 R=2")
ALL_ELECT = written("simple L=3 R=1")
ALL_REPLICATE = written("simple L=1 R=3")
GRID = written("grid [[1,2],[3,4]]", (1, 2, 3, 4))
THREE = written("majority")
SWAPPED = written("majority", (2, 3, 4))
"""Majority quorums of the replicas 2, 3 and 4: `THREE` after replica 4 has replaced replica 1."""


def taken_in(test: Test) -> Test:
    """Return a quorum test like `test`, in which replica 4 counts as the replaced replica 1."""
    return lambda replicas: test({1 if replica == 4 else replica for replica in replicas})


IMPOSTOR = Quorums("majority, 4 for 1", *map(taken_in, attrs.astuple(THREE)[1:]))


CLEAN = (
    SizedModel(MAJORITY),
    SizedModel(MAJORITY, epochs=2, entries=2),
    SizedModel(ALL_ELECT, epochs=2, entries=2),
    SizedModel(ALL_REPLICATE, epochs=2, entries=2),
    SizedModel(MAJORITY, ALL_ELECT, epochs=2),
    SizedModel(ALL_REPLICATE, MAJORITY, ALL_ELECT, epochs=2, entries=2),
)
"""Small instances of the correct model, in which all invariants must hold."""

CLEAN_AT_LENGTH = (
    SizedModel(MAJORITY, entries=2),
    SizedModel(ALL_ELECT, entries=2),
    SizedModel(ALL_REPLICATE, entries=2),
    SizedModel(MAJORITY, ALL_REPLICATE),
    SizedModel(ALL_REPLICATE, MAJORITY),
    SizedModel(GRID, replicas=4, epochs=2),
    SizedModel(THREE, SWAPPED, replicas=4, epochs=2),
    SizedModel(THREE, SWAPPED, replicas=4, epochs=2, variant=("REPLACED",)),
    SizedModel(MAJORITY, ALL_ELECT, entries=2),
    SizedModel(ALL_ELECT, MAJORITY, entries=2),
)
"""Larger instances of the correct model, which only `python -m tests.models` searches."""


def _variant(epochs: int, *macros: str, of: Quorums = MAJORITY, **more: Any) -> SizedModel:
    return SizedModel(of, epochs=epochs, variant=macros, **more)


def _change(*macros: str) -> SizedModel:
    return SizedModel(MAJORITY, ALL_ELECT, epochs=2, variant=macros)


def _replacement(*macros: str, of: Quorums = THREE) -> SizedModel:
    return SizedModel(of, SWAPPED, replicas=4, epochs=2, variant=macros)


BROKEN = (
    Fault("a replication quorum one short", _variant(2, of=counted(2, 1, 2)), 3),
    Fault("an election quorum one short", _variant(2, of=counted(1, 2, 2)), 3),
    Fault("two epochs of one number in a grid", _variant(2, "UNOWNED", of=GRID, replicas=4), 3),
    Fault("a promise kept in memory", _variant(2, "PROMISE_FORGOTTEN"), 1),
    Fault("... and what it loses", _variant(2, "PROMISE_FORGOTTEN", "OUTCOME_ONLY"), 3),
    Fault("a candidate leads with its own history", _variant(2, "OWN_HISTORY"), 3),
    Fault("the epoch durable before the history", _variant(3, "EPOCH_BEFORE_HISTORY"), 3),
    Fault("established by one acknowledgement", _variant(3, "LONE_SYNC"), 3),
    Fault("an old epoch's entry counted", _variant(4, "HOLDER_COUNTS"), 3),
    Fault("histories compared by the last entry", _variant(4, "RANK_BY_LAST_ENTRY"), 3),
    Fault("a read confirmed by a majority where one elects", _variant(2, of=counted(1, 3, 2)), 5),
    Fault("a read its leader alone confirms", _variant(2, "READS_ONLY", of=counted(2, 2, 1)), 4),
    Fault("answers from before the read", _variant(2, "EARLY_ANSWERS", "READS_ONLY"), 4),
)
"""Variants with a bug in elections, replication or reads. The search must find each."""

BROKEN_CHANGES = (
    Fault("quorums changed in one step", _change("ONE_STEP"), 3),
    Fault("members changed in one step", _replacement("ONE_STEP"), 3),
    Fault("a change committed by the new quorums alone", _replacement("NEW_REPLICATE"), 3),
    Fault("an election by the new quorums alone", _variant(3, "NEW_ELECT", new=ALL_REPLICATE), 3),
    Fault("a candidate goes by the quorums of its own log", _change("OWN_QUORUMS"), 5),
    Fault("a read confirmed by the new quorums alone", _change("NEW_CONFIRM", "READS_ONLY"), 4),
    Fault("a read confirmed by a set that meets both", _change("DUAL_OF_BOTH", "READS_ONLY"), 4),
    Fault(
        "the next change before the last one is committed",
        SizedModel(ALL_REPLICATE, MAJORITY, ALL_ELECT, epochs=2, entries=2, variant=("TOO_EARLY",)),
        3,
    ),
    Fault("a lost disk comes back as if it were the old one", _variant(2, "DISK_LOST"), 2),
    Fault("a new disk admitted by its own vote", _replacement("REPLACED", of=IMPOSTOR), 3),
)
"""Variants with a bug in changes of members, quorums or disks. The search must find each."""

REACHED = (
    SizedModel(MAJORITY, epochs=2, entries=2, goal="com[1]==1&&com[2]==2&&reader==0"),
    SizedModel(MAJORITY, ALL_ELECT, epochs=2, goal="stage[2]==SYNCING&&known[2]"),
)
"""States that the correct model must reach, which shows that it is not vacuous.

In the first, a second leader commits more. In the second, the new quorums alone have elected a
leader.
"""
