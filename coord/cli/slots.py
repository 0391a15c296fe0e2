"""What may become of the entries of a log that are not committed: `coord status --explain`.

Each slot of the log is seen as write-once registers, with a register set for each epoch. Each
replica tells the epoch whose history it has adopted, the epoch it has promised, where its log ends
on the disk, and which its last entries are beyond what it knows to be committed. In the adopted
epoch it holds its entries, in later ones before the promised one nil, for it stores nothing there
any more; what it held before the adopted one, its history has taken up.
"""

from collections.abc import Mapping, Sequence

from coord.cli.registers import outcome, print_scene, table_record
from coord.frozen import frozen
from coord.quorums.decisions import (
    NIL,
    UNKNOWN,
    UNWRITTEN,
    DecisionTable,
    QuorumTable,
    client_table,
    decision_table,
)
from coord.quorums.expression import Expression
from coord.quorums.intersection import TooManyQuorumsError, minimal_quorums
from coord.status.diagnosis import needed, newest_of

SLOTS_SHOWN = 5
ADOPTED = "coord_adopted_epoch"

Row = Mapping[str, str]
"""What a replica says of itself."""


@frozen
class LogSlot:
    """One place of the log, or behind it, where voters append without the leader."""

    index: int
    """Of the entry."""
    epochs: tuple[int, ...]
    """The register sets, ascending."""
    registers: tuple[dict[int, str], ...]
    """Voter -> contents, for each of them."""
    table: DecisionTable
    """What a leader may conclude from them: epochs have one owner each."""
    is_voted: bool = False
    """The registers hold votes, each named by the first digits of its chain."""

    @property
    def names(self) -> list[str]:
        """What the rows are called."""
        kind = "votes in" if self.is_voted else "epoch"
        return [f"{kind} {written(epoch)}" for epoch in self.epochs]


def voted_slots(rows: Sequence[Row]) -> list[LogSlot]:
    """Return the slots for which voters have voted, and of which nobody knows the outcome."""
    voting = [row for row in rows if row.get("coord_quorums") and "coord_votes" in row]
    if not voting:
        return []
    newest = newest_of(voting)
    voters = _voters(newest)
    fast = needed(newest).replicates_fast if voters else None
    quorums = None if fast is None else _listed(fast)
    if quorums is None:
        return []
    epoch = max(int(row[ADOPTED]) for row in voting)
    votes = {  # those of older epochs do not count
        int(row["coord_replica"]): _by_index(row["coord_votes"])
        for row in voting
        if int(row[ADOPTED]) == epoch
    }
    indexes = {index for cast in votes.values() for index in cast if index > _committed(newest)}
    found = []
    for index in sorted(indexes)[:SLOTS_SHOWN]:
        registers = {
            voter: votes[voter].get(index, UNWRITTEN)[:4] if voter in votes else UNKNOWN
            for voter in voters
        }
        decisions = decision_table((registers,), quorums)
        found.append(LogSlot(index, (epoch,), (registers,), decisions, is_voted=True))
    return found


def uncommitted_slots(rows: Sequence[Row]) -> list[LogSlot]:
    """Return the newest slots which no replica knows to be committed, the newest last."""
    known = [row for row in rows if row.get("coord_quorums")]
    if not known:
        return []
    newest = newest_of(known)
    voters = _voters(newest)
    quorums = _listed(needed(newest).replicates)
    if quorums is None:
        return []
    voting = {
        int(row["coord_replica"]): row
        for row in known
        if int(row["coord_replica"]) in voters and row.get("server_state") != "observer"
    }
    epochs = {int(row[key]) for row in voting.values() for key in ("coord_epoch", ADOPTED)} - {0}
    indexes = {i for row in voting.values() for i in _entries(row) if i > _committed(newest)}
    return [
        _slot(index, sorted(epochs), voters, voting, quorums)
        for index in sorted(indexes)[-SLOTS_SHOWN:]
    ]


def _slot(
    index: int,
    epochs: Sequence[int],
    voters: Sequence[int],
    voting: Mapping[int, Row],
    quorums: QuorumTable,
) -> LogSlot:
    registers = tuple(
        {
            voter: _contents(voting[voter], index, epoch) if voter in voting else UNKNOWN
            for voter in voters
        }
        for epoch in epochs
    )
    owned = frozenset(range(len(epochs)))
    return LogSlot(index, tuple(epochs), registers, client_table(registers, quorums, owned))


def _listed(quorums: Expression) -> QuorumTable | None:
    """Return the minimal quorums, which are those of every epoch; None: they are too many."""
    try:
        return QuorumTable(((0, tuple(minimal_quorums(quorums))),))
    except TooManyQuorumsError:
        return None


def _contents(row: Row, index: int, epoch: int) -> str:
    """What a replica's register of this slot and epoch holds."""
    adopted, promised = int(row[ADOPTED]), int(row["coord_epoch"])
    if epoch < adopted:
        return UNKNOWN
    if epoch == adopted and index <= int(row["coord_durable_index"]):
        entry_epoch = _entries(row).get(index)
        return UNKNOWN if entry_epoch is None else written(entry_epoch)
    return NIL if epoch < promised else UNWRITTEN


def _committed(row: Row) -> int:
    return int(row["coord_commit_index"])


def _voters(row: Row) -> list[int]:
    return [int(voter) for voter in row["coord_voters"].split()]


def _entries(row: Row) -> dict[int, int]:
    """The epochs of the entries on its disk that it does not know to be committed, by index."""
    durable = int(row["coord_durable_index"])
    newest = _by_index(row.get("coord_newest", ""))
    return {index: int(epoch) for index, epoch in newest.items() if index <= durable}


def _by_index(text: str) -> dict[int, str]:
    """Read what a replica tells of some entries: "17:4e0e 18:a1b2"."""
    pairs = (item.split(":") for item in text.split())
    return {int(index): told for index, told in pairs}


def written(epoch: int) -> str:
    """An epoch as round and owner."""
    return f"{epoch >> 16}.{epoch >> 8 & 0xFF}"


def print_slots(slots: Sequence[LogSlot]) -> None:
    """Print each as a table of registers, with what can become of it."""
    if not slots:
        print("no entry is known that is not committed")
    for slot in slots:
        print(f"slot {slot.index}:")
        servers = {voter: f"replica {voter}" for voter in slot.registers[0]}
        print_scene(slot.registers, slot.table, names=slot.names, servers=servers)
        print(f"  {outcome(slot.table)}")


def slot_record(slot: LogSlot) -> dict[str, object]:
    """Return a slot for programs."""
    return {
        "slot": slot.index,
        "epochs": [written(epoch) for epoch in slot.epochs],
        "votes": slot.is_voted,
        **table_record(slot.registers, slot.table),
    }
