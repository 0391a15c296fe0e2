"""Simulation runs with the real client library and real files get optional features by seed.

The features are five voters, observers, lost messages and changes of members (`combinations`).
These tests check that seeds draw each feature often, and run some seeds that have them.
"""

import pytest

from coord.core.consensus.node import Node
from coord.core.replica.peers.links import Links
from tests.simulation.combinations import COMBINATIONS
from tests.simulation.device import needs_device
from tests.simulation.invariant_table import exercised
from tests.simulation.invariants import Violation
from tests.simulation.library import LibraryRun
from tests.simulation.reserving import ReservingRun
from tests.simulation.sharding import ShardingRun
from tests.simulation.timeouts import ImpatientRun

pytestmark = needs_device


@pytest.mark.parametrize("kind", [LibraryRun, ReservingRun, ShardingRun, ImpatientRun])
def test_each_kind_of_run_draws_each_combination_often(kind):
    plans = [kind.draw_plan(seed) for seed in range(1000, 1300)]
    for name, has in COMBINATIONS.items():
        assert 20 <= sum(map(has, plans)) <= 100, name


def test_shards_have_one_holder_while_five_voters_with_flexible_quorums_lose_messages():
    run = ShardingRun.of(260)
    run.to_the_end()
    configuration = run.world.history.configuration
    assert (len(configuration.voters()), configuration.quorums) == (5, "simple L=4 R=2")
    assert run.world.counts["fault loss"] > 0 < run.world.counts[exercised(87)]
    assert run.world.counts["seeds: real client, five voters"] == 1


def test_a_cache_at_an_observer_converges_although_messages_are_lost():
    run = LibraryRun.of(66)
    run.to_the_end()
    assert {"reply from an observer", "fault loss", exercised(58)} <= set(+run.world.counts)


def test_an_election_goes_on_while_members_with_real_files_join_and_leave():
    run = LibraryRun.of(463)
    run.to_the_end()
    met = set(+run.world.counts)
    assert {"change: one joins", "change: one leaves", "fault power cut", exercised(40)} <= met
    assert {"reply from a member that has joined", exercised(50)} <= met


def test_a_removed_replica_that_runs_on_without_a_cause_is_found(monkeypatch):
    monkeypatch.setattr(Node, "has_left", False)
    monkeypatch.setattr(Links, "refused", lambda _links, link, _refusal: link.transport.close())
    with pytest.raises(Violation, match="cannot let go who was removed"):
        LibraryRun.of(585).to_the_end()


def test_no_rot_hits_a_learner_that_the_quorums_will_need():
    run = ReservingRun.of(820229)
    run.to_the_end()
    assert run.world.counts["change: learner to voter"] > 0
