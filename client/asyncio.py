"""The client for asyncio: the same names and recipes as in Trio.

    async with client.asyncio.connect("host:2181") as zk:
        async with zk.lock("/locks/nightly") as held:
            await work(held.token)

A lost lock cancels the body, and LockLost comes out of the block. `asyncio.timeout` and cancelled
tasks end what waits, and nothing is left behind. All clients of a process live in one thread of
their own: a session lives on while the loop is busy.
"""

import asyncio
import logging
import sys
import threading
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import cached_property, partial, wraps
from inspect import isawaitable
from types import TracebackType
from typing import Any, ParamSpec, TypeVar, cast

from outcome import Error, Outcome, Value, acapture

from coord import client
from coord.client import connect as connect_in_trio
from coord.client import standstill
from coord.client.bridge import (
    Abandoned,
    Block,
    Body,
    Errand,
    TrioThread,
    Visit,
    is_own,
    loss_in,
    take_back,
    trio_thread,
)
from coord.client.remote import Flavour, Remote
from coord.client.scopes import Enterable

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")

_log = logging.getLogger("client.asyncio")


def _like(
    function: Callable[Parameters, Result],
) -> Callable[[Callable[..., Any]], Callable[Parameters, Result]]:
    """Give a function the arguments, the types and the documentation of the one for Trio."""

    def decorate(other: Callable[..., Any]) -> Callable[Parameters, Result]:
        return cast("Callable[Parameters, Result]", wraps(function)(other))

    return decorate


class Answers:
    """What the thread has for a task of this loop."""

    def __init__(self) -> None:
        try:
            self._loop = asyncio.get_running_loop()
        except RuntimeError:
            text = "this is for asyncio, which does not run here: see client.connect for Trio"
            raise RuntimeError(text) from None
        self._queue: asyncio.Queue[Outcome[Any] | Visit] = asyncio.Queue()
        self.get = self._queue.get
        """Wait for the next."""

    def put(self, answer: Outcome[Any] | Visit) -> None:
        """Take one, from the thread."""
        try:
            self._loop.call_soon_threadsafe(self._queue.put_nowait, answer)
        except RuntimeError:  # the loop was closed: nobody waits any longer
            if isinstance(answer, Visit):
                answer.refuse()

    async def end(
        self, requests: int = 0, hurry: Callable[[], object] = lambda: None
    ) -> Outcome[Any]:
        """Wait for the outcome, whoever cancels this: it comes soon.

        requests: how many cancellations of this task are known of; others are raised then.
        hurry: cancels what takes longer, as to wait for the others at a barrier.
        """
        cancelled: asyncio.CancelledError | None = None
        while True:
            try:
                answer = await self.get()
            except asyncio.CancelledError as error:
                cancelled = error
                if _requests() > requests:
                    hurry()
                continue
            if isinstance(answer, Visit):
                answer.refuse()
            elif cancelled is not None and _requests() > requests:
                raise cancelled
            else:
                return answer


def _requests() -> int:
    """Return how often it was asked for that this task be cancelled."""
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


async def _wait(
    answers: Answers,
    give_up: Callable[[], object],
    ended: Answers,
    refuse: Callable[[Outcome[Any]], object] = lambda _outcome: None,
) -> Any:
    """Return what came out. When it is cancelled, give up, and wait until all is cleaned up.

    refuse: takes what came out all the same.
    """
    try:
        while isinstance(outcome := await answers.get(), Visit):
            await outcome.run()
    except asyncio.CancelledError:
        give_up()
        refuse(await ended.end(sys.maxsize))
        raise
    return outcome.unwrap()


_inside: dict[asyncio.Task[Any] | None, tuple["TaskBody", ...]] = {}
"""The bodies that each task is in."""


def _bodies(task: asyncio.Task[Any] | None) -> list[Body]:
    """Return those that a task is in, without those it was cancelled for: it may clean up."""
    return [each.body for each in _inside.get(task, ()) if not each.is_cancelled]


class TaskBody:
    """A body that runs in a task of this loop, while one of the thread waits for its end."""

    def __init__(self, thread: TrioThread) -> None:
        self.thread = thread
        self._task: asyncio.Task[Any] | None = None
        """The task that it runs in, from its beginning to its end."""
        self._loop: asyncio.AbstractEventLoop | None = None
        """That of the task; None before anybody waits for it to begin."""
        self._requests = 0
        self.is_cancelled = False
        """Whether its task was cancelled, as it had to end."""

    @cached_property
    def body(self) -> Body:
        """What the thread knows of it; made at its first use, for each of both keeps the other."""
        return Body(self.thread, self._on_over, self._line, self._is_gone)

    def begin(self, value: Any) -> Any:
        """Begin with what the thread has for it; return that as it is here."""
        self.body.runs_in = threading.get_ident()
        self._task, self._loop = asyncio.current_task(), asyncio.get_running_loop()
        self._requests = _requests()
        _inside[self._task] = (*_inside.get(self._task, ()), self)
        if self.body.is_over:
            self._cancel()  # when it had to end there was no task yet
        return ASYNCIO.wrap(value, self.thread)

    def end(self, outcome: Outcome[Any]) -> None:
        """End, perhaps as it had to."""
        task, self._task = self._task, None
        assert task is not None
        if others := tuple(each for each in _inside.pop(task, ()) if each is not self):
            _inside[task] = others
        task.remove_done_callback(self._is_left_by)
        # As asyncio.timeout has it: who else wants to cancel the task is not passed over.
        is_ours = self.is_cancelled and task.uncancel() <= self._requests
        if is_ours and isinstance(getattr(outcome, "error", None), asyncio.CancelledError):
            outcome = Error(Abandoned())
        self.body.end(outcome)

    async def run(self, function: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        """Run a function as the body, one for asyncio or one that does not wait."""

        async def call() -> Any:
            result = function(*self.begin(arguments))
            return await result if isawaitable(result) else result

        if (lost := loss_in(arguments, self.thread)) is not None:
            self.body.end(Error(lost))
        else:
            self.end(await acapture(call))

    def _is_left_by(self, _task: object) -> None:
        """Hear that the task has ended, and the body has not."""
        _log.warning(
            "a block was entered in a task of its own, so nothing cancels its body when what it"
            " holds is lost: enter it within asyncio.timeout(), not with asyncio.wait_for()"
        )

    def _is_gone(self) -> bool:
        if self._loop is None or not self._loop.is_closed():
            return False
        _inside.pop(self._task, None)  # nothing else will
        return True

    def _line(self) -> str | None:
        task = self._task
        return None if task is None else standstill.line_awaited(task.get_coro())

    def _on_over(self) -> None:
        if (task := self._task) is not None:
            with suppress(RuntimeError):  # the loop was closed
                task.get_loop().call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if self._task is not None and not self.is_cancelled:
            self.is_cancelled = True
            self._task.cancel()


class TaskScope(TaskBody, Enterable):
    """A block: entered and left here, and in the clients' thread all the while."""

    def __init__(
        self, thread: TrioThread, enter: Callable[[], AbstractAsyncContextManager[Any]]
    ) -> None:
        super().__init__(thread)
        self._enter = enter

    async def __aenter__(self) -> Any:
        self.use()
        entered, self._ended = Answers(), Answers()
        self._loop = asyncio.get_running_loop()
        tells = (entered.put, self._ended.put)
        task = asyncio.current_task()
        self._block = Block(self.body, self._enter, tells, task, _bodies(task))
        self._block.life.start()
        value = await _wait(entered, self._block.give_up, self._ended)
        if (lost := loss_in(value, self.thread)) is not None:
            self.body.end(Error(Abandoned()))  # no body has run, so nothing of it is done
            await self._ended.end(_requests(), self._hurry)
            raise lost
        wrapped = self.begin(value)
        held = value if isinstance(value, tuple) else (value,)
        if self._task is not None and any(hasattr(each, "lose") for each in held):
            self._task.add_done_callback(self._is_left_by)
        return wrapped

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if self._task is None:
            return False  # it was left before, or never entered
        self.end(Value(None) if error is None else Error(error))
        outcome = await self._ended.end(self._requests, self._hurry)
        if isinstance(outcome, Error) and not is_own(outcome, error):
            raise outcome.error
        if error is not None:
            error.__traceback__ = trace  # without its way through the thread
        return isinstance(outcome, Value)

    def _hurry(self) -> None:
        self.thread.later(standstill.PATIENCE_SECONDS, self._block.life.stop)


class Asyncio(Flavour):
    """A call is a coroutine."""

    def call(
        self,
        remote: Remote,
        function: Callable[[], Awaitable[Any]],
        make: Callable[..., Errand] = Errand,
    ) -> Any:
        """Run it in the thread, and return what it returns."""
        coroutine: Any = self._call_there(remote, function, make)
        # So Python calls it where nobody awaits it, or asks for its outcome.
        coroutine.__qualname__ = getattr(function, "func", function).__qualname__
        return coroutine

    async def _call_there(
        self,
        remote: Remote,
        function: Callable[[], Awaitable[Any]],
        make: Callable[..., Errand],
    ) -> Any:
        thread, answers, task = remote._thread, Answers(), asyncio.current_task()  # noqa: SLF001
        errand = make(thread, function, answers.put, task, _bodies(task))
        errand.start()
        refuse = partial(take_back, thread, function)
        return self.wrap(await _wait(answers, errand.cancel, answers, refuse), thread)

    def block(
        self, thread: TrioThread, enter: Callable[[], AbstractAsyncContextManager[Any]]
    ) -> TaskScope:
        """Return a context manager that is entered and left in the thread."""
        return TaskScope(thread, enter)

    def inside(self, thread: TrioThread) -> TaskBody:
        """Return a body that runs here."""
        return TaskBody(thread)

    def beside(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return what runs a coroutine in this loop, and waits for it in the thread."""
        loop = asyncio.get_running_loop()

        def call(*arguments: Any) -> Any:
            made = function(*arguments)
            if not isawaitable(made):
                return made

            async def wait() -> Any:
                return await made  # which may be no coroutine, as a request of aiohttp

            return asyncio.run_coroutine_threadsafe(wait(), loop).result()

        return call

    def name(self, name: str) -> str:
        """Return the same name: both protocols are Python's."""
        return name


ASYNCIO = Asyncio()


@_like(connect_in_trio)
def connect(*arguments: Any, **settings: Any) -> Any:
    """Keep a session while a block runs: see `client.connect`."""
    return ASYNCIO.block(trio_thread(), partial(connect_in_trio, *arguments, **settings))


def entered(
    manager: AbstractAsyncContextManager[Result],
) -> AbstractAsyncContextManager[Result]:
    """Enter in the thread what was made for Trio, as the test kit.

    async with client.asyncio.entered(testing.ensemble()) as servers, servers.connect() as zk:
        await zk.create("/a")
    """
    return ASYNCIO.block(trio_thread(), lambda: manager)


def __getattr__(name: str) -> Any:
    """Return a class of the client for Trio: errors are the same, and annotations may be."""
    found = getattr(client, name, None)
    if not isinstance(found, type):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")  # noqa: TRY004
    return found
