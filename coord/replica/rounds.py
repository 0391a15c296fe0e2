"""Runs the rounds of a replica: decides when its log is written, and when a write is durable.

The server, the simulation and the test kit all run this class, each with its own clock, sockets and
disk. The replica requests log writes as numbered `Persist` records. `disk_waits` decides whether a
write runs in the round or in a writer's thread.

Rules:

1. Output is sent before the log is written, so that the peers flush at the same time.
2. One log write takes all waiting Persists. It begins once a writer is free and the log accepts it.
3. No write begins while the checkpointer is overloaded, or the replica is behind with applying.
4. A write counts as durable once it and all writes before it are flushed.
5. A checkpoint does one slice of work in a round, after the round's acknowledgements are sent.
"""

from collections import deque
from collections.abc import Callable, Sequence

from coord.consensus.effects import Persist
from coord.replica.disk_waits import DiskWaits
from coord.replica.replica import Replica
from coord.replica.rounds_interface import Checkpoints, LogWriter, Output, WritableLog


class Rounds:
    """Lets a `Replica` act on its input, sends its output, writes its log, and checkpoints."""

    def __init__(  # noqa: PLR0913 - each is a part that a driver replaces
        self,
        replica: Replica,
        output: Output,
        log: WritableLog,
        checkpointer: Checkpoints,
        *,
        writers: Sequence[LogWriter],
        clock: Callable[[], float],
        flushes_inline: bool = True,
    ) -> None:
        """`clock` reads seconds. Without `flushes_inline`, the writers do every write."""
        self._replica = replica
        self._output = output
        self._log = log
        self._checkpointer = checkpointer
        self._free_writers = list(writers)
        """A writer is free once it has reported its write, which may count as durable earlier."""
        self._writer_count = len(writers)
        self._clock = clock
        self._flushes_inline = flushes_inline

        self.unwritten: list[Persist] = []
        self._handed_out = 0
        self._under_way: deque[tuple[int, float]] = deque()
        """The log writes in flight: the number of the last Persist in each, and its start time."""
        self._is_held = False
        """Whether the next write must wait for those in flight."""

        self._disk_waits = DiskWaits()
        self._waited_until = 0.0
        """When the last inline write ended."""
        self._wanted_since = 0.0
        """Since when there has been other work during a thread's write; 0: there has been none."""

    @property
    def is_writing(self) -> bool:
        """Whether a log write is in flight."""
        return bool(self._under_way)

    def begin(self, now_ms: int, *, has_input: bool) -> None:
        """Begin a round. The driver then passes the input to the replica, and calls `finish`."""
        if has_input and self._under_way and not self._wanted_since:
            self._wanted_since = self._clock()
        self._replica.take_time(now_ms)

    def finish(self) -> bool:
        """Do all that follows from the input. Return whether the next round is due at once."""
        replica = self._replica
        self._take(replica.round())
        if self._may_write:
            self._write()
            if not self._under_way:  # the write ran inline, so its acks can go out now
                self._take(replica.round())
        self._log.note()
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
        """Write all waiting Persists in one log write, inline or in a thread."""
        persists = self.unwritten
        trim_to = self._checkpointer.trim_to(self._replica.transfers.lowest_index)
        if not self._log.stage(persists, trim_to, self._checkpointer.configuration):
            assert self._under_way, "a bug in coord: a log with no write in flight must accept one"
            self._is_held = True
            return
        self.unwritten = []
        begun = self._clock()
        is_alone = not self._under_way
        self._under_way.append((persists[-1].number, begun))
        size = 0
        for persist in persists:
            for entry in persist.entries:
                size += len(entry.payload)
        if is_alone and self._flushes_inline and self._disk_waits.is_for_loop(size):
            self._flush_inline(begun)
        else:
            # Tell `DiskWaits` that without threads this write would wait for those in flight.
            self._wanted_since = 0.0 if is_alone else self._under_way[0][1]
            self._flush_in_thread(begun)

    def _flush_inline(self, begun: float) -> None:
        self._replica.writes.group_commit.writes_at_once = 1
        self._log.commit()
        now = self._clock()
        self._disk_waits.written_in_loop((now - begun) * 1000, (begun - self._waited_until) * 1000)
        self._waited_until = now
        self._report_durable()

    def _flush_in_thread(self, begun: float) -> None:
        at_once = self._writer_count if self._log.writes_ahead else 1
        self._replica.writes.group_commit.writes_at_once = at_once
        writer = self._free_writers.pop()
        writer.submit(self._log.commit, lambda _none: self._flushed_by(writer, begun))

    def _flushed_by(self, writer: LogWriter, begun: float) -> None:
        self._free_writers.append(writer)
        now = self._clock()
        awaited_since = max(begun, self._wanted_since or now)
        self._disk_waits.written_in_thread((now - begun) * 1000, (now - awaited_since) * 1000)
        self._report_durable()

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
