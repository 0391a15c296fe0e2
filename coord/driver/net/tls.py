"""TLS for the sockets in the replica's epoll (the poller), with `ssl.SSLObject` over buffers.

`TlsSocket` reads like a non-blocking socket, and `coord.driver.net.buffers` sends over both kinds.
So connections to clients and peers use the same code with and without TLS.

Rules
1. The handshake reads one record at a time. The bytes that follow the handshake stay in the kernel,
   and wake the poller when it takes the connection over.
2. Afterwards, every read is decrypted completely, because epoll cannot report data that wait here.
"""

import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

import trio

from coord.config.credentials import CredentialError, CredentialFiles, contexts, subjects_of
from coord.host.pem import reason_of

RECEIVE_BYTES: Final = 64 << 10
"""The size of one read. Decrypted, with the previous read's rest, it fits the caller's buffer."""
RECORD_HEADER_BYTES: Final = 5
RECORD_BYTES_MAX: Final = (16 << 10) + 2048
"""The limit of TLS 1.2; that of 1.3 is lower."""
RECORD_TYPES: Final = range(20, 25)
LOOK_AGAIN_S: Final = 1.0
CLOSED_EARLY: Final = (
    "the other side closed the connection during the TLS handshake; it may have"
    " timed out or stopped: check its log"
)
_buffer = bytearray(RECEIVE_BYTES)
_view = memoryview(_buffer)


async def await_certificate(files: CredentialFiles, warn: Callable[[str], None]) -> None:
    """Wait, with one warning, while the replica's certificate is not valid yet."""
    is_said = False
    while True:
        try:
            contexts(files)
        except CredentialError as error:
            if not error.is_early:
                return  # the listeners report other faults
            if not is_said:
                warn(
                    f"{error}; waiting until it is valid. If it should be valid already, correct"
                    " this host's clock"
                )
            is_said = True
            await trio.sleep(LOOK_AGAIN_S)
        else:
            return


class TlsSocket:
    """A connected socket with its TLS state."""

    def __init__(
        self, sock: socket.socket, context: ssl.SSLContext, server_hostname: str | None = None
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
        self._unsent = bytearray()
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES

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
                self.push()
                if not self._take_record():
                    return False
            except ssl.SSLError:
                self.push()
                raise
            else:
                self.push()
                return True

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
        self._incoming.write(record)
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES
        return True

    def recv_into(self, buffer: bytearray) -> int:
        """Read and decrypt, like a non-blocking socket's `recv_into`."""
        size = self.socket.recv_into(_buffer)
        if not size:
            return 0
        self._incoming.write(_view[:size])
        size, is_over = self._decrypt(memoryview(buffer))
        if self._outgoing.pending:
            self.push()
        if is_over and size:
            # Return the data now, and make the kernel report the end again.
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RD)
        elif not size and not is_over:
            raise BlockingIOError
        return size

    def _decrypt(self, view: memoryview) -> tuple[int, bool]:
        """Decrypt all input (rule 2). Return its size, and whether the stream has ended."""
        size = 0
        try:
            # With a buffer, `read` returns a count, whatever its type stub says.
            while piece := cast("int", self._tls.read(len(view) - size, view[size:])):
                size += piece
                # No input is left, so another read would only raise SSLWantReadError.
                if not self._incoming.pending:
                    return size, False
        except ssl.SSLWantReadError:
            return size, False
        except ssl.SSLZeroReturnError:
            pass
        except ssl.SSLError as error:
            self.fault = reason_of(error)
        return size, True

    def encrypt(self, data: bytes | memoryview) -> None:
        """Encrypt bytes for the next `push`. Raises OSError."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]

    def push(self) -> bool:
        """Send the encrypted bytes, and return whether nothing is left. Raises OSError."""
        if self._outgoing.pending:
            self._unsent += self._outgoing.read()
        while self._unsent:
            try:
                sent = self.socket.send(self._unsent)
            except BlockingIOError:
                return False
            del self._unsent[:sent]
        return True

    def close(self) -> None:
        """Send TLS's close_notify without waiting, and close the socket."""
        with contextlib.suppress(OSError):
            self._tls.unwrap()
        with contextlib.suppress(OSError):
            self.push()
        self.socket.close()


Stream = socket.socket | TlsSocket

HANDSHAKE_S: Final = 10.0
FAREWELL_S: Final = 1.0
"""How long a refused side gets to read the reason."""


class HandshakeError(Exception):
    """The handshake has failed, and the connection is closed."""


class MuteError(HandshakeError):
    """The other side has not finished the handshake in time."""


async def speaks_tls(sock: socket.socket) -> bool:
    """Peek at the first byte, and return whether it begins a handshake.

    Raises HandshakeError. Any exception closes the socket.
    """
    with contextlib.ExitStack() as ending:
        ending.enter_context(sock)
        with contextlib.suppress(OSError), trio.move_on_after(HANDSHAKE_S):
            await trio.lowlevel.wait_readable(sock)
            first = int.from_bytes(sock.recv(1, socket.MSG_PEEK))
            ending.pop_all()
            return first in RECORD_TYPES
    raise HandshakeError(
        "the other side connected to the peer port, but has begun no TLS handshake and sent nothing"
        " else, so the connection is closed. If it is a replica, check its log and the network; a"
        " port scan or health check needs no action"
    )


async def shake_hands(tls: TlsSocket, seconds: float) -> TlsSocket:
    """Finish the handshake of a connection that this side has dialled.

    Raises HandshakeError. Any exception closes the socket.
    """
    is_done = False
    try:
        with trio.fail_after(seconds):
            while not tls.shake_hands():
                if tls.push():
                    await trio.lowlevel.wait_readable(tls.fileno())
                else:
                    await trio.lowlevel.wait_writable(tls.fileno())
            while not tls.push():
                await trio.lowlevel.wait_writable(tls.fileno())
        is_done = True
    except trio.TooSlowError:
        raise MuteError(timeout_text(seconds)) from None
    except OSError as error:
        if isinstance(error, ssl.SSLError):
            await drain_and_close(tls.socket)
        raise HandshakeError(failure_text(error)) from None
    finally:
        if not is_done:
            tls.close()
    return tls


def timeout_text(seconds: float) -> str:
    """Describe a handshake that has timed out."""
    return (
        f"the other side did not finish the TLS handshake within {seconds:.0f} s, so the connection"
        " is closed; check that it speaks TLS, and that neither it nor the network hangs"
    )


def failure_text(error: OSError) -> str:
    """Describe the error of a handshake."""
    if isinstance(error, ssl.SSLZeroReturnError):  # the other side has sent close_notify
        return CLOSED_EARLY
    if isinstance(error, ssl.SSLError):
        return f"{reason_of(error)}. The TLS handshake has failed: check both sides' certificates"
    return error.strerror or str(error)


async def drain_and_close(sock: socket.socket) -> None:
    """Drain a socket, then close it. With unread bytes, a reset would overtake the TLS alert."""
    with sock, contextlib.suppress(OSError), trio.move_on_after(FAREWELL_S):
        sock.shutdown(socket.SHUT_WR)
        while True:
            await trio.lowlevel.wait_readable(sock)
            if not sock.recv(1 << 16):
                return
