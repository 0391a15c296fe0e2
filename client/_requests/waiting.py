"""Adds notes to a cancelled call that say what it waited for, and implements `timeout=`.

The timeouts of Trio and asyncio raise their own errors, which the library never sees. The library
sees only the cancellation, and adds the notes there. A traceback shows them above the timeout.
"""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from datetime import timedelta
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar

import trio

from coord.client._diagnosis.logs import LibraryLog
from coord.client._diagnosis.scopes import scope
from coord.client._inputs.arguments import refuse_odd_flags
from coord.client._session.session_loop import SessionLoop
from coord.client.errors import TimedOut, WouldBlock
from coord.client.instruments import State
from coord.lazy import numbers
from coord.text.duration import seconds_of
from coord.wire.numbers import OpCode

Value = TypeVar("Value")

TRY_SECONDS: Final = 10.0
"""The time limit of a single try, which needs a server's answer. Without one, a deadline that has
just passed would wait for ever during an outage."""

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


class _Noting:
    """The block of `waiting_for`. A generator would cost several times as much."""

    __slots__ = ("_loop", "_what")

    def __init__(self, what: str, loop: SessionLoop) -> None:
        self._what, self._loop = what, loop

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is not None and isinstance(error, trio.Cancelled | BaseExceptionGroup):
            note_wait(error, self._what, self._loop)


def waiting_for(what: str, loop: SessionLoop) -> "AbstractContextManager[None, None]":
    """If the block is cancelled, note what it waited for."""
    return _Noting(what, loop)


def note_request(cancelled: BaseException, opcode: OpCode, sent: object, loop: SessionLoop) -> None:
    """Note on a cancellation which request it waited for."""
    path = loop.user_path(getattr(sent, "path", None) or "")
    note_wait(cancelled, f"{_REPLY} {opcode.name.lower().rstrip('2')} {path}".rstrip(), loop)


def seconds_to_wait(timeout: object) -> float:
    """Return a user's `timeout` in seconds, infinity for None. Raises ValueError."""
    if timeout is None:
        return math.inf
    if isinstance(timeout, timedelta):
        return timeout.total_seconds()
    if isinstance(timeout, str):
        return seconds_of(timeout)
    given: Any = timeout
    if isinstance(timeout, bool) or not isinstance(timeout, numbers.Number) or math.isnan(given):
        raise ValueError(
            f"timeout must be a number of seconds, or None for no limit, not {timeout!r:.40}"
        )
    return float(given)


@contextmanager
def time_limit(
    seconds: float, late: type[WouldBlock] = TimedOut, deadline: float | None = None
) -> Iterator[trio.CancelScope]:
    """Raise `late` if the block takes too long or raises WouldBlock.

    With `seconds` of 0 or less the block must try only once. It lifts the limit by setting the
    scope's deadline to infinity.

    deadline: when the seconds end, if they have begun before the block.
    """
    told, seconds = "", _allowed(seconds)
    if deadline is None:
        deadline = trio.current_time() + seconds
    with trio.CancelScope(deadline=deadline) as limit:
        try:
            yield limit
        except (trio.Cancelled, BaseExceptionGroup) as cancelled:
            told = "; ".join(getattr(cancelled, "__notes__", ()))
            raise
        except trio.WouldBlock as refusal:
            if limit.deadline == math.inf:
                raise
            raise late(*refusal.args) from None
    if limit.cancelled_caught:
        raise late(f"timed out after {seconds:g} s: {told}".removesuffix(": "))


class WaitLimit(NamedTuple):
    """How long the entry into a block may take, and the error after that."""

    seconds: float
    late: type[WouldBlock]


def wait_and_limit(wait: object, timeout: object) -> tuple[bool, WaitLimit | None]:
    """Return whether a user's `wait` and `timeout` allow waiting for others, and their limit.

    `wait` raises a plain WouldBlock: programs tell that from the TimeoutError of an outer limit.
    """
    if timeout is not None:
        if wait is not True:
            raise ValueError(
                "timeout and wait cannot be combined: pass only timeout, where timeout=0 tries once"
            )
        seconds = seconds_to_wait(timeout)
        return seconds > 0, None if seconds == math.inf else WaitLimit(_allowed(seconds), TimedOut)
    if isinstance(wait, bool):
        return wait, None
    if isinstance(wait, int) and wait == 1:
        _tell_of_one()
    elif isinstance(wait, numbers.Number | timedelta):
        seconds = seconds_to_wait(wait)
        return (True, WaitLimit(seconds, WouldBlock)) if seconds > 0 else (False, None)
    try:
        refuse_odd_flags(wait=wait)
    except ValueError:
        raise ValueError(f"wait must be True, False or seconds, not {wait!r:.40}") from None
    return bool(wait), None


def with_wait_limit(
    wait: object, make: Callable[..., AbstractAsyncContextManager[Value]], timeout: object = None
) -> AbstractAsyncContextManager[Value]:
    """Return the block of `make(wait=…)`, whose entry a user's `timeout` or `wait` limits."""
    waits, limit = wait_and_limit(wait, timeout)
    return make(wait=waits) if limit is None else _entered_within(limit, make, wait=waits)


def _allowed(seconds: float) -> float:
    return seconds if seconds > 0 else TRY_SECONDS


@cache
def _tell_of_one() -> None:
    _log.warning("wait=1 means True, and waits without a limit: for one second write timeout=1")


@scope
async def _entered_within(
    allowed: WaitLimit, make: Callable[..., AbstractAsyncContextManager[Value]], *, wait: bool
) -> AsyncIterator[Value]:
    with time_limit(allowed.seconds, allowed.late) as limit:
        async with make(wait=wait) as value:
            limit.deadline = math.inf
            if limit.cancel_called:  # the limit has just passed: do not begin the body
                await trio.lowlevel.checkpoint()
            yield value
