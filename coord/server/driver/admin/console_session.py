"""The short client session through which the web console writes, and reads a history."""

import socket
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import trio

from coord.base.wire import errors
from coord.base.wire.connection import PASSWORD_BYTES, ClientConnection, ClientEvent, Reply
from coord.base.wire.multi import MultiOperation, MultiReply, MultiRequest
from coord.base.wire.numbers import OpCode, Xid
from coord.base.wire.records import ConnectRequest, ConnectResponse
from coord.base.wire.requests import AuthRequest, ErrorReply, SyncRequest
from coord.core.state.permissions import ANONYMOUS

SESSION_TIMEOUT_MS: Final = 10_000
CLOSE_WITHIN_S: Final = 1.0

Admit = Callable[[socket.socket, str], object]
"""Gives the replica a client's socket, with the client's address."""


class ConsoleSession:
    """A minimal ZooKeeper client, which sends one request at a time."""

    def __init__(self, stream: trio.abc.Stream, *, is_remote: bool) -> None:
        """Close `stream` afterwards. `is_remote`: it leads to another replica."""
        self.stream = stream
        self._is_remote = is_remote
        self._protocol = ClientConnection()
        self._events: deque[ClientEvent] = deque()

    @classmethod
    def at_own_replica(cls, admit: Admit, browser: str) -> ConsoleSession:
        """Connect for a user at the address `browser`.

        The replica sees the address `console@HOST:PORT`, which names the browser in the audit log.
        It matches no `ip` ACL, because behind a proxy or a tunnel HOST is not the user's host.
        """
        ours, theirs = socket.socketpair()
        theirs.settimeout(0)
        admit(theirs, f"console@{browser}")
        return cls(trio.SocketStream(trio.socket.from_stdlib_socket(ours)), is_remote=False)

    async def begin(self, credential: bytes) -> None:
        """Log in, and wait until the replica has applied all that was committed before."""
        greeting = ConnectRequest(0, 0, SESSION_TIMEOUT_MS, 0, bytes(PASSWORD_BYTES))
        answer = await self._exchange(self._protocol.connect_frame(greeting))
        if isinstance(answer, ConnectResponse) and answer.timeout_ms <= 0:
            raise trio.BrokenResourceError
        if self._is_remote:  # or the user would have the rights of this host and its certificate
            await self.call(OpCode.AUTH, AuthRequest(0, ANONYMOUS, b""), Xid.AUTH)
        await self.call(OpCode.AUTH, AuthRequest(0, "digest", credential), Xid.AUTH)
        await self.call(OpCode.SYNC, SyncRequest("/"))

    async def end(self) -> None:
        """Close the session. If that fails, it expires."""
        with trio.move_on_after(CLOSE_WITHIN_S), suppress(trio.BrokenResourceError):
            await self.call(OpCode.CLOSE_SESSION)

    async def call(self, opcode: OpCode, request: object = None, xid: int = 1) -> bytes:
        """Return the reply's body; raises ZooKeeperError, EncodeError, BrokenResourceError."""
        reply = await self._exchange(self._protocol.encode_request(int(xid), int(opcode), request))
        assert isinstance(reply, Reply), (
            "a bug in coord: the console's session sets no watch, so it must get only replies"
        )
        if reply.error:
            raise errors.error_for(reply.error)
        return reply.body

    async def multi(self, operations: Iterable[MultiOperation]) -> None:
        """Apply all writes or none; raises as `call` does."""
        body = await self.call(OpCode.MULTI, MultiRequest(tuple(operations)))
        for result in MultiReply.from_jute(body, 0)[0].results:
            if isinstance(result.reply, ErrorReply) and result.reply.code:
                raise errors.error_for(result.reply.code)

    async def _exchange(self, frame: bytes) -> ClientEvent:
        await self.stream.send_all(frame)
        while not self._events:
            data = await self.stream.receive_some()
            if not data:
                raise trio.BrokenResourceError
            self._events += self._protocol.receive(bytes(data))
        return self._events.popleft()
