"""Reads a subtree for `coord config`, without ephemeral, unreadable and `/zookeeper` znodes."""

from coord.client import Client, NoAuth, NoNode, Znode
from coord.client.parallel import for_each
from coord.client.znodes import child_of
from coord.frozen import frozen

EPHEMERAL = "ephemeral"
RESERVED = "the ensemble's own"
UNREADABLE = "not readable for you"


@frozen
class LiveSubtree:
    """A subtree as it was read, level by level."""

    root: str
    znodes: dict[str, Znode]
    """By path, parents first."""
    left_alone: dict[str, str]
    """Path -> reason, for the znodes that are neither read nor written, nor are their children."""


async def read_subtree(zk: Client, root: str, *, has_chroot: bool = False) -> LiveSubtree:
    """Return the znodes at and below a path; none if it does not exist."""
    znodes: dict[str, Znode] = {}
    left_alone: dict[str, str] = {}
    waiting = [root]

    async def read(path: str) -> None:
        if not has_chroot and f"{path}/".startswith("/zookeeper/"):
            left_alone[path] = RESERVED
            return
        try:
            found = await zk.get(path)
            if found.stat.ephemeral_owner:
                left_alone[path] = EPHEMERAL
                return
            names = await zk.get_children(path) if found.stat.num_children else []
        except NoAuth:
            left_alone[path] = UNREADABLE
        except NoNode:
            pass  # deleted meanwhile
        else:
            znodes[path] = found
            waiting.extend(child_of(path, name) for name in names)

    await zk.sync()
    while waiting:
        level, waiting = waiting, []
        await for_each(read, level)
    return LiveSubtree(root, dict(sorted(znodes.items())), dict(sorted(left_alone.items())))
