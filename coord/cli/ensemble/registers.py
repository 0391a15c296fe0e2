"""Reads and prints tables of write-once registers, as in Howard's generalised Paxos.

Each server has one register per register set (R0, R1, ...), which corresponds to a ballot. A value
is decided once a quorum of one set's registers holds it.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

from click import UsageError
from rich.table import Table

from coord.base.text.textfile import read_toml
from coord.cli.output import table_console
from coord.core.quorums import QuorumError, excerpt
from coord.core.quorums.decisions import (
    UNKNOWN,
    Decision,
    DecisionTable,
    QuorumTable,
    Registers,
    decided,
    verdict,
)
from coord.core.quorums.expression import replicas_of
from coord.core.quorums.grammar import Tokens, read_expression
from coord.core.quorums.intersection import TooManyQuorumsError, minimal_quorums

SETS_MAX = 1000
SERVERS_MAX = 64
QUORUMS_A_LINE, QUORUMS_SHOWN = 3, 12
"""Up to 3 quorums share a line. Up to 12 get a line each. More are only counted."""


def read_scene(path: Path) -> tuple[tuple[Registers, ...], QuorumTable, frozenset[int]]:
    """Return a file's register sets, their quorums, and the numbers of the sets with one writer."""
    try:
        raw = read_toml(path)
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read the table of registers in {path}: {error}") from None
    if unknown := set(raw) - {"registers", "quorums", "owned"}:
        raise UsageError(
            f"{excerpt(min(unknown))} is an unknown key: the file's keys are registers, quorums"
            " and owned, so correct or remove it"
        )
    rows, starts = raw.get("registers"), raw.get("quorums")
    if not isinstance(rows, dict) or not isinstance(starts, dict) or not rows:
        raise UsageError(
            'the file needs the tables [registers] and [quorums], each with a line R0 = "..."'
        )
    states = [_row(name, number, text) for number, (name, text) in enumerate(rows.items())]
    if len({len(row) for row in states}) > 1 or len(states) > SETS_MAX:
        raise UsageError(
            f"the table [registers] may have at most {SETS_MAX} rows, and each row needs one word"
            " per server"
        )
    quorums, owned = _quorum_table(starts, len(states[0])), raw.get("owned", [])
    if not isinstance(owned, list):
        raise UsageError(
            f'the file\'s key owned must be a list, such as ["R1", "R2"], not {owned!r}'
        )
    return tuple(states), quorums, frozenset(_number(str(name)) for name in owned)


def _row(name: str, number: int, text: object) -> dict[int, str]:
    words = text.split() if isinstance(text, str) else []
    if name != f"R{number}" or not 1 <= len(words) <= SERVERS_MAX:
        raise UsageError(
            f'registers: the row {excerpt(name)} must have the form R{number} = "- A _ ?", with'
            f" one word for each of up to {SERVERS_MAX} servers"
        )
    return dict(enumerate(words))


def _quorum_table(starts: Mapping[str, object], servers: int) -> QuorumTable:
    found = []
    for name, text in starts.items():
        try:
            tokens = Tokens(str(text))
            expression = read_expression(tokens)
            if tokens.next:
                raise UsageError(
                    f"quorums: {name}: unexpected {tokens.found()} after the end of the quorum"
                    " expression; remove it"
                )
            quorums = tuple(sorted(minimal_quorums(expression)))
        except QuorumError as error:
            raise UsageError(f"the row {name} of the table [quorums] is invalid: {error}") from None
        except TooManyQuorumsError:
            raise UsageError(
                f"quorums: {name} has too many quorums to list; write a smaller quorum system"
            ) from None
        if expression.support >> servers:
            raise UsageError(
                f"quorums: {name} names a server after S{servers - 1}, the last one in"
                " [registers]; correct that number, or add the server to each row of [registers]"
            )
        found.append((_number(name), quorums))
    if not found or min(found)[0] != 0:
        raise UsageError('the table [quorums] must begin with R0: add a line R0 = "..."')
    return QuorumTable(tuple(sorted(found)))


def _number(name: str) -> int:
    if not name.startswith("R") or not name[1:].isdecimal() or len(name) > 9:
        raise UsageError(
            f"{excerpt(name)} is not a register set: the rows of the file's tables are named R0,"
            " R1, ..., so write such a name"
        )
    return int(name[1:])


def print_scene(
    states: Sequence[Registers], table: DecisionTable, names: Sequence[str] = (), server: str = "S"
) -> None:
    """Print register sets, their contents, and what each of their quorums decides."""
    columns = sorted(states[0])
    shown = Table("", *(f"{server}{each}" for each in columns), "quorums", box=None)
    for number, (registers, row) in enumerate(zip(states, table, strict=True)):
        name = names[number] if names else f"R{number}"
        cells = [registers.get(each, UNKNOWN) for each in columns]
        shown.add_row(name, *cells, _decisions(row))
    table_console().print(shown)


def _decisions(row: Mapping[int, Decision]) -> str:
    if len(row) > QUORUMS_SHOWN:
        return "   ".join(
            f"{count} x {found}" for found, count in Counter(map(str, row.values())).items()
        )
    between = "   " if len(row) <= QUORUMS_A_LINE else "\n"
    return between.join(
        f"{{{','.join(map(str, replicas_of(quorum)))}}} {found}" for quorum, found in row.items()
    )


def outcome(table: DecisionTable) -> str:
    """Say what is decided, or what may be written next."""
    values = decided(table)
    if len(values) > 1:
        return (
            f"{' and '.join(values)} are decided: a rule was broken, because only one value may be"
            " decided. Check the table of registers and its quorums"
        )
    if values:
        return f"decided: {values[0]}"
    found = verdict(table, len(table))
    if found.is_free:
        return "nothing is decided, and nothing can be: any value may be written next"
    if found.values:
        return f"only {' or '.join(found.values)} can be decided: it may be written next"
    return (
        "more than one value can still be decided: nothing may be written before more registers are"
        " read"
    )


def table_record(states: Sequence[Registers], table: DecisionTable) -> dict[str, object]:
    """Return a table for JSON. A quorum is a list of servers."""
    return {
        "registers": [[row.get(s, UNKNOWN) for s in sorted(states[0])] for row in states],
        "quorums": [
            [
                {"servers": replicas_of(quorum), "decision": str(found)}
                for quorum, found in row.items()
            ]
            for row in table
        ],
        "decided": decided(table),
        "outcome": outcome(table),
    }
