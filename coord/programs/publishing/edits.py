"""Writes that succeed only if their znodes are still as the user has seen them.

A request can demand a version, but versions begin anew in a znode that was deleted and created
again. So before each transaction, the znodes' zxids are read and compared too.

After a lost reply, the znodes show whether the transaction was applied. If it was not, it is sent
again. It cannot be applied twice, because it demands the old versions.
"""

import enum
from collections.abc import Sequence
from typing import Any, Final

from coord.base.frozen import frozen
from coord.base.parallel import for_each, results_of
from coord.base.wire.multi import LongMultiRequest, MultiOperation
from coord.base.wire.numbers import OpCode
from coord.client import (
    Acl,
    BadVersion,
    Client,
    ConnectionLoss,
    NoAuth,
    NodeExists,
    NoNode,
    NotEmpty,
    OutcomeUnknown,
    Stat,
    Transaction,
    Znode,
    ZooKeeperError,
)
from coord.client._base.znodes import writing
from coord.client._znodes.transactions import replies_of
from coord.core.state.record import next_version

PART_BYTES: Final = 64
"""An upper bound of the bytes that one operation adds to a multi, besides path, data and ACL."""
SENDS_MAX: Final = 5
"""A transaction that breaks the connection so often will not get through."""


class PublishError(Exception):
    """Something cannot be written as the user asked. The message is one sentence for the user."""


class ChangedMeanwhile(PublishError):  # noqa: N818 - says what is wrong
    """Somebody else has changed what was to be written."""


class RevertedAlready(PublishError):  # noqa: N818 - says what is wrong
    """The release that was to be undone is a revert, or may be."""


class HarmfulRevert(PublishError):  # noqa: N818 - says what is wrong
    """A revert would harm the programs that use its znodes."""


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


def require_as_seen(edit: ZnodeEdit, now: Stat | None) -> None:
    """Raise ChangedMeanwhile unless a znode with this Stat is as the user has seen it."""
    if (now and writing(now)) != (edit.before and writing(edit.before.stat)):
        raise ChangedMeanwhile(
            f"somebody has changed {edit.path} meanwhile: run the command again to see the new diff"
        )


async def require_unchanged(zk: Client, edits: Sequence[ZnodeEdit]) -> None:
    """Raise ChangedMeanwhile unless each znode is as the user has seen it."""

    async def compare(edit: ZnodeEdit) -> None:
        require_as_seen(edit, await zk.exists(edit.path))

    await zk.sync()
    await for_each(compare, edits)


async def commit(
    zk: Client, edits: Sequence[ZnodeEdit], *, is_long: bool = False, is_compared: bool = False
) -> None:
    """Make all edits or none, in one transaction; raises ChangedMeanwhile and ZooKeeperError.

    First verify by their zxids that the znodes to be written are unchanged. For edits that only
    check a version, the caller must verify that itself. After OutcomeUnknown the edits may have
    been made; after any other ZooKeeperError they were not.

    is_long: the server has advertised a limit above 1 MiB, and the edits keep to it.
    is_compared: the caller has just verified all znodes, so the first attempt need not.
    """
    lost: OutcomeUnknown | None = None
    for _ in range(SENDS_MAX):
        try:
            if lost is not None or not is_compared:
                await require_unchanged(zk, [edit for edit in edits if not edit.only_checks])
            await _send(_long_transaction(zk) if is_long else zk.transaction(), edits)
        except OutcomeUnknown as error:
            if not await _was_applied(zk, edits, lost := error):
                continue
        except ChangedMeanwhile:
            # The request of an abandoned session may have arrived late.
            if lost is None or not await _was_applied(zk, edits, lost):
                raise
        return
    advice = ", and check that all replicas have the same request_bytes_max" * is_long
    raise ConnectionLoss(
        f"the connection broke {SENDS_MAX} times during the write: see `coord status`{advice}"
    )


def _long_transaction(zk: Client) -> Transaction:
    calls = zk._requests  # noqa: SLF001 - the public API sends no request over 1 MiB

    async def send(*operations: MultiOperation) -> list[Any]:
        answer = await calls.write(OpCode.MULTI, LongMultiRequest(operations))
        return replies_of(answer, operations, calls)

    return Transaction(calls, zk._full, send)  # noqa: SLF001


async def _send(transaction: Transaction, edits: Sequence[ZnodeEdit]) -> None:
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


class _Trace(enum.Enum):
    """What a znode shows of an edit whose reply was lost."""

    MADE = enum.auto()
    NOT_MADE = enum.auto()
    ABSENT = enum.auto()
    """It was to be created. Either it was not, or somebody has deleted it since."""
    OVERWRITTEN = enum.auto()


async def _was_applied(zk: Client, edits: Sequence[ZnodeEdit], lost: OutcomeUnknown) -> bool:
    """Find out what became of a transaction. Raise `lost` if the znodes do not show that."""
    written = {e.path: e for e in edits if not (e.only_checks or e.is_history_only)}
    try:
        await zk.sync()
        traces = await results_of(lambda path: _trace_of(zk, written[path]), written)
    except ZooKeeperError as error:  # its status would say that nothing was written
        lost.add_note(f"the znodes cannot be read: {error!r}")
        raise lost from error
    found = {*traces.values()}
    if _Trace.NOT_MADE in found or found == {_Trace.ABSENT}:
        return False
    if unclear := [path for path, trace in traces.items() if trace is not _Trace.MADE]:
        lost.add_note(f"somebody has changed {unclear[0]} since: `coord history` shows each write")
        raise lost
    return True


async def _trace_of(zk: Client, edit: ZnodeEdit) -> _Trace:
    before = edit.before
    try:
        data, stat = await zk.get(edit.path)
    except NoNode:
        if before is None:
            return _Trace.ABSENT
        return _Trace.MADE if edit.after is None else _Trace.OVERWRITTEN
    except NoAuth:  # a new znode may have an ACL that excludes its author
        return _Trace.MADE if before is None else _Trace.OVERWRITTEN
    if before is not None and writing(stat) == writing(before.stat):
        return _Trace.NOT_MADE
    if data == edit.after:
        return _Trace.MADE
    if before is None or stat.czxid != before.stat.czxid:
        return _Trace.OVERWRITTEN
    # The znode was never deleted, or its only write since was somebody else's.
    is_theirs = edit.after is None or stat.version == next_version(before.stat.version)
    return _Trace.NOT_MADE if is_theirs else _Trace.OVERWRITTEN
