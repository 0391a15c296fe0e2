"""TLS between a socket and who uses it: `ssl.SSLObject` over memory, in the loop of all sockets.

`TlsSocket` receives like a non-blocking socket, and `coord.tasks.poller` sends over both, so that
client connections and peer links are the same code with and without TLS.

Rules

1. While the handshake goes on, one record at a time is taken from the socket. So what follows it is
   still in the kernel when the connection is given to the poller, and wakes it.
2. After that, all that was taken is decrypted at once: nothing waits in here without an event.
3. A handshake costs about a thousand times a small request. Each has a task of its own until it is
   done; they take turns, and a turn lets the loop of the replica run in between. So a fleet that
   connects at once delays no heartbeat.
"""

import contextlib
import socket
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

import trio

from coord.credentials import CredentialError, CredentialFiles, contexts, subjects_of
from coord.pem import reason_of

RECEIVE_BYTES: Final = 64 << 10
"""Taken from a socket at once: with an unfinished record it fits into any buffer for what it is."""
RECORD_HEADER_BYTES: Final = 5
RECORD_BYTES_MAX: Final = (16 << 10) + 2048
"""The limit of TLS 1.2; that of 1.3 is lower."""
RECORD_TYPES: Final = range(20, 25)
LOOK_AGAIN_S: Final = 1.0
"""Between two looks at a certificate whose time is still to come."""

_buffer = bytearray(RECEIVE_BYTES)
_view = memoryview(_buffer)


async def await_certificate(files: CredentialFiles, warn: Callable[[str], None]) -> None:
    """Wait until the time of the replica's certificate has come (rule 4 there); say so once."""
    is_said = False
    while True:
        try:
            contexts(files)
        except CredentialError as error:
            if not error.is_early:
                return  # who uses them says what is wrong
            if not is_said:
                warn(f"{error}; waiting for its time. If that has come, set this host's clock")
            is_said = True
            await trio.sleep(LOOK_AGAIN_S)
        else:
            return


class NoTlsError(ConnectionError):
    """The other side did not say what belongs into a handshake."""


class TlsSocket:
    """A connected socket, and the TLS that it carries."""

    def __init__(
        self, sock: socket.socket, context: ssl.SSLContext, server_hostname: str | None = None
    ) -> None:
        """`server_hostname` is given where this side has opened the connection."""
        self.fault = ""
        """Why TLS ended the connection, if it did."""
        self.socket = sock
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=server_hostname is None,
            server_hostname=server_hostname,
        )
        self._unsent = bytearray()
        """Encrypted, and not with the kernel yet."""
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES

    def fileno(self) -> int:
        """Descriptor of the socket."""
        return self.socket.fileno()

    @property
    def certificate(self) -> dict[str, Any]:
        """What the other side has shown, as `ssl` tells it; empty: nothing."""
        return self._tls.getpeercert() or {}

    @property
    def subjects(self) -> tuple[str, ...]:
        """What ACLs may call the other side by its certificate; (): it has shown none."""
        return subjects_of(self.certificate, self._tls.getpeercert(binary_form=True))

    def shake_hands(self) -> bool:
        """Go on as far as what has come allows; whether the handshake is done.

        Raises OSError; then what is to be told to the other side has been given to the socket.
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
        """Hand one whole record on; whether it has come (rule 1)."""
        record = self._record
        while len(record) < self._record_bytes:
            try:
                piece = self.socket.recv(self._record_bytes - len(record))
            except BlockingIOError:
                return False
            if not piece:
                raise NoTlsError("it ended the connection during the handshake")
            record += piece
            if len(record) == RECORD_HEADER_BYTES:
                length = int.from_bytes(record[3:])
                if record[0] not in RECORD_TYPES or length > RECORD_BYTES_MAX:
                    raise NoTlsError("it does not speak TLS")
                self._record_bytes += length
        self._incoming.write(record)
        self._record = bytearray()
        self._record_bytes = RECORD_HEADER_BYTES
        return True

    def recv_into(self, buffer: bytearray) -> int:
        """As of a socket: how many bytes have come; 0 at the end. Raises OSError."""
        size = self.socket.recv_into(_buffer)
        if not size:
            return 0
        self._incoming.write(_view[:size])
        size, is_over = self._decrypt(memoryview(buffer))
        if self._outgoing.pending:
            self.push()
        if is_over and size:
            # The end is told after this; the kernel will report it again.
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RD)
        elif not size and not is_over:
            raise BlockingIOError
        return size

    def _decrypt(self, view: memoryview) -> tuple[int, bool]:
        """Read all there is (rule 2): how many bytes, and whether nothing comes after them."""
        size = 0
        try:
            while piece := self._read(view[size:]):
                size += piece
        except ssl.SSLWantReadError:
            return size, False
        except ssl.SSLZeroReturnError:
            return size, True
        except ssl.SSLError as error:
            self.fault = reason_of(error)
        return size, True

    def _read(self, view: memoryview) -> int:
        # Into a buffer it returns a number, whatever its type says.
        return cast("int", self._tls.read(len(view), view))

    def encrypt(self, data: bytes | memoryview) -> None:
        """Add bytes to what `push` sends. Raises OSError."""
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]

    def push(self) -> bool:
        """Give the socket what is encrypted; whether all of it is gone. Raises OSError."""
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
        """Say that nothing more comes, as far as that goes at once, and close the socket."""
        with contextlib.suppress(OSError):
            self._tls.unwrap()
        with contextlib.suppress(OSError):
            self.push()
        self.socket.close()


Stream = socket.socket | TlsSocket
"""What a connection runs over."""


HANDSHAKE_S: Final = 10.0
"""Who has not finished by then is cut, as who does not greet."""
UNDER_WAY_MAX: Final = 500
"""Of those that others began; who comes then is turned away. One takes some 50 KiB."""
FAREWELL_S: Final = 1.0
"""So long the other side may take to read why it is refused."""


class HandshakeError(Exception):
    """The connection is closed; a few words that say why."""


class MuteError(HandshakeError):
    """The other side has not finished the handshake in time."""


async def speaks_tls(sock: socket.socket) -> bool:
    """Whether the other side begins a handshake, by its first byte, which stays with the kernel.

    Raises HandshakeError. Whatever else ends it closes the socket.
    """
    with contextlib.ExitStack() as ending:
        ending.enter_context(sock)
        with contextlib.suppress(OSError), trio.move_on_after(HANDSHAKE_S):
            await trio.lowlevel.wait_readable(sock)
            first = int.from_bytes(sock.recv(1, socket.MSG_PEEK))
            ending.pop_all()
            return first in RECORD_TYPES
    raise HandshakeError("it has begun no handshake")


class Handshakes:
    """The handshakes of one replica with clients, or those with other replicas."""

    def __init__(self, under_way_max: int = UNDER_WAY_MAX) -> None:
        self._under_way_max = under_way_max
        self._turn = trio.Lock()
        self._under_way = 0

    async def accept(self, sock: socket.socket, context: ssl.SSLContext) -> TlsSocket:
        """Finish the handshake that the other side begins; raises HandshakeError."""
        if self._under_way >= self._under_way_max:
            sock.close()
            raise HandshakeError("too many handshakes are under way")
        self._under_way += 1
        try:
            return await self.shake_hands(TlsSocket(sock, context))
        finally:
            self._under_way -= 1

    async def shake_hands(self, tls: TlsSocket, seconds: float = HANDSHAKE_S) -> TlsSocket:
        """Finish a handshake; raises HandshakeError. Whatever else ends it closes the socket."""
        is_done = False
        try:
            with trio.fail_after(seconds):
                while not await self._take_turn(tls):
                    await _wait_for(tls)
                while not tls.push():
                    await trio.lowlevel.wait_writable(tls.fileno())
            is_done = True
        except trio.TooSlowError:
            raise MuteError(f"no handshake within {seconds:.0f} s") from None
        except ssl.SSLError as error:
            await _say_farewell(tls)
            raise HandshakeError(reason_of(error)) from None
        except OSError as error:
            raise HandshakeError(error.strerror or str(error)) from None
        finally:
            if not is_done:
                tls.close()
        return tls

    async def _take_turn(self, tls: TlsSocket) -> bool:
        async with self._turn:
            return tls.shake_hands()


async def _wait_for(tls: TlsSocket) -> None:
    if tls.push():
        await trio.lowlevel.wait_readable(tls.fileno())
    else:
        await trio.lowlevel.wait_writable(tls.fileno())


async def _say_farewell(tls: TlsSocket) -> None:
    """Let the other side read why: a socket closed with bytes unread takes back what was sent."""
    with contextlib.suppress(OSError), trio.move_on_after(FAREWELL_S):
        tls.socket.shutdown(socket.SHUT_WR)
        while True:
            await trio.lowlevel.wait_readable(tls.fileno())
            if not tls.socket.recv(1 << 16):
                return
