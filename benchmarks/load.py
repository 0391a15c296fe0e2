"""A load generator: closed loops over many connections in one thread, which check their replies.

`workloads` provides the requests already encoded. For each connection that is ready, the loop reads
and checks the replies. Unless the clients pause between requests, it then sends as many new
requests as were answered, in a single call. That is cheap enough to drive servers on two cores from
plain Python. The `loader us` column of the `ensemble` benchmark shows the generator's own processor
time for each operation.
"""

import contextlib
import gc
import random
import select
import socket
import ssl
import struct
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from heapq import heappop, heappush
from typing import Protocol

import attrs

from benchmarks.login import BenchmarkLogin
from benchmarks.workloads import EncodedRequests, text
from coord.base.wire.connection import SHARED_RECORDS

RECEIVE_BYTES = 1 << 15
"""The size of a read. It exceeds a TLS record, because epoll misses data in the TLS buffer."""
REPLY_BYTES_MAX = 1 << 12
SECONDS_WITHOUT_REPLY_MAX = 30.0
SESSION_TIMEOUT_MS = 30_000
SYNC = 9
CLOSE_SESSION = -11
AUTH = 100
AUTH_XID = -4
CLIENTS = {
    "coord": "coord's client, which accepts replies that share a TLS record",
    "kazoo": "kazoo, to which coord sends each reply in its own TLS record",
}
"""The clients whose handshake the generator can imitate. They differ only over TLS."""
HEADER = struct.Struct(">iiqi")


class WrongReply(Exception):  # noqa: N818 - it names what was found
    """A reply is missing, out of order, an error, or has unexpected content."""


@attrs.frozen
class Measurement:
    """The raw results of measuring one load once."""

    operations: int
    """The number of replies that arrived within the measured time."""
    seconds: float
    """The length of the measured period, without the warm-up."""
    latencies: Sequence[tuple[int, int]]
    """Pairs of (latency in nanoseconds, number of replies with that latency), ascending."""
    loader_seconds: float
    """This process's own processor time within the measured time."""

    def latency_ms(self, percent: float) -> float:
        """Return the given percentile of the latencies, in milliseconds."""
        rank = percent / 100 * sum(count for _, count in self.latencies)
        for nanoseconds, count in self.latencies:
            rank -= count
            if rank <= 0:
                return nanoseconds / 1e6
        return float("nan")


class LoadSource(Protocol):
    """A connection that `Load` drives."""

    socket: socket.socket
    in_flight: int
    done: int

    def send(self) -> None:
        """Send the next request."""

    def turn(self, latencies: list[tuple[int, int]], *, sending: bool) -> None:
        """Read the replies that have arrived. If `sending`, send one new request for each."""


def open_socket(address: tuple[str, int]) -> socket.socket:
    """Connect to a server."""
    opened = socket.create_connection(address, timeout=SECONDS_WITHOUT_REPLY_MAX)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Let the kernel enforce the timeout. With its own timeout, Python polls before each call.
    opened.settimeout(None)
    limit = struct.pack("@ll", int(SECONDS_WITHOUT_REPLY_MAX), 0)
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, limit)
    return opened


def receive_available(sock: socket.socket) -> bytes:
    """Wait for data, and return what has arrived; b"" if the server has closed the connection.

    A TLS socket returns one record per call, and each reply may have its own record. Taking only
    the first would make a pipeline send its next requests one by one.
    """
    data = sock.recv(RECEIVE_BYTES)
    if not isinstance(sock, ssl.SSLSocket):
        return data
    records = [data]
    sock.settimeout(0)
    with contextlib.suppress(ssl.SSLWantReadError):
        while record := sock.recv(RECEIVE_BYTES):
            records.append(record)
    sock.settimeout(SECONDS_WITHOUT_REPLY_MAX)
    return b"".join(records)


class LoadSession:
    """A blocking connection with an open session, over which the load generator sends requests."""

    def __init__(
        self, address: tuple[str, int], login: BenchmarkLogin | None = None, client: str = "coord"
    ) -> None:
        """Open a session. `client` names the library to imitate over TLS: "coord" or "kazoo"."""
        self.socket = open_socket(address)
        if login:
            # A TLS socket retries forever when the kernel's receive timeout fires. Use Python's
            # timeout instead.
            self.socket.settimeout(SECONDS_WITHOUT_REPLY_MAX)
            self.socket = login.tls.wrap_socket(self.socket, server_hostname=address[0])
        greeting = struct.pack(">iqiqi16s?", 0, 0, SESSION_TIMEOUT_MS, 0, 16, b"", 0)
        if login and client == "coord":
            greeting += SHARED_RECORDS
        self.socket.sendall(struct.pack(">i", len(greeting)) + greeting)
        response = self.receive_frame()
        if struct.unpack_from(">i", response, 4)[0] <= 0:
            raise ConnectionError(f"{address} opened no session")
        if login:
            body = bytes(4) + text(b"digest") + text(login.credential.encode())
            self.call(AUTH, body, xid=AUTH_XID)
        # Sync, so that the first read sees what the setup wrote through another replica.
        self.call(SYNC, b"\0\0\0\1/")

    def receive_frame(self) -> bytes:
        """Receive one frame, without its length prefix. No other request may be in flight."""
        data = b""
        while len(data) < 4 or len(data) < 4 + struct.unpack_from(">i", data)[0]:
            try:
                piece = self.socket.recv(4096)
            except BlockingIOError, TimeoutError:
                raise WrongReply(
                    f"no reply within {SECONDS_WITHOUT_REPLY_MAX:.0f} s. ZooKeeper 3.6.0 to 3.8.0"
                    " forget one now and then (ZOOKEEPER-4537): run it again"
                ) from None
            if not piece:
                raise ConnectionError("the server closed the connection")
            data += piece
        return data[4:]

    def call(self, code: int, body: bytes, *, xid: int = 1) -> None:
        """Send one request and wait for its reply. Raise `WrongReply` if that is an error."""
        self.socket.sendall(struct.pack(">iii", 8 + len(body), xid, code) + body)
        answered, _zxid, error = struct.unpack_from(">iqi", self.receive_frame())
        if (answered, error) != (xid, 0):
            raise WrongReply(f"xid {answered}, error {error} instead of xid {xid}, error 0")


def close(connections: Sequence[LoadSession]) -> None:
    """End the sessions, all at once, and wait until the servers have closed the connections."""
    request = struct.pack(">iii", 8, 1, CLOSE_SESSION)
    for connection in connections:
        connection.socket.sendall(request)
    for connection in connections:
        with contextlib.suppress(ConnectionError):
            while connection.socket.recv(REPLY_BYTES_MAX):
                pass
        connection.socket.close()


class Pipeline:
    """Keeps up to `depth` requests in flight on one connection. Sending starts on construction."""

    def __init__(
        self, connection: LoadSession, batches: Iterator[EncodedRequests], depth: int
    ) -> None:
        self.socket = connection.socket
        self.in_flight = 0
        self.done = 0
        self._batches = batches
        self._sending = next(batches)
        self._sent = 0
        self._answering: deque[EncodedRequests] = deque([self._sending])
        self._answered = 0
        self._rest = b""
        self._departures: deque[tuple[int, int]] = deque()
        self._known = KnownReplies(self._sending) if self._sending.constant else None
        self.send(depth)

    def send(self, count: int = 1) -> None:
        """Send the next `count` requests, or fewer if the batches run out."""
        pieces = []
        left = count
        while left and self._has_more():
            batch = self._sending
            last = min(self._sent + left, len(batch.wants))
            pieces.append(batch.frames[batch.offsets[self._sent] : batch.offsets[last]])
            left -= last - self._sent
            self._sent = last
        if pieces:
            self._departures.append((time.perf_counter_ns(), count - left))
            self.in_flight += count - left
            self.socket.sendall(pieces[0] if len(pieces) == 1 else b"".join(pieces))

    def turn(self, latencies: list[tuple[int, int]], *, sending: bool) -> None:
        """Read the replies that have arrived. If `sending`, send one new request for each."""
        count = self.receive(latencies)
        if sending and count:
            self.send(count)

    def _has_more(self) -> bool:
        """Return whether a request is left to send, advancing to the next batch if needed."""
        if self._sent < len(self._sending.wants):
            return True
        if not self._sending.constant:
            following = next(self._batches, None)
            if following is None:
                return False
            self._sending = following
            self._answering.append(following)
        self._sent = 0
        return True

    def receive(self, latencies: list[tuple[int, int]]) -> int:
        """Read and check the replies that have arrived, record their latencies, and count them."""
        data = receive_available(self.socket)
        now = time.perf_counter_ns()
        if not data:
            raise ConnectionError("the server closed the connection")
        if self._rest:
            data = self._rest + data
        count = 0
        if self._known is not None:
            count = self._known.recognise(data, self._answered)
            self._answered = (self._answered + count) % len(self._sending.wants)
            data = data[count * self._known.size :]
        count += self._check(data)
        self.in_flight -= count
        self.done += count
        self._note(latencies, now, count)
        return count

    def _note(self, latencies: list[tuple[int, int]], now: int, count: int) -> None:
        while count:
            departure, number = self._departures[0]
            if number > count:
                self._departures[0] = (departure, number - count)
                number = count
            else:
                self._departures.popleft()
            latencies.append((now - departure, number))
            count -= number

    def _check(self, data: bytes) -> int:
        """Check each complete reply in `data`, keep the incomplete rest, and return the count."""
        offset = 0
        total = len(data)
        first = self._answered
        wants = self._answering[0].wants
        answered = first
        count = 0
        while offset + 20 <= total:
            length, xid, _zxid, error = HEADER.unpack_from(data, offset)
            if offset + 4 + length > total:
                break
            if answered == len(wants):
                wants = self._next_wants()
                answered = 0
            want, start, end, piece = wants[answered]
            answered += 1
            if (
                xid != answered
                or error
                or length != want
                or data[offset + start : offset + end] != piece
            ):
                raise WrongReply(
                    f"xid {xid}, error {error}, {length} bytes instead of xid {answered}, "
                    f"{want} bytes with {piece!r}: {data[offset : offset + 4 + length]!r}"
                )
            offset += 4 + length
            count += 1
        self._rest = data[offset:]
        self._answered = answered
        if self._known is not None and offset:
            self._known.learn(data[:offset], first)
        return count

    def _next_wants(self) -> Sequence[tuple[int, int, int, bytes]]:
        if not self._answering[0].constant:
            self._answering.popleft()
        return self._answering[0].wants


class Synchronous:
    """Keeps one request in flight, like a `Pipeline` of depth 1 but with less CPU time."""

    def __init__(self, connection: LoadSession, batches: Iterator[EncodedRequests]) -> None:
        self.socket = connection.socket
        self.in_flight = 0
        self.done = 0
        self._batches = batches
        self._batch = next(batches)
        self._place = 0
        self._departure = 0
        self.send()

    def send(self) -> None:
        """Send the next request."""
        place = self._place
        if place == len(self._batch.wants):
            if not self._batch.constant:
                self._batch = next(self._batches)
            place = self._place = 0
        offsets = self._batch.offsets
        self.in_flight = 1
        self._departure = time.perf_counter_ns()
        self.socket.sendall(self._batch.frames[offsets[place] : offsets[place + 1]])

    def turn(self, latencies: list[tuple[int, int]], *, sending: bool) -> None:
        """Receive and check the reply. If `sending`, send the next request."""
        data = self.socket.recv(REPLY_BYTES_MAX)
        latencies.append((time.perf_counter_ns() - self._departure, 1))
        want, start, end, piece = self._batch.wants[self._place]
        self._place += 1
        while len(data) < 20 or len(data) < 4 + HEADER.unpack_from(data)[0]:
            # Rare: the server has sent the length prefix separately from the rest.
            piece_after = self.socket.recv(REPLY_BYTES_MAX)
            if not piece_after:
                raise ConnectionError("the server closed the connection")
            data += piece_after
        length, xid, _zxid, error = HEADER.unpack_from(data)
        if (
            xid != self._place
            or error
            or length != want
            or len(data) != want + 4
            or data[start:end] != piece
        ):
            raise WrongReply(f"instead of xid {self._place}, {want} bytes, {piece!r}: {data!r}")
        self.done += 1
        self.in_flight = 0
        if sending:
            self.send()


def pipeline(
    connection: LoadSession, batches: Iterator[EncodedRequests], depth: int
) -> Pipeline | Synchronous:
    """Start sending endless batches of requests on a connection, with `depth` in flight."""
    return Synchronous(connection, batches) if depth == 1 else Pipeline(connection, batches, depth)


class KnownReplies:
    """Caches the checked replies to a repeated batch of reads, to compare many replies at once.

    Between repetitions, only the zxid in the replies may change. After such a change, `Pipeline`
    checks the replies one by one, and they are cached again.
    """

    def __init__(self, batch: EncodedRequests) -> None:
        self.size = 4 + batch.wants[0][0]
        self._number = len(batch.wants)
        self._replies = bytearray(self._number * self.size)
        self._learned = 0

    def learn(self, replies: bytes, first: int) -> None:
        """Cache replies that were found correct, so that their repetitions need only be compared.

        `first` is the index of the first reply's request in the repeated batch of reads.
        """
        place = first % self._number * self.size
        room = len(self._replies) - place
        self._replies[place : place + len(replies[:room])] = replies[:room]
        self._replies[: len(replies[room:])] = replies[room:]
        self._learned += len(replies) // self.size

    def recognise(self, data: bytes, first: int) -> int:
        """Return how many replies at the start of `data` match the cache, and need no other check.

        Runs of replies are compared at once: one mismatch rejects its whole run, and invalidates
        the cache. Until the cache is full again, this returns 0.
        """
        if self._learned < self._number:
            return 0
        place = first % self._number
        count = 0
        whole = len(data) // self.size
        while count < whole:
            number = min(whole - count, self._number - place)
            part = data[count * self.size : (count + number) * self.size]
            if not self._replies.startswith(part, place * self.size):
                self._learned = 0
                break
            count += number
            place = 0
        return count


class Load:
    """Drives several connections from one epoll loop, and measures their replies.

    With `mean_pause_s`, each synchronous connection waits for a random time before its next
    request, so that the requests do not all arrive together.
    """

    def __init__(self, pipelines: Sequence[LoadSource], mean_pause_s: float = 0.0) -> None:
        self._pipelines = {pipeline.socket.fileno(): pipeline for pipeline in pipelines}
        self._mean_pause_s = mean_pause_s
        self._random = random.Random(1)
        self._pausing: list[tuple[float, int]] = []
        """A heap of (end of the pause, file descriptor) for the connections that are pausing."""
        self._latencies: list[tuple[int, int]] = []
        self._epoll = select.epoll()  # type: ignore[attr-defined,unused-ignore]
        for descriptor in self._pipelines:
            self._epoll.register(descriptor, select.EPOLLIN)  # type: ignore[attr-defined,unused-ignore]

    def run(
        self,
        *,
        warm_up: float,
        seconds: float,
        at_start: Callable[[], None],
        at_end: Callable[[], None],
    ) -> Measurement:
        """Warm up, measure for `seconds`, then stop sending and wait for the remaining replies."""
        gc.collect()
        gc.disable()
        try:
            self._turn_until(time.perf_counter() + warm_up)
            self._latencies.clear()
            done = self._done
            began = time.perf_counter()
            used = time.process_time()
            at_start()
            # Wait for at least one reply, even if the machine stalls.
            self._turn_until(began + seconds, done + 1)
            at_end()
            result = Measurement(
                operations=self._done - done,
                seconds=time.perf_counter() - began,
                latencies=sorted(self._latencies),
                loader_seconds=time.process_time() - used,
            )
            while any(pipeline.in_flight for pipeline in self._pipelines.values()):
                self._turn(sending=False)
            return result
        finally:
            gc.enable()

    def run_out(self) -> None:
        """Send all remaining requests of finite loads, and wait for the last reply."""
        while any(pipeline.in_flight for pipeline in self._pipelines.values()):
            self._turn(sending=True)

    @property
    def _done(self) -> int:
        return sum(pipeline.done for pipeline in self._pipelines.values())

    def _turn_until(self, deadline: float, done: int = 0) -> None:
        while time.perf_counter() < deadline or self._done < done:
            self._turn(sending=True)

    def _turn(self, *, sending: bool) -> None:
        """Read the replies that have arrived on any connection, and send the requests due."""
        pausing = self._pausing if sending else []
        wait_s = pausing[0][0] - time.perf_counter() if pausing else SECONDS_WITHOUT_REPLY_MAX
        ready = self._epoll.poll(max(0.0, wait_s))
        if not (ready or pausing):
            raise WrongReply(f"no reply within {SECONDS_WITHOUT_REPLY_MAX} s")
        at_once = sending and not self._mean_pause_s
        for descriptor, _ in ready:
            source = self._pipelines[descriptor]
            done = source.done
            source.turn(self._latencies, sending=at_once)
            if self._mean_pause_s and source.done > done:  # a gRPC ping is no reply
                until = time.perf_counter() + self._random.expovariate(1 / self._mean_pause_s)
                heappush(self._pausing, (until, descriptor))
        while pausing and pausing[0][0] <= time.perf_counter():
            self._pipelines[heappop(pausing)[1]].send()
