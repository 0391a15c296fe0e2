"""Starts the client's own tasks out of the reach of Ctrl-C, and reports their errors.

Trio raises KeyboardInterrupt in whichever task is running. In a background task of the client, that
would end the connection before the program has released its locks. While a task from here runs,
Trio raises the interrupt in the main task instead.

Ctrl-C must be able to end an endless loop in the user's code. So a task that runs a callback is
started unprotected, and `run_users_code` lifts the protection. Instruments, clocks and
`open_stream` are part of the connection, and stay protected.
"""

import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import trio

_supervisors: dict[trio.Nursery, Callable[[BaseException], object]] = {}


@contextmanager
def supervised(
    nursery: trio.Nursery, on_error: Callable[[BaseException], object]
) -> Iterator[None]:
    """Call `on_error` when a task that `spawn` started fails, before the nursery is cancelled."""
    _supervisors[nursery] = on_error
    try:
        yield
    finally:
        del _supervisors[nursery]


def spawn[*Arguments](
    nursery: trio.Nursery,
    function: Callable[[*Arguments], Awaitable[object]],
    *arguments: *Arguments,
) -> None:
    """Like `nursery.start_soon`, for a task that Ctrl-C does not interrupt."""
    nursery.start_soon(_protected, nursery, function, arguments, name=function)


def spawn_unprotected[*Arguments](
    nursery: trio.Nursery,
    function: Callable[[*Arguments], Awaitable[object]],
    *arguments: *Arguments,
) -> None:
    """Like `spawn`, for a task that runs a callback of the program."""
    nursery.start_soon(_reported, nursery, function, arguments, name=function)


@trio.lowlevel.enable_ki_protection
async def start_shielded(
    nursery: trio.Nursery, function: Callable[..., Awaitable[object]], *arguments: object
) -> Any:
    """Like `nursery.start`, for a protected task that shields itself and is started at once.

    If a cancellation or Ctrl-C ended `start` halfway, the caller would never get the means to end
    that task, and the program would hang.
    """
    with trio.CancelScope(shield=True):
        return await nursery.start(function, *arguments)


@trio.lowlevel.enable_ki_protection
async def _protected(
    nursery: trio.Nursery, function: Callable[..., Awaitable[object]], arguments: tuple[object, ...]
) -> None:
    await _reported(nursery, function, arguments)


async def _reported(
    nursery: trio.Nursery, function: Callable[..., Awaitable[object]], arguments: tuple[object, ...]
) -> None:
    try:
        await function(*arguments)
    except trio.Cancelled:
        raise
    except BaseException as error:
        # GeneratorExit is normal while the interpreter shuts down. At other times, report it too.
        on_error = None if sys.is_finalizing() else _supervisors.get(nursery)
        if on_error is not None and (cause := without(error, trio.Cancelled)) is not None:
            on_error(cause)
        raise


def without(error: BaseException, *kinds: type[BaseException]) -> BaseException | None:
    """Return an error, or the rest of a group, without the errors of these kinds."""
    rest: BaseException | None = BaseExceptionGroup("", [error]).split(kinds)[1]
    while isinstance(rest, BaseExceptionGroup) and len(rest.exceptions) == 1:
        rest = rest.exceptions[0]
    return rest
