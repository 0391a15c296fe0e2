"""Connections to the servers of one ensemble, for those who speak in a client's place."""

from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import cycle, islice
from typing import Final

import trio

from coord.base import jute
from coord.base.wire.frames import FrameError
from coord.client._connection.server_choice import open_any

HANDSHAKE_BYTES_MAX: Final = 1024
"""If a connection's first four bytes give a greater length, they are a four-letter word."""
CONNECT_S: Final = 3.0
RESUMES_MAX: Final = 40
"""ZooKeeper's listen queue holds 50 connections. TCP repeats a dropped one only after a second."""
ATTEMPTS_MIN: Final = 3
"""At least so many connections are tried, because one name may stand for several servers."""
BROKEN: Final = (
    OSError,
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
    FrameError,
    jute.DecodeError,
)
"""The errors that end one connection."""

Place = tuple[str, int]
OpenStream = Callable[[str, int], Awaitable[trio.abc.Stream]]


class NobodyAnswers(Exception):  # noqa: N818 - says what is wrong
    """No server accepts the connection."""


class Servers:
    """The addresses of an ensemble, which take turns at being tried first. For one thread."""

    def __init__(self, places: Sequence[Place], open_stream: OpenStream = open_any) -> None:
        self._places = deque(places)
        self.open_stream = open_stream
        self.attempts = max(ATTEMPTS_MIN, len(places))
        self.resumes: defaultdict[Place, trio.CapacityLimiter] = defaultdict(
            lambda: trio.CapacityLimiter(RESUMES_MAX)
        )
        """Limits how many sessions of each server are resumed at once."""

    def in_turn(self) -> list[Place]:
        """Return the addresses for one caller to try. Each server is among them."""
        places = [*islice(cycle(self._places), self.attempts)]
        self._places.rotate(-1)
        return places

    async def connect(self) -> tuple[trio.abc.Stream, Place]:
        """Return a connection, and an address that leads to the same server again."""
        for place in self.in_turn():
            with suppress(OSError), trio.move_on_after(CONNECT_S):
                stream = await self.open_stream(*place)
                if isinstance(stream, trio.SocketStream):
                    return stream, stream.socket.getpeername()[:2]
                return stream, place
        raise NobodyAnswers


async def receive_frame(stream: trio.abc.Stream) -> bytes:
    """Receive one short frame, and no byte beyond it."""
    length = int.from_bytes(await receive_exactly(stream, 4))
    if length > HANDSHAKE_BYTES_MAX:
        raise FrameError(
            f"a handshake has {length} bytes; the limit is {HANDSHAKE_BYTES_MAX}, so the relay"
            " closes the connection: check that the server speaks ZooKeeper's protocol, and its TLS"
            " setting"
        )
    return await receive_exactly(stream, length)


async def receive_exactly(stream: trio.abc.Stream, count: int) -> bytes:
    """Receive `count` bytes. Raises BrokenResourceError if the stream ends before."""
    parts = b""
    while len(parts) < count:
        part = await stream.receive_some(count - len(parts))
        if not part:
            raise trio.BrokenResourceError
        parts += part
    return parts
