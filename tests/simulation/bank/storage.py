"""Known bugs of the real storage: a flush that is left out, or comes too late."""

import pytest

from coord.server.storage import lmdb_environment as environment
from coord.server.storage import write_ahead
from coord.server.storage.lmdb_environment import LOG, Environment
from coord.server.storage.log import DurableLog
from coord.server.storage.snapshots import SnapshotWriter


def small_writes_are_not_flushed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(write_ahead, "flush_data", lambda _descriptor: None)


def a_transaction_is_acknowledged_before_its_flush(patch: pytest.MonkeyPatch) -> None:
    """Bug: the log acknowledges a transaction, and flushes it only when the next write begins."""
    flush, commit, stage = Environment.flush, DurableLog.commit, DurableLog.stage

    def commit_alone(log: DurableLog) -> None:
        with patch.context() as inner:
            inner.setattr(Environment, "flush", lambda _environment: None)
            commit(log)

    def flush_and_stage(log: DurableLog, *arguments: object) -> bool:
        flush(log._environment)
        return stage(log, *arguments)

    patch.setattr(DurableLog, "commit", commit_alone)
    patch.setattr(DurableLog, "stage", flush_and_stage)


def folders_are_not_flushed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(environment, "sync_folder", lambda _path: None)


def the_tree_commits_without_a_flush(patch: pytest.MonkeyPatch) -> None:
    kept = Environment.__init__

    def open_lazily(environment, path, **options) -> None:
        kept(environment, path, **options if path.name == LOG else options | {"durable": False})

    patch.setattr(Environment, "__init__", open_lazily)


def a_received_tree_is_named_before_its_flush(patch: pytest.MonkeyPatch) -> None:
    kept = SnapshotWriter.finish

    def finish(writer: SnapshotWriter) -> object:
        with patch.context() as inner:
            inner.setattr(Environment, "flush", lambda _environment: None)
            return kept(writer)

    patch.setattr(SnapshotWriter, "finish", finish)
