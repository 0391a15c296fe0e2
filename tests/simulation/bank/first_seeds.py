"""The first seed to try for each known bug, so that the search ends quickly. The default is 0.

After a change to the protocol or its timing, run `python -m tests.simulation.bank --write`.
"""

import json
from pathlib import Path

FILE = Path(__file__).with_suffix(".json")
SEEDS_MAX = 500


def first_seeds() -> dict[str, int]:
    return dict(json.loads(FILE.read_text()))


def seeds_for(bug: str) -> range:
    first = first_seeds().get(bug, 0)
    return range(first, first + SEEDS_MAX)


def write_first_seed(bug: str, seed: int) -> None:
    seeds = first_seeds() | {bug: seed}
    listed = {name: first for name, first in sorted(seeds.items()) if first}
    FILE.write_text(json.dumps(listed, indent=2) + "\n")
