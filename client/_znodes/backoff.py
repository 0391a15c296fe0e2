"""Pauses between the attempts of a conditional write that keeps meeting conflicts.

Of all writers that have read one version, only one succeeds. Without pauses, the requests for each
change therefore grow with the number of writers.

1. A writer retries at once after its first conflicts, which is fastest if writers are few.
2. After each further conflict it pauses for a random time up to a *bound*. The bound begins at the
   duration of a few attempts, and grows exponentially. Of many busy writers, a few then go on at
   full speed while the others sleep. Bounds that grow more slowly are fairer, and halve the rate.
3. Beside one faster writer, a writer meets conflicts however long it pauses. So that it does not
   starve, the later pauses of one change use less and less of the bound.
"""

import math
import random
from typing import Final

import trio

FREE_CONFLICTS: Final = 12
"""With fewer, a burst of four writers leads to pauses of a second while the counter stands idle."""
GROWTH: Final = 8
PAUSE_SECONDS_MAX: Final = 2.0
"""With much shorter pauses, dozens of writers with slow round trips would keep colliding."""
FULL_PAUSES: Final = 6
"""With fewer, the pauses would no longer keep dozens of writers apart."""


class Backoff:
    """The pauses of one change. Create it right before the first attempt."""

    def __init__(self) -> None:
        self._began = trio.current_time()
        self._conflicts = 0
        self._attempt_seconds = math.inf
        """The shortest attempt so far, because a longer one may have waited for a connection."""

    async def after_conflict(self) -> None:
        """Return when the next attempt is due."""
        self._attempt_seconds = min(self._attempt_seconds, trio.current_time() - self._began)
        self._conflicts += 1
        if (pause := self._conflicts - FREE_CONFLICTS) > 0:
            grown = self._attempt_seconds * GROWTH ** min(pause, FULL_PAUSES)
            bound = min(grown, PAUSE_SECONDS_MAX) * min(1, FULL_PAUSES / pause)
            await trio.sleep(random.uniform(0, bound))
        self._began = trio.current_time()
