"""What promises tell about earlier epochs, against brute force over all that they leave open."""

import random
from functools import lru_cache
from itertools import combinations, product

from coord.quorums.decisions import NIL, QuorumTable, client_table, decided, verdict
from coord.quorums.expression import mask_of

Report = tuple[int, str] | None
"""Epoch and value of what a promiser has accepted last; None for nothing."""
Outcome = tuple[str, bool]
"""Of an epoch: its leader's value, or "" where nobody holds it, and whether that is decided."""


@lru_cache(None)
def outcomes(known, value, is_open, quorums):
    """All that can become of an epoch in which some hold a value and others may or may not."""
    found: set[Outcome] = set()
    held = is_open
    while True:  # over all subsets of those that are open
        holders = known | held
        is_decided = any(quorum & holders == quorum for quorum in quorums)
        found.update((v, is_decided) for v in ((value or "AB") if holders else ("",)))
        if not held:
            return found
        held = (held - 1) & is_open


def decidable(count, epoch, reports, quorums):
    """The values that may be decided before an epoch, by all completions that break no rule.

    Rules: an epoch has one leader, and so one value; who wrote it had made sure that no other one
    was decided before. None when no completion keeps them: nobody can have been told this.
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
    """What promisers hold in an epoch: nil since they have accepted something for the last time."""
    return {
        server: NIL if report is None or report[0] < number else report[1]
        for server, report in reports.items()
        if report is None or report[0] <= number
    }


def check(count, epoch, reports, quorums):
    """Compare what a candidate may propose with brute force; tell whether there was a case."""
    possible = decidable(count, epoch, reports, quorums)
    if possible is None:
        return False
    states = [told(number, reports) for number in range(epoch)]
    table = client_table(states, quorums, frozenset(range(epoch)))
    found = verdict(table, epoch)
    for value in "AB":
        if found.allows(value):
            assert possible <= {value}, (reports, found, possible)
        elif not decided(table):  # who sees a decision needs no proposal
            assert not possible <= {value}, (reports, found, possible)
    return True


def test_four_servers_promise_what_brute_force_says():
    """Epochs up to 4, and a quorum table that is drawn anew for each case."""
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
