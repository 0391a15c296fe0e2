"""A short client session of the console at its own replica, over a pair of sockets.

The replica treats it as any client, so its writes pass the same checks and the same audit log.
"""

import socket
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from coord.wire.connection import PASSWORD_BYTES, ClientConnection, ClientEvent, Reply
from coord.wire.errors import error_for
from coord.wire.numbers import OpCode, Xid
from coord.wire.records import ConnectRequest
from coord.wire.requests import AuthRequest, SyncRequest

TIMEOUT_MS: Final = 10_000
CLOSE_WITHIN_S: Final = 1.0

Admit = Callable[[socket.socket, str], object]
"""Gives the replica a client's socket, with the client's address."""


class ConsoleSession:
    """Sends one request at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._protocol = ClientConnection()
        self._events: deque[ClientEvent] = deque()

    async def begin(self, credential: bytes) -> None:
        """Log in, and wait until the replica has applied all that was committed before."""
        greeting = ConnectRequest(0, 0, TIMEOUT_MS, 0, bytes(PASSWORD_BYTES))
        await self._exchange(self._protocol.connect_frame(greeting))
        await self.call(OpCode.AUTH, AuthRequest(0, "digest", credential), Xid.AUTH)
        await self.call(OpCode.SYNC, SyncRequest("/"))

    async def call(self, opcode: OpCode, request: object = None, xid: int = 1) -> bytes:
        """Return the reply's body; raises ZooKeeperError, EncodeError, BrokenResourceError."""
        reply = await self._exchange(self._protocol.encode_request(int(xid), int(opcode), request))
        assert isinstance(reply, Reply), "the session sets no watch"
        if reply.error:
            raise error_for(reply.error)
        return reply.body

    async def _exchange(self, frame: bytes) -> ClientEvent:
        await self._stream.send_all(frame)
        while not self._events:
            data = await self._stream.receive_some()
            if not data:
                raise trio.BrokenResourceError
            self._events += self._protocol.receive(bytes(data))
        return self._events.popleft()


@asynccontextmanager
async def console_session(
    admit: Admit, browser: str, credential: bytes
) -> AsyncIterator[ConsoleSession]:
    """Open a session for a user at the address `browser`.

    The replica sees the address `console@HOST:PORT`. It names the browser in the audit log, and
    matches no ACL of the scheme `ip`: behind a proxy or a tunnel it would be the wrong one.
    """
    ours, theirs = socket.socketpair()
    theirs.setblocking(False)  # noqa: FBT003
    admit(theirs, f"console@{browser}")
    async with trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as stream:
        session = ConsoleSession(stream)
        await session.begin(credential)
        try:
            yield session
        finally:
            with trio.move_on_after(CLOSE_WITHIN_S), suppress(trio.BrokenResourceError):
                await session.call(OpCode.CLOSE_SESSION)
