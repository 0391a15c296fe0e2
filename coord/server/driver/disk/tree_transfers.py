"""Reads and writes the snapshots that `snapshot_transfers` sends between replicas."""

from collections.abc import Callable
from typing import Any, Protocol

from coord.core.replica.peers.snapshot_transfers import TransferBrokenError
from coord.server.storage.errors import SnapshotError, TransferExpired
from coord.server.storage.snapshots import SnapshotReader, SnapshotWriter


class JobRunner(Protocol):
    """Runs jobs in order: a `Writer`, or its stand-in in the simulation."""

    def submit(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Run `job` later, then `done` with its result."""

    def run(self, job: Callable[[], Any]) -> None:
        """Run `job` after the waiting jobs, and block until it is done."""


class TreeExport:
    """An outgoing snapshot."""

    def __init__(self, export: SnapshotReader, tell: Callable[[str], None]) -> None:
        self._export = export
        self._tell = tell
        self.point = export.checkpoint.position
        self.configuration = export.checkpoint.configuration

    def next_chunk(self) -> bytes | None:
        """Return the next chunk, or None after the last. Raises TransferBrokenError."""
        try:
            chunk = next(self._export, None)
        except TransferExpired as error:
            self._tell(
                f"sending a snapshot to another replica has failed, and starts again: {error}"
            )
            raise TransferBrokenError(str(error)) from error
        if self._export.has_found_stale:  # D7 of `divergence` decides about the next transfer
            raise TransferBrokenError("this replica's tree is stale; see `coord status`")
        return chunk

    def close(self) -> None:
        """Release the tree."""
        self._export.close()


class TreeImport:
    """An incoming snapshot. Its writes run in the tree writer's thread."""

    def __init__(
        self, name: str, target: SnapshotWriter, writer: JobRunner, discard: Callable[[str], None]
    ) -> None:
        self.name = name
        self._discard = discard
        self._target = target
        self._writer = writer

    def feed(self, chunk: bytes, done: Callable[[bool], None]) -> None:
        """Store a chunk; `done` learns whether it was intact."""
        self._writer.submit(lambda: _succeeds(self._target.feed, chunk), done)

    def finish(self, done: Callable[[bool], None]) -> None:
        """Flush the new tree; `done` learns whether it is complete."""
        self._writer.submit(lambda: _succeeds(self._target.finish), done)

    def abandon(self) -> None:
        """Stop, and remove the new tree's folder."""
        self._writer.submit(self._drop, lambda _none: None)

    def _drop(self) -> None:
        self._target.abort()
        self._discard(self.name)


def _succeeds(action: Callable[..., Any], *arguments: bytes) -> bool:
    """Return False if the snapshot is damaged. A disk error still raises."""
    try:
        action(*arguments)
    except SnapshotError:
        return False
    return True
