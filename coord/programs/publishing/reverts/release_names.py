"""Reconstructs the past states of a subtree, to name its releases or to find one by its name."""

import math
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import groupby
from operator import attrgetter
from typing import Final

import trio

from coord.base.frozen import frozen
from coord.client import Client, NoAuth, NoNode
from coord.client._settings.releases import digest_of, files_of
from coord.core.state.record import NodeKind
from coord.programs.publishing.reverts.gaps import what_is_lacking
from coord.programs.publishing.reverts.releases import changes_of, is_forgotten, releases_in
from coord.programs.publishing.subtree import read_tree
from coord.server.history.changes import Gap, ZnodeChange, ZnodeVersion
from coord.server.history.reading import NoSuchVersion, ZnodeHistory

NAMED_ZNODES_MAX: Final = 50_000
NAMING_S: Final = 10.0
NAMING_BYTES_MAX: Final = 1 << 30
"""Limits for computing release names in `history list`.

Each name is a hash of the whole subtree.
"""


@frozen
class SubtreeSnapshot:
    """A snapshot of a subtree at a zxid: each znode's data, by relative path."""

    data: Mapping[str, bytes]
    zxid: int


async def read_snapshot(zk: Client, path: str, *, is_bounded: bool) -> SubtreeSnapshot | None:
    """Read all data of a subtree. Return None if this client may not read some of it.

    With `is_bounded`, also return None if the subtree is too large or takes too long to read.
    """
    with suppress(NoAuth), trio.move_on_after(NAMING_S if is_bounded else math.inf):
        with suppress(NoNode):
            if is_bounded and await zk.get_all_children_number(path) > NAMED_ZNODES_MAX:
                return None
        tree, unreadable = await read_tree(zk, path)
        files = {inner: znode.data for inner, znode in files_of(tree).items()}
        return None if unreadable else SubtreeSnapshot(files, tree.zxid)
    return None


def states_of(
    past: ZnodeHistory, files: SubtreeSnapshot
) -> Iterator[tuple[int, Mapping[str, bytes]]]:
    """Reconstruct the subtree's past states. Yield (zxid, data by path), newest first.

    Stop at the first gap in the history. `past` must cover the zxid of the snapshot `files`. The
    mapping is reused, so it is valid only until the next iteration.
    """
    top = len(past.path.rstrip("/"))
    state = dict(files.data)
    gaps = [each.zxids[1] for each in past.events if isinstance(each, Gap) and each.zxids]
    oldest = max([past.closed_zxid, *gaps])
    forgotten = set[str]()

    def put(change: ZnodeChange, version: ZnodeVersion | None) -> None:
        path = change.path[top:] or "/"
        (forgotten.add if is_forgotten(version) else forgotten.discard)(path)
        if version is None:
            state.pop(path, None)
        else:
            state[path] = version.data

    sides = ((each, each.after or each.before) for each in changes_of(past))
    changes = sorted(
        (e for e, it in sides if it and it.kind != NodeKind.EPHEMERAL), key=attrgetter("zxid")
    )
    for each in changes:
        if each.zxid > files.zxid:
            put(each, each.after)
    zxid = max([files.zxid, oldest])
    for zxid, some in groupby(reversed(changes), attrgetter("zxid")):
        if not forgotten and "/" in state:
            yield max(zxid, oldest), state
        if zxid <= oldest:
            return
        for each in some:
            put(each, each.before)
    if not forgotten and "/" in state:
        yield zxid - bool(changes), state


def names_in(past: ZnodeHistory, files: SubtreeSnapshot, bytes_max: int) -> dict[int, str]:
    """Return each release's name (a hash of its content), keyed by the release's last zxid.

    Begin with the newest release, and stop hashing after about `bytes_max` bytes.
    """
    ends = {release[-1].zxid for release in releases_in(past)}
    names = {}
    for zxid, state in states_of(past, files):
        if zxid in ends and bytes_max > 0:
            names[zxid] = digest_of(state)
            bytes_max -= sum(500 + len(data) for data in state.values())
    return names


def zxid_named(past: ZnodeHistory, files: SubtreeSnapshot | None, name: str) -> tuple[int, bool]:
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
        " `coord history -r PATH` lists the releases" + what_is_lacking(past)
    )
