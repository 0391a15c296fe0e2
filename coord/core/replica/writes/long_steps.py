"""The jobs that the leader finishes in slices, because they do not fit into one entry.

The leader deletes (*sweeps*) the ephemeral znodes of ended sessions
(`coord.core.operations.sessions`), and counts the znodes below new quotas
(`coord.core.operations.quotas`). The replicated state lists what remains, so a new leader continues
where the last one stopped.
"""

from itertools import islice
from typing import Final

from coord.core.operations.machine import StateMachine
from coord.core.operations.quotas import Counting
from coord.core.operations.sessions import CountedRequest, Internal, SessionRequest
from coord.core.replica.clients.origin import Origin

SWEPT_AT_ONCE: Final = 200
"""Sessions named in one entry; those beyond the entry's budget wait for the next one."""
LAGGING_EVERY_MS: Final = 100
"""The time between two sweeps while writing the tree to its file lags. At full speed, sweeps would
fill the buffer of unwritten changes, and all writes would wait for the disk."""
NOTICE_MS: Final = 250
"""The time between the announcement of a large session and its first sweep. The writes that were on
their way are applied meanwhile: later they might have to delete all its znodes at once."""


class LongSteps:
    """Proposes sweeps and counts while this replica leads."""

    def __init__(self, origin: Origin) -> None:
        self._origin = origin
        self.counting: Counting | None = None
        """The count in progress; each round does one slice of it."""
        self._swept_ms = 0
        self._begin_ms: dict[int, int] = {}
        """By announced session: when its first sweep is due."""
        self._last_sweep = self._last_count = 0
        """The numbers that `Origin` gave to the newest SWEEP and COUNTED writes."""

    def sweep(self, machine: StateMachine, now_ms: int) -> None:
        """Propose the next sweeps, once the earlier ones are applied."""
        if now_ms - self._swept_ms < LAGGING_EVERY_MS and machine.store.lags():
            return
        if self._last_sweep < self._origin.first_pending:
            self._swept_ms = now_ms
            self._begin_ms = begin_ms = {
                each: self._begin_ms.get(each, now_ms + NOTICE_MS)
                for each in machine.large_ending
                if each not in machine.partly_deleted
            }
            due = (each for each in machine.ending if begin_ms.get(each, now_ms) <= now_ms)
            for session_id in islice(due, SWEPT_AT_ONCE):
                self._last_sweep = self._origin.submit(Internal.SWEEP, SessionRequest(session_id))

    def count(self, machine: StateMachine) -> None:
        """Count one slice for a new quota."""
        if self.counting is None and self._last_count < self._origin.first_pending:
            self.counting = machine.counting()
        if self.counting is None:
            return
        try:
            if fields := next(self.counting):
                self._last_count = self._origin.submit(Internal.COUNTED, CountedRequest(*fields))
        except StopIteration:
            self.counting = None

    def stop(self) -> None:
        """Abandon the count and the notices, because the leader or the state has changed."""
        self._begin_ms = {}
        if self.counting is not None:
            self.counting.close()
            self.counting = None
