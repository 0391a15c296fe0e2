"""Rules 12, 13 and 17: whether a standby's data belong to the primary's history.

Each promotion begins a *timeline*, whose number is one above the greatest that the copy knows. Two
promotions can thus choose one number, even at one position, so the numbers prove nothing. A
promotion therefore also stores a *mark* in the replicated data, and no two marks are equal.
"""

from enum import Enum, auto
from itertools import takewhile
from typing import NamedTuple

from coord.base.frozen import frozen
from coord.programs.failover.rules.state import Voters


class Mark(NamedTuple):
    """Rule 12: what a promotion stores before its announcement."""

    token: int
    timeline: int


class Timeline(NamedTuple):
    """One entry of a copy's history."""

    number: int
    begin: int
    """The position at which it has left the timeline before it."""


@frozen(kw_only=True)
class Lineage:
    """Where a copy's data come from."""

    marks: frozenset[Mark]
    history: tuple[Timeline, ...]
    """The oldest timeline comes first, and the copy is on the last."""
    position: int
    """What a standby has replayed, or a primary has written. Read the standby's first."""
    system: int = 0
    """Copies of one database have the same number."""

    @property
    def timeline(self) -> int:
        """The number of the timeline that the copy is on."""
        return self.history[-1].number

    @property
    def newest_mark(self) -> Mark:
        """The mark of the last term that the copy has followed or held; (0, 0) without any."""
        return max(self.marks, default=Mark(0, 0))


class Course(Enum):
    """What a standby may do in a term."""

    CONNECT = auto()
    """It may replicate, but has yet to replay the term's mark."""
    ACKNOWLEDGE = auto()
    """It has the term's mark. If it is a voter, it may acknowledge in this term."""
    REWIND = auto()
    """It has diverged, and is rewound unasked."""
    ASK = auto()
    """It has diverged, and may hold acknowledged writes. Only an operator may rewind it."""
    REBUILD = auto()
    """It has diverged, and a rewind would do nothing, or mix two histories."""


def course(standby: Lineage, primary: Lineage, token: int, voters: Voters | None) -> Course:
    """Rule 13 and Rule 17: judge a standby in the term with this token.

    A voter that lacks the term's mark must be at rest, or it may yet replay another history.
    """
    if not divergence(standby, primary, voters):
        has_mark = standby.newest_mark.token == token
        return Course.ACKNOWLEDGE if has_mark else Course.CONNECT
    if not can_be_rewound(standby, primary, voters):
        return Course.REBUILD
    return Course.REWIND if has_followed(standby, voters) else Course.ASK


def has_followed(standby: Lineage, voters: Voters | None) -> bool:
    """Rule 15: whether the copy has followed since the voters were changed, or a term forced."""
    return voters is not None and standby.newest_mark.token >= voters.since


def divergence(standby: Lineage, primary: Lineage, voters: Voters | None) -> str:
    """Rule 13: return what shows that the standby has left the primary's history, or ""."""
    if standby.system != primary.system:
        return "it is a copy of another database"
    if foreign := standby.marks - primary.marks:
        return f"it has data of the term {max(foreign).token}, which the primary lacks"
    if _shared_history(standby, primary) != standby.history:
        return f"the primary does not descend from its timeline {standby.timeline}"
    later = primary.history[len(standby.history) :]
    if standby.position > (later[0].begin if later else primary.position):
        return f"it has more of the timeline {standby.timeline} than the primary"
    # Before voters, a promotion by hand or by a script could begin a timeline without a mark.
    if has_followed(standby, voters) and standby.newest_mark.timeline != standby.timeline:
        return f"no mark shows whose promotion has begun its timeline {standby.timeline}"
    return ""


def can_be_rewound(standby: Lineage, primary: Lineage, voters: Voters | None) -> bool:
    """Rule 17: whether a rewind, which only compares the timelines, would find the true fork."""
    shared = _shared_history(standby, primary)
    if standby.system != primary.system or standby.timeline == primary.timeline or not shared:
        return False
    last_shared = shared[-1].number
    if any(mark.timeline == last_shared for mark in standby.marks & primary.marks):
        return True
    # Two promotions may have begun that timeline. Without voters, only a mark shows that they have.
    is_twice_begun = any(mark.timeline <= last_shared for mark in standby.marks - primary.marks)
    return not is_twice_begun and not has_followed(standby, voters)


def _shared_history(standby: Lineage, primary: Lineage) -> tuple[Timeline, ...]:
    pairs = zip(standby.history, primary.history, strict=False)
    return tuple(own for own, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
