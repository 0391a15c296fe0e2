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
from typing import TYPE_CHECKING, Any, ClassVar, ParamSpec, TypeVar
from weakref import ref

import trio

Parameters = ParamSpec("Parameters")
Value = TypeVar("Value")
Result = TypeVar("Result")


class Forgettable:
    """Warns if it is dropped unused, at the line that drops it."""

    forgotten: ClassVar[str]
    is_used = False
    """Whether it was used, or was passed to code that will use it."""

    def __del__(self) -> None:
        if not (self.is_used or self._is_empty() or sys.is_finalizing()):
            warnings.warn(self.forgotten, RuntimeWarning, stacklevel=2)

    def _is_empty(self) -> bool:
        return False


class Enterable:
    """An object that does nothing until it is entered. Warns if it is dropped before that.

    It has no `__del__`: that would run after each block, and Python swallows a Ctrl-C in there.
    """

    forgotten = "nobody has entered this, so nothing is held: write `async with` before it"
    is_used = False

    def __init__(self) -> None:
        self._reminder: ref[Enterable] | None = ref(self, self._warn)

    @classmethod
    def _warn(cls, _dropped: object) -> None:
        if not sys.is_finalizing():
            warnings.warn(cls.forgotten, RuntimeWarning, stacklevel=2)

    def use(self) -> None:
        """Mark the block as entered. A second entry raises RuntimeError."""
        if self.is_used:
            raise RuntimeError("this block was entered before: make another one for each time")
        self.is_used, self._reminder = True, None

    if not TYPE_CHECKING:  # a type checker must still report unknown attributes

        def __getattr__(self, name: str) -> Any:
            """Explain the mistake in `connect(…).get`: `get` belongs to what `with` yields."""
            where = (
                f": ask what it gives, as in `with … as it: it.{name}`" if name[0] != "_" else ""
            )
            raise AttributeError(f"a block has no {name}{where}", name=name)


@contextmanager
def resting_on(failure: Callable[[], Exception | None]) -> Iterator[None]:
    """For a block that a background task may cancel: raise that task's `failure()`, if any.

    If the block raises an error of its own, the failure becomes a note on that error.
    """
    try:
        yield
    except Exception as error:
        if (cause := failure()) not in (None, error):
            error.add_note(f"the block had to end: {cause!r}")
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


class Scope(Enterable, AbstractAsyncContextManager[Value]):
    """A context manager that calls `make` on entry. As a decorator it is entered at each call."""

    def __init__(self, make: Callable[[], AbstractAsyncContextManager[Value]]) -> None:
        super().__init__()
        self._make = make
        self._block: AbstractAsyncContextManager[Value] | None = None

    async def __aenter__(self) -> Value:
        self.use()
        if not trio.lowlevel.in_trio_run():
            raise RuntimeError("this is for Trio, which does not run here: see client.asyncio")
        self._block = self._make()
        return await self._block.__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return None if self._block is None else await self._block.__aexit__(kind, error, trace)

    def __call__(self, function: Callable[..., Awaitable[Result]]) -> Callable[..., Any]:
        """Decorate a function, so that each call of it runs in a new block."""
        self.is_used, self._reminder = True, None

        @wraps(function)
        async def inside(*arguments: Any, **options: Any) -> Result:
            async with self._make():
                return await function(*arguments, **options)

        return inside


def scope(
    function: Callable[Parameters, AsyncIterator[Value]],
) -> Callable[Parameters, Scope[Value]]:
    """Like `contextlib.asynccontextmanager`, but the result is a `Scope`."""
    make = asynccontextmanager(function)

    @wraps(function)
    def opens(*arguments: Parameters.args, **options: Parameters.kwargs) -> Scope[Value]:
        return Scope(partial(make, *arguments, **options))

    return opens
