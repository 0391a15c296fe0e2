"""Asks the kernel which descriptors are ready: by epoll, or else kqueue, poll or select.

The choice depends on what Python offers, not on the system's name. Only epoll has to be fast.
"""

import math
import os
import select
import selectors
import sys
from typing import Any, Final, Protocol

import trio

from coord import unix

READ: Final = 0x01
WRITE: Final = 0x04
BROKEN: Final = 0x08 | 0x10
"""These are epoll's bits. Elsewhere, a broken socket is ready for whatever it is watched for."""
TURN_S: Final = 0.005
"""How long a wait may block Trio's thread if it cannot see whether Trio has work."""
_ALL: Final = 1 << 30
"""No limit on events. With a limit, a poll that only waits would change whom the next one
reports."""


class Readiness(Protocol):
    """The part of `select.epoll` that a poller uses."""

    def fileno(self) -> int:
        """Return a descriptor that is readable while any is ready; -1: there is none."""

    def register(self, descriptor: int, events: int, /) -> None:
        """Watch a descriptor."""

    def modify(self, descriptor: int, events: int, /) -> None:
        """Watch a descriptor for other events."""

    def unregister(self, descriptor: int, /) -> None:
        """Stop watching a descriptor."""

    def poll(self, seconds: float, most: int, /) -> list[tuple[int, int]]:
        """Wait up to `seconds`, and return the ready descriptors with their events."""

    def close(self) -> None:
        """Release the kernel's resources."""


def open_readiness() -> Readiness:
    """Return the best mechanism that this system has."""
    if hasattr(select, "epoll"):
        epoll: Readiness = select.epoll()
        return epoll
    if hasattr(select, "kqueue") and hasattr(selectors, "KqueueSelector"):
        return SelectorReadiness(selectors.KqueueSelector())
    if hasattr(select, "poll") and hasattr(selectors, "PollSelector"):
        return SelectorReadiness(selectors.PollSelector())
    return SelectorReadiness(selectors.SelectSelector())


class SelectorReadiness:
    """A selector of the standard library, with the methods and the bits of epoll."""

    def __init__(self, selector: selectors.BaseSelector) -> None:
        self._selector = selector
        self._last = -1
        """The last descriptor of the previous poll that found too many."""

    def fileno(self) -> int:
        """Return the kqueue's descriptor; poll and select have none."""
        try:
            return int(self._selector.fileno())  # type: ignore[attr-defined]
        except AttributeError:
            return -1

    def register(self, descriptor: int, events: int) -> None:
        """Watch a descriptor."""
        wanted = selectors.EVENT_READ if events & READ else 0
        wanted |= selectors.EVENT_WRITE if events & WRITE else 0
        if wanted:
            self._selector.register(descriptor, wanted)

    def modify(self, descriptor: int, events: int) -> None:
        """Watch a descriptor for other events."""
        self.unregister(descriptor)
        self.register(descriptor, events)

    def unregister(self, descriptor: int) -> None:
        """Stop watching a descriptor."""
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)

    def poll(self, seconds: float, most: int) -> list[tuple[int, int]]:
        """Return at most `most` ready descriptors, to bound memory; round-robin if more are."""
        ready: dict[int, int] = {}
        for key, found in self._selector.select(seconds):  # kqueue reports each direction apart
            events = READ if found & selectors.EVENT_READ else 0
            events |= WRITE if found & selectors.EVENT_WRITE else 0
            ready[key.fd] = ready.get(key.fd, 0) | events
        if len(ready) <= most:
            return list(ready.items())
        taken = sorted(ready, key=lambda descriptor: (descriptor <= self._last, descriptor))[:most]
        self._last = taken[-1]
        return [(descriptor, ready[descriptor]) for descriptor in taken]

    def close(self) -> None:
        """Release the kernel's resources."""
        self._selector.close()


async def until_ready(readiness: Readiness) -> None:
    """Let other tasks run until a descriptor is ready."""
    if (descriptor := readiness.fileno()) >= 0:
        await trio.lowlevel.wait_readable(descriptor)
        return
    await trio.lowlevel.checkpoint()
    while not _wait_in_trios_stead(readiness):
        await trio.lowlevel.checkpoint()


def _wait_in_trios_stead(readiness: Readiness) -> bool:
    """Block until Trio has work or a descriptor is ready. Return whether one is ready."""
    free_s = seconds_free()
    trios = descriptor_of_trio()
    if trios is None:
        return bool(readiness.poll(min(free_s, TURN_S), _ALL))
    readiness.register(trios, READ)
    try:
        return any(each != trios for each, _events in readiness.poll(min(free_s, 60.0), _ALL))
    finally:
        readiness.unregister(trios)


class Doze:
    """Lets an idle replica wait in the kernel while no other Trio task needs the thread.

    That bypasses Trio's scheduler, one pass of which costs 0.25 ms on cold processor caches: more
    than handling a heartbeat or a ping. Create this object in the task that waits.
    """

    def __init__(self, descriptor: int) -> None:
        self._trios = descriptor_of_trio() if hasattr(select, "epoll") else None
        self._both: Any = None
        if self._trios is not None and hasattr(select, "poll"):
            self._both = select.poll()
            self._both.register(descriptor, READ)
            self._both.register(self._trios, READ)

    def wait(self, wait_ms: int) -> bool:
        """Wait for the descriptor, at most `wait_ms`. Return False as soon as Trio has work."""
        if self._both is None or not (free_ms := seconds_free() * 1000):
            return False
        ready = self._both.poll(math.ceil(min(wait_ms, free_ms)))
        return self._trios not in dict(ready) if ready else wait_ms < free_ms


def seconds_free() -> float:
    """Return how long no other task needs Trio's thread, unless an outside event arrives.

    This reads Trio's internals. Its public statistics miss tasks that the scheduler is about to
    run, and cost a fifth of an idle replica's time. They are the fallback if the internals change.
    """
    try:
        current: Any = trio.lowlevel.current_task()
        scheduler = current._runner  # noqa: SLF001
        for task in scheduler.tasks:
            if task._next_send_fn is not None:  # noqa: SLF001
                return 0.0
        deadline: float = scheduler.deadlines.next_deadline()
    except AttributeError:
        others = trio.lowlevel.current_statistics()
        free_s = 0.0 if others.tasks_runnable else others.seconds_to_next_deadline
        return max(0.0, min(TURN_S, free_s))
    return deadline if deadline == math.inf else max(0.0, deadline - trio.current_time())


def descriptor_of_trio() -> int | None:
    """Return the descriptor that is readable when a socket, signal or thread wakes a Trio task.

    Trio has no public name for it. If a release moves it, waiting only becomes more costly.
    """
    try:
        return int(trio.lowlevel.current_task()._runner.io_manager._epoll.fileno())  # type: ignore[attr-defined,unused-ignore]  # noqa: SLF001
    except AttributeError:
        return None


RING: Final = (1).to_bytes(8, sys.byteorder)
"""An eventfd takes eight bytes at a time."""


def open_bell() -> tuple[int, int]:
    """Return two descriptors. Writing `RING` to the second makes the first readable."""
    bell, button = [os.eventfd(0)] * 2 if hasattr(os, "eventfd") else os.pipe()
    unix.set_blocking(bell, False)
    return bell, button
