"""Cancels an asyncio task until its body has ended, without cutting its cleanup short.

asyncio delivers a cancellation once, and code may drop it by catching CancelledError. The body
would then work on beside the next holder. asyncio does not tell a dropped cancellation from a
cleanup that awaits, so this module looks at the coroutines of the task:

1. A task that waits again where it was cancelled before is in a loop. It is cancelled at once.
2. A task that still has the CancelledError is cleaning up. If a hold is lost, it is cancelled after
   CLEANUP_SECONDS. Otherwise, as after `term.resign()`, it may take any time.
3. Any other task is cancelled after DROPPED_SECONDS. It may be in a `finally` that follows an
   `except`.
4. A task that waits for cancelled tasks, as in a TaskGroup or `gather`, is left alone: the rules
   apply to those tasks. They apply even after the body has ended, because `gather` does not wait.
5. However often a task is cancelled, `Task.cancelling()` grows by one.
"""

import asyncio  # noqa: TID251  (for programs that are written with it)
import gc
from collections.abc import Callable, Iterator
from itertools import cycle
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, GeneratorType
from typing import Any, Final

import attrs

from coord.base.frozen import define

DROPPED_SECONDS: Final = 1.1
CLEANUP_SECONDS: Final = 3.0

_PAUSES: Final = (0, 0, 0, 0.05)
"""The seconds between looks. A timer alone may always fire just when the body drops the
cancellation, so looks come in consecutive turns of the loop."""

_RUNNING: Final = {
    CoroutineType: ("cr_frame", "cr_await"),
    GeneratorType: ("gi_frame", "gi_yieldfrom"),
    AsyncGeneratorType: ("ag_frame", "ag_await"),
}
_WRAPPERS: Final = ("async_generator_", "anext_awaitable", "coroutine_wrapper")
"""How the types are named that stand between an `await` and the generator that it runs."""

Task = asyncio.Task[Any]
Place = tuple[tuple[CodeType, int], ...]


@define
class _Progress:
    """What one task has done since it was cancelled."""

    since: float
    """When it was last cancelled, or last seen waiting for cancelled tasks."""
    places: set[Place] = attrs.field(factory=set)
    """Where it waited when it was cancelled."""


class Cancellation:
    """Cancels a task, and repeats that until `withdraw`. Runs in the task's loop."""

    def __init__(
        self, task: Task, is_lost: Callable[[], bool], around: BaseException | None
    ) -> None:
        """`around` is the error that the task was handling when the body began: no cleanup's."""
        self._task: Task | None = task
        self._is_lost = is_lost
        self._around = [*_causes(around)]
        self._before = task.cancelling()
        self._loop = task.get_loop()
        self._pauses = cycle(_PAUSES)
        self._tasks: dict[Task, _Progress] = {}
        task.cancel()
        self._follow(task)
        self._loop.call_later(0, self._cancel_again)

    def withdraw(self) -> int:
        """Leave the task alone, for its body has ended; return its `cancelling()` without ours."""
        task, self._task = self._task, None
        assert task is not None
        self._tasks.pop(task, None)
        return task.uncancel() if task.cancelling() > self._before else task.cancelling()

    def _follow(self, task: Task) -> None:
        """Record where a cancellation meets a task, and the tasks to which it passes it on."""
        progress = self._tasks.setdefault(task, _Progress(self._loop.time()))
        if _is_undelivered(task):
            progress.places.add(_place(task))
        for child in _cancelled_children(task):
            progress.since = self._loop.time()
            if child not in self._tasks:
                self._follow(child)

    def _cancel_again(self) -> None:
        for task in [*self._tasks]:
            if task.done():
                del self._tasks[task]
                continue
            if self._is_due(task):
                if task.cancelling() > (self._before if task is self._task else 0):
                    task.uncancel()  # rule 5
                task.cancel()
                self._tasks[task].since = self._loop.time()
            self._follow(task)
        if self._tasks:
            self._loop.call_later(next(self._pauses), self._cancel_again)

    def _is_due(self, task: Task) -> bool:
        if _is_undelivered(task) or _cancelled_children(task):
            return False
        progress = self._tasks[task]
        if _place(task) in progress.places:
            return True
        seconds = self._loop.time() - progress.since
        if seconds < DROPPED_SECONDS:
            return False
        return not self._has_error(task) or (seconds >= CLEANUP_SECONDS and self._is_lost())

    def _has_error(self, task: Task) -> bool:
        # Only the garbage collector can tell which error a suspended coroutine is handling.
        held = gc.get_referents(*(each for each, _frame in _coroutines(task)))
        errors = (cause for each in held for cause in _causes(each))
        return any(
            isinstance(each, asyncio.CancelledError) and each not in self._around for each in errors
        )


def _causes(error: object) -> Iterator[BaseException]:
    """Yield an error, and those during whose handling it was raised."""
    seen = set()
    while issubclass(type(error), BaseException) and id(error) not in seen:
        assert isinstance(error, BaseException)
        seen.add(id(error))
        yield error
        error = error.__context__


def _coroutines(task: Task) -> Iterator[tuple[object, FrameType]]:
    """Yield the coroutines in which a task waits, with their frames; the outermost first."""
    awaited: Any = task.get_coro()
    while True:
        if (names := _RUNNING.get(type(awaited))) is not None:
            if (frame := getattr(awaited, names[0])) is None:
                return
            yield awaited, frame
            awaited = getattr(awaited, names[1])
        elif type(awaited).__name__.startswith(_WRAPPERS):
            awaited = next(iter(gc.get_referents(awaited)), None)
        else:
            return


def _place(task: Task) -> Place:
    return tuple((frame.f_code, frame.f_lasti) for _each, frame in _coroutines(task))


def _is_undelivered(task: Task) -> bool:
    """Whether the task gets a CancelledError when it runs next."""
    if getattr(task, "_must_cancel", False):
        return True
    waiter = getattr(task, "_fut_waiter", None)
    if waiter is None or not waiter.done():
        return False
    return bool(waiter.cancelled()) or isinstance(waiter.exception(), asyncio.CancelledError)


def _cancelled_children(task: Task) -> list[Task]:
    """Return the tasks that were cancelled, and for whose end this task waits."""
    waiter = getattr(task, "_fut_waiter", None)
    found = [waiter, *getattr(waiter, "_children", ())]  # `await task`, and `gather`
    for _each, frame in [*_coroutines(task)][-1:]:
        if frame.f_code.co_qualname in ("TaskGroup.__aexit__", "TaskGroup._aexit"):
            found += getattr(frame.f_locals.get("self"), "_tasks", ())
        elif frame.f_code.co_qualname == "_cancel_and_wait":  # in `wait_for`
            found.append(frame.f_locals.get("fut"))
    tasks = (each for each in found if isinstance(each, asyncio.Task))
    return [each for each in tasks if each.cancelling() and not each.done()]
