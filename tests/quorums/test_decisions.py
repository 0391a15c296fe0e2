"""Tests `coord.core.quorums.decisions` against published examples and against brute force.

A *decision table* says which value each quorum has decided, or still may, in each round of
consensus. The examples are from the talk and the paper of Howard and Mortier, who call a round a
*register set*. In the texts here, "/" separates rounds, blanks separate the servers' values, and
"," the quorums' decisions.
"""

import random
from functools import lru_cache
from itertools import combinations, product

import pytest

from coord.core.quorums.decisions import (
    NIL,
    QuorumTable,
    client_table,
    decided,
    decision_table,
    verdict,
)
from coord.core.quorums.expression import mask_of

Report = tuple[int, str] | None
"""The epoch and value that a promising server has accepted last; None if it has accepted none."""
Outcome = tuple[str, bool]
"""An epoch's outcome: its leader's value ("" if no server holds it), and whether it is decided."""


def quorum_table(shape):
    """Build a `QuorumTable` from a dict that gives the quorums in force from a round on.

    {0: "01 12"} means that from round 0 on, servers 0 and 1 are a quorum, and so are 1 and 2.
    """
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
"""The first two register sets need all servers, so that one can rule them out. Then majorities."""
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
def test_decision_tables_match_the_published_ones(shape, registers, table, values):
    found = decision_table(contents(registers), quorum_table(shape))
    assert shown(found) == table
    assert decided(found) == tuple(values)


@pytest.mark.parametrize(
    ("shape", "owned", "read", "table", "writes"),
    [
        # Co-located: R0's owner asks no server. After asking one, a client may write R1, or R2.
        (CO_LOCATED, "012", "? ? ?", "Any", {0: "free", 1: ""}),
        (CO_LOCATED, "012", "? - ?", "No", {1: "free"}),
        (CO_LOCATED, "012", "? - ? / ? - ?", "No / No", {2: "free"}),
        (CO_LOCATED, "012", "A ? ? / ? ? ?", "Maybe A / Any", {1: "A", 2: ""}),
        (CO_LOCATED, "012", "A ? ? / ? ? -", "Maybe A / No", {2: "A"}),
        # R0 has one fixed quorum, and any client may write it: only those two servers matter.
        (FIXED, "1", "? ? -", "Any", {1: ""}),
        (FIXED, "1", "? - ?", "No", {1: "free"}),
        (FIXED, "1", "A B ?", "No", {1: "free"}),
        (FIXED, "1", "? ? ? / ? ? A", "Maybe A / Maybe A, Maybe A, Maybe A", {1: "A", 2: "A"}),
        # Servers 3 to 5 take over in R2. Before that, only the old servers matter.
        (RECONFIGURABLE, "0", "? ? ? - - -", "Any, Any, Any", {1: ""}),
        (RECONFIGURABLE, "0", "- - ? ? ? ?", "No, No, No", {1: "free"}),
        (RECONFIGURABLE, "1", "- ? ? / - A ?", "No, No, Maybe A / No, No, Maybe A", {2: "A"}),
        # Each server is a quorum: all must be asked, unless a value is found.
        (SINGLE, "01", "- - ?", "No, No, Any", {1: ""}),
        (SINGLE, "01", "- - -", "No, No, No", {1: "free"}),
        (SINGLE, "01", "A ? ?", "Yes A, Maybe A, Maybe A", {1: "A"}),
        # Paxos, asked in R2: one server has A in R1, which supersedes B in R0.
        (MAJORITIES, "012", "B - ? / - A ?", "No, No, No / No, No, Maybe A", {2: "A"}),
        # A register set with an owner has one value. One that any client writes may have several.
        (MAJORITIES, "0", "A A ?", "Yes A, Maybe A, Maybe A", {1: "A"}),
        (MAJORITIES, "", "A ? ?", "Maybe A, Maybe A, Any", {1: ""}),
        (MAJORITIES, "", "A B ?", "No, Maybe A, Maybe B", {1: ""}),
        # The writer of a value has made sure that no other value was decided before it.
        (MAJORITIES, "01", "A ? ? / B ? ?", "No, No, No / Maybe B, Maybe B, Maybe B", {2: "B"}),
        (PAIRS, "1", "? ? ? ? / ? A ? ?", "Maybe A / Maybe A, Maybe A", {2: "A"}),
        # A fast round, L=4 F=4 of five: three of four reported A, so A may be decided; of A A B B
        # neither may.
        ({0: "0123 0124 0134 0234 1234"}, "", "A A A B", "No, Maybe A, No, No, No", {1: "A"}),
        ({0: "0123 0124 0134 0234 1234"}, "", "A A B B", "No, No, No, No, No", {1: "free"}),
    ],
)
def test_a_client_concludes_and_may_write_what_the_published_tables_say(
    shape, owned, read, table, writes
):
    """`writes` says what the client may write in each round, which the paper calls a register set.

    It is "free" for any value, a letter for only that value, or "" if the client must read more
    first.
    """
    found = client_table(contents(read), quorum_table(shape), frozenset(map(int, owned)))
    assert shown(found) == table
    for register, expected in writes.items():
        allowed = verdict(found, register)
        assert ("free" if allowed.is_free else "".join(allowed.values)) == expected, register


@lru_cache(None)
def outcomes(known, value, is_open, quorums):
    """Return the possible outcomes of a consensus epoch, each as (value, whether it is decided).

    The servers in the mask `known` hold `value`, and those in the mask `is_open` may or may not.
    """
    found: set[Outcome] = set()
    held = is_open
    while True:  # over all subsets of `is_open`
        holders = known | held
        is_decided = any(quorum & holders == quorum for quorum in quorums)
        found.update((v, is_decided) for v in ((value or "AB") if holders else ("",)))
        if not held:
            return found
        held = (held - 1) & is_open


def decidable(count, epoch, reports, quorums):
    """Return by brute force the values that may have been decided before `epoch`.

    `reports` has the epoch and value that each promising server has accepted last. Every history
    that fits them is tried, if it keeps two rules: an epoch has only one value, and no other value
    was decided before that one was written. Return None if no history fits.
    """
    possible: set[frozenset[str]] = {frozenset()}
    for number in range(epoch):
        accepted = {s: r[1] for s, r in reports.items() if r is not None and r[0] == number}
        empty = {s for s, r in reports.items() if r is None or r[0] < number}
        values = set(accepted.values())
        if len(values) > 1:
            return None
        known, is_open = mask_of(accepted), mask_of({*range(count)} - empty - {*accepted})
        possible = {
            before | ({value} if is_decided else set())
            for before in possible
            for value, is_decided in outcomes(
                known, next(iter(values), ""), is_open, quorums.quorums(number)
            )
            if not value or before <= {value}
        }
    return set().union(*possible) if possible else None


def told(number, reports):
    """Return the value that each server is known to hold in epoch `number`, given its report.

    A report has the epoch and value that the server has accepted last. In every later epoch, the
    server holds NIL (no value).
    """
    return {
        server: NIL if report is None or report[0] < number else report[1]
        for server, report in reports.items()
        if report is None or report[0] <= number
    }


def check(count, epoch, reports, quorums):
    """Assert that the decision table lets a new leader propose only what brute force allows.

    Unless the table shows a decided value, it must also allow every such value.
    Return False, without a check, if no run of consensus could produce the servers' `reports`.
    """
    possible = decidable(count, epoch, reports, quorums)
    if possible is None:
        return False
    states = [told(number, reports) for number in range(epoch)]
    table = client_table(states, quorums, frozenset(range(epoch)))
    found = verdict(table, epoch)
    for value in "AB":
        if found.is_free or value in found.values:
            assert possible <= {value}, (reports, found, possible)
        elif not decided(table):  # a client that sees a decision needs no proposal
            assert not possible <= {value}, (reports, found, possible)
    return True


def test_promises_of_four_servers_imply_what_brute_force_says():
    """Compare what a new leader may propose with brute force, for random promises and quorums."""
    chance = random.Random(15)
    sets = [mask_of(c) for size in (1, 2, 3, 4) for c in combinations(range(4), size)]
    cases = 0
    for _ in range(1500):
        epoch = chance.randint(1, 4)
        each: list[Report | str] = ["silent", None, *product(range(epoch), "AB")]
        drawn = [chance.choice((chance.choice(each[:2]), chance.choice(each))) for _ in range(4)]
        reports = {server: r for server, r in enumerate(drawn) if r != "silent"}
        table = QuorumTable(
            tuple((n, tuple(chance.sample(sets, chance.randint(1, 3)))) for n in range(epoch))
        )
        cases += check(4, epoch, reports, table)  # type: ignore[arg-type]
    assert cases > 500
