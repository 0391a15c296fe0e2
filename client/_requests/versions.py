"""Adds the present version to a BadVersion. The servers' reply has only the error's code.

That takes one more read, and only after a user's own write has failed. Recipes expect conflicts
and retry, so they do not come here. The read is tried once: it never waits for a connection.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from coord.base.wire.errors import BadVersion, NoNode, ZooKeeperError
from coord.base.wire.numbers import OpCode
from coord.base.wire.requests import (
    CheckRequest,
    ExistsRequest,
    GetDataRequest,
    ReconfigRequest,
    SetAclRequest,
)
from coord.client._base.errors import ClientClosed
from coord.client._base.znodes import read_znode, stat_ending
from coord.client._connection.pipeline import Pending
from coord.client._requests.calls import Calls

CONFIG: Final = "/zookeeper/config"
"""The znode with the ensemble's configuration; the chroot does not apply."""

_RETRY: Final = "read it again and retry"


def mismatch(path: str, expected: int, present: int) -> BadVersion:
    """Return the error for a znode whose present version is known."""
    error = BadVersion(path)
    error.reason = _differs("version", expected, present)
    return error


async def explain_version(
    calls: Calls, error: BadVersion, request: Any, earlier: Sequence[Any] = ()
) -> None:
    """Set the reason of a request's error. earlier: the requests before it in its transaction."""
    (error.reason,) = await version_reasons(calls, [request])
    if any(each.path == request.path and type(each) is not CheckRequest for each in earlier):
        error.add_note("an earlier operation of this transaction would have changed that version")


async def version_reasons(calls: Calls, requests: Sequence[Any]) -> list[str]:
    """Return for each refused request which version it expected, and which one is present."""
    reads = [
        Pending(OpCode.GET_DATA, GetDataRequest(CONFIG, watch=False))
        if isinstance(each, ReconfigRequest)
        else Pending(OpCode.EXISTS, ExistsRequest(each.path, watch=False))
        for each in requests
    ]
    with suppress(ClientClosed, ZooKeeperError):
        await calls.loop.exchange_all(reads, waits=False)
    return [_reason(*pair) for pair in zip(requests, reads, strict=True)]


def _reason(request: Any, read: Pending) -> str:
    what = "ACL version" if isinstance(request, SetAclRequest) else "version"
    expected = request.config_id if isinstance(request, ReconfigRequest) else request.version
    if read.error == NoNode.code:
        return (
            f"expected {what} {expected}, but the znode had another one, and is deleted by now:"
            " create it again if you need it"
        )
    if read.error != 0:
        return f"expected {what} {expected}; the present {what} could not be read: {_RETRY}"
    if isinstance(request, ReconfigRequest):  # the last line is "version=", in hexadecimal
        present = read_znode(read.reply.body).data.rpartition(b"=")[2].decode().strip()
        return _differs(what, f"{expected:#x}", f"0x{present}")
    stat = stat_ending(read.reply.body)
    return _differs(what, expected, stat.version if what == "version" else stat.aversion)


def _differs(what: str, expected: object, present: object) -> str:
    if expected == present:  # versions restart in a znode that is created again
        return f"the present {what} is {present}, as expected, but the znode has changed: {_RETRY}"
    return f"expected {what} {expected}, but the present {what} is {present}: {_RETRY}"
