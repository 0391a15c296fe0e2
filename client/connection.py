"""One connection to a server: its handshake, its pings, and the requests that wait for replies.

A reader task handles replies and watch events in wire order. It never waits for the tasks that it
wakes, so user tasks cannot delay pings or each other.

Some replies are *proofs*: they show that the session was alive when the request was sent. The
client keeps its locks only while it has a recent proof; see `client.session`.
"""

import os
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final, NoReturn

import trio

from coord import jute
from coord.client._diagnosis.logs import LibraryLog
from coord.client._inputs.arguments import refuse_odd_request
from coord.client._network.release_on_crash import Lifeline
from coord.client.config import ClientConfig
from coord.client.errors import ReplyLost, refusal
from coord.client.session import Clock, Proofs, Session
from coord.frozen import frozen
from coord.jute import DecodeError, EncodeError
from coord.wire.connection import ClientConnection, ClientEvent, Notification, Reply
from coord.wire.crash import OFFER
from coord.wire.digest_md5 import answer
from coord.wire.errors import (
    DISK_FULL_ZXID,
    AuthFailed,
    BadVersion,
    ConnectionLoss,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    NotEmpty,
    QuotaExceeded,
    SessionExpired,
    SessionMoved,
    ThrottledOp,
)
from coord.wire.frames import FrameError
from coord.wire.numbers import CreateFlag, OpCode, Xid
from coord.wire.opcodes import EXCHANGES
from coord.wire.records import ConnectRequest, ConnectResponse
from coord.wire.requests import (
    AuthRequest,
    CreateRequest,
    GetEphemeralsReply,
    GetEphemeralsRequest,
    PingRequest,
    SaslReply,
    SaslRequest,
    SyncRequest,
)

Decode = Callable[[bytes], Any]
"""Decodes the body of a reply; raises ValueError if it is malformed."""


_log = LibraryLog("pending")


@frozen
class PendingRequest:
    """A request that has no outcome yet.

    for each in zk.pending():
        if each.seconds > 1:
            print(each.operation, each.path, each.is_sent, each.session)
    """

    operation: str
    """The operation, such as "get_data"."""
    path: str
    """The znode it is about; "" where there is none, or several."""
    seconds: float
    """How long it has waited: for the reply if it was sent, else for a connection."""
    is_sent: bool
    """Whether it was handed to a connection, so that servers may carry it out."""
    session: Session | None
    """The session that the request is tied to; None if it is unsent and any will do."""

    def __str__(self) -> str:
        since = (
            f"sent {self.seconds:.1f} s ago" if self.is_sent else f"unsent for {self.seconds:.1f} s"
        )
        return f"{self.operation} {self.path} ({since})"


class NotSent(Exception):  # noqa: N818  (named after what happened)
    """The request was not carried out, so the next connection may send it."""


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

    async def settled(self) -> None:
        """Wait for the outcome. After a cancellation the reply is ignored."""
        if self._outcome is None:
            self._wake = partial(trio.lowlevel.reschedule, trio.lowlevel.current_task())
            try:
                await trio.lowlevel.wait_task_rescheduled(self._abandon)
            finally:
                # If the wait itself raised, as with RecursionError, the reply must not wake the
                # task later from some other wait.
                self._wake = None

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
            error.add_note(
                "a server's disk is nearly full, so writes that add data are refused: run `coord"
                " status` to see which server needs space"
            )
        return error

    def seen(self, seconds: float, session: Session | None, *, is_sent: bool) -> PendingRequest:
        """Return the request as `zk.pending()` shows it."""
        return PendingRequest(self.opcode.name.lower(), self.path, seconds, is_sent, session)

    def _abandon(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        self._wake = None
        _log.debug(
            "%s %s was cancelled after it was sent, so its reply will be ignored",
            self.opcode.name.lower(),
            self.path,
        )
        return trio.lowlevel.Abort.SUCCEEDED


# The connection.


OUTBOX_BYTES_MAX = 4 * 1024 * 1024
"""The limit of unwritten bytes: room for a few of the largest requests."""

REPLY_BYTES_MAX = 65 * 1024 * 1024
"""A longer reply breaks the connection. coord sends lists of names of up to 64 MiB; ZooKeeper has
no limit."""

RECEIVE_BYTES = 64 * 1024

UNANSWERED_SECONDS = 2.5
"""The client pings a server that owes a reply and is silent for this long. After as long again it
drops the connection, whatever the session timeout: a proxy may stay open for a dead server."""

THROTTLED_SECONDS = 0.1
"""The pause before a request is repeated that a busy server has throttled."""

SLOWEST_BYTES_PER_SECOND = 32 * 1024
"""A large request gets time to travel at this rate before its reply is due."""

XID_MAX = 0x7FFFFFFF
ORDERED = frozenset(
    {OpCode.CREATE, OpCode.CREATE2, OpCode.CREATE_CONTAINER, OpCode.CREATE_TTL, OpCode.DELETE}
    | {OpCode.SET_DATA, OpCode.SET_ACL, OpCode.MULTI, OpCode.RECONFIG, OpCode.SYNC}
)
"""The requests that pass through the leader. Their replies prove that the session lived there."""

_PROVING = ORDERED | {OpCode.PING}
_REFUSALS = (SessionExpired.code, SessionMoved.code)

DECIDED = frozenset(
    {0, NoNode.code, BadVersion.code, NoChildrenForEphemerals.code, NodeExists.code, NotEmpty.code}
)
"""Results that show that an ORDERED request went through the leader. Other errors are no proof."""

FAILURES = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
    DecodeError,
    FrameError,
)
"""The errors by which a connection fails in normal operation."""


class ConnectionBroken(Exception):  # noqa: N818  (named after what happened)
    """The connection is unusable."""


class SessionConnection:
    """One connection to one server."""

    def __init__(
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
        self.stream = stream
        self.lifeline: Lifeline | None = None
        """Set before the handshake if the connection offers `release_on_crash`."""
        self._in_flight = in_flight
        self._clock = clock
        self._on_event = on_event
        self._on_room = on_room
        self._wire = ClientConnection(REPLY_BYTES_MAX)
        self._xid = 0
        self._last_ordered_zxid = zxid
        """The zxid of the last reply, not counting pings, which may overtake other replies."""
        self._pending: deque[Pending] = deque()
        self._pings: deque[Pending] = deque()
        self._auths: deque[Pending] = deque()
        self._outbox: list[bytes] = []
        self._outbox_bytes = 0
        self._unsent = 0
        self._wake_writer = trio.Event()
        self._is_writing = False
        self._early: list[Any] = []
        self.afterwards: list[Callable[[], None]] | None = None
        """While the reader handles the items of one read: the functions to call after the last."""
        self._is_amid_reply = False
        """Whether a long reply is arriving. No other reply can come before its end."""
        self._scope = trio.CancelScope()
        self.heard_at = trio.current_time()
        """When the server was last heard, by Trio's clock."""
        self.refused = ""
        """Why the server refused a credential, after which it closes the connection; else ""."""

    async def greet(
        self, session: Session | None, config: ClientConfig, *, read_only: bool = False
    ) -> ConnectResponse:
        """Ask to resume a session, or for a new one; return the server's response."""
        session_id, password = (0, bytes(16)) if session is None else (session.id, session.password)
        timeout_ms = round(config.session_timeout * 1000)
        request = ConnectRequest(0, self.zxid, timeout_ms, session_id, password, read_only)
        ended = "the server closed the connection during the handshake"
        if self.zxid:  # a server refuses a client that is ahead of it
            ended += (
                ": its data may be older than what this client has seen. If the ensemble was"
                " replaced or restored, restart this program"
            )
        else:
            ended += ": check that it has a quorum, and whether it needs TLS"
        offer = b"" if self.lifeline is None else OFFER + self.lifeline.ends
        response = await self._exchange_first(self._wire.connect_frame(request, offer), ended)
        assert isinstance(response, ConnectResponse)
        if not session_id:  # a new ensemble may have lower zxids, so a new session starts at 0
            self.zxid = self._last_ordered_zxid = 0
        return response

    @property
    def verdict(self) -> bytes:
        """The server's answer to the offer of `release_on_crash`."""
        return self._wire.appendix

    async def ask_first(self, opcode: OpCode, request: object) -> Reply:
        """Send a request of the handshake and return its reply, before `run` starts the reader."""
        self._xid += 1
        ended = (
            "the server closed the connection before it answered the first request: if this"
            " repeats, see the server's log"
        )
        frame = self._wire.encode_request(self._xid, opcode, request)
        reply = await self._exchange_first(frame, ended)
        assert isinstance(reply, Reply), (
            "the server sent a watch event before any watch was set: report this as a bug of the"
            " server"
        )
        return reply

    async def _exchange_first(self, frame: bytes, ended: str) -> object:
        await self.stream.send_all(frame)
        while not self._early:
            if not (data := await self.stream.receive_some(RECEIVE_BYTES)):
                raise ConnectionBroken(ended)
            self._early += self._wire.receive(bytes(data))
        return self._early.pop(0)

    async def aclose(self) -> None:
        """Close the stream, but not the session."""
        if self.lifeline is not None:
            self.lifeline.cut()
        await trio.aclose_forcefully(self.stream)

    async def run(self) -> None:
        """Run until the connection is lost; `lost` then has the reason."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._until_lost, self._read)
                    nursery.start_soon(self._until_lost, self._write)
                    nursery.start_soon(self._until_lost, self._ping)
                    nursery.start_soon(self._until_lost, self._expect_replies)
        finally:
            self.drop("the client closed the connection")
            await self.aclose()

    def drop(self, reason: str) -> None:
        """End the connection, and fail all its requests."""
        if self.lost is None:
            self.lost = reason
        self._scope.cancel()
        self._settle_all()  # not inline: Trio may keep the frame that cancels, and its variables

    def _settle_all(self) -> None:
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
        if self.lost is not None or self._outbox_bytes >= OUTBOX_BYTES_MAX:
            return 0
        return self._in_flight - len(self._pending)

    @property
    def is_busy(self) -> bool:
        """Whether it has requests that are not answered."""
        return bool(self._pending)

    def requests(self) -> Iterator[Pending]:
        """Yield the requests that wait for replies, except pings and credentials."""
        yield from self._pending

    def unanswered(self) -> Iterator[PendingRequest]:
        """Yield the requests that wait for replies, except pings."""
        now = self._clock()
        for pending in (*self._auths, *self._pending):
            yield pending.seen(now - pending.sent_at, self.session, is_sent=True)

    def post(self, pending: Pending) -> None:
        """Send a request, in call order. The connection must be alive.

        Raises EncodeError, with nothing sent, if the request cannot be encoded.
        """
        frame = self._enqueue(pending)
        if len(self._pending) == 1:  # as in Nagle's algorithm: later requests are batched
            frame = self._write_now(frame)
        if frame:
            self._unsent += 1
            self._send(frame)

    def post_together(self, requests: Sequence[Pending]) -> None:
        """Send a few requests with one write. One that cannot be encoded gets that error."""
        is_idle, frames = not self._pending, []
        for each in requests:
            try:
                frames.append(self._enqueue(each))
            except EncodeError as error:
                each.settle(EncodeError(*error.args))
        data = b"".join(frames)
        if left := self._write_now(data) if is_idle else data:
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
        """Send a ping."""
        return self._post_aside(self._pings, Xid.PING, Pending(OpCode.PING, PingRequest()))

    def post_auth(self, scheme: str, credential: bytes) -> Pending:
        """Send a credential."""
        request = AuthRequest(0, scheme, credential)
        return self._post_aside(self._auths, Xid.AUTH, Pending(OpCode.AUTH, request))

    def _post_aside(self, queue: deque[Pending], xid: Xid, pending: Pending) -> Pending:
        """Send a ping or a credential. These have fixed xids, so their replies match by queue."""
        frame = self._wire.encode_request(xid, pending.opcode, pending.request)
        pending.sent_at = self._clock()
        pending.zxid = self.zxid
        queue.append(pending)
        self._send(frame)
        return pending

    def _write_now(self, frame: bytes) -> bytes:
        if self._is_writing or self._outbox or not isinstance(self.stream, trio.SocketStream):
            return frame
        if sys.platform == "win32":  # a socket is no file descriptor there
            return frame
        try:
            return frame[os.write(self.stream.socket.fileno(), frame) :]
        except OSError:
            return frame  # the writer task meets the same error, and drops the connection

    def _send(self, frame: bytes) -> None:
        self._outbox.append(frame)
        self._outbox_bytes += len(frame)
        self._wake_writer.set()

    async def _until_lost(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (ConnectionBroken, *FAILURES) as error:
            self.drop(str(error) or type(error).__name__)

    async def _write(self) -> None:
        while True:
            await self._wake_writer.wait()
            if self.lost is not None:
                return  # the unsent requests now belong to the next connection
            self._wake_writer = trio.Event()
            data = b"".join(self._outbox)
            self._outbox.clear()
            self._outbox_bytes = self._unsent = 0
            data = self._write_now(data)
            self._is_writing = True
            if data:
                await self.stream.send_all(data)
            self._is_writing = False
            self._on_room()

    async def _read(self) -> None:
        for item in self._early:
            self._take(item)
        while True:
            data = await self._receive()
            if not data:
                raise ConnectionBroken("the server closed the connection, so the client reconnects")
            self.heard_at = trio.current_time()
            items = self._wire.receive(bytes(data))
            self._is_amid_reply = not items
            self._take_all(items)
            self._on_room()

    def _take_all(self, items: list[ClientEvent]) -> None:
        self.afterwards = []
        try:
            for item in items:
                self._take(item)
        finally:
            functions, self.afterwards = self.afterwards, None
            for function in functions:
                function()

    async def _receive(self) -> bytes | bytearray:
        """Wait for bytes. `receive_some` first tries a read, which is nearly always too early."""
        stream = self.stream
        if type(stream) is trio.SocketStream and sys.platform != "win32":
            await trio.lowlevel.wait_readable(stream.socket)
            try:
                return os.read(stream.socket.fileno(), RECEIVE_BYTES)
            except BlockingIOError:
                pass
            except OSError as error:
                raise ConnectionBroken(
                    f"the connection to the server broke, so the client reconnects: {error}"
                ) from None
        return await stream.receive_some(RECEIVE_BYTES)

    def _take(self, item: ClientEvent) -> None:
        if type(item) is not Reply:
            assert isinstance(item, Notification)
            self._on_event(item)
            return
        xid, error = item.xid, item.error
        queue = self._pending
        if xid < 0:
            queue = self._pings if xid == Xid.PING else self._auths
        if not queue or (queue is self._pending and xid != self._oldest_xid()):
            raise ConnectionBroken(
                f"the server broke the protocol: it sent a reply out of order (xid {xid}). The"
                " client reconnects; if this repeats, check any proxy between the two"
            )
        pending = queue.popleft()
        if error in _REFUSALS:
            self._refused(item, pending)
        if item.zxid > 0:
            self.zxid = item.zxid
            if xid >= 0:
                self._last_ordered_zxid = item.zxid
        if pending.opcode in _PROVING:
            self._prove(pending, error)
        if not error and self.session is not None and self.session.doubts:
            self.session.doubt_beside(pending.ephemerals)
        pending.settle(item)

    def _oldest_xid(self) -> int:
        return (self._xid - len(self._pending)) % XID_MAX + 1

    def _prove(self, pending: Pending, error: int) -> None:
        is_ordered = pending.opcode != OpCode.PING
        if self.session is not None and (error in DECIDED if is_ordered else not error):
            self.session.proofs.add(pending.sent_at, ordered=is_ordered)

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

    async def _ping(self) -> None:
        """Ask for proofs that the session lives, and drop a server that gives none.

        The client pings after a third of the timeout without proof, and drops the connection after
        another third. That leaves a third to find another server. While a lock with prove="sync" is
        held, the client sends syncs instead, and both times are halved. It asks even while other
        requests are in flight, because their replies may be no proof.
        """
        assert self.session is not None
        asked: Pending | None = None
        while True:
            timeout = self.session.timeout
            almost = timeout / 100
            with trio.move_on_after(timeout / 6):
                await self._insist(asked)
            if self.lost is not None:
                return
            silent_for = trio.current_time() - self.heard_at
            if silent_for > timeout * 2 / 3 - almost or self._is_overdue(timeout / 3 - almost):
                raise ConnectionBroken(
                    "the server stopped answering, so the client reconnects by itself"
                )
            if self.session.syncing or any(hold.prove == "sync" for hold in self.session.holds):
                if asked is not None and not asked.is_settled:
                    is_repeated = self._clock() - asked.sent_at < timeout / 6 - almost
                    if is_repeated or self._is_behind_replies(asked, timeout / 6):
                        continue
                    raise ConnectionBroken(
                        "the server did not answer a sync, so it may be cut off from its leader:"
                        " the client reconnects by itself"
                    )
                if self._clock() - self.session.proofs.ordered >= timeout / 6 - almost:
                    asked = Pending(OpCode.SYNC, SyncRequest("/"))
                    self.post(asked)
            elif not self._pings and (
                self._clock() - self.session.proofs.heard >= timeout / 3 - almost
            ):
                self.post_ping()

    async def _insist(self, asked: Pending | None) -> None:
        """Repeat a request for a proof while the server throttles it; then wait until cancelled."""
        while asked is not None:
            await asked.settled()
            if asked.error != ThrottledOp.code:
                break
            await trio.sleep(THROTTLED_SECONDS)
            if self.lost is not None:
                break
            asked.renew()
            self.post(asked)
        await trio.sleep_forever()

    async def _expect_replies(self) -> None:
        while self.lost is None:
            left = UNANSWERED_SECONDS - self._unanswered_for()
            if left > UNANSWERED_SECONDS / 100:
                await trio.sleep(min(left, UNANSWERED_SECONDS))
                continue
            heard_at = self.heard_at
            if not self._pings:
                self.post_ping()
            await trio.sleep(UNANSWERED_SECONDS)
            # If the whole process was paused, the reply may be unread: let the reader run first.
            await trio.sleep(UNANSWERED_SECONDS / 25)
            if self.heard_at == heard_at:
                raise ConnectionBroken(
                    "the server stopped answering, so the client reconnects by itself"
                )

    def _unanswered_for(self) -> float:
        firsts = [queue[0] for queue in (self._pending, self._pings, self._auths) if queue]
        if not firsts:
            return 0.0
        oldest = min(firsts, key=lambda each: each.sent_at)
        waited = min(self._clock() - oldest.sent_at, trio.current_time() - self.heard_at)
        return waited - oldest.size / SLOWEST_BYTES_PER_SECOND

    def _is_overdue(self, patience: float) -> bool:
        if not self._pings or self._is_behind_replies(self._pings[0], patience):
            return False
        return self._clock() - self._pings[0].sent_at > patience

    def _is_behind_replies(self, asked: Pending, patience: float) -> bool:
        """Whether earlier replies are still arriving, which takes long on a slow network."""
        if self._is_amid_reply:
            return True
        if not self._pending or self._pending[0] is asked:
            return False
        is_behind = self._pending[0].sent_at <= asked.sent_at
        return is_behind and trio.current_time() - self.heard_at <= patience


# The handshake.


async def attach(
    connection: SessionConnection, session: Session | None, config: ClientConfig, clock: Clock
) -> Session | None:
    """Resume a live session or open a new one, and return it; None if the old one has expired.

    Raises ConnectionBroken if the server gives no session.
    """
    if session is not None and session.ended is not None:
        session = None
    sent_at = clock()
    response = await connection.greet(session, config)
    gives = response.timeout_ms > 0
    if session is None:
        if not gives:
            raise ConnectionBroken(
                "the server refused to open a session: if this repeats, see the server's log"
            )
        return _session(response, sent_at)
    if gives and response.session_id != session.id and await _owns_anything(connection):
        # The new id owns ephemeral znodes, so it is our session, renumbered by `coord migrate`.
        session.id, session.password = response.session_id, response.password or b""
    elif not gives or response.session_id != session.id:
        # A server may silently give a new session. The client must not take it for the old one.
        session.end("the server has expired the session")
        return None
    session.proofs.timeout = response.timeout_ms / 1000
    session.proofs.add(sent_at, ordered=True)
    return session


async def _owns_anything(connection: SessionConnection) -> bool:
    reply = await connection.ask_first(OpCode.GET_EPHEMERALS, GetEphemeralsRequest("/"))
    return not reply.error and bool(jute.decode(GetEphemeralsReply, reply.body)[0].paths)


async def attach_read_only(
    connection: SessionConnection, config: ClientConfig, clock: Clock
) -> Session:
    """Open a read-only session, which only this server knows, on a server without a quorum.

    Raises ConnectionBroken if the server is not read-only, and so could give a real session.
    """
    sent_at = clock()
    response = await connection.greet(None, config, read_only=True)
    if response.timeout_ms <= 0 or not response.read_only:
        raise ConnectionBroken(
            "the server did not offer a read-only session, so the client goes on looking for a"
            " server by itself"
        )
    return _session(response, sent_at)


def _session(response: ConnectResponse, sent_at: float) -> Session:
    proofs = Proofs(response.timeout_ms / 1000, heard=sent_at, ordered=sent_at)
    return Session(response.session_id, response.password or b"", proofs)


# The login by SASL comes first on each connection.

SASL: Final = "sasl"
"""The scheme of a SASL identity; its credential is "user:password"."""


async def log_in(connection: SessionConnection, credential: bytes) -> None:
    """Log in right after the handshake; raise AuthFailed if the server refuses."""
    user, _, password = credential.decode().partition(":")
    challenge = await _next_step(connection, b"")
    try:
        told, proof = answer(user, password, challenge, os.urandom(32).hex().encode())
    except ValueError:
        raise _login_refused(
            "the server does not support password logins by SASL (DIGEST-MD5): use the scheme"
            ' "digest"'
        ) from None
    if await _next_step(connection, told) != proof:
        raise _login_refused(
            "the server could not prove that it knows this client's password: check the server's"
            " address and its SASL users"
        )


async def _next_step(connection: SessionConnection, token: bytes) -> bytes:
    reply = await connection.ask_first(OpCode.SASL, SaslRequest(token))
    if reply.error:
        raise _login_refused(
            "the server refused this client's login: check the user name and the password"
        )
    return jute.decode(SaslReply, reply.body)[0].token or b""


def _login_refused(reason: str) -> AuthFailed:
    error = AuthFailed("SASL")
    error.reason = reason
    return error
