"""Transactions for recipes.

Unlike `Transaction`, they take full paths (with the chroot), can be restricted to one session, and
report which write failed, so that a recipe can decide what to do next.
"""

from typing import Any

from coord.base.wire.multi import MultiOperation, MultiRequest
from coord.base.wire.numbers import CreateFlag, OpCode
from coord.base.wire.requests import CheckRequest, CreateRequest, DeleteRequest, SetDataRequest
from coord.client._base.errors import MultiFailed
from coord.client._base.session import Session
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import Calls
from coord.client._znodes.transactions import commit as commit


def create(
    calls: Calls, path: str, data: bytes = b"", flag: CreateFlag = CreateFlag.PERSISTENT
) -> MultiOperation:
    """Create a znode with the default ACL. The reply has only its path, as in ZooKeeper."""
    return MultiOperation(OpCode.CREATE, CreateRequest(path, data, calls.default_acl, flag))


def set_data(path: str, data: bytes, version: int = -1) -> MultiOperation:
    """Replace the data of a znode if it has this version. The reply has its Stat."""
    return MultiOperation(OpCode.SET_DATA, SetDataRequest(path, data, version))


def delete(path: str, version: int = -1) -> MultiOperation:
    """Delete a znode, if it has this version."""
    return MultiOperation(OpCode.DELETE, DeleteRequest(path, version))


def check(path: str, version: int = -1) -> MultiOperation:
    """Require that a znode exists and has this version."""
    return MultiOperation(OpCode.CHECK, CheckRequest(path, version))


async def apply(
    calls: Calls, *operations: MultiOperation, session: Session | None = None
) -> list[Any]:
    """Like `commit`, but raise the failed write's own error."""
    try:
        return await commit(calls, *operations, session=session)
    except MultiFailed as failed:
        raise failed.error from None


def pending(*operations: MultiOperation) -> Pending:
    """Return a multi that can travel in a pipeline."""
    return Pending(OpCode.MULTI, MultiRequest(operations))
