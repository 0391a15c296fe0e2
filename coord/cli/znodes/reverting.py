"""`coord history revert --recursive`: plans the writes that bring a subtree back to a zxid.

Only persistent znodes belong to a release. Those of locks, members and readers stay as they are.
"""

from collections.abc import Sequence

from coord.cli.znodes.releases import (
    Files,
    changes_of,
    data_of,
    differ,
    is_forgotten,
    lacks_beginning,
    releases_in,
    states_of,
)
from coord.client import Acl, Client
from coord.client.releases import digest_of
from coord.client.znodes import parent_of, writing
from coord.frozen import frozen
from coord.history.changes import Gap, ZnodeChange, ZnodeVersion
from coord.history.reading import NoSuchVersion, ZnodeHistory
from coord.publishing.edits import ChangedMeanwhile, PublishError, ZnodeEdit
from coord.publishing.permissions import is_masked
from coord.publishing.subtree import read_subtree
from coord.state.permissions import may_read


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


def before_last_release(past: ZnodeHistory, since: int | None = None) -> int:
    """Return the zxid to revert to in order to undo the last release.

    Releases whose transactions interleave with it are undone too. `since` is the first zxid of the
    last release, if an ancestor's history shows that it began earlier.
    """
    releases = releases_in(past)
    if not releases:
        raise NoSuchVersion(
            f"the history has no change at or below {past.path}, so there is nothing to undo; if"
            " you expected one, check the path"
        )
    first = min(releases[-1][-1].zxid, since or releases[-1][-1].zxid)
    for release in reversed(releases):
        if release[-1].zxid < first:
            break
        if lacks_beginning(past, release):
            raise NoSuchVersion(
                f"the last release of {past.path} took several transactions, and the history lacks"
                " the first ones, so it cannot be undone whole: apply the earlier files again"
            )
        first = min(first, release[0].zxid)
    return first - 1


def zxid_named(past: ZnodeHistory, files: Files | None, name: str) -> tuple[int, bool]:
    """Find the newest state whose content hash is the release name `name`.

    Return its zxid, and whether the hash covers the subtree (True) or only the root's data (False).
    """
    if files is None:
        raise NoSuchVersion(
            f"the releases of {past.path} cannot be named, because you may not read all of it, or"
            " the history lacks the newest writes: name a zxid with --to"
        )
    for zxid, state in states_of(past, files):
        if digest_of(state) == name:
            return zxid, True
        if state["/"] and digest_of({"/": state["/"]}) == name:
            return zxid, False
    raise NoSuchVersion(
        f"the history of {past.path} has no release {name}, or lacks changes or values since then:"
        " `coord history -r PATH` lists the releases"
    )


def undone_since(past: ZnodeHistory, zxid: int) -> list[Undone]:
    """Return what differs from the state after a zxid: parents first, but deleted last."""
    for gap in past.events:
        if isinstance(gap, Gap) and gap.zxids and gap.zxids[0] < zxid < gap.zxids[1]:
            raise NoSuchVersion(
                f"the state at zxid {zxid:#x} is not known: {gap.reason}. Name another zxid with"
                " --to; `coord history -r PATH` lists them"
            )
    if past.closed_zxid > zxid:
        raise NoSuchVersion(
            f"znodes that you may not read have changed since zxid {zxid:#x}: log in as a user who"
            " may read the whole subtree"
        )
    later = [each for each in changes_of(past) if each.zxid > zxid]
    first = {each.path: each.before for each in reversed(later)}
    if first.get(past.path, past.latest) is None:
        raise NoSuchVersion(
            f"{past.path} did not exist at zxid {zxid:#x}, so there is no earlier state to go back"
            " to. To delete it, use `coord rm -r`"
        )
    found = []
    for path, change in sorted({each.path: each for each in later}.items()):
        wanted = first[path]
        newest = change.after or change.before
        if newest is not None and differ(wanted, change.after):
            if is_forgotten(wanted) and data_of(wanted) is not None:
                raise NoSuchVersion(
                    f"the data that {path} had at zxid {zxid:#x} are forgotten, so that state"
                    " cannot come back: apply its files again, or name a later state with --to"
                )
            found.append(
                Undone(path, None if data_of(wanted) is None else wanted, change.after, newest)
            )
    return [each for each in found if each.wanted] + [e for e in found[::-1] if not e.wanted]


def acl_to_restore(path: str, version: ZnodeVersion) -> Sequence[Acl]:
    """Return the ACL for a znode that comes back; raises PublishError if its hashes are masked."""
    if any(map(is_masked, version.acl)):
        raise PublishError(
            f"{path} comes back with its last ACL, whose password hashes you may not read: log in"
            " as a user with the ADMIN permission on it"
        )
    return version.acl


def is_behind(past: ZnodeHistory) -> bool:
    """Whether the history lacks the most recent writes."""
    return any(isinstance(each, Gap) and each.until_ms is None for each in past.events)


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
    has_ended = is_behind(past)
    changed = [
        path
        for path, (data, stat) in live.items()
        if (stat.mzxid > known and (data or stat.version)) or (has_ended and stat.pzxid > known)
    ]
    for each in undone:
        now = live.get(each.path)
        last = each.last
        if (now and writing(now.stat)) != (last and (last.czxid, last.mzxid, last.mtime_ms)):
            changed.append(each.path)
    if changed:
        raise ChangedMeanwhile(
            f"somebody has changed {changed[0]} since the last write in the history; nothing was"
            " written. Run the command again"
        )
    there = {*live, *(each.path for each in undone if each.wanted)}
    for parent in {parent_of(each.path) for each in undone if each.wanted} - there:
        if await zk.exists(parent) is None:
            raise PublishError(f"the parent {parent} is gone, too: revert or create it first")
    edits = []
    for each in undone:
        now = live.pop(each.path, None)
        acl = None if now else acl_to_restore(each.path, each.with_last_acl)
        edits.append(ZnodeEdit(each.path, now, data_of(each.wanted), acl))
    parents = {parent_of(path) for path in live}  # an empty znode may be a lock's, and go any time
    files = ((path, znode) for path, znode in live.items() if znode.data or path in parents)
    return edits, [ZnodeEdit(path, znode, znode.data, only_checks=True) for path, znode in files]
