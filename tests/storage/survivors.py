"""A replica's real data folder, which a test fills by scripts of requests.

Each write goes into the log and through a real state machine. There is no consensus.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from coord.core.consensus.configuration import Configuration
from coord.core.consensus.effects import Persist
from coord.core.consensus.log import EntryKind, HardState, LogPosition, make_entry, position_after
from coord.core.operations.machine import StateMachine
from coord.core.state.genesis import Settings
from coord.core.state.record import HEAD_AT, sealed
from coord.server.backups.catch_up import write_checkpoint
from coord.server.storage.storage import Storage
from coord.server.storage.tree import TreeStore
from tests.operations.server import SETTINGS, TIME_MS, configuration
from tests.operations.shell import MachineShell

EPOCH = 1 << 16 | 1 << 8

ALL_KINDS = """
create /app data; set /app changed; create:2 /app/job- x; create:2 /app/job- x
delete /app/job-0000000000
create /secret hidden digest:ann:hash:31,world:anyone:1; create /null null; create /empty ""
container /box; create /box/in x; ttl:5 /fading 60000 x
create:1 /mine alive; 2: create:1 /app/theirs alive; setacl /app world:anyone:31
"""
"""A script that creates znodes of many kinds, changes some, and gives two sessions ephemerals."""


class Logged:
    """Wraps a state machine, and writes each entry to the real log before applying it."""

    def __init__(self, storage: Storage, settings: Settings, voters: Iterable[int]) -> None:
        self._storage = storage
        self._machine = StateMachine(storage.tree)
        self.point = LogPosition(0, 0, 0)
        self.configuration = configuration(settings, voters)
        self.append(EntryKind.CONFIGURATION, self.configuration)
        self._machine.configure(self.configuration, TIME_MS)

    def apply(self, payload: bytes, audience: Any) -> None:
        self.append(EntryKind.OPERATIONS, payload)
        self._machine.apply(payload, audience)

    def change(self, ids: Iterable[int]) -> None:
        before = Configuration.decode(self.configuration)
        wanted = Configuration.decode(configuration(self._machine.settings, ids))
        self.configuration = wanted.after(before, self.point.index + 1).encode()
        self.append(EntryKind.CONFIGURATION, self.configuration)
        self._machine.configure(self.configuration, TIME_MS)

    def append(self, kind: EntryKind, payload: bytes) -> None:
        entry = make_entry(self.point, EPOCH, kind, payload)
        self.point = position_after(entry)
        if kind == EntryKind.CONFIGURATION:
            self._configured_at = entry.index
        hard = HardState(EPOCH, EPOCH, max(0, entry.index - 2), self._configured_at, self.point)
        self._storage.log.write([Persist(1, hard, None, (entry,))])

    def __getattr__(self, name: str) -> Any:
        return getattr(self._machine, name)


class StoredShell(MachineShell):
    def __init__(self, machine: Any) -> None:
        self._machine = machine
        super().__init__()

    def connection(self, number: int) -> Any:
        if not self.connections:
            self.server.machine = self._machine
        return super().connection(number)


class StoredReplica(StoredShell):
    """A state machine with a real log and tree, which `run` drives by scripts of requests.

    It is replica 1, by default of three voters.
    """

    def __init__(self, path: Path, settings: Settings = SETTINGS, voters: Any = (1, 2, 3)) -> None:
        self.storage = Storage.open(path, 1)
        super().__init__(Logged(self.storage, settings, voters))

    def flush(self) -> None:
        """Write a checkpoint, so that the tree on disk has the current state."""
        write_checkpoint(self.storage.tree, self.server.machine.point, self._machine.configuration)


def outdate(tree: TreeStore, path: bytes) -> None:
    """Change "new" to "old" in a znode's data on disk, with valid checksums.

    This simulates a disk that has silently dropped a write.
    """
    record = tree.get(path)
    assert record is not None
    tree.put(path, sealed(path, record[HEAD_AT:].replace(b"new", b"old")))
    write_checkpoint(tree, tree.point, tree.configuration)
