"""Separates the persistent writes of lock recipes from releases, so that a revert skips them.

Recipes write persistent znodes in three cases:

1. A lock, an election or a group creates its missing folders. Such a folder is created empty, and
   later has an ephemeral znode or a container below it.
2. The first client of a semaphore stores the limit in such a folder. The same session also takes
   the semaphore's internal lock.
3. A lease keeps its term in persistent znodes. Reverting them would admit a second holder.

A transaction that also writes anything else is a release. This module does no I/O.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from coord.base.wire.locks.names import KAZOO_LEASE, TERM
from coord.base.wire.locks.semaphores import ENDINGS
from coord.client import Znode
from coord.client._base.znodes import parent_of
from coord.core.state.record import NodeKind
from coord.programs.publishing.edits import HarmfulRevert
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.releases import changes_of, writes_in
from coord.programs.publishing.reverts.subtree_revert import ChangedZnode
from coord.server.history.changes import Gap, ZnodeChange, ZnodeVersion
from coord.server.history.reading import ZnodeHistory
from coord.server.history.visibility import path_and_ancestors

_is_term: Final = re.compile(f".*/{TERM.pattern}").fullmatch
_lease_part: Final = re.compile(f"(.*)/(?:{TERM.pattern}|clock|{KAZOO_LEASE})").fullmatch

Folders = dict[tuple[str, int], set[int]]
"""Maps the path and czxid of a lock's folder to the sessions that are known to have used it."""


def without_lock_writes(past: ZnodeHistory, live: Mapping[str, Znode]) -> ZnodeHistory:
    """Return the history without the transactions in which locks wrote persistent znodes."""
    folders = _folders_in(past, live)
    leases = {parent_of(each.path) for each in changes_of(past) if _shows_lease(each)}
    skipped = {
        write.zxid
        for write in writes_in(past)
        if write.note == Note()
        and all(_is_lock_setup(e, folders, live) or _is_of_lease(e, leases) for e in write.changes)
    }
    events = [each for each in past.events if isinstance(each, Gap) or each.zxid not in skipped]
    return attrs.evolve(past, events=events)


def left_to_locks(undone: Sequence[ChangedZnode], releases: ZnodeHistory, zxid: int) -> set[str]:
    """Return the changed paths that a revert must skip, because locks or ephemerals use them.

    releases: the result of `without_lock_writes`.
    """
    writes = (each for each in writes_in(releases) if each.zxid > zxid)
    released = {each.path: each.after for write in writes for each in write.changes}
    restored = {each.path for each in undone if each.wanted and each.path in released}
    newest = {each.path: each.after for each in changes_of(releases)}
    needed = {each.path for each in undone if not released.get(each.path)} - restored
    needed |= {path for path, version in newest.items() if _is_transient(version)}
    deleted = {each.path: each.last for each in undone if each.wanted is None}
    files = {path for path in deleted.keys() - needed if not _is_empty(deleted[path])}
    left = set()
    for path in needed:
        ancestry = set(path_and_ancestors(path, releases.path))
        # If the revert deletes an ancestor that has data, the folders below it must go too.
        if ancestry.isdisjoint(files):
            left |= {path} | (ancestry & deleted.keys())
    return left.intersection(each.path for each in undone) - restored


def require_no_lease(undone: Iterable[ChangedZnode]) -> None:
    """Raise HarmfulRevert if a revert would take a lease from its holder."""
    for each in undone:
        if _names_holder(each.path, each.last):
            raise HarmfulRevert(
                f"the revert would end the lease {parent_of(each.path)}, so a second client could"
                " take it; nothing was written. Wait until it is released. If its holder has"
                " stopped for good, remove the lease with `coord rm -r`, and revert with --to ZXID"
            )


def _folders_in(past: ZnodeHistory, live: Mapping[str, Znode]) -> Folders:
    folders: Folders = {}
    czxids: dict[str, int] = {}

    def add_with_ancestors(path: str, sessions: Iterable[int]) -> None:
        for each in czxids.keys() & path_and_ancestors(path, past.path):
            folders.setdefault((each, czxids[each]), set()).update(sessions)

    for change in changes_of(past):
        if _is_transient(change.after or change.before):
            sessions = [change.author.session] if change.author else []
            add_with_ancestors(parent_of(change.path), sessions)
        if change.after and change.after.kind != NodeKind.EPHEMERAL:
            czxids[change.path] = change.after.czxid
    # A full history evicts the changes of ephemeral znodes and containers first. Their parent can
    # still be recognized: its pzxid is that of a change which the history lacks.
    known = {(parent_of(e.path), e.zxid) for e in past.events if isinstance(e, ZnodeChange)}
    for path, (_data, stat) in live.items():
        if stat.pzxid != stat.czxid and (path, stat.pzxid) not in known:
            add_with_ancestors(path, [])
    return folders


def _is_lock_setup(change: ZnodeChange, folders: Folders, live: Mapping[str, Znode]) -> bool:
    """Return whether a change creates a lock's folder, or stores a semaphore's initial limit."""
    after = change.after
    if after is None or (change.path, after.czxid) not in folders:
        return False
    if change.before is None:
        # Prefer the live znode's data, because `coord history forget` may have erased the
        # history's.
        now = live.get(change.path)
        return not now.data if now and now.stat.mzxid == after.mzxid else _is_empty(after)
    is_first_number = _is_empty(change.before) and after.version == 1 and after.data.isdigit()
    return is_first_number and _is_by_semaphore(change, folders)


def _is_by_semaphore(change: ZnodeChange, folders: Folders) -> bool:
    """Return whether a number was written as a semaphore's limit, and not as user data.

    It is a limit if the writer's session has also used the semaphore's internal lock.
    """
    doors = {change.path + ENDINGS[library][0] for library in ("coord", "kazoo")}  # not Curator
    session = change.author and change.author.session
    return any(path in doors and session in users for (path, _czxid), users in folders.items())


def _shows_lease(change: ZnodeChange) -> bool:
    return bool(_is_term(change.path)) or _names_holder(change.path, change.after or change.before)


def _names_holder(path: str, version: ZnodeVersion | None) -> bool:
    """Return whether a znode records a lease's holder. kazoo's lease writes no other znode."""
    if version is None or not path.endswith(f"/{KAZOO_LEASE}"):
        return False
    return version.is_forgotten or b'"holder"' in version.data


def _is_of_lease(change: ZnodeChange, leases: set[str]) -> bool:
    if change.path in leases and change.after:
        sides = filter(None, (change.before, change.after))
        return all(not each.data or each.data.startswith(b"term-") for each in sides)
    part = _lease_part(change.path)
    return part is not None and part[1] in leases


def _is_transient(version: ZnodeVersion | None) -> bool:
    return version is not None and version.kind in (NodeKind.EPHEMERAL, NodeKind.CONTAINER)


def _is_empty(version: ZnodeVersion | None) -> bool:
    return version is not None and not version.data and not version.is_forgotten
