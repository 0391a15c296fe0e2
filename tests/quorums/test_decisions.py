"""Decision tables: the known ones. `test_promises` shows that who keeps to them decides once.

The known ones are those of Howard and Mortier, of their talk and of their paper. Written here as
text: register sets apart by "/", what each server holds by blanks, what each quorum decides by ",".
"""

import pytest

from coord.quorums.decisions import QuorumTable, client_table, decided, decision_table, verdict
from coord.quorums.expression import mask_of


def quorum_table(shape):
    """From register set to quorums written as digits: {0: "01 12"}."""
    return QuorumTable(
        tuple(
            (start, tuple(mask_of(map(int, digits)) for digits in listed.split()))
            for start, listed in shape.items()
        )
    )


def contents(text):
    return [dict(enumerate(row.split())) for row in text.split("/")]


def shown(table):
    return " / ".join(", ".join(map(str, row.values())) for row in table)


MAJORITIES = {0: "01 02 12"}
PAIRS = {0: "0123", 1: "01 23"}
CO_LOCATED = {0: "012", 2: "01 02 12"}
"""Everybody for the first register sets, so that one server can rule them out; then majorities."""
FIXED = {0: "01", 1: "01 02 12"}
RECONFIGURABLE = {0: "01 02 12", 2: "34 35 45"}
SINGLE = {0: "0 1 2"}


@pytest.mark.parametrize(
    ("shape", "registers", "table", "values"),
    [
        (MAJORITIES, "- A A / - A _", "No, No, Yes A / No, No, Maybe A", "A"),
        (PAIRS, "B B _ A / - - A A / A A _ _", "No / No, Yes A / Yes A, Any", "A"),
        # Rules were broken: two values are decided.
        (PAIRS, "- A A _ / C C A A", "No / Yes C, Yes A", "AC"),
        (MAJORITIES, "C A A / B B A", "No, No, Yes A / Yes B, No, No", "AB"),
    ],
)
def test_registers_decide_what_the_known_tables_say(shape, registers, table, values):
    found = decision_table(contents(registers), quorum_table(shape))
    assert shown(found) == table
    assert decided(found) == tuple(values)


@pytest.mark.parametrize(
    ("shape", "owned", "read", "table", "writes"),
    [
        # Co-located: the owner of R0 asks nobody; who asks one server goes on in R1, and in R2.
        (CO_LOCATED, "012", "? ? ?", "Any", {0: "free", 1: ""}),
        (CO_LOCATED, "012", "? - ?", "No", {1: "free"}),
        (CO_LOCATED, "012", "? - ? / ? - ?", "No / No", {2: "free"}),
        (CO_LOCATED, "012", "A ? ? / ? ? ?", "Maybe A / Any", {1: "A", 2: ""}),
        (CO_LOCATED, "012", "A ? ? / ? ? -", "Maybe A / No", {2: "A"}),
        # A fixed majority in R0, which anybody writes: only its two members say anything.
        (FIXED, "1", "? ? -", "Any", {1: ""}),
        (FIXED, "1", "? - ?", "No", {1: "free"}),
        (FIXED, "1", "A B ?", "No", {1: "free"}),
        (FIXED, "1", "? ? ? / ? ? A", "Maybe A / Maybe A, Maybe A, Maybe A", {1: "A", 2: "A"}),
        # Servers 3 to 5 take over in R2: before, only the old ones say anything.
        (RECONFIGURABLE, "0", "? ? ? - - -", "Any, Any, Any", {1: ""}),
        (RECONFIGURABLE, "0", "- - ? ? ? ?", "No, No, No", {1: "free"}),
        (RECONFIGURABLE, "1", "- ? ? / - A ?", "No, No, Maybe A / No, No, Maybe A", {2: "A"}),
        # Each server is a quorum: all must be asked, unless a value is found.
        (SINGLE, "01", "- - ?", "No, No, Any", {1: ""}),
        (SINGLE, "01", "- - -", "No, No, No", {1: "free"}),
        (SINGLE, "01", "A ? ?", "Yes A, Maybe A, Maybe A", {1: "A"}),
        # Paxos: asked in R2, A in R1 on one server; and B in R0, overtaken.
        (MAJORITIES, "012", "B - ? / - A ?", "No, No, No / No, No, Maybe A", {2: "A"}),
        # What has one writer has one value; what anybody writes may have several.
        (MAJORITIES, "0", "A A ?", "Yes A, Maybe A, Maybe A", {1: "A"}),
        (MAJORITIES, "", "A ? ?", "Maybe A, Maybe A, Any", {1: ""}),
        (MAJORITIES, "", "A B ?", "No, Maybe A, Maybe B", {1: ""}),
        # Who wrote a value had made sure that nothing else is decided before.
        (MAJORITIES, "01", "A ? ? / B ? ?", "No, No, No / Maybe B, Maybe B, Maybe B", {2: "B"}),
        (PAIRS, "1", "? ? ? ? / ? A ? ?", "Maybe A / Maybe A, Maybe A", {2: "A"}),
        # A fast round, L=4 F=4 of five: three of four reported A, so A may be decided; of A A B B
        # neither may.
        ({0: "0123 0124 0134 0234 1234"}, "", "A A A B", "No, Maybe A, No, No, No", {1: "A"}),
        ({0: "0123 0124 0134 0234 1234"}, "", "A A B B", "No, No, No, No, No", {1: "free"}),
    ],
)
def test_what_a_client_concludes_and_may_write(shape, owned, read, table, writes):
    """`writes` has the next register sets, and "free", a value, or "" for neither."""
    found = client_table(contents(read), quorum_table(shape), frozenset(map(int, owned)))
    assert shown(found) == table
    for register, expected in writes.items():
        allowed = verdict(found, register)
        assert ("free" if allowed.is_free else "".join(allowed.values)) == expected, register
