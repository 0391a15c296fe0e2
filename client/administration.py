"""What a client asks of an ensemble of coord for the commands: changes, and backups."""

from itertools import takewhile
from typing import Final

import trio

from coord.client.client import Client
from coord.client.connection import Pending
from coord.wire.numbers import OpCode
from coord.wire.requests import (
    BACKUP_PIECES,
    AlterReply,
    AlterRequest,
    BackupReply,
    BackupRequest,
    EntriesReply,
    EntriesRequest,
    ReconfigRequest,
)


async def alter(zk: Client, wanted: ReconfigRequest, *, is_trial: bool = False) -> AlterReply:
    """Ask for another configuration, or with `is_trial` what it would be.

    A refusal stands in the reply, with its reason. Raises NoAuth without the right to write
    /zookeeper/config, Unimplemented where the server is none of coord's or an older one; after
    ConnectionLoss a change may have been made or not.
    """
    requests = zk._requests  # noqa: SLF001 - no operation of a client: nothing is said of znodes
    reply: AlterReply = await requests.read(OpCode.ALTER, AlterRequest(wanted, is_trial))
    return reply


async def log_entries(zk: Client, after: int, rehearsed_s: int = 0) -> EntriesReply:
    """Return the next entries of the ensemble's log behind this one; none: there are none yet.

    Raises NoAuth, Unimplemented where the server is none of coord's or an older one, BadArguments
    when it does not have them any more.
    """
    requests = zk._requests  # noqa: SLF001 - no operation of a client: nothing is said of znodes
    reply: EntriesReply = await requests.read(OpCode.ENTRIES, EntriesRequest(after, rehearsed_s))
    return reply


ASK_AGAIN_S: Final = 0.1
"""When the state has to be flushed first, or another backup is being taken."""


async def backup_pieces(zk: Client, number: int) -> list[bytes]:
    """Return the next pieces of a backup that has begun: `number` and some that follow it.

    Raises what `backup_piece` does.
    """
    requests = zk._requests  # noqa: SLF001 - no operation of a client: nothing is said of znodes
    asked = [Pending(OpCode.BACKUP, BackupRequest(number + more)) for more in range(BACKUP_PIECES)]
    await requests.exchange_all(asked)
    # Behind the last piece there are errors; what is lost is asked for again.
    answered = takewhile(lambda each: each.error == 0, asked)
    pieces = [each.decoded(None, str).piece for each in answered]
    return pieces or [await backup_piece(zk, number)]


async def backup_piece(zk: Client, number: int) -> bytes:
    """Return a piece of a backup: one after the other from 0 on, which begins one.

    Raises NoAuth, Unimplemented where the server is none of coord's or an older one, BadArguments
    when another server answers now, or the backup took too long: then begin anew.
    """
    requests = zk._requests  # noqa: SLF001 - no operation of a client: nothing is said of znodes
    while True:
        reply: BackupReply = await requests.read(OpCode.BACKUP, BackupRequest(number))
        if reply.piece is not None:
            return reply.piece
        await trio.sleep(ASK_AGAIN_S)
