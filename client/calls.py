"""Single requests on full server paths, as everything above needs them.

Reads whose reply was lost are repeated here: that is always right. For writes it is not, so
`ReplyLost` goes on to whoever knows what the write means.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any, TypeVar

import trio

from coord.client.arguments import refuse_no_number, refuse_odd_flags
from coord.client.connection import Decode, Pending
from coord.client.errors import ClientClosed, ReplyLost
from coord.client.session import Session
from coord.client.session_loop import SessionLoop
from coord.client.waiting import note_wait, reply_to, waiting_for
from coord.client.watch_registry import EventListener, WatchRegistry
from coord.client.znodes import Stat, Znode
from coord.frozen import frozen
from coord.wire.errors import (
    NoAuth,
    NodeExists,
    NoNode,
    NotReadOnly,
    ThrottledOp,
    Unimplemented,
)
from coord.wire.numbers import CreateFlag, OpCode, Permission, WatcherType
from coord.wire.records import Acl, Id
from coord.wire.requests import (
    CreateRequest,
    CreateTtlRequest,
    DeleteRequest,
    ExistsRequest,
    GetChildren2Request,
    GetDataRequest,
    SetDataRequest,
    SyncRequest,
)

Result = TypeVar("Result")

PAUSE_SECONDS = 0.5
"""How long to wait with the next attempt at a server that can do nothing now, and says so."""

OPEN_ACL = (Acl(Permission.ALL, Id("world", "anyone")),)
"""Everybody may do everything: what a znode gets that is created without an ACL.

    await zk.create("/jobs/8", b"resize 8", acl=OPEN_ACL)
"""


def acls_of(acl: Sequence[Acl] | None) -> tuple[Acl, ...]:
    """Return an ACL as requests have it; None: everybody may do everything."""
    if isinstance(acl, Acl):
        raise ValueError("acl must be a list of client.Acl, as client.OPEN_ACL")  # noqa: TRY004
    return OPEN_ACL if acl is None else tuple(acl)


@frozen
class Calls:
    """The requests of one client, below its chroot and its retries."""

    loop: SessionLoop
    """Owns the connection."""
    watches: WatchRegistry
    """Is told of what is watched."""

    waits: bool = True
    """Whether requests wait for a connection; else they raise Away when there is none."""

    def user_path(self, full: str) -> str:
        """Return a path at the servers as the user of this client calls it: for errors."""
        return self.loop.user_path(full)

    @property
    def plain(self) -> "Calls":
        """The same requests free of what a hold demands: see `PinnedCalls`."""
        return self

    def listen(self, listener: EventListener) -> None:
        """Register somebody who wants each event, once those who have left are forgotten."""
        with suppress(ClientClosed, RuntimeError):  # who may not use the client hears so later
            self.loop.check_use()
            self.loop.tidy()
        self.watches.listen(listener)

    async def read(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,
        decode: Decode | None = None,
    ) -> Any:
        """Send a request that changes nothing, until it is answered; return what it says.

        `decode` makes that of the reply; None: it is the record which answers the request.
        """
        while True:
            try:
                return await self.loop.call(
                    opcode, request, session, decode=decode, waits=self.waits
                )
            except ReplyLost:
                continue
            except trio.Cancelled as cancelled:
                self._note_request(cancelled, opcode, request)
                raise

    async def write(
        self,
        opcode: OpCode,
        request: object,
        session: Session | None = None,
        decode: Decode | None = None,
    ) -> Any:
        """Send a request once. Raise ReplyLost when nobody knows what became of it."""
        try:
            return await self.loop.call(opcode, request, session, decode=decode, waits=self.waits)
        except trio.Cancelled as cancelled:
            self._note_request(cancelled, opcode, request)
            raise

    def _note_request(self, cancelled: trio.Cancelled, opcode: OpCode, request: object) -> None:
        path = self.user_path(getattr(request, "path", None) or "")
        note_wait(cancelled, reply_to(opcode, path), self.loop)

    def waiting_for(self, what: str, path: str) -> AbstractContextManager[None]:
        """Note in a cancellation of a block what it waited for, as "the lock" and its full path."""
        return waiting_for(f"{what} {self.user_path(path)}", self.loop)

    async def exchange_all(self, requests: Sequence[Pending]) -> None:
        """Send requests in their order, and wait until each has an outcome."""
        with waiting_for(f"a server to answer {len(requests)} requests", self.loop):
            await self.loop.exchange_all(requests, waits=self.waits)

    async def sync(self, session: Session | None = None) -> None:
        """Wait until the server has all that was written before."""
        await self.read(OpCode.SYNC, SyncRequest("/"), session)

    async def exists(
        self, path: str, *, watch: bool = False, session: Session | None = None
    ) -> Stat | None:
        """Return the Stat of a znode, None when there is none. A watch is set either way."""
        watch = watch and self.watches.arms(path, WatcherType.DATA)
        try:
            stat: Stat = await self.read(
                OpCode.EXISTS, ExistsRequest(path, watch), session, Stat.read
            )
        except NoNode:
            return None
        return stat

    async def get(self, path: str, *, watch: bool = False, session: Session | None = None) -> Znode:
        """Return a znode. A watch is set only if there is one."""
        watch = watch and self.watches.arms(path, WatcherType.DATA)
        request = GetDataRequest(path, watch)
        znode: Znode = await self.read(OpCode.GET_DATA, request, session, Znode.read)
        return znode

    async def children(
        self, path: str, *, watch: bool = False, session: Session | None = None
    ) -> tuple[list[str], Stat]:
        """Return the names of children, in any order, and the Stat of the parent."""
        watch = watch and self.watches.arms(path, WatcherType.CHILDREN)
        reply = await self.read(OpCode.GET_CHILDREN2, GetChildren2Request(path, watch), session)
        return list(reply.children), Stat.of(reply.stat)

    async def create(
        self,
        path: str,
        data: bytes,
        flag: CreateFlag = CreateFlag.PERSISTENT,
        *,
        acl: tuple[Acl, ...] = OPEN_ACL,
        ttl_ms: int | None = None,
        session: Session | None = None,
    ) -> tuple[str, Stat]:
        """Create a znode; return the path it got and its Stat."""
        if ttl_ms is not None:
            request = CreateTtlRequest(path, data, acl, flag, ttl_ms)
            reply = await self.write(OpCode.CREATE_TTL, request, session)
        else:
            opcode = OpCode.CREATE2 if flag != CreateFlag.CONTAINER else OpCode.CREATE_CONTAINER
            reply = await self.write(opcode, CreateRequest(path, data, acl, flag), session)
        return reply.path, Stat.of(reply.stat)

    async def set(
        self, path: str, data: bytes, version: int = -1, session: Session | None = None
    ) -> Stat:
        """Replace the data of a znode; return its Stat."""
        request = SetDataRequest(path, data, version)
        stat: Stat = await self.write(OpCode.SET_DATA, request, session, Stat.read)
        return stat

    async def ensure(
        self, path: str, acl: tuple[Acl, ...] = OPEN_ACL, *, container: bool = False
    ) -> None:
        """Create a znode and its ancestors where they are missing."""
        ends = [len(path)] if path != "/" else []  # of what is missing, the topmost last
        while ends:
            try:
                await self._ensure_one(
                    path[: ends[-1]], acl, container=container and len(ends) == 1
                )
            except NoNode:
                if parent := path.rindex("/", 0, ends[-1]):
                    ends.append(parent)
            else:
                ends.pop()

    async def _ensure_one(self, path: str, acl: tuple[Acl, ...], *, container: bool) -> None:
        """Create a znode if it is missing. Raise NoNode if its parent is."""
        while True:
            try:
                flag = CreateFlag.CONTAINER if container else CreateFlag.PERSISTENT
                await self.create(path, b"", flag, acl=acl)
            except ReplyLost:
                continue
            except NodeExists:
                return
            except NoAuth:
                # Servers look at the ACL of the parent before they look for the znode.
                if await self.exists(path) is None:
                    raise
                return
            except Unimplemented:
                if not container:
                    raise
                container = False
            else:
                return

    async def delete(self, path: str, version: int = -1, session: Session | None = None) -> None:
        """Delete a znode."""
        await self.write(OpCode.DELETE, DeleteRequest(path, version), session)


async def once_permitted(work: Callable[[], Awaitable[Result]]) -> Result:
    """Return what comes out of some requests, which are made again where a server refuses for now.

    So does one that is too busy, or has lost its ensemble and answers reads alone.
    """
    while True:
        try:
            return await work()
        except (ThrottledOp, NotReadOnly):
            await trio.sleep(PAUSE_SECONDS)


def ms_of_ttl(ttl: float) -> int:
    """Return a time to live as requests have it; raise ValueError for what is no number."""
    refuse_no_number("ttl", ttl)
    return round(ttl * 1000)


def create_flag(*, ephemeral: bool, sequence: bool, container: bool, ttl: bool) -> CreateFlag:
    """Return the mode of a new znode. Raise ValueError for one that there is not."""
    refuse_odd_flags(ephemeral=ephemeral, sequence=sequence, container=container)
    ephemeral, sequence, container = bool(ephemeral), bool(sequence), bool(container)
    if ephemeral + container + ttl > 1:
        raise ValueError("a znode is ephemeral, or a container, or has a ttl")
    if container and sequence:
        raise ValueError("a container gets no number")
    if container:
        return CreateFlag.CONTAINER
    if ttl and sequence:
        return CreateFlag.PERSISTENT_SEQUENTIAL_WITH_TTL
    if ttl:
        return CreateFlag.PERSISTENT_WITH_TTL
    return CreateFlag(ephemeral + 2 * sequence)
