"""Keeping a session: dial, greet, resume; and beginning a new one when it has ended.

While `read_only` is permitted and no server gives a session, one that has lost its ensemble may
answer reads, on a session of its own that proves nothing. The search for a better server goes on
meanwhile; when one is found, everything moves there at once.
"""

import math
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any

import attrs
import trio

from coord.client.config import Auth, ClientConfig, OpenStream
from coord.client.connection import (
    FAILURES,
    ConnectionBroken,
    Decode,
    NotSent,
    Pending,
    PendingRequest,
    SessionConnection,
    attach,
    attach_read_only,
)
from coord.client.errors import CLOSED, Away, ClientClosed, ForeignUse, ReplyLost, SessionChanged
from coord.client.instruments import Call, Instruments, State
from coord.client.login import SASL, log_in
from coord.client.logs import LibraryLog
from coord.client.refusals import refused_identity
from coord.client.servers import ServerList, Unreachable
from coord.client.session import Clock, ExportedSession, Hold, Prove, Session, Watchdog
from coord.client.watch_registry import WatchRegistry
from coord.frozen import frozen
from coord.jute import EncodeError
from coord.wire.connection import Notification, Reply
from coord.wire.errors import AuthFailed, error_for
from coord.wire.numbers import EventType, OpCode
from coord.wire.requests import CloseSessionRequest, RemoveWatchesRequest, SyncRequest

ATTEMPT_SECONDS_MIN = 0.5
"""An attempt gets at least this long: a server that must ask its leader needs a moment."""

LASTING_SECONDS = 1.0
"""A connection that lasted as long was a good one; also how often watches are tidied up."""

LOGGED = 10
"""How many of the requests that the end leaves without an outcome are named in the log."""

_log = LibraryLog("keeper")


@frozen
class ConnectSettings:
    """What `connect` was told."""

    config: ClientConfig
    """The settings of the client."""
    open_stream: OpenStream
    """How to reach a server."""
    clock: Clock
    """Tells when sessions end."""
    instruments: Instruments
    """Are told of what happens."""
    session: ExportedSession | None
    """What to go on with, if it still lives; None: with a new session."""
    uses_dns: bool = False
    """Whether `open_stream` is the library's own, which looks hosts up."""
    identities: list[Auth] = attrs.field(init=False)
    """Shown on every connection; grows with `add_auth`."""

    @identities.default
    def _identities(self) -> list[Auth]:
        return list(self.config.auth)


@frozen(eq=False)
class Waiting:
    """A task that waits for a connection with room."""

    since: float
    """Since when, by Trio's clock."""
    requests: Sequence[Pending]
    """What it will send."""
    session: Session | None
    """What that is pinned to, if it is."""


class SessionLoop:
    """Owns the connection and the session, one of each at a time."""

    _was_connected = False

    def __init__(self, settings: ConnectSettings, watches: WatchRegistry) -> None:
        self.settings = settings
        self.watches = watches
        self.instruments = settings.instruments
        """Are told of what happens; recipes tell them of locks."""
        self.user_path = settings.config.hosts.user_path
        """Takes the chroot off a path: what errors name is what the caller knows."""
        given = settings.session
        self.session: Session | None = None if given is None else given.resumable()
        """The session, or the one before while a new one is being made; None before the first."""
        self._config = settings.config
        self._clock = settings.clock
        self._watchdog = Watchdog(settings.clock)
        self._servers = ServerList(
            settings.config.hosts.addresses, settings.open_stream, uses_dns=settings.uses_dns
        )
        self.follow_members = self._servers.follow
        """Takes the members of the ensemble, to try them too."""
        self._zxid = 0 if given is None else given.zxid
        self._told_state = State.AWAY
        self.since = trio.current_time()
        """Since when there is a connection, or none, by Trio's clock."""
        self.leases: set[Any] = set()  # whose blocks run: the end of the process takes them
        self.is_ending = False
        """Whether the end has begun: nothing can be held any more."""
        self._connection: SessionConnection | None = None
        self._refusal: Exception | None = None
        """Why no more requests are taken; those that wait already go on."""
        self._failure: Exception | None = None
        """Why nothing goes on."""
        self._lot = trio.lowlevel.ParkingLot()
        self._waiting: dict[Waiting, None] = {}
        """Who waits for room, in this order; those included that were woken and did not run yet."""
        self._idle: trio.Event | None = None
        """Set when there may be nothing left to wait for; None: nobody wants to know."""
        self._numbered = 0
        self._process = os.getpid()
        self._trio_run = trio.lowlevel.current_trio_token()

    @property
    def why_away(self) -> str:
        """What keeps each server from serving us."""
        return self._servers.why

    @property
    def stream(self) -> trio.abc.Stream | None:
        """That of the connection with the session; None while there is none."""
        connection = self._connection
        return connection.stream if connection and self.state is State.CONNECTED else None

    @property
    def zxid(self) -> int:
        """The last zxid seen."""
        return self._zxid if self._connection is None else self._connection.zxid or self._zxid

    @property
    def state(self) -> State:
        """How the client stands to the servers."""
        if self._refusal is not None:
            return State.CLOSED
        connection, session = self._connection, self.session
        if connection is not None and connection.lost is None:
            return State.CONNECTED if connection.session is session else State.READ_ONLY
        return State.EXPIRED if session is not None and session.ended is not None else State.AWAY

    async def prove(self, session: Session, prove: Prove) -> None:
        """Make sure that the session lives, as of now."""
        asked_at = self._clock()
        while session.proofs.latest(prove) < asked_at:
            with suppress(ReplyLost):
                if prove == "sync":
                    await self.call(OpCode.SYNC, SyncRequest("/"), session)
                else:
                    await self.aside(SessionConnection.post_ping, session)

    def hold(self, hold: Hold, session: Session) -> None:
        """Watch over something that ends with a session."""
        self._watchdog.hold(hold, session)

    def too_old(self) -> str:
        """Return the reason of a hold that cannot be proved now."""
        if self.is_forked:
            return "this is a fork of the process that holds it"
        return self._watchdog.explain("its proof is too old")

    def export(self, session: Session) -> ExportedSession:
        """Let a session outlive this client; return what resumes it."""
        session.is_exported = True
        return ExportedSession(session.id, session.password, session.timeout, self.zxid)

    async def add_auth(self, scheme: str, credential: bytes) -> None:
        """Send a credential, and keep it for later connections."""
        if scheme == SASL:
            raise ValueError("a login by SASL comes first on a connection: give it to connect()")
        reply = None
        while reply is None:
            with suppress(ReplyLost):
                reply = await self.aside(
                    lambda connection: connection.post_auth(scheme, credential), None
                )
        if reply.error:
            is_refused = reply.error == AuthFailed.code
            raise refused_identity(scheme) if is_refused else error_for(reply.error)
        self.settings.identities.append(Auth(scheme, credential))

    # Requests: in their order, to the connection there is, or to the next one.

    async def call(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,
        then: Callable[[Reply], None] | None = None,
        *,
        decode: Decode | None = None,
        waits: bool = True,
    ) -> Any:
        """Send a request once there is a connection; return what `decode` makes of its reply.

        That is the record which answers it, if not said otherwise. A request pinned to a session is
        not sent in another one: SessionChanged. `then` is called with the reply before anything
        that follows it on the wire is looked at. Without `waits`, raise Away when there is none.
        """
        pending = Pending(opcode, request, then)
        if self.instruments:
            await self._observed(pending, session, waits=waits)
        else:
            await self.exchange(pending, session, waits=waits)
        return pending.decoded(decode, self.user_path)

    async def exchange(
        self, pending: Pending, session: Session | None = None, *, waits: bool = True
    ) -> None:
        """Send a request, and wait until it is answered or lost."""
        self.check_use()
        await trio.lowlevel.checkpoint_if_cancelled()  # what is cancelled is not sent
        while True:
            connection = self._connection
            if (
                connection is None
                or connection.room <= 0
                or session is not None
                or self._failure is not None
            ):
                connection = await self.room(session, waits=waits, requests=(pending,))
            connection.post(pending)
            await pending.settled()
            if not pending.is_unsent:
                return
            pending.renew()

    async def exchange_all(self, requests: Sequence[Pending], *, waits: bool = True) -> None:
        """Send requests in their order, and wait until each has an outcome.

        Without `waits`, Away is that of those which cannot be sent.
        """
        self.check_use()
        await trio.lowlevel.checkpoint_if_cancelled()
        began = trio.current_time()
        calls = [self.observe(each) for each in requests] if self.instruments else []
        try:
            left = requests
            while left:
                await self._post_all(left, waits=waits)
                for each in reversed(left):  # replies come in order: the last one is waited for
                    if not each.is_settled:
                        await each.settled()
                left = [each for each in left if each.is_unsent]
                for each in left:
                    each.renew()
        finally:
            for call, each in zip(calls, requests, strict=False):
                self.instruments.reply(call, each.error, trio.current_time() - began)

    async def _post_all(self, requests: Sequence[Pending], *, waits: bool) -> None:
        for number, each in enumerate(requests):
            connection = before = self._connection
            if connection is None or connection.room <= 0 or self._failure is not None:
                try:
                    connection = await self.room(waits=waits, requests=requests[number:])
                except Away as away:
                    for unsent in requests[number:]:
                        unsent.settle(Away(*away.args))  # one with a traceback would keep it
                    return
                if connection is not before and any(one.is_unsent for one in requests[:number]):
                    for unsent in requests[number:]:  # it is not their turn yet
                        unsent.settle(NotSent())
                    return
            try:
                connection.post(each)
            except EncodeError as error:
                each.settle(EncodeError(*error.args))

    def post(self, opcode: OpCode, request: object) -> None:
        """Send a request whose outcome nobody waits for, if there is a connection with room."""
        if self._connection is not None and self._connection.room > 0:
            self._connection.post(Pending(opcode, request))

    def post_now(self, pending: Pending) -> bool:
        """Send a request if nothing stands in its way; return whether it was sent."""
        connection = self._connection
        if connection is None or connection.room <= 0 or self.instruments:
            return False
        if self._refusal is not None or self._failure is not None:
            return False
        connection.post(pending)
        return True

    def tidy(self) -> None:
        """Take back watches that nobody waits for any longer."""
        for path, kind in self.watches.sweep():
            if self._connection is not None and self._connection.lost is None:
                request = RemoveWatchesRequest(path, kind)
                self._connection.post(Pending(OpCode.REMOVE_WATCHES, request))

    def pending(self) -> list[PendingRequest]:
        """Return the requests that have no outcome: first those that were sent, in their order."""
        now = trio.current_time()
        return [
            *(() if self._connection is None else self._connection.unanswered()),
            *(
                request.seen(now - waiting.since, waiting.session, is_sent=False)
                for waiting in self._waiting
                for request in waiting.requests
            ),
        ]

    async def room(
        self,
        session: Session | None = None,
        *,
        waits: bool = True,
        requests: Sequence[Pending] = (),
    ) -> SessionConnection:
        """Return the connection once there is one with room for another request.

        `requests` are those that wait meanwhile: see `pending`.
        """
        waiting: Waiting | None = None
        while True:
            if self._failure is not None:
                raise copy(self._failure)  # each has a traceback of its own
            if session is not None and session.ended is not None:
                self._on_room()  # the room that woke us is for somebody else
                raise SessionChanged(session.ended)
            connection = self._connection
            is_there = connection is not None and connection.lost is None
            if (
                connection is not None
                and connection.room > 0
                and session in (None, connection.session)
            ):
                return connection
            if not is_there and not waits and self._was_connected:
                raise Away(f"there is no connection: {self.why_away}")
            waiting = waiting or Waiting(trio.current_time(), requests, session)
            self._waiting[waiting] = None
            try:
                await self._lot.park()
            finally:
                del self._waiting[waiting]
                if self._idle is not None:
                    self._idle.set()

    async def aside(
        self, post: Callable[[SessionConnection], Pending], session: Session | None
    ) -> Reply:
        """Send what goes beside the other requests, as a ping; return its reply."""
        self.check_use()
        while True:
            pending = post(await self.room(session))
            await pending.settled()
            if not pending.is_unsent:
                return pending.reply

    def check_use(self) -> None:
        """Raise ClientClosed after the end, and ForeignUse where this client does not belong."""
        if self._refusal is not None:
            raise copy(self._refusal)
        if self.is_forked:
            raise ForeignUse("this is a fork of the process that connected: connect anew in it")
        if trio.lowlevel.current_trio_token() is not self._trio_run:
            raise ForeignUse("another run of Trio connected: connect anew in this one")

    @property
    def is_forked(self) -> bool:
        """Whether this is a copy in another process, where the connection is not its own."""
        return os.getpid() != self._process

    def observe(self, pending: Pending) -> Call:
        """Tell the instruments of a request."""
        self._numbered += 1
        call = Call(self._numbered, pending.opcode, pending.path)
        self.instruments.request(call)
        return call

    async def _observed(self, pending: Pending, session: Session | None, *, waits: bool) -> None:
        began = trio.current_time()
        call = self.observe(pending)
        try:
            await self.exchange(pending, session, waits=waits)
        finally:
            self.instruments.reply(call, pending.error, trio.current_time() - began)

    def _fail(self, error: Exception) -> None:
        if self._failure is None:
            self._failure = error
        self._wake()

    def _wake(self) -> None:
        """Let everybody look again who waits for a connection."""
        if self._lot:
            self._lot.unpark_all()
        if self._idle is not None:
            self._idle.set()

    def _on_room(self) -> None:
        """Let so many look again who wait for a connection as it has room for."""
        room = 0 if self._connection is None else self._connection.room
        if self._lot and room > 0:
            self._lot.unpark(count=room)
        if self._idle is not None:
            self._idle.set()

    # The life of the client.

    async def connected(self) -> None:
        """Wait for the first connection; raise Away when that takes longer than it may."""
        seconds = self._config.connect_timeout
        with trio.move_on_after(math.inf if seconds is None else seconds):
            await self.room()
            return
        away = Away(f"no connection within {seconds:g} s: {self.why_away}")
        self._fail(away)  # for the requests of a shared client, which wait already
        raise copy(away)

    async def attached(self) -> Session:
        """Return the present session once there is a connection with it, and it is all ours."""
        self.check_use()
        while True:
            session = (await self.room()).session
            if session is not None and session is self.session and not session.is_inherited:
                return session
            await self._lot.park()

    def own(self, session: Session) -> None:
        """Hear that nothing is held any more by an earlier client of a session."""
        session.is_inherited = False
        self._wake()

    async def close(self, finish: Callable[[], Awaitable[None]]) -> None:
        """Take no more requests, finish those that wait, and end the session, all within a limit.

        Where the limit is not enough, the requests fail, and the session expires at the servers.
        finish: waits for the requests that there must be before the others are refused.

        What a task still holds that outlives the block is lost. Nobody shall be let in beside its
        body: where that does not end in time, the session is left to expire.

        A fork leaves it all to the process that connected.
        """
        if self.is_forked:
            return
        self.is_ending = True
        holds = set() if self.session is None else self.session.holds.copy()
        for hold in holds:
            hold.lose(CLOSED)
        with trio.move_on_after(self._config.close_timeout, shield=True) as limit:
            for hold in holds:
                await hold.given_back()
            await finish()
        self._refusal = ClientClosed(CLOSED)
        self.since = trio.current_time()
        with trio.CancelScope(deadline=limit.deadline, shield=True):
            while self._waiting or (self._connection is not None and self._connection.is_busy):
                self._idle = trio.Event()
                await self._idle.wait()
            self._fail(self._refusal)
            connection = self._connection
            if connection is not None and connection.lost is None and not connection.is_needed:
                goodbye = Pending(OpCode.CLOSE_SESSION, CloseSessionRequest())
                connection.post(goodbye)
                await goodbye.settled()
        if left := self.pending():
            first = ", ".join(str(each) for each in left[:LOGGED])
            _log.debug("closed with %d without an outcome, first: %s", len(left), first)
        self._fail(self._refusal)
        self._tell_state()

    def _on_event(self, notification: Notification) -> None:
        event = notification.event
        if self.instruments and event.event_type > 0:
            self.instruments.watch(EventType(event.event_type), event.path or "")
        self.watches.notify(notification)

    def _tell_state(self) -> None:
        state = self.state
        if state is not self._told_state:
            self._told_state = state
            self.instruments.state(state)

    # Connections.

    async def run(self) -> None:
        """Keep a session until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watchdog.run)
            while self._failure is None:
                search = trio.CancelScope()
                nursery.start_soon(self._servers.complain, search)
                connection = await self._attach(nursery)
                search.cancel()
                began = trio.current_time()
                await self._serve(connection)
                self._servers.refuses(ConnectionBroken(connection.lost))
                if trio.current_time() - began >= LASTING_SECONDS:
                    self._servers.worked()
                elif self._servers.failed(f"connection lost: {connection.lost}"):
                    await self._servers.pause()
            nursery.cancel_scope.cancel()

    async def _serve(self, connection: SessionConnection) -> None:
        """Keep a connection while it lasts."""
        try:
            async with trio.open_nursery() as tasks:
                tasks.start_soon(self._tidy, connection)
                await connection.run()
                tasks.cancel_scope.cancel()
        finally:
            self._detach(connection)

    async def _attach(self, nursery: trio.Nursery) -> SessionConnection:
        """Return a connection with a session attached, once there is a server that gives one."""
        while True:
            await self._servers.look_up(nursery)
            connection = await self._try_next_server(nursery)
            if connection is not None and connection.session is not None:
                self._replace(connection, connection.session)
                return connection
            if self.session is not None and self.session.ended is not None:
                self._tell_state()
                self._wake()  # what is pinned to it need not wait

    async def _try_next_server(self, nursery: trio.Nursery) -> SessionConnection | None:
        """Ask a server for the session; what is returned without one is closed.

        Where all servers have failed, pause, and serve those who may only read meanwhile.
        """
        connection = None
        try:
            with trio.fail_after(self._patience):
                stream = await self._servers.reach()
            connection = self._new_connection(stream)
            with trio.fail_after(self._patience):
                session = await attach(connection, self.session, self._config, self._clock)
                if session is not None:
                    await self._log_in(connection)
                connection.session = session
        except (ConnectionBroken, *FAILURES) as error:
            if connection is not None:
                self._servers.refuses(error)
            if self._servers.failed(self._servers.why, all_failed=isinstance(error, Unreachable)):
                if self._config.read_only and self._connection is None:
                    await self._read_only(nursery)
                await self._servers.pause()
        finally:
            if connection is not None and connection.session is None:
                await connection.aclose()
        return connection

    @property
    def _patience(self) -> float:
        """How long an attempt may take, in seconds."""
        servers = max(1, len(self._servers))
        share = self._config.session_timeout / 2 / servers
        return max(ATTEMPT_SECONDS_MIN, min(share, self._servers.patience))

    async def _read_only(self, nursery: trio.Nursery) -> None:
        """Find a server that has lost its ensemble and answers reads; serve there meanwhile."""
        for address in self._servers:
            connection = None
            try:
                with trio.fail_after(self._patience):
                    connection = self._new_connection(await self.settings.open_stream(*address))
                    session = await attach_read_only(connection, self._config, self._clock)
                    await self._log_in(connection)
                    connection.session = session
            except (ConnectionBroken, *FAILURES):
                continue
            finally:
                if connection is not None and connection.session is None:
                    await connection.aclose()
            self._install(connection)
            nursery.start_soon(self._serve, connection)
            return

    def _new_connection(self, stream: trio.abc.Stream) -> SessionConnection:
        window = self._config.in_flight
        return SessionConnection(
            stream, self.zxid, window, self._clock, self._on_event, self._on_room
        )

    def _replace(self, connection: SessionConnection, session: Session) -> None:
        """Move to a connection with a session, from one without, if there is one."""
        _log.info("session %#x attached", session.id)
        asked = self._config.session_timeout
        if session is not self.session and session.timeout < asked:
            _log.warning("asked for a session_timeout of %g s, got %g", asked, session.timeout)
        self._servers.serves()
        self.session = session
        session.detached = trio.Event()
        if self._connection is not None:
            self._connection.drop("there is a server with its ensemble")
            self.watches.interrupt(self._connection.heard_at)
        self._install(connection)

    def _install(self, connection: SessionConnection) -> None:
        """Let requests go over this connection."""
        for identity in self.settings.identities:
            if identity.scheme != SASL:
                posted = connection.post_auth(identity.scheme, identity.credential)
                posted.then = partial(self._check_credential, connection, identity.scheme)
        self._connection, self._was_connected = connection, True
        self.since = trio.current_time()
        self._tell_state()
        self._wake()

    async def _log_in(self, connection: SessionConnection) -> None:
        for identity in self.settings.identities:
            if identity.scheme == SASL:
                try:
                    await log_in(connection, identity.credential)
                except AuthFailed as error:
                    self._fail(error)

    def _check_credential(self, connection: SessionConnection, scheme: str, reply: Reply) -> None:
        """When a credential that was good is refused now, no connection can do what was asked."""
        if reply.error:
            error = refused_identity(scheme)
            connection.refused = error.reason
            self._fail(error)

    def _detach(self, connection: SessionConnection) -> None:
        if self._refusal is None:
            _log.info("connection lost: %s", connection.lost)
        if connection.session is not None:
            connection.session.detached.set()
        if connection is self._connection:
            self._zxid = self.zxid
            self._connection = None
            self.since = trio.current_time()
            self.watches.interrupt(connection.heard_at)
            self._tell_state()
            self._wake()

    async def _tidy(self, connection: SessionConnection) -> None:
        while True:
            await trio.sleep(LASTING_SECONDS)
            if connection.lost is not None:
                return
            self.tidy()
