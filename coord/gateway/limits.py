"""The gateway's limits, and how callers share them."""

from collections import Counter
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Final

from coord.frozen import frozen
from coord.gateway.problems import Problem

SMALL_BYTES: Final = 16 << 10
"""A body up to this size is never refused for lack of memory."""
BODY_BYTES_MAX: Final = 1_000_000
"""With its path and a guard, it fits the servers' least limit for a request."""
PATH_LENGTH_MAX: Final = 1024
"""In characters. With a chroot, their bytes fit the limit for a reservation's path."""
FIELDS_MAX: Final = 100
"""Headers of a request, and tags of a condition. Parsed, a tiny one takes 25 times its size."""


@frozen
class Limits:
    """The limits that depend on the machine, or on time."""

    connections: int = 16_000
    """Three quarters of them may be at work or waiting."""
    logins: int = 256
    memory_bytes: int = 256 << 20
    """For bodies that are being received or sent."""
    tree_znodes: int = 10_000
    tree_bytes: int = 8 << 20
    copies_bytes: int = 256 << 20
    """For the copies of followed subtrees."""
    copy_s: float = 30.0
    """A copy outlives its last request by this long, so that a caller can apply a change."""
    idle_s: float = 120.0
    """For connections and logins. Go keeps a connection for 90 s, and should close it first."""
    transfer_s: float = 30.0
    """For a caller to send a head, to send a body, or to read a response."""
    quorum_s: float = 3.0
    """For the servers to show that they have a quorum. An election usually takes less."""
    work_s: float = 20.0
    """For a request, besides its `wait`."""


class Shares:
    """A resource of which each caller may have half of what the others leave."""

    def __init__(self, total: int, what: str) -> None:
        self._free = total
        self._what = what
        self._used: Counter[Hashable] = Counter()

    def take(self, who: Hashable, amount: int) -> None:
        """Take an amount, or raise Problem. A negative amount gives back."""
        if amount > 0 and self._used[who] + amount > self._free - amount:
            raise Problem("busy", f"too many {self._what}: retry, or use another gateway")
        self._free -= amount
        self._used[who] += amount
        if not self._used[who]:
            del self._used[who]

    @contextmanager
    def taken(self, who: Hashable, amount: int = 1) -> Iterator[None]:
        """Take an amount while a block runs."""
        self.take(who, amount)
        try:
            yield
        finally:
            self.take(who, -amount)
