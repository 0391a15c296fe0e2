"""Keeps a bug from ending the replica where that is safe, and logs it once with its place.

An error while applying entries or handling a peer's message puts the state at risk, so nothing
catches it and the replica ends. An error caused by one connection closes only that connection.
Otherwise its client would retry the request elsewhere, and end one replica after the other.
"""

import time
import traceback
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Final

from coord.server.storage.errors import StorageError

FAILED_ANSWER: Final = (
    b"the request has failed with an internal error: the replica's log says why\n"
)

OWN_FAULTS: Final = (
    ArithmeticError,
    AssertionError,
    AttributeError,
    LookupError,
    MemoryError,
    RuntimeError,
    TypeError,
    ValueError,
)
"""The exceptions that bugs raise. Disk errors are not among them."""
CALLS_TOLD: Final = 12
"""A log line names this many of the innermost calls."""
SAID_AGAIN_S: Final = 600.0
REMEMBERED_MAX: Final = 100
"""Beyond this many different lines, the oldest is forgotten and may be logged again."""


def described(error: BaseException) -> str:
    """Describe an internal error, with its place in the code."""
    calls = [
        f"{'/'.join(Path(call.filename).parts[-2:])}:{call.lineno}"
        for call in traceback.extract_tb(error.__traceback__)[-CALLS_TOLD:]
    ]
    sentence = "an internal error in coord; please report this line"
    return f"{sentence}: {type(error).__name__}: {error} ({' '.join(reversed(calls))})"


class Containment:
    """A context around one answer to an operator: it logs an exception and swallows it.

    Storage errors pass through, because the replica must repair the damage or end.
    """

    def __init__(self, complain: Callable[[str], None]) -> None:
        self._complain = complain

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if not isinstance(error, Exception) or isinstance(error, StorageError):
            return False
        self._complain(
            f"a request for status or for the console has failed with {described(error)}"
        )
        return True

    def steps[T](self, steps: Generator[None, None, T], instead: T) -> Generator[None, None, T]:
        """Contain an answer that is built in steps; return `instead` if it fails."""
        with self:
            return (yield from steps)
        return instead


class Complaints:
    """Logs a recurring warning once, and again only after it was absent for SAID_AGAIN_S."""

    def __init__(
        self, warn: Callable[[str], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._warn = warn
        self._clock = clock
        self._seen: dict[str, float] = {}

    def say(self, line: str) -> None:
        """Log the warning, unless it was seen recently."""
        now = self._clock()
        last = self._seen.pop(line, None)
        self._seen[line] = now
        if len(self._seen) > REMEMBERED_MAX:
            del self._seen[next(iter(self._seen))]
        if last is None or now - last > SAID_AGAIN_S:
            self._warn(line)
