"""Tells the lock that the sidecars of `coord failover` share from the locks of users."""

from typing import Final

from coord.core.console.failovers import ALIVE, STATE
from coord.core.state import record as znode
from coord.core.state.paths import child_of
from coord.core.state.store import Store
from coord.programs.failover.znodes import is_election

_DATA_BYTES_MAX: Final = 16 << 10


def is_sidecars_lock(store: Store, path: bytes) -> bool:
    """Whether the queue at a path is a part of a group, and so no lock to show or to count."""
    group, _, name = path.rpartition(b"/")
    state = store.get(child_of(group, STATE)) if group and name == ALIVE else None
    return state is not None and is_election(znode.data_of(state, _DATA_BYTES_MAX))
