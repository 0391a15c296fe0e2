"""The znode by which kazoo's NonBlockingLease knows who has a lease.

Znode: `LEASE/lease_holder`; its data are JSON: who has the lease, and until when, by UTC.

Rules:
1. Ours is made, renewed and deleted in one multi with the term that it stands for.
2. kazoo deletes one that is over and makes its own, in two writes, while it has its lock at the
   path of the lease. So who finds one that is over goes through that lock, and reads it again.
3. kazoo writes its own once, so that has version 0. Ours is written twice when it is made: no
   renewal of ours, which demands a version, can replace kazoo's.

Limits: kazoo goes by its own clock. Where that is ahead by more than two thirds of a term it takes
a lease that stands; the holder learns of it with its next renewal.
"""

import datetime
from contextlib import suppress
from typing import TYPE_CHECKING

from coord.client.calls import Calls
from coord.client.recipes import multi
from coord.client.znodes import Znode
from coord.lazy import LazyModule
from coord.wire.errors import NoNode
from coord.wire.multi import MultiOperation

if TYPE_CHECKING:
    import json
else:
    json = LazyModule("json")

_VERSION = 1
"""That of kazoo's format."""

_DATE = "%Y-%m-%dT%H:%M:%S"

_OURS = "coord "
"""What our holders begin with."""


def path_below(lease: str) -> str:
    """Return the path of the znode."""
    return f"{lease}/lease_holder"


def record(marker: str, end: float) -> bytes:
    """Return what kazoo reads of a term of ours. end: in seconds since 1970."""
    until = datetime.datetime.fromtimestamp(end + 1, datetime.UTC).strftime(_DATE)  # it cuts off
    return json.dumps({"version": _VERSION, "holder": _OURS + marker, "end": until}).encode()


def seconds_left(znode: Znode, now: float) -> float:
    """Return for how long kazoo has the lease; 0 where it is ours, whose term tells."""
    try:
        known = json.loads(znode.data)
        if known["holder"].startswith(_OURS):
            return 0.0
        end = datetime.datetime.strptime(known["end"], _DATE).replace(tzinfo=datetime.UTC)
    except (ValueError, KeyError, TypeError, AttributeError):
        return 0.0  # kazoo could not read it either
    return max(0.0, end.timestamp() - now)


def creation(lease: str, data: bytes) -> list[MultiOperation]:
    """Return what makes ours (rule 3)."""
    path = path_below(lease)
    return [multi.create(path), multi.set_data(path, data)]


async def find(calls: Calls, lease: str) -> Znode | None:
    """Return the znode, if there is one."""
    with suppress(NoNode):
        return await calls.get(path_below(lease))
    return None


async def version(calls: Calls, lease: str, marker: str) -> int | None:
    """Return the version of the znode, if it stands for this term."""
    znode = await find(calls, lease)
    return None if znode is None or marker.encode() not in znode.data else znode.stat.version
