"""The client for asyncio: the same names and recipes as in Trio.

    async with client.asyncio.connect("host:2181") as zk:
        async with zk.lock("/locks/nightly") as held:
            await work(held.token)

A lost lock cancels the body, and LockLost comes out of the block. `asyncio.timeout` and cancelled
tasks end what waits, and nothing is left behind. All clients of a process live in one thread of
their own: a session lives on while the loop is busy.
"""

from contextlib import AbstractAsyncContextManager
from functools import partial, wraps
from typing import Any, TypeVar, Unpack, cast

from coord import client
from coord.client import stubs
from coord.client.asyncio_tasks import ASYNCIO
from coord.client.bridge import trio_thread
from coord.client.config import ClientConfig, Overrides
from coord.client.shared import EarlySharing, shared_class

__all__ = ["connect", "entered", "shared"]

Result = TypeVar("Result")

stubs.refresh()


@wraps(client.connect)
def connect(*arguments: Any, **settings: Any) -> Any:
    """Keep a session while a block runs: see `client.connect`."""
    return ASYNCIO.block(trio_thread(), partial(client.connect, *arguments, **settings))


class SharedAsyncioClient(EarlySharing, shared_class(ASYNCIO)):  # type: ignore[misc]
    """A client without a block, for any event loop."""

    def __reduce__(self) -> tuple[Any, ...]:
        return shared, (self._config,)  # another process has one of its own


def shared(hosts: str | ClientConfig, **overrides: Unpack[Overrides]) -> client.Client:
    """Return the client that all event loops of this process share for these settings.

        zk = client.asyncio.shared("host:2181")

        async def view(request):
            async with zk.lock("/locks/orders"):
                ...

    For programs that run one loop after another, as Django's async views under WSGI, Celery's tasks
    and notebooks. There is no block. It connects at its first use, without blocking the loop, again
    after a fork, and closes the session when the process ends.
    """
    return cast("client.Client", SharedAsyncioClient.of(hosts, overrides))


def entered(
    manager: AbstractAsyncContextManager[Result],
) -> AbstractAsyncContextManager[Result]:
    """Enter in the thread what was made for Trio, as the test kit.

    async with client.asyncio.entered(testing.ensemble()) as servers, servers.connect() as zk:
        await zk.create("/a")
    """
    return ASYNCIO.block(trio_thread(), lambda: manager)


def __getattr__(name: str) -> Any:
    """Return what the client for Trio has by that name: errors and annotations are the same."""
    if name not in client.__all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(client, name)
