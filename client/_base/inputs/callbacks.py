"""Tells async callbacks from plain ones, and refuses those that nothing would await.

An unawaited coroutine does no work, and counts as true. A lambda shows only by its result that it
hides an async function.
"""

from collections.abc import Callable
from functools import partial
from inspect import CO_COROUTINE, iscoroutine, iscoroutinefunction
from typing import Any, Final

FOR_THREADS: Final = (
    "%s must not be async with client.blocking: write a plain function, or connect with"
    " client.asyncio"
)


def is_async(function: object) -> bool:
    """Whether a function, a `partial` or an object's `__call__` is declared with `async def`."""
    while isinstance(function, partial) and issubclass(type(function), partial):  # not its mock
        function = function.func
    return _is_declared_async(function) or _is_declared_async(type(function).__call__)


def _is_declared_async(function: object) -> bool:
    flags = getattr(getattr(function, "__code__", None), "co_flags", 0)
    if not isinstance(flags, int):  # a mock with a spec poses as a function, with mocks as flags
        return False
    return bool(flags & CO_COROUTINE) or iscoroutinefunction(function)


def call_plain(refusal: str, function: Callable[..., Any], *arguments: object) -> Any:
    """Return the result of a call; raise ValueError with `refusal` if that is a coroutine."""
    if iscoroutine(result := function(*arguments)):
        result.close()
        raise ValueError(refusal)
    return result


def plain_for_threads(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a callback of `client.blocking`. An async one raises ValueError as early as it shows."""
    if is_async(function):
        raise ValueError(FOR_THREADS % name)
    return partial(call_plain, FOR_THREADS % name, function)
