"""Moves bytes between client sockets and the replica's `Clients`, which has no I/O itself."""

import fcntl
import termios
from array import array
from typing import Final

from coord.replica.clients import Clients
from coord.replica.connections import OUTBOX_PAUSE_BYTES
from coord.replica.memory import OBJECT_BYTES
from coord.tasks.buffers import SEND_BYTES, SHORT_BYTES, receive, send_buffer_of
from coord.tasks.faults import OWN_FAULTS, described
from coord.tasks.poller import Poller
from coord.tasks.readiness import BROKEN, READ, WRITE
from coord.tasks.sockets import limit_unsent
from coord.tasks.tls import Stream, TlsSocket
from coord.wire.connection import ServerState
from coord.wire.records import Id

TERSE_BYTES: Final = 100
"""A client whose requests are shorter than this gets only a quarter of the usual read size. That
keeps a round of the loop below about 3,000 requests; their number decides how long it takes."""


class ClientSocket:
    """One client's socket; the transport of its `Connection`."""

    __slots__ = (
        "_clients",
        "_counted_bytes",
        "_events",
        "_is_terse",
        "_poller",
        "_send_buffer",
        "_socket",
        "connection",
        "woken",
    )

    def __init__(
        self,
        poller: Poller,
        clients: Clients,
        sock: Stream,
        address: str,
        shown: tuple[Id, ...] = (),
    ) -> None:
        """`shown` holds the identities from the client's certificate."""
        self._poller = poller
        self._clients = clients
        self._socket = sock
        self._send_buffer = send_buffer_of(sock)
        self.woken = poller.woken
        self._is_terse = True
        self._counted_bytes = 0
        self._events = READ
        limit_unsent(sock)
        poller.add(sock.fileno(), self, READ)
        self.connection = clients.opened(self, address, shown)

    @property
    def is_secure(self) -> bool:
        """Whether the client uses TLS."""
        return isinstance(self._socket, TlsSocket)

    def unread_bytes(self) -> int:
        """Return how many of the client's bytes wait in the kernel."""
        count = array("i", [0])
        fcntl.ioctl(self._socket.fileno(), termios.FIONREAD, count)  # type: ignore[attr-defined,unused-ignore]
        return count[0]

    def ready(self, events: int) -> None:
        """Handle the socket's events."""
        if events & (READ | BROKEN) and not self.connection.paused:
            share_bytes = self._poller.share_bytes >> (2 if self._is_terse else 0)
            size = self._clients.long_requests.read_size(self.connection, share_bytes)
            data = receive(self._socket, size)
            if data == b"":
                self._hear_end()
                return
            if data:
                self._hear(data)
        elif events & BROKEN:
            self.close()
            return
        if events & WRITE:
            self.connection.wake()

    def _hear(self, data: bytes) -> None:
        connection = self.connection
        before = connection.received_count
        try:
            self._clients.received(connection, data)
        except OWN_FAULTS as error:
            self._clients.refusal_log.cut_off(connection, described(error))
        if len(data) > SHORT_BYTES:
            self._is_terse = (connection.received_count - before) * TERSE_BYTES > len(data)
        if connection.outbox_bytes > SEND_BYTES:
            self.flush()  # now, or the replies of all ready clients would pile up
        elif connection.paused:
            self.connection.wake()

    def _hear_end(self) -> None:
        """Handle the end of the stream. The client has gone, unless it sent a four-letter word.

        `nc -N` and ZooKeeper's own tool shut down their side after the word, then read the answer.
        """
        if self.connection.protocol.state is ServerState.CLOSED:
            self.connection.pause()
            self.connection.wake()
        else:
            self.close()

    def flush(self) -> None:
        """Send the output, close the socket if that was requested, and update the poller."""
        connection = self.connection
        if connection.closed:
            return
        if connection.cut:
            self.close()
            return
        try:
            empty = self._send_buffer.send_all(connection.take_output(), connection.outbox_bytes)
        except OSError:
            self.close()
            return
        connection.sent(self._send_buffer.unsent_bytes)
        if connection.parking and connection.outbox_bytes <= OUTBOX_PAUSE_BYTES:
            self._clients.back_pressure.hurry()
        if empty:
            self._counted_bytes = 0
            if connection.close_when_sent and not connection.held:
                self.close()
                return
        elif connection.outbox_bytes > connection.outbox_bytes_max:
            self._clients.refusal_log.cut_off(connection, "it does not read its watch events")
            self.close()
            return
        else:
            self._count_unsent()
        wanted = (0 if connection.paused else READ) | (0 if empty else WRITE)
        if wanted != self._events:
            self._events = wanted
            self._poller.change(self._socket.fileno(), wanted)

    def _count_unsent(self) -> None:
        connection, before = self.connection, self._counted_bytes
        connection.note_unsent_parts(self._send_buffer.part_count)
        self._counted_bytes = connection.outbox_bytes + connection.unsent_parts * OBJECT_BYTES
        self._clients.memory.grown(max(0, self._counted_bytes - before))

    def close(self) -> None:
        """Close the socket; the session lives on."""
        if not self.connection.closed:
            self._poller.remove(self._socket.fileno())
            self._socket.close()
            self._send_buffer.drop()
            self._clients.closed(self.connection)
