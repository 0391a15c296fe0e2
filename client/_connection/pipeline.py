"""The requests of one connection, from their encoding to their replies.

Servers answer in the order of the requests, so a reply belongs to the oldest one that has none.
`connection` has the tasks that move the bytes. With TLS, the bytes pass through `TlsRecords` right
before and after the transport, and all else is the same.

Compiled code looks a method of `self` up by name if the class has an interpreted subclass. So the
frequent calls here name the class.
"""

import logging
import os
import sys
from collections import deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Final, NoReturn

import trio
from mypy_extensions import mypyc_attr

from coord.base import jute
from coord.base.jute import EncodeError
from coord.base.wire.connection import ClientConnection, ClientEvent, Notification, Reply
from coord.base.wire.errors import (
    DISK_FULL_ZXID,
    BadVersion,
    ConnectionLoss,
    NoAuth,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    NotEmpty,
    QuotaExceeded,
    SessionClosedRequireSaslAuth,
    SessionExpired,
    SessionMoved,
)
from coord.base.wire.numbers import ABILITIES_PATH, CreateFlag, OpCode, Xid
from coord.base.wire.opcodes import EXCHANGES
from coord.base.wire.pings import PROOF, QUESTION
from coord.base.wire.requests import (
    AuthRequest,
    CreateRequest,
    GetDataRequest,
    SyncRequest,
)
from coord.client._base.errors import ReplyLost, refusal
from coord.client._base.inputs.arguments import refuse_odd_request
from coord.client._base.runtime.parking import park
from coord.client._base.runtime.proofs import Proofs
from coord.client._base.runtime.tls_records import TlsRecords
from coord.client._base.runtime.tls_stream import TlsStream
from coord.client._base.session import Clock, Session

Decode = Callable[[bytes], Any]
"""Decodes the body of a reply; raises ValueError if it is malformed."""


_log = logging.getLogger("coord.client.pending")


OUTBOX_BYTES_MAX: Final = 4 * 1024 * 1024
"""The limit of unwritten bytes: room for a few of the largest requests."""

UNBATCHED_MAX: Final = 2
"""So many requests in flight are written at once. Later ones are batched, as by Nagle's rule."""

EARLY_BYTES: Final = 8 * 1024
"""So many bytes leave without waiting for the writer task. The servers then work on them while the
client's other tasks make the next ones."""

REPLY_BYTES_MAX: Final = 65 * 1024 * 1024
"""A longer reply breaks the connection. coord sends lists of names of up to 64 MiB; ZooKeeper has
no limit."""

RECEIVE_BYTES: Final = 64 * 1024
XID_MAX: Final = 0x7FFFFFFF
ORDERED: Final = frozenset(
    {OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL, OpCode.DELETE}
    | {OpCode.SET_DATA, OpCode.SET_ACL, OpCode.MULTI, OpCode.RECONFIG, OpCode.SYNC}
)
"""The requests that pass through the leader. Their replies prove that the session lived there."""

_CLOSED: Final = "the server closed the connection, so the client reconnects"
_PROVING: Final = ORDERED | {OpCode.PING}
_REFUSALS: Final = (SessionExpired.code, SessionMoved.code)
_LOGIN_REQUIRED: Final = SessionClosedRequireSaslAuth.code
_NO_AUTH: Final[int] = NoAuth.code
_MULTIS: Final = frozenset({OpCode.MULTI, OpCode.MULTI_READ})
_REFUSED_PART: Final = b"\xff\xff\xff\xff\0" + 2 * _NO_AUTH.to_bytes(4, "big", signed=True)

DECIDED: Final = frozenset(
    {0, NoNode.code, BadVersion.code, NoChildrenForEphemerals.code, NodeExists.code, NotEmpty.code}
)
"""Results that show that an ORDERED request went through the leader. Other errors are no proof."""


class ConnectionBroken(Exception):  # noqa: N818  (named after what happened)
    """The connection is unusable."""


class LoginRefused(ConnectionBroken):
    """The client has given a connection up, because the server has refused a login."""


class NotSent(Exception):  # noqa: N818  (named after what happened)
    """The request was not carried out, so the next connection may send it."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Pending:
    """A request and, later, its outcome."""

    __slots__ = ("_outcome", "_wake", "opcode", "request", "sent_at", "size", "then", "zxid")

    def __init__(
        self, opcode: OpCode, request: object, then: Callable[[Reply], None] | None = None
    ) -> None:
        self.opcode = opcode
        self.request = request
        self.then = then
        """Called with the reply before the reader handles any later reply or event."""
        self.sent_at = 0.0
        """When it was sent, by the client's clock."""
        self.size = 0
        self.zxid = 0
        """The last zxid that the client had seen when it sent the request."""
        self._outcome: Reply | Exception | None = None
        self._wake: Callable[[], object] | None = None

    def settled(self) -> Coroutine[Any, Any, None]:
        """Wait for the outcome. After a cancellation the reply is ignored."""
        return park(self)

    def when_settled(self, function: Callable[[], object] | None) -> None:
        """Set the function to call at the outcome, instead of waking a task."""
        self._wake = function

    @property
    def reply(self) -> Reply:
        """The reply. Raises the reason if there is none."""
        outcome = self._outcome
        if type(outcome) is Reply:
            return outcome
        assert isinstance(outcome, Exception)
        raise outcome

    @property
    def is_settled(self) -> bool:
        """Whether the request has an outcome."""
        return self._outcome is not None

    @property
    def is_lost(self) -> bool:
        """Whether the connection broke after it was sent and before the reply came."""
        return isinstance(self._outcome, ReplyLost)

    @property
    def loss(self) -> ReplyLost | None:
        """The error of a request whose reply was lost."""
        return self._outcome if isinstance(self._outcome, ReplyLost) else None

    @property
    def is_unsent(self) -> bool:
        """Whether the connection broke before it was sent."""
        return isinstance(self._outcome, NotSent)

    @property
    def error(self) -> int | None:
        """0, an error code, ConnectionLoss's code for a lost reply, or None without a reply."""
        if isinstance(self._outcome, Reply):
            return self._outcome.error
        return ConnectionLoss.code if self.is_lost else None

    @property
    def path(self) -> str:
        """The znode it is about; "" where there is none, or several."""
        return getattr(self.request, "path", None) or ""

    @property
    def ephemerals(self) -> list[str]:
        """The paths of the ephemeral znodes that the request creates, except sequential ones."""
        parts = getattr(self.request, "operations", (self,))
        made = [part.request for part in parts if isinstance(part.request, CreateRequest)]
        return [request.path for request in made if request.flags == CreateFlag.EPHEMERAL]

    def settle(self, outcome: Reply | Exception) -> None:
        """Set the outcome: a reply, or the reason why there will be none."""
        self._outcome = outcome
        if self.then is not None and isinstance(outcome, Reply):
            self.then(outcome)
        if self._wake is not None:
            wake, self._wake = self._wake, None
            wake()

    def renew(self) -> None:
        """Clear the outcome, so that the request can be sent again."""
        self._outcome = None

    def decoded(self, decode: Decode | None, own: Callable[[str], str]) -> Any:
        """Return the decoded reply, or raise its error. `own` takes the chroot off a path."""
        reply = self.reply
        if reply.error:
            # In a variable the error would form a cycle with this frame, and keep the callers'
            # objects alive. A watch that the program has dropped must be freed at once.
            raise self._error_of(reply, own)
        if decode is not None:
            return decode(reply.body)
        record = EXCHANGES[self.opcode][1]
        return None if record is None else jute.decode(record, reply.body)[0]

    def _error_of(self, reply: Reply, own: Callable[[str], str]) -> Exception:
        error = refusal(reply.error, self.request, own)
        if reply.error == QuotaExceeded.code and reply.zxid == DISK_FULL_ZXID:
            error.reason = (
                "a server's disk is nearly full, so writes that add data are refused: run `coord"
                " status` to see which server needs space"
            )
        return error

    def _abandon(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        self._wake = None
        _log.debug(
            "%s %s was cancelled after it was sent, so its reply will be ignored",
            self.opcode.name.lower(),
            self.path,
        )
        return trio.lowlevel.Abort.SUCCEEDED


def new_sync() -> Pending:
    """Return a sync. Later reads of its connection see every write that was done before it."""
    return Pending(OpCode.SYNC, SyncRequest("/"))


def _layers_of(
    stream: trio.abc.Stream,
) -> tuple[TlsRecords | None, trio.abc.Stream, trio.socket.SocketType | None]:
    tls: TlsRecords | None = None
    if isinstance(stream, TlsStream):
        tls = stream.records
        stream = stream.transport_stream
    is_descriptor = sys.platform != "win32"  # a socket is no file descriptor there
    if is_descriptor and isinstance(stream, trio.SocketStream):
        return tls, stream, stream.socket
    return tls, stream, None


def _unwritten(socket: trio.socket.SocketType, data: bytes) -> bytes:
    """Write as much as the socket takes now, and return the rest."""
    try:
        return data[os.write(socket.fileno(), data) :]
    except OSError:
        return data  # the writer task meets the same error, and drops the connection


@mypyc_attr(allow_interpreted_subclasses=True)
class Pipeline:
    """The requests that were sent on one stream, or are about to be, and have no reply."""

    _tls: TlsRecords | None
    _transport: trio.abc.Stream
    """The stream that carries the bytes, which are encrypted if there is `_tls`."""
    _socket: trio.socket.SocketType | None
    """The transport's socket, if the client can read and write it without a task."""
    _is_writing: bool
    """Whether the writer task has bytes to send that are no longer in the outbox."""

    def __init__(  # noqa: PLR0915 - one for each field
        self,
        stream: trio.abc.Stream,
        zxid: int,
        in_flight: int,
        clock: Clock,
        on_event: Callable[[Notification], None],
        on_room: Callable[[], None],
    ) -> None:
        self.zxid = zxid
        """The last zxid seen; 0: none since the session began."""
        self.session: Session | None = None
        """The session that this connection serves; None before the handshake."""
        self.lost: str | None = None
        """Why the connection ended; None while it lives."""
        self.is_paused = False
        """Whether new requests must wait, because the client is about to switch servers."""
        self.stream = stream
        self._tls, self._transport, self._socket = _layers_of(stream)
        self._in_flight = in_flight
        self._clock = clock
        self._now: Callable[[], float] = trio.lowlevel.current_clock().current_time
        self.heard_at = self._now()
        """When the server was last heard, by Trio's clock."""
        self._on_event = on_event
        self._on_room = on_room
        self._wire = ClientConnection(REPLY_BYTES_MAX)
        self._xid = 0
        self._last_ordered_zxid = zxid
        """The zxid of the last reply, not counting pings, which may overtake other replies."""
        self._pending: deque[Pending] = deque()
        self._pings: deque[Pending] = deque()
        self._ping_answer: bytes | None = None
        """The last answer to a ping's question (`coord.base.wire.pings`); b"" from a server
        that ignores the question."""
        self._auths: deque[Pending] = deque()
        self._outbox: list[bytes] = []
        self._outbox_bytes = 0
        self._unsent = 0
        self._wake_writer = trio.Event()
        self._is_writing = False
        self._is_amid_reply = False
        """Whether a long reply is arriving. No other reply can come before its end."""
        self._is_taking = False
        self._afterwards: deque[Callable[[], None]] = deque()
        self.refused = ""
        """Why the server refused a credential, after which it closes the connection; else ""."""
        self.on_abilities: Callable[[Reply], bool] | None = None
        """Called with the server's abilities before a NoAuth is delivered, so that the error can
        explain itself. Returns whether to read the abilities at the next NoAuth too."""
        self.on_write: Callable[[], None] | None = None
        """Called once, after the reply to the first write."""
        self._held: list[ClientEvent] = []
        """A NoAuth reply and all later messages, buffered in order until the abilities arrive."""
        self._abilities_xid = 0

    def _settle_all(self) -> None:
        self._held.clear()  # buffered replies count as lost with the connection
        sent = len(self._pending) - self._unsent
        for number, pending in enumerate(self._pending):
            pending.settle(self._loss_of(pending) if number < sent else NotSent())
        for pending in (*self._pings, *self._auths):
            pending.settle(self._loss_of(pending))
        self._pending.clear()
        self._pings.clear()
        self._auths.clear()

    def _loss_of(self, pending: Pending) -> ReplyLost:
        if self.session is not None:
            self.session.doubts.update(pending.ephemerals)
        # Requests run in order. So if this one ran, its zxid is above that of the last reply.
        lost = ReplyLost(max(pending.zxid, self._last_ordered_zxid), self.session)
        lost.reason = self.refused
        return lost

    @property
    def room(self) -> int:
        """How many more requests may be posted now."""
        if self.lost is not None or self.is_paused or self._outbox_bytes >= OUTBOX_BYTES_MAX:
            return 0
        return self._in_flight - len(self._pending)

    def requests(self) -> Iterator[Pending]:
        """Return the requests that wait for replies, except pings and credentials."""
        return iter(self._pending)

    def post(self, pending: Pending) -> None:
        """Send a request, in call order. The connection must be alive.

        Raises EncodeError, with nothing sent, if the request cannot be encoded.
        """
        frame = Pipeline._enqueue(self, pending)
        if len(self._pending) <= UNBATCHED_MAX:
            frame = Pipeline._write_now(self, frame)
        if frame:
            self._unsent += 1
            self._send(frame)

    def post_together(self, requests: Sequence[Pending]) -> None:
        """Send a few requests with one write. One that cannot be encoded gets that error."""
        is_idle = len(self._pending) < UNBATCHED_MAX
        frames = []
        for each in requests:
            try:
                frames.append(Pipeline._enqueue(self, each))
            except EncodeError as error:
                each.settle(EncodeError(*error.args))
        data = b"".join(frames)
        if left := Pipeline._write_now(self, data) if is_idle else data:
            if len(left) == len(data):  # else any of them may have been sent
                self._unsent += len(frames)
            self._send(left)

    def _enqueue(self, pending: Pending) -> bytes:
        """Give a request its place among those that wait for replies; return its frame."""
        xid = self._xid % XID_MAX + 1
        try:
            frame = self._wire.encode_request(xid, pending.opcode, pending.request)
        except EncodeError:
            try:
                refuse_odd_request(pending.request)  # its error names the argument
            except ValueError as error:
                raise EncodeError(*error.args) from None
            raise
        self._xid = xid
        pending.size = len(frame)
        pending.sent_at = self._clock()
        pending.zxid = self.zxid
        self._pending.append(pending)
        return frame

    def post_ping(self) -> Pending:
        """Send a ping, which asks whether its reply is as good a proof as that of a sync."""
        question = b"" if self._ping_answer == b"" else QUESTION
        return self._post_aside(self._pings, Xid.PING, Pending(OpCode.PING, question))

    def try_pings(self) -> None:
        """Find out whether this server's pings are proofs, before a holder's first proof is due."""
        if self._ping_answer is None and not self._pings:
            self.post_ping()

    def post_auth(self, scheme: Any, credential: Any) -> Pending:
        """Send a credential. The encoder judges the user's arguments: mypyc would be stricter."""
        request = AuthRequest(0, scheme, credential)
        return self._post_aside(self._auths, Xid.AUTH, Pending(OpCode.AUTH, request))

    def _post_aside(self, queue: deque[Pending], xid: Xid, pending: Pending) -> Pending:
        """Send a ping or a credential. These have fixed xids, so their replies match by queue."""
        frame = self._wire.encode_request(xid, pending.opcode, pending.request)
        pending.sent_at = self._clock()
        pending.zxid = self.zxid
        queue.append(pending)
        if xid == Xid.PING:  # beside busy tasks, the writer task would make a proof late
            frame = self._write_now(frame)
        if frame:
            self._send(frame)
        return pending

    def _write_now(self, frame: bytes) -> bytes:
        """Write without waiting; return the part of the frame that the caller must still send."""
        if self._is_writing or self._outbox or self._socket is None:
            return frame
        tls = self._tls
        if tls is None:
            return _unwritten(self._socket, frame)
        if left := _unwritten(self._socket, tls.encrypt(frame)):
            tls.put_back(left)
            self._is_writing = True
            self._wake_writer.set()
        return b""

    def _send(self, frame: bytes) -> None:
        self._outbox.append(frame)
        self._outbox_bytes += len(frame)
        if self._outbox_bytes - len(frame) < EARLY_BYTES <= self._outbox_bytes:
            self._write_early()
        self._wake_writer.set()

    def _write_early(self) -> None:
        data = b"".join(self._outbox)
        self._outbox.clear()
        if len(left := self._write_now(data)) < len(data):
            self._unsent = 0
        self._outbox_bytes = len(left)
        if left:
            self._outbox.append(left)

    def _read_now(self, descriptor: int) -> None:
        """Handle what has arrived on the socket."""
        try:
            data = os.read(descriptor, RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            raise ConnectionBroken(
                f"the connection to the server broke, so the client reconnects: {error}"
            ) from None
        Pipeline._hear(self, data)

    def _hear(self, data: bytes) -> None:
        """Handle bytes that have arrived on the transport."""
        if not data:
            raise ConnectionBroken(_CLOSED)
        self.heard_at = self._now()
        if self._tls is None:
            Pipeline._take_all(self, data)
        else:
            Pipeline._decrypt(self, self._tls, data)

    def _decrypt(self, tls: TlsRecords, data: bytes) -> None:
        if plain := tls.decrypt(data):
            Pipeline._take_all(self, plain)
        if tls.failure is not None:
            raise ConnectionBroken(f"TLS has failed, so the client reconnects: {tls.failure}")
        if tls.has_ended:
            raise ConnectionBroken(_CLOSED)
        if tls.has_output:
            self._wake_writer.set()

    def _take_all(self, data: bytes) -> None:
        items = self._wire.receive(data)
        functions = self._afterwards
        self._is_amid_reply = not items
        self._is_taking = True
        try:
            for item in items:
                Pipeline._take(self, item)
        finally:
            self._is_taking = False
            while functions:
                functions.popleft()()
        self._on_room()

    def afterwards(self, function: Callable[[], None]) -> bool:
        """Call a function after the items that are being handled; return False if none are."""
        if self._is_taking:
            self._afterwards.append(function)
        return self._is_taking

    def _take(self, item: ClientEvent) -> None:  # noqa: C901 - every reply passes here
        if self._held:
            Pipeline._hold(self, item)
            return
        if type(item) is not Reply:
            assert isinstance(item, Notification)
            self._on_event(item)
            return
        xid = item.xid
        error = item.error
        queue = self._pending
        if xid < 0:
            queue = self._pings if xid == Xid.PING else self._auths
        oldest = (self._xid - len(self._pending)) % XID_MAX + 1
        if not queue or (queue is self._pending and xid != oldest):
            raise ConnectionBroken(
                f"the server broke the protocol: it sent a reply out of order (xid {xid}). The"
                " client reconnects; if this repeats, check any proxy between the two"
            )
        is_refused = error == _NO_AUTH or (  # `in` would raise and catch a TypeError each time
            queue[0].opcode in _MULTIS and item.body.find(_REFUSED_PART) >= 0
        )
        if is_refused and self.on_abilities is not None and not self._abilities_xid:
            self.post(Pending(OpCode.GET_DATA, GetDataRequest(ABILITIES_PATH, watch=False)))
            self._abilities_xid = self._xid
            self._held.append(item)
            return
        if error == _LOGIN_REQUIRED and xid >= 0 and not self._auths:
            self._refuse_all(item)
        pending = queue.popleft()
        if error in _REFUSALS:
            self._refused(item, pending)
        if item.zxid > 0:
            self.zxid = item.zxid
            if xid >= 0:
                self._last_ordered_zxid = item.zxid
        if pending.opcode in _PROVING:
            Pipeline._prove(self, pending, item)
        if not error and self.session is not None and self.session.doubts:
            self.session.doubt_beside(pending.ephemerals)
        pending.settle(item)

    def _hold(self, item: ClientEvent) -> None:
        self._held.append(item)
        if isinstance(item, Reply) and item.xid == self._abilities_xid:
            if self.on_abilities is not None and not self.on_abilities(item):
                self.on_abilities = None
            held, self._held = self._held, []
            for each in held:
                Pipeline._take(self, each)
            self._abilities_xid = 0

    def _prove(self, pending: Pending, reply: Reply) -> None:
        if self.session is None:
            return
        proofs: Proofs = self.session.proofs
        if pending.opcode in ORDERED:
            if reply.error in DECIDED:
                proofs.add(pending.sent_at, ordered=True)
                if self.on_write is not None and pending.opcode != OpCode.SYNC:
                    self._afterwards.append(self.on_write)
                    self.on_write = None
        elif not reply.error:
            self._ping_answer = reply.body
            proofs.add(pending.sent_at, ordered=reply.body == PROOF)

    def _refuse_all(self, reply: Reply) -> NoReturn:
        """Fail all pending requests with the server's "login required" error.

        The server answers only the first request, and runs none. If the others counted as lost, a
        read behind a sync would be repeated for ever.
        """
        refused = [*self._pending]
        self._pending.clear()
        self._unsent = 0
        for pending in refused:
            pending.settle(reply)
        raise ConnectionBroken(_CLOSED)

    def _refused(self, reply: Reply, pending: Pending) -> NoReturn:
        """Drop the connection: the session has expired or moved, and the request did not run.

        The next connection sends the request again, unless its caller demanded the expired session.
        """
        pending.settle(NotSent())
        if reply.error == SessionExpired.code:
            if self.session is not None and pending.opcode != OpCode.CLOSE_SESSION:
                self.session.end("the server says that the session has expired")
            raise ConnectionBroken(
                "the server says that the session has expired, so the client reconnects with a new"
                " session: acquire locks and create ephemeral znodes again"
            )
        raise ConnectionBroken(
            "the session has moved to another connection, so the client reconnects: if this"
            " repeats, check that no second process has resumed this session"
        )
