"""Runs tasks side by side, and raises the first error without a group."""

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

import trio

AT_ONCE = 200
"""The limit of requests in flight for one call: enough to hide latency, yet fair to other calls."""


async def for_each[Item](
    work: Callable[[Item], Awaitable[object]], items: Collection[Item]
) -> None:
    """Run `work` on each item, `AT_ONCE` at a time. The first error ends all and is raised."""
    left = iter(items)
    errors: list[Exception] = []

    @trio.lowlevel.enable_ki_protection  # Ctrl-C then interrupts the main task
    async def take() -> None:
        try:
            for item in left:
                await work(item)
        except Exception as error:  # noqa: BLE001  (it is raised below, as it was)
            errors.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for _ in range(min(AT_ONCE, len(items))):
            nursery.start_soon(take)
    if errors:
        raise errors[0]


async def results_of[Item, Result](
    work: Callable[[Item], Awaitable[Result]], items: Collection[Item]
) -> dict[Item, Result]:
    """Like `for_each`, but return each item's result, in the order of the items."""
    if len(items) == 1:  # spare the cost of a task
        return {item: await work(item) for item in items}
    results: dict[Item, Result] = {}

    async def note(item: Item) -> None:
        results[item] = await work(item)

    await for_each(note, items)
    return {item: results[item] for item in items}


class _RaceOverError(Exception):
    """A task has returned."""


async def race(*tasks: Callable[[], Awaitable[object]]) -> None:
    """Run tasks until the first one returns or raises."""

    async def run(task: Callable[[], Awaitable[object]]) -> None:
        await task()
        raise _RaceOverError  # cancels the other tasks; only the first error counts

    with suppress(_RaceOverError):
        await for_each(run, tasks)
