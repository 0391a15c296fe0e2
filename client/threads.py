"""How threads wait for the thread of their clients, and are told that a lock is lost.

A body that runs in a thread cannot be cancelled. When it has to end, what it waits for in this
library ends at once, and so does each later use of the library, with the error that ends it.

A signal handler may raise anywhere in the main thread, as Ctrl-C and the time limits of Celery do.
So from the moment the clients' thread is asked for something, whatever is raised here tells it.
"""

import re
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from contextvars import Context, ContextVar, copy_context
from functools import cached_property, partial
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import Any
from weakref import ref

from outcome import Error, Outcome, Value, capture

from coord.client.askers import Asker, ThreadAsker, note_parent
from coord.client.bridge import (
    Abandoned,
    Block,
    Body,
    Errand,
    TrioThread,
    Visit,
    awaited_by,
    is_abandoned,
    is_own,
    loss_in,
    take_back,
)
from coord.client.ending import ENDS, PROCESS, UNWIND_SECONDS
from coord.client.errors import ClientClosed
from coord.client.remote import Flavour, Remote
from coord.client.scopes import Enterable
from coord.clock import monotonic

LOOK_SECONDS = 1.0
"""How often a thread that waits looks whether it was interrupted."""

Answers = SimpleQueue[Outcome[Any] | Visit]

_inside: ContextVar[tuple["ThreadBody", ...]] = ContextVar("_inside", default=())
"""The bodies that the caller is in, the outermost first."""

_deadlines: ContextVar[tuple[list[float], ...]] = ContextVar("_deadlines", default=())
"""When the caller waits no longer. A block empties its own, in whichever thread it ends."""


class Ended(Exception):  # noqa: N818  (it says what happened)
    """The body had to end, though no lock was lost: what comes out of its block tells why.

    with zk.lead("/service") as term:
        term.resign()
        zk.sync()  # raises it, and the block ends without an error
    """


@contextmanager
def fail_after(seconds: float) -> Iterator[None]:
    """Let what waits in here raise TimeoutError once so many seconds have passed.

        with client.blocking.fail_after(5), zk.lock("/locks/nightly"):
            print("got it in time")

    What was waited for is given up, and leaves nothing behind. Only calls of this library end so.
    """
    deadline = [monotonic() + seconds]
    _deadlines.set((*filter(None, _deadlines.get()), deadline))
    try:
        yield
    finally:
        deadline.clear()


_asker = threading.local()
"""As whom a thread waits in `client.recipes.lines`."""


def _waits_as() -> Asker:
    return ThreadAsker(threading.current_thread(), getattr(_asker, "who", None))


def _disown() -> None:
    """Have no part in what was given up and is not cleaned up yet: this thread may wait for it."""
    _asker.who = object()


def seconds_left() -> float | None:
    """Return for how long the caller still waits; None: for as long as it takes."""
    deadlines = [at for each in _deadlines.get() for at in each]
    return max(0.0, min(deadlines) - monotonic()) if deadlines else None


class ThreadBody:
    """A body that runs here, while a task of the clients' thread waits for its end."""

    def __init__(self, thread: TrioThread) -> None:
        self.thread = thread
        self.loss: Exception | None = None
        """What was raised to end it."""
        self._value: Any = None
        self._told: list[Callable[[], object]] = []

    @cached_property
    def body(self) -> Body:
        """What the thread knows of it; made at its first use, for each of both keeps the other."""
        return Body(self.thread, self._on_over)

    def begin(self, value: Any) -> Any:
        """Begin with what the thread has for it; return that as it is here."""
        self.body.begin(value)
        self._value = value
        note_parent(threading.current_thread())
        _inside.set((*_around(), self))
        wrapped = THREADS.wrap(value, self.thread)
        for each in wrapped if isinstance(wrapped, tuple) else (wrapped,):
            if isinstance(each, Remote):
                each.__dict__["on_lost"] = self.on_lost
        return wrapped

    def end(self, outcome: Outcome[Any]) -> None:
        """End, perhaps as it had to."""
        around = _inside.get()
        _inside.set(tuple(each for each in around if each is not self))
        if isinstance(outcome, Error) and any(outcome.error is each.loss for each in around):
            outcome = Error(Abandoned())
        self.body.end(outcome)

    def run(self, function: Callable[..., Any], arguments: tuple[Any, ...]) -> None:
        """Run a function as the body."""
        try:
            if (lost := loss_in(arguments, self.thread)) is not None:
                self.body.end(Error(lost))
            else:
                self.end(capture(function, *self.begin(arguments)))
        except BaseException:
            self.body.end(Error(Abandoned()))
            raise

    def demand(self) -> None:
        """Raise what ends it, if it has to end."""
        if self.body.is_over:
            over = Ended("the block of this body has ended from within")
            self.loss = self.loss or loss_in(self._value, self.thread) or over
            raise self.loss.with_traceback(None)  # else it grows with each use

    def on_lost(self, function: Callable[[], object]) -> None:
        """Have a function called in a thread of its own as soon as the body has to end."""
        self.thread.ask(partial(self._tell, function))

    def _tell(self, function: Callable[[], object]) -> None:
        if self.body.is_over:
            try:
                threading.Thread(target=function, name="lock lost", daemon=True).start()
            except RuntimeError:  # Python 3.12 starts no thread at exit
                if PROCESS.ended_by is None:
                    raise
                PROCESS.news.put(function)
        else:
            self._told.append(function)

    def _on_over(self) -> None:
        for function in self._told:
            self._tell(function)


def _around() -> Iterator[ThreadBody]:
    """Yield the bodies that the caller is in: another thread may have left a block meanwhile."""
    return (each for each in _inside.get() if not each.body.has_ended)


def _demand_bodies() -> None:
    for inside in (*_around(), *_inside.get()):  # what another thread has left comes last
        inside.demand()


def _bodies() -> list[Body]:
    return [each.body for each in _around() if not each.thread.is_foreign]


class _Exit:
    """An `__exit__` that no interrupt prevents: one may come just before its first line.

    A `with` statement gets it before it enters, and lets go of it at its end, however that comes.
    """

    def __init__(self, leave: Callable[..., bool]) -> None:
        self._leave = leave

    def __get__(self, scope: "ThreadScope | None", cls: type) -> Callable[..., bool]:
        if scope is None:
            return self._leave
        leave = partial(self._leave, scope)
        if not scope.is_used:
            scope.exit = ref(leave, scope.let_go)
        return leave


class ThreadScope(ThreadBody, Enterable):
    """A block: entered and left here, and in the clients' thread all the while."""

    forgotten = "nobody has entered this, so nothing is held: write `with` before it"

    def __init__(
        self, thread: TrioThread, enter: Callable[[], AbstractAsyncContextManager[Any]]
    ) -> None:
        super().__init__(thread)
        self._enter = enter
        self._ended = Answers()
        self._is_left = threading.Event()
        self._is_open = False
        self.exit: ref[Callable[..., bool]] | None = None
        """What the `with` statement has of it."""

    def open(self, context: Context | None = None, asker: Asker | None = None) -> Any:
        """Enter, and return what the thread has for the body, which has not begun.

        context: that of the tasks in the thread; None: a copy of the caller's.
        """
        _pause_at_exit()
        entered = Answers()
        tells = (entered.put, self._hear_end)
        if context is None:  # an empty one is false as well
            context = copy_context()
        block = context.run(Block, self.body, self._enter, tells, asker or _waits_as(), _bodies())
        self._hurry = block.life.cancel
        self.thread.demand_another()
        try:
            block.life.start()
            end = partial(_end_of, block.life, self._ended)
            value = _wait(entered, block.give_up, end, is_block=True)
            self._is_open = True
        except BaseException:
            self._give_up(block.give_up)
            raise
        return value

    def __enter__(self) -> Any:
        self.use()  # who must not enter it leaves it to who did
        try:
            asker = _waits_as()
            asker.enters(sys._getframe().f_back)  # noqa: SLF001  (the way to ask)
            value = self.open(asker=asker)
            if (lost := loss_in(value, self.thread)) is not None:
                raise lost  # noqa: TRY301
            return self.begin(value)
        except BaseException:  # an interrupt, too: nobody else would leave the block
            with suppress(Exception):  # why there is no body is raised already
                self.__exit__(Abandoned, Abandoned(), None)  # nothing of it is done
            raise

    @_Exit
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        try:
            return self._leave(error, trace)
        except BaseException:
            self._give_up()
            raise

    def let_go(self, _exit: object) -> None:
        """Hear that the `with` statement is over, and has not left."""
        if self._is_open:
            self._give_up()

    def _give_up(self, hurry: Callable[[], object] = lambda: None) -> None:
        """Leave it if it was not left, and wait a moment until that is done."""
        if not self.thread.is_foreign:
            try:
                self.body.end(Error(Abandoned()))
                hurry()
                self._is_left.wait(LOOK_SECONDS)
            finally:
                if not self._is_left.is_set():
                    _disown()

    def _hear_end(self, outcome: Outcome[Any] | Visit) -> None:
        self._ended.put(outcome)
        if not isinstance(outcome, Visit):
            self._is_left.set()

    def _leave(self, error: BaseException | None, trace: TracebackType | None) -> bool:
        if self.thread.is_foreign or not self._is_open:
            return False  # all of it belongs to the process that entered, or was left before
        self._is_open = False
        self.exit = None  # an interrupt that comes as `let_go` runs would be lost
        self.end(Value(None) if error is None else Error(error))
        if self.thread.is_current:  # as where Python collects a generator that nobody has closed
            return False
        outcome = self._until_left()
        if isinstance(outcome, Error) and not (is_own(outcome, error) or is_abandoned(outcome)):
            raise outcome.error
        if error is None and is_abandoned(outcome):
            _demand_bodies()
            raise _too_late(outcome)
        if error is not None:
            error.__traceback__ = trace  # without its way through the thread
        return isinstance(outcome, Value)

    def _until_left(self) -> Outcome[Any]:
        """Wait until it is left, which may take as long as others want: as at a double barrier.

        Who waits no longer, or has to end, cancels that after a moment.
        """
        while True:
            try:
                outcome = self._ended.get(timeout=LOOK_SECONDS)
            except Empty:
                if seconds_left() == 0 or any(each.body.is_over for each in _around()):
                    self._hurry()
            else:
                if not isinstance(outcome, Visit):
                    return outcome
                outcome.refuse()


def _too_late(outcome: Outcome[Any]) -> TimeoutError:
    return TimeoutError(f"it took too long: {'; '.join(awaited_by(outcome))}".removesuffix(": "))


def _end_of(errand: Errand, answers: Answers) -> Outcome[Any]:
    while errand.outcome is None:
        with suppress(Empty):
            if isinstance(answer := answers.get(timeout=LOOK_SECONDS), Visit):
                answer.refuse()
    return errand.outcome


def _next(answers: Answers) -> Outcome[Any] | Visit:
    """Return what comes next, or raise Empty once the caller waits no longer.

    Python can miss an interrupt that comes just before a thread goes to sleep: it wakes to look.
    """
    while (left := seconds_left()) is None or left > LOOK_SECONDS:
        with suppress(Empty):
            return answers.get(timeout=LOOK_SECONDS)
    return answers.get(timeout=left)


def _pause_at_exit(give_up: Callable[[], object] = lambda: None) -> bool:
    """Pause a thread that Python is about to stop, and say so; a holder goes on, to be told."""
    if not PROCESS.pauses_caller or any(each.body.holds for each in _around()):
        return False
    give_up()
    while PROCESS.pauses_caller:  # Python stops it a moment later, and nobody wants to hear why
        threading.Event().wait(UNWIND_SECONDS)
    return True


def _wait(
    answers: Answers,
    give_up: Callable[[], object],
    end: Callable[[], Outcome[Any]],
    refuse: Callable[[Outcome[Any]], object] = lambda _outcome: None,
    *,
    is_block: bool = False,
) -> Any:
    """Return what came out. Who waits no longer gives up, and waits until all is cleaned up.

    refuse: takes what came out all the same.
    is_block: whether giving up takes back what came out.
    """
    try:
        while isinstance(outcome := _next(answers), Visit):
            if _pause_at_exit(give_up):
                raise ClientClosed(ENDS)  # noqa: TRY301
            outcome.run()
    except Empty:
        give_up()
        outcome = end()
        if is_abandoned(outcome):
            raise _too_late(outcome) from None
    except BaseException:
        give_up()
        refuse(end())
        raise
    if _pause_at_exit(give_up) and is_block:
        raise ClientClosed(ENDS)
    if is_abandoned(outcome):
        _demand_bodies()
    return outcome.unwrap()


class Threads(Flavour):
    """A call returns when it is done."""

    names = {"__aenter__": "__enter__", "__aexit__": "__exit__", "aclose": "close"}
    names |= {"__aiter__": "__iter__", "__anext__": "__next__"}

    def explain(self, text: str | None) -> str | None:
        """Return it as it is written without Trio."""
        return text and re.sub(r"\bawait |\basync (?=with |for )", "", text)

    def call(
        self,
        remote: Remote,
        function: Callable[[], Awaitable[Any]],
        make: Callable[..., Errand] = Errand,
    ) -> Any:
        """Run it in the thread, and return what it returns."""
        _pause_at_exit()
        thread, answers = remote._thread, Answers()  # noqa: SLF001
        errand = make(thread, function, answers.put, _waits_as(), _bodies())
        try:
            errand.start()
            refuse = partial(take_back, thread, function)
            end = partial(_end_of, errand, answers)
            return self.wrap(_wait(answers, errand.give_up, end, refuse), thread)
        except StopAsyncIteration:
            raise StopIteration from None
        except BaseException:
            if errand.outcome is None and not thread.is_foreign:
                _disown()
                errand.give_up()
            raise

    def block(
        self, thread: TrioThread, enter: Callable[[], AbstractAsyncContextManager[Any]]
    ) -> ThreadScope:
        """Return a context manager that is entered and left in the thread."""
        return ThreadScope(thread, enter)

    def inside(self, thread: TrioThread) -> ThreadBody:
        """Return a body that runs here."""
        return ThreadBody(thread)

    def name(self, name: str) -> str:
        """Return what a method of Trio's protocols is called here."""
        return self.names.get(name, name)


THREADS = Threads()
