"""The log and its writers as `Rounds` sees them, on a simulated disk."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from coord.consensus.effects import Persist
from coord.replica.rounds_interface import WritableLog
from tests.simulation.clock import MS


class SimulatedLog(WritableLog):
    """Writes to the disk model. As in the real log, a truncation or snapshot is in flight alone."""

    def __init__(self, life) -> None:
        self.writes_ahead = True
        self.newest = 0
        """The number of the write that was staged last."""
        self._life = life
        self._disk = life.host.disk
        self._world = life.host.world
        self._is_alone = False
        self._blocked_until = 0

    def clock(self) -> float:
        """Read the seconds. The timeline stands still in a round, but an inline flush does not."""
        return max(self._world.timeline.now, self._blocked_until) / (1000 * MS)

    @property
    def under_way(self) -> int:
        return self._disk.writes_under_way

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        """`Stock` trims this log, whenever a write has become durable."""
        cuts = any(each.snapshot or each.truncate_after is not None for each in persists)
        if self.under_way and (cuts or self._is_alone):
            return False
        self._life.boundary()
        self._is_alone = cuts
        self.newest = self._disk.begin(persists)
        return True

    def commit(self, taken: int = 0) -> None:
        """Flush the write that a writer has `taken`. An inline flush blocks the process instead."""
        if taken:
            self._disk.commit(taken)
            return
        host = self._life.host
        self._world.counts["inline flush"] += 1
        self._life.boundary()
        self._disk.commit(self.newest)
        self._life.boundary()
        duration_us = host.disk_us()
        self._blocked_until = self._world.timeline.now + duration_us
        host.pause(duration_us)

    def finish(self) -> None:
        if self._disk.finish():
            self._world.counts["premise 13"] += 1
            self._life.host.report_durable()


class SimulatedLogWriter:
    """A thread that flushes the newest write. A later write may be flushed before it."""

    def __init__(self, life) -> None:
        self._life = life

    def submit(self, job: Callable[..., Any], done: Callable[[Any], None]) -> None:
        life = self._life
        life.host.commit_later(partial(job, life.stock.log.newest), done)
        life.boundary()
