"""Bridges the renames in `tests/` after release 0.15, since this tool also runs in old trees."""

import re
from collections import Counter

try:
    from tests.client.support.fake import Fake
    from tests.simulation.replica_switching import make_clients_switch
except ModuleNotFoundError:
    from tests.client.fake import Fake
    from tests.simulation.restless import make_clients_restless as make_clients_switch

__all__ = ["Fake", "make_clients_switch", "rename_counts"]


def rename_counts(counts: Counter[str]) -> None:
    """Rename the old keys in a simulation run's counters, which its summary has a hash of."""
    for key in list(counts):
        if old := re.fullmatch(r"premise (\d+)", key):
            counts[f"invariant {old[1]} exercised"] = counts.pop(key)
