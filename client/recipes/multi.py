"""Transactions for recipes.

Unlike `Transaction`, they take full paths (with the chroot), can be restricted to one session, and
report which write failed, so that a recipe can decide what to do next.
"""

from typing import Any

from coord.client.calls import OPEN_ACL, Calls
from coord.client.session import Session
from coord.client.transactions import first_failure
from coord.wire.errors import ZooKeeperError
from coord.wire.multi import MultiOperation, MultiReply, MultiRequest, MultiResult
from coord.wire.numbers import CreateFlag, OpCode
from coord.wire.requests import CheckRequest, CreateRequest, DeleteRequest, SetDataRequest


class MultiFailed(Exception):  # noqa: N818  (it says what happened to the multi)
    """Nothing was applied, because one of the writes failed."""

    def __init__(self, place: int, error: ZooKeeperError) -> None:
        super().__init__(f"operation {place + 1} of a multi: {error!r}")
        self.place = place
        """The position of the failed write, from 0."""
        self.error = error

    def raise_unless(self, *expected: type[ZooKeeperError]) -> None:
        """Raise the error of the failed write, unless the caller expects it."""
        if not isinstance(self.error, expected):
            raise self.error from None


def create(
    path: str, data: bytes = b"", flag: CreateFlag = CreateFlag.PERSISTENT
) -> MultiOperation:
    """Create a znode. The reply has only its path, as in ZooKeeper."""
    return MultiOperation(OpCode.CREATE, CreateRequest(path, data, OPEN_ACL, flag))


def set_data(path: str, data: bytes, version: int = -1) -> MultiOperation:
    """Replace the data of a znode if it has this version. The reply has its Stat."""
    return MultiOperation(OpCode.SET_DATA, SetDataRequest(path, data, version))


def delete(path: str, version: int = -1) -> MultiOperation:
    """Delete a znode, if it has this version."""
    return MultiOperation(OpCode.DELETE, DeleteRequest(path, version))


def check(path: str, version: int = -1) -> MultiOperation:
    """Require that a znode exists and has this version."""
    return MultiOperation(OpCode.CHECK, CheckRequest(path, version))


async def commit(
    calls: Calls, *operations: MultiOperation, session: Session | None = None
) -> tuple[MultiResult, ...]:
    """Apply all writes or none. Raise MultiFailed if none, ReplyLost if the outcome is unknown."""
    request = MultiRequest(operations)
    reply: MultiReply = await calls.write(OpCode.MULTI, request, session)
    if failed := first_failure(request, reply, calls):
        raise MultiFailed(*failed)
    return reply.results


async def apply(
    calls: Calls, *operations: MultiOperation, session: Session | None = None
) -> list[Any]:
    """Like `commit`, but return the replies, and raise the failed write's own error."""
    try:
        return [result.reply for result in await commit(calls, *operations, session=session)]
    except MultiFailed as failed:
        raise failed.error from None
