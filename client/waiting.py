"""Adds notes to a cancelled call that say what it waited for, and limits the wait of `wait=3`.

The timeouts of Trio and asyncio raise their own errors, which the library never sees. The library
sees only the cancellation, and adds the notes there. A traceback shows them above the timeout.
"""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from datetime import timedelta
from functools import cache
from typing import Any, Final, TypeVar

import trio

from coord.client.arguments import numbers, refuse_odd_flags
from coord.client.instruments import State
from coord.client.logs import LibraryLog
from coord.client.scopes import scope
from coord.client.session_loop import SessionLoop
from coord.wire.numbers import OpCode

Value = TypeVar("Value")

_REPLY: Final = "a server to answer"

_log = LibraryLog("waiting")


def note_wait(cancelled: BaseException, what: str, loop: SessionLoop) -> None:
    """Note what a cancelled call waited for. Of earlier notes, only a request's is kept."""
    notes = [f"waited for {what}"]
    earlier = getattr(cancelled, "__notes__", ())
    notes += [each for each in earlier if each.startswith(f"waited for {_REPLY}")]
    if loop.state in (State.AWAY, State.EXPIRED):
        notes.append(f"no server answered: {loop.servers.why}")
    cancelled.__notes__ = notes


@contextmanager
def waiting_for(what: str, loop: SessionLoop) -> Iterator[None]:
    """If the block is cancelled, note what it waited for."""
    try:
        yield
    except (trio.Cancelled, BaseExceptionGroup) as cancelled:
        note_wait(cancelled, what, loop)
        raise


def note_request(cancelled: BaseException, opcode: OpCode, sent: object, loop: SessionLoop) -> None:
    """Note on a cancellation which request it waited for."""
    path = loop.user_path(getattr(sent, "path", None) or "")
    note_wait(cancelled, f"{_REPLY} {opcode.name.lower().rstrip('2')} {path}".rstrip(), loop)


def with_wait_limit(
    wait: object, make: Callable[..., AbstractAsyncContextManager[Value]]
) -> AbstractAsyncContextManager[Value]:
    """Return the block of `make(wait=…)`, with a time limit if `wait` is a number of seconds.

    The integers 0 and 1 mean False and True. A negative number means no limit, as in `threading`.
    """
    if isinstance(wait, bool):
        return make(wait=wait)
    seconds: Any = wait.total_seconds() if isinstance(wait, timedelta) else wait
    if isinstance(seconds, int) and seconds == 1:
        _tell_of_one()
    elif isinstance(wait, numbers.Number | timedelta) and float(seconds) > 0:
        return _entered_within(float(seconds), make)
    elif not isinstance(seconds, numbers.Number):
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
                if limit.cancel_called:  # the limit has just passed: do not begin the body
                    await trio.lowlevel.checkpoint()
                yield value
        except (trio.Cancelled, BaseExceptionGroup) as cancelled:
            told = "; ".join(getattr(cancelled, "__notes__", ()))
            raise
    if limit.cancelled_caught:
        raise trio.WouldBlock(f"{seconds:g} s have passed: {told}".removesuffix(": "))
