"""Two state machines that get the same requests: one on the real tree, and one on dictionaries.

The one on the real tree has a replica's `Checkpointer`, which the test advances step by step.
"""

from contextlib import suppress
from types import SimpleNamespace

from coord.base.wire.errors import ZooKeeperError
from coord.core.consensus.log import LogPosition
from coord.core.operations.machine import StateMachine
from coord.core.replica.disk_reserve import DiskReserve
from coord.server.driver.disk.checkpointer import CHECKPOINT_AFTER_MS, Checkpointer
from coord.server.storage.lmdb_environment import DATA
from coord.server.storage.tree import TreeStore
from tests.driver.disk.checkpoints import HeldJobs
from tests.operations.server import TIME_MS, LoneReplica, configuration
from tests.storage.samples import everything
from tests.support import frames

ANY_VERSION = frames.int32(-1)
STEP_MS = 100


def create(path, data=b"", flags=frames.PERSISTENT):
    opcode = frames.CREATE_CONTAINER if flags == frames.CONTAINER else frames.CREATE
    return opcode, frames.create_body(path, data, flags)


def set_data(path, data):
    return frames.SET_DATA, frames.text(path) + frames.buffer(data) + ANY_VERSION


def delete(path):
    return frames.DELETE, frames.text(path) + ANY_VERSION


def multi(parts):
    return frames.MULTI, frames.multi_body(parts)


class StoredReplica(LoneReplica):
    """A state machine on a real tree, with its log in a list that it replays at each start."""

    def __init__(self, folder, **tree_options):
        super().__init__()
        self.disk_reserve = DiskReserve()
        self._folder = folder
        self._tree_options = tree_options
        self._log = []
        self._jobs = HeldJobs()
        self._now_ms = 0
        self.start()

    def start(self):
        self.tree = tree = TreeStore.open(self._folder, **self._tree_options)
        folder = SimpleNamespace(log_path=self._folder)
        storage = SimpleNamespace(tree=tree, lacks_tree=False, folder=folder)
        self._checkpointer = Checkpointer(storage, self._jobs, slice_s=0.0)
        self._checkpointer.disk_reserve = self.disk_reserve
        self.machine = StateMachine(tree)
        self.n = tree.point.index
        if not self.n:
            self.machine.configure(configuration(), TIME_MS)
        for operation in self._log[self.n :]:
            with suppress(ZooKeeperError):
                super().write(operation)

    def close(self):
        self._checkpointer.stop()
        self.tree.close()

    def write(self, operation):
        self._log.append(operation)
        return super().write(operation)

    def checkpoint(self, steps=10**9):
        """Begin or continue writing the tree to disk; stop when that is done, or after `steps`."""
        if self.tree.unfinished() is None:
            self._now_ms += CHECKPOINT_AFTER_MS
        for _ in range(steps):
            self._now_ms += STEP_MS
            if self._jobs:
                self._jobs.run()
            else:
                self._checkpointer.keep(self._now_ms, 0, LogPosition(self.n, 1, 1), b"")
            if self.tree.unfinished() is None and not self._checkpointer.is_scrubbing:
                return

    @property
    def file_bytes(self):
        return (self._folder / DATA).stat().st_size


class Twins:
    def __init__(self, folder, **tree_options):
        self.real = StoredReplica(folder, **tree_options)
        self.model = LoneReplica()
        self.connect()

    def connect(self):
        self._clients = [self.real.connect(), self.model.connect()]

    def ask(self, request):
        """Send a request to both state machines, and return the reply.

        Asserts that their replies, watch events and digests are equal.
        """
        seen = []
        for client in self._clients:
            client.server.audience.heard.clear()
            try:
                reply = client.ask_bytes(*request)
            except ZooKeeperError as error:
                reply = error.code
            seen.append((reply, client.server.audience.heard, client.server.machine.digest))
        assert seen[0] == seen[1]
        return reply

    def compare(self):
        assert everything(self.real.tree) == everything(self.model.machine.store)
        assert not self.real.tree.file.excess

    def close(self):
        self.real.close()
