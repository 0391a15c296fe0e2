"""Barriers, which stay closed until a client opens them; and double barriers.

A barrier is closed while its znode exists. The znode is persistent, so the barrier stays closed if
the client that closed it dies. Its data is a marker: a random id that shows who closed it. kazoo's
Barrier and Curator's DistributedBarrier use the same znode.

1. `wait` syncs first, so a lagging server cannot hide a barrier that was closed before the call. It
   returns only when a server says that the znode is missing, never for a lost connection or
   session.
2. A `closed` block deletes only its own znode. If the barrier was opened meanwhile and closed by
   another client, it stays closed.

Limits: opening wakes all waiters at once. A waiter that is already passing when the barrier closes
again still passes. A process that dies in its `closed` block leaves the barrier closed, because
nobody can know whether its work is done. If a client reopens and closes the barrier just as
another's block ends, that block may delete the new znode: the servers compare versions, and both
are 0.

At a double barrier, `count` members begin together, and go on when all have ended. One such passage
is a *round*. The barrier's children:

    members/MARKER-NUMBER   a member that waits or has begun; ephemeral
    round                   the names of the members that have begun, one a line; persistent,
                            and empty between two rounds

1. One multi begins a round and checks that each of its members exists, so all existed at one
   moment. The members are the first `count` to arrive. Later ones wait for the next round.
2. A member begins only when it finds its name in `round`. The round lasts while any of its members
   exists, so a member cannot miss the beginning, however long it was disconnected.
3. Once all members are gone, a leaving or waiting client empties `round`, conditional on the
   version that it read.
4. Each arriving member counts the members. Waiting members watch `round`, so arrivals wake nobody.
5. The members of one client take turns to begin and to end a round, so only the first lists them.

Limits: all members must pass the same count, at most COUNT_MAX. A member that dies after joining is
counted until its session expires. A member that dies or fails inside does not hold the others up,
and the barrier does not tell them of the failure.
"""

import random
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import timedelta
from functools import partial

import attrs
import trio

from coord.base.frozen import define, frozen, record
from coord.base.wire.errors import BadVersion, NodeExists, NoNode, SessionExpired
from coord.base.wire.locks.names import BARE_KAZOO
from coord.base.wire.numbers import CreateFlag, WatcherType
from coord.base.wire.requests import CreateRequest
from coord.client._base.diagnosis.scopes import scope
from coord.client._base.errors import ReplyLost
from coord.client._base.session import Session
from coord.client._base.znodes import Znode, new_marker
from coord.client._locks.locks import Held
from coord.client._locks.queue.holding import Acquirer
from coord.client._locks.queue.janitor import Janitor
from coord.client._locks.queue.joining import Displaced, create, join
from coord.client._locks.queue.own_znodes import OwnZnode, SharedName
from coord.client._process.interception import notice_call
from coord.client._requests.calls import Calls, once_permitted, until_answered
from coord.client._requests.waiting import seconds_to_wait, time_limit, waiting_for
from coord.client._requests.watch_set import WatchSet
from coord.client._znodes import multi


@frozen
class Barrier:
    """A barrier.

        async with zk.barrier("/migration").closed():
            await migrate()
        await zk.barrier("/migration").wait()  # in the clients that must not go on meanwhile

    Every method waits while there is no connection, and raises the servers' errors, such as NoAuth.
    """

    path: str
    """The path, as the caller gave it."""
    _full: str
    _calls: Calls
    _janitor: Janitor

    async def close(self) -> bool:
        """Close the barrier until `open`; return False if it was closed already.

        gate = zk.barrier("/migration")
        if await gate.close():
            print("closed now:", await gate.is_closed())
        await gate.open()
        """
        notice_call(self._calls.loop)
        return await self._close(new_marker())

    async def open(self) -> bool:
        """Open the barrier, whoever closed it; return False if it was open already.

        After a lost reply it returns True, though another client may have opened it. Raises
        NotEmpty if the znode has children.
        """
        notice_call(self._calls.loop)
        is_first = True
        while True:
            try:
                await self._calls.delete(self._full)
            except ReplyLost:
                is_first = False
            except NoNode:
                return not is_first
            else:
                return True

    async def is_closed(self) -> bool:
        """Return whether the barrier is closed, after a sync with the leader."""
        notice_call(self._calls.loop)
        await self._calls.sync()
        return await self._calls.exists(self._full) is not None

    async def wait(self, *, timeout: float | timedelta | None = None) -> None:
        """Wait until the barrier is open. See `Client.lock` for `timeout` and TimedOut."""
        notice_call(self._calls.loop)
        with time_limit(seconds := seconds_to_wait(timeout)):
            await self._pass(wait=seconds > 0)

    async def _pass(self, *, wait: bool) -> None:
        waiter = self._calls.watches.wait_for(self._full, WatcherType.DATA)
        try:
            # A server that lags behind or is cut off must not let anybody through.
            await once_permitted(self._calls.sync)
            while True:
                waiter.lower_flag()
                # Use getData, which raises NoAuth for an unreadable znode. On some servers `exists`
                # would succeed, and its watch would never fire.
                if await self._calls.find(self._full, watch=True) is None:
                    return
                if not wait:
                    raise trio.WouldBlock(
                        f"the barrier {self.path} is closed: try later, or pass a longer timeout"
                    )
                with self._calls.waiting_for("the opening of the barrier", self._full):
                    await waiter.wait()
        finally:
            self._calls.watches.leave(waiter)

    @scope
    async def closed(self) -> AsyncIterator[None]:
        """Keep the barrier closed during a block. Raises NodeExists if it was closed already.

        However the block ends, the barrier opens: at once, or as soon as there is a connection.
        """
        notice_call(self._calls.loop)
        session = await self._calls.loop.attached()
        parent = self._full.rpartition("/")[0]
        znode = SharedName(session, parent or "/", new_marker(), self._full, is_owned=False)
        try:
            if not await self._close(znode.marker):
                raise NodeExists(self.path)
            znode.note_created()
            yield
        finally:
            await self._janitor.remove(znode)

    async def _close(self, marker: str) -> bool:
        while True:
            try:
                await self._calls.create(self._full, marker.encode())
            except NoNode:
                await self._calls.ensure(self._full.rpartition("/")[0] or "/")
            except NodeExists:
                return False
            except ReplyLost:
                await self._calls.sync()
                if znode := await self._calls.find(self._full):
                    return znode.data == marker.encode()
            else:
                return True


COUNT_MAX = 1000
"""The most members of a round. Their checks easily fit into one multi."""


@define(eq=False)
class Round(Held):
    """A round of a double barrier, while the block of one of its members runs.

        async with zk.double_barrier("/phases/1", 1) as together:
            print(together.number, "of", together.count, together.token)

    The token is the same for all members of a round, and greater in the next one.
    """

    number: int = attrs.field(kw_only=True)
    """The number of this member, from 0; unique in the round."""
    count: int = attrs.field(kw_only=True)
    """How many members the round has."""


@record
class DoubleBarrier(Acquirer):
    """Enters and leaves one double barrier."""

    parent: str
    count: int

    def __attrs_post_init__(self) -> None:
        if not 1 <= self.count <= COUNT_MAX:
            raise ValueError(f"count must be from 1 to {COUNT_MAX}, not {self.count}")

    @property
    def members(self) -> str:
        """The parent of the members."""
        return f"{self.parent}/members"

    @property
    def round(self) -> str:
        """The znode of the round."""
        return f"{self.parent}/round"

    async def enter(self, *, wait: bool) -> tuple[OwnZnode, Znode]:
        """Join, and wait until a round begins with us; return our znode and the znode `round`."""
        if any(map(BARE_KAZOO.fullmatch, await self.calls.names(self.parent))):
            path = self.calls.user_path(self.parent)
            raise ValueError(
                f"kazoo clients use a double barrier at {path}, and coord's cannot join it: use"
                " another path"
            )
        while True:
            session = await self.calls.loop.attached()
            member = OwnZnode(session, self.members, new_marker())
            with suppress(SessionExpired, Displaced):
                async with self._attempt(member):
                    path = f"{self.members}/{member.marker}-"
                    flag = CreateFlag.EPHEMERAL_SEQUENTIAL
                    request = CreateRequest(path, b"", self.calls.default_acl, flag)
                    await join(self.calls, member, partial(create, self.calls, member, [request]))
                    begun = await self._wait_for_round(member, wait=wait)
                return member, begun

    async def end_round(self, begun: Znode, session: Session | None = None) -> None:
        """Wait until the members of a round have left, and let the next one begin (rule 3)."""
        with await self.local_queues.take(
            f"{self.parent} (leaving the barrier)", alone=True, wait=True
        ):
            if await self._has_changed(begun, session):
                return
            left = set(begun.data.decode().split())
            while left := left.intersection(await self.calls.names(self.members, session)):
                # Whatever the order of leaving, half of them go before a random one.
                name = random.choice(sorted(left))
                await _wait_until_gone(self.calls, f"{self.members}/{name}", session)
            with suppress(BadVersion, NoNode):
                await until_answered(partial(self.calls.set, self.round, b"", begun.stat.version))

    async def _has_changed(self, read: Znode, session: Session | None) -> bool:
        """Whether somebody has written `round` since it was read."""
        stat = await self.calls.exists(self.round, session=session)
        return stat is not None and stat.mzxid > read.stat.mzxid

    async def _wait_for_round(self, member: OwnZnode, *, wait: bool) -> Znode:
        session = member.session
        with WatchSet(self.calls.watches) as watched:
            while True:
                watched.begin()
                watched.expect(self.round, WatcherType.DATA)
                znode = await self.calls.get_or_create(self.round, watch=True, session=session)
                if f"\n{member.name}\n".encode() in b"\n%b\n" % znode.data:
                    member.token = znode.stat.mzxid
                    return znode
                if inside := znode.data.decode().split():
                    if not wait and {*inside} & {*await self.calls.names(self.members, session)}:
                        raise self._would_block("is in use by an earlier group")
                    await self.end_round(znode, session)
                elif not await self._begin(member, znode, watched):
                    if not wait:
                        raise self._would_block(f"has fewer than {self.count} participants")
                    await watched.wait()

    def _would_block(self, why: str) -> trio.WouldBlock:
        return trio.WouldBlock(
            f"the barrier {self.calls.user_path(self.parent)} {why}: try later, or pass a longer"
            " timeout"
        )

    async def _begin(self, member: OwnZnode, empty: Znode, watched: WatchSet) -> bool:
        """Try to begin a round; return False if there are too few members yet."""
        session = member.session
        watched.expect(member.path, WatcherType.DATA)
        if await self.calls.exists(member.path, watch=True, session=session) is None:
            raise Displaced
        stat = await self.calls.exists(self.members, session=session)
        if stat is not None and stat.num_children < self.count:
            return False
        with await self.local_queues.take(
            f"{self.parent} (entering the barrier)", alone=True, wait=True
        ):
            if not await self._has_changed(empty, session):
                await self._write_round(empty.stat.version, session)
        return True

    async def _write_round(self, version: int, session: Session) -> None:
        names = await self.calls.names(self.members, session)
        if len(names) < self.count:
            return
        first = sorted(names, key=lambda name: int(name.rpartition("-")[2]))[: self.count]
        checks = [multi.check(f"{self.members}/{name}") for name in first]
        begin = multi.set_data(self.round, "\n".join(first).encode(), version)
        # If a member has left, or another was faster, the caller finds out by reading `round`.
        with suppress(ReplyLost, NoNode, BadVersion):
            await multi.apply(self.calls, *checks, begin, session=session)


@scope
async def entered(barrier: DoubleBarrier, path: str, *, wait: bool) -> AsyncIterator[Round]:
    """Enter, run the body, and leave together with the others; at once when the body fails."""
    with waiting_for(f"the others to enter the barrier {path}", barrier.calls.loop):
        member, begun = await barrier.enter(wait=wait)
    number = begun.data.count(b"\n", 0, begun.data.index(member.name.encode()))
    count = begun.data.count(b"\n") + 1
    held = Round(path, member.token, source=barrier, own=member, number=number, count=count)
    async with held._block():
        yield held
    with waiting_for(f"the others to leave the barrier {path}", barrier.calls.loop):
        await barrier.end_round(begun)


async def _wait_until_gone(calls: Calls, path: str, session: Session | None) -> None:
    """Wait until a znode is deleted."""
    waiter = calls.watches.wait_for(path, WatcherType.DATA)
    try:
        waiter.lower_flag()
        while await calls.find(path, watch=True, session=session):
            await waiter.wait()
            waiter.lower_flag()
    finally:
        calls.watches.forget(waiter)
