"""One thread that runs Trio, where all clients live of a program that is not written with it.

1. An object that was made there stays there. Others send functions into the thread.
2. Who enters a context manager of Trio leaves it. So a block is one task from its first line to its
   last, and waits there while the body runs elsewhere.
3. Who stops waiting cancels what was waited for, and waits until that has cleaned up: nothing is
   left behind at the servers.
4. What was lost is given back after the body has ended, as in Trio: nobody is let in beside it.
5. Who is told that it holds something may run much later, as a loop that is busy. Where it is lost
   by then, no body begins. One whose loop was closed can never go on: it has ended.
6. A fork has no threads but the one that forked. It gets one of its own at first use, and what was
   made before belongs to the other process.
"""

import os
import select
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context, ContextVar, copy_context
from queue import SimpleQueue
from typing import Any, TypeVar

import attrs
import trio
from outcome import Error, Outcome, Value, capture

from coord.client import Answer, Held, Lease, standstill
from coord.client.askers import ASKER, Asker
from coord.client.ending import PROCESS, THREAD_NAME
from coord.client.errors import ClientClosed, ForeignUse, LockLost
from coord.client.forks import FORGETTERS, notice_fork
from coord.client.logs import LibraryLog
from coord.client.watches import Iteration
from coord.clock import steady_trio
from coord.frozen import define, frozen

Result = TypeVar("Result")

Tell = Callable[["Outcome[Any] | Visit"], object]
"""Takes an outcome from the thread to who waits for it, and before that perhaps visits."""

_log = LibraryLog("bridge")

HOME: ContextVar[Tell] = ContextVar("HOME")
"""Where this task's outcome goes."""


LOOK_SECONDS = 5.0
"""How often to look whether a body can still run at all."""


class Abandoned(BaseException):
    """Cancelled before it was done; its arguments say what it waited for, where that is known."""


def is_abandoned(outcome: Outcome[Any]) -> bool:
    """Whether it was cancelled before it was done."""
    return isinstance(outcome, Error) and isinstance(outcome.error, Abandoned)


def awaited_by(outcome: Outcome[Any]) -> tuple[str, ...]:
    """Return the sentences that say what a cancelled errand waited for."""
    return outcome.error.args if isinstance(outcome, Error) and is_abandoned(outcome) else ()


def refuse_green(module: str) -> None:
    """Raise RuntimeError where gevent or eventlet has patched `thread` or `select`.

    Trio cannot run then, and a greenlet that waited for the clients would stop all others.
    """
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched(module.replace("thread", "threading")):
        name = "gevent"
    elif eventlet is not None and eventlet.is_monkey_patched(module):
        name = "eventlet"
    else:
        return
    raise RuntimeError(
        f"this client needs real threads, and {name} has patched the process: use workers with"
        f" threads (gunicorn -k gthread, celery -P threads), or kazoo with its handler for {name}"
    )


@frozen(eq=False)
class TrioThread:
    """A thread that runs Trio until the process ends."""

    _token: trio.lowlevel.TrioToken
    _nursery: trio.Nursery
    _ident: int = attrs.field(factory=threading.get_ident)
    _process: int = attrs.field(factory=os.getpid)

    @classmethod
    def begin(cls) -> "TrioThread":
        """Start the thread; return when it runs, or raise why it cannot."""
        begun: SimpleQueue[Outcome[TrioThread]] = SimpleQueue()
        is_running = False

        async def live() -> None:
            nonlocal is_running
            steady_trio()
            async with trio.open_nursery() as nursery:
                begun.put(Value(cls(trio.lowlevel.current_trio_token(), nursery)))
                is_running = True
                await trio.sleep_forever()

        def run() -> None:
            try:
                trio.run(live)
            except BaseException as error:  # as without a free file descriptor
                if is_running:
                    raise
                error.add_note("the clients need a thread that runs Trio")
                begun.put(Error(error))

        refuse_green("thread")
        if not hasattr(select, "epoll") and not hasattr(select, "kqueue"):
            refuse_green("select")
        threading.Thread(target=run, name=THREAD_NAME, daemon=True).start()
        return begun.get().unwrap()

    @property
    def is_foreign(self) -> bool:
        """Whether it ran in the process that this one is a fork of, or has ended with its own."""
        return os.getpid() != self._process or sys.is_finalizing()

    @property
    def is_current(self) -> bool:
        """Whether it is the one that asks, where nothing may wait for it."""
        return threading.get_ident() == self._ident

    def soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Have a synchronous function called in the thread."""
        if sys.is_finalizing():  # as in a finalizer: who waits would wait for ever
            raise ClientClosed("the process has ended, and with it all clients")
        if self.is_foreign:
            raise ForeignUse("this is a fork of the process that connected: connect anew in it")
        try:
            self._token.run_sync_soon(function, *arguments)
        except BaseException:
            # Python 3.14 lets a signal handler raise after `with` has taken Trio's lock and before
            # its block begins. Every other thread would wait for that lock for ever.
            with suppress(AttributeError, RuntimeError):  # this thread does not hold it
                self._token._reentry_queue.lock.release()  # noqa: SLF001
            raise

    def spawn(self, function: Callable[[], Awaitable[None]], context: Context) -> None:
        """Start a task, in the context of who asks, so that what traces requests sees its own."""
        self.soon(context.run, self._nursery.start_soon, function)

    def later(self, seconds: float, function: Callable[[], object]) -> None:
        """Have a synchronous function called in the thread after so many seconds of its clock."""

        async def call() -> None:
            await trio.sleep(seconds)
            function()

        self.spawn(call, Context())

    def demand_another(self) -> None:
        """Raise RuntimeError where the caller must not wait: in this thread, or a green one."""
        refuse_green("thread")
        if self.is_current:
            raise RuntimeError("what the clients call in their own thread would wait for itself")

    def ask(self, function: Callable[[], Result]) -> Result:
        """Return what a synchronous function returns in the thread: it takes no time there."""
        if self.is_current:
            return function()
        answer: SimpleQueue[Outcome[Result]] = SimpleQueue()
        self.soon(lambda: answer.put(capture(function)))
        return answer.get().unwrap()


def is_own(outcome: Outcome[Any], error: BaseException | None) -> bool:
    """Whether a block ends with what its body raised, or with what Python made of it there.

    A coroutine cannot raise StopIteration: RuntimeError comes out of it instead.
    """
    ended = outcome.error if isinstance(outcome, Error) else None
    if isinstance(error, StopIteration) and isinstance(ended, RuntimeError):
        return ended.__cause__ is error
    return ended is error


def take_back(thread: TrioThread, function: Any, outcome: Outcome[Any]) -> None:
    """Let an iteration give again what came when nobody waited any longer: no change is missed."""
    if function.func is Iteration.__anext__ and isinstance(outcome, Value):
        thread.soon(function.args[0].take_back, outcome.value)


def holds_in(value: Any) -> list[Held | Lease]:
    """Return the holds in what a body gets."""
    values = value if isinstance(value, tuple) else (value,)
    return [each for each in values if isinstance(each, Held | Lease)]


def loss_in(value: Any, thread: TrioThread) -> LockLost | None:
    """Return the error of a hold that is lost, if there is one in what a body gets."""
    for each in holds_in(value):
        if thread.ask(each.seconds_left) <= 0:
            return LockLost(each.path, each.token, each.lost or "its proof is too old")
    return None


_beginning = threading.Lock()
_thread: TrioThread | None = None


def trio_thread() -> TrioThread:
    """Return the thread of this process."""
    global _thread
    notice_fork()
    if _thread is None:
        with _beginning:
            if _thread is None:
                _thread = TrioThread.begin()
    return _thread


def _forget() -> None:
    global _thread, _beginning
    _thread, _beginning = None, threading.Lock()


FORGETTERS.append(_forget)


@define(eq=False)
class Body:
    """What runs elsewhere while a task of the thread waits for its end."""

    thread: TrioThread
    _on_over: Callable[[], object]
    """Called in the thread when it has to end, as its lock is lost."""
    _line: Callable[[], str | None] = lambda: None
    """Where it waits, if its thread does not tell, as that of a loop."""
    _is_gone: Callable[[], bool] = lambda: False
    """Whether it will never go on, as its loop was closed. Then it has ended."""
    is_over: bool = attrs.field(default=False, init=False)
    """Whether it has to end."""
    runs_in: int = attrs.field(default=0, init=False)
    """The thread where it runs, or its loop."""
    holds: Sequence[Held | Lease] = attrs.field(default=(), init=False)
    """Those that it has begun with."""
    _waits_for: "set[Errand]" = attrs.field(factory=set, init=False)
    _end: Outcome[Any] | None = attrs.field(default=None, init=False)
    _ended: trio.Event = attrs.field(factory=trio.Event, init=False)

    @property
    def has_ended(self) -> bool:
        """Whether it has told how it ended."""
        return self._end is not None

    def begin(self, value: Any) -> None:
        """Begin in the calling thread, with what it gets."""
        self.runs_in, self.holds = threading.get_ident(), holds_in(value)
        for each in self.holds:
            PROCESS.runs_in[each] = threading.current_thread()

    def end(self, outcome: Outcome[Any]) -> None:
        """Tell how it ended, once; Abandoned when it did as it had to. More calls do no harm."""
        if self._end is None:
            self._end = outcome
        self.thread.soon(self._ended.set)

    async def run(self) -> Any:
        """Wait for the end, and end so."""
        try:
            await self._until_ended()
        except trio.Cancelled:  # it may run to its end all the same
            if not self._ended.is_set():
                self._interrupt()
            with trio.CancelScope(shield=True):
                with trio.move_on_after(standstill.PATIENCE_SECONDS):
                    await self._until_ended()
                if (
                    not self._ended.is_set()
                    and PROCESS.ended_by is None
                    and (line := standstill.line_of(self.runs_in) or self._line())
                ):
                    _log.warning(
                        "what a body holds is lost, but the body goes on, at %s:"
                        " call held.check() before each side effect there",
                        line,
                    )
                await self._until_ended()
        assert self._end is not None
        if is_abandoned(self._end) and self.is_over:
            await trio.sleep_forever()  # the cancellation takes its course
        return self._end.unwrap()

    async def _until_ended(self) -> None:
        while not self._ended.is_set():
            if self._is_gone():
                self.end(Error(Abandoned()))
            with trio.move_on_after(LOOK_SECONDS):
                await self._ended.wait()

    def wait_for(self, errand: "Errand") -> None:
        """Cancel something when this has to end, for it waits for that; at once if it has to."""
        self._waits_for.add(errand)
        if self.is_over:
            errand.stop()

    def got(self, errand: "Errand") -> None:
        """Leave alone what it waits for no longer."""
        self._waits_for.discard(errand)

    def _interrupt(self) -> None:
        self.is_over = True
        for errand in self._waits_for:
            errand.cancel()
        self._on_over()


@frozen
class Visit:
    """A function of the program that shall run where somebody waits for the thread."""

    run: Callable[[], Any]
    """Runs it, as a body."""
    _body: Body

    def refuse(self) -> None:
        """Do not run it, for nobody waits any longer."""
        self._body.end(Error(Abandoned()))


@define(eq=False)
class Errand:
    """One function that runs in the thread as a task, for somebody who waits elsewhere."""

    thread: TrioThread
    _function: Callable[[], Awaitable[Any]]
    _tell: Tell
    """Hears of the outcome when everything has been cleaned up."""
    _asker: Asker
    """Who waits: a thread, or a task of another kind."""
    _within: Sequence[Body] = ()
    """The bodies that wait for it: it ends with them."""
    _context: Context = attrs.field(factory=copy_context, init=False)
    _scope: trio.CancelScope | None = attrs.field(default=None, init=False)
    """That of its task."""
    _is_cancelled: bool = attrs.field(default=False, init=False)
    _visit: Visit | None = attrs.field(default=None, init=False)
    """What it asked for last."""
    outcome: Outcome[Any] | None = attrs.field(default=None, init=False)
    """How it ended: who is interrupted may have been told, and not know it."""

    def start(self) -> None:
        """Begin."""
        self.thread.demand_another()
        self.thread.spawn(self._run, self._context)

    def cancel(self) -> None:
        """End it soon, if it has not ended: Abandoned."""
        self.thread.soon(self.stop)

    def give_up(self) -> None:
        """Cancel it for who waits no longer, and runs nothing for it any more."""
        if self._visit is not None:
            self._visit.refuse()
        self.cancel()

    def stop(self) -> None:
        """Cancel it, in the thread. What has not begun sends nothing."""
        self._is_cancelled = True
        if self._scope is not None:
            self._scope.cancel()

    def detach(self) -> None:
        """Let it go on when those end that have waited for it."""
        for body in self._within:
            body.got(self)

    def _attach(self) -> None:
        for body in self._within:
            body.wait_for(self)

    async def _run(self) -> None:
        ASKER.set(self._asker)
        HOME.set(self._ask)
        outcome: Outcome[Any] = Error(Abandoned())
        try:
            with trio.CancelScope() as self._scope:
                self._attach()
                if self._is_cancelled:
                    self._scope.cancel()
                try:
                    outcome = Value(await self._function())
                except (trio.Cancelled, BaseExceptionGroup) as cancelled:
                    outcome = Error(Abandoned(*getattr(cancelled, "__notes__", ())))
                    raise
        except BaseException as error:  # noqa: BLE001  (it belongs to who waits)
            outcome = Error(error)
        self._end(outcome)

    def _ask(self, visit: Outcome[Any] | Visit) -> None:
        assert isinstance(visit, Visit)
        self._visit = visit
        self._tell(visit)

    def _end(self, outcome: Outcome[Any]) -> None:
        self.detach()
        self.outcome = outcome
        self._tell(outcome)


@define(eq=False)
class ReadErrand(Errand):
    """One that is a single read: sent without a task, if nothing stands in the way."""

    _answer: Answer[Any] = attrs.field(kw_only=True)
    """The same, to be sent."""
    _post: Callable[[Answer[Any]], bool] = attrs.field(kw_only=True)
    """Sends it, if it can."""
    _is_posted: bool = attrs.field(default=False, init=False)

    def start(self) -> None:
        """Begin."""
        self.thread.demand_another()
        self.thread.soon(self._begin)

    def _begin(self) -> None:
        self._attach()
        try:
            self._is_posted = not self._is_cancelled and self._post(self._answer)
        except Exception as error:  # noqa: BLE001  (it belongs to who waits)
            self._end(Error(error))
            return
        if self._is_posted:
            self._answer.when_settled(self._settled)
        else:
            self.thread.spawn(self._run, self._context)

    def _settled(self) -> None:
        self._is_posted = False
        if self._answer.error is None or self._answer.is_lost:  # it is repeated
            self.thread.spawn(self._run, self._context)
        else:
            self._end(capture(self._answer.result))

    def stop(self) -> None:
        """Cancel it, in the thread."""
        super().stop()
        if self._is_posted:
            self._answer.when_settled(None)
            self._end(Error(Abandoned(f"waited for a server to answer {self._answer}")))


class Block:
    """A context manager that is entered and left in one task, while its body runs elsewhere."""

    def __init__(
        self,
        body: Body,
        enter: Callable[[], AbstractAsyncContextManager[Any]],
        tells: tuple[Tell, Tell],
        asker: Asker,
        within: Sequence[Body] = (),
    ) -> None:
        """Two hear of it: of what the body gets, or why there is no body; and of the end."""
        self._body = body
        self._enter = enter
        self._tell_entered, self._tell_ended = tells
        self._is_entered = False
        self.life = Errand(body.thread, self._live, self._end, asker, within)
        """Enters, and leaves; who cancels it once the body has ended hurries it."""

    def give_up(self) -> None:
        """Enter no longer; what was acquired meanwhile is given back."""
        self._body.end(Error(Abandoned()))
        self.life.cancel()

    async def _live(self) -> None:
        async with self._enter() as value:
            self.life.detach()  # from here on the body says when it ends
            self._is_entered = True
            self._tell_entered(Value(value))
            await self._body.run()

    def _end(self, outcome: Outcome[Any] | Visit) -> None:
        if not self._is_entered:
            self._tell_entered(outcome)
        self._tell_ended(outcome)
