"""Checks that the new ensemble has every znode of the old one: rule 5 of `switch.py`.

The copy cannot know that by itself. ZooKeeper sends no event for a znode that the copy may not
read, and accepts any password, also a mistyped one. And the new ensemble may have been set up anew
since it took a znode.
"""

from collections import defaultdict
from typing import Final

import attrs

from coord.base.parallel import for_each
from coord.client import Client, NoAuth, NoNode
from coord.client._base.znodes import child_of, parent_of
from coord.programs.migration.copy import Copy
from coord.programs.migration.refusals import NotYet

RESERVED: Final = "/zookeeper"
MEMBERS: Final = "/zookeeper/config"
QUOTAS: Final = "/zookeeper/quota"
START_OVER: Final = (
    "Point your programs back at the old ensemble, stop this command, delete everything in coord"
    " but /zookeeper, and run the command again"
)


@attrs.frozen
class Completeness:
    """Each check raises NotYet."""

    _source: Client
    _target: Client
    _copy: Copy

    async def require_copyable(self) -> None:
        """Refuse for a znode that the copy knows of, but cannot read or cannot write."""
        if hidden := self._copy.hidden():
            raise unreadable(hidden[0])
        if self._copy.fault:
            raise NotYet(self._copy.fault)
        try:
            found = await _children(self._source, RESERVED) | await _children(self._source, MEMBERS)
        except NoAuth:
            raise unreadable(RESERVED) from None
        if strays := found - {MEMBERS, QUOTAS}:
            raise NotYet(
                f"{min(strays)} cannot be copied, because it is below {RESERVED}: delete it and try"
                " again, or move the data with `coord import`"
            )

    async def require_each_in_target(self) -> None:
        """Look for each copied znode in the new ensemble. That is too slow for a shut relay."""
        wanted: defaultdict[str, set[str]] = defaultdict(set)
        for path in self._copy.placed:
            if path != "/":
                wanted[parent_of(path)].add(path)

        async def look_below(parent: str) -> None:
            if lost := wanted[parent] - await _children(self._target, parent):
                raise NotYet(f"coord lacks {min(lost)}, which was copied there. {START_OVER}")

        await for_each(look_below, wanted)

    async def count_source(self) -> int:
        """Return how many znodes the copy should have read, as far as the source tells."""
        try:
            return await _count(self._source) if self._copy.can_count_source else 0
        except NoAuth:
            raise unreadable(RESERVED) from None

    async def require_all(self, in_source: int) -> None:
        """Refuse unless `in_source` znodes were read, and all are in the new ensemble now."""
        await self.require_copyable()
        read, placed = len(self._copy.znodes), len(self._copy.placed)
        if read < in_source:
            raise unreadable("a new znode")
        if placed < read:
            raise NotYet("an ephemeral znode was deleted during the switch: try again")
        if (in_target := await _count(self._target)) < placed:
            raise NotYet(f"coord has {in_target} of the {placed} copied znodes. {START_OVER}")


def unreadable(what: str) -> NotYet:
    """Return the refusal for a znode that the command's login may not read."""
    return NotYet(
        f"{what} cannot be read in full, so COORD_FROM_AUTH is not the login of the old ensemble's"
        f" super user. {START_OVER} with that login"
    )


async def _children(zk: Client, parent: str) -> set[str]:
    try:
        return {child_of(parent, name) for name in await zk.get_children(parent)}
    except NoNode:
        return set()


async def _count(zk: Client) -> int:
    """Count the znodes as the copy does, which has the root instead of /zookeeper's subtree."""
    return await zk.get_all_children_number("/") - await zk.get_all_children_number(RESERVED)
