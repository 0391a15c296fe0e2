"""What tests wait for: quiet, a state, a hold that is free; and who stands in a queue."""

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
"""How to wait where answers of real servers may be under way: see `relay.Pace`."""


async def until_quiet() -> None:
    """Wait until nothing goes on, while the clock stands still."""
    await UNTIL_QUIET.get(trio.testing.wait_all_tasks_blocked)()


def compute_until(is_so: Callable[[], object]) -> None:
    """Block whoever calls this until something is so, for a minute at most."""
    until = time.monotonic() + 60
    while not is_so() and time.monotonic() < until:
        pass


def leave(fake: StagedEnsemble, seconds: float = inf) -> None:
    """Let no server be reached, for so many seconds or until `fake.down` is emptied."""
    fake.down = {-1}
    fake.cut()

    async def come_back() -> None:
        await trio.sleep(seconds)
        fake.down = set()

    if seconds < inf:
        fake.start_soon(come_back)


@asynccontextmanager
async def cut_off(fake: StagedEnsemble) -> AsyncIterator[None]:
    """A scope in which no server can be reached; it begins when clients know."""
    leave(fake)
    await until_quiet()
    yield
    fake.down = set()


async def is_taken(hold: Hold) -> bool:
    """Whether it would have to be waited for. It is asked for with `wait=False`."""
    try:
        async with hold:
            return False
    except trio.WouldBlock as error:
        return str(error) != ""  # it says what is taken


async def is_waited_for(hold: Hold, seconds: float = 1.0) -> bool:
    """Whether it cannot be had within so many seconds."""
    is_had = False
    with trio.move_on_after(seconds):
        async with hold:
            is_had = True
    return not is_had


async def says_nothing(states: AsyncIterator[object], seconds: float = 5) -> bool:
    """Whether nothing comes within so many seconds."""
    with trio.move_on_after(seconds) as patience:
        await anext(states)
    return patience.cancelled_caught


class States(client.Instrument):
    """What a client says of its connection."""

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
    """Those of contenders, the first first."""
    return sorted((name for name in names if not _ALIAS.search(name)), key=lambda name: name[-10:])


def contenders(fake: StagedEnsemble, path: str) -> list[str]:
    return without_twins(fake.tree.names(path))


def until_contended(zk: client.blocking.Client, path: str) -> None:
    """Wait until somebody waits there for who holds it."""
    for names in zk.watch_children(path):
        if len(without_twins(names or ())) == 2:
            return


async def enter(block):
    async with block:
        pass


def told(error):
    """What a traceback says, without its lines of code."""
    lines = "".join(traceback.format_exception(error, limit=0)).splitlines()
    return "\n".join(line.lstrip(" |") for line in lines)
