"""Lists the holders of a lock and the contenders that wait for it."""

import datetime

from coord.client.recipes._locking.layouts import Kind
from coord.client.recipes._locking.lock_queue import Queue
from coord.client.recipes._locking.order import holder_count
from coord.frozen import frozen
from coord.host.clock import time_of_day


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
    """The session that owns its znode."""
    token: int
    """The fencing token that it has, or will have."""
    since: datetime.datetime
    """When it joined the queue, by the clock of the ensemble's leader."""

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
    """The holders: none, one writer, or all readers that share the lock."""
    waiting: tuple[Contending, ...]
    """The contenders that wait, in their order."""


async def describe(queue: Queue, path: str) -> LockDescription:
    """Return the contenders of a queue, without those that leave while it is read."""
    await queue.calls.sync()
    contenders = await queue.contenders()
    count = holder_count(contenders)
    holders: list[Contending] = []
    waiting: list[Contending] = []
    for position, each in enumerate(contenders):
        if znode := await queue.calls.find(f"{queue.parent}/{each.name}"):
            data, stat = znode
            (holders if position < count else waiting).append(
                Contending(each.name, each.kind, data, stat.ephemeral_owner, stat.czxid, stat.ctime)
            )
    return LockDescription(path, tuple(holders), tuple(waiting))
