"""Runs the *steps* of a lock, with or without a Trio task.

Starting and waking a task costs more than a request. So the way into and out of a lock is written
as a generator, which yields whatever it has to wait for:

* a `Pending` that it has sent, or a `Flag`. A callback can wait for these.
* a *task step*: an async function without arguments. It needs a task, and its result or error comes
  out of the `yield`. Rare work, such as a retry or the wait for a connection, is a task step.
* None: a point at which a cancelled task stops.

A Trio program runs the steps in its own task. For a thread or an asyncio task, callbacks run them
up to the first task step or cancellation, and a task runs the rest. Both run the same code.

Most steps are compiled, and so must not wait inside an `except` or `finally` block.
"""

import math
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from heapq import heapify, heappop, heappush
from typing import Any, Final

import trio

from coord.client._base.runtime.parking import park
from coord.client._base.runtime.spawning import spawn
from coord.client._connection.pipeline import Pending


class Flag:
    """Like `trio.Event`, for one waiter, which may be a callback."""

    __slots__ = ("_is_shielded", "_wake", "is_settled")

    def __init__(self, *, is_shielded: bool = False) -> None:
        """is_shielded: whether a task goes on waiting although it is cancelled."""
        self.is_settled = False
        self._is_shielded = is_shielded
        self._wake: Callable[[], object] | None = None

    def set(self) -> None:
        """Wake the waiter."""
        self.is_settled = True
        if self._wake is not None:
            wake, self._wake = self._wake, None
            wake()

    def when_settled(self, function: Callable[[], object] | None) -> None:
        """Set the function that `set` calls, instead of waking a task."""
        self._wake = function

    def _abandon(self, _raise_cancel: object) -> trio.lowlevel.Abort:
        if self._is_shielded:
            return trio.lowlevel.Abort.FAILED
        self._wake = None
        return trio.lowlevel.Abort.SUCCEEDED


TaskStep = Callable[[], Awaitable[Any]]
Step = Pending | Flag | TaskStep | None
type Steps[Result] = Generator[Step, Any, Result]
Soon = Callable[[Callable[[], None]], object]

_DISCARDED_MAX: Final = 64
"""`Timers` removes discarded times once they outnumber the others by so many. With `timeout=3600`
it would otherwise keep an entry for each lock of the last hour."""

_BEGIN = Flag()
_BEGIN.set()


class Run[Result]:
    """Steps that are under way."""

    __slots__ = ("_error", "_result", "_soon", "_step", "_steps", "_then", "has_ended")

    def __init__(self, steps: Steps[Result]) -> None:
        self._steps = steps
        self._step: Step = _BEGIN
        """What the steps wait for."""
        self._soon: Soon | None = None
        self._then: Callable[[], object] | None = None
        self._result: Any = None
        self._error: BaseException | None = None
        self.has_ended = False

    @property
    def result(self) -> Result | None:
        """What the steps have returned; None if they have not, or have raised an error."""
        result: Result | None = self._result
        return result

    @property
    def has_returned(self) -> bool:
        """Whether the steps have ended without an error."""
        return self.has_ended and self._error is None

    def start(self, soon: Soon, then: Callable[[], object]) -> None:
        """Take steps without a task. Call `then` at their end, or when they need `finish`.

        soon: calls a function once the news that have arrived together are all handled.
        """
        self._soon = soon
        self._then = then
        self._advance()

    def pause(self) -> None:
        """Take no more steps without a task."""
        self._then = None

    async def finish(self) -> Result:
        """Take the remaining steps in this task; return their result, or raise their error."""
        self._then = None
        while not self.has_ended:
            step = self._step
            value = None
            try:
                if isinstance(step, (Pending, Flag)):
                    await park(step)
                elif step is None:
                    await trio.lowlevel.checkpoint_if_cancelled()
                else:
                    value = await step()
            except BaseException as error:  # noqa: BLE001  (the steps get it)
                self._error = error
            self._resume(value)
        try:
            if self._error is not None:
                raise self._error
        finally:
            self._error = None  # its traceback refers to this object
        result: Result = self._result
        return result

    def _resume(self, value: object) -> None:
        try:
            if self._error is None:
                self._step = self._steps.send(value)
            else:
                self._step = self._steps.throw(self._error)
                self._error = None
        except StopIteration as end:
            self._step = None
            self._result = end.value
            self._error = None
            self.has_ended = True
        except BaseException as error:  # noqa: BLE001  (`finish` raises it)
            self._step = None
            self._error = error
            self.has_ended = True

    def _advance(self) -> None:
        if (then := self._then) is None:
            return
        while not self.has_ended:
            step = self._step
            if isinstance(step, (Pending, Flag)):
                if not step.is_settled:
                    step.when_settled(self._wake)
                    return
            elif step is not None:
                break
            self._resume(None)
        self._then = None
        then()

    def _wake(self) -> None:
        if self._then is not None and self._soon is not None:
            self._soon(self._advance)


class Timers:
    """Calls functions at their times. One task waits for all, so a timer costs next to nothing."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._count = 0
        self._number_of: dict[Callable[[], object], int] = {}
        self._functions: dict[int, Callable[[], object]] = {}
        self._heap: list[tuple[float, int]] = []
        """The times and numbers, also of some discarded functions."""
        self._sleep: trio.CancelScope | None = None
        """The scope in which the task waits; None without a task."""
        self._next = math.inf

    def add(self, at: float, function: Callable[[], object]) -> None:
        """Call a function at a time of Trio's clock, unless the nursery ends before."""
        self.discard(function)
        number = self._number_of[function] = self._count = self._count + 1
        self._functions[number] = function
        heappush(self._heap, (at, number))
        if self._sleep is None:
            self._sleep = trio.CancelScope()
            with suppress(RuntimeError):
                spawn(self._nursery, self._run)
        if at < self._next:
            self._sleep.deadline = self._next = at

    def discard(self, function: Callable[[], object]) -> None:
        """Do not call a function."""
        if (number := self._number_of.pop(function, None)) is not None:
            del self._functions[number]
            if not self._functions:
                self._heap.clear()
                self._count = 0
            elif len(self._heap) > 2 * len(self._functions) + _DISCARDED_MAX:
                self._heap[:] = [each for each in self._heap if each[1] in self._functions]
                heapify(self._heap)

    def waiting(self, flag: Flag, until: float) -> Steps[None]:
        """Wait for a flag, but not beyond a time of Trio's clock."""
        if until == math.inf:
            yield flag
            return
        wake = flag.set
        self.add(until, wake)
        try:
            yield flag
        finally:
            self.discard(wake)

    async def _run(self) -> None:
        while self._sleep is not None:
            with self._sleep:
                await trio.sleep_forever()
            now = trio.current_time()
            heap = self._heap
            while heap and (heap[0][0] <= now or heap[0][1] not in self._functions):
                if (function := self._functions.get(heappop(heap)[1])) is not None:
                    self.discard(function)
                    function()
            self._next = heap[0][0] if heap else math.inf
            self._sleep = trio.CancelScope(deadline=self._next) if heap else None
