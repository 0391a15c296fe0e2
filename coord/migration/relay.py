"""The relay: a proxy that leads clients to the old ensemble, and after the switch to the new one.

The operator points the clients at the relay one by one. Each reconnects and keeps its session,
because it still reaches the old ensemble. Meanwhile the znodes are copied to the new ensemble. For
the switch the relay shuts briefly, then opens to the new ensemble. If a client returns with an old
session, the relay rewrites its handshake to name the session that replaced it.

Curator and other clients that follow the members in /zookeeper/config would connect straight to the
old servers and stay there. So until the switch the relay shows that znode as empty, as a standalone
server does.

    SOURCE -> SHUT -> TARGET        or back to SOURCE if the switch fails

Source: ConnectRequest and ConnectResponse in zookeeper.jute, the first frame in each direction.
"""

import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Final, TypeVar, cast

import attrs
import trio

from coord import jute
from coord.client._network.server_choice import open_any
from coord.wire.errors import EphemeralOnLocalSession
from coord.wire.frames import FrameBuffer, FrameError, encode_frame
from coord.wire.numbers import CreateFlag, OpCode, Xid
from coord.wire.records import Acl, ConnectRequest, ConnectResponse, Id, RequestHeader
from coord.wire.requests import CreateRequest, GetDataRequest, SetAclRequest

PIECE_BYTES: Final = 64 << 10
HANDSHAKE_BYTES_MAX: Final = 1024
"""If a connection's first four bytes give a greater length, they are a four-letter word."""
REQUEST_BYTES_MAX: Final = 64 << 20
"""More than any server accepts, so that the server refuses a long request, not the relay."""
REPLY_BYTES_MAX: Final = (1 << 31) - 1
"""The most that a frame's length can say, so that only the client refuses a long reply."""
CONNECT_S: Final = 3.0
HANDSHAKE_S_MIN: Final = 1.0
"""A server gets at least this long for the handshake, however short the session timeout."""
NEXT_SERVER_S: Final = 0.5
"""If a server opens no session in this time, the next server is asked too."""
ATTEMPTS_MIN: Final = 3
"""The relay tries at least so many connections, because one name may stand for several servers."""
_SET_ACL: Final = int(OpCode.SET_ACL).to_bytes(4)
_GET_DATA: Final = int(OpCode.GET_DATA).to_bytes(4)
_EVENT: Final = int(Xid.NOTIFICATION).to_bytes(4, signed=True)
_MEMBERS: Final = jute.encode(GetDataRequest("/zookeeper/config", watch=False))[:-1]
_EMPTY: Final = jute.encode(GetDataRequest("/zookeeper/quota", watch=False))[:-1]
_BODY_AT: Final = 8
_ERROR: Final = slice(12, 16)
_MAKE_GLOBAL: Final = jute.encode(RequestHeader(1, OpCode.CREATE)) + jute.encode(
    CreateRequest("/zookeeper", b"", (Acl(1, Id("world", "anyone")),), CreateFlag.EPHEMERAL)
)
"""This create fails with NodeExists, but first turns a local session into a replicated one."""
_BROKEN: Final = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
    FrameError,
    jute.DecodeError,
)

Method = TypeVar("Method", bound=Callable[..., Awaitable[Any]])
Place = tuple[str, int]


class NobodyAnswers(Exception):  # noqa: N818 - says what is wrong
    """No server accepts the connection."""


@attrs.define
class OldSession:
    """A session of the old ensemble, as seen in its handshake."""

    password: bytes | None
    timeout_ms: int
    heard_at: float
    """When its client sent the last request that the old ensemble has answered, by Trio's clock.

    Until the switch an unanswered request does not count: a server that hangs renews no session.
    """
    unanswered: deque[float] = attrs.field(factory=deque, init=False)
    """When its client sent each later request. The connection's flow control bounds them."""

    @property
    def has_expired(self) -> bool:
        """Whether it may have expired. The old ensemble cannot be asked: it may be stopped."""
        return trio.current_time() - self.heard_at >= self.timeout_ms / 1000

    def note_switch(self) -> None:
        """Count the unanswered requests too, if the session has surely lived until now.

        Its client has then lost no lock, and a ping that the switch cut off must not cost it time.
        """
        if self.unanswered and not self.has_expired:
            self.heard_at = self.unanswered[-1]


def _in_own_loop(method: Method) -> Method:
    """Make a method callable from other threads; it always runs in the relay's event loop."""

    @wraps(method)
    async def call(relay: "ClientRelay", *arguments: object, **named: object) -> object:
        work = partial(method, relay, *arguments, **named)
        run = partial(trio.from_thread.run, work, trio_token=relay.token)
        is_here = trio.lowlevel.current_trio_token() is relay.token
        return await (work() if is_here else trio.to_thread.run_sync(run))

    return cast("Method", call)


class ClientRelay:
    """Forwards client connections to one of the two ensembles, in the loop that made it."""

    def __init__(self, source: Sequence[Place], target: Sequence[Place]) -> None:
        self.token = trio.lowlevel.current_trio_token()
        self._source = itertools.cycle(source)
        self._target = itertools.cycle(target)
        self._size = max(ATTEMPTS_MIN, len(source), len(target))
        self._leads_to_target = False
        self._zxid = 0
        self._opened = trio.Event()
        self._opened.set()
        self._cuts: dict[trio.CancelScope, tuple[int, OldSession] | None] = {}
        """Each connection's cancel scope, with its session after the handshake."""
        self.sessions: dict[int, OldSession] = {}
        """The old sessions that were connected when the relay was shut."""
        self.moved: dict[int, ConnectResponse] = {}
        """The new session for each old one that owns ephemeral znodes."""
        self._changed_acls: set[str] = set()
        self._found_nobody = False

    def take_found_nobody(self) -> bool:
        """Return whether a client was dropped for lack of a server since the last call."""
        found_nobody, self._found_nobody = self._found_nobody, False
        return found_nobody

    def take_changed_acls(self) -> set[str]:
        """Return the znodes whose ACLs were changed through the relay since the last call."""
        changed, self._changed_acls = self._changed_acls, set()
        return changed

    @property
    def connections(self) -> int:
        """How many clients are connected."""
        return len(self._cuts)

    @_in_own_loop
    async def own_sessions(self) -> set[int]:
        """Return the sessions that are connected, or were when the relay was shut."""
        await trio.lowlevel.checkpoint()
        return {*self.sessions, *dict(filter(None, self._cuts.values()))}

    @_in_own_loop
    async def shut(self) -> None:
        """Cut all connections, and make new ones wait. After the return, nothing passes."""
        self._opened = trio.Event()
        self.sessions = dict(filter(None, self._cuts.values()))
        while self._cuts:
            for cut in self._cuts:
                cut.cancel()
            await trio.lowlevel.checkpoint()

    @_in_own_loop
    async def open(self, *, to_target: bool, zxid: int = 0) -> None:
        """Let clients through again, but only to servers that have reached `zxid`."""
        self._leads_to_target, self._zxid = to_target, zxid
        if to_target:
            for session in self.sessions.values():
                session.note_switch()
        self._opened.set()
        await trio.lowlevel.checkpoint()

    async def serve(self, client: trio.abc.Stream) -> None:
        """Forward one connection until either side closes it."""
        async with client:
            while not self._opened.is_set():  # the relay may shut again before this task runs
                await self._opened.wait()
            with trio.CancelScope() as cut, suppress(*_BROKEN):
                self._cuts[cut] = None
                try:
                    await self._join(client, cut)
                except NobodyAnswers:
                    self._found_nobody = True
                finally:
                    del self._cuts[cut]

    @_in_own_loop
    async def move(self, session: int) -> int:
        """Open the session in the new ensemble that replaces an old one. Return its id.

        Any server will do, so the switch works even while one of them does not serve.
        """
        timeout_ms = self.sessions[session].timeout_ms
        begun: list[ConnectResponse] = []

        async def begin(over: trio.Event) -> None:
            with suppress(*_BROKEN, NobodyAnswers):
                begun.append(await self._begin_session(timeout_ms))
                nursery.cancel_scope.cancel()
            over.set()

        async with trio.open_nursery() as nursery:
            # After half the timeout `Switch` gives up, and the session is of no use.
            nursery.cancel_scope.deadline = trio.current_time() + timeout_ms / 2000
            for _ in range(self._size):
                over = trio.Event()
                nursery.start_soon(begin, over)
                with trio.move_on_after(NEXT_SERVER_S):
                    await over.wait()
        if not begun:
            raise NobodyAnswers
        self.moved[session] = begun[0]
        return begun[0].session_id

    async def _begin_session(self, timeout_ms: int) -> ConnectResponse:
        handshake = ConnectRequest(0, 0, timeout_ms, 0, bytes(16), read_only=False)
        async with await self._connect(to_target=True) as server:
            await server.send_all(encode_frame(jute.encode(handshake)))
            response = jute.decode(ConnectResponse, await _frame(server))[0]
            await server.send_all(encode_frame(_MAKE_GLOBAL))
            error = (await _frame(server))[_ERROR]
            if int.from_bytes(error, signed=True) == EphemeralOnLocalSession.code:
                raise NobodyAnswers
            return response

    async def _join(self, client: trio.abc.Stream, cut: trio.CancelScope) -> None:
        length = await _exactly(client, 4)
        requests = replies = None
        async with await self._connect(to_target=self._leads_to_target) as server:
            if int.from_bytes(length) > HANDSHAKE_BYTES_MAX:
                await server.send_all(length)
            else:
                handshake = await _exactly(client, int.from_bytes(length))
                _, session = self._cuts[cut] = await self._handshake(client, server, handshake)
                if not self._leads_to_target:
                    requests = partial(self._requests, session, FrameBuffer(REQUEST_BYTES_MAX))
                    replies = partial(_replies, session, FrameBuffer(REPLY_BYTES_MAX))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._forward, server, client, replies, nursery.cancel_scope)
                await self._forward(client, server, requests, nursery.cancel_scope)

    async def _handshake(
        self, client: trio.abc.Stream, server: trio.abc.Stream, handshake: bytes
    ) -> tuple[int, OldSession]:
        request = jute.decode(ConnectRequest, handshake)[0]
        if self._leads_to_target:
            request = self._translated(request)
        # Ask for a server that has the whole copy. A lagging replica may have reached the zxid of
        # the client's last write in the old ensemble, and still lack that write.
        seen, began = max(request.last_zxid_seen, self._zxid), trio.current_time()
        handshake = jute.encode(attrs.evolve(request, last_zxid_seen=seen))
        # A client divides its timeout among the servers it knows. It knows only the relay, so the
        # relay does that for it.
        with trio.fail_after(max(HANDSHAKE_S_MIN, request.timeout_ms / 1000 / self._size)):
            await server.send_all(encode_frame(handshake))
            answer = await _frame(server)
        response = jute.decode(ConnectResponse, answer)[0]
        await client.send_all(encode_frame(answer))
        return response.session_id, OldSession(response.password, response.timeout_ms, began)

    def _translated(self, request: ConnectRequest) -> ConnectRequest:
        """Rewrite a handshake to resume the session that replaced an old one.

        A session without ephemeral znodes has no replacement. Its client gets a new session, and
        loses nothing by that. Two kinds of client must be told that their session has expired,
        because they may have lost a lock: one that was not connected when the relay was shut, and
        one that was silent or unanswered for a whole timeout, perhaps during the switch.
        """
        known = self.sessions.get(request.session_id)
        if known is None or known.password != request.password:
            return request
        moved = self.moved.get(request.session_id)
        if moved is not None:
            return attrs.evolve(request, session_id=moved.session_id, password=moved.password)
        if known.has_expired:
            return request
        return attrs.evolve(request, session_id=0, password=bytes(16))

    async def _connect(self, *, to_target: bool) -> trio.abc.Stream:
        places = self._target if to_target else self._source
        for host, port in itertools.islice(places, self._size):
            with suppress(OSError), trio.move_on_after(CONNECT_S):
                return await open_any(host, port)
        raise NobodyAnswers

    async def _forward(
        self,
        stream: trio.abc.Stream,
        other: trio.abc.Stream,
        rewrite: Callable[[bytes], bytes] | None,
        over: trio.CancelScope,
    ) -> None:
        """Forward a stream until it ends, through the filter `rewrite` if there is one."""
        with suppress(*_BROKEN):
            while data := await stream.receive_some(PIECE_BYTES):
                await other.send_all(data if rewrite is None else rewrite(bytes(data)))
        over.cancel()

    def _requests(self, session: OldSession, frames: FrameBuffer, data: bytes) -> bytes:
        """Filter the bytes that a client sends to the old ensemble."""
        requests = frames.feed(data)
        session.unanswered += [trio.current_time()] * len(requests)
        return b"".join(map(self._request, requests))

    def _request(self, frame: bytes) -> bytes:
        """Note an ACL change, or redirect a read of /zookeeper/config."""
        opcode, body = frame[4:_BODY_AT], frame[_BODY_AT:]
        if opcode == _SET_ACL:
            self._changed_acls.add(jute.decode(SetAclRequest, body)[0].path)
        elif opcode == _GET_DATA and body[:-1] == _MEMBERS:
            frame = frame[:_BODY_AT] + _EMPTY + body[-1:]
        return encode_frame(frame)


def _replies(session: OldSession, frames: FrameBuffer, data: bytes) -> bytes:
    """Note the replies among the bytes that the old ensemble sends to a client, and pass all on.

    A server reads requests in order, so its nth reply proves that it has read the nth request,
    whichever request that reply answers. An event proves nothing.
    """
    for frame in frames.feed(data):
        if session.unanswered and not frame.startswith(_EVENT):
            session.heard_at = session.unanswered.popleft()
    return data


async def _frame(stream: trio.abc.Stream) -> bytes:
    length = int.from_bytes(await _exactly(stream, 4))
    if length > HANDSHAKE_BYTES_MAX:
        raise FrameError(
            f"a client's handshake has {length} bytes; the limit is {HANDSHAKE_BYTES_MAX}, so the"
            " relay closes the connection: check that the client speaks ZooKeeper's protocol, and"
            " its TLS setting"
        )
    return await _exactly(stream, length)


async def _exactly(stream: trio.abc.Stream, count: int) -> bytes:
    parts = b""
    while len(parts) < count:
        part = await stream.receive_some(count - len(parts))
        if not part:
            raise trio.BrokenResourceError
        parts += part
    return parts
