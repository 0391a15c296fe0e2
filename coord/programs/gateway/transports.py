"""The transports to which uvicorn writes: plain, or with TLS."""

import asyncio
import ssl
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from coord.programs.gateway.limits import SMALL_BYTES


class PlainTransport:
    """Wraps a transport, to send a response's headers and body in one packet instead of two."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        # uvicorn calls this for each response, so avoid the slower `__getattr__`.
        self.is_closing = transport.is_closing
        self._head = b""
        self.buffers_next = self._has_ended = False

    def decoded(self, received: memoryview) -> bytes:
        """Return the plaintext of received bytes. Without TLS, they are unchanged."""
        return bytes(received)

    def write(self, data: bytes) -> None:
        """Send the bytes. If `buffers_next` is set, buffer them until the next write instead."""
        if self.buffers_next:
            self.buffers_next = False
            self._head = data
        elif not self._has_ended:
            head = self._head
            self._head = b""
            self._send(head + data)

    def writelines(self, pieces: Iterable[bytes]) -> None:
        """Like `write`. The wrapped transport's method would bypass the buffer and TLS."""
        self.write(b"".join(pieces))

    def _send(self, data: bytes) -> None:
        self._transport.write(data)

    def write_eof(self) -> None:
        """Send nothing more, but go on reading."""
        self._has_ended = True
        with suppress(OSError):
            self._transport.write_eof()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class TlsTransport(PlainTransport):
    """Adds TLS to the transport. asyncio's own TLS would take 256 KiB per connection."""

    def __init__(self, transport: asyncio.Transport, context: ssl.SSLContext) -> None:
        super().__init__(transport)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)

    def decoded(self, received: memoryview) -> bytes:
        """Go on with the handshake, or decrypt. Close if TLS fails or ends."""
        self._incoming.write(received)
        data = b""
        with suppress(ssl.SSLError):
            try:
                while piece := self._tls.read(SMALL_BYTES):
                    data += piece
            except ssl.SSLWantReadError:
                self._transport.write(self._outgoing.read())
                return data
        self.close()
        return data

    def _send(self, data: bytes) -> None:
        if data and not self._transport.is_closing():
            try:
                self._tls.write(data)
            except ssl.SSLError:
                self._transport.abort()
            else:
                self._transport.write(self._outgoing.read())

    def write_eof(self) -> None:
        """Send TLS close_notify and half-close, without waiting for the caller's close_notify."""
        if not (self._has_ended or self._transport.is_closing()):
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            self._transport.write(self._outgoing.read())
            super().write_eof()

    def close(self) -> None:
        """End TLS, then the connection."""
        self.write_eof()
        self._transport.close()
