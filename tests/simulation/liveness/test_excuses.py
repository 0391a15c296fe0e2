"""What the liveness run excuses or leaves out, each with its cause and a seed that shows it."""

import math

import attrs
import pytest
import trio

from coord import client
from coord.client.connection import SessionConnection
from coord.replica.peers.placement import leader_choice, trickle
from tests.simulation.flavours import SECOND
from tests.simulation.invariants import Violation
from tests.simulation.liveness.elections import Elections
from tests.simulation.liveness.limits import Limit
from tests.simulation.liveness.plan import DiskStall, Fault, draw_liveness_plan
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.liveness.stalled_disks import StalledDisks
from tests.simulation.liveness.story import Story


def known(cause, seed, invariant, **changes):
    """Return the case of a seed that breaks an invariant, with these changes to its plan."""
    plan = draw_liveness_plan(seed, cause if isinstance(cause, Limit) else None)
    mark = pytest.mark.xfail(reason=str(cause), raises=Violation, strict=True)
    return pytest.param(attrs.evolve(plan, **changes), invariant, marks=mark, id=str(seed))


MANY = 3 * "AB"
"""More holders make a rare loss likelier."""
KNOWN_FAILURES = [
    known(Limit.LOSS_BESIDE_A_FAR_CUT, 71329, 90, holder_sites=MANY),
    known(Limit.RESTART_AS_A_FAULT_BEGINS, 5989, 90, holder_sites=MANY),
    known(Limit.RESTART_DURING_A_LARGE_WRITE, 5020, 90),
    known(Limit.WRITING_HOLDER, 6948, 90, holder_sites=MANY),
    known(Limit.FAR_HOLDER, 327, 90),
    known(Limit.LOSS_BESIDE_A_NARROW_LINE, 288, 94),
    known(Limit.RESTART_WHILE_ANOTHER_LAGS, 3808, 94, holder_sites="ABC"),
    known(Limit.CHANGE_AS_A_BURST_BEGINS, 21228, 92),
    known(Limit.STALL_DURING_A_HAND_OVER, 152, 98, loss=0.0),
    known(Limit.RESTART_WHILE_DISKS_STALL, 53, 90),
    known(Limit.LOSSY_LEADER_ALONE_IN_ITS_SITE, 969, 99, leader_sites="A"),
    known("over 1% of the packets are lost", 24359, 90, loss=0.05, holder_sites="ABC"),
]


def test_each_limit_has_a_seed():
    assert {case.values[0].meets for case in KNOWN_FAILURES} >= set(Limit)


@pytest.mark.parametrize(("plan", "invariant"), KNOWN_FAILURES)
def test_a_seed_that_meets_a_known_limit(plan, invariant):
    try:
        LivenessRun(plan).to_the_end()
    except Violation as violation:
        if not str(violation).startswith(f"{invariant}:"):
            pytest.fail(f"the seed now fails in another way: {violation}")
        raise


@pytest.mark.parametrize(
    ("seed", "excuses"),
    [
        (12, {"90, a short timeout", "95 or 96, a major fault"}),
        (9213, {"90, a recurring fault", "90, a reset beside the fault"}),
        (121, {"92, its own connection is cut"}),
        (1708, {"92, a change would leave only quorums that lag"}),
        (17051, {"98, lost packets"}),
    ],
)
def test_a_seed_needs_its_excuses(seed, excuses):
    run = LivenessRun.of(seed)
    run.to_the_end()
    assert excuses <= set(+run.world.excuses)


def excuses_of(story, **more):
    """Stage what seeds draw too seldom, and return the excuses that it needs."""
    run = Story(story, **more)
    run.to_the_end()
    return set(+run.world.excuses)


async def start_doomed_holders(run):
    await run._deaths.start(run._nursery, run._programs.has_fault, faulty=set())
    run._programs.has_fault.set()


def test_a_leader_whose_links_close_is_replaced_without_any_silence():
    async def story(run):
        world = run.world
        world.elections.excuse()
        world.tcp.reset(world.machines[world.leader], list(world.machines.values()))
        await trio.sleep(3)

    assert "93, a needed link was closed" in excuses_of(story, distance="continents")


def test_a_dead_holder_keeps_its_lock_while_elections_follow_each_other():
    async def story(run):
        await start_doomed_holders(run)
        for _ in range(8):
            await run.restart_leader()
            await trio.sleep(3)

    assert "95 or 96, an election" in excuses_of(story, fault=Fault.DEATH, timeout_s=4)


def test_a_waiter_reserves_again_if_its_reservation_ends_before_it_can_enter(monkeypatch):
    reserve = client.Client.reserve
    delays_s = iter((0, 6, 0))  # for the holder, and for the waiter's two tries

    async def late_reply(*arguments):
        ticket = await reserve(*arguments)
        await trio.sleep(next(delays_s))
        return ticket

    async def story(run):
        await start_doomed_holders(run)
        await run._deaths.finish()

    monkeypatch.setattr(client.Client, "reserve", late_reply)
    assert "96, an outage outlasts a new reservation" in excuses_of(story, timeout_s=4)


def test_a_follower_whose_disk_stalls_has_no_lease_after_a_hand_over():
    async def story(run):
        world = run.world
        run._nursery.start_soon(StalledDisks(world, run._programs, run._deaths).inject, None)
        await run._programs.has_fault.wait()
        await trio.sleep(1)
        await world.hosts[world.leader].life.prepare_stop()
        await trio.sleep(3)

    stall = DiskStall(disks="a follower's", lasts_s=8, stagger_s=0, times=1, pause_s=2)
    assert "98, an election while writes commit" in excuses_of(story, disk_stall=stall)


def test_a_reservation_is_lost_while_all_disks_stall():
    async def story(run):
        await run._deaths.start(run._nursery, trio.Event(), faulty=set())
        for host in run.world.hosts.values():
            host.stall_disk(11 * SECOND)
        await trio.sleep(10)

    assert "90, a renewal is a write" in excuses_of(story, timeout_s=10)


def test_a_doomed_holder_that_loses_its_lock_without_a_cause_is_a_fault():
    async def story(run):
        await run._deaths.start(run._nursery, trio.Event(), faulty=set())
        run.world.tcp.cut([run.world.programs[0].machine], run.world.all_machines)
        await trio.sleep(10)

    with pytest.raises(Violation, match=r"^90: the holder of /lock has lost"):
        Story(story, timeout_s=10).to_the_end()


def test_an_election_is_right_if_the_leaders_data_arrive_but_the_answers_do_not(monkeypatch):
    async def story(run):
        site = run.leader_site
        run.write(site, 6000, per_second=20)
        run.change_lines(site, loss=0.22)
        assert await run.within(30, lambda: run.leader_site not in (None, site))
        assert run.world.counts["premise 93"] > 0

    Story(story, seed=2).to_the_end()

    hears = Elections._hears

    def ignores_answers(elections, receiver, sender):
        return receiver == elections._leader.id or hears(elections, receiver, sender)

    monkeypatch.setattr(Elections, "_hears", ignores_answers)
    with pytest.raises(Violation, match=r"^93:"):
        Story(story, seed=2).to_the_end()


def test_a_far_leader_does_not_leave_equal_lossy_lines_as_too_narrow(monkeypatch):
    # Early pings would change which packets this rare seed loses.
    monkeypatch.setattr(SessionConnection, "_ping_early", lambda _connection: math.inf)
    LivenessRun.of(440187).to_the_end()

    monkeypatch.setattr(trickle, "ORDINARY_LOSS", 0)
    with pytest.raises(Violation, match=r"^100: .* for narrow links"):
        LivenessRun.of(440187).to_the_end()


@pytest.mark.parametrize("reason", ["this leader's links are slow", "its links lose packets"])
def test_a_hand_over_for_links_is_a_fault_on_equal_lines(reason):
    async def story(run):
        leader = run.replica(run.world.leader)
        heir = leader.id % 3 + 1
        successor = leader_choice.Successor(heir, reason, is_for_links=True, may_be_load=False)
        leader.placement._hand_over(successor, leader.now_ms)

    with pytest.raises(Violation, match=r"^100: .* but is no better"):
        Story(story).to_the_end()


def test_a_hand_over_without_a_cause_is_a_fault():
    async def story(run):
        leader = run.world.leader
        run.replica(leader).node.resign()
        await run.within(2, lambda: run.world.leader != leader)

    with pytest.raises(Violation, match=r"^100: .* without a cause"):
        Story(story).to_the_end()


def test_a_removal_whose_reply_is_lost_is_repeated_and_then_refused():
    run = LivenessRun.of(500068)
    run.to_the_end()
    assert run.world.counts["change during lag: repeated"] == 1
    assert run.world.counts["removed, and ended"] == 1
