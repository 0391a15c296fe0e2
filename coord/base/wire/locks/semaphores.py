"""Recognises the semaphores of coord, kazoo and Curator.

A semaphore has two folders: its *door*, the lock in which clients wait, and the parent of its
permits. An application may use the same names, so a guess from a path must be confirmed.
"""

from typing import Final, NamedTuple

from coord.base.lazy import lazy_pattern
from coord.base.wire.locks.fetched import Znodes
from coord.base.wire.locks.names import BARE_KAZOO, LOCK_SIGN, OURS
from coord.base.wire.reservations import SIGN

ENDINGS: Final = {
    "kazoo": ("-__lock__", ""),
    "coord": ("/door", "/permits"),
    "curator": ("/locks", "/leases"),
}
"""What each library appends to a semaphore's path: for the door, and for the permits' parent."""
PERMITS: Final = {
    "kazoo": BARE_KAZOO,
    "coord": lazy_pattern(OURS + r"-[0-9]{10,19}"),
    "curator": lazy_pattern(r"_c_.*-lease-[0-9]{10,19}"),
}
_TWIN: Final = lazy_pattern(OURS + r"-[0-9]{10,19}permit-")
LIMIT_BYTES: Final = 18
"""A stored limit is read up to this length."""


class SemaphorePlace(NamedTuple):
    """Where a library would keep a semaphore."""

    library: str
    path: str
    door: str
    permits: str

    def limit(self, znodes: Znodes) -> int | None:
        """Return the limit that the semaphore's znode stores."""
        znode = znodes.znode(self.path)
        return None if znode is None else limit_in(znode.data)

    def is_there(self, znodes: Znodes) -> bool:
        """Whether the znodes confirm the guess. For an ordinary lock, this reads nothing more."""
        permits = znodes.children(self.permits)
        has_permit = any(map(PERMITS[self.library].fullmatch, permits or ()))
        if self.library == "curator":
            return has_permit
        if self.library == "kazoo":
            is_likely = has_permit or (permits == [] and self.limit(znodes) is not None)
            return is_likely and znodes.children(self.door) is not None
        names = [*(permits or ()), *(znodes.children(self.door) or ())]
        if not names or any(name.startswith((LOCK_SIGN, SIGN)) for name in names):
            return False  # only a lock's contenders have these prefixes
        has_twin = any(map(_TWIN.match, znodes.children(self.path) or ()))
        return self.limit(znodes) is not None or has_twin


def _place(library: str, path: str) -> SemaphorePlace:
    door, permits = ((path + ending).replace("//", "/") for ending in ENDINGS[library])
    return SemaphorePlace(library, path, door, permits)


def semaphores_at(znodes: Znodes, path: str) -> list[SemaphorePlace]:
    """Return the semaphores at a path: at most one for each library."""
    return [place for library in ENDINGS if (place := _place(library, path)).is_there(znodes)]


def recipe_path(znodes: Znodes, parent: str) -> str:
    """Return the path of the semaphore whose door or permits are at `parent`; else `parent`."""
    for library, endings in ENDINGS.items():
        for ending in filter(parent.endswith, filter(None, endings)):
            place = _place(library, parent.removesuffix(ending) or "/")
            if place.is_there(znodes):
                return place.path
    return parent


def limit_in(data: bytes) -> int | None:
    """Return the limit in the data of a semaphore's znode. Curator stores none."""
    digits = data[:LIMIT_BYTES].strip()
    return int(digits) if digits.isdigit() else None
