"""The requests about reservations, and the names of their znodes.

A reservation is a contender in the queue of a lock that lasts a time instead of a session. Its
*key* is a secret of its client. `coord.operations.reservations` has the rules.
"""

import enum
from typing import TYPE_CHECKING, Final

from coord.frozen import frozen
from coord.jute import Buffer, Bytes, Int, Long, Name, Vector
from coord.lazy import LazyModule
from coord.wire.records import Acl

if TYPE_CHECKING:
    import hashlib
else:
    hashlib = LazyModule("hashlib")

ABILITY: Final = "reservations"
TIME_MS_MAX: Final = 7 * 86_400_000
DATA_BYTES_MAX: Final = 16 << 10
PATH_BYTES_MAX: Final = 4096
"""Data and path are stored once for each of `ENDINGS`."""

OWNERS: Final = range(0x40 << 56, 0x41 << 56)
"""The ephemeralOwner of a reservation is one of these. No session that writes has such an id."""
SIGN: Final = "c002d003"
"""Begins the names of its znodes."""
ENDINGS: Final = ("-", "__lock__", "-latch-", "-lock-", "-__WRIT__")
"""Precede the sequence numbers: for coord's clients, for kazoo, and for each recipe of Curator."""


def seal_of(path: bytes, key: bytes) -> bytes:
    """Return what the servers store of a key."""
    return hashlib.blake2b(path + b"\0" + key, digest_size=24).digest()


def owner_of(seal: bytes) -> int:
    """Return the owner of a reservation's znodes."""
    return OWNERS.start + int.from_bytes(seal[:7])


def names_of(owner: int, token: int, number: int) -> list[str]:
    """Return the names of its znodes. The first is the contender, and the others are its twins."""
    stem = f"{SIGN}{token:024x}-{owner:016x}"  # with the token, no name is ever used again
    return [f"{stem}{ending}{number + at:010d}" for at, ending in enumerate(ENDINGS)]


class Stage(enum.IntEnum):
    """How far a reservation has come."""

    OVER = 0
    """It has ended, or never was. Its znodes may still block the queue."""
    WAITING = 1
    HELD = 2
    REFUSED = 3
    """Only in a reply: the queue is not empty, another block is inside, or a WITHDRAW came too
    late. Nothing has changed."""


class Act(enum.IntEnum):
    """What a `ChangeReservationRequest` does."""

    WAIT = 1
    """Keep a waiter in the queue for `time_ms`."""
    GRANT = 2
    """Hold for `time_ms`. The client has seen that no contender is ahead."""
    RENEW = 3
    """Hold on for `time_ms`; 0: for the time last asked. With `block`, also enter or stay."""
    LEAVE = 4
    """End a waiter. A holder stays; with `block`, that block steps out of it."""
    RELEASE = 5
    """End a waiter or a holder. Its znodes block the queue for `time_ms` more."""
    WITHDRAW = 6
    """End a waiter that has asked exactly `block` times. Any other reservation stays."""


@frozen
class ReserveRequest:
    """Join the queue at a path, and hold at once if it is empty. A repetition renews."""

    path: Name
    data: Buffer
    acl: Vector[Acl]
    key: Bytes
    time_ms: Int
    wait_ms: Int
    """How long it lasts as a waiter; 0: it joins only an empty queue."""


@frozen
class ChangeReservationRequest:
    """Renew or end a reservation. This never creates one."""

    path: Name
    key: Bytes
    token: Long
    """0 matches any."""
    act: Int
    time_ms: Int = 0
    block: Long = 0
    """The random number of the `with` block that asks; 0 for none."""
    block_ms: Int = 0
    """How long other blocks are kept out from now on."""


@frozen
class GetReservationRequest:
    """Read a reservation in the queue at a path."""

    path: Name
    owner: Long


@frozen
class ReservationReply:
    """Answers all three. After LEAVE and RELEASE, it shows the reservation as it was before."""

    stage: Int
    token: Long = 0
    number: Long = 0
    """The sequence number of its first znode."""
    version: Int = 0
    """Of that znode. It rises with each block that enters.

    For a waiter, the number of its `ReserveRequest`s instead; 0 if the servers know no WITHDRAW."""
    time_ms: Int = 0
    """The time last asked for."""
    left_ms: Long = 0
    """About how long its znodes stay without a renewal."""
