"""Real replicas on a virtual clock, with simulated links, disks and clients.

A link delivers in order, as TCP does. A disk does one flush at a time, and the writes that arrive
meanwhile share the next one. All times are in ms.
"""

import math
import random
import struct
from collections import deque
from collections.abc import Callable

import attrs

from coord.base import jute
from coord.base.wire.frames import FrameBuffer, encode_frame
from coord.base.wire.records import ConnectRequest
from coord.core.consensus.configuration import EnsembleMember, MemberRole
from coord.core.consensus.settings import NodeSettings
from coord.core.state.genesis import FORMAT_LEVEL, Settings
from coord.core.virtual.ensemble import MemoryEnsemble
from coord.core.virtual.network import Party, VirtualNetwork
from coord.core.virtual.process import ConnectionEnd
from coord.core.virtual.timeline import Timeline
from tests.support.frames import SET_DATA, buffer, int32

SESSION_MS = 40_000
FRAME_BYTES = 78
"""The bytes that Ethernet, IP and TCP add to each message."""
ANY_LENGTH = (1 << 31) - 1
WAIT_MS = 600_000
"""The default limit of `run_until`, in virtual milliseconds."""
PATH = buffer(b"/zookeeper")
"""The encoded path of a znode that exists in every new ensemble."""
VALUE = buffer(bytes(64)) + b"\xff" * 4

Request = Callable[[int], bytes]
"""A function that returns the next encoded request, given its xid."""


@attrs.define(kw_only=True)
class Conditions:
    """The simulated network and disk speeds, and the replicas' timers.

    A test may change the speeds while the replicas run.
    """

    travel_ms: Callable[[int, int], float]
    """How long a message takes from one replica to another."""
    flush_ms: Callable[[], float] = lambda: 0.0
    """How long a disk takes for a flush."""
    line_mbit: float = math.inf
    """The outgoing bandwidth of each replica, in Mbit/s."""
    heartbeat_ms: int = 400
    """The heartbeat interval. It is longer than in a real ensemble, to save processor time."""
    window_pause_ms: int = 60_000
    """The longest time for which the fast path stays off after writes have collided.

    On the fast path, a write skips the leader: see `coord.core.consensus.fast_path`.
    """


def overwrite(xid: int) -> bytes:
    """Return a request that writes 64 bytes to the znode /zookeeper."""
    return buffer(int32(xid) + int32(SET_DATA) + PATH + VALUE)


class MeteredNetwork(VirtualNetwork):
    """Links with the delays and the bandwidth of some `Conditions`."""

    def __init__(self, around: Conditions) -> None:
        super().__init__(Timeline())
        self.messages = 0
        self._around = around
        self._line_free_ms: dict[Party, float] = {}
        """For each replica, the time at which its outgoing line will have sent all queued bytes."""

    def delay(self, sender: Party, receiver: Party, data: bytes | None) -> float:
        """Return a message's delay: its wait for the sender's line, its sending, and its travel."""
        assert isinstance(sender, int)
        assert isinstance(receiver, int)
        self.messages += data is not None
        now_ms = self.timeline.now
        free_ms = max(self._line_free_ms.get(sender, 0.0), now_ms)
        free_ms += 8 * (len(data or b"") + FRAME_BYTES) / self._around.line_mbit / 1000
        self._line_free_ms[sender] = free_ms
        return free_ms - now_ms + self._around.travel_ms(sender, receiver)


class VirtualEnsemble(MemoryEnsemble):
    """Real replicas in memory, on a virtual clock, with the network and disks of `Conditions`."""

    def __init__(self, voters: int, quorums: str, around: Conditions, seed: int = 0) -> None:
        """Start the replicas, and run virtual time until they have elected a leader."""
        self.around = around
        ids = range(1, voters + 1)
        members = tuple(EnsembleMember(n, 0, MemberRole.VOTER, f"r{n}:1", f"c{n}:1") for n in ids)
        settings = NodeSettings(
            id=1,
            disk_id=1,
            members=members,
            quorums=quorums,
            heartbeat_ms=around.heartbeat_ms,
            election_ms=10 * around.heartbeat_ms,
            pause_ms=around.window_pause_ms,
            genesis=jute.encode(
                Settings(FORMAT_LEVEL, bytes(32), bytes(16), None, ttl_nodes=False)
            ),
        )
        self.lines = MeteredNetwork(around)
        super().__init__(self.lines, settings, ids, random.Random(seed).randint)
        for number in ids:
            self.start(number)
        self.dial()
        self.run_until(lambda: self.leader is not None)
        self.first_leader = self.leader or 0

    def flush_duration(self) -> float:
        return self.around.flush_ms()

    def warn(self, number: int, line: str) -> None:
        raise AssertionError(f"replica {number}: {line}")

    @property
    def now_ms(self) -> float:
        return self.network.timeline.now

    @property
    def followers(self) -> list[int]:
        """The ids of the running replicas other than the leader."""
        leader = self.leader
        return [number for number in self.running if number != leader]

    def run_until(self, condition: Callable[[], bool], limit_ms: float = WAIT_MS) -> bool:
        """Let time pass until a condition holds; return whether it did in time."""
        return self.network.timeline.run(limit_ms, condition)


class VirtualClient(ConnectionEnd):
    """A simulated client of one replica, which pipelines requests and records their latencies."""

    def __init__(self, ensemble: VirtualEnsemble, at: int, *, away_ms: float = 0.0) -> None:
        """`away_ms`: how long a message takes between the client and its replica."""
        process = ensemble.running[at]
        number = len(process.connections)
        super().__init__(process, number, f"127.0.0.1:{number}")
        self.latencies_ms: list[float] = []
        self._ensemble = ensemble
        self._after = ensemble.network.timeline.after
        self._away_ms = away_ms
        self._is_greeted = False
        self._frames = FrameBuffer(ANY_LENGTH)
        self._departures: deque[tuple[int, float]] = deque()
        self._make: Callable[[int], bytes]
        self._count = self._begun = self._xid = 0
        self._pause_ms = 0.0
        greeting = encode_frame(jute.encode(ConnectRequest(0, 0, SESSION_MS, 0, bytes(16))))
        process.input(self.accept)
        process.input(self.receive, greeting)
        ensemble.run_until(lambda: self._is_greeted)

    def run(
        self, make: Request, count: int, *, depth: int = 1, pause_ms: float = 0.0
    ) -> list[float]:
        """Send `count` requests, `depth` at a time, and return the latency of each in ms."""
        self.begin(make, count, depth=depth, pause_ms=pause_ms)
        self._ensemble.run_until(lambda: self.is_done)
        return self.latencies_ms

    def begin(self, make: Request, count: int, *, depth: int = 1, pause_ms: float = 0.0) -> None:
        """Start `count` requests without waiting for them. After each reply, pause `pause_ms`."""
        self._make, self._pause_ms = make, pause_ms
        self._count, self._begun, self.latencies_ms = count, 0, []
        for _ in range(depth):
            self._go_on(0.0)

    @property
    def is_done(self) -> bool:
        """Whether all requests have been answered."""
        return len(self.latencies_ms) == self._count

    def _go_on(self, pause_ms: float) -> None:
        if self._begun < self._count:
            self._begun += 1
            self._after(pause_ms, self._send)

    def _send(self) -> None:
        self._xid += 1
        self._departures.append((self._xid, self._ensemble.now_ms))
        request = self._make(self._xid)
        self._after(self._away_ms, self.process.input, self.receive, request)

    def _send_down(self, frames: list[bytes]) -> None:
        self._after(self._away_ms, self._answered, b"".join(frames))

    def _answered(self, replies: bytes) -> None:
        for frame in self._frames.feed(replies):
            if not self._is_greeted:
                self._is_greeted = True
            else:
                xid, departure_ms = self._departures.popleft()
                found, _zxid, error = struct.unpack_from(">iqi", frame)
                if found != xid or error:
                    raise AssertionError(f"xid {found}, error {error} instead of xid {xid}")
                self.latencies_ms.append(self._ensemble.now_ms - departure_ms)
                self._go_on(self._pause_ms)
