"""The client's context managers, which warn if they are never entered.

`zk.lock("/x")` alone holds nothing, so the code after it would silently run without the lock.
Likewise an uncommitted transaction writes nothing.
"""

import sys
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from functools import partial, wraps
from types import TracebackType
from typing import TYPE_CHECKING, Any, ClassVar
from weakref import ref

import trio

from coord.client._base.diagnosis.completion import Curated
from coord.client._base.diagnosis.pickling import Unpicklable
from coord.client._base.diagnosis.usage_errors import (
    IN_ASYNCIO,
    IN_PLAIN_PYTHON,
    IN_TRIO,
    explain_protocols,
)

_KIT = (
    "The test kit runs on Trio. In plain Python write `with client.blocking.entered(ensemble()) as"
    " servers:`, with asyncio `async with client.asyncio.entered(ensemble()) as servers:`"
)


def opener_of(make: object) -> str:
    """Return the name of the function that a `partial` calls; "" for anything else."""
    return str(getattr(getattr(make, "func", None), "__qualname__", ""))


class Forgettable(Curated):
    """Warns if it is dropped unused, at the line that drops it."""

    _forgotten: ClassVar[str]
    _is_used = False
    """Whether it was used, or was passed to code that will use it."""

    def __del__(self) -> None:
        if not (self._is_used or self._is_empty() or sys.is_finalizing()):
            warnings.warn(self._forgotten, RuntimeWarning, stacklevel=2)

    def _is_empty(self) -> bool:
        return False


class Enterable(Unpicklable):
    """An object that does nothing until it is entered. Warns if it is dropped before that.

    It has no `__del__`: that would run after each block, and Python swallows a Ctrl-C in there.
    """

    _statement = "async with"
    _connects = (
        f"In plain Python write `{IN_PLAIN_PYTHON}`, with asyncio `{IN_ASYNCIO}`, with Trio"
        f" `{IN_TRIO}`"
    )
    _pickling_error = (
        "a context manager of coord's client, such as a lock, cannot be pickled: pass a shared()"
        " client, and make the call, such as zk.lock(path), in the other process"
    )
    _is_used = False

    def __init__(self) -> None:
        self._reminder: ref[Enterable] | None = ref(self, self._warn)

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        self._reminder = None  # the warning would blame a missing `with`
        return super().__reduce_ex__(protocol)

    @classmethod
    def _warn(cls, _dropped: object) -> None:
        if not sys.is_finalizing():
            text = (
                "a context manager of coord's client, such as a lock, was never entered, so it did"
                f" nothing: write `{cls._statement}` before the call"
            )
            warnings.warn(text, RuntimeWarning, stacklevel=2)

    def use(self) -> None:
        """Mark the block as entered. A second entry raises RuntimeError."""
        if self._is_used:
            raise RuntimeError(
                "this context manager was entered before and cannot be reused: repeat the call that"
                " made it, such as zk.lock(path), for each block"
            )
        self._is_used, self._reminder = True, None

    def _opener(self) -> str:
        """Return the name of the function that has made this block."""
        raise NotImplementedError

    def _advise(self) -> str:
        """Return the right way to enter the block. It replaces the warning."""
        self._reminder = None
        if self._opener() == "connect":
            return f"connect() needs the `with` statement of its flavour. {self._connects}"
        if self._opener() == "ensemble":
            return _KIT
        return f"this call returns a context manager, so write `{self._statement}` before the call"

    if not TYPE_CHECKING:  # a type checker must still report all these

        def __init_subclass__(cls) -> None:
            super().__init_subclass__()
            explain_protocols(cls)
            # Python's own error for `await connect()` shows this name.
            cls.__name__ += f" (write `{cls._statement}`)"

        def __dir__(self) -> list[str]:
            return [name for name in super().__dir__() if name.startswith("_")]

        def __getattr__(self, name: str) -> Any:
            """Explain `connect().get` and `zk.lock(…).acquire`: both lack their `with`."""
            if name.startswith("_"):
                raise AttributeError(name, name=name)
            way, statement = self._advise(), self._statement
            if self._opener() == "connect":
                way += ". The block opens and closes the session; shared() needs no block"
            elif name in ("acquire", "release", "locked", "is_acquired", "cancel", "run"):
                way = (
                    f"a lock or a leadership is held during a block. Write `{statement}"
                    " zk.lock(path):` or zk.lead(path), and pass timeout=0 to try only once"
                )
            else:
                way += f", as in `{statement} … as value:`, and use value.{name} in the block"
            raise AttributeError(f"a context manager has no attribute {name!r}: {way}", name=name)


@contextmanager
def resting_on(failure: Callable[[], Exception | None]) -> Iterator[None]:
    """For a block that a background task may cancel: raise that task's `failure()`, if any.

    If the block raises an error of its own, the failure becomes a note on that error.
    """
    try:
        yield
    except Exception as error:
        if (cause := failure()) not in (None, error):
            error.add_note(f"a background task of the block failed too: {cause!r}")
        raise
    if (cause := failure()) is not None:
        raise cause


def is_made_of(group: BaseExceptionGroup[BaseException], error: BaseException | None) -> bool:
    """Whether a nursery's group contains only this error. Trio may have rebuilt nested groups."""
    return error is not None and _leaves(group) == _leaves(error)


def _leaves(error: BaseException) -> list[BaseException]:
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    return [leaf for each in error.exceptions for leaf in _leaves(each)]


class Scope[Value](Enterable, AbstractAsyncContextManager[Value]):
    """A context manager that calls `make` on entry. As a decorator it is entered at each call."""

    _notice_use: Callable[[], None] | None = None
    """See `interception.noticing_use`."""

    def __init__(self, make: Callable[[], AbstractAsyncContextManager[Value]]) -> None:
        super().__init__()
        self._make = make
        self._block: AbstractAsyncContextManager[Value] | None = None

    def _opener(self) -> str:
        return opener_of(self._make)

    def unwrap(self) -> AbstractAsyncContextManager[Value]:
        """Return the real context manager, for a caller in Trio that enters it itself."""
        self.use()
        return self._made()

    def _made(self) -> AbstractAsyncContextManager[Value]:
        if self._notice_use is not None:
            self._notice_use()
        return self._make()

    async def __aenter__(self) -> Value:
        self.use()
        if not trio.lowlevel.in_trio_run():
            way = _KIT if self._opener() == "ensemble" else self._connects
            raise RuntimeError(f"this call is for Trio, which is not running. {way}")
        self._block = self._made()
        return await self._block.__aenter__()

    @trio.lowlevel.enable_ki_protection  # or Ctrl-C before its first line would skip the exit
    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return None if self._block is None else await self._block.__aexit__(kind, error, trace)

    def __call__[Result](self, function: Callable[..., Awaitable[Result]]) -> Callable[..., Any]:
        """Decorate a function, so that each call of it runs in a new block."""
        self._is_used, self._reminder = True, None

        @wraps(function)
        async def inside(*arguments: Any, **options: Any) -> Result:
            async with self._made():
                return await function(*arguments, **options)

        return inside


async def run_inside[Value](
    block: AbstractAsyncContextManager[Value], body: Callable[[Value], Awaitable[None]]
) -> None:
    """Run a function inside a block. Compiled modules call this instead of `async with`."""
    async with block as value:
        await body(value)


def scope[**Parameters, Value](
    function: Callable[Parameters, AsyncIterator[Value]],
) -> Callable[Parameters, Scope[Value]]:
    """Like `contextlib.asynccontextmanager`, but the result is a `Scope`."""
    make = asynccontextmanager(function)

    @wraps(function)
    def opens(*arguments: Parameters.args, **options: Parameters.kwargs) -> Scope[Value]:
        return Scope(partial(make, *arguments, **options))

    return opens
