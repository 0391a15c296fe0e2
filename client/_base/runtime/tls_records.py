"""Encrypts and decrypts the bytes of one TLS connection, without any I/O.

`Pipeline` calls this between its frames and its socket, so a TLS connection takes the same path as
a plain one. `tls_stream` does the handshake.

1. `decrypt` returns all plain text that has arrived, because no poller reports bytes that wait in
   here. A record may contain several replies, and a read several records.
2. The caller sends what `encrypt` returns, completely and in order, or gives it to `put_back`.
   Records are numbered, so a request cannot be withdrawn once it is encrypted.
3. The server may update its keys or renegotiate at any time. TLS may then have to answer, or to
   delay plain text until it has read more. So after `decrypt` the caller checks `has_output`.
4. Neither method raises. An alert or a damaged record ends the connection only after the caller has
   handled the replies that came before it.
"""

import ssl
from collections.abc import Callable
from typing import Final

RECORD_BYTES: Final = 16 * 1024
"""The most plain text in one record."""


class TlsRecords:
    """The client's side of a TLS connection."""

    def __init__(self, context: ssl.SSLContext, name: str) -> None:
        """name: the name that the server's certificate must bear, in ASCII."""
        self.incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.ssl_object = context.wrap_bio(
            self.incoming, self._outgoing, server_hostname=name.encode("ascii")
        )
        self._read: Callable[[int], bytes] = self.ssl_object.read
        self._write: Callable[[bytes], int] = self.ssl_object.write
        self._delayed = b""
        """Plain text that TLS has not accepted yet (rule 3)."""
        self._unwritten = b""
        """Records that the caller has put back (rule 2)."""
        self.has_ended = False
        """Whether the server has closed the connection, or TLS has failed."""
        self.failure: ssl.SSLError | None = None

    @property
    def has_output(self) -> bool:
        """Whether `encrypt` may return bytes even without new plain text."""
        return bool(self._outgoing.pending or self._delayed)

    def encrypt(self, plain: bytes) -> bytes:
        """Return the bytes to send next: those that wait here, and the records of `plain`."""
        if self._delayed:
            plain = self._delayed + plain
            self._delayed = b""
        try:
            while plain and not self.has_ended:
                plain = plain[self._write(plain) :]
        except ssl.SSLWantReadError:
            self._delayed = plain
        except ssl.SSLError as error:
            self._fail(error)
        records = self._outgoing.read()
        if self._unwritten:
            records = self._unwritten + records
            self._unwritten = b""
        return records

    def put_back(self, records: bytes) -> None:
        """Keep the end of what `encrypt` has just returned, because the socket is full."""
        self._unwritten = records

    def decrypt(self, records: bytes) -> bytes:
        """Return the plain text of all records that are complete now."""
        incoming = self.incoming
        incoming.write(records)
        plain = self.read(RECORD_BYTES)
        if not incoming.pending:  # another read would only raise SSLWantReadError, which is slow
            return plain
        pieces = [plain]
        while plain and incoming.pending:
            plain = self.read(RECORD_BYTES)
            pieces.append(plain)
        return b"".join(pieces)

    def read(self, bytes_max: int) -> bytes:
        """Return plain text of the next record; nothing if it is incomplete, or at the end."""
        if self.has_ended:
            return b""
        try:
            plain = self._read(bytes_max)
        except ssl.SSLWantReadError:
            return b""
        except ssl.SSLError as error:
            self._fail(error)
            return b""
        self.has_ended = not plain
        return plain

    def _fail(self, error: ssl.SSLError) -> None:
        self.has_ended = True
        self.failure = error.with_traceback(None)  # its frames refer to this object
