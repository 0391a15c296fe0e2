"""Runs slow synchronous code in a worker thread, so that sessions and holds go on."""

import threading
from collections.abc import Callable
from contextlib import suppress

import trio

from coord.client._process.exit_and_fork import FORGETTERS, PROCESS, THREAD_NAME


async def run_blocking[*Arguments, Result](
    function: Callable[[*Arguments], Result], *arguments: *Arguments, is_pooled: bool = True
) -> Result:
    """Run a function in a worker thread. If the call is cancelled, the function runs on.

    is_pooled: False for a callback. It may wait for pooled work, so it must not fill the pool.
    """
    # The autojump clock of tests waits for no thread, and Python starts none at its exit.
    if hasattr(trio.lowlevel.current_clock(), "autojump_threshold") or PROCESS.ended_by is not None:
        return function(*arguments)
    limiter = None if is_pooled else trio.CapacityLimiter(1)
    return await trio.to_thread.run_sync(
        function, *arguments, abandon_on_cancel=True, limiter=limiter
    )


@trio.lowlevel.disable_ki_protection  # so that Ctrl-C can end an endless loop in `function`
async def run_users_code[*Arguments, Result](
    function: Callable[[*Arguments], Result], *arguments: *Arguments
) -> Result:
    """Run a codec or a validator, but not in the thread that all threads and event loops share."""
    if threading.current_thread().name == THREAD_NAME:
        return await run_blocking(function, *arguments)
    return function(*arguments)


def _forget_workers() -> None:
    """A fork has no workers. Trio misses that in forks without hooks."""
    with suppress(AttributeError):
        trio._core._thread_cache.THREAD_CACHE._idle_workers.clear()  # noqa: SLF001


FORGETTERS.append(_forget_workers)
