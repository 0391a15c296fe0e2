"""A relay in front of real servers, which injects faults as the fake ensemble does.

With `pytest tests/client --servers zookeeper` (or coord), the fixture `fake` is this relay. It
forwards requests and replies, and applies the faults that a test has planned. The test runs on a
virtual clock, which waits for replies in flight (see `Pace`). So:

* The relay counts session timeouts itself, on the test's clock. When one runs out, it closes the
  session on the servers, which clean up as for an expired one.
* The relay forwards the reply to a write or a sync (an op code of `ORDERED`) only after it has
  synced every server.

A fault that the relay cannot produce raises OnlyTheFakeError, and the test is skipped.
"""

import os
import struct
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, NoReturn

import attrs
import trio.testing

from coord.base import jute
from coord.base.wire.errors import Unimplemented
from coord.base.wire.frames import (
    FRAME_BYTES_MAX,
    FrameBuffer,
    FrameError,
    encode_frame,
    encode_reply,
)
from coord.base.wire.numbers import OpCode, Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.client._connection.pipeline import ORDERED
from tests.client.support.fake import StagedEnsemble, StagedMishap, StagedSession
from tests.client.support.fake_znodes import TIMEOUT_MS
from tests.client.support.real_znodes import SPUR_SECONDS, SPURS, RealZnodes, only_the_fake
from tests.client.support.waiting import UNTIL_QUIET
from tests.support.probe import RefusedError, ResumableSession
from tests.support.servers import ProcessEnsemble

REPLY_BYTES_MAX = (1 << 31) - 1
"""The relay accepts replies of any length, so that the client's own limit is what applies."""
PING = encode_frame(struct.pack(">ii", Xid.PING, OpCode.PING))

HANG_UP = (trio.BrokenResourceError, trio.ClosedResourceError, FrameError)


class Forbidden(set[Any]):
    """A set of ports that raises OnlyTheFakeError on `add`, for faults that real servers lack."""

    def add(self, *_: Any) -> None:
        only_the_fake("servers that are cut off, or alone")

    update = add


@attrs.define(eq=False)
class Asked:
    xid: int
    opcode: OpCode
    answer: bytes | None = None
    """The reply that the relay itself gives, for a request that it does not forward."""
    hangs_up: bool = False
    """Whether the relay breaks the connection after the reply."""
    mishap: StagedMishap | None = None
    is_relays: bool = False
    """Whether the relay itself has sent this request, so that the client gets no reply."""


@attrs.define(eq=False)
class RelayedConnection:
    """One client's connection through the relay: a stream to the client, a socket to a server."""

    relay: Relay
    stream: trio.StapledStream
    upstream: trio.SocketStream
    port: int
    session: StagedSession | None = None
    asked: list[Asked] = attrs.field(factory=list)
    _scope: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    _turn: trio.Lock = attrs.field(factory=trio.Lock, init=False)

    def __getattr__(self, name: str) -> NoReturn:
        only_the_fake(f"connections with {name}")

    def hang_up(self) -> None:
        self.stream.send_stream.close()
        self.stream.receive_stream.close()
        self._scope.cancel()

    def ping(self) -> None:
        """Send the relay's own ping. Its reply follows the events that the server has queued."""
        self.asked.append(Asked(Xid.PING, OpCode.PING, is_relays=True))
        with suppress(OSError):  # `_down` notices the end, too
            os.write(self.upstream.socket.fileno(), PING)

    async def serve(self) -> None:
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._until_end, self._up)
                nursery.start_soon(self._until_end, self._down)

    async def _until_end(self, work: Callable[[], Awaitable[None]]) -> None:
        with suppress(HANG_UP):
            await work()
        self.hang_up()

    async def _up(self) -> None:
        frames = FrameBuffer(FRAME_BYTES_MAX)
        is_greeted = False
        while data := await self.stream.receive_some():
            for frame in frames.feed(bytes(data)):
                if not is_greeted:
                    is_greeted = True
                    self.asked.append(Asked(0, OpCode.CREATE_SESSION))
                    frame = self._greeting(frame)
                elif not await self._request(frame):
                    continue
                await self.upstream.send_all(encode_frame(frame))

    def _greeting(self, frame: bytes) -> bytes:
        self.relay.requests[OpCode.CREATE_SESSION] += 1
        hello, _ = jute.decode(ConnectRequest, frame)
        self.relay.zxids.append(hello.last_zxid_seen)
        low, high = 2_000, 40_000
        asked_ms = max(low, min(high, hello.timeout_ms))
        session = self.relay.sessions.get(hello.session_id)
        self.session = session or StagedSession(0, b"", asked_ms, trio.current_time())
        hello = attrs.evolve(hello, timeout_ms=TIMEOUT_MS)
        if self.relay.greet_with_new_session:
            hello = attrs.evolve(hello, session_id=0, password=bytes(16))
            self.session = StagedSession(0, b"", asked_ms, trio.current_time())
        return jute.encode(hello)

    async def _request(self, frame: bytes) -> bool:
        """Apply the planned faults to a client's request; return whether to forward it."""
        xid, opcode = (int.from_bytes(frame[at : at + 4], signed=True) for at in (0, 4))
        asked = Asked(xid, OpCode(opcode))
        relay = self.relay
        relay.requests[asked.opcode] += 1
        if asked.opcode in relay.mute:
            return False
        assert self.session is not None
        self.session.touched_at = trio.current_time()
        relay.tree.level(is_needed=False)
        mishap = relay.mishap(asked.opcode)
        if mishap.kind == "reply":
            asked.mishap = mishap
        elif mishap.then is not None:
            mishap.then()
            relay.tree.level(is_needed=False)
        if mishap.kind == "request":
            self.hang_up()
            return False
        if asked.opcode in relay.unknown:
            asked.answer = encode_reply(xid, 0, Unimplemented.code)
            asked.hangs_up = True
        elif mishap.kind.startswith("-"):
            asked.answer = encode_reply(xid, 0, int(mishap.kind))
        self.asked.append(asked)
        await self._answer()
        return asked.answer is None

    async def _send(self, data: bytes) -> None:
        async with self._turn:
            await self.stream.send_all(data)

    async def _down(self) -> None:
        frames = FrameBuffer(REPLY_BYTES_MAX)
        while data := await self.upstream.receive_some():
            for frame in frames.feed(bytes(data)):
                await self._reply(frame)
                self.relay.has_come()

    async def _reply(self, frame: bytes) -> None:
        if self.asked and self.asked[0].opcode == OpCode.CREATE_SESSION:
            del self.asked[0]
            await self._send(encode_frame(self._greeted(frame)))
            return
        xid = int.from_bytes(frame[:4], signed=True)
        if xid == Xid.NOTIFICATION:
            await self._send(encode_frame(frame))
            return
        asked = next(each for each in self.asked if each.xid == xid)
        if asked.opcode in ORDERED or asked.opcode == OpCode.CLOSE_SESSION:
            self.relay.tree.level()
        self.asked.remove(asked)
        if asked.is_relays:
            await self._answer()
            return
        if asked.opcode == OpCode.CLOSE_SESSION and self.session is not None:
            self.relay.sessions.pop(self.session.id, None)
        if asked.mishap is not None:
            if asked.mishap.then is not None:
                asked.mishap.then()
            self.hang_up()
            return
        await self._send(encode_frame(frame))
        await self._answer()

    def _greeted(self, frame: bytes) -> bytes:
        response, _ = jute.decode(ConnectResponse, frame)
        session = self.session
        assert session is not None
        if response.timeout_ms <= 0:
            return frame
        if response.session_id not in self.relay.sessions:
            session.id = response.session_id
            session.password = response.password
            self.relay.begin(session)
        session.touched_at = trio.current_time()
        self.relay.hang_up(session, but=self)
        return jute.encode(attrs.evolve(response, timeout_ms=session.timeout_ms))

    async def _answer(self) -> None:
        while self.asked and self.asked[0].answer is not None:
            asked = self.asked.pop(0)
            await self._send(asked.answer)
            if asked.hangs_up:
                self.hang_up()


class Relay(StagedEnsemble):
    def __init__(self, ensemble: ProcessEnsemble, nursery: trio.Nursery) -> None:
        super().__init__(nursery)
        self.ensemble = ensemble
        self.tree = RealZnodes(ensemble)
        self.arrived = 0
        self.dialling = 0
        self.came = trio.Event()

    @property
    def alone(self) -> set[int]:
        return Forbidden()

    @alone.setter
    def alone(self, ports: set[int]) -> None:
        Forbidden().update(ports) if ports else None

    @property
    def cut_off(self) -> set[int]:
        return Forbidden()

    @property
    def has_ended(self) -> bool:
        return self._nursery.cancel_scope.cancel_called

    def defer_request(self, opcode: OpCode) -> None:
        only_the_fake("writes that come after their session was resumed")

    def expire(self, session_id: int, *, quietly: bool = False) -> None:
        if quietly:
            only_the_fake("sessions that end without a word")
        session = self.sessions.pop(session_id)
        self._end(session)
        self.hang_up(session)

    def _end(self, session: StagedSession) -> None:
        with suppress(RefusedError):
            self.tree.end_session(ResumableSession(session.id, session.password, TIMEOUT_MS))

    async def open_stream(self, host: str, port: int) -> trio.abc.Stream:
        self.dialled.append(port)
        await trio.lowlevel.checkpoint()
        if self.has_ended or self.down & {port, -1}:
            raise OSError(f"{host}:{port} cannot be reached")
        ids = self.ensemble.ids
        address = self.ensemble.address(ids[(port - 1) % len(ids)])
        self.dialling += 1
        try:
            upstream = await trio.open_tcp_stream(*address)
        finally:
            self.dialling -= 1
            self.has_come()
        if self.has_ended:
            await trio.aclose_forcefully(upstream)
            raise OSError("the test has failed meanwhile")
        ours, theirs = trio.testing.memory_stream_pair()
        self._nursery.start_soon(self._serve, RelayedConnection(self, theirs, upstream, port))
        return ours

    async def _serve(self, connection: RelayedConnection) -> None:
        self.connections.append(connection)
        try:
            await connection.serve()
        finally:
            self.connections.remove(connection)
            connection.hang_up()
            connection.upstream.socket.close()  # synchronously, since this task may be cancelled
            self.has_come()

    # The pending work that `Pace` waits for before it advances the clock.

    @property
    def is_awaited(self) -> bool:
        asked = (asked for each in self.connections for asked in each.asked)
        return self.dialling > 0 or any(each.answer is None for each in asked)

    def has_come(self) -> None:
        self.arrived += 1
        self.came.set()
        self.came = trio.Event()

    def close(self) -> None:
        for session in self.sessions.values():
            self._end(session)
        self.tree.close()


# The clock.

QUIET_SECONDS = 0.003
"""How long all tasks must be idle, in real time, before the relay pings for pending events."""

LONGEST_SECONDS = 3600.0
"""The longest jump of the clock, which applies when no task waits for a deadline."""


class Pace:
    """Advances the test's clock to the next deadline whenever no task or server has work to do.

    It continues until the Trio run ends, even after a failure, because cleanup code waits for the
    clock too.
    """

    def __init__(self, clock: trio.testing.MockClock, relay: Relay) -> None:
        self._clock = clock
        self._relay: Relay | None = relay
        self._failure: Exception | None = None
        self._waiting: list[trio.Event] = []

    def begin(self) -> None:
        UNTIL_QUIET.set(self.until_quiet)
        trio.lowlevel.spawn_system_task(self._run)

    def leave(self) -> None:
        """Let the clock advance without waiting for the servers from now on.

        If an earlier wait for the servers has failed, raise its error.
        """
        self._relay = None
        if self._failure is not None:
            raise self._failure

    async def _run(self) -> None:
        while True:
            try:
                await self._quiet()
            except Exception as error:  # noqa: BLE001  (`leave` raises it)
                self._relay = None
                self._failure = error
            waiting, self._waiting = self._waiting, []
            for event in waiting:
                event.set()
            if not waiting:
                seconds = trio.lowlevel.current_statistics().seconds_to_next_deadline
                self._clock.jump(min(max(0.0, seconds), LONGEST_SECONDS))

    async def until_quiet(self) -> None:
        event = trio.Event()
        self._waiting.append(event)
        await event.wait()

    async def _quiet(self) -> None:
        quiet_at = -1  # the value of `relay.arrived` if only the pings' replies arrive
        while True:
            await trio.testing.wait_all_tasks_blocked(QUIET_SECONDS)
            relay = self._relay
            if relay is None:
                return
            if relay.is_awaited and await _comes_in_time(relay):
                continue
            if relay.is_awaited or relay.arrived == quiet_at:
                return
            relay.tree.level()
            greeted = [each for each in relay.connections if each.session is not None]
            for connection in greeted:
                connection.ping()
            quiet_at = relay.arrived + len(greeted)


async def _comes_in_time(relay: Relay) -> bool:
    """Wait until the servers send something; return False after PATIENCE_S of real time."""
    came = relay.came
    for _ in range(SPURS):
        woken = trio.Event()
        wake = partial(trio.lowlevel.current_trio_token().run_sync_soon, woken.set)
        timer = threading.Timer(SPUR_SECONDS, wake)
        timer.start()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_at, came, nursery.cancel_scope)
                nursery.start_soon(_cancel_at, woken, nursery.cancel_scope)
        finally:
            timer.cancel()
        if came.is_set():
            return True
        relay.tree.spur()
    return False


async def _cancel_at(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()


@asynccontextmanager
async def relayed(ensemble: ProcessEnsemble, clock: trio.testing.MockClock) -> AsyncIterator[Relay]:
    async with trio.open_nursery() as nursery:
        relay = Relay(ensemble, nursery)
        pace = Pace(clock, relay)
        pace.begin()
        try:
            yield relay
        finally:
            nursery.cancel_scope.cancel()
            pace.leave()
            relay.close()
