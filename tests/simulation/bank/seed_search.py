"""Puts a known bug into the code, and runs seeds until a check of the simulation fails."""

import time
from collections.abc import Callable
from inspect import isfunction
from itertools import combinations
from types import ModuleType

import attrs
import pytest

from coord.core.consensus.invariants import BrokenInvariant
from coord.core.consensus.replication import Progress
from coord.core.operations.slices import BUDGET
from coord.core.quorums import parse
from coord.core.replica import rounds
from coord.core.replica.clients.origin import OvertakenError
from tests.simulation import crashing_holders, programs
from tests.simulation.bank import (
    access,
    changes,
    client,
    disks,
    liveness,
    quorums,
    replicas,
    requests,
    reservations,
    sessions,
    shards,
    storage,
)
from tests.simulation.invariants import Violation
from tests.simulation.library import PROGRAMS, LibraryRun, draw_library_plan
from tests.simulation.liveness.plan import Fault, LivenessPlan
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.plan import SMALL, TINY, Plan, access_only_plan, draw_plan
from tests.simulation.reserving import ReservingRun, draw_reserving_plan
from tests.simulation.run import Run
from tests.simulation.sharding import ShardingRun

Bug = Callable[[pytest.MonkeyPatch], None]


def _bugs_of(module: ModuleType) -> tuple[Bug, ...]:
    """Return a module's known bugs: its public functions, except one that has a scripted test.

    That one is `elections_by_the_new_quorums`, for which no seeds are searched.
    """
    own = [f for f in vars(module).values() if isfunction(f) and f.__module__ == module.__name__]
    public = [f for f in own if not f.__name__.startswith("_")]
    return tuple(f for f in public if f is not changes.elections_by_the_new_quorums)


BANK = sum(map(_bugs_of, (quorums, changes, disks, replicas, access, storage, client)), ())
OF_LIBRARY_RUNS = (*_bugs_of(storage), *_bugs_of(client), access.a_removal_passes_a_lock_on_at_once)
OF_ACCESS = _bugs_of(access)
OF_RESERVATIONS = _bugs_of(reservations)
OF_SHARDS = _bugs_of(shards)
OF_LIVENESS = _bugs_of(liveness)
BANK += OF_RESERVATIONS + OF_SHARDS + OF_LIVENESS + _bugs_of(requests) + _bugs_of(sessions)
OF_LIBRARY_RUNS += OF_RESERVATIONS + OF_SHARDS

OF_SWEEPS = (
    replicas.the_end_of_a_session_is_seen_in_slices,
    replicas.expired_is_said_before_the_sweep,
    replicas.a_write_meets_what_a_sweep_has_left,
)


def _runs(program: type) -> Callable[[Plan], bool]:
    return lambda plan: PROGRAMS[plan.seed % len(PROGRAMS)] is program


def _three_run_for_election(plan: Plan) -> bool:
    return _runs(programs.Electing)(plan) and plan.clients >= 3


def _one_who_is_cut_off_elects_itself(plan: Plan) -> bool:
    """Whether the plan has partitions, and one of three or more voters can elect itself alone.

    A majority may then keep answering the old leader.
    """
    voters = range(1, plan.voters + 1)
    elects = parse(plan.quorums, voters).is_election_quorum
    return bool(plan.faults.cut) and len(voters) > 2 and any(elects({each}) for each in voters)


def _changes_often(plan: Plan) -> bool:
    """Whether the plan changes members often, and has slow clients, which keep the run cheap."""
    return plan.faults.change == 150 and plan.think_us >= 40_000


def _leaders_fall_in_changes(plan: Plan) -> bool:
    return _changes_often(plan) and bool(plan.faults.cut and plan.faults.mutiny)


def _followers_need_snapshots(plan: Plan) -> bool:
    is_trimmed_soon = plan.flush_every == 3 and not plan.log_kept and plan.limits is SMALL
    return is_trimmed_soon and plan.voters > 2 and bool(plan.faults.cut or plan.faults.unlink)


def _election_quorums_may_miss_each_other(plan: Plan) -> bool:
    voters = set(range(1, plan.voters + 1))
    system = parse(plan.quorums, voters)
    sets = (set(each) for count in voters for each in combinations(voters, count))
    elect = system.is_election_quorum
    return any(elect(each) and elect(voters - each) for each in sets)


def _a_successor_is_elected_at_once(plan: Plan) -> bool:
    """Whether the plan has a 200 ms election timeout, and a plain majority of three voters.

    It must also have no changes of members and no local sessions. The bug needs a quick election: a
    client must resume its session at the new leader before the old leader's delayed expiry arrives.
    """
    is_plain = plan.voters == 3 and plan.quorums == "majority" and not plan.faults.change
    return is_plain and plan.election_ms == 200 and not plan.has_local_sessions


def _loses_power_after_a_snapshot(plan: Plan) -> bool:
    is_trimmed = not plan.log_kept and plan.limits is SMALL and plan.flush_every < 30
    return is_trimmed and plan.voters > 2 and plan.faults.cut_in_flush > 0.01


def _has_congestion(plan: Plan) -> bool:
    return bool(plan.faults.congestion)


def _has(fault: Fault) -> Callable[[LivenessPlan], bool]:
    return lambda plan: plan.fault is fault


NEEDS: dict[Bug, Callable[[Plan], bool]] = {
    quorums.reads_confirmed_by_a_majority: _one_who_is_cut_off_elects_itself,
    quorums.epochs_that_nobody_owns: _election_quorums_may_miss_each_other,
    quorums.a_wiped_replica_votes: lambda plan: bool(plan.faults.wipe),
    disks.damaged_entries_taken_for_missing: lambda plan: bool(plan.faults.rot),
    **dict.fromkeys(_bugs_of(changes), lambda plan: bool(plan.faults.change)),
    changes.reads_confirmed_by_the_new_quorums: _leaders_fall_in_changes,
    changes.a_candidate_judges_by_its_own_log: _leaders_fall_in_changes,
    changes.changes_that_overlap: _changes_often,
    changes.who_joins_takes_itself_for_removed: _changes_often,
    replicas.an_expiry_ends_whatever_attachment_there_is: _a_successor_is_elected_at_once,
    replicas.a_snapshot_installed_under_live_watches: _followers_need_snapshots,
    replicas.a_leader_takes_its_own_pause_for_silence: lambda plan: bool(plan.faults.pause),
    replicas.a_hello_counts_that_was_overtaken: lambda plan: bool(plan.faults.second_link),
    **dict.fromkeys(OF_ACCESS, lambda plan: bool(plan.faults.access)),
    sessions.a_late_handshake_silences_a_lagging_replica: _has_congestion,
    storage.a_received_tree_is_named_before_its_flush: _loses_power_after_a_snapshot,
    client.a_lease_counts_from_the_reply: _runs(programs.Leasing),
    client.a_session_is_proved_from_the_reply: _runs(programs.Locking),
    client.a_lost_hold_cancels_nothing: _runs(programs.Locking),
    client.any_close_is_trusted: _runs(crashing_holders.Crashing),
    client.the_close_of_a_proxy_is_trusted: _runs(crashing_holders.Crashing),
    client.a_living_client_closes_in_order: _runs(crashing_holders.Crashing),
    client.an_export_leaves_the_lifeline_armed: _runs(crashing_holders.Crashing),
    client.a_guard_guards_nothing: _runs(programs.Locking),
    client.a_waiter_does_not_watch_its_own_znodes: _three_run_for_election,
    client.a_fence_forgets_its_token: _runs(programs.Fencing),
    client.a_cache_misses_a_gap: _runs(programs.Caching),
    client.a_mirror_publishes_each_pass: _runs(programs.Releasing),
    client.a_mirror_omits_the_files_of_a_release: _runs(programs.Releasing),
    client.changes_go_on_from_the_reconnect: _runs(programs.Tailing),
    client.a_reply_ends_a_transaction: _runs(programs.Tailing),
    client.a_restarted_replica_claims_all_changes: _runs(programs.Tailing),
    client.a_write_whose_reply_is_lost_is_repeated: _runs(programs.Adding),
    client.a_put_whose_reply_is_lost_counts_as_done: _runs(programs.Queueing),
    liveness.heartbeats_wait_behind_a_large_entry: _has(Fault.LARGE_WRITES),
    liveness.near_replicas_that_refuse_win_each_race: _has(Fault.SITES_CUT),
    liveness.a_replica_without_a_leader_keeps_its_clients: _has(Fault.SITES_CUT),
    liveness.a_replica_that_is_far_behind_keeps_its_clients: _has(Fault.NARROW_LINE),
    liveness.no_ping_is_a_proof: _has(Fault.STALLED_DISKS),
    liveness.a_throttled_client_is_not_read_from: _has(Fault.STALLED_DISKS),
    liveness.the_loop_waits_for_the_disk: _has(Fault.STALLED_DISKS),
    liveness.a_drain_shuts_holders_out_first: _has(Fault.ONE_SERVER),
    liveness.each_new_link_repeats_the_unechoed_sessions: _has(Fault.LONG_PACKETS),
    liveness.a_lost_quorum_restarts_all_timeouts: _has(Fault.FOLLOWER_STALLS),
}
"""For some known bugs, a predicate that selects the plans (a run's settings) likely to show it.

The search skips the seeds of other plans.
"""


FOUND = (Violation, BrokenInvariant, OvertakenError, AssertionError)
"""The exceptions that count as finding a bug: broken invariants of the simulation or of coord."""


@attrs.frozen
class Catch:
    seed: int
    what: str
    """The type and the message of the exception that revealed the bug."""
    seconds: float
    """The CPU time that the search took."""


def _run_of(bug: Bug) -> type[Run]:
    if bug in OF_LIVENESS:
        return LivenessRun
    if bug in OF_SHARDS:
        return ShardingRun
    if bug in OF_RESERVATIONS:
        return ReservingRun
    return LibraryRun if bug in OF_LIBRARY_RUNS else Run


def _plan_of(seed: int, bug: Bug) -> Plan:
    """Return the settings and fault rates (*plan*) with which to try `seed` on a known bug.

    The liveness bugs and two others get an ordinary plan, and some bugs have their own in their
    module's `PLANS`. The rest get `_focused_plan`, changed so that log writes never wait for a
    checkpoint, which those bugs do not need.
    """
    if bug is disks.writes_are_reported_durable_while_in_flight:
        return draw_plan(seed)
    if bug in OF_LIVENESS:
        return LivenessRun.draw_plan(seed)
    if bug is sessions.a_late_handshake_silences_a_lagging_replica:
        return Run.draw_plan(seed)
    if draw := (requests.PLANS | sessions.PLANS).get(bug):
        return draw(seed)
    plan = _focused_plan(seed, bug)
    return attrs.evolve(plan, memtable_bytes_max=0, checkpoints_in_slices=False)


def _focused_plan(seed: int, bug: Bug) -> Plan:
    """Return a run's settings (*plan*) without most features that a known bug does not need.

    No such plan has the extra features of combinations.py. Most bugs in access control,
    reservations or shards get the seed's basic plan for their kind of run. The bugs of all other
    topics run without users and sites. On the disk model, their replicas also wake on every tick,
    and only the bugs in `OF_SWEEPS` get a work limit that spreads the deletion of ephemeral znodes
    over several entries.
    """
    if bug is access.pings_at_a_lagging_replica_do_not_count:
        return access_only_plan(seed)
    is_library = bug in OF_LIBRARY_RUNS
    if bug in OF_ACCESS:
        return draw_library_plan(seed) if is_library else draw_plan(seed)
    if bug in OF_RESERVATIONS + OF_SHARDS:
        return draw_reserving_plan(seed)
    plan = (
        draw_library_plan(seed)
        if is_library
        else draw_plan(seed, may_be_fast=False, may_place=False)
    )
    plan = attrs.evolve(plan, faults=attrs.evolve(plan.faults, access=0, slow_links=0))
    plan = attrs.evolve(plan, sites="", leader_sites="", placement_second_ms=1000)
    if is_library:
        return plan
    budget = TINY if bug in OF_SWEEPS else BUDGET
    return attrs.evolve(plan, budget=budget, busy_ms=10, sleeps=False, has_feeds=False)


def _ignore_disk_speed(patch: pytest.MonkeyPatch) -> None:
    """Turn off two optimizations that depend on the disk's speed, and that no known bug needs.

    Tuning them then does not change which seed finds a bug.
    """
    patch.setattr(rounds, "QUICK_MS", -1)
    never = property(lambda _progress: False, lambda _progress, _is_late: None)
    patch.setattr(Progress, "is_disk_late", never, raising=False)


def first_catch(bug: Bug, seeds: range, seconds_max: float) -> Catch | None:
    """Run `seeds` with a known bug until a check fails.

    Return None if seeds or CPU time run out.
    """
    begun = time.process_time()
    with pytest.MonkeyPatch.context() as patch:
        bug(patch)
        if _run_of(bug) is Run:
            _ignore_disk_speed(patch)
        for seed in seeds:
            plan = _plan_of(seed, bug)
            if bug in NEEDS and not NEEDS[bug](plan):
                continue
            try:
                _run_of(bug)(plan).to_the_end()
            except FOUND as error:
                return Catch(seed, f"{type(error).__name__}: {error}", time.process_time() - begun)
            if time.process_time() - begun > seconds_max:
                break
    return None
