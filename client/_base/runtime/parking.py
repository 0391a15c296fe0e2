"""Lets a Trio task wait for something that has room for one callback."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

import trio


class Settling(Protocol):
    """Something that is settled once, such as a request."""

    @property
    def is_settled(self) -> bool:
        """Whether the wait is over."""

    def when_settled(self, function: Callable[[], object] | None) -> None:
        """Set the function to call when it is settled."""

    def _abandon(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        """Answer the cancellation of the waiting task, and drop the function if it succeeds."""


async def park(on: Settling) -> None:
    """Wait until it is settled. This costs less than a `trio.Event`."""
    if not on.is_settled:
        on.when_settled(partial(trio.lowlevel.reschedule, trio.lowlevel.current_task()))
        try:
            await trio.lowlevel.wait_task_rescheduled(on._abandon)  # noqa: SLF001
        finally:
            # If the wait itself raised, as with RecursionError, the function must not wake the
            # task later from some other wait.
            on.when_settled(None)
