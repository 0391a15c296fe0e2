"""What a start may have to wait for: it ends when a signal comes, or what is waited for.

Meanwhile the service manager is told so, and asked for more time.
"""

import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar

import trio

from coord import names
from coord.config import Config
from coord.tasks.address_file import stored_addresses
from coord.tasks.service_manager import ServiceManager
from coord.tasks.sockets import await_places
from coord.tasks.tls import await_certificate

T = TypeVar("T")


async def can_begin(
    config: Config,
    warn: Callable[[str], None],
    service_manager: ServiceManager,
    signals: AsyncIterator[int],
) -> bool:
    """Wait until the addresses to listen at are this host's, and its certificate is valid.

    False when a signal came before.
    """

    async def wait() -> bool:
        names.recall(stored_addresses(config.data_dir))
        for place in (*config.places.values(), *(each.peer for each in config.replicas)):
            names.learn(place.host)  # side by side, for each may take seconds
        await await_places(config.places, warn)
        if config.tls is not None:
            await await_certificate(config.tls, warn)
        return True

    status = "waiting until this host has its addresses, or for its certificate"
    return await before_a_signal(wait, status, service_manager, signals) or False


async def before_a_signal(
    wait: Callable[[], Awaitable[T]],
    status: str,
    service_manager: ServiceManager,
    signals: AsyncIterator[int],
) -> T | None:
    """Return what was waited for; None when a signal came before."""
    found: T | None = None

    async def find() -> None:
        nonlocal found
        found = await wait()
        nursery.cancel_scope.cancel()

    async def ask_for_patience() -> None:
        while True:
            await trio.sleep(1)  # most need not wait, and a failed start would keep this status
            service_manager.look(serves=False, status=status, now=time.monotonic())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(find)
        nursery.start_soon(ask_for_patience)
        await anext(signals)
        nursery.cancel_scope.cancel()
    return found
