"""Recognises the groups of `run_shards`, so that a shard without an owner can be shown.

Such a shard has no znode. Only the group's definition says that it exists.
"""

import json
from collections.abc import Collection
from typing import Final

DEFINITION: Final = "definition"
LOCKS: Final = "locks"
MEMBERS: Final = "members"
"""The children of a group's znode."""
SHARDS_MAX: Final = 4096
"""No worker stores a definition with more shards."""


def shards_in(children: Collection[str], definition: bytes) -> list[str] | str | None:
    """Return a group's shards, or the path of the znode whose children they are.

    Return None if the znodes are not a group's: an application may use the same names.

    children: the names below the group's znode.
    """
    try:
        stored = json.loads(definition)
    except ValueError, RecursionError:
        return None
    if LOCKS not in children and MEMBERS not in children:
        return None
    shards = stored.get("shards") if isinstance(stored, dict) and len(stored) == 1 else None
    if type(shards) is int and 0 < shards <= SHARDS_MAX:
        return [str(number) for number in range(shards)]
    is_path = isinstance(shards, str) and shards.startswith("/") and shards.isprintable()
    return shards if is_path else None


def group_above(path: str) -> str | None:
    """Return the path of the group, if `path` were a shard's lock or the parent of those locks."""
    parent, _, name = path.rpartition("/")
    if parent.endswith(f"/{LOCKS}"):
        return parent.removesuffix(f"/{LOCKS}") or "/"
    return (parent or "/") if name == LOCKS else None
