"""One connection to a server: its handshake, its pings, and the tasks that move its bytes.

The reader, a task or a callback of `poller`, handles replies and watch events in wire order. It
never waits for the tasks that it wakes, so user tasks cannot delay pings or each other.

Some replies are *proofs*: they show that the session was alive when the request was sent. The
client keeps its locks only while it has a recent proof; see `proofs`. `heartbeat` decides when to
ask for one, and this module only runs its timers.
"""

import math
import os
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final

import trio

from coord.base import jute
from coord.base.frozen import frozen
from coord.base.jute import DecodeError
from coord.base.wire.connection import SHARED_RECORDS, Notification, Reply
from coord.base.wire.crash import OFFER
from coord.base.wire.digest_md5 import answer
from coord.base.wire.errors import (
    AuthFailed,
)
from coord.base.wire.frames import FrameError
from coord.base.wire.numbers import OpCode
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.base.wire.requests import (
    AuthRequest,
    GetEphemeralsReply,
    GetEphemeralsRequest,
    SaslReply,
    SaslRequest,
)
from coord.client._base.client_config import ClientConfig
from coord.client._base.errors import refused_identity
from coord.client._base.runtime.poller import POLLER
from coord.client._base.runtime.proofs import Proofs
from coord.client._base.runtime.spawning import spawn
from coord.client._base.session import Clock, Session
from coord.client._connection.heartbeat import (
    Demand,
    Moment,
    OwedReplies,
    Ping,
    Prover,
    Request,
    ServerSilent,
    SilenceCheck,
)
from coord.client._connection.pipeline import (
    RECEIVE_BYTES,
    ConnectionBroken,
    Pending,
    Pipeline,
    new_sync,
)
from coord.client._connection.release_on_crash import Lifeline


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


def seen(
    pending: Pending, seconds: float, session: Session | None, *, is_sent: bool
) -> PendingRequest:
    """Return a request as `zk.pending()` shows it."""
    return PendingRequest(pending.opcode.name.lower(), pending.path, seconds, is_sent, session)


FAILURES = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
    DecodeError,
    FrameError,
)
"""The errors by which a connection fails in normal operation."""


class SessionConnection(Pipeline):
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
        super().__init__(stream, zxid, in_flight, clock, on_event, on_room)
        self.lifeline: Lifeline | None = None
        """Set before the handshake if the connection offers `release_on_crash`."""
        self.needs_task = False
        """Whether replies and events must be handled in a task, as instruments may expect."""
        self.was_silent = False
        """Whether the client has dropped the connection because the server did not answer."""
        self._owed = OwedReplies(self._pending, self._pings, self._auths)
        self._prover: Prover | None = None
        self._alarm = trio.CancelScope()
        """Wakes the prover's task."""
        self._early: list[Any] = []
        self._scope = trio.CancelScope()

    async def greet(
        self, session: Session | None, config: ClientConfig, *, read_only: bool = False
    ) -> ConnectResponse:
        """Ask to resume a session, or for a new one; return the server's response."""
        session_id, password = (0, bytes(16)) if session is None else (session.id, session.password)
        timeout_ms = round(config.session_timeout * 1000)
        request = ConnectRequest(0, self.zxid, timeout_ms, session_id, password, read_only)
        ended = "the server closed the connection during the handshake"
        if self.zxid:  # a server refuses a client that is ahead of it
            ended += ": it has no quorum, is too busy, or has older data than this client has seen"
        else:
            ended += ": it has no quorum, needs TLS, or has too many connections from this host"
        offer = b"" if self.lifeline is None else OFFER + self.lifeline.ends
        appendix = offer or (b"" if config.tls is None else SHARED_RECORDS)
        await self.stream.send_all(self._wire.connect_frame(request, appendix))
        response = await self._next_early(ended)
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
        await self.send_first(opcode, request)
        return await self.receive_first()

    async def send_first(self, opcode: OpCode, request: object) -> None:
        """Send a request as `ask_first` does, without waiting for its reply."""
        self._xid += 1
        await self.stream.send_all(self._wire.encode_request(self._xid, opcode, request))

    async def receive_first(self) -> Reply:
        """Return the next reply to a request of `send_first`."""
        ended = (
            "the server closed the connection before it answered the first request: if this"
            " repeats, see the server's log"
        )
        reply = await self._next_early(ended)
        assert isinstance(reply, Reply), (
            "the server sent a watch event before any watch was set: report this as a bug of the"
            " server"
        )
        return reply

    async def _next_early(self, ended: str) -> object:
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
                    spawn(nursery, self._until_lost, self._read)
                    spawn(nursery, self._until_lost, self._write)
                    spawn(nursery, self._until_lost, self._run_prover)
                    spawn(nursery, self._until_lost, self._run_silence_check)
        finally:
            self.drop("the client closed the connection")
            self._prover = self.on_write = None  # breaks reference cycles
            await self.aclose()

    def drop(self, reason: str) -> None:
        """End the connection, and fail all its requests."""
        if self.lost is None:
            self.lost = reason
        self._scope.cancel()
        self._settle_all()  # not inline: Trio may keep the frame that cancels, and its variables

    def unanswered(self) -> Iterator[PendingRequest]:
        """Yield the requests that wait for replies, except pings."""
        now = self._clock()
        for pending in (*self._auths, *self._pending):
            yield seen(pending, now - pending.sent_at, self.session, is_sent=True)

    def post_ping(self) -> Pending:
        """Send a ping that is due. If an early ping is on its way, that one becomes due instead."""
        if self._owed.ping is Ping.EARLY:
            self._owed.make_due(self._clock())
            return self._pings[0]
        return super().post_ping()

    def post_sync(self) -> Pending:
        """Send a sync whose reply is to be a proof."""
        sync = new_sync()
        self.post(sync)
        return sync

    def on_reply(self, request: Request, handle: Callable[[Reply, Moment], None]) -> None:
        """Pass a request's reply to the prover, which may then want to wake at another time."""

        def then(reply: Reply) -> None:
            assert self._prover is not None
            self._alarm.deadline = math.inf  # or reading `cancel_called` would fire an overdue one
            handle(reply, self._moment(is_tick_scheduled=self._alarm.cancel_called))
            self._alarm.deadline = self._prover.wake_at

        request.then = then

    async def _until_lost(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (ConnectionBroken, ServerSilent, *FAILURES) as error:
            if self.lost is None:
                self.was_silent = isinstance(error, ServerSilent)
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
            if self._tls is not None:
                data = self._tls.encrypt(data)
            if data:
                await self._transport.send_all(data)
            self._is_writing = False
            self._on_room()

    async def _read(self) -> None:
        for item in self._early:
            self._take(item)
        if self._tls is not None:  # records may have arrived with the last reply of the handshake
            self._decrypt(self._tls, b"")
        if (socket := self._socket) is None:
            while True:
                self._hear(bytes(await self._transport.receive_some(RECEIVE_BYTES)))
        poller = None if self.needs_task else POLLER.get()
        if poller is not None and (descriptor := socket.fileno()) >= 0:
            await poller.serve(descriptor, partial(self._read_now, descriptor))
        while True:  # `receive_some` would first try a read, which is nearly always too early
            await trio.lowlevel.wait_readable(socket)
            self._read_now(socket.fileno())

    async def _run_prover(self) -> None:
        assert self.session is not None
        self._prover = prover = Prover(self.session.proofs, self._owed, self)
        if self.lost is None:
            prover.start(self._moment())
        while self.lost is None:
            with trio.move_on_at(prover.wake_at) as self._alarm:
                await trio.sleep_forever()
            if self.lost is None:
                prover.tick(self._moment())

    async def _run_silence_check(self) -> None:
        check = SilenceCheck(self._owed, self)
        while self.lost is None:
            check.tick(self._moment())
            await trio.sleep_until(check.wake_at)

    def _moment(self, *, is_tick_scheduled: bool = False) -> Moment:
        assert self.session is not None
        return Moment(
            now=self._now(),
            uptime=self._clock(),
            heard_at=self.heard_at,
            is_amid_reply=self._is_amid_reply,
            ping_answer=self._ping_answer,
            holders=_demand_of(self.session),
            has_syncing_waiter=self.session.syncing > 0,
            is_tick_scheduled=is_tick_scheduled,
        )


def _demand_of(session: Session) -> Demand:
    if any(hold.prove == "sync" for hold in session.holds):
        return Demand.SYNCS
    return Demand.PINGS if session.holds else Demand.NONE


# The handshake.


async def attach(
    connection: SessionConnection, session: Session | None, config: ClientConfig, clock: Clock
) -> Session | None:
    """Resume a live session or open a new one, and return it.

    Return None if the server says that the session has expired; the caller decides whether it has.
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
        session.id = response.session_id
        session.password = response.password or b""
    elif not gives or response.session_id != session.id:
        # A server may silently give a new session. The client must not take it for the old one.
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


# The logins that come first on each connection.

SASL: Final = "sasl"
"""The scheme of a SASL identity; its credential is "user:password"."""
ANONYMOUS: Final = "anonymous"
"""The auth scheme that drops the identities given by the client's IP address and certificate."""
FIRST_SCHEMES: Final = (ANONYMOUS, SASL)
"""The auth schemes that the server must accept before the client sends any other request."""


async def log_in(connection: SessionConnection, scheme: str, credential: bytes) -> None:
    """Log in right after the handshake; raise AuthFailed if the server refuses."""
    if scheme == SASL:
        await _log_in_by_sasl(connection, credential)
    elif (await connection.ask_first(OpCode.AUTH, AuthRequest(0, scheme, credential))).error:
        raise refused_identity(scheme, credential)


async def _log_in_by_sasl(connection: SessionConnection, credential: bytes) -> None:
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
