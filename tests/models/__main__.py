"""Search the Promela models with spin: `python -m tests.models` prints a line for each search.

With `--quick`, the correct models are searched only in their small sizes.
"""

import argparse
import sys

from tests.models import requests, sessions, voters, windows
from tests.models.checker import ABSENT, SearchResult, search
from tests.models.configurations import (
    BROKEN,
    BROKEN_CHANGES,
    CLEAN,
    CLEAN_AT_LENGTH,
    REACHED,
)


def line(name: str, found: SearchResult) -> str:
    if found.broken is not None:
        verdict = f"breaks I{found.broken}"
    else:
        verdict = "holds" if found.is_complete else "holds as far as searched: BOUNDED"
    figures = f"{found.states:>10,} states {found.depth:>4} deep {found.seconds:>6.1f} s"
    return f"{figures}  {verdict:10}  {name}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.models", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="small sizes only")
    parser.add_argument("--traces", action="store_true", help="print how each fault comes about")
    options = parser.parse_args()
    if ABSENT:
        print(ABSENT)
        return 0
    surprises = 0
    quick = options.quick
    clean = (*CLEAN, *windows.CLEAN) if quick else (*CLEAN_AT_LENGTH, *windows.CLEAN_AT_LENGTH)
    clean += requests.CLEAN if quick else requests.CLEAN_AT_LENGTH
    clean += sessions.CLEAN if quick else sessions.CLEAN_AT_LENGTH
    clean += voters.CLEAN if quick else voters.CLEAN_AT_LENGTH
    reached = (*REACHED, *sessions.REACHED, *voters.REACHED)
    for model in (*clean, *reached):
        found = search(model, is_long=not quick)
        surprises += found.broken != (0 if model in reached else None)
        print(line(str(model), found), flush=True)
        print("" if model in reached else found.trace, end="", flush=True)
    broken = (*BROKEN, *BROKEN_CHANGES, *windows.BROKEN, *requests.BROKEN, *sessions.BROKEN)
    for fault in (*broken, *voters.BROKEN):
        found = search(fault.model)
        surprises += found.broken != fault.breaks
        print(line(str(fault), found), flush=True)
        if options.traces:
            print(found.trace)
    print("all as expected" if not surprises else f"{surprises} not as expected")
    return 1 if surprises else 0


if __name__ == "__main__":
    sys.exit(main())
