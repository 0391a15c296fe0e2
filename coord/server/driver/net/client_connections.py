"""Reads a client's socket, and passes the bytes to the replica's `Clients`, which has no I/O."""

from typing import Final

from coord.base.wire.connection import ServerState
from coord.base.wire.records import Id
from coord.core.replica.clients.requests import Clients
from coord.server.driver.bug_containment import OWN_FAULTS, described
from coord.server.driver.net.buffers import SEND_BYTES, SHORT_BYTES, receive
from coord.server.driver.net.client_output import ClientOutput
from coord.server.driver.net.poller import Poller
from coord.server.driver.net.readiness import BROKEN, READ, WRITE
from coord.server.driver.net.sockets import is_closed_in_order
from coord.server.driver.net.tls_socket import Stream

TERSE_BYTES: Final = 100
"""A client whose requests are shorter than this gets only a quarter of the usual read size. That
keeps a round of the loop below about 3,000 requests; their number decides how long it takes."""


class ClientSocket(ClientOutput):
    """One client's socket. This class reads it, and the base class writes it."""

    __slots__ = ("_is_terse", "only_words")

    def __init__(
        self,
        poller: Poller,
        clients: Clients,
        sock: Stream,
        address: str,
        shown: tuple[Id, ...] = (),
    ) -> None:
        """`shown` holds the identities from the client's certificate."""
        super().__init__(poller, clients, sock)
        self._is_terse = True
        self.only_words: tuple[bytes, ...] | None = None
        """If set, the client may send one of these four-letter words, and gets no session."""
        poller.add(sock.fileno(), self, READ)
        self.connection = clients.opened(self, address, shown)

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
        if self.only_words is not None and data[:4] not in self.only_words:
            self.close()
            return
        connection = self.connection
        before = connection.received_count
        try:
            self._clients.received(connection, data)
        except OWN_FAULTS as error:
            self._clients.refusal_log.cut_off(connection, described(error))
        if not before and connection.protocol.reads_shared_records:
            self._send_buffer.share_records()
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
            return
        if self.connection.releases_on_crash and is_closed_in_order(self._socket):
            self._clients.closed_in_order(self.connection)
        self.close()
