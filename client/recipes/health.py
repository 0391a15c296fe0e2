"""The periodic health check of a group's member."""

from collections.abc import Callable
from inspect import isawaitable, iscoroutinefunction
from typing import Any

import attrs
import trio

from coord.client.logs import LibraryLog
from coord.frozen import define

CHECK_SECONDS = 10.0
"""The default time between two checks."""

_log = LibraryLog("recipes.health")


@define
class HealthCheck:
    """Calls the program's check, and logs why it fails."""

    check: Callable[[], Any]
    """Fails if it returns False, raises, or takes over `seconds`. Runs in a thread unless async."""
    seconds: float = attrs.field(validator=attrs.validators.gt(0))
    """The time between two checks."""
    _threads: trio.CapacityLimiter = attrs.field(factory=lambda: trio.CapacityLimiter(1))
    """A check that hangs occupies one thread at most."""
    _told: str = attrs.field(default="", init=False)
    """Why the last check failed; "" if it passed."""

    async def passes(self, what: str) -> bool:
        """Run the check once. `what` names the member in the log."""
        reason = f"no answer within {self.seconds} s"
        with trio.move_on_after(self.seconds):
            try:
                if await self._ask() is not False:
                    self._told = ""
                    return True
                reason = "it returned False"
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
        return await said if isawaitable(said) else said  # a lambda may return a coroutine
