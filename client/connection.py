"""One connection to a server: its handshake, its pings, and the tasks that move its bytes.

The reader, a task or a callback of `poller`, handles replies and watch events in wire order. It
never waits for the tasks that it wakes, so user tasks cannot delay pings or each other.

Some replies are *proofs*: they show that the session was alive when the request was sent. The
client keeps its locks only while it has a recent proof; see `proofs`.

A holder with a younger proof outlasts a longer outage, so it pings *early*, before a ping is due.
That must not make it leave a silent server sooner, because leaving loses the replies to its writes.
The time limits of an early ping therefore begin only when a ping is due.
"""

import math
import os
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final

import trio

from coord import jute
from coord.client._network.pipeline import (
    RECEIVE_BYTES,
    ConnectionBroken,
    Pending,
    Pipeline,
    new_sync,
)
from coord.client._network.release_on_crash import Lifeline
from coord.client._runtime.poller import POLLER
from coord.client._runtime.proofs import Proofs
from coord.client._runtime.spawning import spawn
from coord.client.config import ClientConfig
from coord.client.errors import refused_identity
from coord.client.session import Clock, Session
from coord.frozen import frozen
from coord.jute import DecodeError
from coord.wire.connection import SHARED_RECORDS, Notification, Reply
from coord.wire.crash import OFFER
from coord.wire.digest_md5 import answer
from coord.wire.errors import (
    AuthFailed,
    ThrottledOp,
)
from coord.wire.frames import FrameError
from coord.wire.numbers import OpCode
from coord.wire.pings import NO_PROOF, PROOF
from coord.wire.records import ConnectRequest, ConnectResponse
from coord.wire.requests import (
    AuthRequest,
    GetEphemeralsReply,
    GetEphemeralsRequest,
    SaslReply,
    SaslRequest,
)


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


UNANSWERED_SECONDS = 2.5
"""The client pings a server that owes a reply and is silent for this long. After as long again it
drops the connection, whatever the session timeout: a proxy may stay open for a dead server."""

THROTTLED_SECONDS = 0.1
"""The pause before a request is repeated that a busy server has throttled."""

SLOWEST_BYTES_PER_SECOND = 32 * 1024
"""A large request gets time to travel at this rate before its reply is due."""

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
        self._asked: Pending | None = None
        """The latest ping or sync that is to give holders their proof."""
        self._asked_at = 0.0
        self._early_ping: Pending | None = None
        self._early_ping_due_at = math.inf
        self._look = trio.CancelScope()
        self._throttled = trio.Event()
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
            ended += ": check that it has a quorum, and whether it needs TLS"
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
                    spawn(nursery, self._until_lost, self._ping)
                    spawn(nursery, self._until_lost, self._expect_replies)
        finally:
            self.drop("the client closed the connection")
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
        if self._pings and not self._has_due_ping():
            self._early_ping_due_at = self._clock()
            return self._pings[0]
        return super().post_ping()

    def _has_due_ping(self) -> bool:
        return bool(self._pings) and self._due_at(self._pings[0]) < math.inf

    def _due_at(self, pending: Pending) -> float:
        return self._early_ping_due_at if pending is self._early_ping else pending.sent_at

    async def _until_lost(self, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
        except (ConnectionBroken, *FAILURES) as error:
            if self.lost is None:
                self.was_silent = work not in (self._read, self._write)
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

    async def _ping(self) -> None:
        """Ask for proofs that the session lives, and drop a server that gives none.

        The client pings after a third of the timeout without proof, and drops the connection after
        another third. That leaves a third to find another server. While a lock with prove="sync" is
        held, both times are halved, and the client also syncs unless its pings are proofs for that
        lock. The client asks even while other requests are in flight, because their replies may be
        no proof.
        """
        assert self.session is not None
        if self._needs_syncs() and self.lost is None:
            self.try_pings()
        while True:
            timeout = self.session.timeout
            almost = timeout / 100
            with trio.move_on_after(self._until_next_look(self.session)) as self._look:
                while True:
                    with trio.move_on_after(self._ping_early()):
                        await self._insist()
            if self.lost is not None:
                return
            silent_for = trio.current_time() - self.heard_at
            if silent_for > timeout * 2 / 3 - almost or self._is_overdue(timeout / 3 - almost):
                raise ConnectionBroken(
                    "the server stopped answering, so the client reconnects by itself"
                )
            if self._needs_syncs():
                self._keep_proving(self.session, almost)
            elif not self._has_due_ping() and (
                self._clock() - self.session.proofs.heard >= timeout / 3 - almost
            ):
                self.post_ping()

    def _ping_early(self) -> float:
        """Keep the proof young while pings prove the holds; return the time until the next call."""
        session = self.session
        assert session is not None
        proves = self._ping_answer == PROOF or all(each.prove == "ping" for each in session.holds)
        if not (session.holds and proves):
            return math.inf
        pace = session.timeout / 12
        left = session.proofs.heard + pace - self._clock()
        if left > session.timeout / 100:
            return left
        if not self._pings and self.lost is None:
            self._early_ping, self._early_ping_due_at = self.post_ping(), math.inf
            self._early_ping.then = self._after_early_ping
        return pace

    def _after_early_ping(self, reply: Reply) -> None:
        """Keep the looks in step with the proofs, or the client would leave a server late."""
        assert self.session is not None
        if not reply.error and (reply.body == PROOF or not self._needs_syncs()):
            age, pace = self._clock() - self.session.proofs.heard, self.session.timeout / 6
            passed = min(age, pace) if self._needs_syncs() else age % pace
            self._look.deadline = trio.current_time() + pace - passed
            self._ping_early()  # a late reply gives a proof that is old already

    def _keep_proving(self, session: Session, almost: float) -> None:
        """Ask for a holder's next proof if it is due; raise if the last request is overdue."""
        pace = session.timeout / 6
        asked = self._asked
        if asked is not None and not asked.is_settled and session.proofs.ordered < self._asked_at:
            is_recent = self._clock() - self._asked_at < pace - almost
            if not is_recent and not self._is_behind_replies(asked, pace):
                raise ConnectionBroken(
                    f"the server did not answer a {asked.opcode.name.lower()}, so it may be cut"
                    " off from its leader: the client reconnects by itself"
                )
        elif self._clock() - session.proofs.ordered >= pace - almost:
            self._asked_at = self._clock()
            self._ask_for_proof()

    def _ask_for_proof(self) -> None:
        """Ping, sync, or both. A sync that waits for the disks would hold up all later reads."""
        if self._ping_answer == b"":
            self._post_sync()
            return
        # A replica that has waited for its lease answers several pings only once.
        ping = self._pings[-1] if self._has_due_ping() else self.post_ping()
        if self._ping_answer == NO_PROOF:  # it will probably say so again: save a round trip
            self._post_sync()
        else:
            self._asked = ping
            ping.then = self._sync_unless_proved

    def _sync_unless_proved(self, reply: Reply) -> None:
        if reply.body != PROOF:
            self._post_sync()
        elif self._asked is self._early_ping:
            self._after_early_ping(reply)

    def _post_sync(self) -> None:
        self._asked = new_sync()
        self._asked.then = self._note_throttling
        self.post(self._asked)

    def _note_throttling(self, reply: Reply) -> None:
        if reply.error == ThrottledOp.code:
            self._throttled.set()

    def _needs_syncs(self) -> bool:
        assert self.session is not None
        return self.session.syncing > 0 or any(hold.prove == "sync" for hold in self.session.holds)

    def _until_next_look(self, session: Session) -> float:
        """Return a sixth of the timeout, or less if a holder's next proof is due earlier.

        Any write is a proof. At a fixed pace, the proof after a write could come a whole look
        late, and the holder would survive only a much shorter outage.
        """
        pace = session.timeout / 6
        due_in = session.proofs.ordered + pace - self._clock()
        is_asked = due_in <= session.timeout / 100  # `_ping` asks that much early
        return min(pace, due_in) if self._needs_syncs() and not is_asked else pace

    async def _insist(self) -> None:
        """Repeat the sync for a proof whenever the server throttles it, until cancelled."""
        while True:
            await self._throttled.wait()
            await trio.sleep(THROTTLED_SECONDS)
            self._throttled = trio.Event()
            if self.lost is None and self._asked is not None and self._asked.is_settled:
                self._asked_at = self._clock()
                self._post_sync()

    async def _expect_replies(self) -> None:
        while self.lost is None:
            left = UNANSWERED_SECONDS - self._unanswered_for()
            if left > UNANSWERED_SECONDS / 100:
                await trio.sleep(min(left, UNANSWERED_SECONDS))
                continue
            heard_at = self.heard_at
            if not self._has_due_ping():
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
        oldest = min(firsts, key=self._due_at)
        waited = min(self._clock() - self._due_at(oldest), trio.current_time() - self.heard_at)
        return waited - oldest.size / SLOWEST_BYTES_PER_SECOND

    def _is_overdue(self, patience: float) -> bool:
        if not self._pings or self._is_behind_replies(self._pings[0], patience):
            return False
        return self._clock() - self._due_at(self._pings[0]) > patience

    def _is_behind_replies(self, asked: Pending, patience: float) -> bool:
        """Whether earlier replies are still arriving, which takes long on a slow network."""
        if self._is_amid_reply:
            return True
        if not self._pending or self._pending[0] is asked:
            return False
        is_behind = self._pending[0].sent_at <= self._due_at(asked)
        return is_behind and trio.current_time() - self.heard_at <= patience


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
