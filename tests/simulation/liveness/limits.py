"""The combinations that a liveness run leaves out, because coord does not survive them.

A holder survives an outage of 4.4 to 5.2 s, and resuming its session is a write. Most limits follow
from these two facts. The manual names each, and `test_excuses.py` has a run that fails at each.
"""

from enum import Enum, auto


class Limit(Enum):
    LOSS_BESIDE_A_FAR_CUT = auto()
    """Between continents, a holder needs up to 4.1 s to notice a cut and resume its session in the
    third site. TCP repeats a lost SYN only after 1 s."""
    RESTART_AS_A_FAULT_BEGINS = auto()
    """The two outages add up."""
    RESTART_DURING_A_LARGE_WRITE = auto()
    """A holder's resume waits for up to 10 s behind that write."""
    WRITING_HOLDER = auto()
    """A default holder needs a `sync` if its replica lags, and that waits behind its own write.
    So writing holders use `prove="ping"` beside large writes, and none writes at a narrow line."""
    FAR_HOLDER = auto()
    """The replica in C may still lack one large write when the next begins. A default holder then
    leaves it, and its resume waits behind the next write."""
    LOSS_BESIDE_A_NARROW_LINE = auto()
    """The other lines are then slow too, and so are all writes."""
    RESTART_WHILE_ANOTHER_LAGS = auto()
    """Writes may then wait for the replica that lags."""
    CHANGE_AS_A_BURST_BEGINS = auto()
    """The leader cannot foresee the lag, and lets a voter go that the quick quorums need."""
    STALL_DURING_A_HAND_OVER = auto()
    """A replica whose disk stalls cannot store its promise to the new leader."""
    RESTART_WHILE_DISKS_STALL = auto()
    """The replica's holders must reconnect, which may need the stalled disks."""
    LOSSY_LEADER_ALONE_IN_ITS_SITE = auto()
    """The only voter of the preferred site keeps the lead."""
