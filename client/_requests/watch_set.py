"""Waits for a change of any of several znodes."""

from typing import Self

import trio

from coord.base.wire.numbers import WatcherType
from coord.client._base.runtime.spawning import spawn
from coord.client._session.watch_registry import Waiter, WatchRegistry


class WatchSet:
    """The znodes that one task waits for while a block runs.

    Call `begin`, then `expect` before each read, so that no later change is missed. `wait` drops
    the znodes that were not expected since `begin`.
    """

    def __init__(self, watches: WatchRegistry) -> None:
        self._watches = watches
        self._waiters: dict[tuple[str, WatcherType], Waiter] = {}
        self._expected: set[tuple[str, WatcherType]] = set()

    def begin(self) -> None:
        """Start a new series of reads."""
        self._expected.clear()

    def expect(self, path: str, kind: WatcherType) -> None:
        """Say that a znode is about to be read, with a watch."""
        key = (path, kind)
        self._expected.add(key)
        if key not in self._waiters:
            self._waiters[key] = self._watches.wait_for(path, kind)
        self._waiters[key].lower_flag()

    async def wait(self) -> None:
        """Wait for a change of any znode that was expected since `begin`."""
        for key in self._waiters.keys() - self._expected:
            self._watches.leave(self._waiters.pop(key))
        async with trio.open_nursery() as nursery:

            async def wait_for(waiter: Waiter) -> None:
                await waiter.wait()
                nursery.cancel_scope.cancel()

            for waiter in self._waiters.values():
                spawn(nursery, wait_for, waiter)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        for waiter in self._waiters.values():
            self._watches.leave(waiter)
        self._waiters.clear()
