"""Finds out by reading whether a write was applied after its reply was lost.

The client first syncs, so the new server has applied or refused all requests of the old connection.
Then it compares two zxids: the last one seen before the write, and that of the znode's last change.
If the znode has not changed since, the write did not run and may be sent again. If the znode was
created before the write, it has not been deleted in between, so its versions can be compared.

A znode does not record who changed it. Another client may have written the same bytes with the same
expected version, and taking its success for ours would count two increments as one. A caller that
does not care passes `idempotent`: then the write counts as applied if the znode is as wanted.

An ephemeral znode records its session, but two tasks of that session may both have tried to create
it. So from a lost create on, `Session.doubts` counts the lost and the successful creates of that
path. The lost create counts as applied only if it is the only one. A create that succeeded before
the loss needs no counting: the znode's older czxid shows it.
"""

from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

from coord.base.frozen import frozen
from coord.base.wire.errors import BadVersion, NodeExists, SessionExpired, ZooKeeperError
from coord.client._base.errors import ClientClosed, OutcomeUnknown, ReplyLost
from coord.client._base.session import Session
from coord.client._base.znodes import Stat, parent_of
from coord.client._requests.calls import Calls


class _Undecided(Exception):  # noqa: N818  (it says what happened)
    """The reads do not tell whether the write ran."""


@contextmanager
def unless_away(operation: str, path: str, lost: ReplyLost) -> Iterator[None]:
    """Raise OutcomeUnknown if the reads in this block fail, or do not decide the write.

    A refused read, as from a read-only server, says nothing about the write. Errors that do decide
    the write pass through.
    """
    try:
        yield
    except NodeExists, BadVersion, SessionExpired, OutcomeUnknown:
        raise
    except _Undecided, ClientClosed, ZooKeeperError:
        raise OutcomeUnknown(operation, path) from lost


@frozen
class LostWrite:
    """A write whose reply was lost. `create`, `set` and the others each decide one kind of write.

    Such a method returns the write's result, raises the write's error, or raises OutcomeUnknown. It
    returns None or False if the write should be sent again.
    """

    _calls: Calls
    _path: str
    _lost: ReplyLost
    _idempotent: bool = False
    _owner: Session | None = None
    """The session of an ephemeral znode."""

    @asynccontextmanager
    async def _reads(self, operation: str) -> AsyncIterator[Calls]:
        calls = self._calls.plain
        with unless_away(operation, calls.user_path(self._path), self._lost):
            await calls.sync(self._owner)
            yield calls

    def _is_old(self, zxid: int) -> bool:
        return zxid <= self._lost.zxid

    async def create(self, data: bytes, *, sequence: bool, marked: bool) -> tuple[str, Stat] | None:
        """Decide a create. `marked`: the znode's name begins with a marker unique to this call."""
        async with self._reads("create") as calls:
            if marked:
                return await self._find_marked(calls)
            if not sequence:
                with _doubting(self._owner, self._path):
                    return await self._find_named(calls, data)
            if not await self._has_old_parent(calls):  # its number is unknown: look at the parent
                raise _Undecided
            return None

    async def _has_old_parent(self, calls: Calls) -> bool:
        parent = await calls.exists(parent_of(self._path), session=self._owner)
        return parent is not None and self._is_old(parent.pzxid)

    async def _find_named(self, calls: Calls, data: bytes) -> tuple[str, Stat] | None:
        path, owner = self._path, self._owner
        if (znode := await calls.find(path, session=owner)) is None:
            if await self._has_old_parent(calls) or self._idempotent:
                return None
            raise _Undecided
        found, stat = znode
        if not self._is_old(stat.czxid):
            is_as_wanted = found == data and (owner is None or stat.ephemeral_owner == owner.id)
            is_only_ours = owner is not None and owner.doubts[path] <= 1
            if is_as_wanted and (self._idempotent or is_only_ours):
                return path, stat
            if not self._idempotent:
                raise _Undecided
        raise NodeExists(calls.user_path(path)) from self._lost

    async def _find_marked(self, calls: Calls) -> tuple[str, Stat] | None:
        """Find the znode by its marker. If it is missing, it may have been created and deleted."""
        parent, _, name = self._path.rpartition("/")
        names, about = await calls.children(parent or "/", session=self._owner)
        for path in (f"{parent}/{each}" for each in names if each.startswith(name)):
            if (stat := await calls.exists(path, session=self._owner)) is not None:
                return path, stat
        if self._idempotent or self._is_old(about.pzxid):
            return None
        raise _Undecided

    async def put(self, data: bytes) -> Stat | None:
        """Return the Stat if the lost put was applied, or None if it may be sent again."""
        async with self._reads("put") as calls:
            if (znode := await calls.find(self._path)) is None:
                if self._idempotent or await self._was_never_there(calls):
                    return None
                raise _Undecided
            if self._is_old(znode.stat.mzxid):
                return None
            if znode.data == data:
                return znode.stat
            if self._idempotent:
                return None
            raise _Undecided

    async def _was_never_there(self, calls: Calls) -> bool:
        """Whether the nearest existing ancestor proves that a missing znode was never created."""
        path = self._path
        while (parent := await calls.exists(path := parent_of(path))) is None:
            if path == "/":  # even the root is missing: the server lacks the chroot
                return False
        return self._is_old(parent.pzxid)

    async def set(self, data: bytes, version: int) -> Stat | None:
        """Decide a set."""
        async with self._reads("set") as calls:
            if (znode := await calls.find(self._path)) is None:
                if self._idempotent:
                    return None
                raise _Undecided
            found, stat = znode
            if self._is_old(stat.mzxid):
                return None
            is_as_wanted = found == data and (version == -1 or _ahead(stat.version, version) == 1)
            if is_as_wanted and (self._idempotent or version == -1):
                return stat
            if version == -1 and self._idempotent:
                return None
            if version != -1 and self._is_old(stat.czxid):
                # The znode has been there all the time, so its versions tell what happened to it.
                if _ahead(stat.version, version) <= 0:
                    return None
                if _ahead(stat.version, version) == 1 and found != data:
                    raise BadVersion(calls.user_path(self._path)) from self._lost
            raise _Undecided

    async def set_acls(self, version: int) -> None:
        """Decide an ACL change. An ACL has no zxid, and its version restarts in a new znode."""
        async with self._reads("set_acls") as calls:
            stat = await calls.exists(self._path)
            if version == -1 or stat is None:
                raise _Undecided
            if not self._is_old(stat.czxid) or _ahead(stat.aversion, version) > 0:
                raise _Undecided

    async def delete(self, version: int) -> bool:
        """Decide a delete; return whether it is done."""
        async with self._reads("delete") as calls:
            if (stat := await calls.exists(self._path)) is None:
                if self._idempotent:
                    return True
            elif self._is_old(stat.czxid) or (self._idempotent and version == -1):
                return False
            raise _Undecided


@contextmanager
def _doubting(owner: Session | None, path: str) -> Iterator[None]:
    """Take a lost create out of `Session.doubts` if the block finds its outcome."""
    is_known = False
    try:
        yield
        is_known = True
    except NodeExists:
        is_known = True
        raise
    finally:
        if owner is not None and is_known:
            owner.doubts -= Counter([path])


def _ahead(present: int, expected: int) -> int:
    """Return by how much a version is ahead of the expected one. Versions wrap at 32 bits."""
    return (present - expected + 2**31) % 2**32 - 2**31
