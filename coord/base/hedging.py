"""Asks one replica after another, and keeps waiting for those that were asked before.

A replica whose disk hangs answers "not ready yet", just like one that is busy. A command cannot
tell the two apart, so it asks the next replica as well, and loses nothing if the first was busy.
"""

import math
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import trio

HEDGE_AFTER_S: Final = 5.0
"""The next attempt begins when the newest one has ended, or has made no progress for this long."""


class Hedge:
    """The attempts to get one answer. Each runs in its own task."""

    def __init__(self, after_s: float = HEDGE_AFTER_S) -> None:
        self._after_s = after_s
        self._running: dict[trio.lowlevel.Task, trio.CancelScope] = {}
        self._head_start = trio.CancelScope()
        self._starting = trio.CancelScope()
        self._patience_s = math.inf

    async def run[Place](
        self, attempt: Callable[[Place], Awaitable[None]], places: Iterable[Place]
    ) -> None:
        """Make an attempt at each place, and wait for all. The first error ends them."""
        errors: list[Exception] = []

        @trio.lowlevel.enable_ki_protection  # Ctrl-C then interrupts the main task
        async def run_one(place: Place, head_start: trio.CancelScope) -> None:
            task = trio.lowlevel.current_task()
            try:
                with trio.move_on_after(self._patience_s) as self._running[task]:
                    if not self._starting.cancel_called:
                        await attempt(place)
            except Exception as error:  # noqa: BLE001 - raised below, without a group
                errors.append(error)
                nursery.cancel_scope.cancel()
            finally:
                del self._running[task]
                head_start.cancel()

        async with trio.open_nursery() as nursery:
            with self._starting:
                for place in places:
                    with trio.move_on_after(self._after_s) as self._head_start:
                        nursery.start_soon(run_one, place, self._head_start)
                        await trio.sleep_forever()
        if errors:
            raise errors[0]

    def note_progress(self) -> None:
        """Give the calling attempt its time anew, and put off the next attempt."""
        now = trio.current_time()
        self._running[trio.lowlevel.current_task()].deadline = now + self._patience_s
        self._head_start.deadline = now + self._after_s

    def limit_patience(self, seconds: float) -> None:
        """From now on, cancel each attempt that makes no progress for so long."""
        self._patience_s = seconds
        for scope in self._running.values():
            scope.deadline = min(scope.deadline, trio.current_time() + seconds)

    async def win(self) -> None:
        """Cancel all attempts but the calling one, unless another has won in the same instant."""
        await trio.lowlevel.checkpoint_if_cancelled()
        self._starting.cancel()
        for task, scope in self._running.items():
            if task is not trio.lowlevel.current_task():
                scope.cancel()
