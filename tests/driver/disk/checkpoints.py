"""A checkpointer on real storage, whose jobs a test can hold back."""

from contextlib import closing, contextmanager

import pytest

from coord.core.consensus.log import LogPosition
from coord.server.driver.disk.checkpointer import Checkpointer
from coord.server.driver.disk.writer import Writer
from coord.server.driver.net.poller import Poller
from coord.server.storage.storage import Storage
from coord.server.storage.tree_file import Checkpoint
from tests.storage.samples import persist, snapshot_named


@contextmanager
def checkpointing(path):
    """Open the storage in a folder, and yield a `Checkpointer` for it, with a real thread."""
    with (
        closing(Storage.open(path, 1)) as storage,
        closing(Poller()) as poller,
        closing(Writer(poller, "flusher")) as flusher,
    ):
        yield Checkpointer(storage, flusher)


def install_tree(checkpointer):
    """Install an empty snapshot of entry 50, as if another replica had sent it."""
    storage, point = checkpointer._storage, LogPosition(50, 1, 7)
    name, target = storage.begin_import()
    target.finish(Checkpoint(point))
    storage.log.write([persist(snapshot=snapshot_named(name, point))])
    checkpointer.install()


class HeldJobs(list):
    """A fake writer thread: it queues the submitted jobs until the test calls `run`."""

    def submit(self, job, done):
        self.append((job, done))

    def run(self, job=lambda: None):
        while self:
            waiting, done = self.pop(0)
            done(waiting())
        job()


@pytest.fixture
def held(tmp_path):
    with closing(Storage.open(tmp_path, 1)) as storage:
        made = Checkpointer(storage, HeldJobs())
        yield made
        made.stop()


def apply(checkpointer, size):
    checkpointer.applied(checkpointer.applied_index + 1, size, 0)


def advance(checkpointer, now_ms=0):
    """Let a checkpointer with `HeldJobs` do one slice of work; return whether a job is queued.

    A checkpoint that begins at entry N waits for `log_is_durable(N)`.
    """
    index = checkpointer.applied_index
    checkpointer.keep(now_ms, index, LogPosition(index, 1, 1), b"")
    return bool(checkpointer._writer)


def finish(checkpointer):
    checkpointer.log_is_durable(checkpointer.applied_index)
    while advance(checkpointer) or checkpointer._checkpoint is not None:
        checkpointer._writer.run()
