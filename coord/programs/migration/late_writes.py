"""Reports the writes that still reach the old ensemble after the switch.

The switch misses a client that bypasses the relay and writes rarely.
"""

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

import trio

from coord.base.parallel import race
from coord.base.text.difference import first_few
from coord.client import Client, State, ZooKeeperError
from coord.programs.migration.copy import Copy

PATHS_NAMED: Final = 5
PAUSE_S: Final = 2.0
"""The pause between two reports."""
STOPPED_S: Final = 30
"""An old ensemble that is away for this long is no longer watched."""

Tell = Callable[[str], Awaitable[None]]


async def watch_late_writes(source: Client, copy: Copy, tell: Tell) -> None:
    """Report once each znode that is still written. Return when the old ensemble is gone."""
    with suppress(ZooKeeperError):
        await race(partial(_report, copy, tell), partial(_wait_until_stopped, source))


async def _report(copy: Copy, tell: Tell) -> None:
    told: set[str] = set()
    async with aclosing(copy.late_changes()) as changes:
        async for paths in changes:
            if late := paths - told:
                told |= late
                await tell(
                    "a client still writes to the old ensemble: it changed"
                    f" {first_few(sorted(late), PATHS_NAMED)} after the switch, and the new"
                    " ensemble lacks that. Give the client coord's addresses, and repeat its writes"
                    " there"
                )
                await trio.sleep(PAUSE_S)


async def _wait_until_stopped(source: Client) -> None:
    away_s = 0
    while away_s < STOPPED_S:
        await trio.sleep(1)
        away_s = 0 if source.state is State.CONNECTED else away_s + 1
