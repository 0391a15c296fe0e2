"""Tells instruments which error codes the client handles itself, so that they are no failures.

The client often learns the state of a znode by trying: `put` creates a znode, and creates the
parent after NoNode. Recipes do so throughout. The basic operations mark such steps with `Trying`.
"""

from collections.abc import Awaitable
from contextvars import ContextVar
from typing import Final

from coord.base.wire.errors import BadVersion, NodeExists, NoNode, NotEmpty, NoWatcher
from coord.base.wire.numbers import OpCode

_STATES: Final = frozenset(
    each.code for each in (BadVersion, NodeExists, NoNode, NotEmpty, NoWatcher)
)
"""The codes that only report the state of a znode."""
_QUESTIONS: Final = (OpCode.EXISTS, OpCode.CHECK_WATCHES)
_HANDLED: Final[ContextVar[frozenset[int]]] = ContextVar("handled", default=frozenset())


class Trying:
    """A block that handles these error codes of its requests."""

    __slots__ = ("_codes", "_outer")

    def __init__(self, codes: frozenset[int] = _STATES) -> None:
        self._codes = codes
        self._outer = _HANDLED.get()

    def __enter__(self) -> None:
        _HANDLED.set(self._outer | self._codes)

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        _HANDLED.set(self._outer)  # `reset` would fail if the collector closes the coroutine


async def with_missing_parent[Result](creating: Awaitable[Result]) -> Result:
    """Await a create whose caller handles NoNode, but not NodeExists."""
    with Trying(frozenset({NoNode.code})):
        return await creating


def expected_errors(opcode: OpCode, *, is_handled: bool) -> frozenset[int]:
    """Return the codes that are no failure of this request.

    is_handled: the request is a recipe's, or part of a batch.
    """
    return _STATES if is_handled or opcode in _QUESTIONS else _HANDLED.get()
