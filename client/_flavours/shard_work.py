"""Runs the work of each shard in a thread or an asyncio task of its own.

Other callbacks run in the caller, one at a time. Here the caller only starts the thread or task,
which so inherits its context and its event loop.
"""

import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from coord.client._flavours.bridge import HOME, Abandoned, Body, TrioThread, Visit, nothing
from coord.client._recipes.shards import Shard


class Launch:
    """One call of a shard's work, from the Trio thread's request to its end."""

    def __init__(self, inside: Any, work: Callable[..., Any], shard: Shard) -> None:
        self.inside = inside
        """A `ThreadBody` or a `TaskBody`."""
        self.body: Body = inside.body
        self.work = work
        self.shard = shard
        self.name = f"shard {shard.path}"
        self._begun = trio.Event()
        self._decided = threading.Lock()
        """Whoever takes it first decides: the new thread or task to begin, or Trio to skip it."""

    def may_begin(self) -> bool:
        """Whether the work is still wanted. If so, the caller must report its end to `body`."""
        if not self._decided.acquire(blocking=False):
            return False
        self.body.thread.soon(self._begun.set)
        return True

    async def run(self, start: Callable[[Launch], Any]) -> None:
        """Have the caller call `start`, and wait until the work has ended or cannot begin."""
        # A caller that gives up ends the body of its latest visit, so that is not the work's body.
        HOME.get()(Visit(partial(start, self), Body(self.body.thread, nothing)))
        try:
            await self._begun.wait()
        except trio.Cancelled:
            if self._decided.acquire(blocking=False):
                raise
        try:
            await self.body.run((self.shard,))
        except Abandoned:
            await (
                trio.lowlevel.checkpoint_if_cancelled()
            )  # it ended before `body.run` could tell it
            raise


def launching(
    inside: Callable[[TrioThread], Any],
    thread: TrioThread,
    work: Callable[..., Any],
    start: Callable[[Launch], Any],
) -> Callable[[Shard], Awaitable[None]]:
    """Wrap the program's work, so that a Trio task can await it."""
    return lambda shard: Launch(inside(thread), work, shard).run(start)
