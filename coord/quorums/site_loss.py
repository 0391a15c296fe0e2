"""What the loss of a whole site does to an ensemble.

The leader may stand in the lost site, so writes are sure to go on only if the other sites hold both
an election quorum and a replication quorum. If a quorum that commits fits into the site, a write
can be acknowledged before any other site has it. The other sites then cannot elect a leader, and
`coord rescue` from their data lacks that write.
"""

from collections.abc import Mapping
from enum import Enum

from coord.quorums.expression import mask_of
from coord.quorums.system import QuorumSystem


class SiteLoss(Enum):
    """The worst that the loss of a site does. Where writes can be lost, they also stop."""

    NOTHING = "nothing"
    WRITES_STOP = "writes stop"
    WRITES_LOST = "acknowledged writes can be lost"


_CONSEQUENCES = {
    SiteLoss.NOTHING: "nothing is lost, and writes go on",
    SiteLoss.WRITES_STOP: "writes stop, but no acknowledged write is lost",
    SiteLoss.WRITES_LOST: (
        "writes stop, and acknowledged writes can be lost, because that site can commit alone"
    ),
}


def voters_by_site(voters: tuple[int, ...], site_of: Mapping[int, str]) -> dict[str, list[int]]:
    """Group the voters that have a site."""
    sites: dict[str, list[int]] = {}
    for voter in voters:
        if site := site_of.get(voter):
            sites.setdefault(site, []).append(voter)
    return sites


def site_losses(system: QuorumSystem, site_of: Mapping[int, str]) -> dict[str, SiteLoss]:
    """Return the verdict for each site that has a voter. A voter without a site survives."""
    sites = voters_by_site(system.members, site_of)
    return {site: _loss(system, mask_of(voters)) for site, voters in sites.items()}


def _loss(system: QuorumSystem, lost: int) -> SiteLoss:
    fast = system.replicates_fast
    if system.replicates.holds(lost) or (fast is not None and fast.holds(lost)):
        return SiteLoss.WRITES_LOST
    left = mask_of(system.members) & ~lost
    goes_on = system.elects.holds(left) and system.replicates.holds(left)
    return SiteLoss.NOTHING if goes_on else SiteLoss.WRITES_STOP


def site_verdicts(system: QuorumSystem, site_of: Mapping[int, str]) -> list[str]:
    """Say what the loss of each site does, in one sentence per verdict; [] without sites."""
    losses = site_losses(system, site_of)
    sentences = []
    for loss in reversed(SiteLoss):
        if sites := [site for site in losses if losses[site] is loss]:
            sentences.append(f"if site {' or '.join(sites)} is lost: {_CONSEQUENCES[loss]}")
    unplaced = [str(voter) for voter in system.members if not site_of.get(voter)]
    if sentences and unplaced:
        sentences.append(
            f"this assumes that the voters without a site ({', '.join(unplaced)}) stand elsewhere:"
            " name their sites with `coord member site`"
        )
    return sentences
