"""`coord history revert --recursive`: plans the writes that bring a subtree back to a zxid.

Only persistent znodes belong to a release. Those of locks, members, readers and fail-overs stay as
they are.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from coord.base.frozen import frozen
from coord.client import Client, NoAuth, Znode
from coord.client._base.znodes import parent_of
from coord.core.state.permissions import may_read
from coord.core.state.record import NodeKind
from coord.programs.publishing.edits import (
    ChangedMeanwhile,
    PublishError,
    ZnodeEdit,
    require_as_seen,
)
from coord.programs.publishing.groups import group_of, live_groups
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.gaps import OTHER_WAYS, cause_of, newest_gap, what_is_lacking
from coord.programs.publishing.reverts.releases import (
    changes_of,
    data_of,
    differ,
    earliest_possible,
    is_forgotten,
    lacks_beginning,
    last_whole_state,
    releases_in,
    writes_in,
)
from coord.programs.publishing.reverts.repeated_reverts import require_no_revert
from coord.programs.publishing.reverts.znode_revert import (
    acl_to_restore,
    matches_history,
)
from coord.programs.publishing.subtree import SubtreeCache, read_subtree
from coord.programs.publishing.transactions import Headway, Transactions
from coord.server.backups.replay import WantedState
from coord.server.history.changes import Gap, ZnodeChange, ZnodeVersion
from coord.server.history.reading import ANY_TIME, NoSuchVersion, ZnodeHistory


@frozen
class ChangedZnode:
    """A znode whose data differ from those at the wanted zxid."""

    path: str
    wanted: ZnodeVersion | None
    last: ZnodeVersion | None
    """The znode's newest version in the history; None if it was deleted."""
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
            f"the history has no change at or below {past.path}, so there is nothing to undo"
            + (what_is_lacking(past) or "; if you expected one, check the path")
        )
    first = min(releases[-1][-1].zxid, since or releases[-1][-1].zxid)
    for release in reversed(releases):
        if release[-1].zxid < first:
            break
        if lacks_beginning(past, release):
            raise NoSuchVersion(
                f"the last release of {past.path} took several transactions, and the history lacks"
                " the first ones, so it cannot be undone whole"
                + (what_is_lacking(past) or f". {OTHER_WAYS}")
            )
        first = min(first, release[0].zxid)
    require_no_revert(past.path, releases[-1][-1].note, first - 1)
    return first - 1


def history_around(zxid: int, read: Callable[..., ZnodeHistory]) -> ZnodeHistory:
    """Return the changes after a zxid, and the earlier ones that `require_whole` needs.

    A long history takes long to read, and usually the last write up to that zxid is enough.
    `read(since=)` returns the history of the subtree.
    """
    past = read(since=WantedState(zxid=zxid))
    writes = writes_in(past)
    if writes and writes[0].zxid != zxid:
        replaced = (each.before.mzxid for write in writes for each in write.changes if each.before)
        newest = max((each for each in replaced if each <= zxid), default=None)
        past = read(since=WantedState(zxid=newest))
    return past if last_whole_state(releases_in(past), zxid) == zxid else read(since=ANY_TIME)


def require_whole(past: ZnodeHistory, zxid: int) -> None:
    """Raise NoSuchVersion if the subtree held only a part of a release at a zxid."""
    whole = last_whole_state(releases_in(past), zxid)
    if whole != zxid:
        way = OTHER_WAYS
        if whole is not None:
            way = f"For the state before that, use --recursive --to {whole:#x}"
        raise NoSuchVersion(
            f"at zxid {zxid:#x}, {past.path} held a release that --in-parts had not completed;"
            f" nothing was written. {way}"
        )


async def start_in_ancestors(
    past: ZnodeHistory, read: Callable[..., Awaitable[ZnodeHistory]]
) -> int | None:
    """Return the first zxid of the last release, if that release may have covered a larger tree.

    The ancestors' histories then show which transactions belong together. Otherwise return None.
    `read(path=, since=, until=)` returns the history of a subtree.
    """
    releases = releases_in(past)
    path = past.path
    if not releases or (began := earliest_possible(releases)) is releases[-1][0]:
        return None
    last = releases[-1][-1]
    bounds = {"since": WantedState(zxid=began.zxid), "until": WantedState(zxid=last.zxid)}
    first = last.zxid
    # Stop at an ancestor that we may not read. Publishing there would have needed that right too.
    with suppress(NoAuth):
        while path != "/" and first > began.zxid:
            path = parent_of(path)
            around = releases_in(await read(path=path, **bounds))
            first = min([first, *(each[0].zxid for each in around if each[-1].zxid == last.zxid)])
    return first


def changed_since(past: ZnodeHistory, zxid: int) -> list[ChangedZnode]:
    """Return the znodes that have changed since a zxid, in the order in which to revert them.

    Creates and updates come first, parents before children. Deletes follow, children first.
    """
    for gap in (newest_gap(past), *past.events):
        if isinstance(gap, Gap) and gap.zxids and gap.zxids[0] < zxid < gap.zxids[1]:
            raise NoSuchVersion(
                f"the state at zxid {zxid:#x} is not known: {cause_of(gap)}. {OTHER_WAYS}. `coord"
                " history -r PATH` lists the states that --to can name"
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
                ChangedZnode(
                    path, None if data_of(wanted) is None else wanted, change.after, newest
                )
            )
    return [each for each in found if each.wanted] + [e for e in found[::-1] if not e.wanted]


def is_behind(past: ZnodeHistory) -> bool:
    """Whether the history lacks the most recent writes."""
    return any(isinstance(each, Gap) and each.until_ms is None for each in past.events)


class Undo(NamedTuple):
    """What the history says that a revert must change."""

    past: ZnodeHistory
    zxid: int
    undone: Sequence[ChangedZnode]
    why_noted: str
    """See `Transactions`."""


@frozen
class RevertPlan:
    """The writes that bring a subtree back to its state at `zxid`."""

    past: ZnodeHistory
    zxid: int
    undone: Sequence[ChangedZnode]
    transactions: Transactions
    guards: Sequence[ZnodeEdit]
    """The guards of the subtree's other znodes, as in `coord.programs.publishing.applying`."""

    async def write(
        self, zk: Client, subtrees: SubtreeCache, headway: Headway, *, in_parts: bool
    ) -> None:
        """Commit the edits. Raise ChangedMeanwhile if the subtree has changed since planning."""
        transactions = await self.transactions.with_limit_of(zk)
        if not in_parts:
            transactions.require_one()  # this may be another replica than that of the plan
        # Compare the subtree with the history again: the user may have taken long to confirm.
        live = (await read_subtree(zk, self.past.path, subtrees=subtrees)).znodes
        await _edits_for(zk, live, self.past, self.zxid, self.undone)
        for guard in self.guards:
            now = live.get(guard.path)
            require_as_seen(guard, now.stat if now else None)
        await transactions.write(zk, self.guards, headway)


async def plan_revert(
    zk: Client, live: Mapping[str, Znode], undo: Undo, chroot_bytes: int
) -> RevertPlan:
    """Plan one edit for each changed znode; raises ChangedMeanwhile and PublishError."""
    past, zxid, undone, why_noted = undo
    edits, guards = await _edits_for(zk, live, past, zxid, undone)
    planned = Transactions(
        past.path, edits, Note(reverts_to=zxid), chroot_bytes, why_noted=why_noted, is_compared=True
    )
    return RevertPlan(past, zxid, undone, await planned.with_limit_of(zk), guards)


async def _edits_for(
    zk: Client,
    live: Mapping[str, Znode],
    past: ZnodeHistory,
    zxid: int,
    undone: Sequence[ChangedZnode],
) -> tuple[list[ZnodeEdit], list[ZnodeEdit]]:
    """Return the writes, and the guards of the subtree's other znodes.

    Raises ChangedMeanwhile unless all of the subtree is as the history has it: else the result
    would be a mixture of two releases.
    """
    groups = live_groups(live)
    live = {path: znode for path, znode in live.items() if group_of(path, groups) is None}
    known = max([zxid, *(each.zxid for each in past.events if isinstance(each, ZnodeChange))])
    # A delete that the history lacks shows only in the parent's pzxid. Locks change the pzxid too,
    # so it is compared only if the history lags behind.
    has_ended = is_behind(past)
    changed = [
        path
        for path, (data, stat) in live.items()
        if (stat.mzxid > known and (data or stat.version)) or (has_ended and stat.pzxid > known)
    ]
    changed += [each.path for each in undone if not matches_history(live.get(each.path), each.last)]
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
        now = live.get(each.path)
        acl = None if now else acl_to_restore(each.path, each.with_last_acl)
        edits.append(ZnodeEdit(each.path, now, data_of(each.wanted), acl))
    return edits, _guards(past, live, edits)


def _guards(
    past: ZnodeHistory, live: Mapping[str, Znode], edits: Sequence[ZnodeEdit]
) -> list[ZnodeEdit]:
    """Check the znodes that stay, and rewrite those that get a child.

    A release that only adds a file changes nothing but the version of the file's parent, so every
    possible parent counts. But an empty leaf may be a lock's folder, which can vanish at any time.
    It counts only if it never had a child, or the history shows it as persistent.
    """
    written = {edit.path for edit in edits}
    growing = {parent_of(edit.path) for edit in edits if edit.before is None}
    newest = {each.path: each.after for each in changes_of(past)}
    lasting = {path for path, it in newest.items() if it and it.kind == NodeKind.PERSISTENT}
    lasting |= {past.path, *growing, *map(parent_of, live)}
    guards = [
        ZnodeEdit(path, znode, znode.data, only_checks=path not in growing)
        for path, znode in live.items()
        if path not in written and (znode.data or path in lasting or not znode.stat.cversion)
    ]
    return sorted(guards, key=lambda guard: guard.only_checks)
