"""What `Rounds` needs from a driver: its sockets, its log, its checkpoints and its log writers.

Three of them are base classes instead of protocols, because each round calls them, and compiled
code calls a base class without lookups.
"""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from mypy_extensions import mypyc_attr

from coord.core.consensus.effects import Persist
from coord.core.consensus.log import LogPosition

# ruff: noqa: ARG002 - subclasses use the arguments


@mypyc_attr(allow_interpreted_subclasses=True)
class Output:
    """The sockets to which a replica sends."""

    def flush_all(self) -> None:
        """Send all that the replica has queued."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class WritableLog:
    """A log whose writes have three steps: `stage`, `commit` and `finish`."""

    writes_ahead: bool
    """Whether several writes can be in flight."""

    @property
    def under_way(self) -> int:
        """How many writes are staged and not yet finished."""
        raise NotImplementedError

    def stage(
        self, persists: Sequence[Persist], trim_to: int | None = None, configuration: bytes = b""
    ) -> bool:
        """Prepare the next write; return False if it must wait for the writes in flight."""
        raise NotImplementedError

    def commit(self) -> None:
        """Make one staged write durable; blocks on the disk."""
        raise NotImplementedError

    def finish(self) -> None:
        """Make the committed writes visible, up to the first one that is not committed."""
        raise NotImplementedError

    @property
    def mark_lags(self) -> bool:
        """Whether a write has finished that `note` has not recorded."""
        return False

    def note(self) -> None:
        """Record the finished writes in the flush mark; blocks on the disk."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Checkpoints:
    """The checkpoints of a replica's tree. This base class makes none, and keeps the whole log."""

    @property
    def overloaded(self) -> bool:
        """Whether the log must wait for a checkpoint."""
        return False

    @property
    def is_committing(self) -> bool:
        """Whether a checkpoint waits for its thread."""
        return False

    @property
    def configuration(self) -> bytes:
        """The ensemble's configuration at the last checkpoint."""
        return b""

    def trim_to(self, lowest_transfer: int | None = None) -> int:
        """Return the last entry that the log may drop."""
        return 0

    def log_is_durable(self, number: int) -> None:
        """Record that the log writes up to this number are flushed."""

    def keep(
        self, now_ms: int, handed_out: int, applied: LogPosition, configuration: bytes
    ) -> bool:
        """Do the next slice of work, and return whether more is ready at once."""
        return False


class LogWriter(Protocol):
    """A thread that waits for the disk, or its stand-in in virtual time."""

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Run `job` later. Then call `done` with its result, as input of a round."""
