"""A semaphore: as many hold a permit at once as its limit says.

Those who want a permit go through a door, a fair lock, one by one. Who is in the door waits until
there are fewer permits than the limit allows, creates its own and leaves the door. So one client at
a time watches the permits, whatever the number of those that wait; a permit that becomes free is
taken at once; and a limit that was lowered holds as soon as enough permits have come back.

A permit is created in one transaction with two checks: of the znode that stands in the door, as who
has lost its place there, with its session or by somebody's hand, creates none; and of the limit, as
it counts from the moment when it is set.

kazoo counts the children of the path. There it finds the parents of the door and of the permits,
and one more znode for each permit, its alias: never less than there are permits. So it lets nobody
in beside ours beyond the limit. We do not count its permits, but refuse to go on while there are
any, or somebody waits for one. One of ours may be past that look, in the door; for that one there
is room, as kazoo has counted more than there are.
Curator counts elsewhere, so it is refused, too, but not kept out.
"""

from contextlib import suppress
from functools import partial

import trio

from coord.client.calls import OPEN_ACL
from coord.client.errors import LockLost, ReplyLost
from coord.client.recipes.holding import Acquirer, Place
from coord.client.recipes.layouts import BARE_KAZOO, SemaphoreLayout
from coord.client.recipes.leftovers import Leftover
from coord.client.recipes.pinned import PinnedCalls
from coord.client.recipes.queue import Displaced, Queue, create, join
from coord.client.session import Session
from coord.client.transactions import Guard, Standing
from coord.client.watch_registry import WatchSet
from coord.frozen import frozen
from coord.wire.errors import BadVersion, NoNode, SessionExpired
from coord.wire.numbers import CreateFlag, OpCode, WatcherType
from coord.wire.requests import CheckRequest, CreateRequest, SetDataRequest


@frozen
class Semaphore(Acquirer):
    """The permits of one semaphore, and the door before them."""

    door: Queue
    """The lock of those who want a permit."""
    permits: str
    """The parent of the permits."""
    layout: SemaphoreLayout
    """The names of the permits."""
    limit_path: str | None
    """The znode with the limit; None where every client is told it."""
    limit: int | None
    """The limit to write where there is none yet; None: somebody else has written it."""

    async def acquire(self, *, wait: bool) -> Place:
        """Pass the door and take a permit."""
        if not wait:
            await self._look()
        while True:
            entry = await self.door.acquire(wait=wait)
            try:
                return await self._enter(entry, wait=wait)
            except (SessionExpired, Displaced):
                continue
            finally:
                await self.door.release(entry)

    async def _enter(self, entry: Place, *, wait: bool) -> Place:
        """Wait in the door until there is room, and take a permit."""
        session = entry.session
        with WatchSet(self.calls.watches) as watched:
            while (version := await self._room(session, watched)) is None:
                if not wait:
                    raise self._would_block()
                await watched.wait()
        marker = self.door.layout.marker()
        alias = self.layout.alias
        aliases = () if alias is None else (alias.format(path=self.limit_path, marker=marker),)
        place = Place(Leftover(session, self.permits, marker, aliases=aliases))
        async with self._attempt(place):
            await self._take(place, entry, version)
            await self.door.release(entry)  # this takes time, so it must precede the proof
        return place

    async def _look(self) -> None:
        """Raise WouldBlock when no permit is free, or somebody waits for one already."""
        session = await self.calls.loop.attached()
        with suppress(SessionExpired):  # who comes to the door then finds out
            if await self.door.contenders(session) or await self._room(session, None) is None:
                raise self._would_block()

    def _would_block(self) -> trio.WouldBlock:
        path = self.limit_path or self.permits
        return trio.WouldBlock(f"{self.calls.user_path(path)} has no permit left")

    async def _room(self, session: Session, watched: WatchSet | None) -> int | None:
        """Return the version of the znode whose limit leaves room for a permit; None: none does."""
        await self._refuse_company(session)
        watch = watched is not None
        if watched is not None:
            watched.expect(self.permits, WatcherType.CHILDREN)
            if self.limit_path is not None:
                watched.expect(self.limit_path, WatcherType.DATA)
        limit, version = await self._limit(session, watch=watch)
        return version if await self._count(session, watch=watch) < limit else None

    async def _refuse_company(self, session: Session) -> None:
        """Raise ValueError while another library has permits of its own here."""
        if self.layout.alias is None or self.limit_path is None:
            return
        names: list[str] = []
        door = await self.calls.exists(f"{self.limit_path}-__lock__", session=session)
        with suppress(NoNode):
            names, _ = await self.calls.children(self.limit_path, session=session)
        if (door is not None and door.num_children) or any(map(BARE_KAZOO.fullmatch, names)):
            library = "kazoo"
        elif "leases" in names:
            library = "curator"
        else:
            return
        path = self.calls.user_path(self.limit_path)
        raise ValueError(f'{library} has a semaphore at {path}, too: pass layout="{library}"')

    async def _count(self, session: Session, *, watch: bool) -> int:
        while True:
            try:
                names, _ = await self.calls.children(self.permits, watch=watch, session=session)
            except NoNode:
                await self.calls.ensure(self.permits, container=self._has_containers)
            else:
                return len(names)

    async def _limit(self, session: Session, *, watch: bool) -> tuple[int, int]:
        """Return the limit, after it was written where there was none; and its znode's version."""
        path = self.limit_path
        if path is None:
            assert self.limit is not None
            return self.limit, -1
        while True:
            try:
                znode = await self.calls.get(path, watch=watch, session=session)
            except NoNode:
                await self.calls.ensure(path)
                continue
            if znode.data.strip().isdigit():
                return int(znode.data), znode.stat.version
            if self.limit is None:
                raise ValueError(f"{path} has no limit yet: its data is {znode.data!r}")
            if znode.data:  # somebody keeps something else there: as kazoo, leave it
                return self.limit, znode.stat.version
            try:
                request = SetDataRequest(path, b"%d" % self.limit, znode.stat.version)
                await self.calls.write(OpCode.SET_DATA, request, session)
            except (BadVersion, ReplyLost):
                continue  # what stands there now will be read

    async def _take(self, place: Place, entry: Place, version: int) -> None:
        loop, watches = self.calls.loop, self.calls.watches
        limit = None
        if self.limit_path is not None:
            limit = Standing(OpCode.CHECK, CheckRequest(self.limit_path, version))
        guard, session = Guard(entry.path, limit), entry.session
        pinned = PinnedCalls(loop, watches, session=session, guard=guard, lost=self._left_door)
        name = self.layout.name(place.leftover.marker, session.id)
        flag = CreateFlag.EPHEMERAL_SEQUENTIAL if self.layout.sequential else CreateFlag.EPHEMERAL
        wanted = [(f"{self.permits}/{name}", flag)]
        wanted += [(alias, CreateFlag.EPHEMERAL) for alias in place.leftover.aliases]
        requests = [CreateRequest(path, self.door.data, OPEN_ACL, each) for path, each in wanted]
        make = partial(create, pinned, place.leftover, requests)
        try:
            await join(self.calls, place, make, container=self._has_containers)
        except LockLost as lost:
            raise Displaced from lost

    def _left_door(self, reason: str) -> LockLost:
        return LockLost(self.door.parent, 0, reason)

    @property
    def _has_containers(self) -> bool:
        return self.permits != self.limit_path
