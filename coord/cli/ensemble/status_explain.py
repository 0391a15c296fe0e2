"""`coord status --explain`: what may become of uncommitted entries.

Each slot of the log is shown as a table of write-once registers: one per epoch and voter. A replica
reports the epoch whose leader's log it has adopted, the epoch that it has promised, and its last
uncommitted entries. Its register in the adopted epoch contains its entry. In later epochs below the
promised one, its registers are nil, because it will store nothing there. In earlier epochs they are
unknown, because the adopted log has replaced those entries.
"""

from collections.abc import Sequence

from coord.base.frozen import frozen
from coord.cli.ensemble.registers import outcome, print_scene, table_record
from coord.core.quorums.decisions import (
    NIL,
    UNKNOWN,
    UNWRITTEN,
    DecisionTable,
    QuorumTable,
    client_table,
    decision_table,
)
from coord.core.quorums.expression import Expression
from coord.core.quorums.intersection import TooManyQuorumsError, minimal_quorums
from coord.core.status.diagnosis import needed, newest_of
from coord.core.status.report import Report

SLOTS_SHOWN = 5


@frozen
class LogSlot:
    """One index of the log, or one past its end for which voters have voted without the leader."""

    index: int
    epochs: tuple[int, ...]
    """The rows of the table, ascending."""
    registers: tuple[dict[int, str], ...]
    """For each epoch, each voter's register."""
    table: DecisionTable
    """What a leader may conclude, given that only one leader writes in each epoch."""
    is_voted: bool = False
    """Whether the registers contain such votes, each named by the start of its checksum."""

    @property
    def names(self) -> list[str]:
        """The row headings."""
        kind = "votes in" if self.is_voted else "epoch"
        return [f"{kind} {written(epoch)}" for epoch in self.epochs]


def voted_slots(rows: Sequence[Report]) -> list[LogSlot]:
    """Return the slots that have votes but no known outcome."""
    voting = [row for row in rows if row.quorums and row.votes is not None]
    if not voting:
        return []
    newest = newest_of(voting)
    voters = newest.voters
    fast = needed(newest).replicates_fast if voters else None
    quorums = None if fast is None else _listed(fast)
    if quorums is None:
        return []
    epoch = max(row.adopted_epoch for row in voting)
    # Votes of older epochs do not count.
    votes = {row.replica: row.votes or {} for row in voting if row.adopted_epoch == epoch}
    indexes = {index for cast in votes.values() for index in cast if index > newest.commit_index}
    found = []
    for index in sorted(indexes)[:SLOTS_SHOWN]:
        registers = {
            voter: votes[voter].get(index, UNWRITTEN)[:4] if voter in votes else UNKNOWN
            for voter in voters
        }
        decisions = decision_table((registers,), quorums)
        found.append(LogSlot(index, (epoch,), (registers,), decisions, is_voted=True))
    return found


def uncommitted_slots(rows: Sequence[Report]) -> list[LogSlot]:
    """Return the newest slots which no replica knows to be committed, the newest last."""
    known = [row for row in rows if row.quorums]
    if not known:
        return []
    newest = newest_of(known)
    voters = newest.voters
    quorums = _listed(needed(newest).replicates)
    if quorums is None:
        return []
    voting = {e.replica: e for e in known if e.replica in voters and e.mode != "observer"}
    epochs = {epoch for row in voting.values() for epoch in (row.epoch, row.adopted_epoch)} - {0}
    indexes = {i for row in voting.values() for i in _entries(row) if i > newest.commit_index}
    found, owned = [], frozenset(range(len(epochs)))
    for index in sorted(indexes)[-SLOTS_SHOWN:]:
        registers = tuple(
            {voter: _contents(voting.get(voter), index, epoch) for voter in voters}
            for epoch in sorted(epochs)
        )
        table = client_table(registers, quorums, owned)
        found.append(LogSlot(index, tuple(sorted(epochs)), registers, table))
    return found


def _listed(quorums: Expression) -> QuorumTable | None:
    """Return the minimal quorums, the same for every epoch, or None if there are too many."""
    try:
        return QuorumTable(((0, tuple(minimal_quorums(quorums))),))
    except TooManyQuorumsError:
        return None


def _contents(row: Report | None, index: int, epoch: int) -> str:
    if row is None or epoch < row.adopted_epoch:
        return UNKNOWN
    if epoch == row.adopted_epoch and index <= row.durable_index:
        entry_epoch = _entries(row).get(index)
        return UNKNOWN if entry_epoch is None else written(entry_epoch)
    return NIL if epoch < row.epoch else UNWRITTEN


def _entries(row: Report) -> dict[int, int]:
    return {index: int(epoch) for index, epoch in row.newest.items() if index <= row.durable_index}


def written(epoch: int) -> str:
    """Format an epoch as its counter and the id of the replica that owns it."""
    return f"{epoch >> 16}.{epoch >> 8 & 0xFF}"


def print_slots(slots: Sequence[LogSlot]) -> None:
    """Print each slot as a table of registers, with its outcome."""
    if not slots:
        print("no uncommitted entry is known")
    for slot in slots:
        print(f"slot {slot.index}:")
        print_scene(slot.registers, slot.table, names=slot.names, server="replica ")
        print(f"  {outcome(slot.table)}")


def slot_record(slot: LogSlot) -> dict[str, object]:
    """Return a slot for JSON."""
    return {
        "slot": slot.index,
        "epochs": [written(epoch) for epoch in slot.epochs],
        "votes": slot.is_voted,
        **table_record(slot.registers, slot.table),
    }
