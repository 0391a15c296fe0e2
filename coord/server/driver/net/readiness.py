"""Asks the kernel which descriptors are ready: by epoll, or else kqueue, poll or select.

The choice depends on what Python offers, not on the system's name. Only epoll has to be fast.
"""

import os
import select
import selectors
import sys
from typing import Final, Protocol

import trio

from coord.base.host import unix

READ: Final = 0x01
WRITE: Final = 0x04
BROKEN: Final = 0x08 | 0x10
"""These are epoll's bits. Elsewhere, a broken socket is ready for whatever it is watched for."""
EDGE: Final = 1 << 31
"""Makes epoll report a descriptor once for each event, and not until it has been read."""
TURN_S: Final = 0.005
"""How long poll and select may block Trio's thread."""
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
    while True:  # poll and select have no descriptor that Trio could wait for
        await trio.lowlevel.checkpoint()
        others = trio.lowlevel.current_statistics()
        free_s = 0.0 if others.tasks_runnable else others.seconds_to_next_deadline
        if readiness.poll(max(0.0, min(TURN_S, free_s)), _ALL):
            return


RING: Final = (1).to_bytes(8, sys.byteorder)
"""An eventfd takes eight bytes at a time."""


def open_bell() -> tuple[int, int]:
    """Return two descriptors. Writing `RING` to the second makes the first readable."""
    bell, button = [os.eventfd(0)] * 2 if hasattr(os, "eventfd") else os.pipe()
    unix.set_blocking(bell, False)
    return bell, button


def has_edge_bells() -> bool:
    """Tell whether a bell may be watched with `EDGE` and never be read. A pipe would fill up."""
    return hasattr(select, "epoll") and hasattr(os, "eventfd")
