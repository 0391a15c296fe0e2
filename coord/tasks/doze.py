"""How an idle replica waits: in the kernel, without going through Trio.

After a pause the processor's caches are cold, and one turn of Trio's scheduler costs 0.25 ms: more
than a heartbeat or a ping. So the loop keeps the thread for as long as no other task needs it.
"""

import math
import select

import trio


class Doze:
    """Waits for a descriptor while Trio has nothing to do; made in the task that waits."""

    def __init__(self, descriptor: int) -> None:
        self._trios = _descriptor_of_trio()
        self._both = select.poll()
        if self._trios is not None:
            self._both.register(descriptor, select.POLLIN)
            self._both.register(self._trios, select.POLLIN)

    def wait(self, wait_ms: int) -> bool:
        """Wait until the descriptor is readable, or so long; False as soon as Trio has work."""
        others = trio.lowlevel.current_statistics()
        if self._trios is None or others.tasks_runnable:
            return False
        free_ms = max(0.0, others.seconds_to_next_deadline * 1000)
        ready = self._both.poll(math.ceil(min(wait_ms, free_ms)))
        return self._trios not in dict(ready) if ready else wait_ms < free_ms


def _descriptor_of_trio() -> int | None:
    """Return what is readable when a socket, a signal or a thread has something for a task.

    Trio has no public name for it. If a release moves it, replicas only wait less cheaply.
    """
    try:
        return int(trio.lowlevel.current_task()._runner.io_manager._epoll.fileno())  # type: ignore[attr-defined,unused-ignore]  # noqa: SLF001
    except AttributeError:
        return None
