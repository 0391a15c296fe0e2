"""The server's end of a WebSocket with Kubernetes' channels, as `kubectl exec` uses it."""

import base64
import hashlib
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress
from io import BufferedIOBase

PROTOCOL = "v5.channel.k8s.io"
STDIN, STDOUT, STDERR, STATUS, END_OF_CHANNEL = 0, 1, 2, 3, 255
BINARY, CLOSE, PING, PONG = 2, 8, 9, 10
FINAL = 0x80


def accept_key(key: str) -> str:
    """The answer to a client's Sec-WebSocket-Key, from RFC 6455."""
    digest = hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
    return base64.b64encode(digest).decode()


class Channels:
    def __init__(self, reader: BufferedIOBase, writer: BufferedIOBase) -> None:
        self._reader, self._writer = reader, writer
        self._writing = threading.Lock()

    def send(self, channel: int, data: bytes) -> None:
        self._send_frame(BINARY, bytes([channel]) + data)

    def close(self) -> None:
        self._send_frame(CLOSE, struct.pack("!H", 1000))

    def messages(self) -> Iterator[tuple[int, bytes]]:
        """Yield the channel and the data of each message, until the client leaves."""
        message = b""
        with suppress(OSError, struct.error):
            while True:
                first, payload = self._receive_frame()
                if first == FINAL | CLOSE:
                    return
                if first == FINAL | PING:
                    self._send_frame(PONG, payload)
                elif first != FINAL | PONG:
                    message += payload
                    if first & FINAL and message:
                        yield message[0], message[1:]
                        message = b""

    def _receive_frame(self) -> tuple[int, bytes]:
        first, second = struct.unpack("BB", self._reader.read(2))
        size = second & 0x7F
        if layout := {126: "!H", 127: "!Q"}.get(size):
            (size,) = struct.unpack(layout, self._reader.read(struct.calcsize(layout)))
        mask = (self._reader.read(4) * (size // 4 + 1))[:size]
        masked = self._reader.read(size)
        return first, (int.from_bytes(masked) ^ int.from_bytes(mask)).to_bytes(size)

    def _send_frame(self, opcode: int, payload: bytes) -> None:
        """Send one frame, whose payload must be below 64 KiB. Discard it if the client has left."""
        size = (
            bytes([len(payload)]) if len(payload) < 126 else struct.pack("!BH", 126, len(payload))
        )
        with self._writing, suppress(OSError, ValueError):
            self._writer.write(bytes([FINAL | opcode]) + size + payload)
