"""Runs each kind of simulation on fixed seeds.

`python -m tests.simulation --seeds A:B` runs more.
"""

import attrs
import pytest

from coord.core.replica.clients import hidden_events
from tests.simulation.device import needs_device
from tests.simulation.invariant_table import exercised
from tests.simulation.library import PROGRAMS, LibraryRun
from tests.simulation.liveness.limits import Limit
from tests.simulation.liveness.plan import Fault, draw_liveness_plan
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.plan import Faults, access_only_plan
from tests.simulation.reserving import ReservingRun
from tests.simulation.run import Run
from tests.simulation.sharding import ShardingRun
from tests.simulation.timeouts import ImpatientRun
from tests.support.commands import run_python


@pytest.mark.short
def test_a_simulated_run_keeps_all_invariants_and_recovers_after_its_faults():
    run = Run.of(2)  # repeat with: python -m tests.simulation --seeds 2:3
    run.to_the_end()
    assert run.world.answered >= 200


def test_an_ordinary_seed_overloads_the_checkpointer():
    run = Run.of(9)
    run.to_the_end()
    counts = run.world.counts
    assert counts["log waits for a checkpoint"] > 0


@needs_device
def test_an_ordinary_seed_overloads_the_real_checkpointer_which_works_in_slices():
    run = LibraryRun.of(5)
    run.to_the_end()
    counts = run.world.counts
    assert counts["log waits for a checkpoint"] > 0 < counts["checkpoint goes on in the next round"]


def test_sessions_that_lose_access_are_evicted_safely_while_a_replica_lags():
    run = Run(access_only_plan(0))
    run.to_the_end()
    met = {name for name, count in run.world.counts.items() if count}
    assert {"access: barred for a password", "access: barred for a grant", exercised(44)} <= met
    assert {"access: read refused", "access: ping at a replica without the bar"} <= met


def test_watches_keep_their_invariants_when_they_fire_late(monkeypatch):
    monkeypatch.setattr(hidden_events, "GRACE_MS", 0)  # few simulated ACLs last for 3 s
    monkeypatch.setattr(hidden_events, "SCAN_EVERY_MS", 1)
    run = Run(attrs.evolve(Run.of(14).plan, faults=Faults()))
    run.to_the_end()
    assert run.world.counts["watch fired late"] > 0


def test_sessions_last_as_promised_while_entries_and_handshakes_are_held_back():
    run = Run.of(47)
    run.to_the_end()
    met = {name for name, count in run.world.counts.items() if count}
    assert {"held back: Propose", "held back: Forward", exercised(29)} <= met


@needs_device
def test_an_evicted_holder_gets_lock_lost_before_another_client_acquires_the_lock():
    run = LibraryRun.of(20)
    run.to_the_end()
    assert run.world.counts["access: a holder is changed"] > 0 < run.world.counts["raised LockLost"]


def test_a_seeds_trace_is_independent_of_the_hash_seed_and_of_compilation():
    """A seed has the same trace in this process and in a second one.

    This process normally runs the sources. The second has a fixed hash seed, and runs the compiled
    modules if they are built.
    """
    run = Run.of(55, is_traced=True)
    run.to_the_end()
    command = ("-m", "tests.simulation", "--only", "protocol", "--seeds", "55:56", "--trace")
    said = run_python(*command, PYTHONHASHSEED="1")
    lines = [f"seed 55: {run}", *run.world.lines]
    assert len(lines) > 2000
    assert run.world.counts["windows: by_votes"] > 100
    assert said.splitlines()[: len(lines)] == lines


@needs_device
@pytest.mark.parametrize(
    "seed", [pytest.param(0, marks=pytest.mark.short), *range(1, len(PROGRAMS))]
)
def test_each_recipe_keeps_its_invariants_through_power_cuts_on_real_storage(seed):
    run = LibraryRun.of(seed)  # repeat with: python -m tests.simulation --only library --seeds A:B
    run.to_the_end()
    assert run.world.counts["fault power cut"]
    assert run.world.counts[exercised(59)] == run.plan.clients


@needs_device
def test_recipes_keep_their_invariants_while_clients_move_between_replicas():
    moves = 0
    for seed in range(len(PROGRAMS), 2 * len(PROGRAMS), 3):
        run = LibraryRun.of(seed)
        run.to_the_end()
        moves += run.world.counts["client moved"]
    assert moves > 0


@needs_device
@pytest.mark.parametrize("seed", [4, 5])
def test_reservations_last_their_ttl_while_server_clocks_jump(seed):
    run = ReservingRun.of(seed)
    run.to_the_end()
    assert run.world.counts["fault clock jump"] > 0 < run.world.counts[exercised(81)]


@needs_device
@pytest.mark.parametrize("seed", [1, 4, 9, 15])
def test_callers_that_time_out_or_are_cancelled_leave_no_znode_and_lose_no_entry(seed):
    run = ImpatientRun.of(seed)
    run.to_the_end()
    assert run.world.counts["a caller times out"] > 0 < run.world.counts[exercised(76)]


@needs_device
@pytest.mark.parametrize("seed", [1, 2])
def test_no_shard_has_two_holders_and_each_gets_an_owner_after_the_faults(seed):
    run = ShardingRun.of(seed)
    run.to_the_end()
    assert run.world.counts[exercised(87)] > 10
    assert run.world.counts["a worker stops"] > run.plan.clients
    assert run.world.counts["a check fails"] > 0


@needs_device
@pytest.mark.parametrize("kind", [LibraryRun, ImpatientRun, ShardingRun])
def test_clients_come_back_after_a_dropped_password_and_a_revoked_grant(kind):
    run = kind.of(102)
    run.to_the_end()
    assert run.world.counts["raised AuthFailed"] + run.world.counts["raised NoAuth"] > 0


@needs_device
def test_a_run_whose_stamped_logs_rot_replays_on_other_inodes():
    first, second = (LibraryRun.of(1008) for _ in range(2))
    first.to_the_end()
    second.to_the_end()
    assert first.world.counts["fault rotten page"] > 0 < first.world.counts["log writes ahead"]
    assert first.world.counts == second.world.counts


@needs_device
def test_a_run_with_real_storage_and_trio_and_asyncio_clients_replays_exactly():
    run = LibraryRun.of(3, is_traced=True)
    run.to_the_end()
    command = ("-m", "tests.simulation", "--only", "library", "--seeds", "3:4", "--trace")
    lines = [f"seed 3: {run}", *run.world.lines]
    assert run.world.counts["flavour trio"] > 0 < run.world.counts["flavour asyncio"]
    assert run_python(*command, PYTHONHASHSEED="1").splitlines()[: len(lines)] == lines


def test_leadership_moves_to_a_preferred_site_and_away_from_slow_links_under_faults():
    faults = Faults(loss=0.01, duplicates=0.05, resign=1500, bounce=3000, slow_links=1500)
    plan = attrs.evolve(
        Run.draw_plan(1),
        voters=3,
        quorums="majority",
        election_ms=400,
        tick_ms=600,
        think_us=120_000,
        faulty_ms=10_000,
        sites="AAB",
        leader_sites="B",
        placement_second_ms=3,
        faults=faults,
    )
    run = Run(plan)
    run.to_the_end()
    assert run.world.counts["hand-over for a site"] > 0 < run.world.counts["hand-over for links"]


@pytest.mark.parametrize(
    ("seed", "fault", "met"),
    [
        (0, Fault.LARGE_WRITES, {"fault lost segment", "drain"}),
        (29, Fault.SITES_CUT, {"planned stop"}),
        (2, Fault.PAIR_CUT, set()),
        (23, Fault.DEATH, {"planned stop"}),
        (24, Fault.STALLS, {"client moved"}),
        (25, Fault.SLOW_LINKS, {"hand-over for links"}),
        (46, Fault.ONE_SERVER, {"drain"}),
        (48, Fault.NARROW_LINE, {"far behind", "planned stop", exercised(94)}),
        (828, Fault.NARROW_LINE, {"far behind", "change during lag", exercised(94)}),
    ],
)
def test_nobody_loses_a_lock_under_a_fault_that_never_heals(seed, fault, met):
    """Repeat with: python -m tests.simulation --only liveness --seeds A:B"""
    run = LivenessRun.of(seed)
    run.to_the_end()
    counted = {name for name, count in run.world.counts.items() if count}
    assert {f"fault {fault.value}", exercised(29), exercised(90), exercised(95), *met} <= counted


@pytest.mark.parametrize(
    ("seed", "fault", "met"),
    [
        (19, Fault.NONE, set()),
        (1973, Fault.FOLLOWER_STALLS, {"fault one replica down", "released on a crash"}),
        (11, Fault.LEADER_STALLS, {"fault one replica down"}),
        (72, Fault.LONG_PACKETS, {"a doomed holder moves"}),
        (12, Fault.LONG_PACKETS, {"fault one replica down", "a lock outlasts the fault"}),
        (37, Fault.BREAKING_LINK, set()),
        (18, Fault.CRASH_LOOP, set()),
    ],
)
def test_a_dead_holders_lock_passes_on_in_time_under_a_fault_that_recurs(seed, fault, met):
    run = LivenessRun.of(seed)
    run.to_the_end()
    counted = {name for name, count in run.world.counts.items() if count}
    assert {f"fault {fault.value}", exercised(29), exercised(95), exercised(97), *met} <= counted


@pytest.mark.parametrize(("kind", "seed"), [(Run, 460012), (LivenessRun, 7)])
def test_a_lossy_leader_hands_over_while_clients_work(kind, seed):
    run = kind.of(seed)
    run.to_the_end()
    assert run.world.counts["fault lossy leader"] > 0 < run.world.counts["hand-over for loss"]


def test_holders_in_the_farthest_site_outlast_large_writes_on_lossy_lines_with_pings():
    """With `prove="ping"`, holders far from the leader keep their locks during large writes.

    The manual advises that setting. Without it, a holder can lose its lock, though not with every
    seed. That is the known limit `Limit.FAR_HOLDER`.
    """
    plan = draw_liveness_plan(327, Limit.FAR_HOLDER)
    assert plan.fault is Fault.LARGE_WRITES
    run = LivenessRun(attrs.evolve(plan, prove="ping"))
    run.to_the_end()
    assert run.world.counts[exercised(90)] == 30


@pytest.mark.parametrize("seed", [50, 52, 194, 599])
def test_nobody_loses_a_lock_while_disks_stall(seed):
    run = LivenessRun.of(seed)
    run.to_the_end()
    assert all(run.world.counts[exercised(number)] for number in (90, 95, 98))


@pytest.mark.parametrize(
    ("seed", "met"),
    [
        (104, {"seeds: a grid", "fault stalls", "resignation for a planned stop"}),
        (107, {"seeds: L=4 R=2", "seeds: lossy leader at 10 s", "resignation for lossy links"}),
        (111, {"seeds: the fast path", "windows: by_votes", "seeds: observers", "seeds: users"}),
    ],
)
def test_locks_last_and_pass_on_with_flexible_quorums_observers_and_users(seed, met):
    run = LivenessRun.of(seed)
    run.to_the_end()
    assert met <= {name for name, count in run.world.counts.items() if count}


def test_a_run_on_simulated_tcp_replays_exactly():
    run = LivenessRun.of(11)
    run.to_the_end()
    command = ("-m", "tests.simulation", "--only", "liveness", "--seeds", "11:12")
    assert run_python(*command, PYTHONHASHSEED="1").splitlines()[0] == f"seed 11: {run}"
