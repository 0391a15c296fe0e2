"""What a caller waited for when its time was up, and the time limit of `wait=3`.

The time limits of Trio and asyncio raise errors of their own, which the library never sees. It sees
the cancellation, and adds notes to that: a traceback shows them above the error.
"""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from datetime import timedelta
from functools import cache
from numbers import Number
from typing import Any, Final, TypeVar

import trio

from coord.client.arguments import refuse_odd_flags
from coord.client.instruments import State
from coord.client.logs import LibraryLog
from coord.client.scopes import scope
from coord.client.session_loop import SessionLoop
from coord.wire.numbers import OpCode

Value = TypeVar("Value")

_REPLY: Final = "a server to answer"

_log = LibraryLog("waiting")


def note_wait(cancelled: BaseException, what: str, loop: SessionLoop) -> None:
    """Note in a cancellation which wait it has ended. Of waits within, only a request stays."""
    notes = [f"waited for {what}"]
    earlier = getattr(cancelled, "__notes__", ())
    notes += [each for each in earlier if each.startswith(f"waited for {_REPLY}")]
    if loop.state in (State.AWAY, State.EXPIRED):
        notes.append(f"no server answered: {loop.why_away}")
    cancelled.__notes__ = notes


@contextmanager
def waiting_for(what: str, loop: SessionLoop) -> Iterator[None]:
    """Note in a cancellation of a block what the block waited for."""
    try:
        yield
    except (trio.Cancelled, BaseExceptionGroup) as cancelled:
        note_wait(cancelled, what, loop)
        raise


def reply_to(opcode: OpCode, path: str) -> str:
    """Say what the sender of a request waits for."""
    return f"{_REPLY} {opcode.name.lower().rstrip('2')} {path}".rstrip()


def awaited(cancelled: BaseException) -> str:
    """Return the notes of a cancellation in one line; "" where it has none."""
    return "; ".join(getattr(cancelled, "__notes__", ()))


def patiently(
    wait: object, make: Callable[..., AbstractAsyncContextManager[Value]]
) -> AbstractAsyncContextManager[Value]:
    """Return the block that `make(wait=…)` gives, for an argument that may be a number of seconds.

    0 and 1 are False and True. A number below 0 is no limit, as for Python's own locks.
    """
    seconds: Any = wait.total_seconds() if isinstance(wait, timedelta) else wait
    if isinstance(seconds, int) and seconds == 1 and wait is not True:
        _tell_of_one()
    elif wait is not True and isinstance(wait, Number | timedelta) and float(seconds) > 0:
        return _entered_within(float(seconds), make)
    elif not isinstance(seconds, Number):
        try:
            refuse_odd_flags(wait=wait)
        except ValueError:
            raise ValueError(f"wait must be True, False or seconds, not {wait!r:.40}") from None
    return make(wait=bool(wait))


@cache
def _tell_of_one() -> None:
    _log.warning("wait=1 means True, and waits without a limit: for one second write wait=1.0")


@scope
async def _entered_within(
    seconds: float, make: Callable[..., AbstractAsyncContextManager[Value]]
) -> AsyncIterator[Value]:
    told = ""
    with trio.move_on_after(seconds) as limit:
        try:
            async with make(wait=True) as value:
                limit.deadline = math.inf
                if limit.cancel_called:  # in the same moment: the body must not begin cancelled
                    await trio.lowlevel.checkpoint()
                yield value
        except (trio.Cancelled, BaseExceptionGroup) as cancelled:
            told = awaited(cancelled)
            raise
    if limit.cancelled_caught:
        raise trio.WouldBlock(f"{seconds:g} s have passed: {told}".removesuffix(": "))
