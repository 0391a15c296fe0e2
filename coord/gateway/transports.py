"""The transports to which uvicorn writes: plain, or with TLS."""

import asyncio
import ssl
from contextlib import suppress
from typing import Any

from coord.gateway.limits import SMALL_BYTES


class Joining:
    """A transport that can send a head together with its body: one packet instead of two."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self.is_closing = transport.is_closing  # asked for each response
        self._head = b""
        self.keeps_next = self._has_ended = False

    def decoded(self, received: memoryview) -> bytes:
        """Return the HTTP in bytes from the socket."""
        return bytes(received)

    def write(self, data: bytes) -> None:
        """Send bytes, or keep them for the next write."""
        if self.keeps_next:
            self.keeps_next, self._head = False, data
        elif not self._has_ended:
            head, self._head = self._head, b""
            self._send(head + data)

    def _send(self, data: bytes) -> None:
        self._transport.write(data)

    def write_eof(self) -> None:
        """Send nothing more, but go on reading."""
        self._has_ended = True
        with suppress(OSError):
            self._transport.write_eof()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Encrypting(Joining):
    """The same with TLS. That of asyncio takes 256 KiB for each connection."""

    def __init__(self, transport: asyncio.Transport, context: ssl.SSLContext) -> None:
        super().__init__(transport)
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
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
        """Send the last alert, and do not wait for that of the caller."""
        if not (self._has_ended or self._transport.is_closing()):
            with suppress(ssl.SSLError):
                self._tls.unwrap()
            self._transport.write(self._outgoing.read())
            super().write_eof()

    def close(self) -> None:
        """End TLS, then the connection."""
        self.write_eof()
        self._transport.close()
