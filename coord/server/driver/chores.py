"""Runs a replica's chores: periodic checks of disk space, memory and what to log.

Chores have no timers, because waking the process costs more than any of them. The replica's loop
runs the due ones when it is awake anyway.
"""

from collections.abc import Callable
from typing import Any, Final

Chore = Callable[[], float]
"""Does its work, and returns the seconds until its next run."""
Submit = Callable[[Callable[[], Any], Callable[[Any], None]], None]
"""Runs the part of a chore that may wait for the disk, then a function with that part's result."""

IDLE_TIMES: Final = 16
"""An idle replica stretches each interval by this factor, but not beyond IDLE_MS_MAX."""
IDLE_MS_MAX: Final = 4000


class Chores:
    """A replica's chores, and when each is due."""

    def __init__(self, *chores: Chore) -> None:
        self._chores = chores
        self._due_ms = [0] * len(chores)
        self._idle_due_ms = [0] * len(chores)
        self._next_ms = self._next_idle_ms = 0

    def do(self, now_ms: int, *, is_idle: bool) -> None:
        """Run the chores that are due."""
        if now_ms < (self._next_idle_ms if is_idle else self._next_ms):
            return
        for place, due_ms in enumerate(self._idle_due_ms if is_idle else self._due_ms):
            if now_ms >= due_ms:
                wait_ms = round(self._chores[place]() * 1000)
                idle_ms = max(wait_ms, min(IDLE_TIMES * wait_ms, IDLE_MS_MAX))
                self._due_ms[place], self._idle_due_ms[place] = now_ms + wait_ms, now_ms + idle_ms
        self._next_ms, self._next_idle_ms = min(self._due_ms), min(self._idle_due_ms)


class OneAtATime:
    """Hands a chore's jobs to a thread, and keeps them from piling up behind a stalled disk."""

    def __init__(self, to_thread: Submit) -> None:
        self._to_thread = to_thread
        self._is_running = False

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Hand the job over, or drop it if the last one is unfinished."""
        if not self._is_running:
            self._is_running = True
            self._to_thread(job, lambda result: self._ended(done, result))

    def _ended(self, done: Callable[[Any], None], result: Any) -> None:
        self._is_running = False
        done(result)


def run_now(job: Callable[[], Any], done: Callable[[Any], None]) -> None:
    """A `Submit` that blocks its caller."""
    done(job())
