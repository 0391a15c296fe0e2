"""Finds a recipe of another kind on the same path, such as a lease where a lock is wanted.

Locks and elections share one queue, and so exclude each other. Leases and semaphores keep their
holders elsewhere. Each recipe therefore lists its path after it has created its own znode, and
raises ValueError if another kind has a holder there. Of two that come together, at least one sees
the other. A lease begins under the lock at its path, so it waits for a lock's holder instead.
"""

import re
from collections.abc import Collection

from coord.base.wire.locks.leases import alive_beside
from coord.base.wire.locks.names import BARE_KAZOO, LOCK_SIGN, TERM
from coord.base.wire.reservations import SIGN
from coord.client._base.session import Session
from coord.client._locks.queue import kazoo_lease
from coord.client._locks.queue.layouts import LayoutName
from coord.client._locks.queue.own_znodes import OwnZnode
from coord.client._requests.calls import Calls

_PERMITS: dict[LayoutName, tuple[str, str]] = {
    "coord": ("permits", rf"(?!{LOCK_SIGN}|{SIGN})[0-9a-f]{{32}}-[0-9a-f]{{16}}-\d{{10,}}"),
    "curator": ("leases", r"_c_[0-9a-f-]{36}-lease-\d{10,}"),
}
"""The child under which a library keeps its permits, and their names. A lock may be there too."""


def refusal(calls: Calls, path: str, rival: str, wanted: str) -> ValueError:
    """Return the error for a recipe whose path is in use by another kind."""
    return ValueError(
        f"{calls.user_path(path)} is in use as {rival}, so it cannot also be {wanted}: the two"
        " would not exclude each other. Give each its own path"
    )


async def refuse(calls: Calls, own: OwnZnode, names: Collection[str], wanted: str) -> None:
    """Raise ValueError if the children `names` show that a semaphore or a lease uses the path."""
    if await semaphore_at(calls, own.parent, names, own.session):
        raise refusal(calls, own.parent, "a semaphore", wanted)
    if wanted != "a lease" and await has_lease(calls, own.parent, names, own):
        raise refusal(calls, own.parent, "a lease", wanted)


async def semaphore_at(
    calls: Calls, path: str, names: Collection[str], session: Session | None, but: str = ""
) -> LayoutName | None:
    """Return the library whose semaphore has a holder among the children of `path`, if any."""
    for library, (child, pattern) in _PERMITS.items():
        if library != but and child in names:
            permits = await calls.names(f"{path}/{child}", session)
            if any(map(re.compile(pattern).fullmatch, permits)):
                return library
    if but == "kazoo" or not any(map(BARE_KAZOO.fullmatch, names)):
        return None
    # An application may use such names too, but only kazoo creates this door.
    return "kazoo" if await calls.exists(f"{path}-__lock__", session=session) else None


async def has_lease(calls: Calls, path: str, names: Collection[str], own: OwnZnode) -> bool:
    """Whether the lease at `path` was running when `own` was created: see rule 1 of `lease`."""
    terms = [name for name in names if TERM.fullmatch(name)]
    if not terms and kazoo_lease.NAME not in names:
        return False
    if any(alive_beside(name) in names for name in terms):
        return True
    stat = await calls.exists(own.path, session=own.session)
    now = 0.0 if stat is None else stat.ctime_ms / 1000
    for name in terms:
        term = await calls.find(f"{path}/{name}", session=own.session)
        if term is not None and term.stat.mtime_ms / 1000 + kazoo_lease.lasts(term, 0.0) > now:
            return True
    theirs = await calls.find(kazoo_lease.path_below(path), session=own.session)
    return theirs is not None and kazoo_lease.seconds_left(theirs, now) > 0
