"""Trio and asyncio on the simulated timeline, in one thread, so that a run replays exactly.

The client library has one *flavour* for each of Trio, asyncio and threads. That for threads
(`client.blocking`) cannot run here: its callers are real threads that wait on real locks and the
real clock, and the system decides their order. It shares `client._flavours.bridge` with the flavour
for asyncio, which does run.
"""

import asyncio  # noqa: TID251 - programs of the workload are written with it
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import trio

from coord import client
from coord.client import asyncio as asyncio_client
from coord.client._flavours.bridge import TrioThread
from coord.core.virtual.timeline import Timeline

SECOND = 1_000_000


class TimelineClock(trio.abc.Clock):
    """Trio's clock in simulated time. While all tasks wait, it runs the simulation's events."""

    def __init__(self, timeline: Timeline) -> None:
        self.timeline = timeline
        self.scope = trio.CancelScope()
        """The scope of the run's tasks, which is cancelled at the first failure."""
        self.failure: BaseException | None = None
        self._is_woken = False

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self.timeline.now / SECOND

    def deadline_to_sleep_time(self, deadline: float) -> float:
        if deadline == math.inf:  # a run always has a deadline, until Trio shuts down
            return 0
        self._is_woken = False
        try:
            left_us = math.floor((deadline - self.current_time()) * SECOND) + 1
            self.timeline.run(max(0, left_us), lambda: self._is_woken)
        except Exception as error:  # noqa: BLE001 - raised again when Trio has ended
            self.fail(error)
        return 0

    def wake(self) -> None:
        """Let Trio's tasks run after the current simulated event, which may have woken one."""
        self._is_woken = True

    def fail(self, error: BaseException) -> None:
        self.failure = self.failure or error
        self.scope.cancel()
        self.wake()

    def run_sync_soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Schedule a call on the timeline. This replaces `TrioToken.run_sync_soon`."""
        self.timeline.after(0, self._call, function, arguments)

    def _call(self, function: Callable[..., object], arguments: tuple[object, ...]) -> None:
        self.wake()
        function(*arguments)


class TimelineLoop(asyncio.AbstractEventLoop):
    """An event loop of asyncio whose callbacks run as events of the simulation, in its time."""

    def __init__(self, clock: TimelineClock) -> None:
        self._clock = clock

    def time(self) -> float:
        return self._clock.current_time()

    def call_later(self, delay, callback, *arguments, context=None) -> asyncio.Handle:
        handle = asyncio.Handle(callback, arguments, self, context)
        self._clock.timeline.after(math.ceil(delay * SECOND), self._run, handle)
        return handle

    def call_soon(self, callback, *arguments, context=None) -> asyncio.Handle:
        return self.call_later(0, callback, *arguments, context=context)

    call_soon_threadsafe = call_soon

    def _run(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            asyncio._set_running_loop(self)
            try:
                handle._run()
            finally:
                asyncio._set_running_loop(None)

    def create_task(self, coroutine, **options) -> asyncio.Task[Any]:
        return asyncio.Task(coroutine, loop=self, **options)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self._clock.fail(context.get("exception") or AssertionError(context["message"]))

    def get_debug(self) -> bool:
        return False

    def is_closed(self) -> bool:
        return False


class SameThread(TrioThread):
    """Replaces the background thread in which the asyncio client runs Trio.

    Here Trio and asyncio share one thread, so calls from Trio's own thread are allowed.
    """

    def check_caller(self) -> None:
        pass


class TrioFlavour:
    name = "trio"
    connect = staticmethod(client.connect)
    sleep = staticmethod(trio.sleep)

    async def run(self, program: Callable[[], Awaitable[None]]) -> None:
        await program()

    async def together(self, count: int, call: Callable[[], Awaitable[None]]) -> None:
        """Run a call in several tasks."""
        async with trio.open_nursery() as tasks:
            for _ in range(count):
                tasks.start_soon(call)

    async def is_cancelled_after(self, seconds: float, call: Callable[[], Awaitable[None]]) -> bool:
        """Run `call` in Trio, and cancel it after `seconds`. Return whether it was cancelled."""
        with trio.move_on_after(seconds) as limit:
            await call()
        return limit.cancelled_caught

    async def stand_still(self, seconds: float) -> None:
        """Sleep for `seconds`, ignoring any cancellation."""
        with trio.CancelScope(shield=True):
            await trio.sleep(seconds)


class AsyncioFlavour:
    name = "asyncio"
    connect = staticmethod(asyncio_client.connect)
    sleep = staticmethod(asyncio.sleep)

    def __init__(self, clock: TimelineClock) -> None:
        self._clock = clock
        self._loop = TimelineLoop(clock)

    async def run(self, program: Callable[[], Awaitable[None]]) -> None:
        """Run a program as a task of asyncio, and wait for it in Trio."""
        task, ended = asyncio.Task(program(), loop=self._loop), trio.Event()
        task.add_done_callback(lambda _task: self._clock.run_sync_soon(ended.set))
        try:
            await ended.wait()
        finally:
            task.cancel()
            with trio.CancelScope(shield=True, deadline=trio.current_time() + 60):
                await ended.wait()
        task.result()

    async def together(self, count: int, call: Callable[[], Awaitable[None]]) -> None:
        """Run a call in several tasks."""
        await asyncio.gather(*(asyncio.Task(call(), loop=self._loop) for _ in range(count)))

    async def is_cancelled_after(self, seconds: float, call: Callable[[], Awaitable[None]]) -> bool:
        """Run `call` in asyncio, and cancel it after `seconds`. Return whether it was cancelled."""
        task = asyncio.Task(call(), loop=self._loop)
        self._loop.call_later(seconds, task.cancel)
        await asyncio.wait([task])
        return task.cancelled() or bool(task.result())

    async def stand_still(self, seconds: float) -> None:
        """Sleep for `seconds`, ignoring any cancellation."""
        until = self._loop.time() + seconds
        while (left := until - self._loop.time()) > 0:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(left)
