"""Compares the traces of one workload, and prints where they first differ."""

from collections import Counter
from collections.abc import Iterable, Iterator
from enum import Enum
from itertools import zip_longest
from pathlib import Path

from tests.compare.traces import Trace, read_traces

CONTEXT_LINES = 5
SHOWN_MAX = 3
"""How many differing traces are shown in detail. Of further ones, only the names are printed."""


class Verdict(Enum):
    SAME = "same"
    SAME_OUTCOME = "compared only by outcome"
    SAME_FAILURE = "failed alike on both sides"
    ADDED = "only in the work tree"
    REMOVED = "only in the revision"
    DIFFERENT = "different"


def paired(
    old: Iterable[Trace], new: Iterable[Trace]
) -> Iterator[tuple[Trace | None, Trace | None]]:
    """Pair traces by name. Only unpaired ones stay in memory, because traces can be large."""
    olds: dict[str, Trace] = {}
    news: dict[str, Trace] = {}
    for before, after in zip_longest(old, new):
        for trace, unmatched in ((before, olds), (after, news)):
            if trace is not None:
                unmatched[trace.name] = trace
                if trace.name in olds and trace.name in news:
                    yield olds.pop(trace.name), news.pop(trace.name)
    yield from ((each, None) for each in olds.values())
    yield from ((None, each) for each in news.values())


def verdict_of(old: Trace | None, new: Trace | None) -> Verdict:
    if old is None:
        return Verdict.ADDED
    if new is None:
        return Verdict.REMOVED
    if old.compared() != new.compared():
        return Verdict.DIFFERENT
    if new.has_failed:
        return Verdict.SAME_FAILURE
    return Verdict.SAME if new.is_repeatable else Verdict.SAME_OUTCOME


def print_first_difference(old: Trace, new: Trace) -> None:
    pairs = list(zip_longest(old.compared(), new.compared(), fillvalue="(the trace has ended)"))
    at = next(number for number, (before, after) in enumerate(pairs) if before != after)
    print(f"{new.name} differs at line {at + 1}:")
    for line, _ in pairs[max(0, at - CONTEXT_LINES) : at]:
        print(f"       {line:.240}")
    print(f"  old: {pairs[at][0]}\n  new: {pairs[at][1]}")


def report(workload: str, old_file: Path, new_file: Path) -> bool:
    """Print the differences and a summary; return whether no trace differs or has disappeared."""
    counts: Counter[Verdict] = Counter()
    for old, new in paired(read_traces(old_file), read_traces(new_file)):
        verdict = verdict_of(old, new)
        counts[verdict] += 1
        if verdict is Verdict.DIFFERENT and counts[verdict] <= SHOWN_MAX:
            print_first_difference(old, new)
        elif verdict in (Verdict.DIFFERENT, Verdict.REMOVED, Verdict.SAME_FAILURE):
            print(f"{old.name}: {verdict.value}")
    summary = ", ".join(f"{counts[each]} {each.value}" for each in Verdict if counts[each])
    print(f"{workload}: {summary}", flush=True)
    return not (counts[Verdict.DIFFERENT] or counts[Verdict.REMOVED])
