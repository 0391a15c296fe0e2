"""Decides which contenders of a queue hold the lock, for all code that shows holders.

A contender with a session holds as soon as it is first in the queue. A reservation that had to wait
holds only after its client has asked for the grant, and that client may have given up.
"""

from collections.abc import Container, Sequence
from typing import Final

from coord.base.wire.locks.names import Contender
from coord.base.wire.reservations import OWNERS, SIGN, ReservationReply, Stage

GRANT_POLL_SECONDS: Final = 0.25
"""How often an observer polls a reservation that is first in its queue but not yet granted.

A watch is not enough. Below format level 13 a grant fires no event, and at no level does it fire
one on the extra znodes that clients with kazoo's or Curator's layout watch. The polling is brief,
because such a reservation is granted or removed within seconds.
"""

MANY_LOCKS: Final = 16
"""`coord locks` and the console may summarise a folder that has this many held locks."""


def holder_count(queue: Sequence[Contender], not_holding: Container[str] = ()) -> int:
    """Return how many contenders at the head of a sorted queue hold the lock.

    not_holding: the names that block the queue without holding the lock, even if they are first.
    """
    if not queue or queue[0].name in not_holding:
        return 0
    if len(queue) > 1:
        first, second = queue[:2]
        is_upgrade = first.kind == "read" and second.kind == "upgrade"
        # A Curator client that holds the write lock gives its read lock the same sequence number.
        if is_upgrade or first.number == second.number:
            return 2
    readers = next((at for at, each in enumerate(queue) if each.kind != "read"), len(queue))
    return max(1, readers)


def is_reserved(path: str, owner: int) -> bool:
    """Whether a znode belongs to a reservation rather than to a session.

    Reservations have their own range of owner ids. The name is checked too, because a ZooKeeper
    server may give a session an id in that range.
    """
    return owner in OWNERS and path.rpartition("/")[2].startswith(SIGN)


def holds_when_first(stage: int) -> bool:
    """Whether a reservation in this stage holds the lock when it is first in the queue.

    A reservation that has ended but still blocks the queue counts as the holder, so that an
    operator can find it and unlock it.
    """
    return stage in (Stage.HELD, Stage.OVER)


def has_left(reply: ReservationReply, czxid: int) -> bool:
    """Whether a reservation was removed after its znode was read and before this reply.

    The caller must then ignore the reply. It either reports the stage OVER for a reservation that
    may never have held the lock, or describes a newer reservation with the same key.
    """
    return reply.token != czxid


def is_worth_summary(locks: int, holders: int) -> bool:
    """Whether a folder has many locks, and a row for each holder would at least halve its list."""
    return locks >= MANY_LOCKS and 2 * holders <= locks
