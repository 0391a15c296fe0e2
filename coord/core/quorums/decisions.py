"""Decision tables: which values are decided, or still can be, given some write-once registers.

This is consensus on one value in the form of Howard and Mortier (A generalised solution to
distributed consensus, 2019; the talk Liberating distributed consensus). Each server has registers
R0, R1, ... A register is written at most once, with a value or with nil, which means "never a
value". The registers with the same number form a register set, and each register set has its own
quorums. A value is decided when a quorum of servers holds it in one register set.

In a replicated log, each epoch is a register set for each index. Storing an entry writes the
epoch's register. Promising an epoch writes nil into the empty registers of all earlier epochs.

A client that writes the value v into register set r keeps these rules:

D1. The client outputs a value only if it has read it from a whole quorum of one register set.
D2. v is the client's own input, or a value that it has read.
D3. No other value can be decided in r. Either one client owns r and writes one value (`owned`), or
    any two quorums of r intersect.
D4. No other value can be decided before r: each earlier quorum is No, Maybe v or Yes v.
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final

from coord.base.frozen import frozen
from coord.core.quorums.expression import replicas_of

NIL: Final = "-"
"""The register is written, and will never have a value."""
UNWRITTEN: Final = "_"
"""The register was empty when it was read; it may be written by now."""
UNKNOWN: Final = "?"
"""The register was not read."""
BLANKS: Final = (NIL, UNWRITTEN, UNKNOWN)

Registers = Mapping[int, str]
"""One register set: server -> value or blank; a server that is left out is unknown."""


class Outcome(Enum):
    """What a quorum can still decide."""

    NO = "No"
    """Nothing, whatever happens."""
    MAYBE = "Maybe"
    """At most this value."""
    YES = "Yes"
    """It has decided this value."""
    ANY = "Any"
    """Any value."""


@frozen
class Decision:
    """The state of one quorum of one register set."""

    kind: Outcome
    value: str = ""
    """The value of Maybe and Yes; empty for the others."""

    def __str__(self) -> str:
        return f"{self.kind.value} {self.value}".rstrip()

    def allows(self, value: str) -> bool:
        """Tell whether the quorum can decide no other value (D4)."""
        return self.kind is Outcome.NO or (self.value == value and self.kind is not Outcome.ANY)


NO: Final = Decision(Outcome.NO)
ANY: Final = Decision(Outcome.ANY)


@frozen
class QuorumTable:
    """The quorums of each register set."""

    starts: tuple[tuple[int, tuple[int, ...]], ...]
    """Pairs of a register set's number and the minimal quorums (bit masks) from that set on."""

    def quorums(self, register: int) -> tuple[int, ...]:
        """Return the quorums of a register set."""
        return [quorums for start, quorums in self.starts if start <= register][-1]


DecisionTable = list[dict[int, Decision]]
"""For each register set: quorum -> decision."""


def decision_table(states: Sequence[Registers], quorums: QuorumTable) -> DecisionTable:
    """Classify each quorum by what its registers hold, and nothing else."""
    return [
        {quorum: _decision(registers, quorum) for quorum in quorums.quorums(number)}
        for number, registers in enumerate(states)
    ]


def client_table(
    states: Sequence[Registers], quorums: QuorumTable, owned: frozenset[int] = frozenset()
) -> DecisionTable:
    """Classify each quorum by what a client may conclude from the registers that it has read.

    A value v in register set r says more than that one register: its writer kept D3 and D4. So no
    other value is decided before r, nor in r itself if r is `owned`.
    """
    table: DecisionTable = [
        dict.fromkeys(quorums.quorums(number), ANY) for number in range(len(states))
    ]
    for number, registers in enumerate(states):
        for server, content in registers.items():
            if content == NIL:
                table[number].update({each: NO for each in table[number] if each >> server & 1})
            elif content not in BLANKS:
                everywhere = number in owned
                _restrict(table[number], content, None if everywhere else server)
                for earlier in table[:number]:
                    _restrict(earlier, content, None)
    for number, registers in enumerate(states):
        for quorum in table[number]:
            found = _decision(registers, quorum)
            if found.kind is Outcome.YES:
                table[number][quorum] = found
    return table


@frozen
class Verdict:
    """The values that the earlier register sets allow a client to write (D4)."""

    is_free: bool
    """Any value is allowed."""
    values: tuple[str, ...] = ()
    """Otherwise one of these. If there is none, the client must read more first."""


def verdict(table: DecisionTable, register: int) -> Verdict:
    """Return what a client with this table may write into a register set."""
    before = [decision for row in table[:register] for decision in row.values()]
    if all(decision.kind is Outcome.NO for decision in before):
        return Verdict(is_free=True)
    values = sorted({decision.value for decision in before} - {""})
    allowed = [value for value in values if all(item.allows(value) for item in before)]
    return Verdict(is_free=False, values=tuple(allowed))


def decided(table: DecisionTable) -> tuple[str, ...]:
    """Return the decided values, sorted. More than one means that a rule was broken."""
    found = {item.value for row in table for item in row.values() if item.kind is Outcome.YES}
    return tuple(sorted(found))


def _decision(registers: Registers, quorum: int) -> Decision:
    contents = [registers.get(server, UNKNOWN) for server in replicas_of(quorum)]
    values = set(contents) - {UNWRITTEN, UNKNOWN}
    if NIL in values or len(values) > 1:
        return NO
    if not values:
        return ANY
    is_whole = UNWRITTEN not in contents and UNKNOWN not in contents
    return Decision(Outcome.YES if is_whole else Outcome.MAYBE, values.pop())


def _restrict(row: dict[int, Decision], value: str, server: int | None) -> None:
    """Restrict the quorums to one value: all quorums, or only those that contain `server`."""
    for quorum, known in row.items():
        if server is None or quorum >> server & 1:
            is_open = known == ANY or known.allows(value)
            row[quorum] = NO if known == NO or not is_open else Decision(Outcome.MAYBE, value)
