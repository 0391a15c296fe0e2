"""All sockets of a replica behind one epoll, so that one wake-up serves all that is ready.

A Trio task for each connection costs about four times the CPU of this for small requests. This is
synchronous: the replica's task waits until the epoll is readable, then lets the poller serve.
On systems without epoll `readiness` has something in its stead.
"""

import socket
from collections.abc import Awaitable
from typing import Final, Protocol

from coord.tasks.readiness import READ, open_readiness, until_ready
from coord.tasks.tls import Stream, TlsSocket

EVENTS_MAX: Final = 512
"""Handled in one poll; the rest is ready again in the next."""


class Handler(Protocol):
    """Something with a file descriptor in the poller."""

    def ready(self, events: int) -> None:
        """The descriptor is ready: a set of the bits of `readiness`."""

    def flush(self) -> None:
        """Send what has been put out since the last flush."""

    def close(self) -> None:
        """Let go of the descriptor, at the next flush at the latest."""


class Poller:
    """One epoll and the handlers behind its descriptors."""

    def __init__(self) -> None:
        self._readiness = open_readiness()
        self._handlers: dict[int, Handler] = {}
        self._dirty: list[Handler] = []
        self.share_bytes = RECEIVE_BYTES
        """What each client that is ready now may be read for: a round takes no longer for many."""

    def fileno(self) -> int:
        """Descriptor that is readable when any handler is ready; -1: the system has none."""
        return self._readiness.fileno()

    def until_ready(self) -> Awaitable[None]:
        """Let other tasks run until a handler is ready."""
        return until_ready(self._readiness)

    def add(self, descriptor: int, handler: Handler, events: int = READ) -> None:
        """Watch a descriptor."""
        self._readiness.register(descriptor, events)
        self._handlers[descriptor] = handler

    def change(self, descriptor: int, events: int) -> None:
        """Wait for something else from now on."""
        self._readiness.modify(descriptor, events)

    def remove(self, descriptor: int) -> None:
        """Forget a descriptor; call it before closing."""
        if self._handlers.pop(descriptor, None) is not None:
            self._readiness.unregister(descriptor)

    def mark(self, handler: Handler) -> None:
        """The handler has output; `flush_all` will call it once for each mark."""
        self._dirty.append(handler)

    def wait(self, seconds: float) -> list[tuple[int, int]]:
        """Wait in the kernel until something is ready; return it for `serve`."""
        return self._readiness.poll(seconds, EVENTS_MAX)

    def serve(self, ready: list[tuple[int, int]]) -> None:
        """Let the handlers of what is ready do their part."""
        handlers = self._handlers
        if ready:
            self.share_bytes = RECEIVE_BYTES // len(ready)
        for descriptor, events in ready:
            handler = handlers.get(descriptor)
            if handler is not None:
                handler.ready(events)

    def flush_all(self) -> None:
        """Send everything that was put out."""
        while self._dirty:
            dirty, self._dirty = self._dirty, []
            for handler in dirty:
                handler.flush()

    def close_sockets(self, kept: tuple[Handler, ...]) -> None:
        """Close every descriptor but those of some handlers."""
        for handler in list(self._handlers.values()):
            if handler not in kept:
                handler.close()
        self.flush_all()

    def close(self) -> None:
        """Give the epoll back; no handler is left."""
        self._readiness.close()


SHORT_BYTES: Final = 479
"""Asked of a socket first: a request or a few, and no more than Python has small blocks for."""
RECEIVE_BYTES: Final = 256 << 10
"""Asked of it then: whole pipelines of requests, small against any budget."""
SEND_BYTES: Final = 64 << 10
"""Parts are joined until they are as long: to copy them costs less than to send them apart."""
LENGTH_BYTES: Final = 4
"""Each frame begins with its length."""

_buffer: Final = bytearray(RECEIVE_BYTES)
_view: Final = memoryview(_buffer)


def receive(sock: Stream, size: int = RECEIVE_BYTES) -> bytes | None:
    """What has come; b"" at the end of the stream, or when it is broken; None: nothing yet.

    For much at once `socket.recv` maps fresh memory in each call: that is copied out of one buffer.
    It reads about `size` bytes at most; over TLS, all that one portion of records holds.
    """
    begun = b""
    try:
        if isinstance(sock, socket.socket):
            begun = sock.recv(SHORT_BYTES)
            if len(begun) < SHORT_BYTES:
                return begun
            size = sock.recv_into(_buffer, min(size, RECEIVE_BYTES))
        else:
            size = sock.recv_into(_buffer)
    except BlockingIOError:
        return begun or None
    except OSError:
        return begun  # if that is something, the next call tells the rest
    return begun + _view[:size]


class SendBuffer:
    """What a socket has not taken yet."""

    __slots__ = ("_offset", "_parts", "_socket", "unsent_bytes")

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._parts: list[bytes] = []
        self._offset = 0
        """How much of the first part is gone."""
        self.unsent_bytes = 0

    @property
    def part_count(self) -> int:
        """In how many objects the unsent bytes are."""
        return len(self._parts)

    def put(self, data: bytes) -> None:
        """Add bytes at the end."""
        self._parts.append(data)
        self.unsent_bytes += len(data)

    def send_all(self, parts: list[bytes], unsent_bytes: int) -> bool:
        """Add bytes at the end and `send`; with them, so many are unsent."""
        self.unsent_bytes = unsent_bytes
        self._parts += parts
        return self.send()

    def send(self) -> bool:
        """Give the socket what it takes; whether everything is gone. Raises OSError."""
        while self._parts:
            data = self._next_part()
            offset = self._offset
            try:
                sent = self._socket.send(memoryview(data)[offset:] if offset else data)
            except BlockingIOError:
                return False
            self.unsent_bytes -= sent
            if offset + sent < len(data):
                self._offset = offset + sent
                return False
            self._offset = 0
            del self._parts[0]
        return True

    def _next_part(self) -> bytes:
        """Return the first part, after what follows was joined to it if it is short."""
        parts = self._parts
        if self._offset:
            return parts[0]
        taken, size = 1, len(parts[0])
        while taken < len(parts) and size < SEND_BYTES:
            size += len(parts[taken])
            taken += 1
        if taken > 1:
            parts[:taken] = [b"".join(parts[:taken])]
        return parts[0]

    def drop(self) -> None:
        """Forget it all: the socket is closed."""
        self._parts.clear()
        self.unsent_bytes = 0


class TlsSendBuffer(SendBuffer):
    """What is to be sent over TLS.

    One portion is encrypted at a time, when the one before is with the kernel: the rest stays
    countable in `unsent_bytes`, and the buffers of TLS, which never shrink, stay small.

    Each frame has records of its own. kazoo reads one frame, then waits for the socket, which knows
    nothing of what else the same record held: a second reply would lie there until the next ping.
    """

    __slots__ = ("_encrypted_bytes", "_frame_rest", "_tls")

    def __init__(self, tls: TlsSocket) -> None:
        super().__init__(tls.socket)
        self._tls = tls
        self._encrypted_bytes = 0
        """Of `unsent_bytes`, those that are encrypted, but not with the kernel yet."""
        self._frame_rest = 0
        """Bytes of a frame that was begun, and are not encrypted."""

    def send(self) -> bool:
        """Give the socket what it takes; whether everything is gone. Raises OSError."""
        while self._tls.push():
            self.unsent_bytes -= self._encrypted_bytes
            self._encrypted_bytes = 0
            if not self._parts:
                return True
            data, offset = self._next_part(), self._offset
            end = min(offset + SEND_BYTES, len(data))
            self._encrypt(data, offset, end)
            self._encrypted_bytes = end - offset
            if end < len(data):
                self._offset = end
            else:
                self._offset = 0
                del self._parts[0]
        return False

    def _encrypt(self, data: bytes, begin: int, end: int) -> None:
        view = memoryview(data)
        while begin < end:
            if not self._frame_rest:
                length = view[begin : begin + LENGTH_BYTES]
                self._frame_rest = LENGTH_BYTES + int.from_bytes(length)
            size = min(self._frame_rest, end - begin)
            self._tls.encrypt(view[begin : begin + size])
            self._frame_rest -= size
            begin += size


def send_buffer_of(stream: Stream) -> SendBuffer:
    """Return what sends over a connected stream."""
    return TlsSendBuffer(stream) if isinstance(stream, TlsSocket) else SendBuffer(stream)
