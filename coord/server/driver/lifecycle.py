"""The steps of a replica's start and shutdown. A signal interrupts any wait in them."""

import gc
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from types import FunctionType
from typing import Final

import attrs
import trio

from coord.base import frozen, jute
from coord.base.host import dns
from coord.core.replica.replica import Replica
from coord.core.status.event_log import Level, Line
from coord.server.config import Config
from coord.server.driver.disk.folder_chores import stored_addresses
from coord.server.driver.draining import Drain, others_can_serve, should_drain
from coord.server.driver.monitoring import NOT_COMPILED
from coord.server.driver.net.sockets import await_places
from coord.server.driver.net.tls import await_certificate
from coord.server.driver.service_manager import ServiceManager
from coord.server.storage.file_systems import doubts

HAND_OVER_S: Final = 2.0
POLL_S: Final = 0.01
WARM_UP_AFTER_S: Final = 0.05
"""`warm_up` waits this long, so that the first clients are served first."""
GARBAGE_OBJECTS: Final = 50_000
"""The garbage collector's first threshold. It is high because little here is cyclic."""
SWITCH_S: Final = 0.0002
"""How long a thread waits for the GIL before it demands it: less than a slice of a long job."""
LATE_IMPORTS = ("encodings.idna", "encodings.latin_1", "encodings.unicode_escape", "_strptime")
"""Python imports these at their first use, when an upgrade may have replaced their files."""


def log_start(
    config: Config, tell: Callable[[Line], None], warn: Callable[[str], None], *, began_empty: bool
) -> None:
    """Log where the replica serves, and what is doubtful about its build or its file system."""
    clients = " and ".join(str(each) for each in (config.listen, config.tls_client_address) if each)
    where = f"clients at {clients}, data in {config.data_dir}"
    if began_empty:  # this reveals a wrong path or a missing volume
        where += ", an empty folder"
    build = "not compiled" if isinstance(Replica.__init__, FunctionType) else "compiled"
    tell(Line(Level.INFO, f"started, {where} ({build})"))
    if NOT_COMPILED:
        warn(
            f"this installation could not be compiled: {NOT_COMPILED}. A write takes up to twice"
            " the processor time: install Python's headers and a C compiler (on Debian: gcc"
            " libc6-dev), then run `pip install --force-reinstall --no-cache-dir"
            " --no-deps .` in the folder with the source of coord"
        )
    for doubt in doubts(config.data_dir, os.environ):
        warn(doubt)


@contextmanager
def quick_thread_switches() -> Iterator[None]:
    """Keep a loop that always has more work from starving the threads that write the log.

    Between two slices of a long job, the loop releases the GIL too briefly for a thread to wake up
    and take it. Yet each release restarts that thread's wait, so Python's 5 ms would never pass.
    """
    before_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_S)
    try:
        yield
    finally:
        sys.setswitchinterval(before_s)


def finish_loading() -> None:
    """Import LATE_IMPORTS, then hide all objects from the collector: they live until the end."""
    with suppress(ImportError, OSError):  # a request that needs the module will report the error
        for name in LATE_IMPORTS:
            import_module(name)
    gc.collect()
    gc.freeze()
    gc.set_threshold(GARBAGE_OBJECTS, 20, 20)


async def warm_up() -> None:
    """Build the lazy classes that an election needs; else the first fail-over spends 5 ms on it."""
    await trio.sleep(WARM_UP_AFTER_S)
    for cls in frozen.incomplete():
        if cls.__module__.startswith(("coord.core.consensus.", "coord.core.replica.messages")):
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
        dns.recall(stored_addresses(config.data_dir))
        for place in (*config.places.values(), *(each.peer for each in config.replicas)):
            dns.learn(place.host)  # in parallel, because each may take seconds
        await await_places(config.places, warn)
        if config.tls is not None:
            await await_certificate(config.tls, warn)
        return True

    status = "waiting until this host has the configured addresses and a valid certificate"
    return await before_a_signal(wait, status, service_manager, signals) or False


async def before_a_signal[T](
    wait: Callable[[], Awaitable[T]],
    status: str,
    service_manager: ServiceManager,
    signals: AsyncIterator[int],
) -> T | None:
    """Return the result of `wait`, or None on a signal. Meanwhile, extend systemd's timeout."""

    async def extend_timeout() -> None:
        while True:
            # Sleep first, or a start that fails at once would keep showing this status.
            await trio.sleep(1)
            service_manager.notify(serves=False, status=status, now=time.monotonic())

    return await _until_signal(signals, wait, extend_timeout)


async def prepare_stop(
    replica: Replica,
    hurry: Callable[[], None],
    tell: Callable[[Line], None],
    signals: AsyncIterator[int],
) -> None:
    """Announce the stop, hand over if this replica leads, and drain its clients if it has many."""
    replica.announce_stop()
    hurry()
    drains = should_drain(replica)
    if await hand_over(replica, hurry, tell, signals) and drains:
        await _drain(replica, hurry, tell, signals)


async def _drain(
    replica: Replica,
    hurry: Callable[[], None],
    tell: Callable[[Line], None],
    signals: AsyncIterator[int],
) -> None:
    def now_ms() -> int:
        return int(trio.current_time() * 1000)

    async def close_connections() -> str:
        drain = Drain(replica, now_ms())
        while not drain.is_over(now_ms()):
            drain.step(now_ms())
            hurry()
            await trio.sleep(POLL_S)
        if others_can_serve(replica):
            return "the drain is over"
        return "the other replicas cannot serve without this one"

    connections = replica.clients.connections
    text = f"draining: this replica closes its {len(connections)} client connections within 5 s"
    tell(Line(Level.INFO, text))
    reason = await _until_signal(signals, close_connections) or "a second signal came"
    text = f"{reason}: this replica stops now (client connections left: {len(connections)})"
    tell(Line(Level.INFO, text))


async def hand_over(
    replica: Replica,
    hurry: Callable[[], None],
    tell: Callable[[Line], None],
    signals: AsyncIterator[int],
) -> bool:
    """If this replica leads, resign and wait for a successor.

    It waits only while some connected voter is not stopping too.

    Return False if the replica must stop at once: it still leads, or a second signal came.
    """
    node = replica.node

    def leads() -> bool:
        return node.established and node.leader == replica.id

    def awaits_successor() -> bool:
        staying = replica.links.ready.keys() - node.stopping
        return leads() and not staying.isdisjoint(node.membership.other_voters)

    async def has_successor() -> bool:
        with trio.move_on_after(HAND_OVER_S):
            while awaits_successor():  # noqa: ASYNC110 - the node has no event to wait for
                await trio.sleep(POLL_S)
        return not leads()

    if not awaits_successor():
        return not leads()
    node.resign()
    hurry()
    found = await _until_signal(signals, has_successor)
    if found is None:
        tell(
            Line(
                Level.INFO,
                "a second signal came: this replica stops at once, without waiting for another to"
                " take over as leader",
            )
        )
    elif not found and awaits_successor():
        tell(
            Line(
                Level.WARNING,
                "no successor took over; leaving without a leader. This replica was the leader and"
                " stops now; the others elect a new leader by themselves, if enough of them run",
            )
        )
    return bool(found)


async def _until_signal[T](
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
