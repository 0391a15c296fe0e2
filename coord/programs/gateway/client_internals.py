"""Wraps every private part of the client library that the gateway uses.

When you change the client's internals, check this module and the code that uses its results.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from coord.base.wire.connection import Reply
from coord.client import Client, SessionExpired
from coord.client._flavours.asyncio_tasks import ASYNCIO
from coord.client._locks.queue.departures import Holder as LockHolder
from coord.client._locks.queue.departures import Refused
from coord.client._locks.queue.layouts import SEEN
from coord.client._locks.queue.lock_queue import LockQueue
from coord.client._locks.queue.queue_head import watch_queue
from coord.client._locks.queue.reserving import Granted, Reservations
from coord.client._requests.calls import Calls
from coord.client._session.listeners import Change
from coord.client._watches.events import Events
from coord.client._watches.feed import RESERVED, Feed
from coord.client._watches.mirror import Sight, ZnodeRead

__all__ = [
    "RESERVED",
    "Calls",
    "Change",
    "CountingFeed",
    "Granted",
    "LockHolder",
    "Refused",
    "calls_of",
    "events_with_gaps",
    "full_lock_path",
    "full_path",
    "lock_queue",
    "ping",
    "reservations_of",
    "run_in_trio",
    "trio_client",
    "watch_queue",
]


def trio_client(proxy: Any) -> Client:
    """Return the Trio client that an asyncio client wraps."""
    zk: Client = proxy._target
    return zk


async def run_in_trio[Result](
    proxy: Any, work: Callable[..., Awaitable[Result]], *arguments: object
) -> Result:
    """Run `work(zk, *arguments)` in the Trio thread of a client for asyncio."""
    result: Result = await ASYNCIO.call(proxy, partial(work, trio_client(proxy), *arguments))
    return result


def calls_of(zk: Client) -> Calls:
    """Return the client's request layer, which takes full paths."""
    return zk._calls


def reservations_of(zk: Client) -> Reservations:
    """Return the client's operations on reservations, which take full paths."""
    return zk._reservations


async def ping(zk: Client) -> None:
    """Wait for the answer to a ping. It needs no login, and coord answers it only with a quorum."""
    loop = zk._calls.loop
    while True:
        with suppress(SessionExpired):
            return await loop.prove(await loop.attached(), "ping")


def full_path(zk: Client, path: str) -> str:
    """Return the path as the servers know it, with the client's chroot."""
    return zk._full(path)


def full_lock_path(zk: Client, path: str) -> str:
    """Return the full path of a lock, which must not be the root."""
    return zk._below_root(path)


def lock_queue(zk: Client, path: str) -> LockQueue:
    """Return a lock's queue, for reading and watching."""
    return zk._observed_queue(path, SEEN["coord"])


def events_with_gaps(zk: Client, path: str) -> Events:
    """Watch a subtree for a consumer that tolerates missed events.

    The client then remains free to move to another replica.
    """
    events = Events(zk._calls, zk._full(path), recursive=True)
    events._stream.shows_gaps = False
    return events


class CountingFeed(Feed):
    """Reads a subtree into a mirror, and counts the bytes of the replies."""

    def __init__(self, zk: Client, path: str, sight: Sight) -> None:
        super().__init__(zk._calls, zk._full(path), sight)
        self.received_bytes = 0

    def _find(self, read: ZnodeRead, reply: Reply) -> None:
        self.received_bytes += len(reply.body)
        super()._find(read, reply)
