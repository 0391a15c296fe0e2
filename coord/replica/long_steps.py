"""What the leader finishes in slices, because one entry had no room for it.

It sweeps up the ephemeral nodes of sessions that have ended (`coord.operations.sessions`), and
counts for quotas that have begun (`coord.operations.quotas`). The replicated state says what is
left of either, so each leader goes on where the one before has stopped.
"""

from itertools import islice
from typing import Final

from coord import jute
from coord.operations.batch import encode_operation, encode_request, operation_head
from coord.operations.machine import StateMachine
from coord.operations.quotas import Counting
from coord.operations.sessions import CountedRequest, Internal, SweepRequest
from coord.replica.origin import Origin

SWEPT_AT_ONCE: Final = 200
"""Sessions that one entry names; those beyond its budget wait for the next one."""
LAGGING_EVERY_MS: Final = 100
"""Between two sweeps while the flush of the tree lags. At full speed they would fill the memory for
changes, and then everybody's writes wait for the flush."""
_NO_SESSION: Final = operation_head(0, 0, ())


class LongSteps:
    """One replica's part in that: nothing, unless it leads."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self._counting: Counting | None = None
        self._swept_ms = 0
        self._last_sweep = self._last_count = 0
        """The numbers of the newest writes of either kind, as the origin gave them."""

    def sweep(self, machine: StateMachine, now_ms: int) -> None:
        """Leader: propose the next sweeps, once those before are applied."""
        if now_ms - self._swept_ms < LAGGING_EVERY_MS and machine.store.lags():
            return
        if self._last_sweep < self._origin.first_pending:
            self._swept_ms = now_ms
            for session_id in islice(machine.ending, SWEPT_AT_ONCE):
                self._last_sweep = self._propose(Internal.SWEEP, SweepRequest(session_id))

    def count(self, machine: StateMachine) -> bool:
        """Leader: count one slice, if a quota waits for that; whether another slice follows."""
        if self._counting is None and self._last_count < self._origin.first_pending:
            self._counting = machine.counting()
        if self._counting is None:
            return False
        try:
            fields = next(self._counting)
        except StopIteration:
            self._counting = None
            return False
        if fields is not None:
            self._last_count = self._propose(Internal.COUNTED, CountedRequest(*fields))
        return True

    def stop(self) -> None:
        """This replica leads no more, or has another state."""
        if self._counting is not None:
            self._counting.close()
            self._counting = None

    def _propose(self, opcode: Internal, request: object) -> int:
        """Return the number of the write; nobody waits for its reply."""
        body = encode_request(opcode, jute.encode(request))
        self._origin.add(encode_operation(_NO_SESSION, body), None)
        return self._origin.next_number - 1
