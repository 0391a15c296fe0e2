"""The requests about reservations, and the names of their znodes.

A reservation is a lock contender that expires after a TTL instead of with a session. Its
*key* is a secret of its client. `coord.core.operations.reservations` has the rules.
"""

import enum
import re
from typing import Final

from coord.base.frozen import frozen
from coord.base.jute import Buffer, Bytes, Int, Long, Name, Vector
from coord.base.lazy import hashlib
from coord.base.wire.records import Acl

ABILITY: Final = "reservations"
TIME_MS_MAX: Final = 7 * 86_400_000
DATA_BYTES_MAX: Final = 16 << 10
PATH_BYTES_MAX: Final = 4096
"""Data and path are limited because a reservation stores them in each of its five znodes."""

OWNERS: Final = range(0x40 << 56, 0x41 << 56)
"""The range of ephemeralOwner ids for reservations. No session that can write has such an id."""
SIGN: Final = "c002d003"
"""The prefix of the name of every reservation znode."""
ENDINGS: Final = ("-", "__lock__", "-latch-", "-lock-", "-__WRIT__")
"""What precedes the sequence number in the names of a reservation's znodes. There is one for coord,
one for kazoo and one for each Curator recipe, so that all of them see the contender."""


def seal_of(path: bytes, key: bytes) -> bytes:
    """Hash a reservation's path and secret key. The servers store this *seal*, not the key."""
    return hashlib.blake2b(path + b"\0" + key, digest_size=24).digest()


def owner_of(seal: bytes) -> int:
    """Derive the ephemeralOwner id of a reservation's znodes from the hash of its key."""
    return OWNERS.start + int.from_bytes(seal[:7])


def names_of(owner: int, token: int, number: int) -> list[str]:
    """Return a reservation's znode names: first coord's, then those for kazoo and Curator."""
    stem = f"{SIGN}{token:024x}-{owner:016x}"  # the fencing token makes the names unique
    return [f"{stem}{ending}{number + at:010d}" for at, ending in enumerate(ENDINGS)]


def owner_named(path: str) -> int:
    """Return the owner in the name of a reservation's znode; 0 for any other name."""
    found = re.match(f"{SIGN}[0-9a-f]{{24}}-(40[0-9a-f]{{14}})", path.rpartition("/")[2])
    return int(found[1], 16) if found else 0


class Stage(enum.IntEnum):
    """The state of a reservation."""

    OVER = 0
    """The reservation has ended or never existed. Its znodes may still keep the lock taken."""
    WAITING = 1
    HELD = 2
    REFUSED = 3
    """Only in replies: the request changed nothing, because the lock's queue is not empty, another
    `with` block is using the reservation, or a WITHDRAW came too late."""


class Act(enum.IntEnum):
    """What a `ChangeReservationRequest` does."""

    WAIT = 1
    """Keep a waiter in the queue for `time_ms`."""
    GRANT = 2
    """Make a waiter the holder for `time_ms`. The client has checked that no contender is ahead."""
    RENEW = 3
    """Renew a holder for `time_ms`, or for its previous TTL if 0. If `block` is set, that `with`
    block also starts or continues to use the reservation."""
    LEAVE = 4
    """Cancel a waiter. A holder keeps its lock; only the given `with` block stops using it."""
    RELEASE = 5
    """End a waiter or a holder. Its znodes stay in the lock's queue for another `time_ms`."""
    WITHDRAW = 6
    """Cancel a waiter, but only if its number of `ReserveRequest`s equals the field `block`."""


@frozen
class ReserveRequest:
    """Join a lock's queue, and acquire the lock if the queue is empty.

    Repeating it renews the TTL.
    """

    path: Name
    data: Buffer
    acl: Vector[Acl]
    key: Bytes
    time_ms: Int
    wait_ms: Int
    """The TTL while the reservation waits. With 0, the request is refused if the lock is taken."""


@frozen
class ChangeReservationRequest:
    """Renew or end a reservation. This never creates one."""

    path: Name
    key: Bytes
    token: Long
    """The fencing token that the reservation must have; 0 matches any token."""
    act: Int
    time_ms: Int = 0
    block: Long = 0
    """The random id of the client's `with` block that sends the request; 0 if there is none."""
    block_ms: Int = 0
    """For how long from now other `with` blocks may not use the reservation."""


@frozen
class GetReservationRequest:
    """Read a reservation in the queue at a path."""

    path: Name
    owner: Long


@frozen
class ReservationReply:
    """The reply to any reservation request.

    LEAVE and RELEASE return the state before the change.
    """

    stage: Int
    token: Long = 0
    number: Long = 0
    """The sequence number of the reservation's first znode."""
    version: Int = 0
    """The version of the reservation's first znode, which rises whenever a `with` block enters.

    For a waiter, the number of its `ReserveRequest`s instead; 0 if the servers do not support
    WITHDRAW.
    """
    time_ms: Int = 0
    """The TTL that the client last requested."""
    left_ms: Long = 0
    """The approximate time until the reservation expires, unless it is renewed."""
