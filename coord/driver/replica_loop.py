"""The event loop of one replica. One Trio task runs it, and all that it calls is synchronous.

Each round waits for input, handles all ready sockets, lets the replica act, sends its output, and
writes the log. The replica requests log writes as numbered `Persist` records. `disk_waits` decides
whether a write runs here or in a thread.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import trio

from coord.consensus.effects import Persist
from coord.driver.chores import Chores
from coord.driver.disk.checkpointer import Checkpointer
from coord.driver.disk.disk_waits import DiskWaits
from coord.driver.disk.writer import Writer
from coord.driver.net.poller import Poller
from coord.host.clock import BOOT
from coord.replica.replica import Replica
from coord.storage.log import DurableLog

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
_monotonic: Final[Callable[[], float]] = time.monotonic


class ReplicaLoop:
    """Drives a `Replica`: feeds it the sockets, writes its log, and checkpoints its tree."""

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
        self._writers = writers
        self._checkpointer = checkpointer
        self._is_stopping = False

        self._last_round_ms = 0
        self._was_ready = False
        self._shared_until_ms = 0
        self._alarm = trio.CancelScope()
        self._unwritten: list[Persist] = []
        self._handed_out = 0
        self._under_way: deque[tuple[int, float]] = deque()
        """The log writes in flight: the number of the last Persist in each, and its start time."""
        self._is_held = False
        """Whether the next write must wait for those in flight."""

        self._disk_waits = DiskWaits()
        self._waited_until = 0.0
        """When the last write in the loop ended."""
        self._wanted_since = 0.0
        """Since when the loop has had other work during a thread's write; 0: it has had none."""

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
            chores.do(self._last_round_ms, is_idle=is_idle)
            is_shared = self._last_round_ms < self._shared_until_ms
            if has_more:
                linger_s = 0.0
            elif replica.awaits_more_writes:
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
        self._alarm.deadline = trio.current_time() + self._left_ms / 1000

    @property
    def _left_ms(self) -> int:
        return max(0, self._replica.due_ms - clock_ms())

    def stop(self) -> None:
        """End `run`, from another task of the same thread."""
        self._is_stopping = True
        self._alarm.cancel()

    def write_last(self) -> None:
        """After `run`, store all that was applied as committed. No thread may be writing.

        The next start then shows read-only clients that state, even if it finds no leader.
        """
        self._log.write_last(self._unwritten, self._replica.applied)

    def round(self, linger_s: float) -> bool:
        """Run one round, waiting up to `linger_s` for input. Return whether more work is ready."""
        ready = self._poller.wait(linger_s)
        self._last_round_ms = now_ms = clock_ms()
        self._was_ready = bool(ready)
        if ready and self._under_way and not self._wanted_since:
            self._wanted_since = _monotonic()
        replica = self._replica
        replica.take_time(now_ms)
        self._poller.serve(ready)
        self._take(replica.round())
        if self._may_write:
            self._write()
            if not self._under_way:  # the write ran in the loop, so its acks can go out now
                self._take(replica.round())
        self._log.note()
        filling = self._checkpointer.keep(
            now_ms, self._handed_out, replica.applied, replica.configuration
        )
        if filling and self._checkpointer.overloaded:
            replica.node.note_disk_progress()  # the log waits for a checkpoint, not a hung disk
        replica.measurements.last_round_ms = round_ms = clock_ms() - now_ms
        replica.measurements.rounds.add(round_ms)
        return filling or self._may_write or replica.can_go_on

    def _take(self, persists: tuple[Persist, ...]) -> None:
        if persists:
            self._unwritten += persists
            self._handed_out = persists[-1].number
        self._poller.flush_all()

    @property
    def _may_write(self) -> bool:
        if not self._unwritten or self._is_held or self._checkpointer.overloaded:
            return False
        if self._replica.is_behind:
            return False
        # A writer stays busy until the loop has taken its result, even if its write is flushed.
        return not all(writer.busy for writer in self._writers)

    @property
    def is_writing(self) -> bool:
        """Whether a log write is in flight."""
        return bool(self._under_way)

    def _write(self) -> None:
        """Write all waiting Persists in one log write, in the loop or in a thread."""
        log = self._log
        persists = self._unwritten
        trim_to = self._checkpointer.trim_to(self._replica.transfers.lowest_index)
        if not log.stage(persists, trim_to, self._checkpointer.configuration):
            self._is_held = True
            return
        self._unwritten = []
        begun = _monotonic()
        is_alone = not self._under_way
        group_commit = self._replica.writes.group_commit
        self._under_way.append((persists[-1].number, begun))
        size = 0
        for persist in persists:
            for entry in persist.entries:
                size += len(entry.payload)
        if is_alone and self._disk_waits.is_for_loop(size):
            group_commit.writes_at_once = 1
            log.commit()
            now = _monotonic()
            free_ms = (begun - self._waited_until) * 1000
            self._disk_waits.written_in_loop((now - begun) * 1000, free_ms)
            self._waited_until = now
            self._report_durable()
            return
        group_commit.writes_at_once = len(self._writers) if log.writes_ahead else 1
        # Tell `DiskWaits` that this write would have waited for those in flight, without threads.
        self._wanted_since = 0.0 if is_alone else self._under_way[0][1]
        writer = next(writer for writer in self._writers if not writer.busy)
        writer.submit(log.commit, lambda _none: self._written_in_thread(begun))

    def _written_in_thread(self, begun: float) -> None:
        now = _monotonic()
        awaited_since = max(begun, self._wanted_since or now)
        self._disk_waits.written_in_thread((now - begun) * 1000, (now - awaited_since) * 1000)
        self._report_durable()

    def _report_durable(self) -> None:
        """Report a flushed write as durable once all writes before it are flushed too."""
        self._log.finish()
        while len(self._under_way) > self._log.under_way:
            number, begun = self._under_way.popleft()
            self._is_held = False
            self._replica.measurements.log_syncs.add((_monotonic() - begun) * 1000)
            self._replica.stored(number)
            self._checkpointer.log_is_durable(number)


def clock_ms() -> int:
    """Return the milliseconds since boot, including sleep where the system counts it."""
    return _read_clock(CLOCK) // 1_000_000


def wall_clock_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000
