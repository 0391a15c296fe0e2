"""Proposes the ELAPSE writes that advance the replicated clock by which reservations expire.

Every replica notes when it saw the latest ELAPSE, so that it can continue from there as a new
leader. If the leader proposed that ELAPSE itself, it counts from the time of the proposal.
Otherwise the clock would fall behind by the latency of each commit. See rule 2 of
`coord.core.operations.reservations`.
"""

from typing import Final

from coord.core.operations.machine import StateMachine
from coord.core.operations.sessions import ElapseRequest, Internal
from coord.core.replica.clients.origin import Origin
from coord.core.state.reservations import ALL, DUE, PENDING, ElapsedTime, ReservationTable

POLL_MS: Final = 100
RECORD_MS: Final = 1000
"""The interval between ELAPSE writes while nothing expires. A restart of all replicas loses at most
this much of the elapsed time."""


class Timekeeper:
    """Tracks the replicated clock of reservations. On the leader, it also advances that clock."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self.next_poll_ms = 0
        """When `poll` must next be called."""
        self.has_backlog = False
        """Whether the last ELAPSE hit its work limit, so that this leader must poll in every
        tick."""
        self._seen_zxid = 0
        """The last zxid applied at the previous poll. The event loop reads the time before it
        handles input, so only a later round's time is certain to be after those writes."""
        self._clock_zxid = self._since_ms = 0
        """The zxid of the latest ELAPSE, and the local time from which the next one counts."""
        self._proposed_zxid = self._proposed_ms = self._proposed_number = 0

    def poll(self, machine: StateMachine, now_ms: int, *, leads: bool) -> None:
        """On the leader, propose a write that advances the reservations' clock, if one is due."""
        seen_zxid = self._seen_zxid
        self._seen_zxid = machine.zxid
        clock = machine.reservations.clock()
        origin = self._origin
        is_busy = self._proposed_number >= origin.first_pending
        self.has_backlog = leads and clock is not None and clock.is_behind
        if clock is not None and (is_busy or clock.zxid > seen_zxid):
            if self.has_backlog and not is_busy:  # work off the backlog without adding time
                self._proposed_number = origin.submit(Internal.ELAPSE, ElapseRequest(0, 0))
            return
        self.next_poll_ms = now_ms if self.has_backlog else now_ms + POLL_MS
        if clock is None:
            return
        if clock.zxid != self._clock_zxid:
            is_own = (clock.replica, clock.seen_zxid) == (origin.replica, self._proposed_zxid)
            self._clock_zxid = clock.zxid
            self._since_ms = self._proposed_ms if is_own else now_ms
        elapsed_ms = now_ms - self._since_ms
        if leads and _is_due(machine.reservations, clock, seen_zxid, elapsed_ms):
            request = ElapseRequest(seen_zxid, elapsed_ms)
            self._proposed_number = origin.submit(Internal.ELAPSE, request)
            self._proposed_zxid = seen_zxid
            self._proposed_ms = now_ms


def _is_due(table: ReservationTable, clock: ElapsedTime, seen_zxid: int, elapsed_ms: int) -> bool:
    if clock.is_behind or table.timers(PENDING, clock.least_pending, seen_zxid, 1):
        return True
    until_ms = clock.now_ms + elapsed_ms if elapsed_ms < RECORD_MS else ALL
    return bool(table.timers(DUE, clock.least_due, until_ms, 1))
