"""The relay: a proxy that leads clients to the old ensemble, and after the switch to the new one.

The operator points the clients at the relay one by one. Each reconnects and keeps its session,
because it still reaches the old ensemble. Meanwhile the znodes are copied to the new ensemble. For
the switch the relay shuts briefly, then opens to the new ensemble. If a client returns with an old
session, the relay rewrites its handshake to name the session that replaced it.

    shut -> open to the source -> shut -> open to the target, or to the source again
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Final, cast

import attrs
import trio

from coord.base import jute
from coord.base.wire.frames import encode_frame
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.programs.migration.servers import (
    BROKEN,
    HANDSHAKE_BYTES_MAX,
    NobodyAnswers,
    Place,
    Servers,
    receive_exactly,
    receive_frame,
)
from coord.programs.migration.sessions import OldSession, SessionKey
from coord.programs.migration.tap import Tap

PIECE_BYTES: Final = 64 << 10
HANDSHAKE_S_MIN: Final = 1.0
"""A server gets at least this long for the handshake, however short the session timeout."""


@attrs.frozen
class Shutting:
    """What the relay knows when it shuts."""

    sessions: Mapping[int, OldSession]
    """The sessions that were connected, by id."""
    changed_acls: frozenset[str]
    """The znodes whose ACL a client may have changed since `forget_changed_acls`."""


def _in_own_loop[Method: Callable[..., Awaitable[Any]]](method: Method) -> Method:
    """Make a method callable from other threads; it always runs in the relay's event loop."""

    @wraps(method)
    async def call(relay: ClientRelay, *arguments: object) -> object:
        work = partial(method, relay, *arguments)
        if trio.lowlevel.current_trio_token() is relay.token:
            return await work()
        run = partial(trio.from_thread.run, work, trio_token=relay.token)
        # With a limiter of its own, a reopening never waits for a thread of Trio's pool.
        return await trio.to_thread.run_sync(run, limiter=trio.CapacityLimiter(1))

    return cast("Method", call)


class ClientRelay:
    """Forwards client connections to one of the two ensembles, in the loop that made it."""

    def __init__(self, source: Servers, target: Servers) -> None:
        """The relay begins shut."""
        self.token = trio.lowlevel.current_trio_token()
        self._source = source
        self._target = target
        self._leads_to = source
        self._opened = trio.Event()
        self._zxid = 0
        self._successors: Mapping[SessionKey, SessionKey] = {}
        self._cuts: dict[trio.CancelScope, Tap | None] = {}
        """Each connection's cancel scope, with its tap if it has a session of the old ensemble."""
        self._never_resumed: set[SessionKey] = set()
        """The sessions whose only connection is open, so that one tap has seen all requests."""
        self._cut_sessions: set[int] = set()
        self._changed_acls: set[str] = set()
        self._doubtful_acls: set[str] = set()
        """Never forgotten: a slow server may carry out a setACL long after its client has left."""
        self._found_nobody = False

    def take_found_nobody(self) -> bool:
        """Return whether a client was dropped for lack of a server since the last call."""
        found_nobody, self._found_nobody = self._found_nobody, False
        return found_nobody

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        return len(self._cuts)

    @_in_own_loop
    async def own_sessions(self) -> set[int]:
        """Return the sessions that are connected, or were when the relay was shut."""
        await trio.lowlevel.checkpoint()
        return self._cut_sessions | {tap.session.key.id for tap in self._cuts.values() if tap}

    @_in_own_loop
    async def connected_sessions(self) -> dict[int, Place]:
        """Return the old server of each session that is connected now."""
        await trio.lowlevel.checkpoint()
        return {tap.session.key.id: tap.session.server for tap in self._cuts.values() if tap}

    @_in_own_loop
    async def shut(self) -> Shutting:
        """Cut all connections, and make new ones wait. After the return, nothing passes."""
        self._opened = trio.Event()
        sessions = {tap.session.key.id: self._seen_by(tap) for tap in self._cuts.values() if tap}
        self._cut_sessions = set(sessions)
        while self._cuts:
            for cut in self._cuts:
                cut.cancel()
            await trio.lowlevel.checkpoint()
        return Shutting(sessions, frozenset(self._changed_acls | self._doubtful_acls))

    def _seen_by(self, tap: Tap) -> OldSession:
        may_have_owned = tap.may_have_made_ephemeral or tap.session.key not in self._never_resumed
        return attrs.evolve(tap.session, may_have_owned=may_have_owned)

    @_in_own_loop
    async def forget_changed_acls(self) -> None:
        """Forget the changes that have been answered. A scan of a current server shows those."""
        self._changed_acls.clear()
        await trio.lowlevel.checkpoint()

    @_in_own_loop
    async def open_to_source(self) -> None:
        """Let clients through to the old ensemble."""
        assert self._leads_to is self._source, "a switch is final"
        self._opened.set()
        await trio.lowlevel.checkpoint()

    @_in_own_loop
    async def open_to_target(self, successors: Mapping[SessionKey, SessionKey], zxid: int) -> None:
        """Let clients through to those servers of the new ensemble that have reached `zxid`.

        A client with an old session gets its successor. Without one, the server finds the session
        unknown, and tells the client that it has expired.
        """
        assert not self._opened.is_set(), "clients may have written to the old ensemble again"
        self._leads_to, self._successors, self._zxid = self._target, successors, zxid
        self._opened.set()
        await trio.lowlevel.checkpoint()

    async def serve(self, client: trio.abc.Stream) -> None:
        """Forward one connection until either side closes it."""
        async with client:
            while not self._opened.is_set():  # the relay may shut again before this task runs
                await self._opened.wait()
            with trio.CancelScope() as cut, suppress(*BROKEN):
                self._cuts[cut] = None
                try:
                    await self._join(client, cut)
                except NobodyAnswers:
                    self._found_nobody = True
                finally:
                    if tap := self._cuts.pop(cut):
                        self._doubtful_acls |= tap.unanswered_acls()
                        self._never_resumed.discard(tap.session.key)

    async def _join(self, client: trio.abc.Stream, cut: trio.CancelScope) -> None:
        length = await receive_exactly(client, 4)
        tap = None
        server, place = await self._leads_to.connect()
        async with server:
            if int.from_bytes(length) > HANDSHAKE_BYTES_MAX:
                await server.send_all(length)
            else:
                handshake = await receive_exactly(client, int.from_bytes(length))
                request = jute.decode(ConnectRequest, handshake)[0]
                response = await self._handshake(client, server, request)
                if self._leads_to is self._source and response.timeout_ms > 0:
                    key = SessionKey(response.session_id, response.password)
                    session = OldSession(key, response.timeout_ms, place)
                    tap = self._cuts[cut] = Tap(session, self._changed_acls)
                    if not request.session_id:
                        self._never_resumed.add(key)
            up, down = (tap.to_server, tap.to_client) if tap else (bytes, bytes)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_forward, server, client, down, nursery.cancel_scope)
                await _forward(client, server, up, nursery.cancel_scope)

    async def _handshake(
        self, client: trio.abc.Stream, server: trio.abc.Stream, request: ConnectRequest
    ) -> ConnectResponse:
        shown = SessionKey(request.session_id, request.password)
        self._never_resumed.discard(shown)
        key = self._successors.get(shown, shown)
        # Ask for a server that has the whole copy. A lagging replica may have reached the zxid of
        # the client's last write in the old ensemble, and still lack that write.
        seen = max(request.last_zxid_seen, self._zxid)
        sent = attrs.evolve(request, last_zxid_seen=seen, session_id=key.id, password=key.password)
        # A client divides its timeout among the servers it knows. It knows only the relay, so the
        # relay does that for it.
        share_s = request.timeout_ms / 1000 / self._leads_to.attempts
        with trio.fail_after(max(HANDSHAKE_S_MIN, share_s)):
            await server.send_all(encode_frame(jute.encode(sent)))
            answer = await receive_frame(server)
        response = jute.decode(ConnectResponse, answer)[0]
        await client.send_all(encode_frame(answer))
        return response


async def _forward(
    stream: trio.abc.Stream,
    other: trio.abc.Stream,
    rewrite: Callable[[bytes], bytes],
    over: trio.CancelScope,
) -> None:
    """Forward a stream until it ends, through the filter `rewrite`."""
    with suppress(*BROKEN):
        while data := await stream.receive_some(PIECE_BYTES):
            await other.send_all(rewrite(bytes(data)))
    over.cancel()
