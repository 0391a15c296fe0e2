"""Does the I/O for a `Mirror`, a local copy of a subtree: sets the watch, and sends its reads.

The connection's reader task passes replies and events to the mirror in wire order. The reads are
sent by the consumer, the task that waits for the next state, so an idle consumer costs no reads.
The backlog of reads stays small, because the mirror reads a znode once, however often it changed.

A server sends no event for a znode that the client may not read. So while it waits, the consumer
also *checks* the root and a few other znodes in turn, and reads everything again if one differs.
It also reads everything again after a *late* event, which coord sends once an ACL is reopened: that
names only one of the hidden changes, and reading its znode would keep the check from the others.
A check also lists a folder that has more children than the mirror knows: they were unreadable when
they were created, and may be shared later.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from coord.base import jute
from coord.base.wire.connection import Reply
from coord.base.wire.errors import NoAuth, NoNode, ThrottledOp, Unimplemented
from coord.base.wire.numbers import AddWatchMode, OpCode, WatcherType
from coord.base.wire.requests import (
    AddWatchRequest,
    ExistsRequest,
    GetAllChildrenNumberReply,
    GetAllChildrenNumberRequest,
    GetChildren2Reply,
    GetChildren2Request,
    GetDataRequest,
)
from coord.client._base.errors import ReplyLost, server_error
from coord.client._base.znodes import read_stat, read_znode, stat_of
from coord.client._connection.pipeline import Pending, Pipeline
from coord.client._requests.calls import Calls
from coord.client._session.abilities import ASK_ABILITIES
from coord.client._session.listeners import Change, EventListener
from coord.client._watches.mirror import USUAL, Mirror, Need, Sight, ZnodeRead

READS_MIN = 24
"""The initial limit of reads in flight: a server can buffer that many of the largest replies."""

READS_MAX = 400
"""The highest limit of reads in flight. It leaves room for other tasks' requests."""

REPLIES_BYTES = 8 * 1024 * 1024
"""The limit of reply bytes in flight, estimated from the largest reply so far."""

RESERVED = "/zookeeper"
"""Left out of every mirror, because the servers change this subtree without sending events."""

CHECKED = 8
"""How many znodes below the root one check compares."""

STARVED_PASSES = 20
"""After so many passes without a state the log says why there is none."""

_log = logging.getLogger("coord.client.watches")

QUESTIONS: dict[Need, tuple[OpCode, Callable[[str, bool], object], WatcherType]] = {
    Need.STAT: (OpCode.EXISTS, ExistsRequest, WatcherType.DATA),
    Need.DATA: (OpCode.GET_DATA, GetDataRequest, WatcherType.DATA),
    Need.NAMES: (OpCode.GET_CHILDREN2, GetChildren2Request, WatcherType.CHILDREN),
    Need.COUNT: (
        OpCode.GET_ALL_CHILDREN_NUMBER,
        lambda path, _watch: GetAllChildrenNumberRequest(path),
        WatcherType.ANY,  # a placeholder: a count request never sets a watch
    ),
}
"""For each thing that the mirror may need: the request, and the kind of watch that it can set."""


async def add_watch(calls: Calls, listener: EventListener) -> None:
    """Ask once for a listener's persistent watch. Its `has_watch` tells whether that worked."""
    mode = AddWatchMode.PERSISTENT_RECURSIVE if listener.recursive else AddWatchMode.PERSISTENT
    # A watch on the children does not replace a recursive one (see `WatchRegistry.arms`). Each
    # reply to addWatch makes its waiter read again, so giving way to that read would never end.
    listings = (OpCode.GET_CHILDREN, OpCode.GET_CHILDREN2) if listener.recursive else ()
    will_watch = partial(calls.loop.will_watch, ignored=listings)
    with suppress(ReplyLost), calls.watches.asking(listener, will_watch) as then:
        await calls.loop.call(OpCode.ADD_WATCH, AddWatchRequest(listener.path, mode), then=then)


class Feed(EventListener):
    """Keeps one mirror up to date."""

    allows_piecemeal = True
    """Whether one-time watches will do if the server has no persistent ones."""

    def __init__(
        self,
        calls: Calls,
        path: str,
        sight: Sight = USUAL,
        *,
        recursive: bool = True,
        has_data: bool = True,
    ) -> None:
        super().__init__(path, recursive=recursive)
        self._prefix = "" if path == "/" else path
        hidden = RESERVED if path == "/" else None
        self.mirror = Mirror(is_deep=recursive, has_data=has_data, hidden=hidden, sight=sight)
        self.stale_since: float | None = trio.current_time()
        """Since when changes may be missing, by Trio's clock; None while it is up to date."""
        self.unreadable = self.mirror.unreadable
        self._pass_ended = self.stale_since
        self._check_at = self.stale_since + calls.watches.check_seconds()
        self._checked_zxid = 0
        self._unchecked: list[str] = []
        self._suspects_late_event = False
        self._is_at_zookeeper = False
        self._calls = calls
        self._failure: Exception | None = None
        self._wake = trio.Event()
        self._reads_max = READS_MIN
        self._largest = 1
        calls.listen(self)

    @property
    def zxid(self) -> int:
        """The zxid up to which all changes are in the published state."""
        # Another thread may ask. Each event up to `seen` has set `stale_since`, which stays set
        # until its change is published, so `seen` must be read first.
        seen = self._calls.loop.zxid
        if self.has_watch and self.stale_since is None and self.mirror.is_current:
            return max(self.mirror.zxid, seen)
        return self.mirror.zxid

    async def advance(self, seen: int) -> None:
        """Return once a state other than number `seen` is published."""
        while self.mirror.published == seen:
            await self.work()

    async def work(self) -> None:
        """Set the watch, send reads, or wait until there is something to do."""
        if self._failure is not None:
            failure, self._failure = self._failure, None
            if self.has_watch:
                self._begin()  # start over, so that the next call retries
            raise failure
        if not self.has_watch:
            await self._set_watch()
        elif self._suspects_late_event:
            await self._ask_if_late()
        elif self.mirror.has_reads and self.mirror.flying < self._reads_max:
            await self._send()
        elif trio.current_time() >= self._check_at:
            await self._check()
        else:
            self._wake = trio.Event()
            with trio.move_on_at(self._check_at):
                await self._wake.wait()

    def leave(self) -> None:
        """Give up the watch."""
        self._calls.watches.leave(self)

    # Calls from the watch registry.

    def on_added(self, reply: Reply) -> None:
        """Take the server's reply to the request for the watch."""
        if reply.error == Unimplemented.code and self.allows_piecemeal:
            self._calls.watches.is_piecemeal = True
            self._use_one_time_watches()
        super().on_added(reply)
        if not reply.error:
            self._begin()

    def _fall_behind(self) -> None:
        if self.stale_since is None:
            self.stale_since = trio.current_time()

    def _begin(self) -> None:
        self._fall_behind()
        self._checked_zxid = self._calls.loop.zxid
        self._suspects_late_event = False
        self.mirror.begin()

    def _use_one_time_watches(self) -> None:
        self.is_piecemeal = self.mirror.is_piecemeal = self.has_watch = True
        self._begin()

    def push(self, change: Change) -> None:
        """Pass an event to the mirror."""
        self._fall_behind()
        if change.zxid < 0 and not (self._is_at_zookeeper or self.is_piecemeal):
            self._suspects_late_event = True
        self.mirror.change(change.kind, change.path[len(self._prefix) :] or "/", change.zxid)
        if self.mirror.is_current:  # the znode is hidden
            self.stale_since = None
        self._wake.set()

    def drop(self, since: float) -> None:
        """Keep the published state unchanged until the watch is set again."""
        if self.stale_since is None:
            self.stale_since = since
        self._reads_max = READS_MIN
        self._is_at_zookeeper = False
        self.mirror.rest()
        self._wake.set()

    # Requests.

    async def _set_watch(self) -> None:
        if self._calls.watches.is_piecemeal and self.allows_piecemeal:
            await self._calls.loop.room()
            self._use_one_time_watches()
            return
        try:
            await add_watch(self._calls, self)
        except Unimplemented:
            if not self.allows_piecemeal:
                raise
            # ZooKeeper before 3.6 lacks persistent watches. Record it even if `on_added` never ran.
            self._calls.watches.is_piecemeal = True

    async def _send(self) -> None:
        self._post_reads(await self._calls.loop.room())

    def _post_reads(self, connection: Pipeline) -> None:
        while self.has_watch and connection.room > 0 and self.mirror.flying < self._reads_max:
            read = self.mirror.next_read()
            if read is None:
                return
            opcode, request, kind = QUESTIONS[read.need]
            path = self._full(read.path)
            watch = self.is_piecemeal and self._calls.watches.arms(path, kind)
            then = partial(self._receive, self.mirror.era, read)
            connection.post(Pending(opcode, request(path, watch), then))

    def _full(self, below: str) -> str:
        return self._prefix + below if below != "/" else self.path

    async def _ask_if_late(self) -> None:
        """A late event has no zxid, but neither has any event of ZooKeeper before 3.9."""
        connection = await self._calls.loop.room()
        self._suspects_late_event = False
        connection.post(Pending(OpCode.GET_DATA, ASK_ABILITIES, self._on_abilities))

    def _on_abilities(self, reply: Reply) -> None:
        if reply.error == NoNode.code:
            self._is_at_zookeeper = True
        elif self.has_watch:
            self._begin()
            self._wake.set()

    async def _check(self) -> None:
        loop = self._calls.loop
        connection = await loop.room()
        self._check_at = trio.current_time() + self._calls.watches.check_seconds()
        if not self._unchecked and loop.zxid != self._checked_zxid:
            self._checked_zxid = loop.zxid
            self._unchecked = [*self.mirror.nodes.znodes, *sorted(self.unreadable)] or ["/"]
        paths, self._unchecked[-CHECKED:] = self._unchecked[-CHECKED:], []
        for path in dict.fromkeys(["/", *paths] if paths else ()):
            # Older ZooKeepers answer `exists` without a look at the ACL.
            opcode, request, _ = QUESTIONS[Need.DATA if path in self.unreadable else Need.STAT]
            then = partial(self._compare, self.mirror.era, path, opcode)
            if connection.room > 0:
                connection.post(Pending(opcode, request(self._full(path), False), then))  # noqa: FBT003

    def _compare(self, era: int, path: str, opcode: OpCode, reply: Reply) -> None:
        if era != self.mirror.era or reply.error not in (0, NoNode.code, NoAuth.code):
            return
        if opcode == OpCode.GET_DATA:
            differs = reply.error != NoAuth.code and path in self.unreadable
        else:
            stat = None if reply.error else read_stat(reply.body)
            differs = self.mirror.contradicts(path, stat) or reply.error == NoAuth.code
            if stat is not None and not differs and self.mirror.lacks_children(path, stat):
                self.mirror.explore(path)
                self._wake.set()
        if differs:
            self._begin()
            self._wake.set()

    def _receive(self, era: int, read: ZnodeRead, reply: Reply) -> None:
        if era != self.mirror.era:
            return
        self._largest = max(self._largest, len(reply.body))
        self._reads_max = min(
            READS_MAX, self._reads_max + 1, max(READS_MIN, REPLIES_BYTES // self._largest)
        )
        passes = self.mirror.passes
        if reply.error == 0:
            self._find(read, reply)
        elif reply.error == NoNode.code or (reply.error == NoAuth.code and read.path != "/"):
            if reply.error == NoAuth.code:
                self.unreadable.add(read.path)
            self.mirror.missing(read, reply.zxid)
        elif reply.error == ThrottledOp.code:
            self.mirror.refused(read, reply.zxid)
        elif reply.error == NoAuth.code:
            self._failure = self._calls.user_path.refusal(self.path)
        else:
            self._failure = server_error(reply.error, self._calls.user_path(self.path))
        if self.mirror.passes != passes:
            self._end_pass()
        if self.mirror.flying <= self._reads_max // 2:
            self._wake.set()

    def _end_pass(self) -> None:
        if self.mirror.is_current:
            self.stale_since = None
        elif not self.mirror.starved:
            self.stale_since = self._pass_ended  # the moment of the cut that was published
        elif self.mirror.starved == STARVED_PASSES:
            _log.warning(
                "%s changes faster than this client can read a consistent state of it, so its"
                " watch lags: watch a subtree that changes less often",
                self._calls.user_path(self.path),
            )
        self._pass_ended = trio.current_time()

    def _find(self, read: ZnodeRead, reply: Reply) -> None:
        if read.need == Need.COUNT:
            total = jute.decode(GetAllChildrenNumberReply, reply.body)[0].total
            self.mirror.counted(read, reply.zxid, total)
            return
        data = None
        names = None
        if read.need == Need.DATA:
            data, stat = read_znode(reply.body)
        elif read.need == Need.STAT:
            stat = read_stat(reply.body)
        else:
            listed = jute.decode(GetChildren2Reply, reply.body)[0]
            names = listed.children
            stat = stat_of(listed.stat)
        self.mirror.found(read, reply.zxid, stat, data, names)
