"""Clients that write and watch while replicas are killed and stopped, and the checks afterwards.

Every write creates a sequential node with data of its own, so that a write that happened twice
shows as two nodes with the same data. Nothing is deleted: the final tree is the whole history.

1. An acknowledged write is there once, under the name and with the czxid that were acknowledged.
2. A write with an unknown outcome is there once or not at all.
3. Acknowledged writes of one client have ascending zxids.
4. No session is lost.
5. Between adding its watch and losing its connection a watcher sees each change once, in order.
6. All replicas end with the same nodes, and none has logged that a replica's state was wrong.
"""

import threading
import time
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

import attrs

from tests.support import frames
from tests.support.frames import text
from tests.support.probe import ClosedError, Probe, RefusedError, ResumableSession
from tests.support.processes import PATIENCE_S, wait_for
from tests.support.servers import CoordEnsemble, ProcessEnsemble

BASE = "/storm"
RECURSIVE = 1
RECONNECT_PAUSE_S = 0.02
THINK_S = 0.004
"""A writer's sleep between two writes. Without it, a few writers would use all processor time."""
PING_S = 0.05
PROGRESS = 100
"""The least number of acknowledged writes, of all clients together, between two kills."""
TIMEOUT_MS = 20_000
WINDOW = 200
"""How many reads are in flight at once when the final tree is read."""


class Violated(AssertionError):  # noqa: N818 - it names what was found
    """A check under load has failed, such as for a lost write, a lost session or a stuck client."""


@attrs.frozen
class Acknowledged:
    """An acknowledged write, with the time of its reply on the monotonic clock."""

    data: bytes
    path: str
    zxid: int
    time: float


@attrs.frozen
class BrokenConnection:
    time: float
    replica: int


class ResumingClient(threading.Thread):
    """A client thread that resumes its session at the next replica when its connection breaks."""

    def __init__(self, ensemble: ProcessEnsemble, home: int, name: str, *, timeout_ms: int) -> None:
        super().__init__(daemon=True, name=name)
        self.losses: list[BrokenConnection] = []
        self.error: BaseException | None = None
        self._ensemble = ensemble
        self._home = self._replica = home
        self._timeout_ms = timeout_ms
        # Wait 2/3 of the session timeout, as kazoo and ZooKeeper's client do. That leaves a third
        # to connect to another replica.
        self._patience_s = timeout_ms / 1500
        self._stopping = threading.Event()
        self._moving = threading.Event()
        self._session: ResumableSession | None = None
        self._last_zxid = 0

    def stop(self) -> None:
        self._stopping.set()

    def go_home(self) -> None:
        """Make this client move its session back to the replica at which it started."""
        if self._replica != self._home:
            self._moving.set()

    def finish(self) -> None:
        self.join(2 * PATIENCE_S)
        if self.is_alive():
            raise Violated(f"{self.name} has not ended")
        if self.error is not None:
            raise self.error

    def run(self) -> None:
        try:
            while not self._stopping.is_set():
                if self._moving.is_set():
                    self._replica = self._home
                    self._moving.clear()
                probe = self._connect()
                try:
                    self.serve(probe)
                except ClosedError, OSError:
                    self.losses.append(BrokenConnection(time.monotonic(), self._replica))
                    self._try_next()
                finally:
                    self._last_zxid = max(self._last_zxid, probe.last_zxid)
                    probe.drop()
        except BaseException as error:  # noqa: BLE001 - handed to the thread that waits
            self.error = error

    def serve(self, probe: Probe) -> None:
        raise NotImplementedError

    @property
    def released(self) -> bool:
        return self._stopping.is_set() or self._moving.is_set()

    def _connect(self) -> Probe:
        """Open or resume the session at the current replica, or at the next one that serves."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                probe = Probe(
                    self._ensemble.address(self._replica),
                    session=self._session,
                    timeout_ms=self._timeout_ms,
                    last_zxid=self._last_zxid,
                    seconds=self._patience_s / len(self._ensemble.ids),
                )
            except RefusedError:
                raise Violated(f"4: {self.name} lost its session {self._session}") from None
            except ClosedError, OSError:
                if time.monotonic() > deadline:
                    raise Violated(f"{self.name} finds no replica that serves") from None
                self._try_next()
                self._stopping.wait(RECONNECT_PAUSE_S)
            else:
                self._session = probe.session
                probe.socket.settimeout(self._patience_s)
                return probe

    def _try_next(self) -> None:
        self._replica = self._replica % len(self._ensemble.ids) + 1


class SequentialWriter(ResumingClient):
    def __init__(self, ensemble: ProcessEnsemble, home: int, number: int) -> None:
        super().__init__(ensemble, home, f"writer {number}", timeout_ms=TIMEOUT_MS)
        self.acknowledged: list[Acknowledged] = []
        self.begun: list[bytes] = []
        """The data of every write that was sent, including those whose outcome is unknown."""
        self._number = number

    def serve(self, probe: Probe) -> None:
        while not self.released:
            data = b"%d:%d" % (self._number, len(self.begun))
            self.begun.append(data)
            body = frames.create_body(f"{BASE}/w{self._number}-", data, frames.SEQUENTIAL)
            reader = probe.call(frames.CREATE2, body).reader()
            path, zxid = reader.text(), reader.stat().czxid
            self.acknowledged.append(Acknowledged(data, path, zxid, time.monotonic()))
            self._stopping.wait(THINK_S)


@attrs.define
class Segment:
    start: int
    paths: list[str] = attrs.field(factory=list)
    end: int = 0
    """The zxid up to which the watcher must have received all events on this connection.

    0 means the czxid of the last znode for which it did receive an event.
    """


class Watcher(ResumingClient):
    """A client that records the events of a recursive watch, which it adds on each connection."""

    def __init__(self, ensemble: ProcessEnsemble, home: int, *, timeout_ms: int) -> None:
        super().__init__(ensemble, home, f"watcher of {home}", timeout_ms=timeout_ms)
        self.segments: list[Segment] = []

    def serve(self, probe: Probe) -> None:
        """Add the watch, then ping and record events. Sync at the end, to receive the last ones."""
        segment = Segment(probe.add_watch(BASE, RECURSIVE).zxid)
        self.segments.append(segment)
        self._note(probe, segment)
        while not self.released:
            self._ping(probe)
            self._note(probe, segment)
            self._stopping.wait(PING_S)
        probe.sync()
        segment.end = probe.try_exists(BASE).zxid
        self._note(probe, segment)

    def _ping(self, probe: Probe) -> None:
        """Ping, and raise `ClosedError` if the reply is late, even if events keep arriving."""
        deadline = time.monotonic() + self._patience_s
        xid = probe.send(frames.PING, xid=frames.PING_XID)
        while probe.receive().xid != xid:
            if time.monotonic() > deadline:
                raise ClosedError

    @staticmethod
    def _note(probe: Probe, segment: Segment) -> None:
        for event in probe.take_events():
            if event.type != frames.CREATED:
                raise Violated(f"5: an event of type {event.type} though nodes are only created")
            segment.paths.append(event.path)


@attrs.frozen
class Outage:
    replicas: tuple[int, ...]
    gap_s: float
    """The longest time without an acknowledged write, from the fault until after the recovery."""
    needlessly_lost: int
    """How many connections broke during the fault, at replicas that it did not kill or stop."""


class LoadUnderKills:
    """Runs writers, and a watcher at each replica, while replicas are killed or stopped."""

    def __init__(
        self, ensemble: ProcessEnsemble, *, writers: int = 8, watcher_timeout_ms: int = TIMEOUT_MS
    ) -> None:
        self.ensemble = ensemble
        ids = list(ensemble.ids)
        self.writers = [SequentialWriter(ensemble, ids[n % len(ids)], n) for n in range(writers)]
        self.watchers = [Watcher(ensemble, i, timeout_ms=watcher_timeout_ms) for i in ids]
        self.clients: list[ResumingClient] = [*self.watchers, *self.writers]

    def __enter__(self) -> LoadUnderKills:
        with Probe(self.ensemble.address(self.ensemble.leader())) as probe:
            probe.create(BASE)
        for client in self.clients:
            client.start()
        try:
            self.progress()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.clients:
            client.stop()

    @property
    def acknowledged(self) -> int:
        return sum(len(writer.acknowledged) for writer in self.writers)

    def progress(self) -> None:
        """Wait for `PROGRESS` more acknowledged writes.

        Raise the error of any client that failed.
        """
        goal = self.acknowledged + PROGRESS

        def reached() -> bool:
            for client in self.clients:
                if client.error is not None:
                    raise client.error
            return self.acknowledged >= goal

        wait_for(reached, f"{PROGRESS} more writes")

    def kill(self, replicas: Sequence[int]) -> Outage:
        """Kill these replicas, check that writes continue if a quorum is left, and restart them."""
        now = time.monotonic()
        for replica in replicas:
            self.ensemble.kill(replica)
        if self.ensemble.goes_on_without(replicas):
            self.progress()
        after = time.monotonic()
        for replica in replicas:
            self.ensemble.restart(replica, wait=False)
        return self._felt(replicas, now, after)

    def stop(self, replicas: Sequence[int], seconds: float) -> Outage:
        """Pause these replicas with SIGSTOP for `seconds`, and return what the clients noticed."""
        now = time.monotonic()
        with self.ensemble.paused(*replicas):
            time.sleep(seconds)
        return self._felt(replicas, now, time.monotonic())

    def _felt(self, replicas: Sequence[int], now: float, after: float) -> Outage:
        """Wait until the ensemble has recovered, and return the outage that the clients saw.

        Then move each client back to the replica at which it started.
        """
        self.ensemble.wait_until_serving(replicas)
        self.progress()
        losses = [loss for client in self.clients for loss in client.losses]
        needless = [x for x in losses if now <= x.time <= after and x.replica not in replicas]
        mishap = Outage(tuple(replicas), self.longest_gap_s(now), len(needless))
        for client in self.clients:
            client.go_home()
        self.progress()
        return mishap

    def times(self, start: float, end: float) -> list[float]:
        """Return the sorted times of the writes acknowledged between `start` and `end`."""
        times = (write.time for writer in self.writers for write in writer.acknowledged)
        return sorted(time for time in times if start < time < end)

    def longest_gap_s(self, start: float, end: float | None = None) -> float:
        """Return the longest time without an acknowledged write from `start` to `end` or now."""
        end = end or time.monotonic()
        times = [start, *self.times(start, end), end]
        return max(late - early for early, late in pairwise(times))

    def verify(self) -> None:
        """Stop all clients, and check what they recorded against the replicas' final znodes.

        No acknowledged write may be lost or reordered, no write doubled, and no session lost. A
        watcher may miss no event while it is connected. All replicas must agree on those writes.
        """
        self.progress()
        for clients in (self.writers, self.watchers):  # watchers last, to see all writes
            for client in clients:
                client.stop()
            for client in clients:
                client.finish()
        trees = [read_tree(self.ensemble, replica) for replica in self.ensemble.ids]
        if any(tree != trees[0] for tree in trees):
            raise Violated("6: the replicas do not hold the same nodes")
        if isinstance(self.ensemble, CoordEnsemble):  # ZooKeeper's servers cannot be asked for this
            self.ensemble.agree()
        for process in self.ensemble.processes.values():
            if "the state of replica" in process.output:
                raise Violated(f"6: {process.output[-3000:]}")
        verify_writes(trees[0], self.writers)
        for watcher in self.watchers:
            verify_watch(trees[0], watcher)


@attrs.frozen
class FinalNode:
    path: str
    czxid: int
    data: bytes


def read_tree(ensemble: ProcessEnsemble, replica: int) -> list[FinalNode]:
    """Read the znodes that the writers created from one replica; return them in creation order."""
    nodes = []
    with Probe(ensemble.address(replica)) as probe:
        probe.sync()
        paths = [f"{BASE}/{name}" for name in probe.children(BASE)[0]]
        for first in range(0, len(paths), WINDOW):
            part = paths[first : first + WINDOW]
            xids = [probe.send(frames.GET_DATA, text(path) + b"\0") for path in part]
            for path, xid in zip(part, xids, strict=True):
                reader = probe.reply_to(xid).reader()
                data, stat = reader.buffer(), reader.stat()
                nodes.append(FinalNode(path, stat.czxid, data or b""))
    return sorted(nodes, key=lambda node: node.czxid)


def verify_writes(tree: Sequence[FinalNode], writers: Sequence[SequentialWriter]) -> None:
    times = Counter(node.data for node in tree)
    if twice := [data for data, count in times.items() if count > 1]:
        raise Violated(f"1, 2: written more than once: {twice}")
    place = {node.data: (node.path, node.czxid) for node in tree}
    for writer in writers:
        zxids = [write.zxid for write in writer.acknowledged]
        if zxids != sorted(set(zxids)):
            raise Violated(f"3: {writer.name} was answered out of order")
        for write in writer.acknowledged:
            if place.get(write.data) != (write.path, write.zxid):
                raise Violated(f"1: {write} is now {place.get(write.data)}")
    if strange := set(times).difference(*(writer.begun for writer in writers)):
        raise Violated(f"nobody wrote {strange}")


def verify_watch(tree: Sequence[FinalNode], watcher: Watcher) -> None:
    czxid = {node.path: node.czxid for node in tree}
    for segment in watcher.segments:
        end = segment.end or max((czxid[path] for path in segment.paths), default=0)
        expected = [node.path for node in tree if segment.start < node.czxid <= end]
        if segment.paths != expected:
            missing = sorted(set(expected) - set(segment.paths))
            raise Violated(
                f"5: {watcher.name} was not told of {missing[:5]} ({len(missing)} nodes) between"
                f" zxid {segment.start:#x} and {end:#x}, or not in order"
            )
