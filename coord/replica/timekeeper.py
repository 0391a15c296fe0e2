"""Tells the log how much time has elapsed, while there are reservations.

Every replica notes when it has seen the latest ELAPSE, so a new leader counts on from there. A
leader counts from the moment at which it measured its own, or each commit's latency would be lost.
See rule 2 of `coord.operations.reservations`.
"""

from typing import Final

from coord.operations.machine import StateMachine
from coord.operations.sessions import ElapseRequest, Internal
from coord.replica.clients.origin import Origin
from coord.state.reservations import ALL, DUE, PENDING, ElapsedTime, ReservationTable

LOOK_MS: Final = 100
RECORD_MS: Final = 1000
"""A restart of all replicas forgets at most this much elapsed time."""


class Timekeeper:
    """Follows the replicated clock; at the leader, advances it."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self.look_ms = 0
        """When `look` is due."""
        self.has_backlog = False
        """Whether this leader needs every tick, because an ELAPSE has left work for the next."""
        self._seen_zxid = 0
        """What was applied at the previous look. A round reads the time before its input, so only
        the time of a later round surely lies behind those writes."""
        self._clock_zxid = self._since_ms = 0
        """The latest ELAPSE, and a time that is not before its measurement."""
        self._proposed_zxid = self._proposed_ms = self._proposed_number = 0

    def look(self, machine: StateMachine, now_ms: int, *, leads: bool) -> None:
        """Propose an ELAPSE if one is due."""
        seen_zxid, self._seen_zxid = self._seen_zxid, machine.zxid
        clock, origin = machine.reservations.clock(), self._origin
        is_busy = self._proposed_number >= origin.first_pending
        self.has_backlog = leads and clock is not None and clock.is_behind
        if clock is not None and (is_busy or clock.zxid > seen_zxid):
            if self.has_backlog and not is_busy:  # too early to count time, but not to work
                self._proposed_number = origin.submit(Internal.ELAPSE, ElapseRequest(0, 0))
            return
        self.look_ms = now_ms if self.has_backlog else now_ms + LOOK_MS
        if clock is None:
            return
        if clock.zxid != self._clock_zxid:
            is_own = (clock.replica, clock.seen_zxid) == (origin.replica, self._proposed_zxid)
            self._clock_zxid, self._since_ms = clock.zxid, self._proposed_ms if is_own else now_ms
        elapsed_ms = now_ms - self._since_ms
        if leads and _is_due(machine.reservations, clock, seen_zxid, elapsed_ms):
            request = ElapseRequest(seen_zxid, elapsed_ms)
            self._proposed_number = origin.submit(Internal.ELAPSE, request)
            self._proposed_zxid, self._proposed_ms = seen_zxid, now_ms


def _is_due(table: ReservationTable, clock: ElapsedTime, seen_zxid: int, elapsed_ms: int) -> bool:
    if clock.is_behind or table.timers(PENDING, clock.least_pending, seen_zxid, 1):
        return True
    until_ms = clock.now_ms + elapsed_ms if elapsed_ms < RECORD_MS else ALL
    return bool(table.timers(DUE, clock.least_due, until_ms, 1))
