"""Gets a backup from the first replica that can begin one.

A backup begins with a checkpoint, which never ends on a disk that hangs. The command asks the
replica of its own session first, and then also visits the others. Once a replica has sent the
first piece, the command stays with it.
"""

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial

import trio

from coord.base.hedging import HEDGE_AFTER_S, Hedge
from coord.base.wire.errors import BadArguments, OperationTimeout, ZooKeeperError
from coord.client import Client
from coord.client._connection.distances import Route
from coord.client._session.abilities import VISIT_FAILURES, ServerVisit
from coord.programs.admin_requests import (
    backup_piece,
    backup_pieces,
    last_zxid,
    other_replicas,
    visit_at,
)
from coord.server.backups.backup_file import BackupReader

Fetch = Callable[[int], Awaitable[list[bytes]]]
"""Returns the piece of a number, and perhaps more. Raises BadArguments if the backup is lost."""


async def with_backup[Result](
    zk: Client, read: Callable[[bytes, Fetch], Awaitable[Result]]
) -> Result:
    """Begin a backup, and call `read` with its first piece. Raises as `backup_piece`."""
    return await _Search(zk, read).run()


class _Search[Result]:
    def __init__(self, zk: Client, read: Callable[[bytes, Fetch], Awaitable[Result]]) -> None:
        self._zk = zk
        self._read = read
        self._hedge = Hedge()
        self._results: list[Result] = []
        self._has_own_timed_out = False

    async def run(self) -> Result:
        await self._hedge.run(self._ask, [None, *await other_replicas(self._zk)])
        if not self._results:
            raise OperationTimeout
        return self._results[0]

    async def _ask(self, route: Route | None) -> None:
        await (self._ask_own() if route is None else self._ask_other(route))

    async def _ask_own(self) -> None:
        try:
            first = await _fresh_first_piece(self._zk)
        except OperationTimeout:
            self._has_own_timed_out = True
        else:
            await self._take(first, partial(backup_pieces, self._zk))

    async def _ask_other(self, route: Route) -> None:
        while True:
            async with AsyncExitStack() as stack:
                try:
                    server = await stack.enter_async_context(visit_at(self._zk, route))
                    await server.zxid()  # fails at a server whose ensemble a visit cannot check
                    first = await backup_piece(server, 0)
                except (*VISIT_FAILURES, ZooKeeperError):
                    if self._has_own_timed_out:
                        return
                else:
                    await self._take(first, partial(_pieces_at, server))
                    return
            await trio.sleep(HEDGE_AFTER_S)

    async def _take(self, first: bytes, fetch: Fetch) -> None:
        await self._hedge.win()
        self._results.append(await self._read(first, fetch))


async def _fresh_first_piece(zk: Client) -> bytes:
    """Begin a backup with all writes that the session has seen.

    If another replica has sent this session's last backup, this one may still be preparing that
    older backup. It begins anew only after it has sent a second piece.
    """
    seen = last_zxid(zk)
    first = await backup_piece(zk, 0)
    head = BackupReader()
    head.take(first)
    if head.summary.zxid >= seen:
        return first
    await backup_piece(zk, 1)
    return await backup_piece(zk, 0)


async def _pieces_at(server: ServerVisit, number: int) -> list[bytes]:
    try:
        return await backup_pieces(server, number)
    except VISIT_FAILURES as error:
        raise BadArguments from error
