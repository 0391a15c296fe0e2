"""The loop of one replica: wait, handle all that is ready, advance, send, write the log.

One Trio task runs it. Everything that it calls is synchronous; nothing else touches the replica.
The log is written here or in threads of its own: see `disk_waits`.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import trio

from coord.consensus.effects import Persist
from coord.replica.replica import Replica
from coord.storage.log import DurableLog
from coord.tasks.checkpointer import Checkpointer
from coord.tasks.chores import Chores
from coord.tasks.disk_waits import DiskWaits
from coord.tasks.doze import Doze
from coord.tasks.poller import Poller
from coord.tasks.writer import Writer

BUSY_MS: Final = 10
"""The longest time of work without letting other tasks of the process run."""
LINGER_S: Final = 0.003
"""After work, more is waited for in the kernel for this long: to put a Trio task to sleep and to
wake it costs more than a small request in all, and the other tasks here can wait. Peers and disks
answer within it as a rule."""
GROUP_COMMIT_LINGER_S: Final = 0.001
"""The same while writes wait for others: their patience is counted in milliseconds."""
CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # type: ignore[attr-defined,unused-ignore]
"""The time since boot: others stand still while the machine sleeps, and a lease would outlive the
sessions that it speaks for. On macOS CLOCK_MONOTONIC runs on, unlike `time.monotonic`."""


class ReplicaLoop:
    """Drives a `Replica`."""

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
        """Whether a socket was ready in the last round."""
        self._alarm = trio.CancelScope()
        """Ends its sleep."""

        self._unwritten: list[Persist] = []
        """What the replica has handed out, and the log has not begun to write."""
        self._handed_out = 0
        """The number of the newest Persist that it has handed out."""
        self._under_way: deque[tuple[int, float]] = deque()
        """What the log writes: the number of the last Persist in it, and when it began."""
        self._is_held = False
        """Whether the next write has to wait for those under way."""

        self._disk_waits = DiskWaits()
        self._waited_until = 0.0
        """When the loop last stopped waiting for the disk."""
        self._wanted_since = 0.0
        """Since when somebody has wanted the loop while threads write; 0: nobody has."""

    async def run(self, started: Callable[[], None], chores: Chores) -> None:
        """Run until `stop`; `started` is called once, when the first round is done."""
        self.round(0.0)
        started()
        replica, linger_s, breath_ms = self._replica, 0.0, clock_ms()
        doze = Doze(self._poller.fileno())
        while not self._is_stopping:
            has_more = self.round(linger_s)
            is_idle = replica.idleness.is_idle
            chores.do(self._last_round_ms, is_idle=is_idle)
            if has_more:
                linger_s = 0.0
            elif replica.awaits_more_writes:
                linger_s = GROUP_COMMIT_LINGER_S
            elif not is_idle and (self._was_ready or not linger_s):
                linger_s = LINGER_S
            else:
                if not (is_idle and doze.wait(self._left_ms)):
                    await self._sleep()
                linger_s, breath_ms = 0.0, clock_ms()
            if self._last_round_ms - breath_ms > BUSY_MS:
                await trio.lowlevel.checkpoint()
                breath_ms = clock_ms()

    async def _sleep(self) -> None:
        """Let other tasks run until a socket is ready, or the next round is due."""
        self._alarm = trio.CancelScope()
        self.hurry()
        with self._alarm:
            await self._poller.until_ready()

    def hurry(self) -> None:
        """Have the next round in time, though it was not due so early at the last look."""
        self._alarm.deadline = trio.current_time() + self._left_ms / 1000

    @property
    def _left_ms(self) -> int:
        """Until the next round is due."""
        return max(0, self._replica.due_ms - clock_ms())

    def stop(self) -> None:
        """End `run`; from another task of the same thread."""
        self._is_stopping = True
        self._alarm.cancel()

    def round(self, linger_s: float) -> bool:
        """Handle what is ready, or gets ready within that time, and all that follows.

        Returns whether there is more to do that nobody has to ask for.
        """
        ready = self._poller.wait(linger_s)
        self._last_round_ms = now_ms = clock_ms()
        self._was_ready = bool(ready)
        if ready and self._under_way and not self._wanted_since:
            self._wanted_since = time.monotonic()
        replica = self._replica
        self._take(replica.round(now_ms, ((self._poller.serve, (ready,)),)))
        if self._may_write:
            self._write()
            if not self._under_way:  # the loop has waited for it: what hangs on it goes on at once
                self._take(replica.round(now_ms))
        self._log.note()
        filling = self._checkpointer.keep(
            now_ms, self._handed_out, replica.applied, replica.configuration
        )
        if filling and self._checkpointer.overloaded:
            replica.node.note_disk_progress()  # the log waits for a checkpoint that makes progress
        replica.measurements.rounds.add(clock_ms() - now_ms)
        return filling or self._may_write or replica.can_go_on

    def _take(self, persists: tuple[Persist, ...]) -> None:
        """Send what a round has put out, and keep what it wants to be written."""
        if persists:
            self._unwritten += persists
            self._handed_out = persists[-1].number
        self._poller.flush_all()

    @property
    def _may_write(self) -> bool:
        """Whether the log has something to write, and can."""
        if not self._unwritten or self._is_held or self._checkpointer.overloaded:
            return False
        if self._replica.is_behind:
            return False
        # One whose write counts may still have to tell of it, or of another job.
        return not all(writer.busy for writer in self._writers)

    @property
    def is_writing(self) -> bool:
        """Whether the log waits for the disk."""
        return bool(self._under_way)

    def _write(self) -> None:
        """Let the log write all that waits for it, here or in a thread."""
        log, persists = self._log, self._unwritten
        trim_to = self._checkpointer.trim_to(self._replica.transfers.lowest_index)
        if not log.stage(persists, trim_to, self._checkpointer.configuration):
            self._is_held = True
            return
        self._unwritten = []
        begun = time.monotonic()
        is_alone = not self._under_way
        group_commit = self._replica.writes.group_commit
        self._under_way.append((persists[-1].number, begun))
        if is_alone and self._disk_waits.is_for_loop():
            group_commit.writes_at_once = 1
            log.commit()
            now = time.monotonic()
            free_ms = (begun - self._waited_until) * 1000
            self._disk_waits.written_in_loop((now - begun) * 1000, free_ms)
            self._waited_until = now
            self._tell_of_written()
            return
        group_commit.writes_at_once = len(self._writers) if log.writes_ahead else 1
        # In the loop this one would have had to wait for those: it was wanted all the time.
        self._wanted_since = 0.0 if is_alone else self._under_way[0][1]
        writer = next(writer for writer in self._writers if not writer.busy)
        writer.submit(log.commit, lambda _none: self._written_in_thread(begun))

    def _written_in_thread(self, begun: float) -> None:
        now = time.monotonic()
        awaited_since = max(begun, self._wanted_since or now)
        self._disk_waits.written_in_thread((now - begun) * 1000, (now - awaited_since) * 1000)
        self._tell_of_written()

    def _tell_of_written(self) -> None:
        """Tell all who wait for them of the writes that are flushed, as are all before them."""
        self._log.finish()
        while len(self._under_way) > self._log.under_way:
            number, begun = self._under_way.popleft()
            self._is_held = False
            self._replica.measurements.log_syncs.add((time.monotonic() - begun) * 1000)
            self._replica.stored(number)
            self._checkpointer.log_is_durable(number)


def clock_ms() -> int:
    """Milliseconds since boot, those asleep included where the system counts them."""
    return time.clock_gettime_ns(CLOCK) // 1_000_000  # type: ignore[attr-defined,no-any-return,unused-ignore]
