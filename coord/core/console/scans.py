"""Scans all ephemeral znodes in short steps, and limits how often the console does so."""

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from typing import Final

from coord.core.replica.replica import Replica

SCANNED_MAX: Final = 500_000
"""A scan ends after this many ephemeral znodes and sessions, which take a few seconds."""
NAMES_AT_ONCE: Final = 500
"""A listing yields to other work after this many paths or clients."""
LONG_PATH_BYTES: Final = 1000
"""This many bytes of paths count as one more path."""
SESSION_WORK: Final = 5
"""Opening a session's list takes as long as reading this many paths."""
REST_TIMES: Final = 4
REST_MS_MAX: Final = 30_000
POLL_MS: Final = 2000
"""The pause between two requests of a page."""
SHARED_FROM: Final = 1000
"""From this many sessions, connections and ephemeral znodes, viewers share the replica's work."""
ITEMS_PER_MS: Final = 2
SCAN_SHARED_MS_MAX: Final = 5000
"""Viewers share a scan 1 ms longer for each ITEMS_PER_MS of those, up to this long."""


def scan(
    replica: Replica,
    visit: Callable[[int, Sequence[bytes]], None],
    *,
    of_reservations: bool = True,
    only: Sequence[int] | None = None,
) -> Generator[None, None, bool]:
    """Call `visit` with each owner's ephemeral paths, in batches. Return False if a limit was hit.

    The paths are not filtered by access, so check the visitor's grants before you show a path.

    only: the sessions to scan; None scans all owners.
    """
    left = SCANNED_MAX
    work = 0
    first = only or ()
    listing = replica.machine.ephemerals(of_reservations=of_reservations, first=first)
    with closing(listing):
        for session, paths in listing:
            if only is not None and session not in only:
                break
            for start in range(0, len(paths) or 1, NAMES_AT_ONCE):
                if left <= 0:
                    return False
                some = paths[start : start + NAMES_AT_ONCE]
                visit(session, some)
                weight = (len(some) or 1) + sum(map(len, some)) // LONG_PATH_BYTES
                left = left - weight
                work = work + weight + SESSION_WORK
                if work >= NAMES_AT_ONCE:
                    work = 0
                    yield
    return True


def sharing_ms(replica: Replica, most_ms: int = POLL_MS) -> int:
    """Return for how long all viewers share a scan or an answer at least.

    A small ensemble answers each request anew. In a large one that would cost too much, so further
    viewers get what was found for the first: for one poll, or with its size for up to `most_ms`.
    """
    machine = replica.machine
    size = machine.session_count + machine.ephemeral_count + len(replica.clients.connections)
    return min(max(POLL_MS, size // ITEMS_PER_MS), most_ms) if size >= SHARED_FROM else 0


class ReusedScan[T]:
    """Caches a scan's result for `least_ms`, or for `rest_times` times as long as the scan took.

    However many browsers poll the console, the scans for one cache key then run for only a small
    share of the time.
    """

    def __init__(
        self,
        now_ms: Callable[[], int],
        least_ms: Callable[[], int] = lambda: 0,
        rest_times: int = REST_TIMES,
    ) -> None:
        self._now_ms = now_ms
        self._least_ms = least_ms
        self._rest_times = rest_times
        self._cached: dict[object, tuple[T, int]] = {}
        """For each cache key: the scan's result, and the time in ms at which it expires."""

    def result(
        self, steps: Generator[None, None, T], key: object = None
    ) -> Generator[None, None, T]:
        """Return the cached result for a key. If there is none, run the scan and cache it."""
        self.expire()
        if key not in self._cached:
            began_ms = self._now_ms()
            result = yield from steps
            now_ms = self._now_ms()
            rest_ms = min(self._rest_times * (now_ms - began_ms), REST_MS_MAX)
            self._cached[key] = result, now_ms + max(rest_ms, self._least_ms())
        return self._cached[key][0]

    def expire(self) -> None:
        """Evict the cached results that have expired."""
        now_ms = self._now_ms()
        self._cached = {key: kept for key, kept in self._cached.items() if now_ms < kept[1]}
