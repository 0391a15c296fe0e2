"""Recognises the groups of `coord failover`, whose znodes belong to no release.

A write of an earlier election, or its deletion, would take the primary away. A group's own znodes
are its PATH, which names the primary, and the children that its sidecars write.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import attrs

from coord.client import Znode
from coord.client._base.znodes import parent_of
from coord.programs.failover.znodes import ALIVE, MEMBER, STATE, SWITCH, is_election
from coord.programs.publishing.edits import PublishError
from coord.programs.publishing.folder import LocalZnode
from coord.programs.publishing.subtree import LiveSubtree

GROUP: Final = "used by `coord failover`"


def groups_in(znodes: Iterable[tuple[str, bytes | None]]) -> set[str]:
    """Return the PATH of each group that has its election among these paths and data."""
    states = ((path, data) for path, data in znodes if data and path.endswith(STATE))
    return {parent_of(path) for path, data in states if is_election(data)}


def live_groups(live: Mapping[str, Znode]) -> set[str]:
    """Return the PATH of each group among these znodes."""
    return groups_in((path, each.data) for path, each in live.items())


def group_of(path: str, groups: Collection[str]) -> str | None:
    """Return the PATH of the group whose own znode this is."""
    for group in groups:
        if path == group:
            return group
        if path.startswith(f"{group}/"):
            child = path[len(group) :]
            if child in (STATE, SWITCH) or f"{child}/".startswith((f"{ALIVE}/", MEMBER)):
                return group
    return None


def apart_from_groups(
    local: Mapping[str, LocalZnode], live: LiveSubtree
) -> tuple[Mapping[str, LocalZnode], LiveSubtree]:
    """Return both sides of `apply` without groups; raises PublishError.

    A folder has a group's files if `fetch` has made it. They are outdated, and are left out too.
    """
    groups = live_groups(live.znodes) | groups_in((path, e.data) for path, e in local.items())
    if not groups:
        return local, live
    inside = tuple(f"{group}/" for group in groups)
    for path, each in local.items():
        if path.startswith(inside) and group_of(path, groups) is None:
            raise PublishError(
                f"{each.place} cannot be applied to {path}, whose parent is {GROUP}: take it out of"
                " the folder, and apply it by itself"
            )

    def outside[Value](found: Mapping[str, Value]) -> dict[str, Value]:
        return {path: each for path, each in found.items() if not f"{path}/".startswith(inside)}

    left_alone = outside(live.left_alone) | dict.fromkeys(sorted(groups), GROUP)
    return outside(local), attrs.evolve(
        live, znodes=outside(live.znodes), left_alone=left_alone, marks=outside(live.marks)
    )
