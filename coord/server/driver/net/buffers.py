"""Reads from a socket, and keeps the output that a socket has not taken yet."""

import socket
from typing import Final

from librt.strings import read_i32_be

from coord.server.driver.net.tls_socket import Stream, TlsSocket

SHORT_BYTES: Final = 479
"""The size of the first read: a few requests, and still one of Python's small allocations."""
RECEIVE_BYTES: Final = 256 << 10
"""The size of the second read: enough for a whole pipeline of requests."""
SEND_BYTES: Final = 64 << 10
"""Parts are joined up to this size, because copying costs less than separate sends."""
LENGTH_BYTES: Final = 4
_buffer: Final = bytearray(RECEIVE_BYTES)
_view: Final = memoryview(_buffer)


def receive(sock: Stream, size: int = RECEIVE_BYTES) -> bytes | None:
    """Read about `size` bytes at most; b"" if the stream has ended or broken, None if no data wait.

    Large reads go through one buffer, because `socket.recv` would map fresh memory for each. Over
    TLS, `size` is ignored: the result is whatever one read of the socket decrypts to.
    """
    if isinstance(sock, TlsSocket):
        return sock.receive()
    begun = b""
    try:
        begun = sock.recv(SHORT_BYTES)
        if len(begun) < SHORT_BYTES:
            return begun
        size = sock.recv_into(_buffer, min(size, RECEIVE_BYTES))
    except BlockingIOError:
        return begun or None
    except OSError:
        return begun  # if the first read got bytes, the next call reports the end
    return begun + _view[:size]


class SendBuffer:
    """The bytes that a socket has not taken yet."""

    __slots__ = ("_offset", "_parts", "_send", "unsent_bytes")

    def __init__(self, sock: socket.socket) -> None:
        self._send = sock.send  # saves an attribute lookup on each send
        self._parts: list[bytes] = []
        self._offset = 0
        """The bytes of the first part that are sent."""
        self.unsent_bytes = 0

    @property
    def part_count(self) -> int:
        """The number of objects that hold the unsent bytes."""
        return len(self._parts)

    def share_records(self) -> None:
        """Note that the other side reads frames that share a TLS record. Only TLS has records."""

    def put(self, data: bytes) -> None:
        """Append bytes."""
        self._parts.append(data)
        self.unsent_bytes += len(data)

    def send_all(self, parts: list[bytes], unsent_bytes: int) -> bool:
        """Append the parts and `send`. The caller has counted the new total, `unsent_bytes`."""
        self.unsent_bytes = unsent_bytes
        self._parts += parts
        return self.send()

    def send(self) -> bool:
        """Send what the socket takes, and return whether nothing is left. Raises OSError."""
        while self._parts:
            data = self._next_part()
            offset = self._offset
            try:
                sent = self._send(memoryview(data)[offset:] if offset else data)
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
        """Return the first part. A short one is first joined with those behind it."""
        parts = self._parts
        if self._offset:
            return parts[0]
        taken = 1
        size = len(parts[0])
        while taken < len(parts) and size < SEND_BYTES:
            size += len(parts[taken])
            taken += 1
        if taken > 1:
            parts[:taken] = [b"".join(parts[:taken])]
        return parts[0]

    def drop(self) -> None:
        """Discard the unsent bytes."""
        self._parts.clear()
        self.unsent_bytes = 0


class TlsSendBuffer(SendBuffer):
    """A send buffer that encrypts one portion at a time, once the kernel has the previous one.

    So `unsent_bytes` includes all that waits, and the TLS buffers, which never shrink, stay small.

    Until `share_records`, each frame (a length and a message) gets its own TLS records. kazoo reads
    one frame and then waits for the socket, so it would not see a second reply in the same record
    until the next ping.
    """

    __slots__ = ("_encrypted_bytes", "_frame_rest", "_shares_records", "_tls")

    def __init__(self, tls: TlsSocket) -> None:
        super().__init__(tls.socket)
        self._tls = tls
        self._encrypted_bytes = 0
        """The part of `unsent_bytes` that is encrypted already."""
        self._frame_rest = 0
        """The bytes of the current frame that are not encrypted yet."""
        self._shares_records = False

    def share_records(self) -> None:
        """Let frames share TLS records from now on, which costs both sides far less."""
        self._shares_records = True

    def send(self) -> bool:
        """Encrypt and send, and return whether nothing is left. Raises OSError."""
        while self._tls.push():
            self.unsent_bytes -= self._encrypted_bytes
            self._encrypted_bytes = 0
            if not self._parts:
                return True
            data = self._next_part()
            offset = self._offset
            end = min(offset + SEND_BYTES, len(data))
            if self._shares_records:
                self._tls.encrypt(data if end - offset == len(data) else data[offset:end])
            else:
                self._encrypt_each_frame(data, offset, end)
            self._encrypted_bytes = end - offset
            if end < len(data):
                self._offset = end
            else:
                self._offset = 0
                del self._parts[0]
        return False

    def _encrypt_each_frame(self, data: bytes, begin: int, end: int) -> None:
        while begin < end:
            if not self._frame_rest:
                self._frame_rest = _frame_bytes(data, begin)
            size = min(self._frame_rest, end - begin)
            self._tls.encrypt(data[begin : begin + size])
            self._frame_rest -= size
            begin += size


def _frame_bytes(data: bytes, begin: int) -> int:
    """Return the size of the frame at `begin`. The answer to a four-letter word has no length."""
    rest = len(data) - begin
    length: int = read_i32_be(data, begin) if rest >= LENGTH_BYTES else -1
    return rest if length < 0 else LENGTH_BYTES + length


def send_buffer_of(stream: Stream) -> SendBuffer:
    """Return a send buffer for a plain or TLS stream."""
    return TlsSendBuffer(stream) if isinstance(stream, TlsSocket) else SendBuffer(stream)
