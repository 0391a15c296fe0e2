"""How the kernel is asked which descriptors are ready: epoll, else kqueue, poll or select.

The choice goes by what Python has, not by the system's name. Only epoll has to be fast.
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
"""The bits are epoll's. Elsewhere a broken socket is ready for whatever it is watched for."""
TURN_S: Final = 0.005
"""How long a wait may keep Trio's thread when nothing tells that Trio has work."""
_ALL: Final = 1 << 30
"""A look that serves nobody must not cost any descriptor its turn."""


class Readiness(Protocol):
    """The part of `select.epoll` that a poller uses."""

    def fileno(self) -> int:
        """Return a descriptor that is readable while any is ready; -1: there is none."""

    def register(self, descriptor: int, events: int, /) -> None:
        """Watch a descriptor."""

    def modify(self, descriptor: int, events: int, /) -> None:
        """Watch it for other events."""

    def unregister(self, descriptor: int, /) -> None:
        """Forget it."""

    def poll(self, seconds: float, most: int, /) -> list[tuple[int, int]]:
        """Wait so long at most; return the descriptors that are ready, with their events."""

    def close(self) -> None:
        """Give back what the kernel keeps."""


def open_readiness() -> Readiness:
    """Return the best that the system has."""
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
        """The descriptor after which the last poll that found too many has stopped."""

    def fileno(self) -> int:
        """Return the kqueue's descriptor; poll and select have none."""
        try:
            return int(self._selector.fileno())  # type: ignore[attr-defined]
        except AttributeError:
            return -1

    def register(self, descriptor: int, events: int) -> None:
        """Watch a descriptor; a selector refuses one that is watched for nothing."""
        wanted = selectors.EVENT_READ if events & READ else 0
        wanted |= selectors.EVENT_WRITE if events & WRITE else 0
        if wanted:
            self._selector.register(descriptor, wanted)

    def modify(self, descriptor: int, events: int) -> None:
        """Watch it for other events."""
        self.unregister(descriptor)
        self.register(descriptor, events)

    def unregister(self, descriptor: int) -> None:
        """Forget it."""
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)

    def poll(self, seconds: float, most: int) -> list[tuple[int, int]]:
        """Return what is ready. Too many take turns: a round's memory grows with their number."""
        ready: dict[int, int] = {}
        for key, found in self._selector.select(seconds):  # kqueue tells each direction apart
            events = READ if found & selectors.EVENT_READ else 0
            events |= WRITE if found & selectors.EVENT_WRITE else 0
            ready[key.fd] = ready.get(key.fd, 0) | events
        if len(ready) <= most:
            return list(ready.items())
        taken = sorted(ready, key=lambda descriptor: (descriptor <= self._last, descriptor))[:most]
        self._last = taken[-1]
        return [(descriptor, ready[descriptor]) for descriptor in taken]

    def close(self) -> None:
        """Give back what the kernel keeps."""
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
    """Wait until Trio has work, or until a descriptor is ready; return whether one is."""
    free_s = seconds_free()
    trios = descriptor_of_trio()
    if trios is None:
        return bool(readiness.poll(min(free_s, TURN_S), _ALL))
    readiness.register(trios, READ)
    try:
        return any(each != trios for each, _events in readiness.poll(min(free_s, 60.0), _ALL))
    finally:
        readiness.unregister(trios)


def seconds_free() -> float:
    """Return for how long no other task needs Trio's thread, unless something comes from outside.

    Trio's statistics leave out the tasks that have yet to run in the present turn, and cost a fifth
    of an idle replica's time. They serve only if a release of Trio changes its scheduler.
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
    """Return what is readable when a socket, a signal or a thread has something for a task.

    Trio has no public name for it. If a release moves it, replicas only wait less cheaply.
    """
    try:
        return int(trio.lowlevel.current_task()._runner.io_manager._epoll.fileno())  # type: ignore[attr-defined,unused-ignore]  # noqa: SLF001
    except AttributeError:
        return None


RING: Final = (1).to_bytes(8, sys.byteorder)
"""An eventfd takes eight bytes at a time, and adds them up as numbers."""


def open_bell() -> tuple[int, int]:
    """Return a descriptor, and one that makes it readable when a thread writes `RING` to it.

    Both are the same eventfd, or the ends of a pipe.
    """
    bell, button = [os.eventfd(0)] * 2 if hasattr(os, "eventfd") else os.pipe()
    unix.set_blocking(bell, False)
    return bell, button
