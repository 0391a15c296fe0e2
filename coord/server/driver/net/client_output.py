"""Writes a connection's replies and watch events to its client's socket, and closes the socket."""

import fcntl
import termios
from array import array

from coord.core.replica.clients.connections import OBJECT_BYTES, OUTBOX_PAUSE_BYTES, Connection
from coord.core.replica.clients.requests import Clients
from coord.server.driver.net.buffers import send_buffer_of
from coord.server.driver.net.poller import Handler, Poller
from coord.server.driver.net.readiness import READ, WRITE
from coord.server.driver.net.sockets import ends_at_server, limit_unsent, probe_host, traffic_of
from coord.server.driver.net.tls_socket import Stream, TlsSocket


class ClientOutput(Handler):
    """The sending side of a client's socket, and the transport of its `Connection`."""

    __slots__ = (
        "_clients",
        "_counted_bytes",
        "_events",
        "_poller",
        "_send_buffer",
        "_socket",
        "connection",
        "woken",
    )

    def __init__(self, poller: Poller, clients: Clients, sock: Stream) -> None:
        self.connection: Connection
        self._poller = poller
        self._clients = clients
        self._socket = sock
        self._send_buffer = send_buffer_of(sock)
        self.woken = poller.woken
        self._counted_bytes = 0
        self._events = READ
        limit_unsent(sock)

    @property
    def is_secure(self) -> bool:
        """Whether the client uses TLS."""
        return isinstance(self._socket, TlsSocket)

    def unread_bytes(self) -> int:
        """Return how many of the client's bytes wait in the kernel."""
        count = array("i", [0])
        fcntl.ioctl(self._socket.fileno(), termios.FIONREAD, count)  # type: ignore[attr-defined,unused-ignore]
        return count[0]

    def traffic(self) -> tuple[int, int]:
        """Count the bytes that the client's TCP has sent or acknowledged, and its packets."""
        return traffic_of(self._socket)

    def ends(self) -> bytes:
        """Name the ends of the connection; b"" if this system cannot report an orderly close."""
        return ends_at_server(self._socket)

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
            self._clients.refusal_log.cut_off(
                connection,
                "it does not read its watch events, so too many have piled up; check whether that"
                " program hangs",
            )
            self.close()
            return
        else:
            self._count_unsent()
        wanted = (0 if connection.paused else READ) | (0 if empty else WRITE)
        if wanted != self._events:
            if (wanted ^ self._events) & READ:
                probe_host(self._socket, is_wanted=connection.paused)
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
