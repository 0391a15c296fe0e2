"""`coord history revert --recursive`: plans the writes that bring a subtree back to a zxid.

Only persistent znodes belong to a release. Those of locks, members and readers stay as they are.
"""

from collections.abc import Sequence

from coord.client import Acl, Client
from coord.client.releases import is_any_mark, is_report
from coord.client.znodes import parent_of, writing
from coord.frozen import frozen
from coord.history.changes import Gap, ZnodeChange, ZnodeVersion
from coord.history.reading import NoSuchVersion, ZnodeHistory
from coord.publishing.edits import ChangedMeanwhile, PublishError, ZnodeEdit
from coord.publishing.subtree import read_subtree
from coord.state.permissions import may_read
from coord.state.record import NodeKind


@frozen
class Undone:
    """A znode whose data differ from those at the wanted zxid."""

    path: str
    wanted: ZnodeVersion | None
    last: ZnodeVersion | None
    """What the history takes it to be now."""
    with_last_acl: ZnodeVersion

    @property
    def is_public(self) -> bool:
        """Whether everybody may read both versions."""
        versions = (self.wanted, self.with_last_acl)
        return all(may_read(each.encoded_acl, ()) for each in versions if each)


def _data(version: ZnodeVersion | None) -> bytes | None:
    return version.data if version and version.kind == NodeKind.PERSISTENT else None


def _changes_of(past: ZnodeHistory) -> list[ZnodeChange]:
    changes = (each for each in past.events if isinstance(each, ZnodeChange))
    return [
        each
        for each in changes
        if not is_any_mark(each.path, _data(each.after or each.before) or b"")
        and not is_report(each.path)
    ]


def before_last_release(past: ZnodeHistory) -> int:
    """Return the zxid just before the last write that changed a release."""
    zxids = [each.zxid for each in _changes_of(past) if _data(each.before) != _data(each.after)]
    zxids += [past.forgotten_zxid] * (past.forgotten_zxid >= 0)
    if not zxids:
        raise NoSuchVersion(
            f"the history has no change at or below {past.path}, so there is nothing to undo; if"
            " you expected one, check the path"
        )
    return max(zxids) - 1


def undone_since(past: ZnodeHistory, zxid: int) -> list[Undone]:
    """Return what differs from the state after a zxid: parents first, but deleted last."""
    for gap in past.events:
        if isinstance(gap, Gap) and gap.zxids and gap.zxids[0] < zxid < gap.zxids[1]:
            raise NoSuchVersion(
                f"the state at zxid {zxid:#x} is not known: {gap.reason}. Name another zxid with"
                " --to; `coord history -r PATH` lists them"
            )
    if past.forgotten_zxid > zxid:
        raise NoSuchVersion(
            f"values that {past.path} had at zxid {zxid:#x} are forgotten: name a later zxid with"
            " --to, or read a followed backup with --from"
        )
    if past.closed_zxid > zxid:
        raise NoSuchVersion(
            f"znodes that you may not read have changed since zxid {zxid:#x}: log in as a user who"
            " may read the whole subtree"
        )
    later = [each for each in _changes_of(past) if each.zxid > zxid]
    first = {each.path: each.before for each in reversed(later)}
    if first.get(past.path, past.latest) is None:
        raise NoSuchVersion(
            f"{past.path} did not exist at zxid {zxid:#x}, so there is no earlier state to go back"
            " to. To delete it, use `coord rm -r`"
        )
    found = []
    for path, change in sorted({each.path: each for each in later}.items()):
        wanted, newest = first[path], change.after or change.before
        if newest is not None and _data(wanted) != _data(change.after):
            found.append(
                Undone(path, None if _data(wanted) is None else wanted, change.after, newest)
            )
    return [each for each in found if each.wanted] + [e for e in found[::-1] if not e.wanted]


def acl_to_restore(path: str, version: ZnodeVersion) -> Sequence[Acl]:
    """Return the ACL for a znode that comes back; raises PublishError if its hashes are masked."""
    if any(e.id.scheme == "digest" and (e.id.id or "").endswith(":x") for e in version.acl):
        raise PublishError(
            f"{path} comes back with its last ACL, whose password hashes you may not read: log in"
            " as a user with the ADMIN permission on it"
        )
    return version.acl


async def edits_for(
    zk: Client, past: ZnodeHistory, zxid: int, undone: Sequence[Undone]
) -> tuple[list[ZnodeEdit], list[ZnodeEdit]]:
    """Return the writes, and the checks of the subtree's other znodes.

    Raises ChangedMeanwhile unless all of the subtree is as the history has it: else the result
    would be a mixture of two releases.
    """
    live = (await read_subtree(zk, past.path)).znodes
    known = max([zxid, *(each.zxid for each in past.events if isinstance(each, ZnodeChange))])
    # Only the parent shows a delete. Locks change it too, so it counts only if the history ends.
    has_ended = any(isinstance(each, Gap) and each.until_ms is None for each in past.events)
    changed = [
        path
        for path, (data, stat) in live.items()
        if (stat.mzxid > known and (data or stat.version)) or (has_ended and stat.pzxid > known)
    ]
    for each in undone:
        now, last = live.get(each.path), each.last
        if (now and writing(now.stat)) != (last and (last.czxid, last.mzxid, last.mtime_ms)):
            changed.append(each.path)
    if changed:
        raise ChangedMeanwhile(
            f"somebody has changed {changed[0]} since the last write in the history; nothing was"
            " written. Run the command again"
        )
    edits = []
    for each in undone:
        now = live.pop(each.path, None)
        acl = None if now else acl_to_restore(each.path, each.with_last_acl)
        edits.append(ZnodeEdit(each.path, now, _data(each.wanted), acl))
    parents = {parent_of(path) for path in live}  # an empty znode may be a lock's, and go any time
    files = ((path, znode) for path, znode in live.items() if znode.data or path in parents)
    return edits, [ZnodeEdit(path, znode, znode.data, only_checks=True) for path, znode in files]
