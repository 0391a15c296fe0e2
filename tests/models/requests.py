"""Model checks of reads that a leader confirms without a round of heartbeats.

By rule L10 of `coord.core.consensus.leader`, a follower's request for a read barrier can replace
the heartbeats. The request must name the leader's epoch, and follower and leader together must
intersect every election quorum.
"""

from typing import Any

import attrs

from tests.models.checker import Fault
from tests.models.configurations import (
    ALL_ELECT,
    ALL_REPLICATE,
    GRID,
    IMPOSTOR,
    MAJORITY,
    SWAPPED,
    THREE,
    Quorums,
    SizedModel,
    counted,
)
from tests.models.windows import ALL_ABOARD, FOUR, FastModel


def _model(*quorums: Quorums, macros: str = "", epochs: int = 2, **sizes: Any) -> SizedModel:
    return SizedModel(*quorums, epochs=epochs, variant=("REQUESTS", *macros.split()), **sizes)


def _swap(macros: str = "", old: Quorums = THREE) -> SizedModel:
    return _model(old, SWAPPED, macros=macros, replicas=4)


CLEAN = (
    _model(MAJORITY, ALL_ELECT),
    FastModel(ALL_ABOARD, variant="REQUESTS"),
    _model(MAJORITY, entries=2),
    _model(MAJORITY, ALL_REPLICATE),
    _model(ALL_REPLICATE, MAJORITY),
    _model(ALL_ELECT, MAJORITY),
)
"""Small instances of the correct model, in which all invariants must hold."""

CLEAN_AT_LENGTH = (
    *(_swap(f"FIRST_OWNER={r} {lost}") for r in (0, 1, 3) for lost in ("", "REPLACED")),
    _model(MAJORITY, epochs=3),
    _model(GRID, replicas=4),
    _model(ALL_REPLICATE, MAJORITY, ALL_ELECT, entries=2),
    FastModel(FOUR, replicas=4, epochs=1, variant="REQUESTS"),
)
"""Larger instances of the correct model, which only `python -m tests.models` searches.

When a member is replaced, the two that stay are symmetric, so only one of them is tried as the
first leader.
"""

_ANY_DISK = attrs.evolve(THREE, name="majority, 4 confirms for 1", barrier=IMPOSTOR.barrier)

BROKEN = (
    Fault("a request names no epoch", _model(MAJORITY, macros="NO_EPOCH READS_ONLY"), 4),
    Fault("a request names an old epoch", _model(MAJORITY, macros="OLD_EPOCH"), 5),
    Fault("a request from any disk", _swap("FIRST_OWNER=1 REPLACED READS_ONLY", old=_ANY_DISK), 4),
    Fault("a pair that an election quorum misses", _model(counted(1, 3, 2)), 5),
    Fault(
        "only the new quorums are checked",
        _model(MAJORITY, ALL_ELECT, macros="NEW_CONFIRM READS_ONLY"),
        4,
    ),
    Fault("only the old quorums are checked", _model(ALL_ELECT, MAJORITY, macros="OLD_CONFIRM"), 5),
    Fault("a request confirms a later read", _model(MAJORITY, macros="LATER_READ READS_ONLY"), 4),
    Fault("... or another voter's", _model(MAJORITY, macros="OTHERS_READ READS_ONLY"), 4),
    Fault("a request counts as contact", _model(MAJORITY, macros="AS_CONTACT"), 5),
    Fault("an answer without the announced entries", _model(MAJORITY, macros="UNANNOUNCED"), 4),
    Fault(
        "an answer while a window is open",
        FastModel(ALL_ABOARD, variant="REQUESTS ANSWERS_WHILE_OPEN"),
        4,
    ),
)
"""Model variants that wrongly confirm a read without heartbeats. spin must find each bug."""
