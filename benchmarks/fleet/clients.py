"""Clients that connect, ping and reconnect as Java's client does, thousands in one thread.

The clients share the processors with the servers, so they do little else: they use non-blocking
sockets directly, and verify no certificate. Every TLS handshake is a full one.
"""

import heapq
import random
import select
import socket
import ssl
import struct
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

import attrs

from benchmarks.workloads import frame
from tests.support import frames as f

SESSION_S = 10
PING_S = SESSION_S / 3
SILENCE_S = SESSION_S * 2 / 3
"""The read timeout: a client disconnects if its server sends nothing for this long."""
CONNECTS_PER_ITERATION = 30
"""The most connections opened per iteration of the event loop.

With more, this process would delay its own pings, and the benchmark would blame the server.
"""
CURVE = "prime256v1"
"""The clients' curve for TLS. Java offers it and X25519; OpenSSL's choice depends on the host."""
RECORD_BYTES = 16384
"""The most that a TLS record holds, so a read of this size leaves nothing inside OpenSSL."""
IP_BIND_ADDRESS_NO_PORT = 24
REPLY_HEADER = struct.Struct(">iqi")
READ_XID = 1
WATCH_XID = 2
PING = frame(f.PING_XID, f.PING, b"")


@attrs.frozen
class Team:
    """The settings that a group of clients shares.

    `login` is `name:password`. `path` is the znode that the clients watch, read or write.
    """

    addresses: list[tuple[str, int]]
    login: str
    path: str


@attrs.define
class Tally:
    """Counters that all simulated clients of one event loop share."""

    connected: int = 0
    """The number of clients that are logged in and hold their watch now."""
    reconnects: int = 0
    expired: int = 0
    reads: int = 0


class ClientLoop:
    """An event loop that calls the simulated clients when a socket is ready or a timer is due."""

    def __init__(self, team: Team) -> None:
        self.team = team
        self.tally = Tally()
        self.random = random.Random(0)
        self.poller = select.epoll()
        self.handlers: dict[int, Callable[[], None]] = {}
        self.clients: list[JavaLikeClient] = []
        self.timers: list[tuple[float, int]] = []
        self.connects: deque[Callable[[], None]] = deque()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.set_ecdh_curve(CURVE)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE

    def run_once(self, wait_s: float) -> None:
        """Handle sockets before timers, so that a reply that has arrived causes no timeout."""
        now = time.monotonic()
        is_due = self.connects or (self.timers and self.timers[0][0] <= now)
        for descriptor, _ in self.poller.poll(0 if is_due else wait_s, len(self.handlers)):
            if handler := self.handlers.get(descriptor):
                handler()
        while self.timers and self.timers[0][0] <= now:
            due_at, number = heapq.heappop(self.timers)
            if self.clients[number].due_at == due_at:
                self.clients[number].on_timer(now)
        for _ in range(min(len(self.connects), CONNECTS_PER_ITERATION)):
            self.connects.popleft()()


class JavaLikeClient:
    """A simulated Java client: it logs in, holds a watch, and reconnects to the next server."""

    def __init__(self, loop: ClientLoop, host: str) -> None:
        self.is_connected = False
        self.admitted_at: float | None = None
        self.due_at = 0.0
        self._loop = loop
        self._host = host
        self._number = len(loop.clients)
        self._servers = loop.random.sample(loop.team.addresses, len(loop.team.addresses))
        self._attempts = 0
        self._socket: socket.socket | None = None
        self._descriptor = -1
        self._step: Callable[[ssl.SSLSocket], None] = self._shake_hands
        self._received = b""
        self._is_greeted = False
        self._heard_at = self._sent_at = 0.0
        self._forget_session()
        loop.clients.append(self)
        self._wake_at(time.monotonic())

    def send(self, request: bytes) -> None:
        assert self._socket is not None
        self._sent_at = time.monotonic()
        try:
            self._socket.send(request)
        except OSError:
            self.reconnect()

    def reconnect(self) -> None:
        """Disconnect, and try the next server after a random pause of up to 1 s.

        The attempt that completes a round over all servers waits 1 s more.
        """
        if self._socket is not None:
            del self._loop.handlers[self._descriptor]
            self._socket.close()
            self._socket = None
        self._loop.tally.connected -= self.is_connected
        self.is_connected = self._is_greeted = False
        self._received = b""
        self._attempts += 1
        pause_s = self._loop.random.random()
        if self._attempts % len(self._servers) == 0:
            pause_s += 1
        self._wake_at(time.monotonic() + pause_s)

    def on_timer(self, now: float) -> None:
        if self._socket is None:
            self._loop.connects.append(self._connect)
        elif not self._is_greeted or now >= self._heard_at + SILENCE_S:
            self.reconnect()
        elif now >= self._sent_at + PING_S:
            self._wake_at(min(time.monotonic() + PING_S, self._heard_at + SILENCE_S))
            self._ping()
        else:
            self._wake_at(min(self._sent_at + PING_S, self._heard_at + SILENCE_S))

    def _ping(self) -> None:
        self.send(PING)

    def _wake_at(self, due_at: float) -> None:
        self.due_at = due_at
        heapq.heappush(self._loop.timers, (due_at, self._number))

    def _forget_session(self) -> None:
        self._credentials = f.int64(0) + f.buffer(bytes(16))
        self._zxid = 0
        self._has_watch = False

    def _connect(self) -> None:
        self._servers.append(self._servers.pop(0))
        plain = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
        plain.bind((self._host, 0))
        plain.connect_ex(self._servers[0])
        self._socket = plain
        self._step = self._shake_hands
        self._descriptor = plain.fileno()
        self._loop.handlers[self._descriptor] = self._on_ready
        self._loop.poller.register(plain, select.EPOLLOUT)
        self._wake_at(time.monotonic() + SESSION_S / len(self._servers))

    def _on_ready(self) -> None:
        assert self._socket is not None
        try:
            if not isinstance(self._socket, ssl.SSLSocket):
                self._socket.getpeername()  # raises if the connection was refused
                self._loop.poller.modify(self._socket, select.EPOLLIN)
                wrap = self._loop.tls.wrap_socket
                self._socket = wrap(self._socket, do_handshake_on_connect=False)
            self._step(self._socket)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            pass
        except OSError:
            self.reconnect()

    def _shake_hands(self, stream: ssl.SSLSocket) -> None:
        stream.do_handshake()
        self._step = self._receive
        greeting = struct.pack(">iqi", 0, self._zxid, SESSION_S * 1000) + self._credentials
        self.send(f.buffer(greeting + b"\0"))

    def _read(self, stream: ssl.SSLSocket) -> bytes:
        piece = stream.read(RECORD_BYTES)
        if not piece:
            raise ConnectionError("the server closed the connection")
        self._heard_at = time.monotonic()
        return piece

    def _receive(self, stream: ssl.SSLSocket) -> None:
        """Handle one TLS record, and keep reading as long as the records contain read replies."""
        reads_before = -1
        while self._socket is stream and self._loop.tally.reads > reads_before:
            reads_before = self._loop.tally.reads
            self._receive_record(stream)

    def _receive_record(self, stream: ssl.SSLSocket) -> None:
        self._received += self._read(stream)
        while len(self._received) >= (end := 4 + int.from_bytes(self._received[:4])):
            body = self._received[4:end]
            self._received = self._received[end:]
            if self._is_greeted:
                self._on_reply(*REPLY_HEADER.unpack_from(body))
            else:
                self._on_greeting(body)

    def _on_greeting(self, body: bytes) -> None:
        timeout_ms = int.from_bytes(body[4:8], signed=True)
        if timeout_ms <= 0:
            self._loop.tally.expired += 1
            self._forget_session()
            self.reconnect()
            return
        assert timeout_ms == SESSION_S * 1000, f"the server gave a session of {timeout_ms} ms"
        self._credentials = body[8:36]
        self._is_greeted = True
        self._attempts = 0
        if self.due_at > self._sent_at + PING_S:  # with few servers, an attempt may take that long
            self._wake_at(self._sent_at + PING_S)
        login = f.int32(0) + f.text("digest") + f.text(self._loop.team.login)
        self.send(frame(f.AUTH_XID, f.AUTH, login) + self._watch_request())

    def _watch_request(self) -> bytes:
        path = f.text(self._loop.team.path)
        if not self._has_watch:
            return frame(WATCH_XID, f.GET_DATA, path + b"\1")
        watches = f.int64(self._zxid) + f.vector([path]) + f.vector([]) + f.vector([])
        return frame(f.SET_WATCHES_XID, f.SET_WATCHES, watches)

    def _on_reply(self, xid: int, zxid: int, error: int) -> None:
        if error:
            self.reconnect()
            return
        if xid > 0:
            self._zxid = zxid
        if xid == READ_XID:
            self._loop.tally.reads += 1
        elif xid in (WATCH_XID, f.SET_WATCHES_XID):
            self._has_watch = True
            self._on_connected()

    def _on_connected(self) -> None:
        self.is_connected = True
        self._loop.tally.connected += 1
        if self.admitted_at is None:
            self.admitted_at = time.monotonic()
        else:
            self._loop.tally.reconnects += 1


class RunawayWriter(JavaLikeClient):
    """A client that, after `start`, writes as fast as its socket allows and ignores replies."""

    def __init__(self, loop: ClientLoop, host: str) -> None:
        super().__init__(loop, host)
        write = frame(1, f.SET_DATA, f.text(loop.team.path) + f.buffer(b"state") + f.int32(-1))
        self._writes = write * (RECORD_BYTES // len(write))
        self._is_started = False

    def start(self) -> None:
        self._is_started = True
        if self._socket is not None and self.is_connected:
            self._step = self._write
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * RECORD_BYTES)
            self._loop.poller.modify(self._socket, select.EPOLLIN | select.EPOLLOUT)

    def _watch_request(self) -> bytes:
        """Set no watch, so that the writer keeps its session when it loses its grant.

        The `flood` event runs `coord user revoke`, to see whether that stops a connected writer. A
        replica would simply disconnect a client whose watch has lost its grant.
        """
        return b""

    def _ping(self) -> None:
        if not self._is_started:  # later its writes keep the session alive
            super()._ping()

    def _on_reply(self, xid: int, zxid: int, error: int) -> None:
        super()._on_reply(xid, zxid, error)
        if xid == f.AUTH_XID and not error:
            self._on_connected()
            if self._is_started:
                self.start()

    def _write(self, stream: ssl.SSLSocket) -> None:
        with suppress(ssl.SSLWantWriteError):
            stream.write(self._writes)
        self._read(stream)
