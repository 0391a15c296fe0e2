"""Virtual time: a queue of events, and channels that deliver in order."""

from collections.abc import Callable
from heapq import heappop, heappush
from math import inf
from typing import Any


class Timeline:
    """The time, and the events to come. Events of one moment run in the order of scheduling."""

    def __init__(self, units_per_second: int = 1000) -> None:
        self.now: float = 0
        self._units_per_second = units_per_second
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._scheduled = 0

    @property
    def now_ms(self) -> int:
        """The time in whole milliseconds."""
        return int(self.now * (1000 / self._units_per_second))

    @property
    def next_time(self) -> float:
        """When the next event is due; infinity if there is none."""
        return self._events[0][0] if self._events else inf

    def at(self, time: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule a call."""
        self._scheduled += 1
        heappush(self._events, (time, self._scheduled, action, arguments))

    def after(self, delay: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule a call, counting from now."""
        self.at(self.now + delay, action, *arguments)

    def after_ms(self, delay_ms: int, action: Callable[..., None]) -> None:
        """Schedule a call in milliseconds, whatever the unit of this timeline."""
        self.after(delay_ms * self._units_per_second / 1000, action)

    def schedule_round(self, replica: int, run: Callable[[], None]) -> None:  # noqa: ARG002
        """Run a replica's round after the events that are due now."""
        self.after(0, run)

    def run_next(self) -> None:
        """Advance to the next event and run it."""
        self.now, _, action, arguments = heappop(self._events)
        action(*arguments)

    def run(self, duration: float, is_over: Callable[[], bool]) -> bool:
        """Run events until a condition holds; return False if `duration` passes first."""
        end, events = self.now + duration, self._events
        while not is_over():
            if not events or events[0][0] > end:
                self.now = end
                return False
            self.run_next()
        return True


class OrderedChannel:
    """One direction of a TCP stream: nothing overtakes what was sent before."""

    def __init__(self, timeline: Timeline) -> None:
        self.last_arrival: float = 0
        self._timeline = timeline

    def carry(self, delay: float, arrive: Callable[..., None], *arguments: Any) -> None:
        """Call `arrive` after `delay`, or later if earlier data are still on their way."""
        self.last_arrival = max(self.last_arrival, self._timeline.now + delay)
        self._timeline.at(self.last_arrival, arrive, *arguments)
