"""How many writers one client may have in a lock's queue at the servers. Its others wait locally.

1. A client that is alone in the queue has one. Nobody can pass its waiters, and listings are short.
2. Beside other clients it has up to WRITERS_MAX, or their later callers would pass its waiters.
3. It adds no second writer while the latest listing exceeds LISTING_BYTES_MAX.
4. A cancelled waiter cannot withdraw (rule 8 of `acquiring`), so it may *waste* a turn: its znode
   is first while the delete is under way. Under overload all waiters of a long queue do, and nobody
   enters. After WASTED_MAX such turns in a row, the client has one writer for JAM_SECONDS.
5. At a quota the client gives up half of its writers, so that other clients and writes find room.
"""

from typing import Final

WRITERS_MAX: Final = 128
"""Each writer makes every client's listings longer."""

LISTING_BYTES_MAX: Final = 128 * 1024
"""About 580 contenders of a lock. Java's client refuses a reply of 1 MiB. The rest of that is for
each client's first writer, and for creates that are under way."""

JOINING_MAX: Final = 16
"""The most writers whose creates are unanswered. Clients that join in the same moment do not see
each other's znodes, and each reply carries a listing that delays the session's proofs."""

WASTED_MAX: Final = 2
"""One wasted turn can be chance."""

JAM_SECONDS: Final = 5.0
"""A busy client with one writer hardly ever enters, so it cannot see the end of a jam."""

QUOTA_SECONDS: Final = 60.0
"""How long a line remembers a quota. A full disk gives the same error, and passes."""


class LineBound:
    """The bound of one line, and the events that move it."""

    def __init__(self) -> None:
        self.is_shared = False
        """Whether the latest listing has a contender of another client."""
        self._by_listing = 1
        self._wasted = 0
        self._lowered = WRITERS_MAX
        """The bound by rules 4 and 5."""
        self._lowered_until = 0.0

    @property
    def writers(self) -> int:
        """The most writers in the queue, including the holder."""
        return min(self._by_listing, self._lowered)

    @property
    def joining(self) -> int:
        """The most unanswered creates. In an empty queue one may fail for lack of the parent."""
        return JOINING_MAX if self.is_shared else 1

    def note_listing(self, size: int, *, is_shared: bool) -> None:
        """Follow a listing of `size` bytes (rules 1 to 3)."""
        self.is_shared = is_shared
        self._by_listing = WRITERS_MAX if is_shared and size <= LISTING_BYTES_MAX else 1

    def note_change(self) -> None:
        """Allow a second writer, whose listing will show whether another client has come."""
        if not self.is_shared:
            self._by_listing = 2

    def note_wasted_turn(self, now: float) -> bool:
        """Return whether the lock is jammed, so that only one writer may stay (rule 4)."""
        self._wasted += 1
        if self._wasted >= WASTED_MAX:
            self._lower(1, now + JAM_SECONDS)
        return self._wasted >= WASTED_MAX

    def note_entry(self) -> None:
        """Record that a writer has used its turn."""
        self._wasted = 0

    def note_quota(self, writers: int, now: float) -> int:
        """Return how many of the client's writers may stay after a refusal (rule 5)."""
        self._lower(max(1, min(writers, self._lowered) // 2), now + QUOTA_SECONDS)
        return self._lowered

    def note_time(self, now: float) -> None:
        """Forget a jam or a quota whose time is over."""
        if now >= self._lowered_until:
            self._lowered = WRITERS_MAX

    def _lower(self, writers: int, until: float) -> None:
        self._lowered = writers
        self._lowered_until = max(self._lowered_until, until)
