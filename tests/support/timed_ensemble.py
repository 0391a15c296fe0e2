"""Real replicas on a virtual clock: only time, links, disks and the processor are simulated.

A link carries what is sent over it in order, as TCP does. A disk makes durable in one flush what
has come together during the one before. All times are in ms.
"""

import math
import random
import struct
from collections import deque
from collections.abc import Callable

import attrs

from coord import jute
from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.settings import NodeSettings
from coord.state.genesis import FORMAT_LEVEL, Settings
from coord.virtual.ensemble import MemoryEnsemble
from coord.virtual.network import Party, VirtualNetwork
from coord.virtual.process import ConnectionEnd
from coord.virtual.timeline import Timeline
from coord.wire.frames import FrameBuffer, encode_frame
from coord.wire.records import ConnectRequest
from tests.support.frames import SET_DATA, buffer, int32

SESSION_MS = 40_000
FRAME_BYTES = 78
"""What Ethernet, IP and TCP add to a message."""
ANY_LENGTH = (1 << 31) - 1
WAIT_MS = 600_000
"""After so long something is taken for never."""
PATH = buffer(b"/zookeeper")
"""A znode that is there from the beginning."""
VALUE = buffer(bytes(64)) + b"\xff" * 4

Request = Callable[[int], bytes]
"""Returns the next request, with this xid."""


@attrs.define(kw_only=True)
class Conditions:
    """What the replicas run on; it may change while they do."""

    travel_ms: Callable[[int, int], float]
    """How long a message takes from one replica to another."""
    flush_ms: Callable[[], float] = lambda: 0.0
    """How long a disk takes for a flush."""
    line_mbit: float = math.inf
    """What a replica sends in a second."""
    heartbeat_ms: int = 400
    """Rarer than in a real ensemble: that takes less of the machine which runs this."""
    window_pause_ms: int = 60_000
    """At most so long after a collision the next window is opened (`coord.consensus.fast_path`)."""


def overwrite(xid: int) -> bytes:
    """Write 64 bytes to the one znode."""
    return buffer(int32(xid) + int32(SET_DATA) + PATH + VALUE)


class MeteredNetwork(VirtualNetwork):
    """Links with the delays and the bandwidth of some `Conditions`."""

    def __init__(self, around: Conditions) -> None:
        super().__init__(Timeline())
        self.messages = 0
        self._around = around
        self._line_free_ms: dict[Party, float] = {}
        """When each replica's line has taken all that was sent."""

    def delay(self, sender: Party, receiver: Party, data: bytes | None) -> float:
        """A message leaves when the sender's line is free."""
        assert isinstance(sender, int)
        assert isinstance(receiver, int)
        self.messages += data is not None
        now_ms = self.timeline.now
        free_ms = max(self._line_free_ms.get(sender, 0.0), now_ms)
        free_ms += 8 * (len(data or b"") + FRAME_BYTES) / self._around.line_mbit / 1000
        self._line_free_ms[sender] = free_ms
        return free_ms - now_ms + self._around.travel_ms(sender, receiver)


class VirtualEnsemble(MemoryEnsemble):
    """Replicas under some `Conditions`."""

    def __init__(self, voters: int, quorums: str, around: Conditions, seed: int = 0) -> None:
        """The first leader is established when this returns."""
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
        """All that run and do not lead."""
        leader = self.leader
        return [number for number in self.running if number != leader]

    def run_until(self, condition: Callable[[], bool], limit_ms: float = WAIT_MS) -> bool:
        """Let time pass until a condition holds; return whether it did in time."""
        return self.network.timeline.run(limit_ms, condition)


class VirtualClient(ConnectionEnd):
    """A session at one replica that keeps requests in flight."""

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
        """Send so many requests, `depth` at a time; return how long each took."""
        self.begin(make, count, depth=depth, pause_ms=pause_ms)
        self._ensemble.run_until(lambda: self.is_done)
        return self.latencies_ms

    def begin(self, make: Request, count: int, *, depth: int = 1, pause_ms: float = 0.0) -> None:
        """Send them while time passes; after an answer the client pauses before it goes on."""
        self._make, self._pause_ms = make, pause_ms
        self._count, self._begun, self.latencies_ms = count, 0, []
        for _ in range(depth):
            self._go_on(0.0)

    @property
    def is_done(self) -> bool:
        """Everything is answered."""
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
