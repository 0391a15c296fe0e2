"""The znodes that go-zookeeper's Lock leaves behind in a queue of our own layout.

That Lock creates its znode, lists the queue, and returns an error if it cannot parse every name
there. It does not delete its znode then, which stays until the session ends. It cannot parse the
name by which our first release knows a contender, and no name suits both. So a Go contender never
gets in while a znode of ours is there, and its znode, a stray, would hold up everybody.

A znode is known to be a stray when it stood behind another one while ours was there. The first of a
queue may hold the lock, and is waited for. A contender that holds or leaves deletes the strays
behind it, and one that waits those before it.

Go's Lock does not look for its own znode: if it lists the queue only after that was deleted and we
have left, it goes in unseen. So our znode stays for `GRACE_SECONDS` after Go had reason to list.
While a Go program tries again and again, there is no such pause. Then one stray is marked and
stays: it keeps the later tries out, and tells our next contender that none of them holds.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile

import attrs
import trio

from coord.client.calls import Calls
from coord.client.errors import ClientClosed, ReplyLost
from coord.client.recipes import multi
from coord.client.recipes.layouts import Contender, is_surely_go, may_be_go
from coord.client.recipes.leftovers import Leftover
from coord.client.recipes.multi import MultiFailed
from coord.client.session import Session
from coord.client.watch_registry import Waiter
from coord.frozen import define, frozen
from coord.wire.errors import NoAuth, NoNode, ZooKeeperError
from coord.wire.multi import MultiOperation

GRACE_SECONDS = 0.5
"""How long a Go program is given for the one request that follows the creation of its znode."""

PATROL_SECONDS = 2.0
"""A holder looks at a queue that changes no more often than this."""

AT_ONCE = 500
"""Strays that one transaction deletes."""

MARK = b"left behind by go-zookeeper's Lock: it holds nothing"

_log = logging.getLogger("client.recipes.strays")


@define(eq=False)
class Sweeping(Leftover):
    """A contender's znode, which takes the strays behind it along when it goes."""

    changes: Waiter = attrs.field(kw_only=True)
    """Tells of changes in the queue, so that an uncontended lock needs no second look."""
    _is_clear: bool = attrs.field(default=False, init=False)
    """Whether the latest look has shown no znode of Go's."""

    async def look(self, calls: Calls) -> list[str]:
        """Return the names in the queue."""
        self._is_clear = False
        self.changes.lower_flag()
        try:
            names, _ = await calls.children(self.parent, watch=True, session=self.session)
        except NoNode:
            return []
        self._is_clear = not any(map(may_be_go, names))
        return names

    async def take_away(self, calls: Calls) -> None:
        """Delete it; NoNode when it is not there."""
        try:
            self.path = self.path or await self.find(calls)
            if self.path is None:
                return
            with suppress(MultiFailed, NoAuth):  # our own must go, whatever becomes of those
                if strays := await self._sweep(calls):
                    # Together, so that no further try falls between the two.
                    deletes = map(multi.delete, (self.path, *self.aliases, *strays))
                    await multi.commit(calls, *deletes, session=self.session)
                    return
            await Leftover.take_away(self, calls)
        finally:
            self._is_clear = False
            calls.watches.leave(self.changes)

    async def patrol(self, calls: Calls, scope: trio.CancelScope) -> None:
        """Delete strays while the lock is held, for a holder that is killed takes none along."""
        with scope, suppress(ClientClosed, ZooKeeperError):
            while True:
                if self._is_clear:
                    await self.changes.wait()
                await trio.sleep(PATROL_SECONDS)
                try:
                    if strays := await self._sweep(calls):
                        await self._commit(calls, *map(multi.delete, strays))
                except MultiFailed as failed:
                    if not isinstance(failed.error, NoNode):
                        return
                except ReplyLost:
                    continue

    async def _sweep(self, calls: Calls) -> list[str]:
        """Return the paths of the strays that may go; where more come, mark one instead."""
        if self._is_clear and not self.changes.is_raised:
            return []
        old = await self._behind(calls)
        if not old:
            return []
        await trio.sleep(GRACE_SECONDS)
        now = await self._behind(calls)
        left = sorted(old & now, key=_number)[:AT_ONCE]
        paths = {name: f"{self.parent}/{name}" for name in left}
        if left:
            _tell(calls, self.parent)
        sure = next(filter(is_surely_go, left), None)
        if sure is None or len(left) == len(now):
            return list(paths.values())
        mark = multi.set_data(paths.pop(sure), MARK)
        await self._commit(calls, mark, *map(multi.delete, paths.values()))
        return []

    async def _behind(self, calls: Calls) -> set[str]:
        names = await self.look(calls)
        own = (self.path or "").rpartition("/")[2]
        if own not in names:
            return set()
        return {name for name in filter(may_be_go, names) if _number(name) > _number(own)}

    async def _commit(self, calls: Calls, *operations: MultiOperation) -> None:
        await multi.commit(calls, multi.check(self.path or ""), *operations, session=self.session)


@frozen
class Strays:
    """What one waiting contender knows of the strays before it."""

    calls: Calls
    parent: str
    session: Session
    _seen_behind: set[str] = attrs.field(factory=set, init=False)

    async def among(self, ahead: Sequence[Contender]) -> set[str]:
        """Return the names of the strays. `ahead` are in order, listed while our znode is there."""
        self._seen_behind.update(each.name for each in ahead[1:] if is_surely_go(each.name))
        if await self.begin_with_mark(ahead):
            self._seen_behind.add(ahead[0].name)
        found: set[str] = set()
        is_stray = False
        for each in ahead:
            # Right behind a stray nobody holds, and the two are deleted together.
            is_stray = each.name in self._seen_behind or (is_stray and may_be_go(each.name))
            if is_stray:
                found.add(each.name)
        return found

    async def begin_with_mark(self, contenders: Sequence[Contender]) -> bool:
        """Tell whether the first of these was marked as a stray."""
        if contenders and is_surely_go(contenders[0].name):
            with suppress(NoNode, NoAuth):
                path = f"{self.parent}/{contenders[0].name}"
                return (await self.calls.get(path, session=self.session)).data == MARK
        return False

    async def delete(self, ahead: Sequence[Contender], names: set[str]) -> bool:
        """Delete the strays with which the queue begins; False where that is not permitted."""
        _tell(self.calls, self.parent)
        first = takewhile(names.__contains__, (each.name for each in ahead))
        paths = [f"{self.parent}/{name}" for name in first]
        try:
            while paths:  # the first one last: as long as it is there, none of the others goes in
                deletes = map(multi.delete, paths[-AT_ONCE:])
                checks = [multi.check(paths[0])]
                await multi.commit(self.calls, *checks, *deletes, session=self.session)
                del paths[-AT_ONCE:]
        except MultiFailed as failed:
            return isinstance(failed.error, NoNode)
        except ReplyLost:
            pass  # the next listing tells
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(GRACE_SECONDS)
        return True


def _number(name: str) -> int:
    return int(name.rpartition("-")[2])


def _tell(calls: Calls, parent: str) -> None:
    _log.warning(
        '%s: go-zookeeper\'s Lock fails beside the layout "coord", and its znodes are deleted:'
        ' to take turns with it, use the layout "zk"',
        calls.user_path(parent),
    )
