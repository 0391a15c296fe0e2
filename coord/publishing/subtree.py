"""Reads a subtree for `coord config`, as it was at one moment.

It leaves out ephemeral and unreadable znodes, `/zookeeper`, the marks of `update`, and the reports
of readers.
"""

from collections.abc import Iterable
from contextlib import suppress

from coord.client import Client, NoAuth, NoNode, Tree, Znode
from coord.client._requests.parallel import for_each
from coord.client.releases import files_of, is_report, watch_releases
from coord.client.znodes import child_of, is_mark, parent_of
from coord.frozen import frozen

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


async def read_subtree(zk: Client, root: str, *, has_chroot: bool = False) -> LiveSubtree:
    """Return the znodes at and below a path; none if it does not exist."""
    if not has_chroot and f"{root}/".startswith("/zookeeper/"):
        return LiveSubtree(root, {}, {root: RESERVED}, {})
    try:
        tree, unreadable = await read_tree(zk, root)
    except NoAuth as error:
        if error.reason:  # it names the grant
            raise
        return LiveSubtree(root, {}, {root: UNREADABLE}, {})
    live = await subtree_of(zk, root, tree, unreadable)
    if root == "/" and not has_chroot:
        live.left_alone["/zookeeper"] = RESERVED
    return live


async def read_tree(zk: Client, root: str) -> tuple[Tree, list[str]]:
    """Return the newest release at a path, and the paths below it that it lacks as unreadable."""
    await zk.sync()
    async with watch_releases(zk, root) as releases:
        return await anext(releases), releases.unreadable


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
