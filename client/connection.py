"""One connection: a reader, a writer and a pinger, and the requests that wait for replies.

Replies and events are handled by the reader in the order of the wire. It never waits for the
tasks it wakes, so nothing that a user does can stop pings or hold up other tasks.
"""

import os
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, NoReturn

import trio

from coord import jute
from coord.client.arguments import refuse_odd_request
from coord.client.config import ClientConfig
from coord.client.errors import ReplyLost
from coord.client.logs import LibraryLog
from coord.client.refusals import refusal
from coord.client.session import Clock, Proofs, Session
from coord.frozen import frozen
from coord.jute import DecodeError, EncodeError
from coord.wire.connection import ClientConnection, Notification, Reply
from coord.wire.errors import (
    DISK_FULL_ZXID,
    BadVersion,
    ConnectionLoss,
    NoChildrenForEphemerals,
    NodeExists,
    NoNode,
    NotEmpty,
    QuotaExceeded,
    SessionExpired,
    SessionMoved,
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
    SyncRequest,
)

# One request on its way: sent, answered, or lost with its connection.


Decode = Callable[[bytes], Any]
"""Makes of the body of a reply what the request was about; raises ValueError if it cannot."""


_log = LibraryLog("pending")


@frozen
class PendingRequest:
    """A request that has no outcome yet, as it is seen at one moment.

    for each in zk.pending():
        if each.seconds > 1:
            print(each.operation, each.path, each.is_sent, each.session)
    """

    operation: str
    """What was asked for, as "get_data"."""
    path: str
    """The znode it is about; "" where there is none, or several."""
    seconds: float
    """For how long it has waited: since it was sent, or else for a connection that takes it."""
    is_sent: bool
    """Whether it was handed to a connection, so that servers may carry it out."""
    session: Session | None
    """The session it was sent in, or is pinned to; None: it waits, and any session will do."""

    def __str__(self) -> str:
        since = f"sent {self.seconds:.1f} s ago" if self.is_sent else f"waits {self.seconds:.1f} s"
        return f"{self.operation} {self.path} ({since})"


class NotSent(Exception):  # noqa: N818  (named after what happened)
    """The connection broke before the request was handed to it: another one may carry it."""


class Pending:
    """A request that waits for its reply, and the task that waits for both, if it still does."""

    __slots__ = ("_outcome", "_wake", "opcode", "request", "sent_at", "size", "then", "zxid")

    def __init__(
        self, opcode: OpCode, request: object, then: Callable[[Reply], None] | None = None
    ) -> None:
        self.opcode = opcode
        self.request = request
        self.then = then
        """Called with the reply before anything that follows it on the wire is looked at."""
        self.sent_at = 0.0
        """When it was sent, by the client's clock."""
        self.size = 0
        """Its bytes, once it was sent."""
        self.zxid = 0
        """The last zxid that the client had seen then."""
        self._outcome: Reply | Exception | None = None
        self._wake: Callable[[], object] | None = None

    async def settled(self) -> None:
        """Wait until it is settled. When this is cancelled, the reply is ignored once it comes."""
        if self._outcome is None:
            self._wake = partial(trio.lowlevel.reschedule, trio.lowlevel.current_task())
            try:
                await trio.lowlevel.wait_task_rescheduled(self._abandon)
            finally:
                # After a RecursionError the reply would wake the task from some other wait.
                self._wake = None

    def when_settled(self, function: Callable[[], object] | None) -> None:
        """Have a function called then, where no task waits; None: nothing is to be done."""
        self._wake = function

    @property
    def reply(self) -> Reply:
        """The reply that came. Raises the reason why there is none."""
        outcome = self._outcome
        if type(outcome) is Reply:
            return outcome
        assert isinstance(outcome, Exception)
        raise outcome

    @property
    def is_settled(self) -> bool:
        """Whether there is a reply, or will be none."""
        return self._outcome is not None

    @property
    def is_lost(self) -> bool:
        """Whether the connection broke after it was sent and before the reply came."""
        return isinstance(self._outcome, ReplyLost)

    @property
    def is_unsent(self) -> bool:
        """Whether the connection broke before it was sent."""
        return isinstance(self._outcome, NotSent)

    @property
    def error(self) -> int | None:
        """0, the code of an error, or that of ConnectionLoss when it is lost; None: not settled."""
        if isinstance(self._outcome, Reply):
            return self._outcome.error
        return ConnectionLoss.code if self.is_lost else None

    @property
    def path(self) -> str:
        """The znode it is about; "" where there is none, or several."""
        return getattr(self.request, "path", None) or ""

    @property
    def ephemerals(self) -> list[str]:
        """The ephemeral znodes that it makes, those left out that get a number."""
        parts = getattr(self.request, "operations", (self,))
        made = [part.request for part in parts if isinstance(part.request, CreateRequest)]
        return [request.path for request in made if request.flags == CreateFlag.EPHEMERAL]

    def settle(self, outcome: Reply | Exception) -> None:
        """Give it a reply, or the reason why there will be none."""
        self._outcome = outcome
        if self.then is not None and isinstance(outcome, Reply):
            self.then(outcome)
        if self._wake is not None:
            wake, self._wake = self._wake, None
            wake()

    def renew(self) -> None:
        """Make it as it was before it was sent."""
        self._outcome = None

    def decoded(self, decode: Decode | None, own: Callable[[str], str]) -> Any:
        """Return what the reply says; raise the error that it bears.

        own: makes of a path at the servers the one that the error names.
        """
        reply = self.reply
        if reply.error:
            error = refusal(reply.error, self.request, own)
            if reply.error == QuotaExceeded.code and reply.zxid == DISK_FULL_ZXID:
                error.add_note(
                    "a server's disk is nearly full, so writes that take room are refused:"
                    " `coord status` says where to make room"
                )
            raise error
        if decode is not None:
            return decode(reply.body)
        record = EXCHANGES[self.opcode][1]
        return None if record is None else jute.decode(record, reply.body)[0]

    def seen(self, seconds: float, session: Session | None, *, is_sent: bool) -> PendingRequest:
        """Return how it stands, for somebody to look at."""
        return PendingRequest(self.opcode.name.lower(), self.path, seconds, is_sent, session)

    def _abandon(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        self._wake = None
        _log.debug("nobody waits for the reply to %s %s", self.opcode.name.lower(), self.path)
        return trio.lowlevel.Abort.SUCCEEDED


# The connection.


OUTBOX_BYTES_MAX = 4 * 1024 * 1024
"""Bytes not yet handed to the connection: a few of the largest requests, many small ones."""

REPLY_BYTES_MAX = 65 * 1024 * 1024
"""Requests are limited to a megabyte, lists of names are not: coord answers with 64, ZooKeeper with
whatever it has. A longer reply breaks the connection."""

RECEIVE_BYTES = 64 * 1024

UNANSWERED_SECONDS = 2.5
"""A server that owes a reply and is silent for so long is pinged; after as long again it is given
up, however long the session lasts. A proxy that has lost its far side keeps the connection open."""

SLOWEST_BYTES_PER_SECOND = 32 * 1024
"""A long request has the time to travel at this rate before its reply is owed."""

XID_MAX = 0x7FFFFFFF
"""After this one, xids begin at 1 again."""

ORDERED = frozenset(
    {
        OpCode.CREATE,
        OpCode.CREATE2,
        OpCode.CREATE_CONTAINER,
        OpCode.CREATE_TTL,
        OpCode.DELETE,
        OpCode.SET_DATA,
        OpCode.SET_ACL,
        OpCode.MULTI,
        OpCode.RECONFIG,
        OpCode.SYNC,
    }
)
"""What only the leader can have answered, and so proves that the session lived there."""

_PROVING = ORDERED | {OpCode.PING}

_REFUSALS = (SessionExpired.code, SessionMoved.code)

DECIDED = frozenset(
    {
        0,
        NoNode.code,
        BadVersion.code,
        NoChildrenForEphemerals.code,
        NodeExists.code,
        NotEmpty.code,
    }
)
"""Errors of such requests that no server gives by itself."""

FAILURES = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
    DecodeError,
    FrameError,
)
"""What may go wrong with a connection without anybody being at fault."""


class ConnectionBroken(Exception):  # noqa: N818  (named after what happened)
    """The connection is of no more use."""


def _blame(request: object) -> None:
    """Raise EncodeError that names the argument to blame, if it is known."""
    try:
        refuse_odd_request(request)
    except ValueError as error:
        raise EncodeError(*error.args) from None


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
        """The session that is attached to it, once the greeting has told."""
        self.lost: str | None = None
        """Why it ended; None while it lives."""
        self._stream = stream
        self._in_flight = in_flight
        self._clock = clock
        self._on_event = on_event
        self._on_room = on_room
        self._wire = ClientConnection(REPLY_BYTES_MAX)
        self._xid = 0
        self._floor = zxid
        """The zxid of the last reply but those to pings, which may overtake others."""
        self._pending: deque[Pending] = deque()
        self._pings: deque[Pending] = deque()
        self._auths: deque[Pending] = deque()
        self._outbox: list[bytes] = []
        self._outbox_bytes = 0
        self._unsent = 0
        self._wake_writer = trio.Event()
        self._is_writing = False
        self._early: list[Any] = []
        self._is_amid_reply = False
        """Whether a long reply is coming in: nothing else can be heard before its end."""
        self._scope = trio.CancelScope()
        self.heard_at = trio.current_time()
        """When the server was last heard, by Trio's clock."""
        self.refused = ""
        """Why the server has refused an identity, after which it closes the connection."""

    @property
    def stream(self) -> trio.abc.Stream:
        """What leads to the server."""
        return self._stream

    async def greet(self, request: ConnectRequest) -> ConnectResponse:
        """Make the greeting; return the server's."""
        await self._stream.send_all(self._wire.connect_frame(request))
        while True:
            data = await self._stream.receive_some(RECEIVE_BYTES)
            if not data:
                text = "the server closed the connection instead of greeting"
                if request.last_zxid_seen:  # no server of ZooKeeper takes a client back in time
                    text += (
                        ": it may lack what this client has seen; where its ensemble is a new one,"
                        " start this program anew"
                    )
                raise ConnectionBroken(text)
            items = self._wire.receive(bytes(data))
            if items:
                response, *self._early = items
                assert isinstance(response, ConnectResponse)
                if not request.session_id:  # perhaps of another ensemble, with zxids of its own
                    self.zxid = self._floor = 0
                return response

    async def ask_first(self, opcode: OpCode, request: object) -> Reply:
        """Return the reply to a request that must be answered before `run`."""
        self._xid += 1
        await self._stream.send_all(self._wire.encode_request(self._xid, opcode, request))
        while not self._early:
            data = await self._stream.receive_some(RECEIVE_BYTES)
            if not data:
                raise ConnectionBroken("the server closed the connection instead of answering")
            self._early += self._wire.receive(bytes(data))
        reply = self._early.pop(0)
        assert isinstance(reply, Reply), "nothing else was asked for"
        return reply

    async def aclose(self) -> None:
        """Close the connection without a word."""
        await trio.aclose_forcefully(self._stream)

    async def run(self) -> None:
        """Serve until the connection is lost, which `lost` then tells of."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._until_lost, self._read)
                    nursery.start_soon(self._until_lost, self._write)
                    nursery.start_soon(self._until_lost, self._ping)
                    nursery.start_soon(self._until_lost, self._expect_replies)
        finally:
            self.drop("the client gave it up")
            await self.aclose()

    def drop(self, reason: str) -> None:
        """End it: nothing is sent any more, and who waits for a reply is told."""
        if self.lost is None:
            self.lost = reason
        self._scope.cancel()  # Trio may keep this very frame: what is settled is none of it
        self._settle_all()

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
        # Requests are carried out in their order: this one not before what was answered last.
        lost = ReplyLost(max(pending.zxid, self._floor), self.session)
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

    @property
    def is_needed(self) -> bool:
        """Whether its session goes on elsewhere, or something held by it is not given back."""
        session = self.session
        return session is not None and (session.is_exported or bool(session.holds))

    def unanswered(self) -> Iterator[PendingRequest]:
        """Yield the requests that wait for their replies; pings are nobody's request."""
        now = self._clock()
        for pending in (*self._auths, *self._pending):
            yield pending.seen(now - pending.sent_at, self.session, is_sent=True)

    def post(self, pending: Pending) -> None:
        """Send a request, in the order of the calls; not on a connection that is lost.

        Raise EncodeError for a request that cannot be sent; then nothing has happened.
        """
        xid = self._xid % XID_MAX + 1
        try:
            frame = self._wire.encode_request(xid, pending.opcode, pending.request)
        except EncodeError:
            _blame(pending.request)
            raise
        self._xid = xid
        pending.size = len(frame)
        pending.sent_at = self._clock()
        pending.zxid = self.zxid
        self._pending.append(pending)
        if len(self._pending) == 1:  # as Nagle has it: others wait for company
            frame = self._write_now(frame)
        if frame:
            self._unsent += 1
            self._send(frame)

    def post_ping(self) -> Pending:
        """Send a ping."""
        return self._post_aside(self._pings, Xid.PING, Pending(OpCode.PING, PingRequest()))

    def post_auth(self, scheme: str, credential: bytes) -> Pending:
        """Send a credential."""
        request = AuthRequest(0, scheme, credential)
        return self._post_aside(self._auths, Xid.AUTH, Pending(OpCode.AUTH, request))

    def _post_aside(self, queue: deque[Pending], xid: Xid, pending: Pending) -> Pending:
        """Send what has a place of its own, and no number."""
        frame = self._wire.encode_request(xid, pending.opcode, pending.request)
        pending.sent_at = self._clock()
        pending.zxid = self.zxid
        queue.append(pending)
        self._send(frame)
        return pending

    def _write_now(self, frame: bytes) -> bytes:
        """Write what a socket takes at once, which spares the writer a turn; return the rest."""
        if self._is_writing or self._outbox or not isinstance(self._stream, trio.SocketStream):
            return frame
        if sys.platform == "win32":  # a socket is no descriptor there: its number may be a file's
            return frame
        try:
            return frame[os.write(self._stream.socket.fileno(), frame) :]
        except OSError:
            return frame  # the writer will see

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
            self._wake_writer = trio.Event()
            data = b"".join(self._outbox)
            self._outbox.clear()
            self._outbox_bytes = self._unsent = 0
            self._is_writing = True
            await self._stream.send_all(data)
            self._is_writing = False
            self._on_room()

    async def _read(self) -> None:
        for item in self._early:
            self._take(item)
        while True:
            data = await self._stream.receive_some(RECEIVE_BYTES)
            if not data:
                raise ConnectionBroken("the server closed the connection")
            self.heard_at = trio.current_time()
            items = self._wire.receive(bytes(data))
            self._is_amid_reply = not items
            for item in items:
                self._take(item)
            self._on_room()

    def _take(self, item: Reply | Notification | ConnectResponse) -> None:
        if type(item) is not Reply:
            assert isinstance(item, Notification)
            self._on_event(item)
            return
        xid, error = item.xid, item.error
        queue = self._pending
        if xid < 0:
            queue = self._pings if xid == Xid.PING else self._auths
        if not queue or (queue is self._pending and xid != self._oldest_xid()):
            raise ConnectionBroken(f"a reply to xid {xid}, which is not its turn")
        pending = queue.popleft()
        if error in _REFUSALS:
            self._refused(item, pending)
        if item.zxid > 0:
            self.zxid = item.zxid
            if xid >= 0:
                self._floor = item.zxid
        if pending.opcode in _PROVING:
            self._prove(pending, error)
        if not error and self.session is not None and self.session.doubts:
            self.session.doubt_beside(pending.ephemerals)
        pending.settle(item)

    def _oldest_xid(self) -> int:
        """Return the xid of the request whose reply is next."""
        return (self._xid - len(self._pending)) % XID_MAX + 1

    def _prove(self, pending: Pending, error: int) -> None:
        if self.session is None:
            return
        if pending.opcode == OpCode.PING:
            if not error:
                self.session.proofs.add(pending.sent_at, ordered=False)
        elif error in DECIDED:
            self.session.proofs.add(pending.sent_at, ordered=True)

    def _refused(self, reply: Reply, pending: Pending) -> NoReturn:
        """Give up: the session has ended or has moved, and the request was not carried out.

        What is pinned to the session will not be sent again; all else belongs to no session.
        """
        pending.settle(NotSent())
        if reply.error == SessionExpired.code:
            if self.session is not None and pending.opcode != OpCode.CLOSE_SESSION:
                self.session.end("the server says that the session has expired")
            raise ConnectionBroken("the session has expired")
        raise ConnectionBroken("the session has moved to another connection")

    async def _ping(self) -> None:
        """Ask for proofs of life often enough, and give up on a server that gives none.

        A third of the timeout without proof asks for one, another third without an answer leaves
        the last for finding a better server. Where only sync proves, both are halved. Requests
        that were sent do not count, for their replies may prove nothing.
        """
        assert self.session is not None
        asked: Pending | None = None
        while True:
            timeout = self.session.timeout
            almost = timeout / 100
            await trio.sleep(timeout / 6)
            if self.lost is not None:
                return
            silent_for = trio.current_time() - self.heard_at
            if silent_for > timeout * 2 / 3 - almost or self._is_overdue(timeout / 3 - almost):
                raise ConnectionBroken("the server has fallen silent")
            if any(hold.prove == "sync" for hold in self.session.holds):
                if asked is not None and not asked.is_settled:
                    if self._is_served_before(asked, timeout / 6):
                        continue
                    raise ConnectionBroken("the server has no word from its leader")
                if self._clock() - self.session.proofs.ordered >= timeout / 6 - almost:
                    asked = Pending(OpCode.SYNC, SyncRequest("/"))
                    self.post(asked)
            elif not self._pings and (
                self._clock() - self.session.proofs.heard >= timeout / 3 - almost
            ):
                self.post_ping()

    async def _expect_replies(self) -> None:
        """Give up on a connection that leads nowhere: see UNANSWERED_SECONDS."""
        while self.lost is None:
            left = UNANSWERED_SECONDS - self._unanswered_for()
            if left > UNANSWERED_SECONDS / 100:
                await trio.sleep(min(left, UNANSWERED_SECONDS))
                continue
            heard_at = self.heard_at
            if not self._pings:
                self.post_ping()
            await trio.sleep(UNANSWERED_SECONDS)
            await trio.sleep(UNANSWERED_SECONDS / 25)  # after a pause the reader has its turn first
            if self.heard_at == heard_at:
                raise ConnectionBroken("the server has fallen silent")

    def _unanswered_for(self) -> float:
        """Return for how many seconds the server has owed a reply and sent nothing."""
        firsts = [queue[0] for queue in (self._pending, self._pings, self._auths) if queue]
        if not firsts:
            return 0.0
        oldest = min(firsts, key=lambda each: each.sent_at)
        waited = min(self._clock() - oldest.sent_at, trio.current_time() - self.heard_at)
        return waited - oldest.size / SLOWEST_BYTES_PER_SECOND

    def _is_overdue(self, patience: float) -> bool:
        """Whether a ping has waited for longer than this, with nothing before its reply."""
        if not self._pings or self._is_served_before(self._pings[0], patience):
            return False
        return self._clock() - self._pings[0].sent_at > patience

    def _is_served_before(self, asked: Pending, patience: float) -> bool:
        """Whether what stands before its reply is on its way: on a slow network that takes long."""
        if self._is_amid_reply:
            return True
        if not self._pending or self._pending[0] is asked:
            return False
        is_behind = self._pending[0].sent_at <= asked.sent_at
        return is_behind and trio.current_time() - self.heard_at <= patience


# The first words on it: which session it shall have.


async def attach(
    connection: SessionConnection, session: Session | None, config: ClientConfig, clock: Clock
) -> Session | None:
    """Ask for a session that lives, or for a new one; return it. None: it has ended.

    Raise ConnectionBroken where the server has none to give.
    """
    if session is not None and session.ended is not None:
        session = None
    sent_at = clock()
    response = await connection.greet(_request(connection, session, config))
    gives = response.timeout_ms > 0
    if session is None:
        if not gives:
            raise ConnectionBroken("the server gives no session")
        return _session(response, sent_at)
    if gives and response.session_id != session.id and await _owns_anything(connection):
        # `coord migrate` has moved to another ensemble what was ours. One that is new owns nothing.
        session.id, session.password = response.session_id, response.password or b""
    elif not gives or response.session_id != session.id:
        # Also where the server gives a new session without a word: nobody must go on in it
        # believing that it is the old one.
        session.end("the server has expired the session")
        return None
    session.proofs.timeout = response.timeout_ms / 1000
    session.proofs.add(sent_at, ordered=True)
    return session


async def _owns_anything(connection: SessionConnection) -> bool:
    """Whether there are ephemeral znodes of the session that the greeting gave."""
    reply = await connection.ask_first(OpCode.GET_EPHEMERALS, GetEphemeralsRequest("/"))
    return not reply.error and bool(jute.decode(GetEphemeralsReply, reply.body)[0].paths)


async def attach_read_only(
    connection: SessionConnection, config: ClientConfig, clock: Clock
) -> Session:
    """Ask a server that has lost its ensemble for a session of its own.

    Raise ConnectionBroken where it is no such server: then it can give a better one.
    """
    sent_at = clock()
    response = await connection.greet(_request(connection, None, config, read_only=True))
    if response.timeout_ms <= 0 or not response.read_only:
        raise ConnectionBroken("the server is not read-only")
    return _session(response, sent_at)


def _request(
    connection: SessionConnection,
    session: Session | None,
    config: ClientConfig,
    *,
    read_only: bool = False,
) -> ConnectRequest:
    return ConnectRequest(
        protocol_version=0,
        last_zxid_seen=connection.zxid,
        timeout_ms=round(config.session_timeout * 1000),
        session_id=0 if session is None else session.id,
        password=bytes(16) if session is None else session.password,
        read_only=read_only,
    )


def _session(response: ConnectResponse, sent_at: float) -> Session:
    proofs = Proofs(response.timeout_ms / 1000, heard=sent_at, ordered=sent_at)
    return Session(response.session_id, response.password or b"", proofs)
