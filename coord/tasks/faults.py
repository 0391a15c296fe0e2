"""How faults are told: those of coord itself with their place, and each of them once.

Which of them end a replica is decided where they come up. While operations are applied, or messages
of other replicas are handled, the state is at stake: there nothing is caught. A fault that a single
connection brings up ends that connection alone. Its client would come with the same request to the
next replica, and end one after the other.
"""

import time
import traceback
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Final, TypeVar

from coord.storage.errors import StorageError

T = TypeVar("T")
FAILED_ANSWER: Final = b"this answer has failed: the replica's log says why\n"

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
"""What they come as; what the disk has done wrong comes as other errors."""
CALLS_TOLD: Final = 12
"""The innermost calls: they show where it is."""
SAID_AGAIN_S: Final = 600.0
"""A fault that was not seen for so long is said again."""
REMEMBERED_MAX: Final = 100
"""Faults that are remembered; when there are more, the oldest may be said twice."""


def described(error: BaseException) -> str:
    """Say what came up, and where."""
    calls = [
        f"{'/'.join(Path(call.filename).parts[-2:])}:{call.lineno}"
        for call in traceback.extract_tb(error.__traceback__)[-CALLS_TOLD:]
    ]
    sentence = "a fault of coord itself; please report this line"
    return f"{sentence}: {type(error).__name__}: {error} ({' '.join(reversed(calls))})"


class Containment:
    """A context for one answer to an operator: a fault in it is told, and ends nothing else.

    Damage that the answer comes across is passed on: the replica has to mend that, or end.
    """

    def __init__(self, complain: Callable[[str], None]) -> None:
        self._complain = complain

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if not isinstance(error, Exception) or isinstance(error, StorageError):
            return False
        self._complain(f"an answer has failed by {described(error)}")
        return True

    def steps(self, steps: Generator[None, None, T], instead: T) -> Generator[None, None, T]:
        """Do the same for an answer that is made step by step."""
        with self:
            return (yield from steps)
        return instead


class Complaints:
    """What went wrong with whom: a line for each, however often it goes wrong."""

    def __init__(
        self, warn: Callable[[str], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._warn = warn
        self._clock = clock
        self._seen: dict[str, float] = {}

    def say(self, line: str) -> None:
        """Warn, unless this was said not long ago."""
        now = self._clock()
        last = self._seen.pop(line, None)
        self._seen[line] = now
        if len(self._seen) > REMEMBERED_MAX:
            del self._seen[next(iter(self._seen))]
        if last is None or now - last > SAID_AGAIN_S:
            self._warn(line)
