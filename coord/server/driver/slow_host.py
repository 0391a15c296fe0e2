"""Decides whether a replica is starved of processor time, or has a very slow disk.

These verdicts only inform the operator. A starved leader does not hand over by itself, because an
equal quota would starve the next leader too.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from coord.core.replica.measurements import Measurements
from coord.core.status.event_log import Level, Line
from coord.core.status.slow_hosts import MORE_PROCESSOR_TIME, MOVE_THE_LEADER

WINDOW_MS: Final = 5000
LASTING_WINDOWS: Final = 3
"""So many windows in a row change a verdict. One pause, however long, falls into one window."""
STARVED_SHARE: Final = 0.5
OBSERVED_MS_MIN: Final = 500
"""An idle loop observes less in a window. One short pause would be a large share of that."""
LONG_PAUSE_MS: Final = 500
"""Even an idle loop notices such pauses, so a window without one shows that they are rare."""
SLOW_FLUSH_MS: Final = 200
STARVED_FLUSH_FACTOR: Final = 10
"""The loop times the flushes, so they include its pauses. While it is starved, only flushes that
take this much longer show a slow disk."""
OUTDATED_WINDOWS: Final = 12
"""After so many windows in a row without a figure, the following ones count as healthy."""


class LastingExcess:
    """Whether a figure stays above a limit. It must stay below half of the limit to end that."""

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._contrary_windows = 0
        self._empty_windows = 0
        self.is_there = False

    def observe(self, figure: float | None) -> None:
        """Take one window's figure; None if the replica had too little work for one."""
        self._empty_windows = self._empty_windows + 1 if figure is None else 0
        if figure is None:
            if self._empty_windows < OUTDATED_WINDOWS:
                return
            figure = 0
        is_contrary = figure < self._limit / 2 if self.is_there else figure >= self._limit
        self._contrary_windows = self._contrary_windows + 1 if is_contrary else 0
        if self._contrary_windows == LASTING_WINDOWS:
            self._contrary_windows = 0
            self.is_there = not self.is_there


class Totals(NamedTuple):
    """The measurements from a replica's start to the end of a window."""

    at_ms: int
    late_ms: int
    observed_ms: int
    flushes: int
    flushes_ms: float


class SlowHost:
    """Judges the loop's lateness and the log's flushes, one window of time after another."""

    def __init__(self, measurements: Measurements) -> None:
        self._measurements = measurements
        self._totals = Totals(0, 0, 0, 0, 0.0)
        self.starvation = LastingExcess(STARVED_SHARE)
        self.slow_disk = LastingExcess(SLOW_FLUSH_MS)

    def look(self, now_ms: int, *, leads_others: bool) -> Iterator[Line]:
        """End the window if that is due. Yield a line if starvation has begun or ended."""
        if now_ms - self._totals.at_ms < WINDOW_MS:
            return
        was_starved = self.starvation.is_there
        self._end_window(now_ms)
        if self.starvation.is_there and not was_starved:
            text = f"this replica is starved: it keeps waiting to run. {MORE_PROCESSOR_TIME}"
            yield Line(Level.WARNING, f"{text}. {MOVE_THE_LEADER}" if leads_others else text)
        elif was_starved and not self.starvation.is_there:
            yield Line(Level.INFO, "this replica no longer waits to run")

    def _end_window(self, now_ms: int) -> None:
        measured = self._measurements
        flushes = measured.log_syncs
        before = self._totals
        self._totals = now = Totals(
            now_ms, measured.late_ms, measured.observed_ms, flushes.count, flushes.sum_ms
        )
        observed_ms = now.observed_ms - before.observed_ms
        late_share = (now.late_ms - before.late_ms) / max(observed_ms, OBSERVED_MS_MIN)
        is_late = late_share >= STARVED_SHARE
        would_notice = observed_ms >= OBSERVED_MS_MIN or measured.last_pause_ms >= LONG_PAUSE_MS
        self.starvation.observe(late_share if is_late or would_notice else None)

        count = now.flushes - before.flushes
        flushes_ms = now.flushes_ms - before.flushes_ms
        if is_late or self.starvation.is_there:
            flushes_ms /= STARVED_FLUSH_FACTOR
        self.slow_disk.observe(flushes_ms / count if count else None)
