"""The requests that only coord's commands send: members, log entries, backups, history, holders."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from itertools import takewhile
from typing import Any, Final

import attrs
import trio

from coord.base.hedging import Hedge
from coord.base.parallel import for_each
from coord.base.wire.errors import BadArguments, NoAuth, Unimplemented
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import (
    ASKS_FOR_SITES,
    BACKUP_PIECES,
    AlterReply,
    AlterRequest,
    BackupReply,
    BackupRequest,
    EntriesReply,
    EntriesRequest,
    ForgetReply,
    ForgetRequest,
    HistoryRequest,
    ReconfigRequest,
    SyncRequest,
    TopReply,
    TopRequest,
    WhereaboutsReply,
    WhereaboutsRequest,
)
from coord.base.wire.reservations import ABILITY, GetReservationRequest, ReservationReply
from coord.client import Away
from coord.client._base.znodes import parent_of
from coord.client._connection.distances import Route, name_of
from coord.client._connection.pipeline import Pending
from coord.client._session.abilities import (
    ASK_ABILITIES,
    VISIT_FAILURES,
    WHEREABOUTS,
    ServerVisit,
    abilities_in,
    visit,
)
from coord.client._znodes.operations import Operations
from coord.server.history.merging import is_complete, merged

LOOK_UP_S: Final = 1.0
"""A name that takes longer to resolve counts as one replica."""
MORE_HISTORY_WITHIN_S: Final = 15.0
"""Once one replica has answered, another is given up if it sends nothing for this long."""


async def _replicas(zk: Operations) -> list[Route]:
    """Return a route to each server. Only a name with several servers has routes with a place."""
    servers = zk._requests.loop.servers  # noqa: SLF001 - not in the public API
    found = {address: [Route(address)] for address in servers}

    async def look_up(address: tuple[str, int]) -> None:
        with suppress(OSError, UnicodeError):
            routes = await servers.routes_of(address)
            versions = [":" in each.place[0] for each in routes if each.place]
            if len(versions) > len(set(versions)):  # one host may have an IPv4 and an IPv6 address
                found[address] = routes

    with trio.move_on_after(LOOK_UP_S):
        await for_each(look_up, list(found))
    return [route for routes in found.values() for route in routes]


async def other_replicas(zk: Operations) -> list[Route]:
    """Return the routes to the servers that the client knows, except that of its session."""
    routes = await _replicas(zk)
    own = zk._requests.loop.servers.current  # noqa: SLF001 - not in the public API
    return [each for each in routes if each not in (own, Route(own.address))]


def visit_at(zk: Operations, route: Route) -> AbstractAsyncContextManager[ServerVisit]:
    """Open a short session at one replica of the client's ensemble; raises as `visit`."""
    return visit(zk._requests.loop, *route)  # noqa: SLF001 - not in the public API


async def leave_replica(zk: Operations) -> str:
    """Let the client reconnect elsewhere, if it can. Return the name of the server left, or ""."""
    loop = zk._requests.loop  # noqa: SLF001 - not in the public API
    if not await other_replicas(zk) or loop.live is None:
        return ""
    loop.live.drop("the server does not keep up")
    return name_of(loop.servers.current)


def last_zxid(zk: Operations) -> int:
    """Return the newest zxid that the client has seen in a reply."""
    return zk._requests.loop.zxid  # noqa: SLF001 - not in the public API


async def alter(zk: Operations, wanted: ReconfigRequest, *, is_trial: bool = False) -> AlterReply:
    """Change the configuration; with `is_trial`, only ask what it would become.

    A refusal comes in the reply, with its reason. Raises NoAuth without the right to write
    /zookeeper/config, and Unimplemented from ZooKeeper or an older coord. After ConnectionLoss the
    outcome is unknown.
    """
    requests = zk._requests  # noqa: SLF001 - admin requests are not in the public API
    request = AlterRequest(wanted, is_trial, ASKS_FOR_SITES)
    reply: AlterReply = await requests.read(OpCode.ALTER, request)
    return reply


async def log_entries(
    zk: Operations, after: int, rehearsed_s: int = 0, uncopied_s: int = 0
) -> EntriesReply:
    """Return the next log entries after the index `after`, if there are any yet.

    `rehearsed_s` reports the Unix time at which a restore from the caller's backup was last tested.
    `uncopied_s` reports for how long that backup's hook or full backups have failed or hung.
    Raises NoAuth, Unimplemented from ZooKeeper or an older coord, and BadArguments if the server
    has trimmed those entries.
    """
    requests = zk._requests  # noqa: SLF001 - admin requests are not in the public API
    request = EntriesRequest(after, rehearsed_s, uncopied_s)
    reply: EntriesReply = await requests.read(OpCode.ENTRIES, request)
    return reply


async def whereabouts(zk: Operations, paths: Sequence[str]) -> dict[str, WhereaboutsReply]:
    """Return the host and process of each ephemeral znode's owner, if the server reveals them."""
    requests = {path: WhereaboutsRequest(zk._full(path)) for path in paths}  # noqa: SLF001
    return await _request_if_supported(zk, WHEREABOUTS, OpCode.WHEREABOUTS, requests)


async def reservations(zk: Operations, owners: Mapping[str, int]) -> dict[str, ReservationReply]:
    """Return the reservation behind each znode, given a mapping from path to ephemeral owner."""
    requests = {
        path: GetReservationRequest(zk._full(parent_of(path)), owner)  # noqa: SLF001
        for path, owner in owners.items()
    }
    return await _request_if_supported(zk, ABILITY, OpCode.GET_RESERVATION, requests)


async def top(zk: Operations, survey: int) -> TopReply | None:
    """Return the load statistics for `coord top`; None if the server does not provide them."""
    replies = await _request_if_supported(zk, "top", OpCode.TOP, {"": TopRequest(survey)})
    return replies.get("")


async def _request_if_supported(
    zk: Operations, ability: str, opcode: OpCode, requests: Mapping[str, object]
) -> dict[str, Any]:
    loop = zk._requests.loop  # noqa: SLF001 - admin requests are not in the public API
    found: dict[str, Any] = {}
    left = [*requests]
    verified = None
    while left:
        connection = await loop.room()
        # Check each new server first: it may disconnect on an unknown op code.
        if connection is not verified:
            connection.post(asked := Pending(OpCode.GET_DATA, ASK_ABILITIES))
            await asked.settled()
            if asked.error == 0 and ability in abilities_in(asked.reply):
                verified = connection
            elif not (asked.is_lost or asked.is_unsent):
                break
            continue
        some, left = left[: connection.room], left[connection.room :]
        sent = {path: Pending(opcode, requests[path]) for path in some}
        for each in sent.values():
            connection.post(each)
        for path, each in sent.items():
            await each.settled()
            if each.error == 0:
                found[path] = each.decoded(None, str)
            elif each.is_lost or each.is_unsent:
                left.append(path)
    return found


async def kept_history(zk: Operations, request: HistoryRequest, given_up: set[str]) -> bytes | None:
    """Return the most complete history that the replicas have; None if no replica keeps one.

    Replicas are queried until an answer has no gap. The request's path includes the chroot. Raises
    NoAuth, and Away if no replica returned a history and some were unreachable. For `given_up`, see
    `history_answers`.
    """
    answers, unreachable = await history_answers(zk, request, given_up)
    if unreachable and not answers:
        raise Away(
            "cannot read the history, because these replicas do not answer:"
            f" {', '.join(unreachable)}. Run `coord status`, which says what to do"
        )
    return json.dumps(merged(answers)).encode() if answers else None


async def history_answers(
    zk: Operations, request: HistoryRequest, given_up: set[str], *, asks_all: bool = False
) -> tuple[list[Any], list[str]]:
    """Return each replica's history as parsed JSON, and the addresses of unreachable replicas.

    The replicas that were too late are added to `given_up`. A later query with that set asks them
    last, and skips them once it has an answer, so that a command waits for a hung disk only once.
    """
    routes = sorted(await _replicas(zk), key=lambda each: name_of(each) in given_up)
    answers: list[Any] = []
    unreachable = []
    awaited = set()
    hedge = Hedge(after_s=0) if asks_all else Hedge()

    async def ask(route: Route) -> None:
        name = name_of(route)
        if answers and name in given_up:
            return
        awaited.add(name)
        answer = None
        try:
            answer = await _history_at(zk, route, request, hedge.note_progress)
        except (*VISIT_FAILURES, BadArguments):
            # BadArguments: this process paused, and the query expired.
            unreachable.append(name)
        awaited.discard(name)
        if answer is not None:
            answers.append(answer)
            hedge.limit_patience(MORE_HISTORY_WITHIN_S)
            if is_complete(answer) and not asks_all:
                await hedge.win()
                awaited.clear()

    await hedge.run(ask, routes)
    given_up.update(awaited)
    return answers, [*unreachable, *sorted(awaited)]


async def _history_at(
    zk: Operations, route: Route, request: HistoryRequest, on_piece: Callable[[], None]
) -> Any:
    """Return one replica's answer as parsed JSON; None if it keeps no history."""
    async with visit_at(zk, route) as server:
        with suppress(Unimplemented):
            if await server.can("history"):
                return json.loads(await _history_pieces(server, request, on_piece))
    return None


async def set_forget_mark(zk: Operations, path: str, *, is_recursive: bool) -> ForgetReply:
    """Ask the ensemble to erase a path's history. The path includes the chroot; raises NoAuth."""
    loop = zk._requests.loop  # noqa: SLF001 - admin requests are not in the public API
    unreachable = []
    for address in loop.servers:
        try:
            async with visit(loop, address) as server:
                if not await server.can("forget"):
                    return ForgetReply(
                        -1, "the servers cannot forget: upgrade coord on every replica"
                    )
                reply: ForgetReply = await server.ask(
                    OpCode.FORGET, ForgetRequest(path, is_recursive)
                )
                return reply
        except VISIT_FAILURES:  # repeating the request at the next replica is harmless
            unreachable.append("{}:{}".format(*address))
    raise Away(
        f"cannot forget, because these replicas do not answer: {', '.join(unreachable)}. Do"
        " what `coord status` says, and run the command again"
    )


async def _history_pieces(
    server: ServerVisit, request: HistoryRequest, on_piece: Callable[[], None]
) -> bytes:
    await server.ask(OpCode.SYNC, SyncRequest("/"))
    answer = bytearray()
    while True:
        reply = await server.ask(OpCode.HISTORY, attrs.evolve(request, offset=len(answer)))
        if reply.piece is None:
            await trio.sleep(ASK_AGAIN_S)
        elif reply.piece:
            answer += reply.piece
            on_piece()
        else:
            return bytes(answer)


ASK_AGAIN_S: Final = 0.1
"""The pause while the server writes a checkpoint or serves another backup."""


async def backup_pieces(source: Operations | ServerVisit, number: int) -> list[bytes]:
    """Return piece `number` of a running backup and some after it. Raises as `backup_piece`."""
    asked = [Pending(OpCode.BACKUP, BackupRequest(number + more)) for more in range(BACKUP_PIECES)]
    if isinstance(source, ServerVisit):
        # There is no piece -1. Unlike a ping, the request keeps the backup open too.
        await source.exchange_all(asked, reminder=Pending(OpCode.BACKUP, BackupRequest(-1)))
    else:
        await source._requests.exchange_all(asked)  # noqa: SLF001 - not in the public API
    if any(each.error == NoAuth.code for each in asked):
        raise NoAuth  # the server has ended the backup, so asking again would give BadArguments
    # Requests past the last piece fail, and so do lost ones. The caller asks again for the rest.
    answered = takewhile(lambda each: each.error == 0, asked)
    # A reply has no piece if another client's backup has begun meanwhile.
    pieces = [*takewhile(bool, (each.decoded(None, str).piece for each in answered))]
    return pieces or [await backup_piece(source, number)]


async def backup_piece(source: Operations | ServerVisit, number: int) -> bytes:
    """Return one piece of a backup. Ask in order; piece 0 starts the backup.

    Raises NoAuth, and Unimplemented from ZooKeeper or an older coord. BadArguments means that the
    server has changed or the backup took too long: start again. A visit also raises VISIT_FAILURES.
    """
    ask = source.ask if isinstance(source, ServerVisit) else source._requests.read  # noqa: SLF001
    while True:
        reply: BackupReply = await ask(OpCode.BACKUP, BackupRequest(number))
        if reply.piece is not None:
            return reply.piece
        await trio.sleep(ASK_AGAIN_S)
