"""Recognises the semaphores of coord, kazoo and Curator.

A semaphore has two folders: its *door*, the lock in which clients wait, and the parent of its
permits. An application may use the same names, so a guess from a path must be confirmed.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from coord.wire.locks.names import BARE_KAZOO, OURS

ENDINGS: Final = {
    "kazoo": ("-__lock__", ""),
    "coord": ("/door", "/permits"),
    "curator": ("/locks", "/leases"),
}
"""What each library appends to a semaphore's path: for the door, and for the permits' parent."""
PERMITS: Final = {
    "kazoo": BARE_KAZOO,
    "coord": re.compile(OURS + r"-\d{10,}"),
    "curator": re.compile(r"_c_.*-lease-\d{10,}"),
}
_TWIN: Final = re.compile(PERMITS["coord"].pattern + "permit-")
LIMIT_BYTES: Final = 18
"""A stored limit is read up to this length."""


class SemaphorePlace(NamedTuple):
    """Where a library would keep a semaphore."""

    library: str
    path: str
    door: str
    permits: str

    def is_there(self, children: Callable[[str], Sequence[str] | None], limit: int | None) -> bool:
        """Whether the znodes confirm the guess.

        children: returns the first names below a path, or None if there is no such znode.
        limit: what the znode at `path` stores.
        """
        if self.library == "kazoo":
            return children(self.door) is not None
        if self.library == "curator":
            return any(map(PERMITS["curator"].fullmatch, children(self.permits) or ()))
        return limit is not None or any(map(_TWIN.match, children(self.path) or ()))


def guesses(parent: str) -> Iterator[SemaphorePlace]:
    """Yield each semaphore that may have its door or its permits at a path.

    Any path may hold the permits of kazoo's semaphore, so that guess is always among them.
    """
    for library, (door, permits) in ENDINGS.items():
        for ending in (door, permits):
            if parent.endswith(ending):
                path = parent.removesuffix(ending)
                yield SemaphorePlace(library, path or "/", path + door, path + permits)


def is_permit_pending(permit: tuple[int, int], first_waiter: tuple[int, int]) -> bool:
    """Whether the newest permit of a Curator semaphore belongs to a client that is still waiting.

    Curator takes the semaphore's internal lock (the *door*), and creates its permit znode. It
    releases that lock only once the permits are within the limit.
    Each argument is the ephemeral owner and the czxid of a znode.
    """
    permit_session, permit_czxid = permit
    waiter_session, waiter_czxid = first_waiter
    return permit_session == waiter_session and permit_czxid > waiter_czxid


def limit_in(data: bytes) -> int | None:
    """Return the limit in the data of a semaphore's znode. Curator stores none."""
    digits = data[:LIMIT_BYTES].strip()
    return int(digits) if digits.isdigit() else None
