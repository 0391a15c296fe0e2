"""Detects a thread or task that asks for a lock and would wait for itself.

A lock is held until its `with` block ends. A `with` statement in a plain function ends in the
thread or task where it began, so asking for the same lock inside it is a deadlock. Other blocks may
end elsewhere: a framework resumes a generator in any idle thread, and a program may pass on an
ExitStack. The thread that entered such a block may ask for the lock again, and waits its turn.

So each block has *owners*: the thread, generator or ExitStack that must go on for the block to end.
A waiting request *stops* the owners that cannot go on while it waits: its thread, and the
generators on its call stack. A request that stops an owner of the holder's block is a deadlock.
"""

import dis
import threading
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack, ExitStack
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from itertools import pairwise
from opcode import opname
from types import FrameType
from typing import Any
from weakref import ref

from coord.client._base.diagnosis import standstill

PARENTS: ContextVar[tuple[int, ...]] = ContextVar("PARENTS", default=())
"""The ids of the latest threads and tasks that held a lock in this context. A child task inherits
the context, and so can tell that a holder is its parent."""

PARENTS_MAX = 8

_ITSELF = 0
"""As an owner: the thread or task that entered the block, which alone can leave it."""
_ANYBODY = 1
"""As an owner: any thread or task. A request stops it only if the program has no other one."""

_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR
_STACKS = (ExitStack.enter_context.__code__, AsyncExitStack.enter_async_context.__code__)


def note_parent(who: object) -> None:
    """Record a holder, so that the tasks that it starts from now on know their parent."""
    if id(who) not in (known := PARENTS.get()):
        PARENTS.set((id(who), *known)[:PARENTS_MAX])


class Asker(ABC):
    """The thread or task that asks for a lock. Each request has its own `Asker`."""

    owners: tuple[int, ...] = (_ITSELF,)
    _stopped: tuple[int, ...] = (_ITSELF,)

    def __init__(self, who: Any, identity: object = None) -> None:
        """`identity` changes when a thread abandons a request, which then counts as another's."""
        # A strong reference would keep a finished task's result alive, and any open block in it.
        self._who = ref(who) if who is not None else lambda: None
        self.key = id(who)
        self.identity = identity
        self.thread = threading.get_ident()

    @property
    def who(self) -> Any:
        """The thread or the task; None when it has ended and nothing refers to it."""
        return self._who()

    def enters(self, caller: FrameType | None) -> None:
        """Find the owners of the block that `caller` enters, and those that this request stops."""
        self.owners = _owners_from(caller)
        stopped = {_ITSELF, *self.owners} - {_ANYBODY}
        while caller is not None:
            if caller.f_code.co_flags & _GENERATOR:
                stopped.add(id(caller))
            caller = caller.f_back
        self._stopped = tuple(stopped)

    def stops(self, holder: Asker) -> bool:
        """Whether the holder's block cannot end while this request waits."""
        if holder.who is not self.who or holder.identity is not self.identity:
            return False
        if holder is self or any(each in self._stopped for each in holder.owners):
            return True
        return self._is_alone()

    def waits_for_a_thread(self) -> bool:
        """Whether the asker's block cannot end before another thread acts."""
        return False

    def _is_alone(self) -> bool:
        names = [each.name for each in threading.enumerate()]
        return sum(not name.startswith(("coord ", "Trio ")) for name in names) < 2

    def describe(self) -> str:
        """Return the asker's name and current line."""
        if (who := self.who) is None:
            return "a `with` block that was left open"
        name, line = self._find(who)
        return f"the {name}" if line is None else f"the {name} (at {line})"

    @abstractmethod
    def _find(self, who: Any) -> tuple[str, str | None]: ...


ASKER: ContextVar[Asker] = ContextVar("ASKER")
"""The thread or asyncio task that waits for this Trio task; unset in Trio programs."""


class TrioAsker(Asker):
    """A Trio task. Its blocks always end in the same task."""

    def _find(self, who: Any) -> tuple[str, str | None]:
        return f"task {who.name}", standstill.line_awaited(who.coro)


class ThreadAsker(Asker):
    """A thread that uses the blocking client."""

    def waits_for_a_thread(self) -> bool:
        """Whether the thread is inside its block and waits for a future, a queue or a thread."""
        frame = standstill.frame_of(getattr(self.who, "ident", 0))
        is_waiting = frame is not None and frame.f_globals is vars(threading)
        return is_waiting and _ITSELF in self.owners

    def _find(self, who: Any) -> tuple[str, str | None]:
        return f"thread {who.name}", standstill.line_of(who.ident)


def _owners_from(frame: FrameType | None) -> tuple[int, ...]:
    """Return the owners of the block that `frame` enters. Looks through `__enter__` wrappers."""
    owners = [_ANYBODY]
    while frame is not None:
        code = frame.f_code
        if code in _STACKS:
            # The callbacks identify the stack, because `pop_all` moves them to a new ExitStack.
            stack = frame.f_locals.get("self")
            owners.append(id(getattr(stack, "_exit_callbacks", stack)))
        elif code.co_flags & _GENERATOR:
            owners += [id(frame)] if _is_at_with(frame) else []
        elif _is_at_with(frame):
            return (_ITSELF,)
        elif code.co_name not in ("__enter__", "__aenter__"):
            break
        frame = frame.f_back
    return tuple(owners)


def _is_at_with(frame: FrameType) -> bool:
    code, at = frame.f_code.co_code, frame.f_lasti
    if opname[code[at - 2]] == "LOAD_SPECIAL":
        return True
    # `async with` waits a few instructions after a GET_AWAITABLE whose argument is 1.
    for before in range(at, max(0, at - 10), -2):
        if opname[code[before]] == "GET_AWAITABLE":
            return code[before + 1] == 1 and opname[code[at]] in ("SEND", "CACHE", "YIELD_VALUE")
    return False


def ends_within(frame: FrameType | None, outermost: FrameType | None) -> bool:
    """Whether a `with` statement ends the block that `frame` enters, before `outermost` returns."""
    while frame is not None:
        is_generator = frame.f_code.co_flags & _GENERATOR
        if _is_at_with(frame) and not (is_generator and _yields_in_block(frame)):
            return True
        caller = None if frame is outermost else frame.f_back
        if frame.f_code in _STACKS and caller and _closes(caller, frame.f_locals.get("self")):
            return True
        frame = caller
    return False


def _closes(frame: FrameType, stack: object) -> bool:
    """Whether a coroutine has `async with … as stack`, and cannot hand on the stack's blocks."""
    names = [name for name, value in frame.f_locals.items() if value is stack]
    code = frame.f_code
    if len(names) != 1 or names[0] in code.co_cellvars or code.co_flags & _GENERATOR:
        return False
    if "pop_all" in code.co_names:
        return False
    is_bound = is_entering = False
    steps = (each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG")
    for step, following in pairwise(steps):
        if step.opname == "GET_AWAITABLE":
            is_entering = step.arg == 1
        elif step.opname == "END_SEND" and following.opname == "STORE_FAST":
            is_bound |= is_entering and following.argval == names[0]
        elif "LOAD_FAST" in step.opname:
            loaded = step.argval if isinstance(step.argval, tuple) else (step.argval,)
            if names[0] in (loaded[:-1] if following.opname == "LOAD_ATTR" else loaded):
                return False  # other code gets the stack, and may call `pop_all`
    return is_bound


def _yields_in_block(frame: FrameType) -> bool:
    """Whether an async generator has a `yield` inside the `async with` that it is entering."""
    code = dis.Bytecode(frame.f_code)
    entries = getattr(code, "exception_entries", ())
    handlers = {at: each.target for each in entries for at in range(each.start, each.end)}
    ahead = [each for each in code if each.offset > frame.f_lasti]
    body = next((each.offset + 2 for each in ahead if each.opname == "END_SEND"), -1)
    if body not in handlers:
        return True
    # An error at a `yield` inside the block passes from handler to handler up to the block's own.
    for at in (each.offset for each in code if each.opname == "YIELD_VALUE" and not each.arg):
        passed = set()
        while at in handlers and at not in passed:
            passed.add(at)
            at = handlers[at]
            if at == handlers[body]:
                return True
    return False


def is_for_a_thread() -> bool:
    """Whether the current Trio task works for a caller of the blocking client."""
    return isinstance(ASKER.get(None), ThreadAsker)
