"""How many writers one client may have in a lock's queue at the servers. Its others wait locally.

1. A client that is alone in the queue has one. Nobody can pass its waiters, and listings are short.
2. Beside other clients it has up to WRITERS_MAX, or their later callers would pass its waiters.
3. It adds no second writer while the latest listing exceeds LISTING_BYTES_MAX.
4. A cancelled waiter cannot withdraw (rule 8 of `acquiring`), so it may *waste* a turn: its znode
   is first while the delete is under way. Under overload all waiters of a long queue do, and nobody
   enters. After WASTED_MAX such turns in a row, the client has one writer for JAM_SECONDS.
5. At a quota the client gives up half of its writers, so that other clients and writes find room.
6. If a deadline surrounds both the wait and the body, overload lets each writer enter just before
   its deadline. That is a jam too: cancelled bodies outnumber finished ones by CANCELLED_MIN.
   A false alarm would starve a busy client, so two things weigh against it:
   * More writers need more evidence. The lead must reach half of their number, and with several
     writers up to WEIGHED_MAX finished bodies count in advance.
   * A deadline hits the longest calls. A cancelled call that was clearly shorter does not count.
"""

from typing import Final

WRITERS_MAX: Final = 128
"""Each writer makes every client's listings longer."""

LISTING_BYTES_MAX: Final = 128 * 1024
"""About 580 contenders of a lock. Java's client refuses a reply of 1 MiB. The rest of that is for
each client's first writer, and for creates that are under way."""

JOINING_MAX: Final = 16
"""The most writers whose creates are unanswered. Clients that join in the same moment do not see
each other's znodes."""

WASTED_MAX: Final = 2
"""One wasted turn can be chance."""

CANCELLED_MIN: Final = 3

WEIGHED_MAX: Final = 16
"""More writers than these need no more evidence (rule 6)."""

SHORTER: Final = 0.9
"""A call is clearly shorter than another below this ratio."""

FADING: Final = 0.97
"""Each turn shortens the longest remembered call by this factor."""

JAM_SECONDS: Final = 5.0
"""A busy client with one writer hardly ever enters, so it cannot see the end of a jam."""

QUOTA_SECONDS: Final = 60.0
"""How long a local queue remembers a quota. A full disk gives the same error, and passes."""


class WriterLimit:
    """The limit of one local queue, and the events that move it."""

    def __init__(self) -> None:
        self.is_shared = False
        """Whether the latest listing has a contender of another client."""
        self._by_listing = 1
        self._wasted = 0
        self._cancelled = 0
        """The cancelled bodies minus the finished ones, within the limits of rule 6."""
        self._longest_call = 0.0
        """The seconds of the longest recent call that has had a turn."""
        self._lowered = WRITERS_MAX
        """The limit by rules 4 to 6."""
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
        """Record that a writer has entered."""
        self._wasted = 0

    def note_body(self, asked_at: float, now: float, writers: int, *, is_cancelled: bool) -> bool:
        """Return whether the end of a body shows that the lock is jammed (rule 6)."""
        seconds = now - asked_at
        self._longest_call = max(seconds, FADING * self._longest_call)
        if not is_cancelled:
            if self._cancelled > (-WEIGHED_MAX if writers > 1 else -1):
                self._cancelled -= 1
            return False
        if writers < 2 or seconds < SHORTER * self._longest_call:
            return False
        enough = max(CANCELLED_MIN, min(writers, WEIGHED_MAX) // 2)
        self._cancelled = min(self._cancelled + 1, enough)
        if self._cancelled == enough:
            self._lower(1, now + JAM_SECONDS)
        return self._cancelled == enough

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
