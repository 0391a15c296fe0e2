"""The handshakes that the switch makes for the relay's clients, while those are held back.

Source: ConnectRequest and ConnectResponse in zookeeper.jute, the first frame in each direction.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import attrs
import trio

from coord.base import jute
from coord.base.wire.errors import EphemeralOnLocalSession
from coord.base.wire.frames import encode_frame
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.records import Acl, ConnectRequest, ConnectResponse, Id, RequestHeader
from coord.base.wire.requests import CreateRequest
from coord.programs.migration.servers import BROKEN, NobodyAnswers, Place, Servers, receive_frame

NEXT_SERVER_S: Final = 0.5
"""If a server does not answer a handshake in this time, the next server is asked too."""
OWN_SERVER_S: Final = 1.5
"""Outlasts the second after which TCP repeats a connection that a full listen queue has dropped."""
_ERROR: Final = slice(12, 16)
_MAKE_GLOBAL: Final = jute.encode(RequestHeader(1, OpCode.CREATE)) + jute.encode(
    CreateRequest("/zookeeper", b"", (Acl(1, Id("world", "anyone")),), CreateFlag.EPHEMERAL)
)
"""This create fails with NodeExists, but first turns a local session into a replicated one."""


class SessionKey(NamedTuple):
    """What a client shows to resume its session."""

    id: int
    password: bytes | None


NEW_SESSION: Final = SessionKey(0, bytes(16))
"""A handshake with this key opens a session."""


@attrs.frozen
class OldSession:
    """A session of the old ensemble, as the relay has seen it."""

    key: SessionKey
    timeout_ms: int
    server: Place
    """Its server. No other one knows a local session."""
    may_have_owned: bool = True
    """False only if the relay has seen all its requests, and none made an ephemeral znode."""


async def open_replacement(target: Servers, old: OldSession) -> ConnectResponse:
    """Open a global session in the new ensemble, and ask for the old session's timeout."""

    async def begin(server: trio.abc.Stream) -> ConnectResponse:
        response = await _shake_hands(server, NEW_SESSION, old.timeout_ms, zxid=0)
        await server.send_all(encode_frame(_MAKE_GLOBAL))
        error = (await receive_frame(server))[_ERROR]
        if int.from_bytes(error, signed=True) == EphemeralOnLocalSession.code:
            raise NobodyAnswers
        return response

    return await _ask_any(target, target.in_turn(), begin, old)


async def still_lives(source: Servers, zxid: int, old: OldSession) -> bool:
    """Return whether an old server that has reached `zxid` lets the session be resumed.

    An answered ping would prove nothing: a follower answers pings by itself, even while it is cut
    off. For a handshake it asks its leader. A server that is behind closes the connection.
    """

    async def resume(server: trio.abc.Stream) -> ConnectResponse:
        return await _shake_hands(server, old.key, old.timeout_ms, zxid=zxid)

    others = [place for place in source.in_turn() if place != old.server]
    async with source.resumes[old.server]:  # the wait here must not count as the server's silence
        if (await _ask_any(source, [old.server, *others], resume, old)).timeout_ms > 0:
            return True
        # Another server may have answered first, and it takes a local session for expired.
        with suppress(NobodyAnswers), trio.move_on_after(OWN_SERVER_S):
            return (await _ask_any(source, [old.server], resume, old)).timeout_ms > 0
    return False


async def _shake_hands(
    server: trio.abc.Stream, key: SessionKey, timeout_ms: int, *, zxid: int
) -> ConnectResponse:
    request = ConnectRequest(0, zxid, timeout_ms, key.id, key.password, read_only=False)
    await server.send_all(encode_frame(jute.encode(request)))
    return jute.decode(ConnectResponse, await receive_frame(server))[0]


async def _ask_any(
    servers: Servers,
    places: Sequence[Place],
    ask: Callable[[trio.abc.Stream], Awaitable[ConnectResponse]],
    old: OldSession,
) -> ConnectResponse:
    """Return the first answer, so that a dead server stops no switch. Raises NobodyAnswers."""
    answers: list[ConnectResponse] = []

    async def try_at(place: Place, has_failed: trio.Event) -> None:
        with suppress(*BROKEN, NobodyAnswers):
            async with await servers.open_stream(*place) as server:
                answers.append(await ask(server))
            nursery.cancel_scope.cancel()
        has_failed.set()

    async with trio.open_nursery() as nursery:
        # After half the timeout the client may soon give up, so an answer is of no use.
        nursery.cancel_scope.deadline = trio.current_time() + old.timeout_ms / 2000
        for place in places:
            has_failed = trio.Event()
            nursery.start_soon(try_at, place, has_failed)
            with trio.move_on_after(NEXT_SERVER_S):
                await has_failed.wait()
    if not answers:
        raise NobodyAnswers
    return answers[0]
