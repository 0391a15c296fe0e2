"""The event loop of one replica. One Trio task runs it, and all that it calls is synchronous.

Each round waits for input and handles all ready sockets. `Rounds` then lets the replica act, sends
its output, and hands log writes to threads.
"""

import time
from collections.abc import Callable, Sequence
from typing import Final

import trio

from coord.base.host.clock import BOOT
from coord.core.replica.replica import Replica
from coord.core.replica.rounds import Rounds
from coord.server.driver.chores import Chores
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.driver.disk.writer import Writer
from coord.server.driver.lateness import Lateness
from coord.server.driver.net.poller import Poller
from coord.server.driver.resources import work_and_faults
from coord.server.storage.log import DurableLog

BUSY_MS: Final = 10
"""A busy loop lets other Trio tasks run after this time."""
LINGER_S: Final = 0.003
"""After work, the loop blocks in the kernel this long for more. Suspending and waking a Trio task
costs more than a small request, and peers and disks usually answer within this time."""
SHARED_MS: Final = 100
"""BUSY_MS and LINGER_S apply for this long after another task had work; then the next two do."""
ALONE_BUSY_MS: Final = 40
ALONE_LINGER_MS: Final = 10
"""The loop lingers for one tick at most, so it misses no deadline of the replica."""
GROUP_COMMIT_LINGER_S: Final = 0.001
"""Replaces LINGER_S while a batch waits for more writes, which it does for milliseconds only."""
CLOCK: Final[int] = BOOT
"""A clock that runs on while the machine sleeps. Otherwise a replica would wake up trusting a lease
that has expired."""
_read_clock: Final[Callable[[int], int]] = time.clock_gettime_ns  # type: ignore[attr-defined,unused-ignore]


class ReplicaLoop:
    """Waits for a replica's sockets and deadlines, and runs its `Rounds`."""

    def __init__(
        self,
        replica: Replica,
        poller: Poller,
        log: DurableLog,
        writers: Sequence[Writer],
        checkpointer: Checkpointer,
    ) -> None:
        self._replica = replica
        self._poller = poller
        self._log = log
        self._checkpointer = checkpointer
        self._rounds = Rounds(
            replica, poller, log, checkpointer, writers=writers, clock=time.monotonic
        )
        self._is_stopping = False

        self._last_round_ms = 0
        self._was_ready = False
        self._shared_until_ms = 0
        self._alarm = trio.CancelScope()
        self._alarm_ms = 0
        """When the alarm is due; 0 if none was set since the last round."""
        self._round_ended_ms = clock_ms()
        self._lateness = Lateness(replica.measurements, work_and_faults)

    async def run(self, started: Callable[[], None], chores: Chores) -> None:
        """Run until `stop`. Calls `started` after the first round."""
        self.share_thread()  # the other tasks are starting
        self.round(0.0)
        started()
        replica = self._replica
        linger_s = 0.0
        yielded_ms = clock_ms()
        alone_linger_s = min(ALONE_LINGER_MS, replica.tick_every_ms) / 1000
        while not self._is_stopping:
            has_more = self.round(linger_s)
            is_idle = replica.idleness.is_idle
            # A chore notices a disk that hangs, and an idle replica's chores run too rarely.
            awaits_disk = self._rounds.is_writing or self._checkpointer.is_committing
            chores.do(self._last_round_ms, is_idle=is_idle and not awaits_disk)
            is_shared = self._last_round_ms < self._shared_until_ms
            if has_more:
                linger_s = 0.0
            elif replica.writes.awaits_more:
                linger_s = GROUP_COMMIT_LINGER_S
            elif not is_idle and (self._was_ready or not linger_s):
                linger_s = LINGER_S if is_shared else alone_linger_s
                if (reads_ms := replica.reads_due_ms) is not None:
                    linger_s = min(linger_s, max(0, reads_ms - self._last_round_ms) / 1000)
            else:
                await self._sleep()
                linger_s = 0.0
                yielded_ms = clock_ms()
            if self._last_round_ms - yielded_ms > (BUSY_MS if is_shared else ALONE_BUSY_MS):
                await trio.lowlevel.checkpoint()
                yielded_ms = clock_ms()

    def share_thread(self) -> None:
        """Note that another task has work, and let other tasks run more often for SHARED_MS."""
        self._shared_until_ms = clock_ms() + SHARED_MS

    async def _sleep(self) -> None:
        """Let other tasks run until a socket is ready, or the next round is due."""
        self._alarm = trio.CancelScope()
        self.hurry()
        with self._alarm:
            await self._poller.until_ready()

    def hurry(self) -> None:
        """Move the alarm to the replica's next deadline, which another task may have changed."""
        now_ms = clock_ms()
        self._alarm_ms = max(now_ms, self._replica.due_ms)
        self._alarm.deadline = trio.current_time() + (self._alarm_ms - now_ms) / 1000

    def stop(self) -> None:
        """End `run`, from another task of the same thread."""
        self._is_stopping = True
        self._alarm.cancel()

    def write_last(self) -> None:
        """After `run`, store all that was applied as committed. No thread may be writing.

        The next start then shows read-only clients that state, even if it finds no leader.
        """
        self._log.write_last(self._rounds.unwritten, self._replica.applied)

    def round(self, linger_s: float) -> bool:
        """Run one round, waiting up to `linger_s` for input. Return whether more work is ready."""
        ready = self._poller.wait(linger_s)
        self._last_round_ms = now_ms = clock_ms()
        self._was_ready = bool(ready)
        self._rounds.begin(now_ms)
        self._poller.serve(ready)
        has_more = self._rounds.finish()
        self._measure_round(now_ms, linger_s)
        return has_more

    def _measure_round(self, began_ms: int, linger_s: float) -> None:
        ended_ms = clock_ms()
        measurements = self._replica.measurements
        measurements.last_round_ms = round_ms = ended_ms - began_ms
        measurements.rounds.add(round_ms)
        timeout_ms = max(self._alarm_ms, self._round_ended_ms + int(linger_s * 1000))
        due_ms = min(began_ms, timeout_ms)
        self._lateness.add_round(due_ms - self._round_ended_ms, ended_ms - due_ms)
        self._round_ended_ms = ended_ms
        self._alarm_ms = 0

    @property
    def is_writing(self) -> bool:
        """Whether a log write is in flight."""
        return self._rounds.is_writing


def clock_ms() -> int:
    """Return the milliseconds since boot, including sleep where the system counts it."""
    return _read_clock(CLOCK) // 1_000_000


def wall_clock_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000
