"""Frames: a length of four bytes, then that many bytes.

Replies and notifications are frequent, so this module encodes and frames them in one step. Source:
org/apache/zookeeper/server/NIOServerCnxn.java, ClientCnxnSocket.java.
"""

from typing import Final

from librt.strings import BytesWriter, read_i32_be, write_i32_be, write_i64_be

from coord.base.wire.numbers import KeeperState, Xid

FRAME_BYTES_MAX: Final = 0xFFFFF
"""ZooKeeper's limit in both directions (jute.maxbuffer). Clients refuse longer frames."""
REQUEST_BYTES_MAX: Final = 16 << 20
"""The greatest value of the setting `request_bytes_max`: half of what a client may leave unread."""

_LENGTH_BYTES: Final = 4
_REPLY_HEADER_BYTES: Final = 16
_NOTIFICATION_BYTES: Final = 28  # header, type, state and the length of the path
# Plain numbers: reading an enum member costs a dictionary lookup.
_NOTIFICATION: Final = int(Xid.NOTIFICATION)
_SYNC_CONNECTED: Final = int(KeeperState.SYNC_CONNECTED)


class FrameError(ValueError):
    """The peer sent an invalid length or a wrong first frame. The connection must close.

    A complete frame with an unreadable body is no FrameError: only that request fails.
    """


class FrameBuffer:
    """Cuts a stream into frames.

    It holds at most one incomplete frame. Each byte is copied a fixed number of times, however
    small the pieces that arrive.
    """

    __slots__ = ("_held", "_least", "_limit", "_wanted", "_what")

    def __init__(self, limit: int = FRAME_BYTES_MAX, least: int = 0, what: str = "a frame") -> None:
        """`what` names a frame in error messages."""
        self._what = what
        self._limit = limit
        self._least = least
        self._held = bytearray()
        self._wanted = _LENGTH_BYTES
        """How many bytes `_held` needs before `feed` can go on: a length, or a whole frame."""

    @property
    def held_bytes(self) -> int:
        """The bytes received of the incomplete frame."""
        return len(self._held)

    @property
    def wanted_bytes(self) -> int:
        """The full size of the incomplete frame, as far as it is known; 0 if there is none."""
        return self._wanted if self._held else 0

    def drop(self) -> None:
        """Discard the incomplete frame at the end of the stream."""
        self._held = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Take the bytes that arrived; return the complete frames, without their lengths.

        Raises FrameError for a length out of bounds. Earlier frames of the same call are then lost.
        """
        if self._held:
            self._held += data
            if len(self._held) < self._wanted:
                return []
            data = bytes(self._held)
            self._held = bytearray()
        frames = []
        least, limit = self._least, self._limit
        size = len(data)
        at, start = 0, _LENGTH_BYTES
        while start <= size:
            length: int = read_i32_be(data, at)
            if not least <= length <= limit:
                raise FrameError(
                    f"{self._what} has {length} bytes, but must have {least} to {limit}, so the"
                    " connection is closed: send less data at once, or check that both sides speak"
                    " ZooKeeper's protocol"
                )
            end = start + length
            if end > size:
                break
            frames.append(data[start:end])
            at = end
            start = end + _LENGTH_BYTES
        if at < size:
            self._held += data[at:]
            self._wanted = _LENGTH_BYTES if start > size else end - at
        return frames


def encode_frame(body: bytes) -> bytes:
    """Return `body` as a frame."""
    return len(body).to_bytes(4, "big") + body


def encode_reply(xid: int, zxid: int, error: int, body: bytes = b"") -> bytes:
    """Return the frame of a reply; one with an error has no body."""
    frame = _reply_header(xid, zxid, error, len(body))
    frame.write(body)
    return frame.getvalue()


def encode_reply_header(xid: int, zxid: int, body_bytes: int) -> bytes:
    """Return the frame of a successful reply up to its body."""
    return _reply_header(xid, zxid, 0, body_bytes).getvalue()


def encode_notification(event_type: int, path: bytes, zxid: int) -> bytes:
    """Return the frame that tells a client of one event."""
    frame = BytesWriter()
    write_i32_be(frame, _NOTIFICATION_BYTES + len(path))
    write_i32_be(frame, _NOTIFICATION)
    write_i64_be(frame, zxid)
    write_i32_be(frame, 0)
    write_i32_be(frame, event_type)
    write_i32_be(frame, _SYNC_CONNECTED)
    write_i32_be(frame, len(path))
    frame.write(path)
    return frame.getvalue()


def _reply_header(xid: int, zxid: int, error: int, body_bytes: int) -> BytesWriter:
    frame = BytesWriter()
    write_i32_be(frame, _REPLY_HEADER_BYTES + body_bytes)
    write_i32_be(frame, xid)
    write_i64_be(frame, zxid)
    write_i32_be(frame, error)
    return frame
