"""Measures how much time a replica's loop loses because its process does not get to run.

The kernel counts throttling and the wait for a processor, but not a stopped process or a paused
virtual machine. So the loop compares the clock with what it has asked for. That needs no timer.

1. The loop *wants to run* from the end of each wait, or from its timeout, until the next wait.
2. It is *late* by that time, less the processor time of all threads, which take turns with the GIL.
3. Only pauses of PAUSE_MS count. Shorter ones are normal on a busy host.
4. A pause with a major page fault does not count, because it was a wait for the disk.
5. A wait counts as punctual for WAIT_MS at most. The rest of it may hide a pause.
"""

from collections.abc import Callable
from typing import Final

from coord.core.replica.measurements import Measurements

PAUSE_MS: Final = 30
WAIT_MS: Final = 10
READ_EVERY_MS: Final = 10
"""The process's usage is read when the loop has wanted to run for this long, not in each round."""


class Lateness:
    """Adds the loop's rounds to `late_ms` and `observed_ms` of a replica's measurements."""

    def __init__(self, totals: Measurements, usage: Callable[[], tuple[int, int]]) -> None:
        """`usage` returns the process's processor time in ms, and its major page faults."""
        self._totals = totals
        self._usage = usage
        self._worked_ms, self._faults = usage()
        self._wanted_ms = 0

    def add_round(self, waited_ms: int, wanted_ms: int) -> None:
        """Take a round's intended wait, and the time in which it has wanted to run."""
        self._totals.observed_ms += min(waited_ms, WAIT_MS) + wanted_ms
        self._wanted_ms += wanted_ms
        if self._wanted_ms < READ_EVERY_MS:
            return
        worked_ms, faults = self._usage()
        pause_ms = self._wanted_ms - (worked_ms - self._worked_ms)
        if pause_ms >= PAUSE_MS and faults == self._faults:
            self._totals.late_ms += pause_ms
            self._totals.last_pause_ms = pause_ms
        self._worked_ms = worked_ms
        self._faults = faults
        self._wanted_ms = 0
