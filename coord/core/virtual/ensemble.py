"""A whole ensemble of real replicas in memory, on a `VirtualNetwork`, with disks that lose nothing.

A replica works in *rounds*: each handles the input queued since the last. A *link* is the
connection between two replicas. Only the log is stored, and it is never trimmed. So a restarted
replica applies its log from the beginning, and no replica ever needs a snapshot.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import attrs

from coord.core.consensus.effects import Persist
from coord.core.consensus.log import ORIGIN
from coord.core.consensus.settings import NodeSettings
from coord.core.replica.driver_interface import RecoveredState, ReplicaSettings
from coord.core.replica.peers.snapshot_transfers import SnapshotSink
from coord.core.replica.rounds import Rounds
from coord.core.replica.rounds_interface import Checkpoints, WritableLog
from coord.core.state.dict_store import DictStore
from coord.core.virtual.disk import MemoryDisk
from coord.core.virtual.network import Pipe, VirtualNetwork
from coord.core.virtual.process import Draw, Inbox, LinkEnd, VirtualProcess, leader_among

TICK_MS: Final = 2000
"""ZooKeeper's tickTime, at its default: session timeouts range from 4 to 40 s."""
GATHER_MS: Final = 1
"""While a leader waits for more writes to fill a batch, its next round comes after this time."""
REDIAL_MS: Final = 100
EPOCH_MS: Final = 1_767_225_600_000
"""The first day of 2026: a fixed date lets a run repeat exactly."""


class NoSnapshots:
    """The `SnapshotStore` of a replica that neither sends nor receives any."""

    applied_bytes = 0

    def export(self, least_index: int) -> None:
        """Offer nothing."""

    def receive(self) -> SnapshotSink:
        """Fail: every log is whole, so no snapshot can come."""
        raise NotImplementedError

    def discard(self, name: str) -> None:
        """Do nothing."""


class MemoryLog(WritableLog):
    """Writes to a `MemoryDisk`, one write at a time."""

    def __init__(self, disk: MemoryDisk) -> None:
        self.writes_ahead = False
        self._disk = disk
        self._staged: Sequence[Persist] = ()

    @property
    def under_way(self) -> int:
        """1 from `stage` until `commit`; else 0."""
        return 1 if self._staged else 0

    def stage(
        self,
        persists: Sequence[Persist],
        trim_to: int | None = None,  # noqa: ARG002 - this log is never trimmed
        configuration: bytes = b"",  # noqa: ARG002
    ) -> bool:
        """Prepare the next write, unless one is in flight."""
        if self._staged:
            return False
        self._staged = persists
        return True

    def commit(self) -> None:
        """Store the staged write."""
        for persist in self._staged:
            self._disk.store(persist)
        self._staged = ()

    def finish(self) -> None:
        """Do nothing: the disk shows a write as soon as it is stored."""


class MemoryProcess(VirtualProcess):
    """A replica of a `MemoryEnsemble`, and its own `LogWriter`."""

    def __init__(self, ensemble: MemoryEnsemble, number: int) -> None:
        self.is_up = True
        self.is_paused = self.is_due = False
        self.disk = disk = ensemble.disks[number]
        self._ensemble = ensemble
        self._timeline = ensemble.network.timeline
        self._inbox: Inbox = []
        disk.start += 1
        node = attrs.evolve(ensemble.settings, id=number, disk_id=disk.disk_id)
        recovered = RecoveredState(
            start=disk.start,
            log=disk,
            hard=disk.hard,
            store=DictStore(),
            applied=ORIGIN,
            configuration=b"",
        )
        settings = ReplicaSettings(node=node, tick_ms=TICK_MS)
        super().__init__(settings, recovered, NoSnapshots(), ensemble.draw)
        self.rounds = Rounds(
            self.replica,
            self,
            MemoryLog(disk),
            Checkpoints(),
            writers=[self],
            clock=lambda: self.now_ms() / 1000,
        )
        self._keep_ticking()

    @property
    def serves(self) -> bool:
        """Whether this replica takes clients now."""
        return not self.is_paused and self.clients.lease.holds(self.now_ms())

    @property
    def flushes(self) -> int:
        """How often its log was flushed."""
        return self.replica.measurements.log_syncs.count

    def now_ms(self) -> int:
        """Read the timeline."""
        return self._timeline.now_ms

    def wall_ms(self) -> int:
        """Return the milliseconds since 1970."""
        return self._ensemble.epoch_ms + self.now_ms()

    def warn(self, line: str) -> None:
        """Hand a warning to the ensemble."""
        self._ensemble.warn(self.id, line)

    def input(self, handler: Callable[..., object], *arguments: Any) -> None:
        """Queue a call for the next round."""
        if self.is_up:
            self._inbox.append((handler, arguments))
            self._wake()

    def resume(self) -> None:
        """Go on after a pause."""
        self.is_paused = False
        self._wake()

    def round(self) -> None:
        """Handle the queued calls, and all that follows from them."""
        self.is_due = False
        if not self.is_up or self.is_paused:
            return
        inbox, self._inbox = self._inbox, []
        has_more = self.run_round(inbox)
        if self.replica.writes.awaits_more:
            self._timeline.after_ms(GATHER_MS, self._wake)
        if has_more:
            self._wake()

    def _keep_ticking(self) -> None:
        if self.is_up:
            self._wake()
            self._timeline.after_ms(self.replica.tick_every_ms, self._keep_ticking)

    def _wake(self) -> None:
        if self.is_up and not self.is_paused and not self.is_due:
            self.is_due = True
            self._timeline.schedule_round(self.id, self.round)

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Flush the log after the time that the disk takes."""
        if duration := self._ensemble.flush_duration():
            self._timeline.after(duration, self._flush, job, done)
        else:
            self._flush(job, done)

    def _flush(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        if self.is_up:
            self.input(done, job())


class PipedLinkEnd(LinkEnd):
    """An end of a link whose frames go through a `Pipe`."""

    def __init__(self, ensemble: MemoryEnsemble, process: MemoryProcess, peer: int) -> None:
        super().__init__(process, peer)
        self.pipe: Pipe
        self._ensemble = ensemble

    def send(self, frame: bytes) -> None:
        """Send one frame."""
        if self.is_open:
            self.pipe.send(frame)

    def close(self) -> None:
        """Close the link; frames that were sent before still arrive."""
        self.is_closing = True
        if self.is_open:
            self.pipe.send(None)
            self.deliver(None)

    def deliver(self, frame: bytes | None) -> None:
        """Take a frame from the other end; None: the link has ended."""
        if not self.is_open:
            return
        if frame is None:
            self.ended()
            self._ensemble.network.timeline.after_ms(REDIAL_MS, self._ensemble.dial)
        else:
            self.arrived([frame])


class MemoryEnsemble:
    """The disks of all replicas, the processes that run, and the links between them."""

    def __init__(
        self, network: VirtualNetwork, settings: NodeSettings, disk_ids: Iterable[int], draw: Draw
    ) -> None:
        """Number the replicas from 1. Each gets `settings` with its own id and disk id."""
        self.network = network
        self.settings = settings
        self.draw = draw
        self.epoch_ms = EPOCH_MS
        """The time of day when the timeline shows 0."""
        self.disks = {number: MemoryDisk(each) for number, each in enumerate(disk_ids, 1)}
        self.running: dict[int, MemoryProcess] = {}
        self._ends: dict[tuple[int, int], PipedLinkEnd] = {}
        """By the ids of the replica that owns the end, and of its peer."""

    def flush_duration(self) -> float:
        """Return how long the next flush takes."""
        return 0

    def warn(self, number: int, line: str) -> None:
        """Take a replica's warning."""
        self.network.trace("replica", number, "warns:", line)

    @property
    def leader(self) -> int | None:
        """The id of the leader that can commit; None if there is none, or it is paused."""
        return leader_among(each for each in self.running.values() if not each.is_paused)

    def start(self, number: int) -> None:
        """Start a replica from its disk. Call `dial` afterwards."""
        self.running[number] = MemoryProcess(self, number)

    def stop(self, number: int) -> None:
        """End a replica as SIGKILL does; its peers see their links close."""
        self.running.pop(number).is_up = False
        for (owner, _peer), end in self._ends.items():
            if owner == number and end.is_open:
                end.is_open = False
                end.pipe.send(None)

    def dial(self) -> None:
        """Link all pairs of running replicas that reach each other and have no link."""
        for high in sorted(self.running):
            for low in sorted(self.running):
                ends = self._ends.get((high, low)), self._ends.get((low, high))
                is_linked = any(end is not None and end.is_open for end in ends)
                if low < high and not is_linked and self.network.reaches(high, low):
                    self._link(high, low)

    def _link(self, dialer: int, target: int) -> None:
        here = self._ends[dialer, target] = PipedLinkEnd(self, self.running[dialer], target)
        there = self._ends[target, dialer] = PipedLinkEnd(self, self.running[target], dialer)
        here.pipe = Pipe(self.network, dialer, target, there.deliver)
        there.pipe = Pipe(self.network, target, dialer, here.deliver)
        here.opened(is_dialer=True)
        there.opened(is_dialer=False)
