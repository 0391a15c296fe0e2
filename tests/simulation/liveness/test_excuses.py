"""What the liveness run excuses or leaves out, each with its cause and a seed that shows it."""

import attrs
import pytest

from coord.replica.peers.placement import leader_choice, trickle
from tests.simulation.invariants import Violation
from tests.simulation.liveness.elections import Elections
from tests.simulation.liveness.plan import draw_liveness_plan
from tests.simulation.liveness.run import LivenessRun
from tests.simulation.liveness.story import Story


def known(seed, invariant, cause, **changes):
    """Return the case of a seed that breaks an invariant, with these changes to its plan."""
    mark = pytest.mark.xfail(reason=cause, raises=Violation, strict=True)
    return pytest.param(seed, invariant, changes, marks=mark, id=str(seed))


KNOWN_FAILURES = [
    known(
        152,
        98,
        "a disk stalls as a hand-over begins, and its replica cannot store its promise",
        avoids_limits=False,
    ),
    known(
        288,
        92,
        "packet loss makes the other lines slow too, so writes wait beside a narrow line",
        loss=0.01,
    ),
]


@pytest.mark.parametrize(("seed", "invariant", "changes"), KNOWN_FAILURES)
def test_a_seed_that_meets_a_known_limit(seed, invariant, changes):
    try:
        LivenessRun(attrs.evolve(draw_liveness_plan(seed), **changes)).to_the_end()
    except Violation as violation:
        if not str(violation).startswith(f"{invariant}:"):
            pytest.fail(f"the seed now fails in another way: {violation}")
        raise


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
