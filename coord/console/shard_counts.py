"""Counts the held shards of each group of `run_shards`, in short steps."""

from collections.abc import Generator
from typing import Any, Final

from coord.console.lock_counts import Census
from coord.console.tree import VisibleTree, first_names, text_of
from coord.state import record as znode
from coord.state.paths import child_of
from coord.wire.locks.shard_groups import DEFINITION, LOCKS, MEMBERS, shards_in

GROUPS_MAX: Final = 50
UNOWNED_MAX: Final = 100
"""This many shards without an owner are named; the others are counted."""
_DEFINITION_BYTES_MAX: Final = 5000
_CANDIDATES_AT_ONCE: Final = 200


def shard_counts(
    tree: VisibleTree, census: Census, text: str
) -> Generator[None, None, list[dict[str, Any]]]:
    """Describe the groups whose locks have this text in their paths. Troubled ones come first."""
    found = []
    for place, group in enumerate(census.groups, 1):
        is_meant = text in f"{text_of(group)}/{LOCKS}/".lower()
        if shards := _shards_of(tree, group) if is_meant else None:
            found.append(_count(tree, census, group, shards))
        if shards or place % _CANDIDATES_AT_ONCE == 0:
            yield
    found.sort(key=lambda each: (not each["workers"], not each["unowned"], each["path"]))
    return found[:GROUPS_MAX]


def _shards_of(tree: VisibleTree, group: bytes) -> list[str] | None:
    """Return the names of a group's shards; None if this is no group, or it may not be read."""
    definition = tree.readable(child_of(group, DEFINITION.encode()))
    if definition is None or tree.readable(group) is None:
        return None
    children = [e for e in (LOCKS, MEMBERS) if tree.store.get(child_of(group, e.encode()))]
    shards = shards_in(children, znode.data_of(definition, _DEFINITION_BYTES_MAX))
    if not isinstance(shards, str):
        return shards
    if tree.readable(shards.encode()) is None:
        return None
    return [*map(text_of, first_names(tree.store, shards.encode())[0])]


def _count(tree: VisibleTree, census: Census, group: bytes, shards: list[str]) -> dict[str, Any]:
    locks = child_of(group, LOCKS.encode())
    unowned = [name for name in shards if child_of(locks, name.encode()) not in census.holders]
    members = tree.store.get(child_of(group, MEMBERS.encode()))
    return {
        "path": text_of(group),
        "shards": len(shards),
        "held": len(shards) - len(unowned),
        "unowned": unowned[:UNOWNED_MAX],
        "workers": 0 if members is None else znode.children_of(members),
    }
