"""The log and the threads that flush it, simulated for the replica's real main loop (`Rounds`)."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from coord.core.consensus.effects import Persist
from coord.core.replica.rounds_interface import WritableLog
from tests.simulation.clock import MS
from tests.simulation.invariant_table import exercised


class SimulatedLog(WritableLog):
    """The log on the disk model. As in the real log, a truncation or snapshot is written alone."""

    def __init__(self, life) -> None:
        self.writes_ahead = True
        self.newest = 0
        """The number of the write that was staged last."""
        self._life = life
        self._disk = life.host.disk
        self._world = life.host.world
        self._is_alone = False

    def clock(self) -> float:
        return self._world.timeline.now / (1000 * MS)

    @property
    def under_way(self) -> int:
        return self._disk.writes_under_way

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        """Begin a write, or return False if it must wait.

        `trim_to` is ignored: `SimulatedCheckpoints` trims this log whenever a write has become
        durable.
        """
        cuts = any(each.snapshot or each.truncate_after is not None for each in persists)
        if self.under_way and (cuts or self._is_alone):
            return False
        self._life.boundary()
        self._is_alone = cuts
        self.newest = self._disk.begin(persists)
        return True

    def commit(self, taken: int) -> None:
        """Flush the write with the number `taken`."""
        self._disk.commit(taken)

    def finish(self) -> None:
        if self._disk.finish():
            self._world.counts[exercised(13)] += 1
            self._life.host.report_durable()


class SimulatedLogWriter:
    """Stands for a thread that flushes the newest log write. Writers may finish out of order."""

    def __init__(self, life) -> None:
        self._life = life

    def submit(self, job: Callable[..., Any], done: Callable[[Any], None]) -> None:
        life = self._life
        log = life.stock.log
        life.host.commit_later(partial(job, log.newest) if job == log.commit else job, done)
        life.boundary()
