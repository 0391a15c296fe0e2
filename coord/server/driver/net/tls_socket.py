"""TLS for the sockets in the replica's epoll (the poller), with `ssl.SSLObject` over buffers.

`coord.server.driver.net.buffers` reads and sends over a `TlsSocket` as over a plain socket. So
connections to clients and peers use the same code with and without TLS.

Rules
1. The handshake reads one record at a time. The bytes that follow the handshake stay in the kernel,
   and wake the poller when it takes the connection over.
2. Afterwards, every read is decrypted completely, because epoll cannot report data that wait here.
"""

import contextlib
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any, Final

from coord.base.host.pem import reason_of
from coord.server.config.credentials import subjects_of
from coord.server.driver.net.resumption import HANDSHAKE_RECORD, may_go_on, session_id_in

RECEIVE_BYTES: Final = 64 << 10
"""The size of one read. It bounds the buffer of encrypted input, which never shrinks."""
RECORD_HEADER_BYTES: Final = 5
RECORD_BYTES_MAX: Final = (16 << 10) + 2048
"""The limit of TLS 1.2; that of 1.3 is lower."""
RECORD_TYPES: Final = range(20, 25)
CLOSED_EARLY: Final = (
    "the other side closed the connection during the TLS handshake; it may have"
    " timed out or stopped: check its log"
)
EXPIRED: Final = (
    "it resumes a TLS session although a certificate of its chain has expired, so the connection is"
    " closed; renew that certificate"
)
_DAMAGED_RECORD: Final = b"\x17\x03\x03\x00\x20" + bytes(0x20)
_buffer: Final = bytearray(RECEIVE_BYTES)
_view: Final = memoryview(_buffer)


class TlsSocket:
    """A connected socket with its TLS state."""

    def __init__(
        self,
        sock: socket.socket,
        context: ssl.SSLContext,
        server_hostname: str | None = None,
        now_s: Callable[[], float] = time.time,
    ) -> None:
        """The side that dialled passes `server_hostname`."""
        self.fault = ""
        """The TLS error that ended the connection, if any."""
        self.socket = sock
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=server_hostname is None,
            server_hostname=server_hostname,
        )
        self._unsent = b""
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES
        self._now_s = now_s
        self._began_s = now_s()
        self._messages: bytearray | None = bytearray() if server_hostname is None else None
        """The caller's part of the handshake, until a listener has judged it."""
        self._session_id: bytes | None = None

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self.socket.fileno()

    @property
    def certificate(self) -> dict[str, Any]:
        """The other side's certificate; empty if it has shown none."""
        return self._tls.getpeercert() or {}

    @property
    def subjects(self) -> tuple[str, ...]:
        """The names that ACLs may use for the other side's certificate."""
        return subjects_of(self.certificate, self._tls.getpeercert(binary_form=True))

    def shake_hands(self) -> bool:
        """Advance the handshake as far as the input allows, and return whether it is done.

        Raises OSError, after sending the alert for the other side.
        """
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self._note_session_id()
                self.push()
                if not self._take_record():
                    return False
            except ssl.SSLError:
                self.push()
                raise
            else:
                self._refuse_expired_session()
                self.push()
                return True

    def _note_session_id(self) -> None:
        """Read the id from a listener's first output, which the next `push` then sends."""
        if self._messages is not None and self._session_id is None and self._outgoing.pending:
            self._unsent = self._outgoing.read()
            self._session_id = session_id_in(self._unsent)

    def _refuse_expired_session(self) -> None:
        messages = self._messages
        self._messages = None
        if messages is None or may_go_on(
            self._tls, self._session_id or b"", bytes(messages), self._began_s, self._now_s()
        ):
            return
        # Only a fatal error makes OpenSSL forget a session. The caller's next attempt is then a
        # full handshake, in which it shows a renewed certificate or learns why it is refused.
        self._incoming.write(_DAMAGED_RECORD)
        with contextlib.suppress(ssl.SSLError):
            self._tls.read(1)
        self._outgoing.read()  # the alert would name the wrong cause
        raise ConnectionError(EXPIRED)

    def _take_record(self) -> bool:
        """Pass one whole record to TLS (rule 1). Return False if it is still incomplete."""
        record = self._record
        while len(record) < self._record_bytes:
            try:
                piece = self.socket.recv(self._record_bytes - len(record))
            except BlockingIOError:
                return False
            if not piece:
                raise ConnectionError(CLOSED_EARLY)
            record += piece
            if len(record) == RECORD_HEADER_BYTES:
                length = int.from_bytes(record[3:])
                if record[0] not in RECORD_TYPES or length > RECORD_BYTES_MAX:
                    raise ConnectionError(
                        "the other side does not speak TLS; turn TLS on there, or use a port"
                        " without TLS"
                    )
                self._record_bytes += length
        if self._messages is not None and record[0] == HANDSHAKE_RECORD:
            self._messages += record[RECORD_HEADER_BYTES:]
        self._incoming.write(record)
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES
        return True

    def receive(self) -> bytes | None:
        """Read and decrypt; b"" if the stream has ended or broken, None without a whole record."""
        try:
            size: int = self.socket.recv_into(_buffer)
            if not size:
                return b""
            self._incoming.write(_view[:size])
            data = self._decrypt(size)
            if self._outgoing.pending:  # an alert, or the answer to a key update
                self.push()
        except BlockingIOError:
            return None
        except OSError:
            return b""
        return data

    def _decrypt(self, input_bytes: int) -> bytes | None:
        """Decrypt all input (rule 2), and return what `receive` returns."""
        records: list[bytes] = []
        # `read` allocates what it is asked for, and most input is one short record.
        wanted = min(input_bytes, RECORD_BYTES_MAX)
        try:
            while record := self._tls.read(wanted):
                records.append(record)
                # No input is left, so another read would only raise SSLWantReadError.
                if len(record) < wanted and not self._incoming.pending:
                    return record if len(records) == 1 else b"".join(records)
                wanted = RECORD_BYTES_MAX
        except ssl.SSLWantReadError:
            return b"".join(records) or None
        except ssl.SSLZeroReturnError:
            pass
        except ssl.SSLError as error:
            self.fault = reason_of(error)
        if records:
            # Return the data now, and make the kernel report the end again.
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RD)
        return b"".join(records)

    def encrypt(self, data: bytes) -> None:
        """Encrypt bytes for the next `push`, in as few records as possible. Raises OSError."""
        done: int = self._tls.write(data)
        while done < len(data):
            done += self._tls.write(memoryview(data)[done:])

    def push(self) -> bool:
        """Send the encrypted bytes, and return whether nothing is left. Raises OSError."""
        if self._outgoing.pending:
            encrypted = self._outgoing.read()
            self._unsent = self._unsent + encrypted if self._unsent else encrypted
        if not self._unsent:
            return True
        try:
            sent: int = self.socket.send(self._unsent)
        except BlockingIOError:
            return False
        self._unsent = self._unsent[sent:]
        return not self._unsent

    def close(self) -> None:
        """Send TLS's close_notify without waiting, and close the socket."""
        with contextlib.suppress(OSError):
            self._tls.unwrap()
        with contextlib.suppress(OSError):
            self.push()
        self.socket.close()


Stream = socket.socket | TlsSocket
