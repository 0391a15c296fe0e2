"""Runs the rounds of a replica: decides when its log is written, and when a write is durable.

The server, the simulation and the test kit all run this class, each with its own clock, sockets and
disk. The replica requests log writes as numbered `Persist` records. Writers' threads do them all,
because even a quick disk can stall at any write.

Rules:

1. Output is sent before the log is written, so that the peers flush at the same time.
2. One log write takes all waiting Persists. It begins once a writer is free and the log accepts it.
3. No write begins while the checkpointer is overloaded, or the replica is behind with applying.
4. A write counts as durable once it and all writes before it are flushed.
5. A checkpoint does one slice of work in a round, after the round's acknowledgements are sent.
6. A writer updates the log's flush mark when that lags, but at most once in MARK_EVERY_MS. The
   rounds of an idle replica do that too, so the mark reaches the last write.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from coord.core.consensus.effects import Persist
from coord.core.replica.replica import Replica
from coord.core.replica.rounds_interface import Checkpoints, LogWriter, Output, WritableLog

MARK_EVERY_MS: Final = 50
"""A mark after each write would double the hand-overs to threads. Meanwhile, each frame proves the
flush of those before it."""
QUICK_MS: Final = 1.5
"""On a disk that takes longer for a write, group commit lets several writes be in flight."""
SLOWER_MS: Final = 0.1
"""One slow write raises the estimated duration by at most this. On a busy machine many writes are
slow, and more of them would make it busier."""


class Rounds:
    """Lets a `Replica` act on its input, sends its output, writes its log, and checkpoints."""

    def __init__(
        self,
        replica: Replica,
        output: Output,
        log: WritableLog,
        checkpointer: Checkpoints,
        *,
        writers: Sequence[LogWriter],
        clock: Callable[[], float],
    ) -> None:
        """`clock` reads seconds."""
        self._replica = replica
        self._output = output
        self._log = log
        self._checkpointer = checkpointer
        self._free_writers = list(writers)
        """A writer is free once it has reported its write, which may count as durable earlier."""
        self._writer_count = len(writers)
        self._clock = clock

        self.unwritten: list[Persist] = []
        self._handed_out = 0
        self._under_way: deque[tuple[int, float]] = deque()
        """The log writes in flight: the number of the last Persist in each, and its start time."""
        self._is_held = False
        """Whether the next write must wait for those in flight."""
        self._write_ms = 0.0
        """The estimated duration of a log write."""
        self._is_marking = False
        self._next_mark_ms = 0

    @property
    def is_writing(self) -> bool:
        """Whether a log write is in flight."""
        return bool(self._under_way)

    def begin(self, now_ms: int) -> None:
        """Begin a round. The driver then passes the input to the replica, and calls `finish`."""
        self._replica.take_time(now_ms)

    def finish(self) -> bool:
        """Do all that follows from the input. Return whether the next round is due at once."""
        replica = self._replica
        self._take(replica.round())
        if self._may_write:
            self._write()
        if self._should_mark:
            self._mark()
        filling = self._checkpointer.keep(
            replica.now_ms, self._handed_out, replica.applied, replica.configuration
        )
        if filling and self._checkpointer.overloaded:
            replica.node.note_disk_progress()  # the log waits for a checkpoint, not a hung disk
        return filling or self._may_write or replica.can_go_on

    def _take(self, persists: tuple[Persist, ...]) -> None:
        if persists:
            self.unwritten += persists
            self._handed_out = persists[-1].number
        self._output.flush_all()

    @property
    def _may_write(self) -> bool:
        if not self.unwritten or self._is_held or self._checkpointer.overloaded:
            return False
        return bool(self._free_writers) and not self._replica.is_behind

    def _write(self) -> None:
        """Write all waiting Persists in one log write."""
        persists = self.unwritten
        trim_to = self._checkpointer.trim_to(self._replica.transfers.lowest_index)
        if not self._log.stage(persists, trim_to, self._checkpointer.configuration):
            assert self._under_way, "a bug in coord: a log with no write in flight must accept one"
            self._is_held = True
            return
        self.unwritten = []
        begun = self._clock()
        self._under_way.append((persists[-1].number, begun))
        writer = self._free_writers.pop()
        writer.submit(self._log.commit, lambda _none: self._flushed_by(writer, begun))

    def _flushed_by(self, writer: LogWriter, begun: float) -> None:
        self._free_writers.append(writer)
        self._write_ms = min((self._clock() - begun) * 1000, self._write_ms + SLOWER_MS)
        overlaps = self._log.writes_ahead and self._write_ms > QUICK_MS
        self._replica.writes.group_commit.writes_at_once = self._writer_count if overlaps else 1
        self._report_durable()

    @property
    def _should_mark(self) -> bool:
        if self._is_marking or self._replica.now_ms < self._next_mark_ms:
            return False
        return self._log.mark_lags and bool(self._free_writers)

    def _mark(self) -> None:
        self._is_marking = True
        self._next_mark_ms = self._replica.now_ms + MARK_EVERY_MS
        writer = self._free_writers.pop()
        writer.submit(self._log.note, lambda _none: self._marked_by(writer))

    def _marked_by(self, writer: LogWriter) -> None:
        self._free_writers.append(writer)
        self._is_marking = False

    def _report_durable(self) -> None:
        """Report the writes that the log has finished (rule 4)."""
        self._log.finish()
        while len(self._under_way) > self._log.under_way:
            self._report_oldest()

    def _report_oldest(self) -> None:
        number, begun = self._under_way.popleft()
        self._is_held = False
        self._replica.measurements.log_syncs.add((self._clock() - begun) * 1000)
        self._replica.stored(number)
        self._checkpointer.log_is_durable(number)
