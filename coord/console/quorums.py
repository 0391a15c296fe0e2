"""The quorums of a system as people see them: the smallest sets that suffice."""

from functools import lru_cache
from itertools import islice
from typing import Any, Final

from coord.quorums.expression import Expression, replicas_of
from coord.quorums.intersection import TooManyQuorumsError, minimal_quorums
from coord.quorums.system import QuorumSystem

QUORUMS_SHOWN: Final = 20
QUORUMS_COUNTED: Final = 1000


def told_quorums(system: QuorumSystem) -> dict[str, Any]:
    """Return the text of a system, and for each side the first quorums and their number."""
    return {
        "text": system.text,
        "replication": _side(system.replicates),
        "election": _side(system.elects),
    }


def _side(expression: Expression) -> dict[str, Any]:
    found = _smallest(expression)
    return {"count": len(found), "sets": found[:QUORUMS_SHOWN]}


@lru_cache(maxsize=16)
def _smallest(expression: Expression) -> tuple[tuple[int, ...], ...]:
    try:
        found = [replicas_of(each) for each in islice(minimal_quorums(expression), QUORUMS_COUNTED)]
    except TooManyQuorumsError:
        return ()
    return tuple(sorted(found, key=lambda quorum: (len(quorum), quorum)))
