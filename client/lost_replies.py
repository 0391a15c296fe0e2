"""Finds out by reading whether a write was done after its reply was lost.

The client first syncs, so the new server has applied or refused all requests of the old connection.
Then it compares two zxids: the last one seen before the write, and that of the znode's last change.
If the znode has not changed since, the write did not run and may be sent again. If the znode was
created earlier, it has existed all the time.

A znode does not record who changed it. Another client may have written the same bytes with the same
expected version, and taking its success for ours would count two increments as one. A caller that
does not care passes `idempotent`: then the wanted state is enough.

An ephemeral znode records its session, but not the task. `Session.doubts` counts the requests of a
session that may have created it, so two tasks are never both told that they did. A create that was
answered before the other's loss has an older zxid; later ones are counted.

Each function returns None if the write certainly did not run and is to be sent again.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from coord.client.calls import Calls
from coord.client.errors import ClientClosed, OutcomeUnknown, ReplyLost
from coord.client.session import Session
from coord.client.znodes import Stat, parent_of
from coord.wire.errors import (
    BadVersion,
    NoAuth,
    NodeExists,
    NoNode,
    SessionExpired,
    ZooKeeperError,
)


@contextmanager
def unless_away(operation: str, path: str, lost: ReplyLost) -> Iterator[None]:
    """Raise OutcomeUnknown if the reads in this block fail.

    A refused read, as from a read-only server, says nothing about the write. Errors that do decide
    the write pass through.
    """
    try:
        yield
    except (NodeExists, BadVersion, SessionExpired, OutcomeUnknown):
        raise
    except (ClientClosed, ZooKeeperError):
        raise OutcomeUnknown(operation, path) from lost


async def created(
    calls: Calls,
    path: str,
    data: bytes,
    lost: ReplyLost,
    *,
    owner: Session | None,
    idempotent: bool,
) -> tuple[str, Stat] | None:
    """Decide a create with a fixed name; `owner` is the session of an ephemeral znode."""
    calls = calls.plain
    unknown = partial(OutcomeUnknown, "create", calls.user_path(path))
    await calls.sync(owner)
    with _doubting(owner, path):
        try:
            found, stat = await calls.get(path, session=owner)
        except NoAuth:
            raise unknown() from lost
        except NoNode:
            parent = await calls.exists(parent_of(path), session=owner)
            if idempotent or (parent is not None and parent.pzxid <= lost.zxid):
                return None
            raise unknown() from lost
        if stat.czxid <= lost.zxid:
            raise NodeExists(calls.user_path(path)) from lost
        if owner is not None and stat.ephemeral_owner == owner.id and found == data:
            if idempotent or owner.doubts[path] <= 1:
                return path, stat
            raise unknown() from lost  # it may be that of another task
        if not idempotent:
            raise unknown() from lost
        if owner is None and found == data:
            return path, stat
        raise NodeExists(calls.user_path(path)) from lost


@contextmanager
def _doubting(owner: Session | None, path: str) -> Iterator[None]:
    """Remove one doubt about an ephemeral znode if the block decides the create."""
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


async def created_sequential(
    calls: Calls,
    path: str,
    _data: bytes,
    lost: ReplyLost,
    *,
    owner: Session | None,
    idempotent: bool,  # noqa: ARG001  (no other's znode has an equal effect)
) -> tuple[str, Stat] | None:
    """Decide a sequential create. Its name is unknown, so only the parent can tell."""
    calls = calls.plain
    await calls.sync(owner)
    parent = await calls.exists(parent_of(path), session=owner)
    if parent is None or parent.pzxid > lost.zxid:
        raise OutcomeUnknown("create", calls.user_path(path)) from lost
    return None


async def created_marked(
    calls: Calls,
    path: str,
    _data: bytes,
    lost: ReplyLost,
    *,
    owner: Session | None,
    idempotent: bool,
) -> tuple[str, Stat] | None:
    """Decide a create whose name has a unique marker.

    A missing znode may have been deleted already, as by a queue's worker. Only an unchanged parent
    proves that the create did not run.
    """
    calls = calls.plain
    unknown = partial(OutcomeUnknown, "create", calls.user_path(path))
    parent, _, name = path.rpartition("/")
    await calls.sync(owner)
    try:
        names, about = await calls.children(parent or "/", session=owner)
    except NoNode:
        raise unknown() from lost
    for each in names:
        if each.startswith(name):
            stat = await calls.exists(f"{parent}/{each}", session=owner)
            if stat is not None:
                return f"{parent}/{each}", stat
    if idempotent or about.pzxid <= lost.zxid:
        return None
    raise unknown() from lost


async def put(
    calls: Calls, path: str, data: bytes, lost: ReplyLost, *, idempotent: bool
) -> Stat | None:
    """Decide a put, which is a create or a set."""
    calls = calls.plain
    await calls.sync()
    try:
        found, stat = await calls.get(path)
    except NoNode:
        if idempotent or await _was_never_there(calls, path, lost):
            return None
        raise OutcomeUnknown("put", calls.user_path(path)) from lost
    if stat.mzxid > lost.zxid and found == data:
        return stat
    if idempotent or stat.mzxid <= lost.zxid:
        return None
    raise OutcomeUnknown("put", calls.user_path(path)) from lost


async def _was_never_there(calls: Calls, path: str, lost: ReplyLost) -> bool:
    """Whether the nearest existing ancestor proves that a missing znode was never created."""
    while (parent := await calls.exists(path := parent_of(path))) is None:
        if path == "/":  # even the root is missing: the server lacks the chroot
            return False
    return parent.pzxid <= lost.zxid


async def replaced(
    calls: Calls, path: str, data: bytes, version: int, lost: ReplyLost, *, idempotent: bool
) -> Stat | None:
    """Decide a set."""
    calls = calls.plain
    unknown = partial(OutcomeUnknown, "set", calls.user_path(path))
    await calls.sync()
    try:
        found, stat = await calls.get(path)
    except NoAuth:
        raise unknown() from lost
    except NoNode:
        if idempotent:
            return None
        raise unknown() from lost
    if stat.mzxid <= lost.zxid:
        return None
    is_as_wanted = found == data and version in (-1, stat.version - 1)
    if is_as_wanted and (idempotent or version == -1):
        return stat
    if version == -1 and idempotent:
        return None
    if version != -1 and stat.czxid <= lost.zxid:
        # The znode has been there all the time, so its versions tell what happened to it.
        if stat.version <= version:
            return None
        if stat.version == version + 1 and found != data:
            raise BadVersion(calls.user_path(path)) from lost
    raise unknown() from lost


async def permitted(calls: Calls, path: str, version: int, lost: ReplyLost) -> None:
    """Decide an ACL change; raise OutcomeUnknown unless it certainly did not run.

    An ACL has no zxid, only a version, which tells only if the znode has existed all the time.
    """
    calls = calls.plain
    await calls.sync()
    stat = await calls.exists(path)
    is_unchanged = stat is not None and stat.czxid <= lost.zxid and stat.aversion <= version
    if version == -1 or not is_unchanged:
        raise OutcomeUnknown("set_acls", calls.user_path(path)) from lost


async def deleted(
    calls: Calls, path: str, version: int, lost: ReplyLost, *, idempotent: bool
) -> bool | None:
    """Decide a delete."""
    calls = calls.plain
    await calls.sync()
    stat = await calls.exists(path)
    if stat is None:
        if idempotent:
            return True
        raise OutcomeUnknown("delete", calls.user_path(path)) from lost
    if stat.czxid <= lost.zxid or (idempotent and version == -1):
        return None
    raise OutcomeUnknown("delete", calls.user_path(path)) from lost
