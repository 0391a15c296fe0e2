"""How tasks of asyncio wait for the thread of their clients, and are cancelled after a loss."""

import asyncio  # noqa: TID251  (for programs that are written with it)
import sys
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import cached_property, partial
from inspect import isawaitable
from types import TracebackType
from typing import Any
from weakref import ref

from outcome import Error, Outcome, Value, acapture

from coord.client import standstill
from coord.client.askers import Asker, note_parent
from coord.client.bridge import (
    Abandoned,
    Block,
    Body,
    Errand,
    TrioThread,
    Visit,
    awaited_by,
    is_own,
    loss_in,
    take_back,
)
from coord.client.ending import ENDS, PROCESS, UNWIND_SECONDS
from coord.client.errors import CLOSED, ClientClosed
from coord.client.logs import LibraryLog
from coord.client.remote import Flavour, Remote
from coord.client.scopes import Enterable

_log = LibraryLog("asyncio")


class Answers:
    """What the thread has for a task of this loop."""

    def __init__(self) -> None:
        self.move_here()

    def move_here(self) -> None:
        """Have what comes from now on in the loop that runs."""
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
                _note_wait(cancelled, answer)
                raise cancelled
            else:
                return answer


def _note_wait(cancelled: asyncio.CancelledError, outcome: Outcome[Any]) -> None:
    """Say what was waited for: asyncio raises its TimeoutError from this cancellation."""
    for sentence in awaited_by(outcome):
        cancelled.add_note(sentence)


def _requests() -> int:
    """Return how often it was asked for that this task be cancelled."""
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


async def _wait(
    answers: Answers,
    give_up: Callable[[], object],
    ended: Answers,
    refuse: Callable[[Outcome[Any]], object] = lambda _outcome: None,
    *,
    is_block: bool = False,
) -> Any:
    """Return what came out. When it is cancelled, give up, and wait until all is cleaned up.

    refuse: takes what came out all the same.
    is_block: whether giving up takes back what came out.
    """
    try:
        while isinstance(outcome := await answers.get(), Visit):
            if await _pause_at_exit(give_up):
                raise ClientClosed(ENDS)
            await outcome.run()
    except asyncio.CancelledError as cancelled:
        give_up()
        refuse(end := await ended.end(sys.maxsize))
        _note_wait(cancelled, end)
        raise
    if await _pause_at_exit(give_up) and is_block:
        raise ClientClosed(ENDS)
    error = getattr(outcome, "error", None)
    if isinstance(error, ClientClosed) and error.args == (CLOSED,):
        raise ClientClosed(
            f"{CLOSED}: its block has ended, as a generator's does with its event loop. For one"
            " client in several loops use client.asyncio.shared()"
        )
    return outcome.unwrap()


async def _pause_at_exit(give_up: Callable[[], object] = lambda: None) -> bool:
    """Pause a task that Python is about to stop, and say so; a holder goes on, to be told."""
    if not PROCESS.pauses_caller or any(
        each.body.holds for each in _inside.get(asyncio.current_task(), ())
    ):
        return False
    give_up()
    while PROCESS.pauses_caller:  # noqa: ASYNC110  (Python stops it a moment later)
        await asyncio.sleep(UNWIND_SECONDS)
    return True


class TaskAsker(Asker):
    """A task of asyncio."""

    def _is_alone(self) -> bool:
        task = self.who
        return (
            super()._is_alone()
            and task is not None
            and asyncio.all_tasks(task.get_loop()) <= {task}
        )

    def _find(self, who: Any) -> tuple[str, str | None]:
        return f"task {who.get_name()}", standstill.line_awaited(who.get_coro())


_inside: dict[asyncio.Task[Any] | None, tuple["TaskBody", ...]] = {}
"""The bodies that each task is in."""


def _bodies(task: asyncio.Task[Any] | None) -> list[Body]:
    """Return those that a task is in, without those it was cancelled for: it may clean up."""
    return [each.body for each in _inside.get(task, ()) if not each.is_cancelled]


class TaskBody:
    """A body that runs in a task of this loop, while one of the thread waits for its end."""

    def __init__(self, thread: TrioThread, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self.thread = thread
        self._task: asyncio.Task[Any] | None = None
        """The task that it runs in, from its beginning until one of them ends."""
        self._handles: list[ref[Any]] = []
        """What the program has of a block, by which another task may go on with it."""
        self._loop = loop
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
        self.body.begin(value)
        self._task, self._loop = asyncio.current_task(), asyncio.get_running_loop()
        self._requests = _requests()
        _inside[self._task] = (*_inside.get(self._task, ()), self)
        note_parent(self._task)
        if self.body.is_over:
            self._cancel()  # when it had to end there was no task yet
        return ASYNCIO.wrap(value, self.thread)

    def end(self, outcome: Outcome[Any]) -> None:
        """End, perhaps as it had to."""
        task = self._leave_task()
        # As asyncio.timeout has it: who else wants to cancel the task is not passed over.
        is_ours = task is not None and self.is_cancelled and task.uncancel() <= self._requests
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

    def outlive_task(self, *handles: object) -> None:
        """Go on after the end of the task, for as long as the program has one of these."""
        assert self._task is not None
        self._handles = [ref(each) for each in handles]
        self._task.add_done_callback(self._is_left_by)

    def _leave_task(self) -> asyncio.Task[Any] | None:
        task, self._task = self._task, None
        if task is not None:
            if others := tuple(each for each in _inside.pop(task, ()) if each is not self):
                _inside[task] = others
            task.remove_done_callback(self._is_left_by)
        return task

    def _is_left_by(self, task: asyncio.Task[Any]) -> None:
        """Hear that the task has ended, and the body has not. That of a fixture does, too."""
        self._leave_task()
        function = getattr(task.get_coro(), "__name__", "")
        if self.body.holds and function in ("__aenter__", "enter_async_context"):
            _log.warning(
                "a block was entered in a task of its own, so nothing cancels its body when what it"
                " holds is lost: enter it within asyncio.timeout(), not with asyncio.wait_for()"
            )

    def _is_gone(self) -> bool:
        if self._loop is None or not self._loop.is_closed():
            return False
        if self._task is None and any(each() is not None for each in self._handles):
            return False  # it was passed on, as from one `asyncio.run` to the next
        _inside.pop(self._task, None)  # nothing else will
        return True

    def _line(self) -> str | None:
        task = self._task
        return None if task is None else standstill.line_awaited(task.get_coro())

    def _on_over(self) -> None:
        if (task := self._task) is not None:
            with suppress(RuntimeError):  # the loop was closed
                task.get_loop().call_soon_threadsafe(self._cancel)
        elif self._handles and self.body.holds and PROCESS.ended_by is None:
            _log.warning(
                "the hold of %s is lost, and nothing is cancelled, for the task that entered its"
                " block has ended: write with held.client, or call held.check() first",
                self.body.holds[0].path,
            )

    def _cancel(self) -> None:
        if self._task is not None and not self.is_cancelled:
            self.is_cancelled = True
            self._task.cancel()


class TaskScope(Enterable):
    """A block: entered and left here, and in the clients' thread all the while.

    The thread does not refer to it, so its body can tell whether the program still does.
    """

    def __init__(
        self, thread: TrioThread, enter: Callable[[], AbstractAsyncContextManager[Any]]
    ) -> None:
        self._thread = thread
        self._enter = enter
        self._is_open = False

    async def __aenter__(self) -> Any:
        self.use()
        await _pause_at_exit()
        entered, self._ended = Answers(), Answers()
        self._inside = inside = TaskBody(self._thread, asyncio.get_running_loop())
        tells = (entered.put, self._ended.put)
        self._asker = TaskAsker(task := asyncio.current_task())
        self._asker.enters(sys._getframe().f_back)  # noqa: SLF001  (the way to ask)
        self._block = Block(inside.body, self._enter, tells, self._asker, _bodies(task))
        self._block.life.start()
        value = await _wait(entered, self._block.give_up, self._ended, is_block=True)
        if (lost := loss_in(value, self._thread)) is not None:
            inside.body.end(Error(Abandoned()))  # no body has run, so nothing of it is done
            await self._ended.end(_requests(), self._hurry)
            raise lost
        wrapped = inside.begin(value)
        self._is_open, self._requests = True, _requests() - inside.is_cancelled
        given = wrapped if isinstance(wrapped, tuple) else (wrapped,)
        inside.outlive_task(self, *(each for each in given if isinstance(each, Remote)))
        return wrapped

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if not self._is_open:
            return False  # it was left before, or never entered
        self._is_open = False
        if kind is not GeneratorExit and asyncio.current_task() is not self._asker.who:
            self._requests = _requests()
            self._ended.move_here()
            if self._block.life.outcome is not None:
                self._ended.put(self._block.life.outcome)
        self._inside.end(Value(None) if error is None else Error(error))
        outcome = await self._ended.end(self._requests, self._hurry)
        if isinstance(outcome, Error) and not is_own(outcome, error):
            raise outcome.error
        if error is not None:
            error.__traceback__ = trace  # without its way through the thread
        return isinstance(outcome, Value)

    def _hurry(self) -> None:
        self._thread.later(standstill.PATIENCE_SECONDS, self._block.life.stop)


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
        await _pause_at_exit()
        thread, answers, task = remote._thread, Answers(), asyncio.current_task()  # noqa: SLF001
        errand = make(thread, function, answers.put, TaskAsker(task), _bodies(task))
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
