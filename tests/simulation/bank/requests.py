"""Known bugs in the shortcut by which a leader confirms a `sync` without a round of heartbeats.

If the leader and the member that asks together meet every election quorum, the request itself
proves that no later leader existed (rule L10 of `coord.core.consensus.leader`).
"""

from functools import partial

import attrs
import pytest

from coord.core.consensus import checks
from coord.core.consensus.fast_path import FastPath
from coord.core.consensus.leader import LeaderRole
from coord.core.consensus.membership import Disk
from coord.core.replica.clients.leases import ReadBarriers
from tests.simulation.plan import Faults, Plan, draw_plan


def any_two_replicas_confirm_a_read(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(checks, "pair_confirms", lambda _membership, one, other: one != other)


def a_request_confirms_later_reads(patch: pytest.MonkeyPatch) -> None:
    def ask(barriers: ReadBarriers, now_ms: int) -> int | None:
        if barriers._asked:
            barriers._asked[-1].syncs += barriers.waiting
            barriers.waiting = []
        return kept(barriers, now_ms)

    kept = ReadBarriers.ask
    patch.setattr(ReadBarriers, "ask", ask)


def a_request_is_answered_without_the_announced_entries(patch: pytest.MonkeyPatch) -> None:
    def barrier(leader: LeaderRole, token: int, asker: Disk | None) -> None:
        announced = leader._announced
        if asker is not None and asker != leader._node.disk:
            leader._announced = 0
        kept(leader, token, asker)
        leader._announced = announced

    kept = LeaderRole.barrier
    patch.setattr(LeaderRole, "barrier", barrier)


def a_request_is_answered_while_a_window_is_open(patch: pytest.MonkeyPatch) -> None:
    def delays(fast: FastPath, token: int, asker: Disk | None) -> bool:
        return asker in (None, fast._node.disk) and kept(fast, token, asker)

    kept = FastPath.delays_barrier
    patch.setattr(FastPath, "delays_barrier", delays)


def _plan(quorums: str, faults: Faults, seed: int, *, syncs: int = 200) -> Plan:
    """Return the settings of a run with three voters, these quorums, and only these faults."""
    plan = draw_plan(seed, may_be_fast=False, may_place=False)
    plan = attrs.evolve(plan, clients=8, burst=1, think_us=12_000, faulty_ms=1500, syncs=syncs)
    return attrs.evolve(plan, voters=3, observers=0, quorums=quorums, faults=faults)


_SLOW = Faults(delay_us=5000, stragglers=0.1)
_UNHEARD_ELECTIONS = Faults(resign=150, unlink=300, loss=0.1, duplicates=0.3, stragglers=0.3)
PLANS = {
    any_two_replicas_confirm_a_read: partial(_plan, "simple L=1 R=3", _UNHEARD_ELECTIONS),
    a_request_confirms_later_reads: partial(_plan, "majority", _SLOW),
    a_request_is_answered_without_the_announced_entries: partial(_plan, "majority", _SLOW),
    a_request_is_answered_while_a_window_is_open: partial(
        _plan, "simple L=3 R=2 F=2", _SLOW, syncs=6
    ),
}
"""For each known bug here, the function that returns a run's settings for a seed."""
