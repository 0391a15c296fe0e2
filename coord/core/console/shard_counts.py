"""Counts the held shards of each group of `run_shards`, in short steps."""

from collections.abc import Generator
from typing import Final

from coord.base.wire.locks.shard_groups import DEFINITION, LOCKS, MEMBERS, shards_in
from coord.core.console.answers import Steps
from coord.core.console.lock_counts import Census
from coord.core.console.paging import ROWS_ALONE, ROWS_AMONG_OTHERS, Pager, Query
from coord.core.console.search import PathFilter
from coord.core.console.tree import VisibleTree, child_names, text_of
from coord.core.state import record as znode
from coord.core.state.paths import child_of

_DEFINITION_BYTES_MAX: Final = 5000
_CANDIDATES_AT_ONCE: Final = 200
_LENGTH_DIGITS: Final = 7


def shard_counts(tree: VisibleTree, census: Census, wanted: PathFilter, query: Query) -> Steps:
    """Describe a page of the groups whose locks match a filter. Troubled ones come first."""
    found = {}
    for place, group in enumerate(census.groups, 1):
        is_meant = wanted.matches(child_of(group, LOCKS.encode()))
        if shards := (yield from _shards_of(tree, group)) if is_meant else None:
            count = yield from _count(tree, census, group, shards, query)
            is_whole = count["held"] == count["shards"]
            found[b"%d%d%b" % (not count["workers"], is_whole, group)] = count
        if shards or place % _CANDIDATES_AT_ONCE == 0:
            yield
    pager = Pager(query, ROWS_AMONG_OTHERS, "groups")
    yield from pager.fill(found)
    return {"groups": [found[key] for key in pager.keys], "groups_page": pager.described()}


def _shards_of(tree: VisibleTree, group: bytes) -> Generator[None, None, list[str] | None]:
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
    listed: list[str] = []
    for names in child_names(tree.store, shards.encode()):
        listed += map(text_of, names)
        yield
    return listed


def _count(
    tree: VisibleTree, census: Census, group: bytes, shards: list[str], query: Query
) -> Steps:
    locks = child_of(group, LOCKS.encode())
    unowned = Pager(query, ROWS_ALONE, f"unowned {text_of(group)}")
    # The length comes first, so that numbers are in their order.
    yield from unowned.fill(
        b"%0*d%b" % (_LENGTH_DIGITS, len(name) * name.isdigit(), name)
        for name in map(str.encode, shards)
        if child_of(locks, name) not in census.holders
    )
    members = tree.store.get(child_of(group, MEMBERS.encode()))
    return {
        "path": text_of(group),
        "shards": len(shards),
        "held": len(shards) - unowned.total,
        "unowned": [text_of(key[_LENGTH_DIGITS:]) for key in unowned.keys],
        "page": unowned.described(),
        "workers": 0 if members is None else znode.children_of(members),
    }
