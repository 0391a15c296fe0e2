"""Lets this tool run in checkouts of release 0.15, whose test modules have other names."""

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
    """Rename the counters "premise N" of an older simulation to "invariant N exercised".

    A run's summary includes a hash of its counters, so the old names would look like a difference.
    """
    for key in list(counts):
        if old := re.fullmatch(r"premise (\d+)", key):
            counts[f"invariant {old[1]} exercised"] = counts.pop(key)
