"""When a reservation counts as the holder of a lock, for all code that shows holders.

A contender with a session holds as soon as it is first in the queue. A reservation that had to wait
holds only after its client has asked for the grant, and that client may have given up.
"""

from typing import Final

from coord.wire.reservations import OWNERS, SIGN, ReservationReply, Stage

GRANT_POLL_SECONDS: Final = 0.25
"""How often a watcher reads a reservation that is first in its queue and still waits.

A grant fires no event below format level 13, and never on the twins that other layouts watch.
Watchers poll at every level, because such a reservation is granted or removed within seconds.
"""


def is_reserved(path: str, owner: int) -> bool:
    """Whether a znode is a reservation's. In ZooKeeper, a session may have such an id."""
    return owner in OWNERS and path.rpartition("/")[2].startswith(SIGN)


def holds_when_first(stage: int) -> bool:
    """Whether a reservation at the head of a queue is its holder. If not, nobody holds the lock.

    An ended reservation that still blocks the queue counts, so that an operator can unlock it.
    """
    return stage in (Stage.HELD, Stage.OVER)


def has_left(reply: ReservationReply, czxid: int) -> bool:
    """Whether a reservation was removed between the read of its znode and this reply.

    The reply then says OVER even of a waiter, or describes a newer reservation with the same key.
    """
    return reply.token != czxid
