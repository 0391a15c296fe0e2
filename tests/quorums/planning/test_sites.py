"""How the quorum planner infers sites from delays, and how well it predicts write latencies."""

from statistics import fmean

import pytest

from coord.core.quorums import parse
from coord.core.quorums.planning import Assumptions, Objective
from coord.core.quorums.planning.candidates import any_two_sites, plan_for
from coord.core.quorums.planning.sites import infer_sites, site_figures
from coord.core.quorums.site_loss import SiteLoss
from tests.quorums.sited import ANY_TWO, SYSTEMS, delays, sited_ensemble, sites, timed_write


def figures(layout, quorums):
    found = site_figures(parse(quorums, sites(layout)), sites(layout), delays(layout))
    return {site.name: site for site in found}


def is_close(planned_ms, measured_ms):
    return abs(planned_ms - measured_ms) <= 0.15 * measured_ms + 5


@pytest.mark.parametrize(("layout", "quorums"), SYSTEMS)
def test_predicted_write_latencies_per_site_match_a_simulated_ensemble(layout, quorums):
    for leader_site in sorted(set(layout)):
        ensemble, clients = sited_ensemble(layout, quorums, leader_site)
        for site in figures(layout, quorums).values():
            waits = [timed_write(ensemble, clients[voter]) for voter in site.voters * 2]
            assert is_close(site.write_ms[leader_site], fmean(waits)), (site, leader_site, waits)


@pytest.mark.parametrize(
    ("quorums", "site", "lock_ms"),
    [("simple L=4 R=2", "A", 4), (ANY_TWO, "A", 92), (ANY_TWO, "B", 92)],
)
def test_the_predicted_time_of_two_writes_matches_a_lock_cycle_measured_on_real_servers(
    quorums, site, lock_ms
):
    assert is_close(2 * figures("AABBC", quorums)[site].write_ms["A"], lock_ms)


@pytest.mark.parametrize("layout", ["A", "ABC", "AABBC", "ABCAB", "ABBBB", "ABCDA"])
@pytest.mark.parametrize("within", [0, 0.2, 3])
def test_distant_sites_are_inferred_from_network_delays(layout, within):
    assert infer_sites(list(sites(layout)), delays(layout, within)) == sites(layout)


@pytest.mark.parametrize(("apart", "inferred"), [(0.6, "AABB"), (0.2, "AAAA")])
def test_nearby_zones_are_inferred_as_sites_but_jitter_does_not_split_a_site(apart, inferred):
    assert infer_sites([1, 2, 3, 4], delays("AABB", 0.03, {"AB": apart})) == sites(inferred)


@pytest.mark.parametrize("layout", ["AB", "ABC", "ABCD", "AABBB", "ABCAB", "AAAABC", "ABCDAB"])
def test_the_plan_offers_quorums_that_commit_in_any_two_sites_for_every_layout(layout):
    site_of = {3 * voter: site for voter, site in sites(layout).items()}
    voters = list(site_of)
    found = plan_for(voters, Assumptions(delays=delays(layout), site_of=site_of), Objective.LOAD)
    [analysis] = [each for each in found if each.text == any_two_sites(voters, site_of)]
    expected = SiteLoss.NOTHING if len(set(layout)) > 2 else SiteLoss.WRITES_STOP
    assert {site.loss for site in analysis.sites} == {expected}
    assert analysis.copies == 2
