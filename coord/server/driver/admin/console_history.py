"""Fetches the replicas' own histories of a znode for the web console, as `coord history` does.

Each replica is asked in a client session with the user's login, so it applies the grants, the ACLs
and the requests to forget itself. The answers can be megabytes of JSON: only `console_job` parses
them, outside the replica's process.
"""

from contextlib import AsyncExitStack
from typing import Final

import attrs
import trio

from coord.base import jute
from coord.base.wire import errors
from coord.base.wire.frames import FrameError
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import BackupReply, HistoryRequest
from coord.core.consensus.configuration import EnsembleMember
from coord.server.driver.admin.console_session import ConsoleSession
from coord.server.driver.admin.peer_queries import Neighbours

BEGIN_WITHIN_S: Final = 5.0
OTHERS_WITHIN_S: Final = 15.0
ASK_AGAIN_S: Final = 0.05
UNREACHED: Final = (trio.TooSlowError, trio.BrokenResourceError, OSError)


async def history_at(session: ConsoleSession, credential: bytes, path: str) -> bytes | None:
    """Return a replica's answer, or None if it keeps no history. This closes the session.

    Raises ZooKeeperError, or one of UNREACHED.
    """
    request = HistoryRequest(path, False, -1, -1, -1, -1, 0)  # noqa: FBT003 - not recursive
    answer = bytearray()
    async with session.stream, AsyncExitStack() as stack:
        with trio.fail_after(BEGIN_WITHIN_S):
            await session.begin(credential)
        stack.push_async_callback(session.end)
        while True:
            try:
                reply = await session.call(
                    OpCode.HISTORY, attrs.evolve(request, offset=len(answer))
                )
            except errors.Unimplemented:
                return None
            piece = jute.decode_all(BackupReply, reply).piece
            if piece is None:
                await trio.sleep(ASK_AGAIN_S)
            elif piece:
                answer += piece
            else:
                return bytes(answer)


async def histories_at(
    others: Neighbours, credential: bytes, path: str
) -> tuple[list[bytes], list[int]]:
    """Return the answers of the other replicas that keep a history, and the silent ones' ids."""
    answers: dict[int, bytes | None] = {}

    async def ask(member: EnsembleMember) -> None:
        try:
            with trio.fail_after(BEGIN_WITHIN_S):
                stream = await others.dial(member)
            session = ConsoleSession(stream, is_remote=True)
            answers[member.id] = await history_at(session, credential, path)
        except (errors.ZooKeeperError, FrameError, jute.DecodeError, *UNREACHED):
            return

    members = others.members()
    with trio.move_on_after(OTHERS_WITHIN_S):
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
    silent = [each.id for each in members if each.id not in answers]
    return [answer for _id, answer in sorted(answers.items()) if answer], silent
