"""Sends and receives frames between replicas. A frame is a 4-byte length and a message."""

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Final

import trio
from librt.strings import BytesWriter, write_i32_be

from coord.base.host.tcp import packets_of, sending_of
from coord.base.wire.frames import FrameBuffer, FrameError
from coord.core.replica.messages import PeerMessageError
from coord.core.replica.peers.links import Link
from coord.core.replica.peers.pieces import FRAME_BYTES_MAX
from coord.server.driver.net.buffers import SEND_BYTES, receive, send_buffer_of
from coord.server.driver.net.poller import Handler, Poller
from coord.server.driver.net.readiness import BROKEN, READ, WRITE
from coord.server.driver.net.sockets import limit_unsent
from coord.server.driver.net.tls_socket import Stream, TlsSocket

LENGTH: Final = Struct(">I")
PIECE_MS: Final = 60
"""A piece of a long message is what the link carries in this time. The kernel gets another while it
has less than two unsent: with less in hand, a busy replica would leave the link idle."""
PIECE_BYTES_MIN: Final = 2 << 10
PIECE_BYTES_MAX: Final = 64 << 10
BLIND_PIECE_BYTES: Final = 16 << 10
"""The size of a piece on a system that does not tell what a link carries."""
HELLO_BYTES_MAX: Final = 64 << 10
"""The limit on a frame until the peer has sent its Hello: the first message, and far shorter."""
NO_FRAME: Final = LENGTH.pack(0x7FFFFFFF)
"""A replica of any release closes the connection without a reply when it reads this."""


class PeerSocket(Handler):
    """The socket of a `Link`, the connection to one other replica."""

    __deletable__ = ("link",)

    def __init__(
        self,
        poller: Poller,
        sock: Stream,
        address: str,
        received: Callable[[Link, bytes], None],
        refused: Callable[[Link, PeerMessageError], None],
        lost: Callable[[Link], None],
    ) -> None:
        """`received` takes each frame, and `refused` its errors. `lost` is called at the end."""
        self.address = address
        self.link: Link
        self.closed = trio.Event()
        self.vouches_for: Callable[[int], bool] = lambda _peer: True
        """Whether the link's certificate, if one is required, fits a replica id."""
        self._poller = poller
        self._socket = sock
        self._plain = sock.socket if isinstance(sock, TlsSocket) else sock
        self._received = received
        self._refused = refused
        self._lost = lost
        self._frames = FrameBuffer(FRAME_BYTES_MAX)
        self._send_buffer = send_buffer_of(sock)
        self._send_buffer.share_records()  # replicas of every release decrypt all that they read
        self._is_flush_due = False
        self._has_backlog = False
        self._kernel_bytes_max = 2 * BLIND_PIECE_BYTES
        limit_unsent(sock, self._kernel_bytes_max)
        self._closing = False
        self._is_closed = False
        """Mirrors `closed`, which is slower to read."""
        self._events = READ

    def start(self, link: Link) -> None:
        """Begin to receive for this link."""
        self.link = link
        link.count_packets = partial(packets_of, self._plain)
        link.on_backlog = self._note_backlog
        self._poller.add(self._socket.fileno(), self, READ)

    @property
    def unsent_bytes(self) -> int:
        """The bytes that the socket has not taken yet."""
        return self._send_buffer.unsent_bytes

    def send(self, frame: bytes) -> None:
        """Queue one frame."""
        if not (self._closing or self._is_closed):
            self._put(frame)
            self._flush_soon()

    def _put(self, frame: bytes) -> None:
        head = BytesWriter()
        write_i32_be(head, len(frame))
        if len(frame) < SEND_BYTES:
            head.write(frame)
        self._send_buffer.put(head.getvalue())
        if len(frame) >= SEND_BYTES:  # not copied: the links of all members share it
            self._send_buffer.put(frame)

    def close(self) -> None:
        """Close at the next flush, after sending as much as the socket takes at once."""
        self._closing = True
        self._flush_soon()

    def ready(self, events: int) -> None:
        """Handle the socket's events."""
        if events & (READ | BROKEN):
            data = receive(self._socket)
            if data is None:
                return
            if not data:
                self._shut()
                return
            try:
                frames = self._frames.feed(data)
            except FrameError:
                self._shut()
                return
            for frame in frames:
                if self._closing:
                    return
                try:
                    self._received(self.link, frame)
                except PeerMessageError as error:
                    self._refused(self.link, error)
            if self._frames.held_bytes:
                self._note_unfinished()
        if events & WRITE and not self._is_closed:
            self._flush_soon()

    def _note_unfinished(self) -> None:
        if self._frames.held_bytes > HELLO_BYTES_MAX and not self.link.ready:
            self._shut()
        else:
            self.link.arriving_bytes = self._frames.wanted_bytes

    def flush(self) -> None:
        """Send the queued frames, and close if that was requested."""
        self._is_flush_due = False
        if self._is_closed:
            return
        try:
            empty = self._send_buffer.send()
            if empty and self._has_backlog:
                empty = self._send_pieces()
        except OSError:
            self._shut()
            return
        if self._closing:
            self._shut()
            return
        wanted = READ if empty else READ | WRITE
        if wanted != self._events:
            self._events = wanted
            self._poller.change(self._socket.fileno(), wanted)

    def _note_backlog(self) -> None:
        self._has_backlog = True
        self._flush_soon()

    def _send_pieces(self) -> bool:
        """Send from the backlog while the kernel has room; return whether nothing is left."""
        backlog = self.link.backlog
        while backlog.size:
            size = self._piece_bytes()
            if not size:
                return False
            self._put(backlog.take(size))
            if not self._send_buffer.send():
                return False
        self._has_backlog = False
        return True

    def _piece_bytes(self) -> int:
        """Return the size of the next piece; 0 if it must wait (rule 2 in `pieces`)."""
        sending = sending_of(self._plain)
        if sending is None:
            return BLIND_PIECE_BYTES
        bytes_per_ms, unsent_bytes = sending
        size = max(PIECE_BYTES_MIN, min(PIECE_MS * bytes_per_ms, PIECE_BYTES_MAX))
        if 2 * size != self._kernel_bytes_max:
            self._kernel_bytes_max = 2 * size
            limit_unsent(self._socket, 2 * size)  # also decides when the poller reports room
        return size if unsent_bytes < 2 * size else 0

    def _flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self._poller.flush_soon(self)

    def _shut(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._poller.remove(self._socket.fileno())
            self._socket.close()
            self.closed.set()
            self._lost(self.link)
            # Free the memory now, not when the garbage collector finds the cycle.
            self._frames.drop()
            self._send_buffer.drop()
            del self.link
