"""Tells the replica's loop when another Trio task has work.

The loop blocks Trio's thread while it works, and each pause for other tasks costs as much as a
small write. Usually no other task has work, so the loop pauses often only while one has.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import trio


class _Scheduled(trio.abc.Instrument):
    def __init__(self, tell: Callable[[], None]) -> None:
        self._tell = tell
        self._own = trio.lowlevel.current_task()

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        if task is not self._own:
            self._tell()


@contextmanager
def watching_other_tasks(tell: Callable[[], None]) -> Iterator[None]:
    """Call `tell` whenever Trio starts or wakes a task other than the present one."""
    instrument = _Scheduled(tell)
    trio.lowlevel.add_instrument(instrument)
    try:
        yield
    finally:
        trio.lowlevel.remove_instrument(instrument)
