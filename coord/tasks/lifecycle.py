"""A replica's start and end. A signal cuts their waits short."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, TypeVar

import attrs
import trio

from coord import frozen, jute, names
from coord.config import Config
from coord.replica.replica import Replica
from coord.status.event_log import Level, Line
from coord.tasks.address_file import stored_addresses
from coord.tasks.service_manager import ServiceManager
from coord.tasks.sockets import await_places
from coord.tasks.tls import await_certificate

T = TypeVar("T")
HAND_OVER_S: Final = 2.0
POLL_S: Final = 0.01
WARM_UP_AFTER_S: Final = 0.05
"""The first clients are served before that."""


async def warm_up() -> None:
    """Complete the classes that an election needs, one by one; a fail-over would wait 5 ms."""
    await trio.sleep(WARM_UP_AFTER_S)
    for cls in frozen.incomplete():
        if cls.__module__.startswith(("coord.consensus.", "coord.replica.messages")):
            attrs.fields(cls)
            if hasattr(cls, "TAG"):  # a message
                jute.compile_codec(cls)
            await trio.lowlevel.checkpoint()


async def can_begin(
    config: Config,
    warn: Callable[[str], None],
    service_manager: ServiceManager,
    signals: AsyncIterator[int],
) -> bool:
    """Wait until this host has its addresses and its certificate is valid; False on a signal."""

    async def wait() -> bool:
        names.recall(stored_addresses(config.data_dir))
        for place in (*config.places.values(), *(each.peer for each in config.replicas)):
            names.learn(place.host)  # in parallel, because each may take seconds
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
    """Return the result of `wait`, or None on a signal. Extends the start timeout meanwhile."""

    async def extend_timeout() -> None:
        while True:
            await trio.sleep(1)  # most starts do not wait, and a failed one would keep this status
            service_manager.look(serves=False, status=status, now=time.monotonic())

    return await _until_signal(signals, wait, extend_timeout)


async def hand_over(
    replica: Replica,
    hurry: Callable[[], None],
    tell: Callable[[Line], None],
    signals: AsyncIterator[int],
) -> None:
    """Have a leader resign and wait for a successor, if another voter is connected."""
    node = replica.node

    def leads() -> bool:
        return node.established and node.leader == replica.id

    async def has_successor() -> bool:
        with trio.move_on_after(HAND_OVER_S):
            while leads():  # noqa: ASYNC110 - the node has no event to wait for
                await trio.sleep(POLL_S)
        return not leads()

    if not leads() or replica.links.ready.keys().isdisjoint(node.membership.other_voters):
        return
    node.resign()
    hurry()
    found = await _until_signal(signals, has_successor)
    if found is None:
        tell(Line(Level.INFO, "ending without a successor: a second signal came"))
    elif not found:
        tell(Line(Level.WARNING, "no successor took over; leaving without a leader"))


async def _until_signal(
    signals: AsyncIterator[int],
    wait: Callable[[], Awaitable[T]],
    *meanwhile: Callable[[], Awaitable[None]],
) -> T | None:
    found: T | None = None

    async def find() -> None:
        nonlocal found
        found = await wait()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for task in (find, *meanwhile):
            nursery.start_soon(task)
        await anext(signals)
        nursery.cancel_scope.cancel()
    return found
