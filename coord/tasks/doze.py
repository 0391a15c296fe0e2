"""How an idle replica waits: in the kernel, without going through Trio.

After a pause the processor's caches are cold, and one turn of Trio's scheduler costs 0.25 ms: more
than a heartbeat or a ping. So the loop keeps the thread for as long as no other task needs it.
"""

import math
import select
from typing import Any

from coord.tasks.readiness import READ, descriptor_of_trio, seconds_free


class Doze:
    """Waits for a descriptor while Trio has nothing to do; made in the task that waits."""

    def __init__(self, descriptor: int) -> None:
        self._trios = descriptor_of_trio() if hasattr(select, "epoll") else None
        self._both: Any = None
        if self._trios is not None and hasattr(select, "poll"):
            self._both = select.poll()
            self._both.register(descriptor, READ)
            self._both.register(self._trios, READ)

    def wait(self, wait_ms: int) -> bool:
        """Wait until the descriptor is readable, or so long; False as soon as Trio has work."""
        if self._both is None or not (free_ms := seconds_free() * 1000):
            return False
        ready = self._both.poll(math.ceil(min(wait_ms, free_ms)))
        return self._trios not in dict(ready) if ready else wait_ms < free_ms
