"""Asking again and again whether something works."""

from collections.abc import Callable
from inspect import isawaitable, iscoroutinefunction
from typing import Any

import attrs
import trio

from coord.client.logs import LibraryLog
from coord.frozen import define

CHECK_SECONDS = 10.0
"""How long between two checks."""

_log = LibraryLog("recipes.health")


@define
class HealthCheck:
    """A question to the program itself."""

    check: Callable[[], Any]
    """Passes unless it returns False, raises an error, or takes longer than the time between two.
    One that is not async runs in a thread."""
    seconds: float = attrs.field(validator=attrs.validators.gt(0))
    """How long between two."""
    _threads: trio.CapacityLimiter = attrs.field(factory=lambda: trio.CapacityLimiter(1))
    """One that hangs keeps no more than one thread."""
    _told: str = attrs.field(default="", init=False)
    """Why it failed the last time; "" when it passed."""

    async def passes(self, what: str) -> bool:
        """Ask once; `what` is for the log."""
        reason = f"no answer within {self.seconds} s"
        with trio.move_on_after(self.seconds):
            try:
                if await self._ask() is not False:
                    self._told = ""
                    return True
                reason = "it says so"
            except Exception as error:  # noqa: BLE001  (whatever it is, it does not work)
                reason = repr(error)
        if reason != self._told:
            _log.warning("%s fails its check: %s", what, reason)
            self._told = reason
        return False

    async def _ask(self) -> Any:
        if iscoroutinefunction(self.check):
            return await self.check()
        said = await trio.to_thread.run_sync(
            self.check, abandon_on_cancel=True, limiter=self._threads
        )
        return await said if isawaitable(said) else said  # of a lambda around one that is async
