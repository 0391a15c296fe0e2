"""Starts the client's own tasks out of the reach of Ctrl-C.

Trio raises KeyboardInterrupt in whichever task is running. In a background task of the client, that
would end the connection before the program has released its locks. While a task from here runs,
Trio raises the interrupt in the main task instead.

Ctrl-C must be able to end an endless loop in the user's code. So a task that runs a callback is
started plainly, and `run_users_code` lifts the protection. Instruments, clocks and `open_stream`
are part of the connection, and stay protected.
"""

from collections.abc import Awaitable, Callable
from typing import TypeVarTuple

import trio

Arguments = TypeVarTuple("Arguments")


def spawn(
    nursery: trio.Nursery,
    function: Callable[[*Arguments], Awaitable[object]],
    *arguments: *Arguments,
) -> None:
    """Like `nursery.start_soon`, for a task that Ctrl-C does not interrupt."""
    nursery.start_soon(_protected, function, arguments, name=function)


@trio.lowlevel.enable_ki_protection
async def _protected(
    function: Callable[..., Awaitable[object]], arguments: tuple[object, ...]
) -> None:
    await function(*arguments)
