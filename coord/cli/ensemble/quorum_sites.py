"""Prints, for each quorum system and site, the write latency and the effect of a site outage."""

from collections.abc import Sequence

from rich.table import Table

from coord.cli.ensemble.quorum_figures import set_command
from coord.cli.ensemble.quorum_layout import Layout
from coord.cli.output import table_console
from coord.core.quorums.planning import Analysis
from coord.core.quorums.planning.candidates import any_two_sites
from coord.core.quorums.planning.sites import SiteFigures
from coord.core.quorums.site_loss import SiteLoss, voters_by_site

_WITHOUT_SITES = (
    "if a replication quorum fits into one site, losing that site can stop writes and lose"
    " acknowledged ones: --site, --delays or --hosts shows what the loss of each site does"
)
_LATENCY_NOTE = (
    "ms: a write by that site's clients; taking and releasing a lock is two writes. Choose the"
    " leader's site with: coord settings --leader-sites SITES"
)


def print_sites(found: Sequence[Analysis], layout: Layout) -> None:
    """Print the sites, and then a table and a command for each quorum system."""
    sites = voters_by_site(layout.voters, layout.site_of)
    if not sites:
        print(_WITHOUT_SITES)
        return
    listed = " ".join(f"{name}={','.join(map(str, voters))}" for name, voters in sites.items())
    if layout.is_inferred:
        print(f"\nsites, inferred from the delays: {listed} (if that is wrong, use --site)")
    else:
        print(f"\nsites: {listed}")
    if layout.leader in layout.site_of:
        print(f"the leader is now in {layout.site_of[layout.leader]}")
    if layout.delays is not None and found:
        print(_LATENCY_NOTE)
        if layout.is_inferred:
            print("before that, name each replica's site with: coord member site REPLICA SITE")
    for analysis in found:
        print(f"\n{_heading(analysis, layout)}")
        table_console().print(_table(analysis.sites))
        print(f" to set it: {set_command(analysis.text)}")


def _heading(analysis: Analysis, layout: Layout) -> str:
    remarks = []
    if analysis.text == layout.quorums:
        remarks.append("in use now")
    if analysis.text == any_two_sites(layout.voters, layout.site_of):
        remarks.append("a copy in any two sites")
    failures = analysis.election.resilience
    remarks.append(f"elections tolerate {failures} arbitrary failure{'' if failures == 1 else 's'}")
    return f"{analysis.text}: {'; '.join(remarks)}"


def _table(sites: Sequence[SiteFigures]) -> Table:
    table = Table("site", box=None)
    for leader_site in sites[0].write_ms:
        table.add_column(f"leader in {leader_site}", justify="right", overflow="fold")
    if sites[0].fast_write_ms is not None:
        table.add_column("fast path", justify="right")
    table.add_column("if the site is lost", overflow="fold")
    for site in sites:
        waits = [*site.write_ms.values(), site.fast_write_ms]
        loss = site.loss.value
        if site.loss is SiteLoss.WRITES_LOST:
            loss = f"writes stop; {loss}"
        if site.loss_needs_leader:
            loss += " (if it leads)"
        table.add_row(site.name, *(f"{wait:.1f} ms" for wait in waits if wait is not None), loss)
    return table
