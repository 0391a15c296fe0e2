"""The znode `LEASE/lease_holder`, from which kazoo's NonBlockingLease learns who has a lease.

Its data is JSON: the holder, and the end of the lease in UTC. coord's own clients go by another
znode, the *term* (see `lease`), and write this one so that kazoo respects their lease.

1. We create, renew and delete it in the same multi as the term that it stands for.
2. kazoo replaces an expired one in two writes, while it holds its lock at the lease's path. We
   therefore take that lock too, and read the znode again.
3. kazoo writes its znode once, so it has version 0. We write ours twice when we create it, so its
   version is at least 1. Our renewals demand that version, so they never overwrite kazoo's znode.

Limits: kazoo uses its own clock. If that is ahead by more than two thirds of the duration, kazoo
takes a lease that is still held. The holder finds out at its next renewal.
"""

import datetime

from coord.base.lazy import json
from coord.base.wire.locks.leases import (
    KAZOO_DATE,
    OUR_HOLDER,
    SKEW_SECONDS,
    parse_kazoo_lease,
    parse_term,
)
from coord.base.wire.locks.names import KAZOO_LEASE
from coord.base.wire.multi import MultiOperation
from coord.client._base.znodes import Znode
from coord.client._requests.calls import Calls
from coord.client._znodes import multi

NAME = KAZOO_LEASE

_VERSION = 1
"""The version of kazoo's format."""


def path_below(lease: str) -> str:
    """Return the path of the znode."""
    return f"{lease}/{NAME}"


def lasts(term: Znode, default: float) -> float:
    """Return for how long after its last renewal others must respect a term.

    default: the duration to assume if the znode has foreign data.
    """
    seconds = parse_term(term.data).seconds
    return (default if seconds is None else seconds) + SKEW_SECONDS


def record(marker: str, end: float) -> bytes:
    """Return the data that show our term to kazoo. end: in seconds since 1970."""
    until = datetime.datetime.fromtimestamp(end + 1, datetime.UTC).strftime(KAZOO_DATE)  # rounds up
    return json.dumps({"version": _VERSION, "holder": OUR_HOLDER + marker, "end": until}).encode()


def seconds_left(znode: Znode, now: float) -> float:
    """Return how long kazoo still has the lease; 0 if the znode is ours: then the term decides."""
    theirs = parse_kazoo_lease(znode.data)
    return 0.0 if theirs is None else max(0.0, theirs.end_ms / 1000 - now)


def creation(calls: Calls, lease: str, data: bytes) -> list[MultiOperation]:
    """Return the writes that create our znode (rule 3)."""
    path = path_below(lease)
    return [multi.create(calls, path), multi.set_data(path, data)]


async def version(calls: Calls, lease: str, marker: str) -> int | None:
    """Return the znode's version; None unless it stands for the term with this marker."""
    znode = await calls.find(path_below(lease))
    return None if znode is None or marker.encode() not in znode.data else znode.stat.version
