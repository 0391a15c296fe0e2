"""Known bugs of durability: state that is lost, reported too early, or stored out of order.

The last two bugs are in how an election ranks the stored logs.
"""

import random
from collections.abc import Callable

import attrs
import pytest

from coord.core.consensus.effects import Effects, Persist
from coord.core.consensus.epochs import owner_of
from coord.core.consensus.journal import Journal
from coord.core.consensus.log import HardState
from coord.core.consensus.messages import Ack
from coord.core.consensus.node import Node
from coord.core.replica.rounds import Rounds
from tests.simulation.checkpoints import SimulatedCheckpoints
from tests.simulation.disk import ReplicaDisk
from tests.simulation.logs import SimulatedLog
from tests.simulation.replica_process import ReplicaProcess


def _forget_promises(
    patch: pytest.MonkeyPatch, is_forgotten: Callable[[ReplicaProcess, int], bool]
) -> None:
    kept = SimulatedLog.stage

    def stage(log: SimulatedLog, persists: list[Persist], *trimming: object) -> bool:
        return kept(log, [_forgetful(log._life, each) for each in persists], *trimming)

    def _forgetful(life: ReplicaProcess, each: Persist) -> Persist:
        hard = each.hard
        if hard is None or not is_forgotten(life, hard.promised):
            return each
        promised = max(hard.current_epoch, life.host.disk.hard.promised)
        return attrs.evolve(each, hard=attrs.evolve(hard, promised=promised))

    patch.setattr(SimulatedLog, "stage", stage)


def promise_not_persisted(patch: pytest.MonkeyPatch) -> None:
    _forget_promises(patch, lambda life, promised: owner_of(promised) != life.id)


def own_promise_not_persisted(patch: pytest.MonkeyPatch) -> None:
    _forget_promises(patch, lambda life, promised: owner_of(promised) == life.id)


def ack_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    kept = Node.take_effects

    def take_effects(node: Node) -> Effects:
        effects = kept(node)
        late = effects.send_when_stored
        if late:
            early = [(peer, m) for _, peer, m in late if isinstance(m, Ack)]
            effects.send = [*effects.send, *early]
            effects.send_when_stored = [item for item in late if not isinstance(item[2], Ack)]
        return effects

    patch.setattr(Node, "take_effects", take_effects)


def writes_are_reported_durable_while_in_flight(patch: pytest.MonkeyPatch) -> None:
    """Bug: when one flush ends, all writes in flight are reported as durable."""

    def report_durable(rounds: Rounds) -> None:
        rounds._log.finish()
        while rounds.is_writing:
            rounds._report_oldest()

    patch.setattr(Rounds, "_report_durable", report_durable)


def current_epoch_before_the_history(patch: pytest.MonkeyPatch) -> None:
    """Bug: a crash may keep a new epoch and commit index, but lose the entries written with them.

    Both must be stored in one transaction.
    """
    kept = ReplicaDisk.crash

    def crash(disk: ReplicaDisk, rng: random.Random) -> str:
        if disk.under_way and rng.random() < 0.7:
            hards = [each.hard for each in disk.under_way if each.hard is not None]
            if hards:
                commit_index = min(hards[-1].commit_index, disk.last_index)
                disk.hard = attrs.evolve(hards[-1], commit_index=commit_index)
                disk.under_way.clear()
                return "unsynced data lost"
        return kept(disk, rng)

    patch.setattr(ReplicaDisk, "crash", crash)


def uncommitted_tail_applied_at_restart(patch: pytest.MonkeyPatch) -> None:
    kept = SimulatedCheckpoints.recovered_hard

    def recovered_hard(stock: SimulatedCheckpoints, applied_index: int) -> HardState:
        return attrs.evolve(
            kept(stock, applied_index), commit_index=stock._life.host.disk.last_index
        )

    patch.setattr(SimulatedCheckpoints, "recovered_hard", recovered_hard)


def damaged_entries_taken_for_missing(patch: pytest.MonkeyPatch) -> None:
    """Bug: a replica takes its first unreadable entry for the end of its log."""
    patch.setattr(Journal, "owed", property(lambda _journal: None))
    kept = SimulatedCheckpoints.recovered_hard

    def recovered_hard(stock: SimulatedCheckpoints, applied_index: int) -> HardState:
        disk = stock._life.host.disk
        commit_index = min(disk.hard.commit_index, disk.last_index)
        disk.hard = attrs.evolve(disk.hard, commit_index=commit_index)
        return kept(stock, applied_index)

    patch.setattr(SimulatedCheckpoints, "recovered_hard", recovered_hard)


def histories_compared_by_the_last_entry(patch: pytest.MonkeyPatch) -> None:
    """Bug: an election ranks logs by their last entry's epoch, not by the epoch they have adopted.

    Each leader's empty first entry would hide this bug, so the patch leaves that entry out too.
    """
    kept = Journal.append_new

    def rank(journal: Journal) -> tuple[int, int]:
        return (journal.log.last.epoch, journal.log.last.index)

    def append_new(journal: Journal, kind: int, payload: bytes) -> object:
        return kept(journal, kind, payload) if payload else None

    patch.setattr(Journal, "rank", property(rank))
    patch.setattr(Journal, "append_new", append_new)


def promises_tell_of_uncommitted_entries_only(patch: pytest.MonkeyPatch) -> None:
    """Bug: an election ranks a log by the number of its uncommitted entries, not by its length."""

    def rank(journal: Journal) -> tuple[int, int]:
        return (journal.current_epoch, journal.log.last.index - journal.commit_index)

    patch.setattr(Journal, "rank", property(rank))
