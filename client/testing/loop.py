"""Runs the in-memory replicas of `coord.virtual` on Trio's clock.

One Trio task runs all replicas. It handles everything that is due before time goes on. So without
latency a request is answered, and applied on all replicas, at the moment when it is sent.
"""

from collections.abc import Callable
from typing import Any

import trio

from coord.virtual.timeline import Timeline


class Loop(Timeline):
    """A timeline, in seconds, whose time is Trio's."""

    def __init__(self) -> None:
        super().__init__(units_per_second=1)
        self._due: dict[int, Callable[[], None]] = {}
        self._input = trio.Event()
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def now(self) -> float:
        """Trio's time, which only Trio advances."""
        return trio.current_time()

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
            with trio.move_on_at(self.next_time):
                await self._input.wait()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition holds."""
        await trio.lowlevel.checkpoint()
        while not condition():
            await self._waiting.park()
