"""Takes the groups of `coord failover` out of a history, so that a revert leaves them alone.

A group counts if it exists now, or if the history shows its election. So a revert neither deletes
a new group nor brings a deleted one back. This module does no I/O.
"""

import math
from collections.abc import Mapping, Sequence

import attrs

from coord.client import Znode
from coord.programs.publishing.groups import group_of, groups_in, live_groups
from coord.programs.publishing.notes import Note
from coord.programs.publishing.reverts.releases import changes_of, writes_in
from coord.programs.publishing.reverts.subtree_revert import ChangedZnode
from coord.server.history.changes import Gap, ZnodeChange
from coord.server.history.reading import ZnodeHistory
from coord.server.history.visibility import path_and_ancestors


class Groups:
    """The groups in a subtree, past and present."""

    def __init__(self, past: ZnodeHistory, live: Mapping[str, Znode]) -> None:
        self._live = live
        self._ends: dict[str, float] = {}
        """The zxid at which each group was deleted, by its PATH; infinite if it exists."""
        for change in changes_of(past):
            version = change.after or change.before
            for group in groups_in([(change.path, version.data if version else None)]):
                self._ends[group] = change.zxid
        self._ends |= dict.fromkeys(live_groups(live), math.inf)
        paths = {*live, *(each.path for each in changes_of(past))}
        others = (path for path in paths if group_of(path, self._ends) is None)
        self._shared = {above for path in others for above in self._above(path)}
        """The groups that have other znodes below their PATH."""

    @property
    def paths(self) -> list[str]:
        """The PATH of each."""
        return sorted(self._ends)

    def _above(self, path: str) -> list[str]:
        return [group for group in self._ends if path.startswith(f"{group}/")]

    def without(self, past: ZnodeHistory) -> ZnodeHistory:
        """Return a history without their changes, and without the gaps that only they have."""
        return attrs.evolve(past, events=[each for each in past.events if not self._owns(each)])

    def without_folders(self, past: ZnodeHistory) -> ZnodeHistory:
        """Like `without`, but also skip the transactions that have made a group's parents."""
        past = self.without(past)
        parents = {above for group in self._ends for above in path_and_ancestors(group, past.path)}
        skipped = {
            write.zxid
            for write in writes_in(past)
            if write.note == Note()
            and all(each.path in parents and _makes_folder(each) for each in write.changes)
        }
        events = [each for each in past.events if isinstance(each, Gap) or each.zxid not in skipped]
        return attrs.evolve(past, events=events)

    def sparing_parents(self, undone: Sequence[ChangedZnode]) -> list[ChangedZnode]:
        """Return the znodes to revert, except for the deletions of a group's ancestors."""
        there = [group for group in self._ends if group in self._live]
        needed = {above for group in there for above in path_and_ancestors(group, "/")}
        return [each for each in undone if each.wanted or each.path not in needed]

    def _owns(self, event: ZnodeChange | Gap) -> bool:
        if isinstance(event, Gap):
            is_own = group_of(event.subtree, self._ends) is not None
            return is_own and event.subtree not in self._shared
        if (group := group_of(event.path, self._ends)) is None:
            return False
        # The path of a deleted group may be used for something else afterwards.
        deleted = event.before if event.after is None else None
        return (event.zxid if deleted is None else deleted.czxid) <= self._ends[group]


def _makes_folder(change: ZnodeChange) -> bool:
    after = change.after
    return change.before is None and after is not None and not (after.data or after.is_forgotten)
