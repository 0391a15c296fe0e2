"""Iterates over every change of a znode or a subtree, with its data, from a zxid on.

Each replica keeps its recent changes. The reader asks for those after its *place*, and only when
its consumer wants more. Rules:

1. The place moves only together with the changes up to it, so a cancelled or lost request loses and
   repeats nothing.
2. A reply that reaches the present sets a *bell*, a watch that rings once at the next change.
   Events come before later replies. So until the bell rings, the place moves on with every zxid
   that the connection sees, and a quiet path never falls behind.
3. If the client's replica no longer has the place, the reader visits the other replicas. Only when
   none has it, and the znodes' Stats do not rule out a change since, is the start too old.
"""

# ruff: noqa: N818  (the error bears the name of what happened)

from collections import deque
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio

from coord.base import jute
from coord.base.wire.connection import Reply
from coord.base.wire.errors import Unimplemented
from coord.base.wire.numbers import EventType, OpCode
from coord.base.wire.requests import ALL_OF_ZXID, ChangesReply, ChangesRequest, SyncRequest, bell_of
from coord.client._base.errors import PicklableError, ReplyLost
from coord.client._base.instruments import State
from coord.client._base.znodes import Stat, is_mark, read_znode
from coord.client._connection.connection import SessionConnection
from coord.client._connection.pipeline import NotSent, Pending
from coord.client._requests.calls import PAUSE_SECONDS, Calls
from coord.client._requests.unchanged import is_unchanged
from coord.client._session.abilities import ASK_ABILITIES, VISIT_FAILURES, abilities_in, visit
from coord.client._session.listeners import Change, EventListener
from coord.client._watches.watches import Iteration

ABILITY = "changes"


class Changed(NamedTuple):
    """What a write did to one znode.

    async for zxid, changes in zk.changes("/app"):
        for change in changes:
            print(change.kind.name, change.path, change.data)
    """

    kind: EventType
    """NODE_CREATED, NODE_DATA_CHANGED or NODE_DELETED."""
    path: str
    """The znode."""
    data: bytes | None
    """Its new data; None if it was deleted."""
    stat: Stat | None
    """Its metadata right after the change; None if it was deleted."""


class ChangeSet(NamedTuple):
    """The changes of one write. A transaction is one write, and so is the end of a session.

    async for written in zk.changes("/app"):
        print(written.zxid, [change.path for change in written.changes])
    """

    zxid: int
    """The zxid of the write. Pass it as `since` to go on after these changes."""
    changes: tuple[Changed, ...]
    """In the order in which they were made; never empty."""


class StartTooOld(PicklableError):
    """`zk.changes` cannot go on without a gap: no replica still has the next changes.

    try:
        await anext(zk.changes("/app", since=0))
    except StartTooOld as error:
        print("read the present state, and go on from its zxid:", error.since, error.oldest)
    """

    def __init__(self, text: str, since: int, oldest: int) -> None:
        super().__init__(text)
        self.since = since
        """All changes up to this zxid were delivered."""
        self.oldest = oldest
        """The lowest `since` that the client's replica could still serve."""


class ChangeReader(EventListener):
    """Fetches the changes after a place, and hears the bell."""

    def __init__(self, calls: Calls, path: str, since: int | None, *, recursive: bool) -> None:
        super().__init__(bell_of(path, is_recursive=recursive), recursive=False)
        self._calls = calls
        self._top = path
        self._is_deep = recursive
        self.fetched: deque[ChangeSet] = deque()
        self._partial: list[Changed] = []
        """The changes of the place's zxid so far, if a reply has ended within that zxid."""
        self._place = None if since is None else (since, ALL_OF_ZXID)
        self._able: SessionConnection | None = None
        """The connection whose server is known to keep changes."""
        self.behind_since: float | None = trio.current_time()
        self._is_waiting = False
        """Whether the bell is set. The registry clears `has_watch` before it calls `drop`."""
        self._wake = trio.Event()
        calls.listen(self)
        if since is None and (calls.loop.live is not None or calls.loop.is_moving):
            # The start is now, not when the consumer first asks: it may write in between.
            calls.loop.post_first(Pending(OpCode.GET_DATA, ASK_ABILITIES, self._begin))

    @property
    def zxid(self) -> int | None:
        """The zxid up to which the consumer has taken all changes."""
        # Another thread may ask. It reads in the opposite order to that in which `_take` writes,
        # so it finds every change that `seen` or `place` has passed in `fetched`.
        seen = self._calls.loop.zxid
        is_quiet = self.has_watch
        place = self._place
        with suppress(IndexError):
            return self.fetched[0].zxid - 1
        if place is None:
            return None
        zxid, number = place
        if is_quiet:
            return max(zxid, seen)
        return zxid if number == ALL_OF_ZXID else zxid - 1

    def push(self, change: Change) -> None:
        """The bell rings."""
        self._end_wait(change.zxid - 1, trio.current_time())

    def drop(self, since: float) -> None:
        """The connection is lost, and the bell with it."""
        self._end_wait(self._calls.loop.zxid, since)

    def _end_wait(self, quiet_zxid: int, since: float) -> None:
        if self._is_waiting and self._place is not None:
            self._place = max(self._place, (quiet_zxid, ALL_OF_ZXID))
            self.behind_since = since
        self.has_watch = self._is_waiting = False
        self._wake.set()

    async def work(self) -> None:
        """Wait for the bell, or fetch the next changes."""
        if self._is_waiting:
            self._wake = trio.Event()
            await self._wake.wait()
            return
        self._calls.loop.check_use()
        connection = await self._calls.loop.room()
        with suppress(ReplyLost, NotSent):
            if connection is self._able:
                await self._fetch(connection)
            else:
                await self._ask_ability(connection)

    def _begin(self, reply: Reply) -> None:
        if self._place is None and reply.zxid > 0:
            self._place = reply.zxid, ALL_OF_ZXID

    async def _ask_ability(self, connection: SessionConnection) -> None:
        connection.post(asked := Pending(OpCode.GET_DATA, ASK_ABILITIES))
        await asked.settled()
        if ABILITY not in abilities_in(asked.reply):
            error = Unimplemented(self._calls.user_path(self._top))
            error.reason = (
                "zk.changes() needs a newer coord, and this server is ZooKeeper or an older"
                " coord: use zk.watch(), zk.watch_tree() or zk.events()"
            )
            raise error
        self._place = self._place or (asked.reply.zxid, ALL_OF_ZXID)
        self._able = connection

    def _request(self, *, watch: bool) -> ChangesRequest:
        assert self._place is not None, (
            "the first reply has not set the position in the change stream: report this bug in"
            " coord"
        )
        return ChangesRequest(self._top, self._is_deep, *self._place, watch)

    async def _fetch(self, connection: SessionConnection) -> None:
        request = self._request(watch=True)
        self.asked = True

        taken: list[ChangesReply] = []

        def take(reply: Reply) -> None:  # before any later event, which may be the bell
            if not reply.error:
                taken.append(jute.decode(ChangesReply, reply.body)[0])
                self._take(request, taken[0])

        connection.post(asked := Pending(OpCode.CHANGES, request, take))
        await asked.settled()
        reply = asked.decoded(lambda _body: taken[0], self._calls.user_path)
        if (request.zxid, request.number) != self._place:
            return
        if self._place < (reply.lost_zxid, ALL_OF_ZXID):
            await self._fetch_elsewhere(reply.lost_zxid)
        elif reply.zxid < request.zxid:
            await self._catch_up(request.zxid)

    def _take(self, request: ChangesRequest, reply: ChangesReply) -> None:
        asked = (request.zxid, request.number)
        end = (reply.zxid, reply.number)
        if asked != self._place or end < asked:  # the consumer was cancelled, and has asked again
            return
        zxid = request.zxid
        for told in reply.changes:
            if told.zxid != zxid:
                self._end_write(zxid)
                zxid = told.zxid
            if is_mark(told.path) and told.path != self._top:
                continue
            data, stat = read_znode(told.body) if told.body else (None, None)
            path = self._calls.user_path(told.path)
            self._partial.append(Changed(EventType(told.event), path, data, stat))
        if (zxid, ALL_OF_ZXID) <= end:
            self._end_write(zxid)
        self._place = end
        self.has_watch = self._is_waiting = reply.is_bell_set
        if reply.is_bell_set:
            self.behind_since = None

    def _end_write(self, zxid: int) -> None:
        if self._partial:
            self.fetched.append(ChangeSet(zxid, tuple(self._partial)))
            self._partial = []

    async def _catch_up(self, zxid: int) -> None:
        """Wait for a replica that lags behind the place; raise ValueError if none can reach it."""
        loop = self._calls.loop
        await loop.call(OpCode.SYNC, SyncRequest("/"))
        if loop.state is State.READ_ONLY:
            await trio.sleep(PAUSE_SECONDS)
        elif loop.zxid < zxid:
            raise ValueError(
                f"since={zxid:#x} is in the future: the ensemble has only reached zxid"
                f" {loop.zxid:#x}. The zxid may be from another ensemble, or from before a"
                " restore. Read the present state, and go on from its zxid"
            )

    async def _fetch_elsewhere(self, lost_zxid: int) -> None:
        """Fetch from the other replicas, until the client's own can go on (rule 3)."""
        loop = self._calls.loop
        goal = (lost_zxid, ALL_OF_ZXID)
        before = self._place
        for address in loop.servers:
            with suppress(*VISIT_FAILURES):
                async with visit(loop, address) as server:
                    is_useful = await server.can(ABILITY)
                    while is_useful and self._place is not None and self._place < goal:
                        place = self._place
                        request = self._request(watch=False)
                        self._take(request, await server.ask(OpCode.CHANGES, request))
                        is_useful = self._place != place
            if self._place != before:
                return
        path = self._calls.user_path(self._top)
        since = self.zxid or 0
        if await is_unchanged(self._calls, self._top, since, recursive=self._is_deep):
            self._place = max(self._place or goal, goal)
            return
        text = (
            f"the changes of {path} after zxid {since:#x} are no longer kept, only those after"
            f" {lost_zxid:#x}. Read the present state, and go on from its zxid"
        )
        raise StartTooOld(text, since, lost_zxid)


class ChangeStream(Iteration[ChangeSet]):
    """The changes of a znode or a subtree, write by write. `zk.changes` returns it.

    async with zk.changes("/app") as stream:
        written = await anext(stream)
        print(written.changes, stream.zxid)
    """

    def __init__(self, calls: Calls, path: str, since: int | None, *, recursive: bool) -> None:
        self._reader = ChangeReader(calls, path, since, recursive=recursive)
        super().__init__(calls, path, partial(calls.watches.leave, self._reader))

    @property
    def zxid(self) -> int | None:
        """The zxid up to which all changes were yielded; None until a start of "now" is known.

            stream = zk.changes("/app", since=0)
            print("after a restart, go on from", stream.zxid)

        It also rises while the path is quiet. So it is the best value to resume from.
        """
        taken = self._reader.zxid
        with suppress(IndexError):  # not a test for emptiness, because another thread may ask
            return self._returned[-1].zxid - 1
        return taken

    def _behind_since(self) -> float | None:
        return self._reader.behind_since

    async def _next(self) -> ChangeSet:
        while not self._reader.fetched:
            await self._reader.work()
        return self._reader.fetched.popleft()
