"""Follows the first contender of a queue, which may be a reservation that still waits."""

from collections.abc import Callable
from contextlib import suppress

import trio

from coord.base.wire.errors import NoNode
from coord.base.wire.locks.holders import (
    GRANT_POLL_SECONDS,
    has_left,
    holds_when_first,
    is_reserved,
)
from coord.base.wire.numbers import WatcherType
from coord.client._base.znodes import Stat, parent_of
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.reserving import read_reservation
from coord.client._requests.calls import Calls
from coord.client._session.watch_registry import Waiter


async def head_holds(calls: Calls, path: str, stat: Stat) -> bool:
    """Whether the first contender, whose znode was just read, holds the lock."""
    if not is_reserved(path, stat.ephemeral_owner):
        return True
    reply = await read_reservation(calls, parent_of(path), stat.ephemeral_owner)
    return not has_left(reply, stat.czxid) and holds_when_first(reply.stage)


async def until_event_or_poll(waiter: Waiter) -> None:
    """Wait for a watch event or the poll interval, since not every grant fires an event."""
    with trio.move_on_after(GRANT_POLL_SECONDS):
        await waiter.wait()


async def watch_queue(queue: LockQueue, changed: Callable[[], object]) -> None:
    """Call `changed` once the watches are set, and after each change, until cancelled.

    A change is that a contender joins or leaves, or that the first is granted or updates its data.
    """
    watches = queue.calls.watches
    waiter = watches.wait_for(queue.parent, WatcherType.CHILDREN)
    try:
        while True:
            waiter.lower_flag()
            if head := await _watch_children(queue):
                await _follow_head(queue.calls, head, waiter, changed)
            else:
                changed()
                await waiter.wait()
    finally:
        watches.leave(waiter)


async def _watch_children(queue: LockQueue) -> str:
    """Set the watches on a queue's parent. Return the first contender's path; "" for none."""
    if await queue.calls.exists(queue.parent, watch=True):
        with suppress(NoNode):  # the parent was just deleted, which fires the `exists` watch
            names, _ = await queue.calls.children(queue.parent, watch=True)
            if contenders := await queue.contenders_among(names):
                return f"{queue.parent}/{contenders[0].name}"
    return ""


async def _follow_head(
    calls: Calls, path: str, waiter: Waiter, changed: Callable[[], object]
) -> None:
    """Watch the first contender and call `changed`; return at the next event, or at its grant."""
    data_waiter = calls.watches.wait_for(path, WatcherType.DATA)
    data_waiter.then = waiter.raise_flag
    try:
        znode = await calls.find(path, watch=True)
        if znode is None:
            changed()
            return
        holds = await head_holds(calls, path, znode.stat)
        changed()  # after our read, or the caller could miss a grant between its read and ours
        if holds:
            await waiter.wait()
        while not (holds or waiter.is_raised):
            await until_event_or_poll(waiter)
            holds = await head_holds(calls, path, znode.stat)
    finally:
        calls.watches.leave(data_waiter)
