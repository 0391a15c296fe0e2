"""Pauses between the attempts of a conditional write that keeps meeting conflicts.

Of all writers that have read one version, only one succeeds. Without pauses, the requests for each
change therefore grow with the number of writers.

1. A writer retries at once after its first few conflicts, which is fastest if writers are few.
2. After a further conflict it pauses for a random time up to a *bound*. Each conflict raises the
   bound by the duration of a few attempts. Doubling it would leave writers asleep long after the
   others have finished.
3. The bound outlasts the change, and shrinks by the time that passes without a conflict. Otherwise
   each busy writer would start again at rule 1 after each success.
4. Beside one faster writer, a writer meets conflicts however long it pauses. So that it does not
   starve, each change inherits only a part of the bound, and the later pauses of one change use
   less and less of it.
"""

import math
import random
from typing import Final

import trio

FREE_CONFLICTS: Final = 3
STEP_ATTEMPTS: Final = 3
PAUSE_SECONDS_MAX: Final = 2.0
"""With much shorter pauses, dozens of writers with slow round trips would keep colliding."""
INHERITED: Final = 7 / 8
FULL_PAUSES: Final = 4
"""With fewer, the pauses would no longer keep a hundred writers apart."""

Bounds = dict[str, float]
"""For each path at which one client has paused lately, when its bound will have shrunk to 0."""


class Backoff:
    """The pauses of one change. Create it right before the first attempt."""

    def __init__(self, bounds: Bounds, path: str) -> None:
        self._bounds = bounds
        self._path = path
        self._began = trio.current_time()
        self._bound = INHERITED * max(0.0, bounds.get(path, -math.inf) - self._began)
        self._conflicts = 0
        self._pauses = 0
        self._attempt_seconds = math.inf
        """The shortest attempt so far, because a longer one may have waited for a connection."""

    async def after_conflict(self) -> None:
        """Return when the next attempt is due."""
        self._attempt_seconds = min(self._attempt_seconds, trio.current_time() - self._began)
        self._conflicts += 1
        if self._bound or self._conflicts > FREE_CONFLICTS:
            raised = self._bound + STEP_ATTEMPTS * self._attempt_seconds
            self._bound = min(raised, PAUSE_SECONDS_MAX)
            self._pauses += 1
            await trio.sleep(random.uniform(0, self._bound) * min(1, FULL_PAUSES / self._pauses))
            self._remember(trio.current_time())
        self._began = trio.current_time()

    def _remember(self, now: float) -> None:
        self._bounds[self._path] = now + self._bound
        for path in [path for path, ends in self._bounds.items() if ends <= now]:
            del self._bounds[path]
