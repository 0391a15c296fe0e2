"""Counts the held shards of the groups of `run_shards`, for `coord locks` and `coord unlock`."""

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from coord.base.parallel import results_of
from coord.base.wire.locks.shard_groups import DEFINITION, LOCKS, MEMBERS, group_above, shards_in
from coord.cli.holders.survey import Survey
from coord.client import Client, NoAuth, NoNode
from coord.client._base.znodes import child_of


class ShardCount(NamedTuple):
    """The shards of one group."""

    path: str
    total: int
    unowned: list[str]
    has_workers: bool


async def shards_of(zk: Client, group: str) -> list[str] | None:
    """Return the names of a group's shards; None if this is no group, or it may not be read."""
    with suppress(NoNode, NoAuth, ValueError):
        definition = await zk.get(child_of(group, DEFINITION))
        shards = shards_in(await zk.get_children(group), definition.data)
        if not isinstance(shards, str):
            return shards
        # The stored path of the list begins at the servers' root, above any chroot.
        chroot = zk._full("/").rstrip("/")  # noqa: SLF001
        if shards.startswith(f"{chroot}/"):
            return sorted(await zk.get_children(shards.removeprefix(chroot)))
    return None


async def is_shard(zk: Client, path: str) -> bool:
    """Whether a lock is that of a shard."""
    group = group_above(path)
    return group is not None and await shards_of(zk, group) is not None


async def shard_counts(zk: Client, survey: Survey, root: str) -> list[ShardCount]:
    """Count the groups that a survey below `root` has listed, and the group that `root` is in."""
    groups = {*survey.parents_of(DEFINITION), *filter(None, [group_above(root)])}
    counts = []
    for group, shards in (await results_of(partial(shards_of, zk), sorted(groups))).items():
        if shards:
            counts += await _count(survey, group, shards)
    return counts


async def _count(survey: Survey, group: str, shards: Iterable[str]) -> list[ShardCount]:
    members = child_of(group, MEMBERS)
    names = {child_of(child_of(group, LOCKS), name): name for name in shards}
    held = {each.path for each in await survey.at([*names, members]) if each.holders}
    if not survey.forbidden.keys().isdisjoint(names):
        return []
    unowned = [name for path, name in names.items() if path not in held]
    has_workers = bool(survey.children(members)) or members in survey.forbidden
    return [ShardCount(group, len(names), unowned, has_workers)]
