"""Put a bug in and run seeds until the checkers find it."""

import time
from collections.abc import Callable
from inspect import isfunction
from itertools import combinations
from types import ModuleType

import attrs
import pytest

from coord.consensus.invariants import BrokenInvariant
from coord.operations.slices import BUDGET
from coord.quorums import parse
from coord.replica.origin import OvertakenError
from tests.simulation.bank import changes, disks, quorums, replicas
from tests.simulation.invariants import Violation
from tests.simulation.plan import Plan, draw_plan
from tests.simulation.run import Run

Bug = Callable[[pytest.MonkeyPatch], None]


def _bugs_of(module: ModuleType) -> tuple[Bug, ...]:
    """Whatever is public there puts a bug in; one is staged elsewhere, as it says."""
    own = [f for f in vars(module).values() if isfunction(f) and f.__module__ == module.__name__]
    public = [f for f in own if not f.__name__.startswith("_")]
    return tuple(f for f in public if f is not changes.elections_by_the_new_quorums)


BANK = tuple(bug for module in (quorums, changes, disks, replicas) for bug in _bugs_of(module))


def _majority_misses_an_election(plan: Plan) -> bool:
    voters = range(1, plan.voters + 1)
    system = parse(plan.quorums, voters)
    majorities = combinations(voters, plan.voters // 2 + 1)
    return any(not system.meets_every_election_quorum(set(each)) for each in majorities)


def _election_quorums_may_miss_each_other(plan: Plan) -> bool:
    voters = set(range(1, plan.voters + 1))
    system = parse(plan.quorums, voters)
    sets = (set(each) for count in voters for each in combinations(voters, count))
    elect = system.is_election_quorum
    return any(elect(each) and elect(voters - each) for each in sets)


NEEDS: dict[Bug, Callable[[Plan], bool]] = {
    quorums.reads_confirmed_by_a_majority: _majority_misses_an_election,
    quorums.epochs_that_nobody_owns: _election_quorums_may_miss_each_other,
    quorums.a_wiped_replica_votes: lambda plan: bool(plan.faults.wipe),
    disks.damaged_entries_taken_for_missing: lambda plan: bool(plan.faults.rot),
    **dict.fromkeys(_bugs_of(changes), lambda plan: bool(plan.faults.change)),
    replicas.a_leader_takes_its_own_pause_for_silence: lambda plan: bool(plan.faults.pause),
    replicas.a_hello_counts_that_was_overtaken: lambda plan: bool(plan.faults.second_link),
}
"""What a seed must bring along for a bug to show at all; other seeds are passed over."""


FOUND = (Violation, BrokenInvariant, OvertakenError, AssertionError)
"""A rule of the checkers, of consensus, or of other modules is broken; nothing else is a find."""


@attrs.frozen
class Catch:
    seed: int
    what: str
    """The rule that was broken, or what the code under test raised."""
    seconds: float
    """CPU time that it took."""


def hunt(bug: Bug, seeds: range, seconds_max: float) -> Catch | None:
    """Run seeds with a bug until something is broken; None when nothing is, or time is up."""
    begun = time.process_time()
    with pytest.MonkeyPatch.context() as patch:
        bug(patch)
        for seed in seeds:
            plan = attrs.evolve(draw_plan(seed, may_be_fast=False), budget=BUDGET, busy_ms=10)
            if bug in NEEDS and not NEEDS[bug](plan):
                continue
            try:
                Run(plan).to_the_end()
            except FOUND as error:
                return Catch(seed, f"{type(error).__name__}: {error}", time.process_time() - begun)
            if time.process_time() - begun > seconds_max:
                break
    return None
