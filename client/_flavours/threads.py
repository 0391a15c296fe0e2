"""The blocking flavour of the client: its `with` statement, its proxies and its time limit."""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from inspect import currentframe
from types import TracebackType
from typing import Any, ClassVar
from weakref import ref

from outcome import Error

from coord.base.host.clock import monotonic
from coord.client._base.diagnosis.scopes import Enterable, opener_of
from coord.client._base.inputs.callbacks import FOR_THREADS, call_plain, plain_for_threads
from coord.client._flavours import thread_calls
from coord.client._flavours.bridge import Abandoned, BridgedCall, TrioThread
from coord.client._flavours.lock_blocks import Enter
from coord.client._flavours.proxies import Flavour, Make, Remote, Work, with_target
from coord.client._flavours.shard_work import Launch, launching
from coord.client._flavours.thread_calls import DEADLINES, ThreadBlock, ThreadBody, call
from coord.client._locks.queue.holding import BaseHold
from coord.client._recipes.shards import ThreadedWork


@contextmanager
def fail_after(seconds: float) -> Iterator[None]:
    """Make the library's calls in this block raise TimeoutError after `seconds`.

        with client.blocking.fail_after(5), zk.lock("/locks/nightly"):
            print("got it in time")

    The call gives up and leaves nothing on the servers. Other code is not interrupted.
    """
    deadline = [monotonic() + seconds]
    DEADLINES.set((*filter(None, DEADLINES.get()), deadline))
    try:
        yield
    finally:
        deadline.clear()


class _Exit:
    """An `__exit__` that works even if an interrupt comes just before its first line.

    A `with` statement fetches the bound `__exit__` before it enters, and drops it however the block
    ends. A weak reference notices the drop, and calls `let_go`.
    """

    def __init__(self, leave: Callable[..., bool]) -> None:
        self._leave = leave

    def __get__(self, scope: ThreadScope | None, cls: type) -> Callable[..., bool]:
        if scope is None:
            return self._leave
        leave = partial(self._leave, scope)
        if not scope._is_used:
            block = scope._block
            block.exit = ref(leave, block.let_go)
        return leave


class ThreadScope(Enterable):
    """The context manager of a `ThreadBlock`."""

    _statement = "with"
    _find_target: Callable[[], object] | None = None
    """Looks up the object on which to enter the block: see `shared_methods`."""

    def __init__(self, thread: TrioThread, enter: Enter) -> None:
        Enterable.__init__(self)
        self._enter = enter
        self._block = ThreadBlock(thread, THREADS, enter)

    def _opener(self) -> str:
        return opener_of(self._enter)

    def __enter__(self) -> Any:
        self.use()  # outside `try`: a second entry must not end the first
        if self._find_target is not None and not self._block.thread.is_foreign:
            self._block.enter_by(with_target(self._enter, self._find_target()))
        try:
            return self._block.enter(getattr(currentframe(), "f_back", None))
        except BaseException:  # even Ctrl-C: `with` calls no `__exit__` if `__enter__` raises
            with suppress(Exception):  # the original error is the one to raise
                self.__exit__(Abandoned, Abandoned(), None)  # so a transaction does not commit
            raise

    @_Exit
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        try:
            return self._block.leave(error, trace)
        except BaseException:
            self._block.give_up()
            raise


class Threads(Flavour):
    """How threads use the client: each call blocks."""

    module: ClassVar[str] = "coord.client.blocking"
    names: ClassVar[dict[str, str]] = {"__aenter__": "__enter__", "__aexit__": "__exit__"}
    names |= {"aclose": "close", "__aiter__": "__iter__", "__anext__": "__next__"}

    def explain(self, text: str | None) -> str | None:
        """Remove `await` and `async` from a docstring."""
        return text and re.sub(r"\bawait |\basync (?=with |for )", "", text)

    def call(
        self, remote: Remote, function: Work, make: Callable[..., BridgedCall] = BridgedCall
    ) -> Any:
        """Run the function in the Trio thread, and return its result."""
        thread = remote._thread  # noqa: SLF001
        try:
            return self.wrap(call(thread, function, make), thread)
        except StopAsyncIteration:
            raise StopIteration from None

    def apart(self, thread: TrioThread, work: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap the work of shards, so that each call runs in a thread of its own."""
        work = plain_for_threads("work", work)
        return ThreadedWork(launching(self._inside, thread, work, _start_thread))

    def runnable(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Refuse an async callback, which a thread cannot await."""
        return plain_for_threads("a callback", function)

    def later(self, thread: TrioThread, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap `on_change`, so that it runs in a worker thread."""
        return super().later(thread, partial(call_plain, FOR_THREADS % "on_change", function))

    def check_resigned(self, hold: BaseHold) -> None:
        """Raise Ended if the leader of this hold, or of a block around the caller, has resigned."""
        thread_calls.check_resigned(hold)

    def resign(self, carry: Callable[..., Any], remote: Remote, function: Make) -> None:
        """Resign, and record whether the thread of the term's body has done so."""
        thread_calls.resign(remote._target, partial(carry, remote, function))  # noqa: SLF001


def _start_thread(launch: Launch) -> None:
    def run() -> None:
        DEADLINES.set(())  # the caller's deadline cancels `run_shards`, and is no error of the work
        if launch.may_begin():
            launch.inside.run(launch.work, (launch.shard,))

    thread = threading.Thread(target=copy_context().run, args=(run,), name=launch.name, daemon=True)
    try:
        thread.start()
    except RuntimeError as error:  # it counts as an error of this shard's work
        error.add_note("each shard needs a thread: check the limit on threads (ulimit -u)")
        if launch.may_begin():
            launch.body.end(Error(error))


THREADS: Threads = Threads(ThreadScope, lambda thread: ThreadBody(thread, THREADS))
