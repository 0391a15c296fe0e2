"""The clocks that replicas read: they drift, and may jump."""

from coord.virtual.timeline import Timeline

MS = 1000
"""Microseconds in a millisecond; all times of the simulated world are in microseconds."""
DRIFT_PPM_MAX = 10_000
"""No clock is further than this from the true rate."""


class HostClock:
    """What one machine takes for the time."""

    def __init__(self, timeline: Timeline, offset_ms: int, drift_ppm: int) -> None:
        self._timeline = timeline
        self.offset_ms = offset_ms
        """Begins anew with every start of the machine."""
        self._rate = 1_000_000 + drift_ppm
        self.wall_offset_ms = 1_700_000_000_000

    def now_ms(self) -> int:
        return self.offset_ms + self._timeline.now * self._rate // 1_000_000_000

    def wall_ms(self) -> int:
        return self.wall_offset_ms + self._timeline.now // MS

    def true_us(self, now_ms: int) -> int:
        """The true time at which the monotonic clock began to show this."""
        return (now_ms - self.offset_ms) * 1_000_000_000 // self._rate
