"""Applies log entries to a tree outside a running replica."""

from collections.abc import Iterator
from typing import Final

from coord.core.consensus.log import EntryKind, LogEntry, LogPosition, position_after
from coord.core.operations import batch
from coord.core.operations.context import SILENCE
from coord.core.operations.machine import StateMachine
from coord.core.state.mending import mend
from coord.core.state.tree import DataTree
from coord.server.storage.log import DurableLog
from coord.server.storage.snapshots import SnapshotReader
from coord.server.storage.tree import TreeStore

LOOK_S: Final = 1.0
READ_BYTES: Final = 4 << 20
STALE_ACCEPTED: Final = (
    "this tree is stale: its records do not add up to its digest, so some znodes may have older"
    " values. They are kept as they are, under a new digest: check your data. If another replica"
    " has a sound tree, use that one instead"
)


class AppliedState:
    """A tree with the entries up to `point` applied, which stay in memory until `flush`."""

    def __init__(self, tree: TreeStore) -> None:
        self._tree = tree
        self.machine = StateMachine(tree)
        self.point = tree.point
        self.configuration = tree.configuration

    def apply(self, entry: LogEntry, last_zxid: int | None = None) -> None:
        """Apply the next entry, but none of its operations after `last_zxid`."""
        if entry.kind == EntryKind.OPERATIONS:
            self._apply_operations(entry.payload, last_zxid)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.configuration = entry.payload
            self.machine.configure(entry.payload, 0)
        self.point = position_after(entry)

    def _apply_operations(self, payload: bytes, last_zxid: int | None) -> None:
        machine = self.machine
        if last_zxid is None or machine.zxid + operations_in(payload) <= last_zxid:
            machine.apply(payload, SILENCE)
            return
        for number, operation in enumerate(_one_by_one(payload)):
            if machine.zxid < last_zxid:
                machine.apply(operation, SILENCE, goes_on=number > 0)

    def apply_log(self, log: DurableLog, last: int) -> None:
        """Apply a log's entries up to index `last`."""
        while self.point.index < last:
            for entry in log.read(self.point.index + 1, last, READ_BYTES):
                self.apply(entry)

    def flush(self) -> None:
        """Write a checkpoint of what was applied."""
        if self.point != self._tree.point:
            write_checkpoint(self._tree, self.point, self.configuration)


def operations_in(payload: bytes) -> int:
    """Count the operations of an entry."""
    return sum(bundle.size for bundle in batch.bundles_of(payload))


def _one_by_one(payload: bytes) -> Iterator[bytes]:
    """Split an entry into equivalent entries of one operation each."""
    time_ms = batch.time_of(payload)
    for bundle in batch.bundles_of(payload):
        at = bundle.at
        for number in range(bundle.first, bundle.first + bundle.size):
            end = batch.operation_at(payload, at)[-1]
            alone = batch.encode_bundle(bundle.replica, bundle.start, number, [payload[at:end]])
            yield batch.encode_entry(time_ms, [alone])
            at = end


def bring_up_to_date(tree: TreeStore, log: DurableLog, last: int) -> None:
    """Apply a log to a tree up to index `last`, and write a checkpoint."""
    finish_checkpoint(tree)
    state = AppliedState(tree)
    state.apply_log(log, last)
    state.flush()


def finish_checkpoint(tree: TreeStore) -> None:
    """Check all pages of the tree, and complete a checkpoint that a crash has interrupted."""
    while tree.scrub(LOOK_S):
        pass
    unfinished = tree.unfinished()
    if unfinished is not None:
        unfinished.write()
        tree.finish(unfinished)


def accept_stale(tree: TreeStore) -> None:
    """Give a stale tree the digest of the records that it has. Only for a new ensemble's state."""
    state = DataTree(tree)
    mend(state)
    write_checkpoint(tree, tree.point, tree.configuration)
    # Add up the records again: a write that has met an outdated row may have changed the excess.
    for _chunk in SnapshotReader.begin(tree) or ():
        pass
    state.sum += tree.file.excess
    state.save()
    write_checkpoint(tree, tree.point, tree.configuration)
    tree.file.excess = 0


def write_checkpoint(tree: TreeStore, point: LogPosition, configuration: bytes) -> None:
    """Write a checkpoint of the tree as the state at `point`."""
    writer = tree.freeze(point, configuration)
    writer.write()
    tree.finish(writer)
