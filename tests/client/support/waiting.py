"""Helpers for client tests: waits for idleness or a state, outages, and probes of lock queues."""

import re
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from math import inf
from typing import Any

import trio.testing

from coord import client
from coord.client import State
from tests.client.support.fake import StagedEnsemble

Hold = AbstractAsyncContextManager[Any]

UNTIL_QUIET: trio.lowlevel.RunVar[Callable[[], Awaitable[None]]] = trio.lowlevel.RunVar("quiet")
"""An optional replacement for how `until_quiet` waits for idleness.

With real servers, `relay.Pace` sets it, so that the wait includes replies in flight.
"""


async def until_quiet() -> None:
    """Wait until all tasks are blocked, without advancing the clock.

    With real servers behind the relay, also wait for their replies in flight.
    """
    await UNTIL_QUIET.get(trio.testing.wait_all_tasks_blocked)()


def compute_until(is_so: Callable[[], object]) -> None:
    """Busy-wait, blocking this thread, until `is_so()` is true or a minute has passed."""
    until = time.monotonic() + 60
    while not is_so() and time.monotonic() < until:
        pass


def leave(fake: StagedEnsemble, seconds: float = inf) -> None:
    """Make all servers unreachable, for `seconds` or until the test empties `fake.down`."""
    fake.down = {-1}
    fake.cut()

    async def come_back() -> None:
        await trio.sleep(seconds)
        fake.down = set()

    if seconds < inf:
        fake.start_soon(come_back)


@asynccontextmanager
async def cut_off(fake: StagedEnsemble) -> AsyncIterator[None]:
    """Make all servers unreachable during a block, which starts once the clients have noticed."""
    leave(fake)
    await until_quiet()
    yield
    fake.down = set()


async def is_taken(hold: Hold) -> bool:
    """Return whether entering a lock or similar recipe raises TimedOut with a message.

    Make `hold` with `timeout=0`, or the call waits while it is taken.
    """
    try:
        async with hold:
            return False
    except TimeoutError as error:
        return str(error) != ""  # the error must say what is taken


async def is_waited_for(hold: Hold, seconds: float = 1.0) -> bool:
    """Return whether entering a recipe's block, such as a lock, takes longer than `seconds`."""
    is_had = False
    with trio.move_on_after(seconds):
        async with hold:
            is_had = True
    return not is_had


async def says_nothing(states: AsyncIterator[object], seconds: float = 5) -> bool:
    """Return whether the iterator `states` yields nothing within `seconds`."""
    with trio.move_on_after(seconds) as patience:
        await anext(states)
    return patience.cancelled_caught


class States(client.Instrument):
    """An instrument that records each change of a client's connection state."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self._changed = trio.Event()

    def state(self, state: State) -> None:
        self.names.append(state.name)
        self._changed.set()
        self._changed = trio.Event()

    async def wait(self, wanted: State) -> None:
        while self.names[-1:] != [wanted.name]:
            await self._changed.wait()


_ALIAS = re.compile("^[0-9a-f]{32}-[0-9a-f]{16}-?(__|lock|latch)")


def without_twins(names: Iterable[str]) -> list[str]:
    """Return the names of a lock's contenders in queue order, without their twin znodes.

    A twin is an extra znode that makes a contender visible to kazoo's or Curator's locks.
    """
    return sorted((name for name in names if not _ALIAS.search(name)), key=lambda name: name[-10:])


def contenders(fake: StagedEnsemble, path: str) -> list[str]:
    return without_twins(fake.tree.names(path))


def until_contended(zk: client.blocking.Client, path: str) -> None:
    """Wait until the lock at `path` has two contenders: its holder and one waiter."""
    for names in zk.watch_children(path):
        if len(without_twins(names or ())) == 2:
            return


async def enter(block):
    async with block:
        pass


def told(error):
    """Return an exception's traceback as text, without its stack frames."""
    lines = "".join(traceback.format_exception(error, limit=0)).splitlines()
    return "\n".join(line.lstrip(" |") for line in lines)
