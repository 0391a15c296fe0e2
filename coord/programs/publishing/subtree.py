"""Reads a subtree for `coord config`, as it was at one moment.

It leaves out ephemeral and unreadable znodes, `/zookeeper`, the marks of `update`, and the reports
of readers.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Self

import trio

from coord.base.frozen import frozen
from coord.base.parallel import for_each
from coord.client import Client, NoAuth, NoNode, Tree, Znode
from coord.client._base.znodes import child_of, is_mark, parent_of
from coord.client._settings.releases import Releases, files_of, is_report, watch_releases

EPHEMERAL = "ephemeral"
RESERVED = "reserved for the servers"
UNREADABLE = "not readable for you"
REPORTED = "reserved for the reports of readers"


@frozen
class LiveSubtree:
    """A subtree as it was read."""

    root: str
    znodes: dict[str, Znode]
    """By path, parents first."""
    left_alone: dict[str, str]
    """Path -> reason, for the znodes that are neither read nor written, nor are their children."""
    marks: dict[str, Znode]
    """The marks of `update`, by path. They are deleted only with their parent."""

    @property
    def is_empty(self) -> bool:
        """Whether it has nothing but a root without data."""
        return len(self.znodes) <= 1 and not any(each.data for each in self.znodes.values())


class SubtreeCache:
    """A cache of subtrees that watches keep current, so a second read fetches only the changes.

    Use it as a context manager. Its methods return the newest state, and can raise NoAuth.
    """

    def __init__(self, zk: Client) -> None:
        self._zk = zk
        self._watches: dict[str, Releases] = {}
        self._reading = trio.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        for watch in self._watches.values():
            watch.stop()

    async def tree(self, root: str) -> tuple[Tree, list[str]]:
        """Return the subtree at `root`, and the paths omitted because we may not read them."""
        async with self._reading:
            if root not in self._watches:
                self._watches[root] = watch_releases(self._zk, root)
            return await self._watches[root].newest(), self._watches[root].unreadable

    async def files(self, root: str) -> Mapping[str, Znode]:
        """Return the znodes at and below `root`. Reuse an ancestor's cached subtree if possible."""
        around = (each for each in self._watches if root.startswith(child_of(each, "")))
        top = min(around, key=len, default=root)
        tree, _ = await self.tree(top)
        inner = root[len(top.rstrip("/")) :].rstrip("/")
        below = (path for path in tree if f"{path}/".startswith(f"{inner}/"))
        return {path[len(inner) :] or "/": tree[path] for path in below}


async def read_subtree(
    zk: Client, root: str, *, has_chroot: bool = False, subtrees: SubtreeCache | None = None
) -> LiveSubtree:
    """Return the znodes at and below a path; none if it does not exist."""
    if not has_chroot and f"{root}/".startswith("/zookeeper/"):
        return LiveSubtree(root, {}, {root: RESERVED}, {})
    try:
        tree, unreadable = await (subtrees.tree(root) if subtrees else read_tree(zk, root))
    except NoAuth as error:
        if error.reason:  # the server's reason names the missing grant, so show it to the user
            raise
        return LiveSubtree(root, {}, {root: UNREADABLE}, {})
    live = await subtree_of(zk, root, tree, unreadable)
    if root == "/" and not has_chroot:
        live.left_alone["/zookeeper"] = RESERVED
    return live


async def read_tree(zk: Client, root: str) -> tuple[Tree, list[str]]:
    """Return the newest release at a path, and the paths below it that it lacks as unreadable."""
    with SubtreeCache(zk) as subtrees:
        return await subtrees.tree(root)


async def subtree_of(zk: Client, root: str, tree: Tree, unreadable: Iterable[str]) -> LiveSubtree:
    """Sort the znodes of a release's tree, whose paths are relative to `root`."""
    live = LiveSubtree(root, {}, {_joined(root, each): UNREADABLE for each in unreadable}, {})
    files = files_of(tree)
    for inner, znode in tree.items():
        path = _joined(root, inner)
        if znode.stat.ephemeral_owner:
            live.left_alone[path] = EPHEMERAL
        elif inner not in files:
            live.marks[path] = znode
        elif path == root or parent_of(path) in live.znodes:
            live.znodes[path] = znode

    async def add_hidden_children(inner: str) -> None:
        parent = _joined(root, inner)
        with suppress(NoNode):  # deleted meanwhile
            for name in sorted({*await zk.get_children(parent)}.difference(tree.children(inner))):
                await _add_hidden(zk, child_of(parent, name), live)

    lacking = [p for p, z in files.items() if z.stat.num_children > len(tree.children(p))]
    await for_each(add_hidden_children, lacking)
    return live


async def _add_hidden(zk: Client, path: str, live: LiveSubtree) -> None:
    """Note a child that a release's tree lacks, unless it is only newer than the tree."""
    if is_report(path):
        live.left_alone[path] = REPORTED
        return
    try:
        found = await zk.get(path)
    except NoNode:
        pass
    except NoAuth:  # no event tells of such a znode
        if not is_mark(path):
            live.left_alone[path] = UNREADABLE
    else:
        if found.stat.ephemeral_owner:
            live.left_alone[path] = EPHEMERAL
        elif is_mark(path):
            live.marks[path] = found


def _joined(root: str, inner: str) -> str:
    return root if inner == "/" else child_of(root, inner[1:])
