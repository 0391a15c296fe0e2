"""TCP between simulated machines, behind the methods of a non-blocking socket.

The model moves *bursts* of segments, not single packets, so a short message costs one event.

1. A burst takes the line's delay, plus its turn at the line's bandwidth. All connections between
   two sites share that bandwidth. A full queue drops a segment.
2. Bytes arrive in order. A lost segment stalls its stream for about a round trip if more segments
   follow it, and else for the retransmission timeout, which doubles with each further loss.
3. A sender has at most a congestion window in flight, which follows CUBIC (RFC 9438). A socket
   takes no more bytes while its send buffer is full, and reports when it has room again.
4. A cut drops all packets in one direction. The other direction then gets no acknowledgements, and
   stops after one retransmission timeout. A cut lasts until a test clears `TcpNetwork.cuts`.
5. A connection takes a round trip to open. TLS takes another, which the server's process answers.
6. Where long packets vanish, as with a wrong MTU, a stream stops at its first full segment.
7. A machine that is offline loses all its packets. Each stream goes on at its first retransmission
   after that time.

The receive window is unlimited. Times are in microseconds.
"""

import random
import socket
import struct
from collections import Counter, deque
from collections.abc import Callable, Iterable
from itertools import count, product

import attrs
import trio

from tests.simulation.clock import MS
from tests.simulation.flavours import SECOND, TimelineClock

SEGMENT_BYTES = 1448
BURST_SEGMENTS = 16
INITIAL_WINDOW = 10
"""The initial congestion window. All windows are counted in segments."""
RETRANSMIT_US = 200 * MS
"""Linux's retransmission timeout is the round trip plus this time."""
QUEUE_US = 50 * MS
"""A line's queue holds what the line sends in this time."""
SEND_BUFFER_BYTES = 4 << 20
PORTION_BYTES = 64 << 10
"""While its send buffer is not full, Linux takes another portion of up to this size."""
CLIENT_HELLO_BYTES = 500
SERVER_HELLO_BYTES = 2500
TCP_USER_TIMEOUT = 18
TCP_NOTSENT_LOWAT = 25
_TCP_INFO = struct.Struct("=16xI4xI40xI8xI16xI32xI4xII4xI40xQQ8x")
"""The fields of Linux's `tcp_info` that `Sender.info` fills."""


@attrs.define(eq=False)
class Line:
    """One direction of the network path between two sites, or within one site."""

    delay_us: int
    mbit: float
    loss: float = 0.0
    """The share of its packets that are lost."""
    free_at: int = 0
    """The time at which the line will have sent everything in its queue."""


@attrs.define(eq=False)
class Machine:
    name: str
    site: str
    extra_us: int = 0
    """An extra delay of every packet that this machine sends or receives."""
    ports: dict[int, Callable[[Socket], None]] = attrs.field(factory=dict)
    """Maps each listening port to the function that accepts its connections."""
    on_arrival: Callable[[Machine], None] = lambda _sender: None
    offline_until: int = 0


class TcpNetwork:
    def __init__(
        self,
        clock: TimelineClock,
        lines: dict[tuple[str, str], Line],
        rng: random.Random,
        counts: Counter[str],
    ) -> None:
        """`lines` maps each (sending site, receiving site) to the network path between them."""
        self.clock = clock
        self.timeline = clock.timeline
        self.lines = lines
        self.random = rng
        self.counts = counts
        self.cuts: set[tuple[Machine, Machine]] = set()
        self.small_mtus: set[tuple[Machine, Machine]] = set()
        """The (sender, receiver) pairs between which full-size packets vanish: a wrong MTU."""
        self.losses: dict[tuple[Machine, Machine], float] = {}
        """Overrides the line's share of lost packets for some (sender, receiver) pairs."""
        self.sockets: dict[int, Socket] = {}
        """The open sockets, by descriptor."""
        self.descriptors = count(1)

    def delay_us(self, sender: Machine, receiver: Machine) -> int:
        line = self.lines[sender.site, receiver.site]
        return line.delay_us + sender.extra_us + receiver.extra_us

    def loss(self, sender: Machine, receiver: Machine) -> float:
        return self.losses.get((sender, receiver), self.lines[sender.site, receiver.site].loss)

    def round_trip_us(self, one: Machine, other: Machine) -> int:
        return self.delay_us(one, other) + self.delay_us(other, one)

    def connects(self, one: Machine, other: Machine) -> bool:
        return (one, other) not in self.cuts and (other, one) not in self.cuts

    def cut(self, senders: Iterable[Machine], receivers: Iterable[Machine]) -> None:
        """Drop every packet from `senders` to `receivers`, until a test clears `cuts`."""
        self.cuts.update(product(senders, receivers))
        for each in self.sockets.values():
            limit_ms = each.options.get(TCP_USER_TIMEOUT)
            if limit_ms and not self.connects(each.machine, each.other.machine):
                self.timeline.after(limit_ms * MS, each.end)

    def reset(self, machine: Machine, others: list[Machine]) -> None:
        """Break the connections between one machine and some others. Both ends notice."""
        for each in list(self.sockets.values()):
            if each.machine is machine and each.other.machine in others:
                each.end()
                each.other.end()

    def drop_long_packets(self, machine: Machine, others: Iterable[Machine]) -> None:
        """Drop full-size packets between `machine` and `others`, both ways, as a wrong MTU does."""
        for other in others:
            self.small_mtus |= {(machine, other), (other, machine)}

    def pass_long_packets(self) -> None:
        self.small_mtus.clear()
        for each in list(self.sockets.values()):
            each.send_all(b"")
            each.on_ready()

    async def connect(
        self, caller: Machine, server: Machine, port: int, *, again_s: float | None = None
    ) -> Socket:
        """Open a connection. Raise ConnectionRefusedError if nobody listens at `port`.

        A lost SYN is repeated every `again_s`; by default after 1 s, 2 s, 4 s and so on.
        """
        for attempt in count():
            if self._passes(caller, server) and self._passes(server, caller):
                break
            await trio.sleep(again_s or 2**attempt)
        there_us = self.delay_us(caller, server)
        await trio.sleep(there_us / SECOND)
        accept = server.ports.get(port)
        await trio.sleep(self.delay_us(server, caller) / SECOND)
        if accept is None:
            raise ConnectionRefusedError(f"{server.name} does not listen at port {port}")
        here, there = self.pair(caller, server)
        self.timeline.after(there_us, accept, there)
        return here

    def pair(self, one: Machine, other: Machine) -> tuple[Socket, Socket]:
        """Create an open connection without a handshake, and return its two ends."""
        here = Socket(self, one, other)
        there = Socket(self, other, one)
        here.other = there
        there.other = here
        return here, there

    def _passes(self, sender: Machine, receiver: Machine) -> bool:
        if self.timeline.now < max(sender.offline_until, receiver.offline_until):
            return False
        loss = self.loss(sender, receiver)
        return (sender, receiver) not in self.cuts and self.random.random() >= loss

    async def shake_hands(self, sock: Socket) -> None:
        """Do the caller's half of a TLS handshake. Any exception closes the socket."""
        answered = trio.Event()
        sock.on_ready = lambda: (answered.set(), self.clock.wake())
        try:
            sock.send(bytes(CLIENT_HELLO_BYTES))
            await answered.wait()
        except BaseException:
            sock.close()
            raise
        if not sock.take(SERVER_HELLO_BYTES):
            sock.close()
            raise ConnectionResetError("the connection was closed during the TLS handshake")


class Cubic:
    """A TCP congestion window that grows and shrinks by CUBIC (RFC 9438)."""

    def __init__(self) -> None:
        self.window = float(INITIAL_WINDOW)
        self._before_loss = 0.0
        """The window at the last loss; 0 if there was none, so that slow start continues."""
        self._threshold = float("inf")
        self._growing_s = 0.0
        """For how long since the last loss the window has limited the sender."""

    def grow(self, segments: int, round_trip_us: int) -> None:
        if self.window < self._threshold:
            self.window = min(self.window + segments, self._threshold)
            return
        self._growing_s += round_trip_us / SECOND * segments / self.window
        plateau_s = (self._before_loss * 0.3 / 0.4) ** (1 / 3)
        cubic = 0.4 * (self._growing_s - plateau_s) ** 3 + self._before_loss
        reno = self.window + 0.53 * segments / self.window
        self.window = max(reno, min(cubic, self.window + segments / 2))

    def shrink(self) -> None:
        self._before_loss = self.window
        self.window = self._threshold = max(2.0, 0.7 * self.window)
        self._growing_s = 0.0

    def restart(self) -> None:
        """Cut the window back to at most its initial size, as TCP does after an idle time."""
        self.window = min(self.window, INITIAL_WINDOW)


class Sender:
    """The sending half of a socket."""

    def __init__(self, network: TcpNetwork, sock: Socket, receiver: Machine) -> None:
        self._network = network
        self._timeline = network.timeline
        self._socket = sock
        self._way = (sock.machine, receiver)
        self._line = network.lines[sock.machine.site, receiver.site]
        self.unsent = bytearray()
        self._cubic = Cubic()
        self._flight: deque[tuple[int, int, int, bool]] = deque()
        """For each burst in flight: (time of acknowledgement, time sent, segments, has a loss)."""
        self._flying = 0
        self._limited_at = self._shrunk_at = self._last_arrival = 0
        self._stops_at: int | None = None
        """The time at which this sender stops because a cut drops its acknowledgements."""
        self._awaits_ack = self._is_finishing = False
        self._segments = self._bytes = self._lost = 0

    def finish(self) -> None:
        """Send FIN after the bytes that are still unsent."""
        self._is_finishing = True
        self.go_on()

    def go_on(self) -> None:
        """Send what the window allows, and wait for an acknowledgement if more is left."""
        if not self._may_send():
            return
        round_trip_us = self._network.round_trip_us(*self._way)
        self._take_acks(round_trip_us)
        while self.unsent and (room := int(self._cubic.window) - self._flying) > 0:
            self._send_burst(min(room, BURST_SEGMENTS) * SEGMENT_BYTES, round_trip_us)
        if self.unsent:
            self._limited_at = self._timeline.now
            if not self._awaits_ack:
                self._awaits_ack = True
                self._timeline.at(self._flight[0][0], self._acknowledged)
        elif self._is_finishing:
            self._is_finishing = False
            arrival = self._timeline.now + self._network.delay_us(*self._way)
            self._timeline.at(max(arrival, self._last_arrival), self._socket.other.fin_arrived)

    def _may_send(self) -> bool:
        network = self._network
        if len(self.unsent) >= SEGMENT_BYTES and self._way in network.small_mtus:
            return False
        if not network.cuts or network.connects(*self._way):
            return True
        now = self._timeline.now
        if self._stops_at is None:
            self._stops_at = now + network.round_trip_us(*self._way) + RETRANSMIT_US
        return self._way not in network.cuts and now < self._stops_at

    def _acknowledged(self) -> None:
        self._awaits_ack = False
        had_room = self._socket.has_room
        self.go_on()
        if self._socket.has_room and not had_room:
            self._socket.on_ready()

    def _take_acks(self, round_trip_us: int) -> None:
        now = self._timeline.now
        flight = self._flight
        while flight and flight[0][0] <= now:
            acknowledged_at, sent_at, segments, has_loss = flight.popleft()
            self._flying -= segments
            if sent_at < self._shrunk_at:
                continue  # the window changes once for the losses of one round trip
            if has_loss:
                self._cubic.shrink()
                self._shrunk_at = acknowledged_at
            elif self._limited_at >= sent_at:
                self._cubic.grow(segments, round_trip_us)
        if now - self._limited_at > 2 * (round_trip_us + RETRANSMIT_US):
            self._cubic.restart()

    def _send_burst(self, size: int, round_trip_us: int) -> None:
        now = self._timeline.now
        line = self._line
        data = bytes(self.unsent[:size])
        del self.unsent[:size]
        segments = -(-len(data) // SEGMENT_BYTES)
        overflows = line.free_at - now > QUEUE_US and segments > 1
        line.free_at = max(line.free_at, now) + int(len(data) * 8 / line.mbit)
        loss = self._network.loss(*self._way)
        has_loss = overflows or self._network.random.random() >= (1 - loss) ** segments
        self._flight.append((line.free_at + round_trip_us, now, segments, has_loss))
        self._flying += segments
        self._segments += segments
        self._bytes += len(data)
        arrival = line.free_at + self._network.delay_us(*self._way)
        arrival += self._offline_us(round_trip_us)
        if has_loss:
            arrival += self._stall_us(round_trip_us)
        self._last_arrival = max(self._last_arrival, arrival)
        self._timeline.at(self._last_arrival, self._socket.other.arrived, data)

    def _offline_us(self, round_trip_us: int) -> int:
        """Return the time until a retransmission finds both machines online."""
        sender, receiver = self._way
        online_at = max(sender.offline_until, receiver.offline_until)
        if self._last_arrival >= online_at:
            return 0  # the burst follows one that gets through
        waited_us = 0
        while self._timeline.now + waited_us < online_at:
            waited_us = 2 * waited_us + round_trip_us + RETRANSMIT_US
        return waited_us

    def _stall_us(self, round_trip_us: int) -> int:
        """Count a lost segment, and draw how much later its retransmission arrives."""
        self._network.counts["fault lost segment"] += 1
        self._lost += 1
        timeout_us = round_trip_us + RETRANSMIT_US
        stall_us = round_trip_us * 5 // 4 if self.unsent else timeout_us
        while self._network.random.random() < self._network.loss(*self._way):
            self._lost += 1
            stall_us += timeout_us
            timeout_us *= 2
        return stall_us

    def info(self) -> bytes:
        """Return Linux's `tcp_info`."""
        round_trip_us = self._network.round_trip_us(*self._way)
        segments = self._segments + self._lost
        again_bytes = self._lost * self._bytes // max(1, self._segments)
        self._take_acks(round_trip_us)
        return _TCP_INFO.pack(
            SEGMENT_BYTES,  # snd_mss
            self._flying,  # unacked
            round_trip_us + max(0, self._line.free_at - self._timeline.now),  # rtt
            int(self._cubic.window),  # snd_cwnd
            self._lost,  # total_retrans
            segments,  # segs_out
            len(self.unsent),  # notsent_bytes
            round_trip_us,  # min_rtt
            segments,  # data_segs_out
            self._bytes + again_bytes,  # bytes_sent
            again_bytes,  # bytes_retrans
        )


class Socket:
    """One end of a connection."""

    def __init__(self, network: TcpNetwork, machine: Machine, remote: Machine) -> None:
        self.machine = machine
        self.other: Socket
        self.options: dict[int, int] = {}
        self.on_ready: Callable[[], object] = lambda: None
        """Called when bytes or the end of the stream arrive, and when there is room again."""
        self.received = bytearray()
        self.has_ended = self.is_closed = False
        self.closes_in_order = False
        """Whether this end closes with a plain FIN, as a dead process's kernel does.

        With `release_on_crash`, a replica takes that as proof of the client's death.
        """
        self.has_ended_in_order = False
        self._network = network
        self._sender = Sender(network, self, remote)
        self._descriptor = next(network.descriptors)
        network.sockets[self._descriptor] = self

    # ------------------------------------------------------------------------ as `socket.socket`

    def fileno(self) -> int:
        return self._descriptor

    def setsockopt(self, level: int, option: int, value: int) -> None:
        if level == socket.IPPROTO_TCP:
            self.options[option] = value

    def getsockopt(self, _level: int, option: int, size: int) -> bytes:
        assert option == socket.TCP_INFO
        return self._sender.info()[:size]

    def send(self, data: bytes | memoryview) -> int:
        if self.has_ended:
            raise BrokenPipeError
        taken = 0
        while taken < len(data) and len(self._sender.unsent) < self._unsent_max:
            self.send_all(data[taken : taken + PORTION_BYTES])
            taken += PORTION_BYTES
        if not taken:
            raise BlockingIOError
        return min(taken, len(data))

    def recv(self, size: int) -> bytes:
        if not self.is_readable:
            raise BlockingIOError
        return self.take(size)

    def recv_into(self, buffer: bytearray, size: int) -> int:
        data = self.recv(size)
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self.on_ready = lambda: None
            del self._network.sockets[self._descriptor]
            self._sender.finish()
            self._network.clock.wake()  # a task may wait for the end of a link

    # ------------------------------------------------------------------------ for the simulation

    @property
    def line(self) -> Line:
        return self._sender._line

    @property
    def _unsent_max(self) -> int:
        return self.options.get(TCP_NOTSENT_LOWAT, SEND_BUFFER_BYTES)

    @property
    def has_room(self) -> bool:
        """Whether epoll would report the socket as writable."""
        return self.has_ended or 2 * len(self._sender.unsent) < self._unsent_max

    @property
    def is_readable(self) -> bool:
        return self.has_ended or bool(self.received)

    def send_all(self, data: bytes | memoryview) -> None:
        """Send without regard to the size of the send buffer."""
        self._sender.unsent += data
        self._sender.go_on()

    def take(self, size: int | None = None) -> bytes:
        """Remove and return the bytes that have arrived."""
        data = bytes(self.received[:size])
        del self.received[:size]
        return data

    def arrived(self, data: bytes) -> None:
        if not (self.is_closed or self.has_ended):
            self.received += data
            self.machine.on_arrival(self.other.machine)
            self.on_ready()

    def fin_arrived(self) -> None:
        self.has_ended_in_order = self.other.closes_in_order and not self.has_ended
        self.end()

    def end(self) -> None:
        """End the stream: the other side has closed it, or the kernel has given up."""
        self.has_ended = True
        self._sender.unsent.clear()
        self.on_ready()
