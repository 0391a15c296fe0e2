"""Entries of a log applied to a tree while no replica does it."""

from collections.abc import Iterator
from typing import Final

from coord.consensus.log import EntryKind, LogEntry, LogPosition, position_after
from coord.operations import batch
from coord.operations.context import SILENCE
from coord.operations.machine import StateMachine
from coord.storage.log import DurableLog
from coord.storage.tree import TreeStore

LOOK_S: Final = 1.0
READ_BYTES: Final = 4 << 20
"""Of the log, at once."""


class AppliedState:
    """A tree and what was applied to it since its last flush: in memory alone until `flush`."""

    def __init__(self, tree: TreeStore) -> None:
        self._tree = tree
        self.machine = StateMachine(tree)
        self.point = tree.point
        """The last entry that was applied."""
        self.configuration = tree.configuration
        """That in force there, encoded."""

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
        """Apply what a log holds, up to an entry."""
        while self.point.index < last:
            for entry in log.read(self.point.index + 1, last, READ_BYTES):
                self.apply(entry)

    def flush(self) -> None:
        """Flush what was applied."""
        if self.point != self._tree.point:
            flush_all(self._tree, self.point, self.configuration)


def operations_in(payload: bytes) -> int:
    """Count the operations of an entry."""
    return sum(bundle.size for bundle in batch.bundles_of(payload))


def _one_by_one(payload: bytes) -> Iterator[bytes]:
    """Cut an entry into entries of one operation each, which come to the same."""
    time_ms = batch.time_of(payload)
    for bundle in batch.bundles_of(payload):
        at = bundle.at
        for number in range(bundle.first, bundle.first + bundle.size):
            end = batch.operation_at(payload, at)[-1]
            alone = batch.encode_bundle(bundle.replica, bundle.start, number, [payload[at:end]])
            yield batch.encode_entry(time_ms, [alone])
            at = end


def bring_up_to_date(tree: TreeStore, log: DurableLog, last: int) -> None:
    """Apply a log to a tree up to an entry, and flush it."""
    finish_flush(tree)
    state = AppliedState(tree)
    state.apply_log(log, last)
    state.flush()


def finish_flush(tree: TreeStore) -> None:
    """Look at all of a tree, and end a flush that a crash has cut short."""
    while tree.scrub(LOOK_S):
        pass
    unfinished = tree.unfinished()
    if unfinished is not None:
        unfinished.write()
        tree.finish(unfinished)


def flush_all(tree: TreeStore, point: LogPosition, configuration: bytes) -> None:
    """Flush a tree as the state after an entry."""
    flush = tree.freeze(point, configuration)
    flush.write()
    tree.finish(flush)
