"""Writes that succeed only if their znodes are still as the user has seen them.

A request can demand a version, but versions begin anew in a znode that was deleted and created
again. So before each transaction, the znodes' zxids are read and compared too.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from coord.client import Acl, BadVersion, Client, NodeExists, NoNode, NotEmpty, Stat, Znode
from coord.client.znodes import writing
from coord.frozen import frozen
from coord.parallel import for_each
from coord.wire.frames import FRAME_BYTES_MAX

TRANSACTION_EDITS_MAX: Final = 1000
PART_BYTES: Final = 64
"""An upper bound of the bytes that one operation adds to a multi, besides path, data and ACL."""


class PublishError(Exception):
    """Something cannot be written as the user asked. The message is one sentence for the user."""


class ChangedMeanwhile(PublishError):  # noqa: N818 - says what is wrong
    """Somebody else has changed what was to be written."""


@frozen
class ZnodeEdit:
    """One create, set, delete or check."""

    path: str
    before: Znode | None
    """What the user has seen; None: no znode."""
    after: bytes | None
    """None deletes the znode."""
    acl: Sequence[Acl] | None = None
    """For a create; None permits everything to everybody."""
    only_checks: bool = False
    """Whether it writes nothing, and only demands the version of `before`."""
    is_history_only: bool = False
    """Whether one transaction creates and deletes the znode, so only the history records it."""

    @property
    def request_bytes(self) -> int:
        """An upper bound of its size in a request."""
        acl = sum(12 + len(f"{each.id.scheme}{each.id.id}".encode()) for each in self.acl or ())
        written = 0 if self.only_checks else len(self.after or b"") + acl
        return (PART_BYTES + len(self.path.encode())) * (1 + self.is_history_only) + written


def transactions_of(
    edits: Sequence[ZnodeEdit], spare: int = 0, reserve: int = 0
) -> Iterator[Sequence[ZnodeEdit]]:
    """Split edits into as few transactions as possible.

    Leave room for `spare` extra bytes per edit, and for `reserve` extra bytes per transaction.
    """
    first = 0
    size = reserve
    for number, edit in enumerate(edits):
        size += edit.request_bytes + spare
        if number > first and (size > FRAME_BYTES_MAX or number - first == TRANSACTION_EDITS_MAX):
            yield edits[first:number]
            first = number
            size = reserve + edit.request_bytes + spare
    if edits:
        yield edits[first:]


def fitting(
    guards: Sequence[ZnodeEdit], edits: Sequence[ZnodeEdit], spare: int, reserve: int = 0
) -> list[ZnodeEdit]:
    """Return the guards for which a transaction of these edits has room."""
    room = FRAME_BYTES_MAX - reserve - sum(edit.request_bytes + spare for edit in edits)
    found = []
    for guard in guards:
        if (size := guard.request_bytes + spare) <= room:
            room -= size
            found.append(guard)
    return found


async def require_unchanged(zk: Client, edits: Sequence[ZnodeEdit]) -> None:
    """Raise ChangedMeanwhile unless each znode is as the user has seen it."""

    async def compare(edit: ZnodeEdit) -> None:
        now = await zk.exists(edit.path)
        if (now and writing(now)) != (edit.before and writing(edit.before.stat)):
            raise ChangedMeanwhile(
                f"somebody has changed {edit.path} meanwhile: run the command again to see the new"
                " diff"
            )

    await zk.sync()
    await for_each(compare, edits)


async def commit(zk: Client, edits: Sequence[ZnodeEdit]) -> None:
    """Make all edits or none, in one transaction; raises ChangedMeanwhile and ZooKeeperError.

    First verify by their zxids that the znodes to be written are unchanged. For edits that only
    check a version, the caller must verify that itself.
    """
    await require_unchanged(zk, [edit for edit in edits if not edit.only_checks])
    transaction = zk.transaction()
    for edit in edits:
        if edit.before is None:
            transaction.create(edit.path, edit.after or b"", edit.acl)
        elif edit.only_checks:
            transaction.check(edit.path, edit.before.stat.version)
        elif edit.after is None:
            transaction.delete(edit.path, edit.before.stat.version)
        else:
            transaction.set_data(edit.path, edit.after, edit.before.stat.version)
    for edit in edits:
        if edit.is_history_only:
            transaction.delete(edit.path)
    try:
        results = await transaction.commit()
    except (BadVersion, NodeExists, NoNode, NotEmpty) as error:
        raise ChangedMeanwhile(
            f"somebody has changed a znode meanwhile ({error!r}): run the command again to see the"
            " new diff"
        ) from error
    for edit, result in zip(edits, results, strict=False):
        if edit.before and isinstance(result, Stat) and result.czxid != edit.before.stat.czxid:
            raise PublishError(
                f"{edit.path} was deleted and created again between the last check and the write,"
                " so this command has overwritten another client's data: `coord history` shows them"
            )
