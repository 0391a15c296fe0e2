"""Each excuse and each known limit of the liveness run has a seed or a story that shows it.

An *excuse* is an exception that an invariant's check allows. A *limit* is a combination of faults
at which coord may fail. A *story* is a run whose programs and faults are scripted.
"""

import attrs
import pytest
import trio

from coord import client
from coord.core.replica.peers.placement.leader_choice import Advantage, Successor
from tests.simulation.flavours import SECOND
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation
from tests.simulation.liveness.elections import Elections
from tests.simulation.liveness.limits import Limit
from tests.simulation.liveness.plan import (
    LARGE_BYTES,
    LOSS_MAX,
    DiskStall,
    Fault,
    LivenessPlan,
    draw_liveness_plan,
)
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.liveness.stalled_disks import StalledDisks
from tests.simulation.liveness.story import Story


def known(cause, seed, invariant, **changes):
    """Return a case that must fail: `seed`, with `changes` to its plan, violates `invariant`."""
    plan = draw_liveness_plan(seed, cause if isinstance(cause, Limit) else None)
    mark = pytest.mark.xfail(reason=str(cause), raises=Violation, strict=True)
    return pytest.param(attrs.evolve(plan, **changes), invariant, marks=mark, id=str(seed))


pytestmark = pytest.mark.usefixtures("introductions_only_with_locks")

MANY = 3 * "AB"
"""The sites of three times as many holders as usual, which makes a rare loss of a lock likelier."""
KNOWN_FAILURES = [
    known(Limit.RESTART_AS_A_FAULT_BEGINS, 5989, 90, holder_sites=MANY),
    known(Limit.WRITING_HOLDER, 6948, 90, holder_sites=MANY),
    known(Limit.LOSS_BESIDE_A_NARROW_LINE, 288, 90),
    known(Limit.RESTART_WHILE_ANOTHER_LAGS, 3808, 94, holder_sites="ABC"),
    known(Limit.CHANGE_AS_A_BURST_BEGINS, 21228, 92),
    known(Limit.RESTART_WHILE_DISKS_STALL, 53, 90),
    known(Limit.LOSSY_LEADER_ALONE_IN_ITS_SITE, 969, 99, leader_sites="A"),
    known("over 1% of the packets are lost", 24359, 90, loss=0.1, holder_sites=MANY),
]
FAR = {"distance": "continents", "crowd": 0}


def lose_packets_on_all_lines(run):
    for site in "ABC":
        run.change_lines(site, loss=LOSS_MAX)


async def start_programs(run):
    assert await run.within(60, lambda: run.leader_site == run.plan.leader_sites)
    run._programs.has_fault = run._programs.is_over  # only the story makes large writes
    await run._programs.start(run._nursery)
    await trio.sleep(3)


def far_cut(meets):
    async def story(run):
        world = run.world
        await start_programs(run)
        if meets:  # at LOSS_MAX, a holder very seldom loses enough packets in a row
            for program in world.programs:
                world.tcp.losses[program.machine, world.machines[3]] = 0.3
        run._injector._cut(world.machines_in("A"), world.machines_in("B"))
        await trio.sleep(8)

    return Story(story, fault=Fault.SITES_CUT, preferred="B", holder_sites=10 * "A", seed=1, **FAR)


def restart_beside_a_large_write(meets):
    async def story(run):
        lose_packets_on_all_lines(run)
        await start_programs(run)
        run.write("C", LARGE_BYTES, per_second=0.01)
        await trio.sleep(1)
        if not meets:
            assert await run.within(30, lambda: run.longest_write_s)
        await run._injector._restart(1, run._nursery)
        await trio.sleep(8)

    return Story(story, preferred="C", holder_sites="AA", seed=1, **FAR)


def holders_beside_large_writes(meets, **plan):
    async def story(run):
        lose_packets_on_all_lines(run)
        await start_programs(run)
        run.write("A", LARGE_BYTES, per_second=1, at_once=1)
        await trio.sleep(30)

    return Story(story, preferred="A", holder_sites="CCCC" if meets else "AABB", **FAR, **plan)


def stall_beside_a_hand_over(meets):
    async def story(run):
        world = run.world
        run._nursery.start_soon(world.hosts[world.leader].life.prepare_stop)
        await trio.sleep(0.05)
        await StalledDisks(world, run._programs, run._deaths)._strike(run._nursery)

    stall = DiskStall(disks="all", lasts_s=5, stagger_s=0, times=1, pause_s=2)
    return Story(story, disk_stall=stall, meets=meets, **FAR)


STAGED_FAILURES = {
    Limit.LOSS_BESIDE_A_FAR_CUT: (90, far_cut),
    Limit.RESTART_DURING_A_LARGE_WRITE: (90, restart_beside_a_large_write),
    Limit.FAR_HOLDER: (90, holders_beside_large_writes),
    Limit.STALL_DURING_A_HAND_OVER: (98, stall_beside_a_hand_over),
}
"""For each limit that seeds hit too seldom: the invariant that it violates, and its story."""


def test_each_limit_has_a_seed_or_a_story():
    assert {case.values[0].meets for case in KNOWN_FAILURES} | set(STAGED_FAILURES) >= set(Limit)


@pytest.mark.parametrize("limit", STAGED_FAILURES)
def test_a_story_fails_only_if_it_meets_its_limit(limit):
    invariant, story = STAGED_FAILURES[limit]
    story(meets=None).to_the_end()
    with pytest.raises(Violation, match=f"^{invariant}:"):
        story(meets=limit).to_the_end()


def test_far_holders_outlast_the_same_large_writes_with_pings(monkeypatch):
    """The manual advises `prove="ping"` for far holders that lose locks during large writes.

    It promises no bound on the duration of writes under this load, so the test relaxes that bound.
    """
    monkeypatch.setattr(LivenessPlan, "bound_s", 120)
    run = holders_beside_large_writes(Limit.FAR_HOLDER, prove="ping")
    run.to_the_end()
    assert run.world.counts[exercised(90)] == 12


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
    ],
)
def test_a_seed_needs_its_excuses(seed, excuses):
    run = LivenessRun.of(seed)
    run.to_the_end()
    assert excuses <= set(+run.world.excuses)


def excuses_of(story, **more):
    """Run a scripted story. Return its *excuses*: the exceptions to invariants that it needed."""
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


def test_lost_packets_end_a_lease_while_disks_stall():
    plan = attrs.evolve(draw_liveness_plan(17051), loss=0.06, holder_sites="")
    run = LivenessRun(plan)
    run.to_the_end()
    assert run.world.excuses["98, lost packets"] > 0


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
        assert run.world.counts[exercised(93)] > 0

    Story(story, seed=2).to_the_end()

    hears = Elections._hears

    def ignores_answers(elections, receiver, sender):
        return receiver == elections._leader.id or hears(elections, receiver, sender)

    monkeypatch.setattr(Elections, "_hears", ignores_answers)
    with pytest.raises(Violation, match=r"^93:"):
        Story(story, seed=2).to_the_end()


@pytest.mark.parametrize(
    ("reason", "advantage"),
    [
        ("this leader's links are slow", Advantage.FASTER_LINKS),
        ("its links lose packets", Advantage.CLEAN_LINKS),
    ],
)
def test_a_hand_over_for_links_is_a_fault_on_equal_lines(reason, advantage):
    async def story(run):
        leader = run.replica(run.world.leader)
        heir = leader.id % 3 + 1
        successor = Successor(heir, reason, advantage, may_be_load=False)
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
