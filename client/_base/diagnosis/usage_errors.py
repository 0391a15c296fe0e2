"""Errors that name the right way after a natural slip: a word of another flavour, or of kazoo.

Programs ask `hasattr` and `isinstance` which protocols an object has, and must get the true answer:

1. The missing kind of `with` gets only its exit method, which Python looks up first. That is a
   `Guess`, which raises an AttributeError when it is looked up.
2. `for` over an async iterator is explained by `__getitem__`, which Python tries after `__iter__`.
3. `await` and `async for` have no such way, so they get Python's own errors.
"""

from collections.abc import Callable, Mapping
from typing import Final, NoReturn

IN_PLAIN_PYTHON: Final = "with client.blocking.connect() as zk:"
IN_ASYNCIO: Final = "async with client.asyncio.connect() as zk:"
IN_TRIO: Final = "async with client.connect() as zk:"

_CONNECTS: Final = "connect() opens the session when its `with` block begins"
_CLOSES: Final = "the session is closed when the `with` block of connect() ends"
_RECIPES: Final = {
    "Lock": "async with zk.lock(path):",
    "ReadLock": "async with zk.read_lock(path):",
    "WriteLock": "async with zk.write_lock(path):",
    "Semaphore": "async with zk.semaphore(path, limit):",
    "Election": "async with zk.lead(path):",
    "elect": "async with zk.lead(path):",
    "election": "async with zk.lead(path):",
    "NonBlockingLease": "async with zk.lease(path, seconds, timeout=0):",
    "Party": "async with zk.member(path):",
    "ShallowParty": "async with zk.member(path):",
    "DoubleBarrier": "async with zk.double_barrier(path, count):",
    "Barrier": "zk.barrier(path)",
    "Counter": "zk.counter(path)",
    "Queue": "zk.queue(path)",
    "LockingQueue": "zk.queue(path)",
    "DataWatch": "async for znode in zk.watch(path):",
    "ChildrenWatch": "async for names in zk.watch_children(path):",
    "acquire": "async with zk.lock(path):",
    "connected": "zk.state is client.State.CONNECTED",
    "client_id": "zk.session.id",
    "ls": "await zk.get_children(path)",
    "rm": "await zk.delete(path)",
}
OF_A_CLIENT: Final[Mapping[str, str]] = {
    **{name: f"write `{way}`" for name, way in _RECIPES.items()},
    **dict.fromkeys(("start", "connect"), f"{_CONNECTS}, so leave this call out"),
    **dict.fromkeys(("stop", "close"), f"{_CLOSES}, so leave this call out"),
    **dict.fromkeys(
        ("get_async", "set_async", "create_async", "delete_async", "exists_async"),
        "send many requests at once with `zk.batch()`",
    ),
    "add_listener": "pass connect() an Instrument, whose state() hears of each change",
    "retry": "the client retries by itself, so call the method directly",
}
OF_A_HOLD: Final[Mapping[str, str]] = {
    "acquire": "it was acquired when its `with` block began, so leave this call out",
    "release": "it is released when its `with` block ends, so leave the block",
    **dict.fromkeys(("is_acquired", "locked"), "`held.lost` is None for as long as it is held"),
}


class UsageError(TypeError, AttributeError):
    """A statement of the wrong flavour, such as `with` for `async with`."""


class Guess:
    """A name that a class lacks. Looking it up raises an AttributeError with the right way."""

    def __init__(self, name: str, way: str) -> None:
        self.name, self.way = name, way

    def __get__(self, instance: object, owner: type) -> NoReturn:
        raise AttributeError(f"{owner.__qualname__} has no attribute {self.name!r}: {self.way}")


class WrongStatement(Guess):
    """The first method of a kind of `with` that a class does not support."""

    def __get__(self, instance: object, owner: type) -> NoReturn:
        raise UsageError(_advice(instance, f"{owner.__qualname__} {self.way}"))


def _advice(instance: object, otherwise: str) -> str:
    """An object that knows better what to advise has the method `_advise`."""
    advise: Callable[[], str] | None = getattr(type(instance), "_advise", None)
    return otherwise if advise is None else str(advise(instance))  # type: ignore[call-arg]


def _refuse_for(instance: object, _index: object) -> NoReturn:
    raise TypeError(f"{type(instance).__qualname__} is an async iterator: write `async for`")


def is_refusal(member: object) -> bool:
    """Whether `explain_protocols` has added this member."""
    return isinstance(member, Guess) or member is _refuse_for


def explain_protocols(cls: type) -> None:
    """Make a class that has `with` or `for` in one flavour explain the statements of the other."""
    own = vars(cls)
    if "__aenter__" in own:
        setattr(cls, "__exit__", WrongStatement("", "is asynchronous: write `async with`"))  # noqa: B010
    elif "__enter__" in own:
        way = f"is not asynchronous: write plain `with`, or with asyncio begin with `{IN_ASYNCIO}`"
        setattr(cls, "__aexit__", WrongStatement("", way))  # noqa: B010
    if "__anext__" in own:
        setattr(cls, "__getitem__", _refuse_for)  # noqa: B010  (no class declares it)


def refuse_block(cls: type, way: str) -> None:
    """Make both kinds of `with` explain that the objects of a class need no block."""
    for name in ("__exit__", "__aexit__"):
        setattr(cls, name, WrongStatement("", way))


def made_directly(name: str) -> TypeError:
    """Return the error for a call such as `Client("host:2181")`."""
    return TypeError(
        f"a program cannot construct a {name} itself. It gets a client from connect(), and all else"
        f" from the client's methods: write `{IN_PLAIN_PYTHON}`, or with asyncio `{IN_ASYNCIO}`"
    )
