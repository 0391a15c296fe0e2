"""The rules under seeded faults. `simulation.World` checks each promotion."""

import pytest
from attrs import evolve

from coord.programs.failover.rules.actions import Outcome, Probe, Task
from coord.programs.failover.rules.candidates import refusal
from coord.programs.failover.rules.decisions import decide
from coord.programs.failover.rules.memory import Memory
from coord.programs.failover.rules.state import Election, Phase, Report, Switch, View, Voters
from tests.failover.simulation import World


@pytest.mark.parametrize("seed", range(30))
def test_no_fault_makes_two_primaries_or_promotes_a_stale_copy_and_a_primary_returns(seed):
    world = World(seed)
    world.run(15, faults_per_second=world.chance.choice([0.5, 1, 3]))
    world.run(7)
    election = world.view.election
    assert [name for name, host in world.hosts.items() if host.is_primary] == [election.primary]
    assert election.candidates == ("a", "b", "c"), "a standby stays barred"

    trouble = world.chance.choice([None, "lag", "history", "empty"])
    dead = world.lose_primary(trouble)
    assert world.view.election.primary in ({""} if trouble else set("abc") - {dead})


def test_the_first_primary_is_not_demoted_if_its_claim_has_to_be_repeated():
    """The write fails if another sidecar has just joined, or coord is slow."""
    report = Report(position=5)
    memory = Memory(
        name="a", timeout=1, has_position=True, has_follow=True, trusted_until=1, report=report
    )
    view = View(Election(candidates=()), {"a": report}, Switch("a", 0))
    memory.observe(view, 0, is_joined=True)
    claim = decide(view, memory, 0)
    assert claim.phase is Phase.PROMOTING
    memory.begin(claim, 0)
    memory.end(Task.STORE_ELECTION, view, 0, Outcome())
    assert decide(view, memory, 0) == claim


@pytest.mark.parametrize(
    ("present", "is_refused"), [(None, True), (("a", "b", "d"), True), (("a", "b", "c"), False)]
)
def test_a_flawed_server_stops_only_a_switch_that_makes_it_a_voter(present, is_refused):
    report = Report(position=5, mark=1, voters=("a", "b", "c"))
    reports = {"a": report, "b": report, "c": evolve(report, flaws="set wal_log_hints = on")}
    voters = present and Voters(present, since=1)
    election = Election(Phase.PRIMARY, "a", 1, last_primary="a", candidates=("b",), voters=voters)
    why = refusal(View(election, reports), Switch("b", 1))
    assert why == ("c is not prepared: set wal_log_hints = on" if is_refused else "")


@pytest.mark.parametrize(
    ("phase", "last", "own", "is_fit"),
    [
        (Phase.PRIMARY, 500, 499, True),
        (Phase.PRIMARY, 500, 9000, False),
        (Phase.VACANT, 500, 9000, False),
        (Phase.VACANT, 400, 450, True),  # the last primary has restarted too
    ],
)
def test_a_restarted_standby_that_is_ahead_of_a_whole_primary_is_unfit(phase, last, own, is_fit):
    memory = Memory(name="b", timeout=1, has_position=True, has_follow=True, trusted_until=1)
    holder, final = ("a", None) if phase is Phase.PRIMARY else ("", 500)
    election = Election(phase, holder, 1, last_primary="a", final_position=final)
    view = View(election, {"a": Report(position=last)})
    memory.end(Task.PROBE, view, 0, Outcome(probe=Probe(own, is_cold=True)))
    assert memory.report.is_healthy == is_fit
