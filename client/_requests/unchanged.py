"""Finds out from the znodes' Stats that nothing has changed at or below a path since a zxid.

A write raises the `mzxid` of its znode. A create or a delete raises the parent's `pzxid`, and
deleting that parent raises the grandparent's. So each change leaves a trace while the top znode
exists.
"""

from typing import Final

from coord.base.parallel import results_of
from coord.base.wire.errors import NoAuth, NoNode
from coord.client._base.znodes import child_of
from coord.client._requests.calls import Calls

RESTORED: Final = 1 << 39
"""A jump in zxids of this size may mean a restore from backup, which undoes writes unnoticed."""


async def is_unchanged(calls: Calls, top: str, since: int, *, recursive: bool) -> bool:
    """Return True only if no write after `since` and before this call has touched the znodes."""
    level = [top]
    newest = 0
    try:
        while level and newest <= since:
            found = await results_of(calls.children, level)
            level = []
            for path, (names, stat) in found.items():
                newest = max(newest, stat.mzxid, stat.pzxid if recursive else 0)
                level += [child_of(path, name) for name in names if recursive]
    except NoNode, NoAuth:
        return False
    return newest == since or (newest < since and calls.loop.zxid - since < RESTORED)
