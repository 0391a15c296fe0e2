"""Detects a thread or task that asks for a lock and would wait for itself.

A hold belongs to its block. A `with` statement in a function ends in the thread or task where it
began. Any other block may end elsewhere: a framework resumes a generator in any idle thread, and a
program may pass on an ExitStack. The thread that entered such a block may ask for the same lock
again, and waits like any other thread.

So each block has *owners*, which must run for the block to end, and each waiting request *stops*
some owners. A request that stops an owner of the holder's block is a deadlock.
"""

import sys
import threading
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack, ExitStack
from contextvars import ContextVar
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from opcode import opmap, opname
from types import FrameType
from typing import Any
from weakref import ref

from coord.client import standstill

PARENTS: ContextVar[tuple[int, ...]] = ContextVar("PARENTS", default=())
"""The ids of the last threads and tasks that had a hold in this context or its ancestors."""

PARENTS_MAX = 8

_ITSELF = 0
"""The owner of a block that only the entering thread or task can leave."""
_ANYBODY = 1
"""The owner of any other block. It is stopped if the asker is the only thread or task."""

_GENERATOR = CO_GENERATOR | CO_ASYNC_GENERATOR
_STACKS = (ExitStack.enter_context.__code__, AsyncExitStack.enter_async_context.__code__)


def note_parent(who: object) -> None:
    """Record a holder, so that the tasks that it starts from now on know their parent."""
    if id(who) not in (known := PARENTS.get()):
        PARENTS.set((id(who), *known)[:PARENTS_MAX])


class Asker(ABC):
    """The thread or task behind one request for a hold."""

    owners: tuple[int, ...] = (_ITSELF,)
    _stopped: tuple[int, ...] = (_ITSELF,)

    def __init__(self, who: Any, identity: object = None) -> None:
        """A new `identity` separates this request from earlier ones of the same thread."""
        # Weak: a task keeps its result, which may be all that keeps a block open.
        self._who = ref(who) if who is not None else lambda: None
        self.key = id(who)
        self.identity = identity

    @property
    def who(self) -> Any:
        """The thread or the task; None when it has ended and nothing refers to it."""
        return self._who()

    def enters(self, caller: FrameType | None) -> None:
        """Find the owners of the block that `caller` enters, and the owners that it stops."""
        self.owners = _owners_from(caller)
        stopped = {_ITSELF, *self.owners} - {_ANYBODY}
        while caller is not None:
            if caller.f_code.co_flags & _GENERATOR:
                stopped.add(id(caller))
            caller = caller.f_back
        self._stopped = tuple(stopped)

    def stops(self, holder: "Asker") -> bool:
        """Whether the holder cannot end while this request waits."""
        if holder.who is not self.who or holder.identity is not self.identity:
            return False
        if holder is self or any(each in self._stopped for each in holder.owners):
            return True
        return self._is_alone()

    def waits_for_a_thread(self) -> bool:
        """Whether the asker's block cannot end before another thread acts."""
        return False

    def _is_alone(self) -> bool:
        """Whether the program has no other thread or task that could leave a block."""
        names = [each.name for each in threading.enumerate()]
        return sum(not name.startswith(("coord ", "Trio ")) for name in names) < 2

    def describe(self) -> str:
        """Return the asker's name and current line."""
        if (who := self.who) is None:
            return "a block that was left open"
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
    """A thread."""

    def waits_for_a_thread(self) -> bool:
        """Whether the thread is inside its block and waits for a future, a queue or a thread."""
        frame = sys._current_frames().get(getattr(self.who, "ident", 0))  # noqa: SLF001
        is_waiting = frame is not None and frame.f_globals is vars(threading)
        return is_waiting and _ITSELF in self.owners

    def _find(self, who: Any) -> tuple[str, str | None]:
        return f"thread {who.name}", standstill.line_of(who.ident)


def _owners_from(frame: FrameType | None) -> tuple[int, ...]:
    """Return the owners of a block that this frame enters, perhaps for a wrapper's caller."""
    owners = [_ANYBODY]
    while frame is not None:
        code = frame.f_code
        if code in _STACKS:
            stack = frame.f_locals["self"]  # `pop_all` passes its callbacks on to another one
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
    """Whether a frame is entering a `with` or `async with` statement."""
    code, at = frame.f_code.co_code, frame.f_lasti
    if opname[code[at]] == "BEFORE_WITH" or opname[code[at - 2]] == "LOAD_SPECIAL":  # since 3.14
        return True
    # GET_AWAITABLE comes a few instructions before the wait; 1 says that `__aenter__` is awaited.
    for before in range(at, max(0, at - 10), -2):
        if code[before] == opmap["GET_AWAITABLE"]:
            return code[before + 1] == 1 and opname[code[at]] in ("SEND", "CACHE", "YIELD_VALUE")
    return False
