"""A fake ensemble in memory, into which a test injects faults such as lost replies.

`Fake.open_stream` takes the place of `trio.open_tcp_stream`. A replica's real state machine
(`fake_znodes`) executes the clients' requests; this module has the connections, the sessions and
the faults, which the code calls mishaps. The methods that inject faults are in the base class
`StagedEnsemble`, because `relay` offers most of them over real servers.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

import attrs
import trio.testing

from coord import client
from coord.base.wire.connection import ServerConnection
from coord.base.wire.errors import AuthFailed, NotReadOnly, SessionExpired, Unimplemented
from coord.base.wire.frames import FrameError, encode_notification, encode_reply
from coord.base.wire.numbers import OpCode, WatcherType, Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.client._connection.pipeline import ORDERED
from coord.core.operations.sessions import Attached, AttachRequest
from tests.client.support.fake_znodes import FakeZnodes, answered
from tests.operations.server import MachineClient


@attrs.define(eq=False)
class StagedSession:
    id: int
    password: bytes
    timeout_ms: int
    touched_at: float = attrs.field(factory=trio.current_time)


@attrs.frozen
class StagedMishap:
    opcode: OpCode
    kind: str
    """What goes wrong at the request. "" means nothing.

    "request" or "reply" loses that message, "defer" executes the request late, and "before" only
    runs a callback first. An error code, as text, refuses the request.
    """
    then: Callable[[], None] | None = None


class StagedEnsemble:
    """The base of the fake ensemble and of the relay, with the methods that inject faults.

    All servers share one state, and any port number stands for a server. Several faults that are
    planned for one opcode hit successive requests.
    """

    cut_off: set[int]
    """Ports of servers that are cut off from their leader, and behave as ZooKeeper's do then.

    They answer pings, and reads until they withhold a watch event, but that keeps no session alive.
    Writes and syncs wait for ever.
    """
    alone: set[int]
    """Ports of servers that have lost their quorum and serve read-only.

    They admit only clients that accept read-only mode, give them local sessions, and refuse the
    requests of `ORDERED`, which need a leader.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self.sessions: dict[int, StagedSession] = {}
        self.connections: list[Any] = []
        self.down: set[int] = set()
        """The ports that refuse connections. An entry of -1 stands for all ports."""
        self.mute: set[OpCode] = set()
        """Opcodes whose requests are neither executed nor answered."""
        self.unknown: set[OpCode] = set()
        """Opcodes that the servers do not know. Like old servers, they refuse and disconnect."""
        self.requests: Counter[OpCode] = Counter()
        """The number of received requests by opcode.

        ConnectRequests count as CREATE_SESSION, except at the ports in `cut_off` and `alone`.
        """
        self.zxids: list[int] = []
        """The `last_zxid_seen` of each ConnectRequest so far, except at the ports in `cut_off`."""
        self.dialled: list[int] = []
        """The port of each connection attempt so far."""
        self.greet_with_new_session = False
        """If true, a client that resumes its session gets a new one. That is a server's bug."""
        self._mishaps: list[StagedMishap] = []
        self._nursery = nursery

    def connect(
        self, hosts: str | client.ClientConfig = "one:1,two:2,three:3", **options: Any
    ) -> AbstractAsyncContextManager[client.Client]:
        settings = {"open_stream": self.open_stream, "clock": trio.current_time, **options}
        return client.connect(hosts, **settings)

    async def open_stream(self, host: str, port: int) -> trio.abc.Stream:
        raise NotImplementedError

    def expire(self, session_id: int, *, quietly: bool = False) -> None:
        """Expire a session. With `quietly`, its connection stays open and gets no notice."""
        raise NotImplementedError

    def drop_reply(self, opcode: OpCode, then: Callable[[], None] | None = None) -> None:
        """Execute the next request with this opcode, call `then`, and disconnect unanswered."""
        self._mishaps.append(StagedMishap(opcode, "reply", then))

    def drop_request(self, opcode: OpCode, then: Callable[[], None] | None = None) -> None:
        """Break the connection instead of executing the next request with this opcode."""
        self._mishaps.append(StagedMishap(opcode, "request", then))

    def defer_request(self, opcode: OpCode) -> None:
        """Disconnect at the next request with this opcode, and execute it before the next sync.

        This happens to a request that its server has forwarded to a slow leader. If the session
        ends before that sync, the request is dropped.
        """
        self._mishaps.append(StagedMishap(opcode, "defer"))

    def before(self, opcode: OpCode, then: Callable[[], None]) -> None:
        """Call `then` before the next request with this opcode is executed."""
        self._mishaps.append(StagedMishap(opcode, "before", then))

    def refuse_next(self, opcode: OpCode, error: int) -> None:
        """Answer the next request with this opcode with the error code `error`."""
        self._mishaps.append(StagedMishap(opcode, str(error)))

    def forget_mishaps(self) -> None:
        self._mishaps.clear()

    def mishap(self, opcode: OpCode) -> StagedMishap:
        for number, mishap in enumerate(self._mishaps):
            if mishap.opcode == opcode:
                return self._mishaps.pop(number)
        return StagedMishap(opcode, "")

    def start_soon(self, work: Callable[[], Awaitable[None]]) -> None:
        self._nursery.start_soon(work)

    def cut(self) -> None:
        for connection in self.connections:
            connection.hang_up()

    def hang_up(self, session: StagedSession, but: object = None) -> None:
        """Break all connections of a session, except the connection `but`."""
        for connection in self.connections:
            if connection.session is session and connection is not but:
                connection.hang_up()

    def begin(self, session: StagedSession) -> None:
        """Register a new session, and start a task that expires it after a timeout of silence."""
        self.sessions[session.id] = session
        self._nursery.start_soon(self._expire_when_silent, session)

    async def _expire_when_silent(self, session: StagedSession) -> None:
        while self.sessions.get(session.id) is session:
            left = session.touched_at + session.timeout_ms / 1000 - trio.current_time()
            if left <= 0:
                ours = (each for each in self.connections if each.session is session)
                self.expire(session.id, quietly=any(each.port in self.cut_off for each in ours))
                return
            await trio.sleep(left)


@attrs.define(eq=False)
class FakeConnection:
    stream: trio.StapledStream
    port: int
    cut_off: set[int]
    wire: ServerConnection = attrs.field(factory=ServerConnection)
    session: StagedSession | None = None
    attached: Attachment | None = None
    outbox: list[bytes] = attrs.field(factory=list)
    wake: trio.Event = attrs.field(factory=trio.Event)
    is_ending: bool = False
    is_behind: bool = False
    """Whether a watch event was withheld because this server is cut off from its leader.

    The connection then answers no reads: the fake has only the newest state, not a stale one.
    """
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)

    def watched(self, kind: WatcherType = WatcherType.ANY) -> set[str]:
        """Return the paths on which this connection's client has watches of this kind."""
        assert self.attached is not None
        watches = self.attached.server.machine.watches
        paths = watches.paths_of(self.attached)
        return {path.decode() for path in paths if watches.contains(self.attached, path, kind)}

    def hang_up(self) -> None:
        self.scope.cancel()

    def send(self, frame: bytes) -> None:
        self.outbox.append(frame)
        self.wake.set()

    def tell(self, event: int, path: bytes, zxid: int) -> None:
        self.is_behind |= self.port in self.cut_off
        if not self.is_behind:
            self.send(encode_notification(event, path, zxid))

    async def write(self) -> None:
        """Write the queued frames to the stream, until the connection ends and all are sent."""
        while self.outbox or not self.is_ending:
            await self.wake.wait()
            self.wake = trio.Event()
            data = b"".join(self.outbox)
            self.outbox = []
            await self.stream.send_all(data)


class Attachment(MachineClient):
    """A session of the state machine that sends its watch events over a `FakeConnection`."""

    def __init__(self, znodes: FakeZnodes, attached: Attached, connection: FakeConnection) -> None:
        super().__init__(znodes, attached)
        self._connection = connection

    def deliver(self, event: int, path: bytes, zxid: int) -> None:
        self._connection.tell(event, path, zxid)


class Fake(StagedEnsemble):
    def __init__(self, nursery: trio.Nursery) -> None:
        super().__init__(nursery)
        self.tree = FakeZnodes()
        self.cut_off = set()
        self.alone = set()
        self._deferred: list[Callable[[], None]] = []
        self._next_alone = -1

    def expire(self, session_id: int, *, quietly: bool = False) -> None:
        session = self.sessions.pop(session_id)
        self.tree.expire(session_id, self.tree.attachment_of(session_id))
        if not quietly:
            self.hang_up(session)

    async def open_stream(self, host: str, port: int) -> trio.StapledStream:
        self.dialled.append(port)
        await trio.lowlevel.checkpoint()
        if self.down & {port, -1}:
            raise OSError(f"{host}:{port} cannot be reached")
        ours, theirs = trio.testing.memory_stream_pair()
        self._nursery.start_soon(self._serve, theirs, port)
        return ours

    # Connections.

    async def _serve(self, stream: trio.StapledStream, port: int) -> None:
        connection = FakeConnection(stream, port, self.cut_off)
        self.connections.append(connection)
        try:
            with connection.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(connection.write)
                    await self._read(connection)
                    connection.is_ending = True
                    connection.wake.set()
        except* trio.BrokenResourceError, trio.ClosedResourceError, FrameError:
            pass
        finally:
            self.connections.remove(connection)
            if connection.attached is not None:
                self.tree.machine.watches.drop(connection.attached)
            await trio.aclose_forcefully(stream)

    async def _read(self, connection: FakeConnection) -> None:
        while data := await connection.stream.receive_some():
            items = list(connection.wire.receive(bytes(data)))
            while items:
                item = items.pop(0)
                if isinstance(item, ConnectRequest):
                    if not self._greet(connection, item):
                        return
                    items += connection.wire.receive(b"")
                elif isinstance(item, bytes) and not await self._handle(connection, item):
                    return

    def _greet(self, connection: FakeConnection, hello: ConnectRequest) -> bool:
        if connection.port in self.cut_off:
            return False
        self.zxids.append(hello.last_zxid_seen)
        if connection.port in self.alone:
            return self._greet_read_only(connection, hello)
        self.requests[OpCode.CREATE_SESSION] += 1
        session = self.sessions.get(hello.session_id)
        is_good = session is not None and session.password == hello.password
        if hello.session_id and not is_good and not self.greet_with_new_session:
            connection.send(connection.wire.refuse())
            return False
        if session is None or self.greet_with_new_session:
            timeout = max(2000, min(40000, hello.timeout_ms))
            attached = self.tree.attach(AttachRequest(0, b"", timeout))
            session = StagedSession(attached.session_id, attached.password, timeout)
            self.begin(session)
        else:
            request = AttachRequest(session.id, session.password, session.timeout_ms)
            attached = self.tree.attach(request)
        self.hang_up(session)
        connection.session = session
        connection.attached = Attachment(self.tree, attached, connection)
        session.touched_at = trio.current_time()
        response = ConnectResponse(0, session.timeout_ms, session.id, session.password)
        connection.send(connection.wire.accept(response))
        return True

    def _greet_read_only(self, connection: FakeConnection, hello: ConnectRequest) -> bool:
        if not hello.read_only or hello.session_id:
            return False
        number = self._next_alone
        password = b"alone".ljust(16)
        self._next_alone -= 1
        connection.session = StagedSession(number, password, hello.timeout_ms)
        self.sessions[number] = connection.session
        attached = Attached(number, 1, hello.timeout_ms, password)
        connection.attached = Attachment(self.tree, attached, connection)
        response = ConnectResponse(0, hello.timeout_ms, number, password, read_only=True)
        connection.send(connection.wire.accept(response))
        return True

    async def _handle(self, connection: FakeConnection, frame: bytes) -> bool:
        """Answer one request, unless a fault prevents it. Return False to end the connection."""
        xid, opcode = (int.from_bytes(frame[i : i + 4], signed=True) for i in (0, 4))
        opcode = OpCode(opcode)
        self.requests[opcode] += 1
        session = connection.session
        assert session is not None
        is_cut_off = connection.port in self.cut_off
        is_asked_in_vain = opcode in ORDERED or (connection.is_behind and opcode != OpCode.PING)
        if opcode in self.mute or (is_cut_off and is_asked_in_vain):
            return True
        if not is_cut_off:
            session.touched_at = trio.current_time()
        mishap = self.mishap(opcode)
        if mishap.then is not None and mishap.kind != "reply":
            mishap.then()
        if mishap.kind == "request":
            return False
        if mishap.kind == "defer":
            self._deferred.append(lambda: self._carry_out(connection, opcode, frame[8:]))
            return False
        if session.id not in self.sessions and opcode != OpCode.PING and not is_cut_off:
            error = SessionExpired.code
            answer = b""
        elif mishap.kind.startswith("-"):
            error = int(mishap.kind)
            answer = b""
        else:
            error, answer = self._answer(connection, opcode, frame[8:])
        if mishap.kind == "reply":
            if mishap.then is not None:
                mishap.then()
            return False
        zxid = self.tree.zxid if xid != Xid.AUTH else 0
        connection.send(encode_reply(xid, zxid, error, answer))
        ends = (SessionExpired.code, AuthFailed.code)
        is_end = error in ends or opcode in self.unknown
        return not is_end and opcode != OpCode.CLOSE_SESSION

    def mishap(self, opcode: OpCode) -> StagedMishap:
        if opcode == OpCode.SYNC:  # a sync runs after all deferred requests
            deferred, self._deferred = self._deferred, []
            for carry_out in deferred:
                carry_out()
        return super().mishap(opcode)

    def _carry_out(self, connection: FakeConnection, opcode: OpCode, body: bytes) -> None:
        session = connection.session
        attached = connection.attached
        if session is not None and attached is not None and session.id in self.sessions:
            # As if it had arrived before the reconnect.
            attached.attachment = self.tree.attachment_of(session.id)
            self._answer(connection, opcode, body)

    def _answer(self, connection: FakeConnection, opcode: OpCode, body: bytes) -> tuple[int, bytes]:
        attached = connection.attached
        assert attached is not None
        if opcode in self.unknown:
            return Unimplemented.code, b""
        if opcode == OpCode.CLOSE_SESSION:
            self.sessions.pop(attached.session_id)
        if attached.session_id < 0 and (opcode in ORDERED or opcode == OpCode.CLOSE_SESSION):
            return (0 if opcode == OpCode.CLOSE_SESSION else NotReadOnly.code), b""
        return answered(attached, opcode, body)


@asynccontextmanager
async def fake_ensemble() -> AsyncIterator[Fake]:
    async with trio.open_nursery() as nursery:
        yield Fake(nursery)
        nursery.cancel_scope.cancel()
