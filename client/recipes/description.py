"""Lists the holders of a lock, a semaphore or a lease, and the contenders that wait for it."""

import datetime
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import attrs

from coord.client._network.pipeline import Pending
from coord.client._requests.calls import Calls, until_answered
from coord.client.recipes._locking import kazoo_lease, rivals
from coord.client.recipes._locking.layouts import SEMAPHORES, SemaphoreLayout
from coord.client.recipes._locking.lock_queue import LockQueue
from coord.client.znodes import Stat, read_znode
from coord.frozen import frozen
from coord.host.clock import time_of_day
from coord.wire.errors import NoAuth, NoNode, NotReadOnly, QuotaExceeded
from coord.wire.locks.holders import has_left, holder_count, holds_when_first, is_reserved, roles_in
from coord.wire.locks.leases import parse_kazoo_lease, parse_term
from coord.wire.locks.names import BARE_KAZOO, TERM, Contender, Kind
from coord.wire.locks.semaphores import is_permit_pending
from coord.wire.locks.strays import SHIELD, failed_among
from coord.wire.numbers import OpCode
from coord.wire.requests import GetDataRequest
from coord.wire.reservations import GetReservationRequest


@frozen
class Contending:
    """A client that holds a lock or waits for it.

    lock = await zk.describe_lock("/locks/nightly")
    for each in lock.holders:
        print(each.data, each.token, each.age_seconds())
    """

    name: str
    """The name of its znode."""
    kind: Kind
    """Whether it wants the lock alone ("write"), shared ("read"), or upgraded ("upgrade")."""
    data: bytes
    """The data that it passed to identify itself."""
    session_id: int
    """The session that owns its znode; 0 for a lease or a reservation."""
    token: int
    """The client's fencing token, which a waiter for a lock already knows. It is 0 while the client
    waits for a semaphore or a lease."""
    since: datetime.datetime
    """When it joined the queue, by the clock of the ensemble's leader."""
    seconds_left: float | None = None
    """The approximate time until a reservation expires; None if this is not a reservation."""

    def age_seconds(self, now: datetime.datetime | None = None) -> float:
        """Return how long ago it joined, assuming that `now` agrees with the leader's clock.

        now: a time with a time zone; None: this machine's clock.
        """
        now = now or datetime.datetime.fromtimestamp(time_of_day(), datetime.UTC)
        return (now - self.since).total_seconds()


@frozen
class LockDescription:
    """A lock at one moment.

    lock = await zk.describe_lock("/locks/nightly")
    print(len(lock.holders), "inside,", [each.data for each in lock.waiting])
    """

    path: str
    """The lock."""
    holders: tuple[Contending, ...]
    """The holders: none, one writer, all readers that share the lock, or one for each permit."""
    waiting: tuple[Contending, ...]
    """The contenders that wait, in their order."""


_HoldersAndWaiters = tuple[list[Contending], list[Contending]]
"""The holders and the waiters."""


async def describe(queue: LockQueue, path: str, most: int | None = None) -> LockDescription:
    """Return the holders and waiters of the lock, semaphore or lease at a path.

    Contenders whose znodes are deleted during the call are omitted.

    most: the maximum number of a lock's waiters to read; None reads all.
    """
    calls = queue.calls
    root = queue.parent
    await queue.calls.sync()
    names = await calls.names(root)
    if library := await rivals.semaphore_at(calls, root, names, None):
        holders, waiting = await _semaphore(calls, root, SEMAPHORES[library])
    else:
        terms = await _lease_holders(calls, root, names)
        holders, waiting = await _lock(queue, names, most, is_leased=bool(terms))
        if terms:
            waiting = _without_tokens(waiting)
            holders = terms
    return LockDescription(path, tuple(holders), tuple(waiting))


def _contending(name: str, kind: Kind, data: bytes, stat: Stat) -> Contending:
    return Contending(name, kind, data, stat.ephemeral_owner, stat.czxid, stat.ctime)


def _without_tokens(waiting: list[Contending]) -> list[Contending]:
    return [attrs.evolve(each, token=0) for each in waiting]


async def _read(calls: Calls, parent: str, queue: Sequence[Contender]) -> list[Contending]:
    """Read the znodes of contenders in one round trip."""
    reads = [
        Pending(OpCode.GET_DATA, GetDataRequest(f"{parent}/{each.name}", watch=False))
        for each in queue
    ]
    await calls.read_all(reads)
    return [
        _contending(each.name, each.kind, *read_znode(read.reply.body))
        for each, read in zip(queue, reads, strict=True)
        if not read.error
    ]


async def _with_reservations(
    calls: Calls, parent: str, queue: list[Contending]
) -> list[tuple[Contending, bool]]:
    """Fetch the state of each contender that is a reservation, in one round trip.

    Return each contender that still exists, with a flag. The flag is False for a reservation that
    has not been granted yet, and so does not hold the lock even at the head of the queue.
    """
    reads = {
        each.name: Pending(OpCode.GET_RESERVATION, GetReservationRequest(parent, each.session_id))
        for each in queue
        if is_reserved(each.name, each.session_id)
    }
    await calls.read_all([*reads.values()])
    found = []
    for each in queue:
        if (read := reads.get(each.name)) is None:
            found.append((each, True))
        elif not read.error:
            reply = read.decoded(None, calls.user_path)
            if not has_left(reply, each.token):
                timed = attrs.evolve(each, session_id=0, seconds_left=reply.left_ms / 1000)
                found.append((timed, holds_when_first(reply.stage)))
    return found


async def _lock(
    queue: LockQueue, names: list[str], most: int | None, *, is_leased: bool
) -> _HoldersAndWaiters:
    calls = queue.calls
    contenders = await queue.contenders_among(names)
    found: dict[str, Contending] = {}
    ungranted: set[str] = set()
    # If some contenders were deleted after the listing, read further ones in their place.
    while True:
        end = len(contenders) if most is None else holder_count(contenders) + most
        if not (unread := contenders[len(found) : end]):
            break
        present = await _read(calls, queue.parent, unread)
        for each, holds in await _with_reservations(calls, queue.parent, present):
            found[each.name] = each
            if not holds:
                ungranted.add(each.name)
        contenders = [each for each in contenders[:end] if each.name in found] + contenders[end:]
    shield = None
    if SHIELD in names:
        with suppress(NoAuth):
            shield = await calls.find(f"{queue.parent}/{SHIELD}")
    failed = failed_among(
        names,
        None if shield is None else shield.data,
        lambda name: found[name].session_id if name in found else 0,
    )
    read = [each for each in contenders if each.name in found]
    holders, waiting, _ = roles_in(read, ungranted=ungranted, failed=failed, is_leased=is_leased)
    return [found[each.name] for each in holders], [found[each.name] for each in waiting[:most]]


async def _semaphore(calls: Calls, root: str, layout: SemaphoreLayout) -> _HoldersAndWaiters:
    parent = layout.permits.format(path=root)
    door = layout.door.format(path=root)
    names = await calls.names(parent)
    if parent == root:
        names = [*filter(BARE_KAZOO.fullmatch, names)]
    holders = await _read(calls, parent, [Contender(0, name, "write") for name in names])
    holders.sort(key=lambda each: each.token)
    waiting = await _read(calls, door, layout.door_layout.contenders(await calls.names(door)))
    if layout.library == "curator" and holders and waiting:
        newest = holders[-1]
        head = waiting[0]
        if is_permit_pending((newest.session_id, newest.token), (head.session_id, head.token)):
            holders.pop()
    return holders, _without_tokens(waiting)


async def _lease_holders(calls: Calls, root: str, names: list[str]) -> list[Contending]:
    """Return a list with the holder of the lease at `root`; it is empty if the lease expired."""
    for name in [*filter(TERM.fullmatch, names), *{kazoo_lease.NAME}.intersection(names)]:
        if (znode := await calls.find(f"{root}/{name}")) is None:
            continue
        if name != kazoo_lease.NAME:
            end = znode.stat.mtime_ms / 1000 + kazoo_lease.lasts(znode, 0.0)
            data = parse_term(znode.data).holder
        elif theirs := parse_kazoo_lease(znode.data):
            data, end = theirs
        else:
            continue
        if await _is_unexpired(calls, root, end):
            return [_contending(name, "write", data, znode.stat)]
    return []


async def _is_unexpired(calls: Calls, lease: str, end: float) -> bool:
    """Whether a lease's expiry time `end` is in the future by the local or the servers' clock.

    The local clock is checked first, because reading the servers' clock takes a write.
    """
    if end > time_of_day():
        return True
    with suppress(NoNode, NoAuth, NotReadOnly, QuotaExceeded):
        stat = await until_answered(partial(calls.set, f"{lease}/clock", b""))
        return end > stat.mtime_ms / 1000
    return False
