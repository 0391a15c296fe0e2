"""The gateway's limits, and how callers share them."""

from collections import Counter
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import Final

from coord.base.frozen import frozen
from coord.programs.gateway.problems import Problem

SMALL_BYTES: Final = 16 << 10
"""A body up to this size is never refused for lack of memory."""
BODY_BYTES_MAX: Final = 1_000_000
"""Leaves room for the path and a lock check within the smallest request limit of a server."""
PATH_LENGTH_MAX: Final = 1024
"""In characters. Even in UTF-8 and with a chroot, such a path fits the servers' limit for the path
of a reservation."""
FIELDS_MAX: Final = 100
"""The most headers in a request, and the most ETags in a conditional header. A byte limit is not
enough, because a tiny field takes 25 times its size once parsed."""


@frozen
class Limits:
    """The gateway's capacity limits and timeouts."""

    connections: int = 16_000
    """The most open connections. Up to three quarters of them may have a request in progress."""
    logins: int = 256
    memory_bytes: int = 256 << 20
    """The total memory for large bodies that are being received or sent."""
    tree_znodes: int = 10_000
    tree_bytes: int = 8 << 20
    cache_bytes: int = 256 << 20
    """The total memory for cached subtrees."""
    cache_s: float = 30.0
    """How long a subtree stays cached after its last request. This gives a caller time to apply a
    change before it polls again."""
    idle_s: float = 120.0
    """The idle timeout of connections and sessions. It exceeds the 90 s of Go's HTTP client, so
    that the client closes an idle connection first."""
    transfer_s: float = 30.0
    """The time that a caller has to send its headers, to send its body, or to read a response."""
    quorum_s: float = 3.0
    """Requests fail if the servers show no sign of a quorum for this long. An election usually
    takes less."""
    work_s: float = 20.0
    """The timeout for handling a request, in addition to its `wait` parameter."""


class FairQuota:
    """Shares a resource fairly: each user may take half of what the others are not using."""

    def __init__(self, total: int, what: str) -> None:
        self._free = total
        self._what = what
        self._used: Counter[Hashable] = Counter()

    def take(self, who: Hashable, amount: int) -> None:
        """Charge `amount` to `who`, or raise Problem if over quota. Negative amounts release."""
        if amount > 0 and self._used[who] + amount > self._free - amount:
            raise Problem("busy", f"too many {self._what}: retry, or use another gateway")
        self._free -= amount
        self._used[who] += amount
        if not self._used[who]:
            del self._used[who]

    @contextmanager
    def taken(self, who: Hashable, amount: int = 1) -> Iterator[None]:
        """Charge `amount` to `who` for the duration of a `with` block."""
        self.take(who, amount)
        try:
            yield
        finally:
            self.take(who, -amount)
