"""Runs the in-memory replicas of `coord.core.virtual` on Trio's clock.

One Trio task runs all replicas. It handles everything that is due before time goes on. So without
latency a request is answered, and applied on all replicas, at the moment when it is sent.
"""

from collections.abc import Callable
from typing import Any

import trio

from coord.core.virtual.timeline import Timeline


class Loop(Timeline):
    """A timeline, in seconds, that advances with Trio's time."""

    def __init__(self) -> None:
        super().__init__(units_per_second=1)
        self._due: dict[int, Callable[[], None]] = {}
        self._input = trio.Event()
        self._waiting = trio.lowlevel.ParkingLot()
        self._skipped_seconds = 0.0

    @property
    def now(self) -> float:
        """Trio's time, plus the time that `skip_until` has skipped."""
        return trio.current_time() + self._skipped_seconds

    @now.setter
    def now(self, _time: float) -> None:
        pass

    @property
    def now_ms(self) -> int:
        """The time, rounded: a float of seconds may be just below a whole millisecond."""
        return round(self.now * 1000)

    def at(self, time: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule a call, and wake the task."""
        super().at(time, action, *arguments)
        self._input.set()

    def schedule_round(self, replica: int, run: Callable[[], None]) -> None:
        """Run one pass of a replica's loop, a round, once no event is due; lowest id first."""
        self._due[replica] = run
        self._input.set()

    def pump(self) -> None:
        """Run all events and rounds that are due now, and those that follow from them."""
        while True:
            if self.next_time <= self.now:
                self.run_next()
            elif self._due:
                due, self._due = self._due, {}
                for number in sorted(due):
                    due[number]()
            else:
                break
        self._waiting.unpark_all()

    async def keep_pumping(self) -> None:
        """Call `pump` whenever something is due, until cancelled."""
        while True:
            self.pump()
            self._input = trio.Event()
            with trio.move_on_at(self.next_time - self._skipped_seconds):
                await self._input.wait()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition holds."""
        await trio.lowlevel.checkpoint()
        while not condition():
            await self._waiting.park()

    async def skip_until(self, condition: Callable[[], bool]) -> None:
        """Run events without the waits between them, until a condition holds.

        Call this only before the first client connects: a client's clock would not jump along.
        """
        while not condition():
            if not self._due:
                self._skipped_seconds += max(0, self.next_time - self.now)
            self.pump()
            await trio.lowlevel.checkpoint()
        self._input.set()  # the task's deadline is from before the jump
