"""Decides when the ban on a local session may end (rule 5 of `clients.local_sessions`).

Once the ban has ended, the state machine takes the session for a living local one, and applies its
writes. On a narrow link, a write can leave the session's replica long after the session's timeout.

1. A replica takes no write of a session after it has applied the ban. It reports its *settled*
   index: it has applied that entry, and all writes that it had taken by then.
2. An overdue ban lasts until the session's replica has reported the ban's entry as settled.
3. The ban also ends if that replica has no link to the leader, and has been silent for the timeout
   and a lease. It has then cut the session's connection, and so marks the writes to be refused
   when it sends them on a new link.
"""

from typing import Final

from coord.core.operations.machine import StateMachine
from coord.core.replica.clients.origin import Origin
from coord.core.replica.messages import Report
from coord.core.state.sessions import BARRED, LOCAL_IDS

_FOUNDING_INDEX: Final = 1


class Bans:
    """Both sides: the replica of a banned session, and the leader."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self.linked = {origin.replica}
        """This replica, and the peers that it has a link to."""
        self._settled_index = self._next_index = _FOUNDING_INDEX
        self._next_number = 0
        """`_next_index` is settled when the writes before this number are applied."""

    def settled_index(self, applied_index: int) -> int:
        """Return the index for the next report (rule 1)."""
        origin = self._origin
        if origin.first_pending >= self._next_number:
            self._settled_index = self._next_index
            self._next_index = max(applied_index, _FOUNDING_INDEX)
            self._next_number = origin.next_number
        return self._settled_index

    def lasts(self, home: int, ban_index: int, report: Report | None, *, is_silent: bool) -> bool:
        """Whether an overdue ban must go on, given the newest report of its session's replica."""
        if is_silent and home not in self.linked:
            return False  # rule 3
        return report is None or report.settled_index < ban_index


def is_banned(session_id: int, machine: StateMachine) -> bool:
    """Whether a session is barred and may be local. One that owns a znode was upgraded."""
    sessions = machine.session_table
    is_barred = session_id in LOCAL_IDS and sessions.attachments.get(session_id) == BARRED
    return is_barred and next(sessions.ephemerals_left(session_id), None) is None
