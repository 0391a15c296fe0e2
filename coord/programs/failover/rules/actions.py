"""What the rules can ask of a sidecar, and what it tells them afterwards."""

from enum import Enum, auto
from typing import Final

from coord.base.frozen import frozen
from coord.programs.failover.rules.state import Election, Report


class Task(Enum):
    """The kinds of action. A sidecar carries out one action at a time."""

    PROBE = auto()
    """Check the copy, and read its position."""
    PROMOTE = auto()
    DEMOTE = auto()
    FOLLOW = auto()
    DETACH = auto()
    """Leave the primary whose term has ended."""
    STAY = auto()
    """Make a test commit, in place of a demotion."""
    REWIND = auto()
    """Discard what the primary lacks."""
    JOIN = auto()
    """Create the znode of this sidecar's report, in place of a predecessor's."""
    STORE_ELECTION = auto()
    STORE_REPORT = auto()


Action = Task | Election | Report
"""A task to run, or a value to store."""


UNINTERRUPTED: Final = (Task.DEMOTE, Task.REWIND)
"""A demotion is right under every premise. A rewind that is cut off ruins its copy."""


def task_of(action: Action) -> Task:
    """Return the kind of an action."""
    if isinstance(action, Task):
        return action
    return Task.STORE_ELECTION if isinstance(action, Election) else Task.STORE_REPORT


class Cause(Enum):
    """What a failure tells beyond its text."""

    OTHER = auto()
    GONE = auto()
    """The copy certainly lacks its role, as when nothing listens at its port."""
    STARTING = auto()
    """The copy still loads its data, and will then tell its position."""
    REWINDABLE = auto()
    """The copy cannot follow, for it has diverged. Rule 17 allows it to be rewound unasked."""


@frozen
class Probe:
    """What a successful probe has found."""

    position: int | None = None
    """A number that rises with the copy's data; None without --position."""
    lasting: int | None = None
    """If a restart would lower a primary's position: what is left of it then."""
    is_cold: bool = False
    """Whether the copy has not been part of a replication since its server started."""
    flaws: str = ""
    """The server's settings that would break a promise, each with its cure."""
    mark: int = 0
    """The token of the newest mark in the copy's data; 0 without any."""
    is_at_rest: bool = True
    """Whether the copy has no source, and its position covers all that it has acknowledged."""
    is_stalled: bool = False
    """Whether it is a primary with voters, of which no other can acknowledge a write."""


@frozen
class Outcome:
    """How an action has ended. An interrupted action has no outcome."""

    fault: str = ""
    """Why it has failed; "" after a success."""
    cause: Cause = Cause.OTHER
    probe: Probe | None = None
