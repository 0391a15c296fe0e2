"""Checks whether one znode can be reverted, and chooses its ACL if it must be created again."""

from collections.abc import Sequence
from contextlib import suppress

from coord.base.wire.records import is_masked
from coord.client import Acl, Client, NoNode, Znode
from coord.client._base.znodes import parent_of, writing
from coord.core.state.record import NodeKind
from coord.programs.publishing.edits import PublishError, ZnodeEdit
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.releases import data_of
from coord.programs.publishing.transactions import Transactions
from coord.server.history.changes import ZnodeVersion
from coord.server.history.reading import ZnodeHistory


async def read_revertible(zk: Client, path: str, wanted: ZnodeVersion) -> Znode | None:
    """Return the live znode, or None if it is deleted. Raise if it cannot be created again."""
    await zk.sync()
    with suppress(NoNode):
        return await zk.get(path)
    if wanted.kind == NodeKind.EPHEMERAL:
        raise PublishError(
            f"{path} was ephemeral, so it cannot be reverted: only the program that owned it can"
            " create it again"
        )
    if await zk.exists(parent_of(path)) is None:
        raise PublishError(f"the parent {parent_of(path)} is gone, too: revert or create it first")
    return None


def matches_history(live: Znode | None, last: ZnodeVersion | None) -> bool:
    """Whether a znode is unchanged since its last version in the history. None means deleted."""
    return (live and writing(live.stat)) == (last and (last.czxid, last.mzxid, last.mtime_ms))


def acl_to_restore(path: str, version: ZnodeVersion) -> Sequence[Acl]:
    """Return the ACL for a recreated znode. Raise PublishError if its hashes are masked."""
    if any(map(is_masked, version.acl)):
        raise PublishError(
            f"{path} comes back with its last ACL, whose password hashes you may not read: log in"
            " as a user with the ADMIN permission on it"
        )
    return version.acl


def transaction_for(
    edit: ZnodeEdit, past: ZnodeHistory, wanted: ZnodeVersion, chroot_bytes: int
) -> Transactions:
    """Return the revert of one znode, with a note so that a plain `revert` does not undo it.

    Only a persistent znode gets the note. An ephemeral one can have no child, and a container would
    be deleted with its last one.
    """
    is_persistent = edit.before is None or (
        matches_history(edit.before, past.latest) and data_of(past.latest) is not None
    )
    note = Note(reverts_to=wanted.mzxid) if is_persistent else Note()
    return Transactions(edit.path, [edit], note, chroot_bytes)
