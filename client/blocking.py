"""The client for threads and plain scripts: the same names and recipes, without Trio.

    with client.blocking.connect("host:2181") as zk:
        with zk.lock("/locks/nightly") as held:
            work(held.token)

All clients of a process live in one thread of their own. A body cannot be cancelled here. When its
lock is lost, what it waits for in this library ends at once, its next use of the library raises
LockLost, and `held.on_lost(function)` has a function called at once in another thread.
"""

from contextlib import AbstractAsyncContextManager
from functools import partial, wraps
from importlib import import_module
from typing import Any

from coord import client
from coord.client import stubs
from coord.client.bridge import trio_thread
from coord.client.shared import shared
from coord.client.threads import THREADS, Ended, ThreadScope, fail_after

__all__ = ["Ended", "connect", "entered", "fail_after", "shared"]

_ELSEWHERE = {
    "Ensemble": "coord.client.testing",
    "BaseHold": "coord.client.recipes.holding",
    "Iteration": "coord.client.watches",
    "Operations": "coord.client.operations",
}
"""Classes that methods return and `coord.client` does not export."""

stubs.refresh()


@wraps(client.connect)
def connect(*arguments: Any, **settings: Any) -> ThreadScope:
    """Keep a session while a block runs: see `client.connect`."""
    return THREADS.block(trio_thread(), partial(client.connect, *arguments, **settings))


def entered(manager: AbstractAsyncContextManager[Any]) -> ThreadScope:
    """Enter in the thread what was made for Trio, as the test kit.

    with client.blocking.entered(testing.ensemble()) as servers, servers.connect() as zk:
        zk.create("/a")
    """
    return THREADS.block(trio_thread(), lambda: manager)


def __getattr__(name: str) -> Any:
    """Return what the client for Trio has by that name: a class that waits as it is here."""
    if name not in client.__all__ and name not in _ELSEWHERE:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    found = getattr(import_module(_ELSEWHERE.get(name, client.__name__)), name)
    return (isinstance(found, type) and THREADS.remote_class(found)) or found
