"""Both ends of a connection between a client and a server, without I/O: bytes in, events out.

Each message is a *frame*: a length of four bytes, then that many bytes. The first frames, the
*greetings*, attach the connection to a new or resumed session. A greeting may have an *appendix*
behind its record, which ZooKeeper ignores: `SHARED_RECORDS`, or the offer of `crash`.

Each end is a machine with four states and a table of transitions. A step that the table lacks is
the caller's mistake and raises StateError. A mistake of the peer raises FrameError and ends the
connection.

Source: org/apache/zookeeper/server/NIOServerCnxn.java, ZooKeeperServer.java
(processConnectRequest), ClientCnxn.java, ClientCnxnSocket.java.
"""

import enum
from collections.abc import Sequence
from typing import Any, Final

import attr
import attrs
from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be

from coord.base import jute
from coord.base.frozen import frozen, record
from coord.base.wire.crash import OFFER
from coord.base.wire.frames import FRAME_BYTES_MAX, FrameBuffer, FrameError, encode_frame
from coord.base.wire.multi import LongMultiRequest
from coord.base.wire.numbers import Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse, WatcherEvent
from coord.base.wire.requests import ExistsRequest, GetChildren2Request, GetDataRequest

COMMANDS: Final = frozenset(
    b"conf cons crst dirs dump envi gtmk hash isro "
    b"mntr ruok srst srvr stat stmk tell wchc wchp wchs".split()
)
"""The four-letter words. Read as a length, each is far too large, so none can begin a frame."""

GREETING_BYTES_MAX: Final = 1024
"""The limit for a ConnectRequest, which has 45 bytes. Its sender has no session yet."""

KEPT_BYTES_MAX: Final = 4 * FRAME_BYTES_MAX
"""The most bytes that may arrive between a ConnectRequest and the server's answer to it."""

PASSWORD_BYTES: Final = 16

SHARED_RECORDS: Final = b"shared_records"
"""The appendix by which a client announces that it reads several frames from one TLS record.

An offer of `release_on_crash` announces the same, and takes its place: older replicas compare the
whole appendix with the offer that they expect. Every client that makes the offer is coord's."""

_READS: Final = frozenset({ExistsRequest, GetChildren2Request, GetDataRequest})
_NOTIFICATION: Final[int] = int(Xid.NOTIFICATION)
_REQUEST_HEADER_BYTES: Final = 8
_REPLY_HEADER_BYTES: Final = 16


class StateError(Exception):
    """The call is not allowed in the connection's current state."""


class ServerState(enum.Enum):
    """The states of the server's end."""

    GREETING = "a command or a ConnectRequest must come first"
    ATTACHING = "the server is looking for the session, or making it"
    OPEN = "requests and replies"
    CLOSED = "nothing that arrives matters any more"


class ServerStep(enum.Enum):
    """The causes of a transition at the server's end."""

    COMMAND = "a four-letter word arrived"
    CONNECT = "a ConnectRequest arrived"
    ACCEPT = "the server has the session"
    REFUSE = "the server has no such session"
    BREAK = "the client sent what is no frame"


SERVER_TRANSITIONS: dict[tuple[ServerState, ServerStep], ServerState] = {
    (ServerState.GREETING, ServerStep.COMMAND): ServerState.CLOSED,
    (ServerState.GREETING, ServerStep.CONNECT): ServerState.ATTACHING,
    (ServerState.GREETING, ServerStep.BREAK): ServerState.CLOSED,
    (ServerState.ATTACHING, ServerStep.ACCEPT): ServerState.OPEN,
    (ServerState.ATTACHING, ServerStep.REFUSE): ServerState.CLOSED,
    (ServerState.ATTACHING, ServerStep.BREAK): ServerState.CLOSED,
    (ServerState.OPEN, ServerStep.BREAK): ServerState.CLOSED,
}


@frozen
class Command:
    """A word of `COMMANDS`: answer with text and close the connection."""

    word: str


ServerEvent = Command | ConnectRequest | bytes
"""What arrives at a server; the bytes are a whole request without its length."""


class ServerConnection:
    """The server's end. Pass all bytes to `receive`, and close the connection on a FrameError.

    `receive` first returns a Command or a ConnectRequest. Answer a ConnectRequest with `accept` or
    `refuse`, and do not read from the socket until then. After `accept`, call `receive(b"")` once,
    because clients send requests early. From then on `receive` returns whole requests as bytes: the
    xid at offset 0, the op code at 4, the body from 8.
    """

    __slots__ = ("_frames", "_has_read_only", "_kept", "_state", "appendix")

    def __init__(self, frame_bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._state = ServerState.GREETING
        self._frames = FrameBuffer(frame_bytes_max, _REQUEST_HEADER_BYTES, "a request")
        self._kept = bytearray()
        self._has_read_only = False
        self.appendix = b""
        """The bytes behind the client's ConnectRequest."""

    @property
    def state(self) -> ServerState:
        """The current state."""
        return self._state

    @property
    def reads_shared_records(self) -> bool:
        """Whether the client's greeting allows several frames in one TLS record."""
        return self.appendix == SHARED_RECORDS or self.appendix.startswith(OFFER)

    @property
    def kept_bytes(self) -> int:
        """The bytes that wait until the session is attached."""
        return len(self._kept)

    @property
    def unfinished_bytes(self) -> int:
        """The bytes received of an incomplete request."""
        return self._frames.held_bytes

    @property
    def wanted_bytes(self) -> int:
        """The full size of the incomplete request; 0 if there is none."""
        return self._frames.wanted_bytes

    def let_go(self) -> None:
        """Close this end and free its buffers."""
        self._state = ServerState.CLOSED
        self._kept = bytearray()
        self._frames.drop()

    def receive(self, data: bytes) -> Sequence[ServerEvent]:
        """Take the bytes that arrived; return the complete events, in order."""
        try:
            if self._state is ServerState.OPEN and not self._kept:
                return self._frames.feed(data)
            return self._receive_kept(data)
        except FrameError:
            self._go(ServerStep.BREAK)
            raise

    def accept(self, response: ConnectResponse, appendix: bytes = b"") -> bytes:
        """Return the frame that gives the client its session.

        It ends with the read-only byte only if the request did: old clients do not know that byte.
        """
        self._go(ServerStep.ACCEPT)
        return self._response(response, appendix)

    def refuse(self) -> bytes:
        """Return the frame that tells the client that its session is gone; then close."""
        self._go(ServerStep.REFUSE)
        return self._response(ConnectResponse(0, 0, 0, bytes(PASSWORD_BYTES)), b"")

    def _receive_kept(self, data: bytes) -> Sequence[ServerEvent]:
        if self._state is ServerState.CLOSED:
            return []
        self._kept += data
        if self._state is ServerState.OPEN:
            kept, self._kept = bytes(self._kept), bytearray()
            return self._frames.feed(kept)
        if self._state is ServerState.GREETING:
            return self._greeting()
        if len(self._kept) > KEPT_BYTES_MAX:
            raise FrameError(
                f"the client sent over {KEPT_BYTES_MAX} bytes before its session was attached; it"
                " must wait for the answer to its ConnectRequest before it sends so much"
            )
        return []

    def _greeting(self) -> Sequence[ServerEvent]:
        word = bytes(self._kept[:4])
        if len(word) < 4:
            return []
        if word in COMMANDS:
            self._go(ServerStep.COMMAND)
            return [Command(word.decode())]
        end = 4 + int.from_bytes(word)
        if end - 4 > GREETING_BYTES_MAX:
            raise FrameError(_wrong_protocol(self._kept))
        if len(self._kept) < end:
            return []
        body = bytes(self._kept[4:end])
        del self._kept[:end]
        request, self.appendix = _decode_greeting(ConnectRequest, body)
        self._has_read_only = request.has_read_only
        self._go(ServerStep.CONNECT)
        return [request]

    def _response(self, response: ConnectResponse, appendix: bytes) -> bytes:
        read_only = bool(response.read_only) if self._has_read_only else None
        return encode_frame(jute.encode(attrs.evolve(response, read_only=read_only)) + appendix)

    def _go(self, step: ServerStep) -> None:
        try:
            self._state = SERVER_TRANSITIONS[self._state, step]
        except KeyError:
            raise StateError(
                f"internal error in coord, please report it: the step {step.name} is not allowed in"
                f" the connection's state {self._state.name}"
            ) from None
        if self._state is ServerState.CLOSED:
            self._kept = bytearray()


def _wrong_protocol(beginning: bytearray) -> str:
    """Name the protocol of a peer that sent neither a command nor a ConnectRequest."""
    if beginning.startswith(b"\x16\x03"):
        return (
            "the client speaks TLS, but this port does not: connect it to the TLS port, or turn"
            " its TLS off"
        )
    if beginning.startswith((b"GET ", b"HEAD", b"POST", b"PUT ", b"OPTI")):
        return (
            "the client speaks HTTP, but this port is for ZooKeeper's protocol: use the replica's"
            " admin_address"
        )
    return (
        f"the first bytes, {bytes(beginning[:8])!r}, are not ZooKeeper's protocol: check which"
        " program connects to this port"
    )


class ClientState(enum.Enum):
    """The states of the client's end."""

    NEW = "nothing was sent"
    GREETING = "the ConnectRequest was sent; requests may follow it at once"
    OPEN = "requests and replies"
    CLOSED = "nothing that arrives matters any more"


class ClientStep(enum.Enum):
    """The causes of a transition at the client's end."""

    CONNECT = "the client sends its ConnectRequest"
    SEND = "the client sends a request"
    ACCEPTED = "a ConnectResponse with a session arrived"
    REFUSED = "a ConnectResponse without one arrived"
    BREAK = "the server sent what is no frame"


CLIENT_TRANSITIONS: dict[tuple[ClientState, ClientStep], ClientState] = {
    (ClientState.NEW, ClientStep.CONNECT): ClientState.GREETING,
    (ClientState.NEW, ClientStep.BREAK): ClientState.CLOSED,
    (ClientState.GREETING, ClientStep.SEND): ClientState.GREETING,
    (ClientState.GREETING, ClientStep.ACCEPTED): ClientState.OPEN,
    (ClientState.GREETING, ClientStep.REFUSED): ClientState.CLOSED,
    (ClientState.GREETING, ClientStep.BREAK): ClientState.CLOSED,
    (ClientState.OPEN, ClientStep.SEND): ClientState.OPEN,
    (ClientState.OPEN, ClientStep.BREAK): ClientState.CLOSED,
}


@attr.s(auto_attribs=True, init=False, order=False, unsafe_hash=True)
class Reply:
    """What the server answers to one request."""

    xid: int
    zxid: int
    error: int
    """0, or the code of a `ZooKeeperError`."""
    body: bytes
    """The encoded reply; empty after an error."""

    def __init__(self, xid: int, zxid: int, error: int, body: bytes) -> None:
        self.xid = xid  # written out, so that mypyc makes a C struct of the class
        self.zxid = zxid
        self.error = error
        self.body = body


@record
class Notification:
    """A watch event."""

    zxid: int
    """The change's zxid; -1 from ZooKeeper up to 3.8, and for an event missed while
    disconnected or hidden by an ACL."""
    event: WatcherEvent


ClientEvent = ConnectResponse | Reply | Notification


class ClientConnection:
    """The client's end. Send `connect_frame`'s result, then pass all bytes to `receive`.

    `receive` first returns a ConnectResponse. A timeout of 0 or less in it means that the session
    does not exist, and nothing follows.
    """

    __slots__ = ("_frames", "_state", "appendix")

    def __init__(self, reply_bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._state = ClientState.NEW
        self._frames = FrameBuffer(reply_bytes_max)
        self.appendix = b""
        """The bytes behind the server's ConnectResponse."""

    @property
    def state(self) -> ClientState:
        """The current state."""
        return self._state

    def connect_frame(self, request: ConnectRequest, appendix: bytes = b"") -> bytes:
        """Return the first frame to send."""
        self._go(ClientStep.CONNECT)
        return encode_frame(jute.encode(request) + appendix)

    def encode_request(self, xid: int, opcode: int, record: object | None = None) -> bytes:
        """Return the frame of a request, whose record may be encoded already.

        Raises EncodeError for a record that cannot be sent, such as one over the limit, at which a
        server would close the connection.
        """
        if self._state is not ClientState.OPEN:  # a send changes no state here: save the lookup
            self._go(ClientStep.SEND)
        body = record if isinstance(record, bytes) else _encode(record)
        length = _REQUEST_HEADER_BYTES + len(body)
        if length > FRAME_BYTES_MAX and not isinstance(record, LongMultiRequest):
            raise jute.EncodeError(
                f"the request has {length} bytes, but the limit is {FRAME_BYTES_MAX}: write less"
                " data, or split it over several znodes or requests"
            )
        frame = BytesWriter()
        write_i32_be(frame, length)
        write_i32_be(frame, xid)
        write_i32_be(frame, opcode)
        frame.write(body)
        return frame.getvalue()

    def receive(self, data: bytes) -> list[ClientEvent]:
        """Take the bytes that arrived; return the complete events, in order."""
        if self._state is ClientState.CLOSED:
            return []
        try:
            return self._receive(data)
        except FrameError:
            self._go(ClientStep.BREAK)
            raise

    def _receive(self, data: bytes) -> list[ClientEvent]:
        if self._state is ClientState.NEW and data:
            raise FrameError(
                "the server sent data before the handshake, so it is neither coord nor ZooKeeper:"
                " check the port"
            )
        events: list[ClientEvent] = []
        for frame in self._frames.feed(data):
            if self._state is ClientState.OPEN:
                events.append(_reply_or_notification(frame))
            elif self._state is ClientState.GREETING:
                events.append(self._greeting(frame))
        return events

    def _greeting(self, frame: bytes) -> ConnectResponse:
        response, self.appendix = _decode_greeting(ConnectResponse, frame)
        self._go(ClientStep.ACCEPTED if response.timeout_ms > 0 else ClientStep.REFUSED)
        return response

    def _go(self, step: ClientStep) -> None:
        try:
            self._state = CLIENT_TRANSITIONS[self._state, step]
        except KeyError:
            raise StateError(
                f"internal error in coord, please report it: the step {step.name} is not allowed in"
                f" the connection's state {self._state.name}"
            ) from None


def _encode(record: Any) -> bytes:
    """Return the bytes of a request's record. The frequent reads need no interpreter."""
    if type(record) in _READS:
        path: object = record.path
        watch: object = record.watch
        if isinstance(path, str) and isinstance(watch, bool) and path.isascii():
            body = BytesWriter()
            write_i32_be(body, len(path))
            body.write(path.encode())
            body.append(1 if watch else 0)
            return body.getvalue()
    return b"" if record is None else jute.encode(record)


def _reply_or_notification(frame: bytes) -> Reply | Notification:
    if len(frame) < _REPLY_HEADER_BYTES:
        raise FrameError(
            f"the server sent a reply of {len(frame)} bytes, which is too short for its header; the"
            " client drops this connection and reconnects. If it recurs, check that the address is"
            " that of coord or ZooKeeper"
        )
    xid, zxid, error = read_i32_be(frame, 0), read_i64_be(frame, 4), read_i32_be(frame, 12)
    if xid == _NOTIFICATION:
        return Notification(zxid, _event_in(frame))
    return Reply(xid, zxid, error, frame[_REPLY_HEADER_BYTES:])


def _event_in(frame: bytes) -> WatcherEvent:
    at = _REPLY_HEADER_BYTES
    if len(frame) > at + 12 and read_i32_be(frame, at + 8) == len(frame) - at - 12:
        path = frame[at + 12 :]
        if path.isascii():  # as in `_encode`
            return WatcherEvent(read_i32_be(frame, at), read_i32_be(frame, at + 4), path.decode())
    return _decode(WatcherEvent, frame, at)


def _decode_greeting[Record](cls: type[Record], frame: bytes) -> tuple[Record, bytes]:
    try:
        record, end = jute.decode(cls, frame)
    except jute.DecodeError as error:
        raise FrameError(str(error)) from error
    return record, frame[end:]


def _decode[Record](cls: type[Record], frame: bytes, offset: int) -> Record:
    try:
        return jute.decode(cls, frame, offset)[0]
    except jute.DecodeError as error:
        raise FrameError(str(error)) from error
