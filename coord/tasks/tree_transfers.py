"""A tree on its way to another replica, or from it: the driver's half of `replica.transfers`."""

from collections.abc import Callable
from typing import Any, Protocol

from coord.replica.transfers import TransferBrokenError
from coord.storage.errors import SnapshotError, TransferExpired
from coord.storage.snapshots import SnapshotReader, SnapshotWriter


class JobRunner(Protocol):
    """Runs the jobs that write trees, in order: a `Writer`, or its stand-in in the simulation."""

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Run `job` later, then `done` with its result."""

    def run(self, job: Callable[[], Any]) -> None:
        """Run `job` after those that wait, and wait for it."""


class TreeExport:
    """A flushed tree being read for a transfer."""

    def __init__(self, export: SnapshotReader, tell: Callable[[str], None]) -> None:
        self._export = export
        self._tell = tell
        self.point = export.checkpoint.position
        self.configuration = export.checkpoint.configuration

    def next_chunk(self) -> bytes | None:
        """The next chunk; None after the last one; raises TransferBrokenError."""
        try:
            return next(self._export, None)
        except TransferExpired as error:
            self._tell(f"a transfer to another replica begins anew: {error}")
            raise TransferBrokenError(str(error)) from error

    def close(self) -> None:
        """Give the view back."""
        self._export.close()


class TreeImport:
    """A tree being received; its writes run in the flusher's thread."""

    def __init__(
        self, name: str, target: SnapshotWriter, flusher: JobRunner, discard: Callable[[str], None]
    ) -> None:
        self.name = name
        self._discard = discard
        self._target = target
        self._flusher = flusher

    def feed(self, chunk: bytes, done: Callable[[bool], None]) -> None:
        """Store a chunk."""
        self._flusher.submit(lambda: _succeeds(self._target.feed, chunk), done)

    def finish(self, done: Callable[[bool], None]) -> None:
        """Make everything durable."""
        self._flusher.submit(lambda: _succeeds(self._target.finish), done)

    def abandon(self) -> None:
        """Drop it, its folder included."""
        self._flusher.submit(self._drop, lambda _none: None)

    def _drop(self) -> None:
        self._target.abort()
        self._discard(self.name)


def _succeeds(action: Callable[..., Any], *arguments: bytes) -> bool:
    """Whether the chunks were whole; a failing disk still raises."""
    try:
        action(*arguments)
    except SnapshotError:
        return False
    return True
