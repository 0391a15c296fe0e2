"""Real replicas on a virtual clock: only time, links, disks and the processor are simulated.

A link carries what is sent over it in order, as TCP does. A disk makes durable in one flush what
has come together during the one before. All times are in ms.
"""

import heapq
import math
import random
from collections import deque
from collections.abc import Callable
from typing import Any

import attrs

from benchmarks import workloads
from benchmarks.load import HEADER, WrongReply
from coord import jute
from coord.client.testing.disk import Disk, start_replica
from coord.consensus.configuration import EnsembleMember, MemberRole
from coord.consensus.effects import Persist
from coord.consensus.settings import NodeSettings
from coord.replica.connections import Connection
from coord.replica.links import Link
from coord.state.genesis import FORMAT_LEVEL, Settings
from coord.state.store import Store
from coord.wire.frames import FrameBuffer, encode_frame
from coord.wire.records import ConnectRequest

GATHER_MS = 1
"""While writes are gathered, there is a round after this time."""
SESSION_MS = 40_000
FRAME_BYTES = 78
"""What Ethernet, IP and TCP add to a message."""
ANY_LENGTH = (1 << 31) - 1
WAIT_MS = 600_000
"""After so long something is taken for never."""
PATH = workloads.text(b"/zookeeper")
"""A znode that is there from the beginning."""
VALUE = workloads.text(bytes(64)) + b"\xff" * 4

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
    return workloads.frame(xid, workloads.SET_DATA, PATH + VALUE)


class VirtualEnsemble:
    """Replicas, and the time that passes for them."""

    def __init__(self, voters: int, quorums: str, around: Conditions, seed: int = 0) -> None:
        """The first leader is established when this returns."""
        self.now_ms = 0.0
        self.around = around
        self.chance = random.Random(seed)
        self.messages = 0
        """Sent between replicas so far."""
        self._due: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._events_made = 0
        ids = range(1, voters + 1)
        members = tuple(EnsembleMember(n, 0, MemberRole.VOTER, f"r{n}:1", f"c{n}:1") for n in ids)
        genesis = jute.encode(Settings(FORMAT_LEVEL, bytes(32), bytes(16), None, ttl_nodes=False))
        self.replicas = {
            number: VirtualReplica(
                self,
                NodeSettings(
                    id=number,
                    disk_id=number,
                    members=members,
                    quorums=quorums,
                    heartbeat_ms=around.heartbeat_ms,
                    election_ms=10 * around.heartbeat_ms,
                    pause_ms=around.window_pause_ms,
                    genesis=genesis,
                ),
            )
            for number in ids
        }
        for high in ids:
            for low in range(1, high):
                _link(self.replicas[high], self.replicas[low])
        self.run_until(lambda: self.leader is not None)
        self.first_leader = self.leader or 0

    @property
    def leader(self) -> int | None:
        """The replica that leads and can commit."""
        leading = [
            (replica.node.epoch, number)
            for number, replica in self.replicas.items()
            if replica.is_up and replica.node.established and replica.node.leader == number
        ]
        return max(leading)[1] if leading else None

    @property
    def followers(self) -> list[int]:
        """All that run and do not lead."""
        leader = self.leader
        return [n for n, replica in self.replicas.items() if replica.is_up and n != leader]

    def after(self, delay_ms: float, action: Callable[..., None], *arguments: Any) -> None:
        """Let something happen after a while; what is due at one time happens in this order."""
        self._events_made += 1
        heapq.heappush(self._due, (self.now_ms + delay_ms, self._events_made, action, arguments))

    def run_until(self, condition: Callable[[], bool], limit_ms: float = WAIT_MS) -> bool:
        """Let time pass until something holds; tell whether it did in time."""
        end_ms = self.now_ms + limit_ms
        while not condition():
            if self._due[0][0] > end_ms:
                self.now_ms = end_ms
                return False
            self.now_ms, _, action, arguments = heapq.heappop(self._due)
            action(*arguments)
        return True


class VirtualLink:
    """One end of a link; its `LinkTransport`."""

    unsent_bytes = 0

    def __init__(self, here: "VirtualReplica", there: "VirtualReplica") -> None:
        self.address = f"replica {there.id}"
        self.link: Link
        self.other: VirtualLink
        self.here = here
        self._there = there
        self._arrival_ms = 0.0

    def vouches_for(self, peer: int, /) -> bool:
        return peer == self._there.id

    def send(self, frame: bytes) -> None:
        self.here.ensemble.messages += 1
        self._carry(len(frame), self._there.received, self.other, frame)

    def close(self) -> None:
        self._carry(0, self._there.lost, self.other)

    def _carry(self, size: int, arrive: Callable[..., None], *arguments: Any) -> None:
        """What is sent leaves when the line is free, and overtakes nothing."""
        ensemble, here = self.here.ensemble, self.here
        now_ms, around = ensemble.now_ms, ensemble.around
        here.line_free_ms = max(here.line_free_ms, now_ms)
        here.line_free_ms += 8 * (size + FRAME_BYTES) / around.line_mbit / 1000
        arrival_ms = here.line_free_ms + around.travel_ms(here.id, self._there.id)
        self._arrival_ms = max(self._arrival_ms, arrival_ms)
        ensemble.after(self._arrival_ms - now_ms, arrive, *arguments)


def _link(dialer: "VirtualReplica", target: "VirtualReplica") -> None:
    here, there = VirtualLink(dialer, target), VirtualLink(target, dialer)
    here.other, there.other = there, here
    dialer.ends.append(here)
    target.ends.append(there)
    there.link = target.replica.links.accepted(there)
    here.link = dialer.replica.links.dialed(here, target.id)


class VirtualReplica:
    """A real replica; its own `Driver`."""

    backups = None

    def __init__(self, ensemble: VirtualEnsemble, settings: NodeSettings) -> None:
        self.id = settings.id
        self.ensemble = ensemble
        self.is_up = True
        self.ends: list[VirtualLink] = []
        self.line_free_ms = 0.0
        """When the network has taken what was sent."""
        self.flushes = 0
        """Of its disk, so far."""
        self.log = Disk(settings.disk_id)
        self.talking: dict[VirtualClient, None] = {}
        """Clients for whom there is something to send."""
        self._inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._is_due = self._is_writing = False
        self._unwritten: list[Persist] = []
        self.replica = start_replica(self.log, settings, self, ensemble.chance.randint)
        self.node = self.replica.node
        self._keep_ticking()

    # ------------------------------------------------------------------- Driver of the replica

    def now_ms(self) -> int:
        return int(self.ensemble.now_ms)

    wall_ms = now_ms

    def send(self) -> None:
        """All is sent at once."""

    def install(self) -> Store:
        raise AssertionError("a snapshot is installed, though nobody sends one")

    def name_tree(self, name: str) -> None:
        raise AssertionError(f"a tree is named {name}, though nobody sends one")

    def applied(self, index: int, size: int) -> None:
        """Nothing is written later."""

    def answer_command(self, word: str) -> bytes:  # noqa: ARG002 - part of a protocol
        return b""

    def warn(self, line: str) -> None:
        raise AssertionError(line)

    complain = warn

    # ------------------------------------------------------------------------------ what comes in

    def input(self, handler: Callable[..., None], *arguments: object) -> None:
        """Something has come that the next round handles."""
        if self.is_up:
            self._inbox.append((handler, arguments))
            self._wake()

    def received(self, end: VirtualLink, frame: bytes) -> None:
        """A peer has sent something."""
        self.input(self.replica.received, end.link, frame)

    def lost(self, end: VirtualLink) -> None:
        """A peer is gone."""
        self.input(self.replica.unlinked, end.link)

    def kill(self) -> None:
        """End; the others see it as soon as a message could reach them."""
        self.is_up = False
        for end in self.ends:
            end.close()

    # --------------------------------------------------------------------------------- its rounds

    def _keep_ticking(self) -> None:
        if self.is_up:
            self._wake()
            self.ensemble.after(self.replica.tick_every_ms, self._keep_ticking)

    def _wake(self) -> None:
        if not self._is_due:
            self._is_due = True
            self.ensemble.after(0.0, self._round)

    def _round(self) -> None:
        self._is_due = False
        if not self.is_up:
            return
        inbox, self._inbox = self._inbox, []
        self._unwritten += self.replica.round(self.now_ms(), inbox)
        self._write()
        while self.talking:
            talking, self.talking = self.talking, {}
            for client in talking:
                client.flush()
        if self.replica.awaits_more_writes:
            self.ensemble.after(GATHER_MS, self._wake)

    def _write(self) -> None:
        if self._unwritten and not self._is_writing:
            self._is_writing = True
            persists, self._unwritten = self._unwritten, []
            self.ensemble.after(self.ensemble.around.flush_ms(), self._written, persists)

    def _written(self, persists: list[Persist]) -> None:
        self._is_writing = False
        self.flushes += 1
        for persist in persists:
            self.log.store(persist)
        self.input(self.replica.stored, persists[-1].number)


class VirtualClient:
    """A session at one replica that keeps requests in flight; its own `Transport`."""

    is_secure = False

    def __init__(self, ensemble: VirtualEnsemble, at: int, *, away_ms: float = 0.0) -> None:
        """`away_ms`: how long a message takes between the client and its replica."""
        self.latencies_ms: list[float] = []
        self._ensemble = ensemble
        self._replica = ensemble.replicas[at]
        self._away_ms = away_ms
        self._connection: Connection | None = None
        self._is_greeted = False
        self._frames = FrameBuffer(ANY_LENGTH)
        self._departures: deque[tuple[int, float]] = deque()
        self._make: Callable[[int], bytes]
        self._count = self._begun = self._xid = 0
        self._pause_ms = 0.0
        greeting = encode_frame(jute.encode(ConnectRequest(0, 0, SESSION_MS, 0, bytes(16))))
        self._replica.input(self._greet, greeting)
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

    def _greet(self, greeting: bytes) -> None:
        clients = self._replica.replica.clients
        self._connection = clients.opened(self, f"127.0.0.1:{id(self)}")
        clients.received(self._connection, greeting)

    def _go_on(self, pause_ms: float) -> None:
        if self._begun < self._count:
            self._begun += 1
            self._ensemble.after(pause_ms, self._send)

    def _send(self) -> None:
        self._xid += 1
        self._departures.append((self._xid, self._ensemble.now_ms))
        request = self._make(self._xid)
        self._ensemble.after(self._away_ms, self._replica.input, self._arrive, request)

    def _arrive(self, request: bytes) -> None:
        assert self._connection is not None, "it was greeted"
        self._replica.replica.clients.received(self._connection, request)

    def _answered(self, replies: bytes) -> None:
        for frame in self._frames.feed(replies):
            if not self._is_greeted:
                self._is_greeted = True
            else:
                xid, departure_ms = self._departures.popleft()
                _length, found, _zxid, error = HEADER.unpack_from(bytes(4) + frame)
                if found != xid or error:
                    raise WrongReply(f"xid {found}, error {error} instead of xid {xid}")
                self.latencies_ms.append(self._ensemble.now_ms - departure_ms)
                self._go_on(self._pause_ms)

    # ---------------------------------------------------------------------- what the replica does

    def wake(self) -> None:
        self._replica.talking[self] = None

    def unread_bytes(self) -> int:
        return 0

    def flush(self) -> None:
        """Send what the replica has put out."""
        connection = self._connection
        if connection is not None and not connection.closed:
            replies = b"".join(connection.take_output())
            connection.sent(0)
            self._ensemble.after(self._away_ms, self._answered, replies)
