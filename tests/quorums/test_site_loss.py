"""The predicted effect of losing a site, checked against simulated ensembles."""

import pytest

from coord.core.quorums import parse
from coord.core.quorums.site_loss import (
    SiteLoss,
    matters_only_with_leader,
    site_losses,
    site_verdicts,
    voters_by_site,
)
from tests.quorums.sited import ANY_TWO, SYSTEMS, sited_ensemble, sites, timed_write

pytestmark = pytest.mark.costly


def cut_off(layout, quorums, site, leader_site):
    """Partition a site from a simulated ensemble, and return the observed `SiteLoss`."""
    ensemble, clients = sited_ensemble(layout, quorums, leader_site)
    inside = {voter for voter in clients if layout[voter - 1] == site}
    ensemble.network.isolate(inside)
    is_acknowledged_inside = timed_write(ensemble, clients[min(inside)]) is not None
    ensemble.stop(*inside)
    ensemble.run(6000)
    proposed = [ensemble.propose(voter) for voter in clients.keys() - inside]
    goes_on = ensemble.run(1000, lambda: any(each in ensemble.applied for each in proposed))
    if is_acknowledged_inside:
        assert not goes_on
        return SiteLoss.WRITES_LOST
    return SiteLoss.NOTHING if goes_on else SiteLoss.WRITES_STOP


@pytest.mark.parametrize(("layout", "quorums"), SYSTEMS)
def test_partitioning_each_site_in_a_simulation_has_the_predicted_outcome(layout, quorums):
    system = parse(quorums, sites(layout))
    voters = voters_by_site(system.members, sites(layout))
    for site, verdict in site_losses(system, sites(layout)).items():
        assert cut_off(layout, quorums, site, leader_site=site) is verdict
        is_harmless = verdict is SiteLoss.NOTHING or matters_only_with_leader(system, voters[site])
        seen = cut_off(layout, quorums, site, leader_site=min(set(layout) - {site}))
        assert (seen is SiteLoss.NOTHING) == is_harmless


def test_losing_a_site_that_contains_a_fast_quorum_can_lose_acknowledged_writes():
    system = parse("simple L=5 R=4 F=3", range(1, 6))
    assert site_losses(system, sites("AAABC"))["A"] is SiteLoss.WRITES_LOST


def test_the_site_loss_report_groups_sites_by_outcome_and_lists_the_worst_first():
    worst, best = site_verdicts(parse("simple L=4 R=2", range(1, 6)), sites("CAABB"))
    assert worst.startswith("if site A or B is lost: writes stop, and acknowledged writes can be")
    assert best == "if site C is lost: nothing is lost, and writes go on"


def test_the_site_loss_report_skips_sites_without_voters_and_lists_voters_without_a_site():
    system = parse(ANY_TWO, range(1, 6))
    assert site_verdicts(system, {}) == site_verdicts(system, {6: "A"}) == []
    assert "voters without a site (4, 5)" in site_verdicts(system, sites("AAB"))[-1]
