"""The clocks that replicas read: the monotonic clock drifts, and the wall clock may jump."""

from coord.core.virtual.timeline import Timeline

MS = 1000
"""Microseconds in a millisecond; the simulation's timeline counts microseconds."""
DRIFT_PPM_MAX = 10_000
"""The largest drift of a clock from the true rate, in parts per million."""


class HostClock:
    """The monotonic clock and the wall clock of one simulated machine."""

    def __init__(self, timeline: Timeline, offset_ms: int, drift_ppm: int) -> None:
        self._timeline = timeline
        self.offset_ms = offset_ms
        """The monotonic clock's value at simulated time 0. Each start of the replica redraws it."""
        self._rate = 1_000_000 + drift_ppm
        self.wall_offset_ms = 1_700_000_000_000

    def now_ms(self) -> int:
        return self.offset_ms + self._timeline.now * self._rate // 1_000_000_000

    def wall_ms(self) -> int:
        return self.wall_offset_ms + self._timeline.now // MS

    def true_us(self, now_ms: int) -> int:
        """Return the simulated time at which the monotonic clock reaches `now_ms`, rounded down."""
        return (now_ms - self.offset_ms) * 1_000_000_000 // self._rate
